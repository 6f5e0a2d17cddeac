using System.Globalization;
using System.Reflection;
using System.Text;
using System.Text.RegularExpressions;
using System.Text.Unicode;

namespace Confman;

/// <summary>The options of a client, completed from the variables and checked.</summary>
internal sealed partial class Settings
{
    private readonly string _instance;
    private readonly string _labels;

    public Settings(ConfmanOptions options, Func<string, string?> variables)
    {
        string? Read(string? option, string name) =>
            NonEmpty(option) ?? NonEmpty(variables("CONFMAN_" + name));
        bool Switch(bool? option, string name) =>
            option ?? Read(null, name)?.Trim().ToUpperInvariant() switch
            {
                null or "FALSE" or "0" => false,
                "TRUE" or "1" => true,
                _ => throw new ConfmanException($"CONFMAN_{name} must be true or false"),
            };

        Clock = options.TimeProvider;
        Environment = Read(options.Environment, "ENVIRONMENT");
        CacheFile = Read(options.CacheFile, "CACHE_FILE");
        CacheKey = Read(options.CacheKeyFile, "CACHE_KEY_FILE") is { } keyFile
            ? new(keyFile, variables("CREDENTIALS_DIRECTORY")) : null;
        Project = Read(options.Project, "PROJECT");
        StrictReads = Switch(options.StrictReads, "STRICT_READS");
        ServiceNamespace = NonEmpty(options.ServiceNamespace);
        Timeout = options.Timeout ?? ParseDuration(Read(null, "TIMEOUT") ?? "5s");
        if (Timeout <= TimeSpan.Zero || Timeout > TimeSpan.FromDays(1))
        {
            throw new ConfmanException("the timeout (CONFMAN_TIMEOUT) must be a positive "
                + "duration of at most a day, such as 5s");
        }

        bool isInCode = options.TokenCallback is not null
            || NonEmpty(options.Token + options.TokenFile + options.User) is not null;
        string? Credential(string? option, string name) =>
            isInCode ? NonEmpty(option) : Read(null, name);
        var (token, tokenFile, user) = (Credential(options.Token, "TOKEN"),
            Credential(options.TokenFile, "TOKEN_FILE"), Credential(options.User, "USER"));
        string? cert = Read(options.CertFile, "CERT");
        NeedsLogin = Project is not null && !isInCode
            && (token ?? tokenFile ?? user ?? cert) is null;
        string[]? endpoints = SplitEndpoints(Read(options.Endpoint, "ENDPOINT"));
        // A login replaces the endpoints, so that its token goes only to its own cluster.
        var login = NeedsLogin ? Login.Find(variables, endpoints?[0]) : null;
        Endpoints = SplitEndpoints(login?.Endpoint) ?? endpoints ?? ["127.0.0.1:2379"];
        string? caCert = Read(options.CaCertFile, "CACERT");
        bool skips = Switch(options.InsecureSkipTlsVerify, "INSECURE_SKIP_TLS_VERIFY");
        Tls = login is not null ? login.CreateTls(caCert, skips)
            : TlsFiles.Create(caCert, cert, Read(options.KeyFile, "KEY"), skips);
        Credentials = login?.CreateCredentials(Clock) ?? Credentials.Create(
            token, tokenFile, user, Read(options.PasswordFile, "PASSWORD_FILE"), options);
        Owner = new(Project, Environment, Credentials);

        string host = System.Environment.MachineName;
        Name = Read(options.ClientName, "CLIENT")
            ?? Assembly.GetEntryAssembly()?.GetName().Name ?? "dotnet";
        _instance = Read(options.Instance, "INSTANCE")
            ?? $"{host}/{System.Environment.ProcessId}/{Random.Shared.Next():x8}";
        _labels = FormatLabels(host, Read(null, "LABELS") ?? "", options.Labels);
    }

    public string[] Endpoints { get; }
    public string Name { get; }
    public string? Environment { get; }
    public string? CacheFile { get; }
    public CacheKey? CacheKey { get; }
    public string? ServiceNamespace { get; }
    public bool StrictReads { get; }
    public TimeSpan Timeout { get; }
    public TimeProvider Clock { get; }
    public TlsFiles? Tls { get; }
    public Credentials Credentials { get; }
    public Owner Owner { get; }

