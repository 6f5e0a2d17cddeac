using System.Text.Json;

namespace Confman;

/// <summary>Reads the optional fields of the server's messages.</summary>
internal static class Json
{
    /// <summary>Compiled rules and configs may be nested deeper than the default of 64.</summary>
    public const int MaxDepth = 1000;

    /// <summary>For the application's own types: camel case, and names match in any case.</summary>
    public static JsonSerializerOptions Application { get; } = new(JsonSerializerDefaults.Web)
    {
        NumberHandling = System.Text.Json.Serialization.JsonNumberHandling.Strict,
        MaxDepth = MaxDepth,
    };

    public static JsonElement Parse(string text) =>
        JsonElement.Parse(text, new JsonDocumentOptions { MaxDepth = MaxDepth });

    public static JsonElement From(object? value) =>
        JsonSerializer.SerializeToElement(value, Application);

    public static string Write(object? value) => JsonSerializer.Serialize(value, Application);

    public static JsonElement? Field(this JsonElement json, string name) =>
        json.ValueKind == JsonValueKind.Object && json.TryGetProperty(name, out var field)
            ? field : null;

    public static string? Text(this JsonElement json, string name) =>
        json.Field(name) is { ValueKind: JsonValueKind.String } field ? field.GetString() : null;

    public static long? Integer(this JsonElement json, string name) =>
        json.Field(name) is { ValueKind: JsonValueKind.Number } field
        && field.TryGetInt64(out long number) ? number : null;

    public static bool IsTrue(this JsonElement json, string name) =>
        json.Field(name)?.ValueKind == JsonValueKind.True;

    public static IEnumerable<JsonElement> Items(this JsonElement json, string name) =>
        json.Field(name) is { ValueKind: JsonValueKind.Array } field ? field.EnumerateArray() : [];

    public static IEnumerable<JsonProperty> Members(this JsonElement json, string name) =>
        json.Field(name) is { ValueKind: JsonValueKind.Object } field
            ? field.EnumerateObject() : [];
}
