using System.Text.Json;

namespace Confman;

/// <summary>Where the result of an evaluation comes from.</summary>
public enum FlagSource
{
    /// <summary>The process has found it without a request.</summary>
    Local,

    /// <summary>A server has evaluated the flag.</summary>
    Server,

    /// <summary>No server answers, so it is a server's last result for this context.</summary>
    Cache,
}

/// <summary>The result of an evaluation, in OpenFeature's terms.</summary>
/// <param name="Flag">The name of the flag.</param>
/// <param name="Source">Where the result comes from.</param>
public sealed record FlagResult(string Flag, FlagSource Source)
{
    /// <summary>The value, or null if the application's default applies.</summary>
    public JsonElement? Value { get; init; }

    /// <summary>The name of the variant, if one was chosen.</summary>
    public string? Variant { get; init; }

    /// <summary>Such as TARGETING_MATCH, SPLIT, DISABLED or ERROR.</summary>
    public string? Reason { get; init; }

    /// <summary>The flag's metadata, a JSON object.</summary>
    public JsonElement? Metadata { get; init; }

    /// <summary>Such as FLAG_NOT_FOUND, TYPE_MISMATCH or PROVIDER_NOT_READY.</summary>
    public string? ErrorCode { get; init; }

    /// <summary>A description of the error.</summary>
    public string? ErrorMessage { get; init; }

    internal static FlagResult From(string flag, JsonElement json, FlagSource source) =>
        json.Text("errorCode") is { } code ? Failed(flag, source, code, json.Text("errorDetails"))
        : new(flag, source)
        {
            Value = json.Field("value"),
            Variant = json.Text("variant"),
            Reason = json.Text("reason"),
            Metadata = json.Field("metadata"),
        };

    internal static FlagResult Failed(string flag, FlagSource source, string code, string? text) =>
        new(flag, source) { Reason = "ERROR", ErrorCode = code, ErrorMessage = text };
}

/// <summary>An evaluation that the application has asked for.</summary>
/// <param name="Result">Its result.</param>
/// <param name="Context">The application's context.</param>
public readonly record struct FlagEvaluation(FlagResult Result, FlagContext Context);
