using System.Text.Json;
using System.Text.RegularExpressions;

namespace Confman;

/// <summary>Removes secret values from the messages of binders and validators.</summary>
internal static partial class Redaction
{
    /// <summary>Also removes words that are part of a secret: a parser may quote a piece.</summary>
    public static string Apply(string message, IReadOnlyList<ConfigItem> items)
    {
        string[] secrets = [.. items.Where(item => item.IsSecret)
            .SelectMany(item => Leaves(item.Value)).Where(text => text.Length > 0)];
        if (secrets.Length == 0)
        {
            return message;
        }
        const StringComparison AnyCase = StringComparison.OrdinalIgnoreCase;
        var words = Word().Matches(string.Join('\n', [message, .. secrets]))
            .Select(match => match.Value).Distinct()
            .Where(word => message.Contains(word, AnyCase)
                && secrets.Any(secret => secret.Contains(word, AnyCase))
                && !items.Any(item => item.Key.Contains(word, AnyCase)));
        var hidden = secrets.Concat(words).OrderByDescending(text => text.Length);
        return Regex.Replace(message, string.Join('|', hidden.Select(Regex.Escape)), "[secret]",
            RegexOptions.IgnoreCase | RegexOptions.CultureInvariant);
    }

    private static IEnumerable<string> Leaves(JsonElement value) => value.ValueKind switch
    {
        JsonValueKind.Object => value.EnumerateObject().SelectMany(field => Leaves(field.Value)),
        JsonValueKind.Array => value.EnumerateArray().SelectMany(Leaves),
        JsonValueKind.String or JsonValueKind.Number => [value.ToString()],
        _ => [],
    };

    [GeneratedRegex(@"[\p{L}\p{N}]{4,}")]
    private static partial Regex Word();
}