    /// <summary>Only the option. <see cref="Owner"/> also knows the project of a key.</summary>
    public string? Project { get; }

    /// <summary>True if there is a project, but no credential.</summary>
    public bool NeedsLogin { get; }

    /// <summary>
    /// The header X-Confman-Client. The server counts one connection for each instance, so each
    /// further subscription to configs has a slot that is appended to the instance.
    /// </summary>
    public string Identity(int slot) => Uri.EscapeDataString(Name) + "; instance="
        + Uri.EscapeDataString(slot > 1 ? $"{_instance}#{slot}" : _instance) + _labels;

    /// <summary>Reads UTF-8, or the encoding that a byte order mark names.</summary>
    public static string ReadFile(string path, string what) => Read(File.ReadAllText, path, what);

    public static byte[] ReadBytes(string path, string what) => Read(File.ReadAllBytes, path, what);

    public static string ReadUtf8(string path, string what) =>
        ReadBytes(path, what) is var bytes && Utf8.IsValid(bytes)
            ? Encoding.UTF8.GetString(bytes)
            : throw new ConfmanException($"{what} {path} is not UTF-8; save it as UTF-8");

    private static T Read<T>(Func<string, T> read, string path, string what)
    {
        try
        {
            return read(path);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new ConfmanException($"cannot read {what}: {e.Message}", e);
        }
    }

    private static string[]? SplitEndpoints(string? text) => text?.Split(',',
        StringSplitOptions.TrimEntries | StringSplitOptions.RemoveEmptyEntries) switch
    {
        [] => throw new ConfmanException("the list of endpoints (CONFMAN_ENDPOINT) is empty"),
        var endpoints => endpoints,
    };

    private static string? NonEmpty(string? text) => string.IsNullOrEmpty(text) ? null : text;

    /// <summary>Accepts 1m30s, 500ms or a number of seconds. Anything else gives 0.</summary>
    private static TimeSpan ParseDuration(string text)
    {
        text = text.Trim();
        var groups = Duration().Match(text.Any(char.IsLetter) ? text : text + "s").Groups;
        return TimeSpan.FromSeconds(groups[1].Captures.Zip(groups[2].Captures, (number, unit) =>
            double.Parse(number.Value, CultureInfo.InvariantCulture)
            * unit.Value switch { "ms" => 0.001, "s" => 1, "m" => 60, _ => 3600 }).Sum());
    }

    private static string FormatLabels(string host, string text, IDictionary<string, string> more)
    {
        // The boot ID lets rollouts tell a restart from a reconnection.
        var labels = new SortedDictionary<string, string>(StringComparer.Ordinal)
        {
            ["host"] = host,
            ["boot_id"] = $"{Random.Shared.Next():x8}",
        };
        foreach (string pair in text.Split([',', '\n'],
            StringSplitOptions.TrimEntries | StringSplitOptions.RemoveEmptyEntries))
        {
            string[] parts = pair.Split('=', 2, StringSplitOptions.TrimEntries);
            labels[parts[0]] = parts.Length == 2 ? parts[1] : throw new ConfmanException(
                "CONFMAN_LABELS must have the form NAME=VALUE,NAME=VALUE");
        }
        foreach (var (name, value) in more)
        {
            labels[name] = value;
        }
        return string.Concat(labels.Select(label =>
            LabelName().IsMatch(label.Key) && Encoding.UTF8.GetByteCount(label.Value) <= 128
                ? $"; {label.Key}={Uri.EscapeDataString(label.Value)}"
                : throw new ConfmanException($"label \"{label.Key}\" is invalid: a name has "
                    + "letters, digits and ._~/-, and a value at most 128 bytes")));
    }

    [GeneratedRegex(@"^(?:([0-9]{1,8}(?:\.[0-9]+)?)(ms|s|m|h)){1,4}\z")]
    private static partial Regex Duration();

    [GeneratedRegex(@"^[A-Za-z0-9._~/-]{1,128}\z")]
    private static partial Regex LabelName();
}
