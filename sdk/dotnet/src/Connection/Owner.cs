using System.Text.RegularExpressions;

namespace Confman;

internal sealed record OwnerName(string Environment, string Subject, string Project)
{
    /// <summary>A project that was learned meanwhile does not make another owner.</summary>
    public bool IsStill(OwnerName later) =>
        this == (Project == "" ? later with { Project = "" } : later);
}

/// <summary>Whose client it is: its project, its environment and its token's subject.</summary>
internal sealed partial class Owner(string? option, string? environment, Credentials credentials)
{
    private volatile string? _project = option is null || ProjectName().IsMatch(option) ? option
        : throw new ConfmanException(
            "the project (CONFMAN_PROJECT) must have 1 to 32 of the characters a-z, 0-9 and -");

    /// <summary>Null until an option, a server or a cache file has told; "" for none.</summary>
    public string? Project => _project;

    /// <summary>
    /// The environment in cache files. If the server chooses it, the label names a project's key,
    /// so that no application starts with the file of another key.
    /// </summary>
    public string EnvironmentLabel =>
        environment ?? (KeyAccount is { } account ? "key:" + account : "default");

    /// <summary>The environment in messages. A key's name may not show it.</summary>
    public string EnvironmentName => environment ?? (Subject != "" ? "the token's environment"
        : KeyAccount is null ? "default" : "the key's environment");

    /// <summary>The issuer and subject of a JWT, which shows no environment, or else "".</summary>
    public string Subject => RenewedToken.ReadClaims(credentials.Token ?? "") is { } claims
        ? $"{claims.Text("iss")} {claims.Text("sub")}" : "";

    /// <summary>What a cache file says about its owner.</summary>
    public OwnerName Name => new(EnvironmentLabel, Subject, Project ?? "");

    private string? KeyAccount =>
        credentials.Token?.Split('_') is ["cmk", var account, _, ..] && account.Contains("--")
            ? account : null;

    /// <summary>The prefix to load. The empty one stands for the configs of the project.</summary>
    public static string PrefixIn(string? project, string requested) =>
        requested == "" && project is { Length: > 0 } ? project + "/" : requested;

    /// <summary>Takes the project that a server has found for the credential.</summary>
    public void LearnProject(string? name) => _project = option ?? name ?? "";

    /// <summary>Takes the project of a cache file, until a server answers.</summary>
    public void AssumeProject(string? name) =>
        Interlocked.CompareExchange(ref _project, name, null);

    [GeneratedRegex(@"^[a-z0-9-]{1,32}\z")]
    private static partial Regex ProjectName();
}
