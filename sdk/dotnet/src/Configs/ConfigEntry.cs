using System.Text.Json;

namespace Confman;

/// <summary>One config.</summary>
/// <param name="Value">Its value, with references and secrets resolved.</param>
/// <param name="Version">For a conditional write. It is 0 if the value is only inherited.</param>
public sealed record ConfigEntry(JsonElement Value, long Version)
{
    /// <summary>Converts the value with System.Text.Json.</summary>
    public T? As<T>() => Value.Deserialize<T>(Json.Application);

    /// <summary>Omits the value, which may be a secret.</summary>
    public override string ToString() => $"ConfigEntry {{ Version = {Version} }}";
}

/// <summary>One change of a transaction.</summary>
public sealed class ConfigChange
{
    private ConfigChange(string key, string field, object value, long? ifVersion)
    {
        ArgumentException.ThrowIfNullOrEmpty(key);
        Fields = new() { ["key"] = key, [field] = value };
        if (ifVersion is not null)
        {
            Fields["if_version"] = ifVersion;
        }
    }

    internal Dictionary<string, object> Fields { get; }

    /// <summary>Creates or changes a config.</summary>
    /// <param name="key">The full key.</param>
    /// <param name="value">It is serialized with System.Text.Json, in camel case.</param>
    /// <param name="ifVersion">The version that it must have; 0 if it must not exist.</param>
    public static ConfigChange Put(string key, object? value, long? ifVersion = null) =>
        new(key, "value", Json.From(value), ifVersion);

    /// <summary>Deletes a config, which must exist.</summary>
    /// <param name="key">The full key.</param>
    /// <param name="ifVersion">The version that it must have.</param>
    public static ConfigChange Delete(string key, long? ifVersion = null) =>
        new(key, "op", "delete", ifVersion);
}
