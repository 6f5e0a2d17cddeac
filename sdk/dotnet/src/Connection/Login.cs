using System.Text.Json;

namespace Confman;

/// <summary>A login that `confman login` has saved, with the way to its cluster.</summary>
internal sealed class Login(JsonElement entry, Func<Login?> findAgain)
{
    public const string Missing = "you are not logged in, or your login has ended; run "
        + "`confman login`, or set CONFMAN_TOKEN to a key of the project";

    public string? Endpoint => Text("endpoint");

    /// <summary>Returns null if there is no login for the context and these endpoints.</summary>
    public static Login? Find(Func<string, string?> variables, string? firstEndpoint)
    {
        string? folder = variables("XDG_CONFIG_HOME") is { Length: > 0 } own ? own
            : variables("HOME") is { Length: > 0 } home ? Path.Join(home, ".config") : null;
        string? address = firstEndpoint?.Split("://", 2) is ["http" or "https", var rest] ? rest
            : firstEndpoint;
        try
        {
            return folder is null ? null
                : Json.Parse(Settings.ReadFile(Path.Join(folder, "confman", "logins.json"), "it"))
                    .Items("logins")
                    .Where(entry => entry.Text("context") == (variables("CONFMAN_CONTEXT") ?? "")
                        && (address is null
                            || entry.Items("addresses").Any(each => each.ToString() == address)))
                    .Select(entry => new Login(entry, () => Find(variables, firstEndpoint)))
                    .FirstOrDefault(login => login.Endpoint is not null);
        }
        catch (Exception e) when (e is ConfmanException or JsonException)
        {
            return null;
        }
    }

    /// <summary>A login without TLS settings may rely on the configured ones.</summary>
    public TlsFiles? CreateTls(string? caCert, bool skipsVerification)
    {
        bool skips = entry.IsTrue("insecure_skip_tls_verify");
        return Text("cacert") is null && !skips
            ? TlsFiles.Create(caCert, Text("cert"), Text("key"), skipsVerification)
            : TlsFiles.Create(Text("cacert"), Text("cert"), Text("key"), skips);
    }

    /// <summary>A newer login is taken only if it is for the same cluster.</summary>
    public Credentials CreateCredentials(TimeProvider clock)
    {
        string? token = Text("token");
        ValueTask<string> Reread(CancellationToken cancel) => new(token = Credentials.CheckToken(
            (findAgain() is { } now && now.Endpoint == Endpoint ? now.Text("token") : null)
                ?? token, "the token of the login"));
        return token is null ? new Credentials(null) : new RenewedToken(token, Reread, clock);
    }

    private string? Text(string name) => entry.Text(name) is { Length: > 0 } text ? text : null;
}
