namespace Confman;

/// <summary>An error of the client, or an error response of the server.</summary>
public class ConfmanException(string message, Exception? innerException = null)
    : Exception(message, innerException)
{
    /// <summary>The HTTP status of the server's response, or 0 if there was none.</summary>
    public int Status { get; init; }

    /// <summary>The server's stable name for the error, if it gave one.</summary>
    public string? Code { get; init; }

    internal TimeSpan RetryAfter { get; init; }

    internal static ConfmanException FromServer(
        int status, string? code, string message, TimeSpan retryAfter = default) => status switch
        {
            _ when status is 401 or 403 || code == "denied" =>
                new ConfmanDeniedException(message) { Status = status, Code = code },
            412 => new ConfmanConflictException(message) { Status = status, Code = code },
            429 or (>= 500 and not (501 or 507)) => new ConfmanUnavailableException(message)
            {
                Status = status,
                Code = code,
                RetryAfter = retryAfter,
            },
            _ => new ConfmanException(message) { Status = status, Code = code },
        };

    /// <summary>Returns an error of the same kind with another message.</summary>
    internal ConfmanException Reworded(string message) =>
        this is ConfmanUnavailableException
            ? new ConfmanUnavailableException(message, InnerException)
            {
                Status = Status,
                Code = Code,
            }
            : FromServer(Status, Code, message);
}

/// <summary>The server has refused the credentials, or they lack a permission.</summary>
public sealed class ConfmanDeniedException(string message) : ConfmanException(message);

/// <summary>A config does not have the version that a write expected. Nothing changed.</summary>
public sealed class ConfmanConflictException(string message) : ConfmanException(message);

/// <summary>No server is able to answer, or a service has no healthy instance.</summary>
public sealed class ConfmanUnavailableException(string message, Exception? innerException = null)
    : ConfmanException(message, innerException);

/// <summary>A write was sent, but not confirmed. It may have been applied.</summary>
public sealed class ConfmanUnknownOutcomeException(string message, Exception? innerException = null)
    : ConfmanException(message, innerException);

/// <summary>
/// Throw it in a validator or a change listener if only a restart can apply a change. The old
/// values stay, and a rollout waits instead of rolling back.
/// </summary>
public sealed class RestartNeededException(string message = "a restart is needed")
    : ConfmanException(message);
