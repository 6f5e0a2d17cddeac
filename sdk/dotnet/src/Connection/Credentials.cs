using System.Text;

namespace Confman;

/// <summary>Supplies the Authorization header. This base class has a fixed token or none.</summary>
internal class Credentials(string? token)
{
    public string? Token { get; protected set; } = token;

    /// <summary>When to ask for the header again, or null if it does not expire.</summary>
    public virtual TimeSpan? UntilRenewal => null;

    public static Credentials Create(string? token, string? tokenFile, string? user,
        string? passwordFile, ConfmanOptions options)
    {
        // As in the other SDKs, a fixed token takes precedence over a user.
        if (new object?[] { token ?? user, tokenFile, options.TokenCallback }
            .Count(source => source is not null) > 1)
        {
            throw new ConfmanException("the credentials conflict; set only one of CONFMAN_TOKEN, "
                + "CONFMAN_TOKEN_FILE, CONFMAN_USER and a token callback");
        }
        if (tokenFile is not null)
        {
            string Read() => CheckToken(Settings.ReadUtf8(tokenFile, "the token file"),
                $"token file {tokenFile}");
            return new RenewedToken(Read(), _ => new(Read()), options.TimeProvider);
        }
        if (options.TokenCallback is { } callback)
        {
            return new RenewedToken(null,
                async cancel => CheckToken(await callback(cancel), "the token callback's result"),
                options.TimeProvider);
        }
        return token is not null ? new Credentials(CheckToken(token, "the token (CONFMAN_TOKEN)"))
            : user is not null ? new Password(user, options.Password, passwordFile,
                options.TimeProvider)
            : new Credentials(null);
    }

    public virtual ValueTask<string?> GetHeaderAsync(CancellationToken cancel) =>
        new(Token is null ? null : "Bearer " + Token);

    /// <summary>Called after a 401. Returns whether to repeat the request once.</summary>
    public virtual ValueTask<bool> RefreshAsync(string? refused, CancellationToken cancel) =>
        new(false);

    /// <summary>Tells whether the server has accepted a header, or why it has not.</summary>
    public virtual void Record(string? header, ConfmanException? failure)
    {
    }

    public static string CheckToken(string? text, string origin) =>
        text?.Trim().TrimStart('\uFEFF') is { Length: > 0 } token
        && !token.AsSpan().ContainsAnyExceptInRange(' ', '~')
            ? token : throw new ConfmanException($"{origin} must be one line of ASCII text");
}

/// <summary>A user's password. It keeps the client below the limit on wrong passwords.</summary>
internal sealed class Password : Credentials
{
    private const int RefusalsBeforePause = 3;
    private static readonly TimeSpan s_pause = TimeSpan.FromSeconds(10);

    private readonly Lock _lock = new();
    private readonly string _user;
    private readonly string? _file;
    private readonly TimeProvider _clock;
    private string _header;
    private int _refusals;
    private DateTimeOffset _notBefore;
    private ConfmanException? _refusal;

    public Password(string user, string? password, string? file, TimeProvider clock) : base(null)
    {
        if (string.IsNullOrEmpty(password) && user.Split(':', 2) is [var name, var rest])
        {
            (user, password) = (name, rest);
        }
        (_user, _clock) = (user, clock);
        _file = !string.IsNullOrEmpty(password) ? null : file ?? throw new ConfmanException(
            $"user {user} has no password; set CONFMAN_PASSWORD_FILE");
        _header = _file is null ? Header(password!) : ReadHeader(_file);
    }

    public override ValueTask<string?> GetHeaderAsync(CancellationToken cancel)
    {
        lock (_lock)
        {
            if (_refusals > 0 && _file is not null && ReadHeader(_file) is var header
                && header != _header)
            {
                (_header, _refusals) = (header, 0);
            }
            if (_refusals >= RefusalsBeforePause && _clock.GetUtcNow() < _notBefore)
            {
                throw _refusal!.Reworded(_refusal.Message);
            }
            _notBefore = _clock.GetUtcNow() + s_pause; // Only one request follows a pause.
            return new(_header);
        }
    }

    // The password file or the server's users may just have changed.
    public override ValueTask<bool> RefreshAsync(string? refused, CancellationToken cancel) =>
        new(true);

    public override void Record(string? header, ConfmanException? failure)
    {
        lock (_lock)
        {
            if (header != _header)
            {
                return;
            }
            if (failure?.Code == "auth_failed")
            {
                (_refusals, _refusal) = (_refusals + 1, failure);
            }
            else if (failure is null or { Status: 403 or 404 })
            {
                _refusals = 0;
            }
            else
            {
                _notBefore = default; // The password was not checked.
            }
        }
    }

    private string Header(string password) =>
        "Basic " + Convert.ToBase64String(Encoding.UTF8.GetBytes($"{_user}:{password}"));

    private string ReadHeader(string file) =>
        Settings.ReadFile(file, "the password file").Split('\n')[0].TrimEnd('\r')
            is { Length: > 0 } password ? Header(password)
            : throw new ConfmanException($"the first line of password file {file} is empty");
}
