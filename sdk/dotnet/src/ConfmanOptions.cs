using Microsoft.Extensions.Logging;

namespace Confman;

/// <summary>
/// The options of a <see cref="ConfmanClient"/>. One that is not set is read from the environment
/// variable that its description names.
/// </summary>
public sealed class ConfmanOptions
{
    /// <summary>
    /// The members, separated by commas: HOST:PORT, an http or https URL, or unix:PATH
    /// (CONFMAN_ENDPOINT; 127.0.0.1:2379).
    /// </summary>
    public string? Endpoint { get; set; }

    /// <summary>
    /// The project, which its key names by itself (CONFMAN_PROJECT). With a project and no
    /// credential, the client uses the developer's login.
    /// </summary>
    public string? Project { get; set; }

    /// <summary>CONFMAN_ENVIRONMENT; that of a project's key, or "default".</summary>
    public string? Environment { get; set; }

    /// <summary>
    /// A token, such as a project's key (CONFMAN_TOKEN). Set only one kind of credentials. Their
    /// variables are read only if the code sets none.
    /// </summary>
    public string? Token { get; set; }

    /// <summary>A file that is read again before its token expires (CONFMAN_TOKEN_FILE).</summary>
    public string? TokenFile { get; set; }

    /// <summary>Returns a token, and is called again before that token expires.</summary>
    public Func<CancellationToken, ValueTask<string>>? TokenCallback { get; set; }

    /// <summary>NAME or NAME:PASSWORD (CONFMAN_USER).</summary>
    public string? User { get; set; }

    /// <summary>The password of <see cref="User"/>.</summary>
    public string? Password { get; set; }

    /// <summary>A file whose first line is the password (CONFMAN_PASSWORD_FILE).</summary>
    public string? PasswordFile { get; set; }

    /// <summary>A PEM file with the CA certificates of the servers (CONFMAN_CACERT).</summary>
    public string? CaCertFile { get; set; }

    /// <summary>A PEM file with the client's certificate (CONFMAN_CERT).</summary>
    public string? CertFile { get; set; }

    /// <summary>A PEM file with the key of the client's certificate (CONFMAN_KEY).</summary>
    public string? KeyFile { get; set; }

    /// <summary>Accepts any server certificate (CONFMAN_INSECURE_SKIP_TLS_VERIFY).</summary>
    public bool? InsecureSkipTlsVerify { get; set; }

    /// <summary>How long the first load and each request may take (CONFMAN_TIMEOUT; 5 s).</summary>
    public TimeSpan? Timeout { get; set; }

    /// <summary>Keeps configs and flags for a start with no server (CONFMAN_CACHE_FILE).</summary>
    public string? CacheFile { get; set; }

    /// <summary>
    /// A file with a key of 32 bytes. Secrets and service instances are then cached too, encrypted
    /// (CONFMAN_CACHE_KEY_FILE).
    /// </summary>
    public string? CacheKeyFile { get; set; }

    /// <summary>Fails rather than serve configs that may be stale (CONFMAN_STRICT_READS).</summary>
    public bool? StrictReads { get; set; }

    /// <summary>The application's name in deliveries (CONFMAN_CLIENT; the program's).</summary>
    public string? ClientName { get; set; }

    /// <summary>The process's name in deliveries (CONFMAN_INSTANCE; a unique one).</summary>
    public string? Instance { get; set; }

    /// <summary>Labels that select rollout waves. They are added to CONFMAN_LABELS.</summary>
    public IDictionary<string, string> Labels { get; } = new Dictionary<string, string>();

    /// <summary>The namespace of services; that of a project's key, or "default".</summary>
    public string? ServiceNamespace { get; set; }

    /// <summary>Receives rejected changes and other background errors, on any thread.</summary>
    public Action<ConfmanException>? OnError { get; set; }

    /// <summary>
    /// Logs background errors. A host supplies its own. Without a logger and without
    /// <see cref="OnError"/>, they go to standard error.
    /// </summary>
    public ILoggerFactory? LoggerFactory { get; set; }

    /// <summary>The clock for the expiry of tokens and locks, and for failed instances.</summary>
    public TimeProvider TimeProvider { get; set; } = TimeProvider.System;
}
