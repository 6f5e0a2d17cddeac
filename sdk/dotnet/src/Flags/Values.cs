global using FlagContext = System.Collections.Generic.IReadOnlyDictionary<string, object?>;
using System.Globalization;
using System.Text.Json;
using System.Text.RegularExpressions;

namespace Confman;

/// <summary>Thrown when only the server can tell the result of a rule.</summary>
internal sealed class GiveUpException : Exception;

/// <summary>
/// The values of compiled rules (docs/internals/formats/flag-rules.md): null, bool, double, string,
/// object?[] for a list, and a read-only dictionary for an object.
/// </summary>
internal static partial class Values
{
    private const int LongestString = 1000;
    private const int LongestList = 200;
    private static readonly object s_true = true;
    private static readonly object s_false = false;

    public static object Box(bool value) => value ? s_true : s_false;

    public static object? FromJson(JsonElement json) => json.ValueKind switch
    {
        JsonValueKind.String => json.GetString(),
        JsonValueKind.Number => json.GetDouble() is var number && double.IsFinite(number)
            ? number : throw new GiveUpException(),
        JsonValueKind.True or JsonValueKind.False => Box(json.GetBoolean()),
        JsonValueKind.Array => json.EnumerateArray().Select(FromJson).ToArray(),
        JsonValueKind.Object => FieldsOf(json),
        _ => null,
    };

    /// <summary>Converts a field of the application's context as its JSON would be read.</summary>
    public static object? FromContext(object? value, int depth = 0) => value switch
    {
        string text => text.Length <= LongestString ? text : throw new GiveUpException(),
        null or bool or FlagContext => value,
        int number => (double)number,
        long number => (double)number,
        double number => double.IsFinite(number) ? value : throw new GiveUpException(),
        IReadOnlyCollection<object?> list => list.Count <= LongestList && depth < 32
            ? ItemsOf(list, depth) : throw new GiveUpException(),
        _ => FromContext(Serialize(value), depth),
    };

    public static bool IsTrue(object? value) => value switch
    {
        bool truth => truth,
        double number => number != 0,
        string text => text.Length > 0,
        object?[] list => list.Length > 0,
        _ => value is not null,
    };

    public static bool IsSmallInteger(double number) =>
        double.IsInteger(number) && Math.Abs(number) < 1e15;

    public static string Text(object? value) => value switch
    {
        string text => text,
        bool truth => truth ? "true" : "false",
        double number => IsSmallInteger(number) && !(number == 0 && double.IsNegative(number))
            ? ((long)number).ToString(CultureInfo.InvariantCulture) : throw new GiveUpException(),
        _ => "",
    };

    /// <summary>Gives NaN, which fails every comparison, for a value without a number.</summary>
    public static double Number(object? value) => value switch
    {
        double number => number,
        null or false => 0,
        true => 1,
        string text => ParseNumber(text.AsSpan().TrimStart(' ')),
        _ => double.NaN,
    };

    public static string TypeOf(object? value) => value switch
    {
        null => "null",
        bool => "boolean",
        double => "number",
        string => "string",
        object?[] => "list",
        _ => "object",
    };

    public static bool AreSame(object? a, object? b) => (a, b) switch
    {
        (object?[], object?[]) or (FlagContext, FlagContext) => throw new GiveUpException(),
        _ => Equals(a, b),
    };

    /// <summary>Has the sign of a - b, or is NaN if they cannot be compared.</summary>
    public static double Compare(object? a, object? b, bool needsOrder) => (a, b) switch
    {
        // UTF-16 sorts by code point if one of the strings is ASCII.
        (string x, string y) => !needsOrder || System.Text.Ascii.IsValid(x)
            || System.Text.Ascii.IsValid(y) ? string.CompareOrdinal(x, y)
            : throw new GiveUpException(),
        (null, string) or (string, null) => double.NaN,
        _ => Number(a) - Number(b),
    };

    public static object? Time(object? value)
    {
        if (value is not string text || Timestamp().Match(text) is not { Success: true } match)
        {
            return value as double?;
        }
        string fraction = match.Groups[2].Value.PadRight(3, '0')[..3];
        string zone = match.Groups[3].Value == "Z" ? "+00:00" : match.Groups[3].Value;
        return DateTimeOffset.TryParseExact($"{match.Groups[1].Value}.{fraction}{zone}",
            "yyyy-MM-dd'T'HH:mm:ss.fffzzz", CultureInfo.InvariantCulture, DateTimeStyles.None,
            out var time) && time.Year >= 1900
            ? (double)time.ToUnixTimeMilliseconds() : throw new GiveUpException();
    }

    public static object? Ipv4(object? value) => value switch
    {
        string text when text.Contains(':') => throw new GiveUpException(),
        string text when Address().IsMatch(text) => text.Split('.').Aggregate(
            0.0, (sum, part) => (sum * 256) + int.Parse(part, CultureInfo.InvariantCulture)),
        _ => null,
    };

    private static object?[] ItemsOf(IEnumerable<object?> list, int depth) =>
        [.. list.Select(item => FromContext(item, depth + 1))];

    private static Dictionary<string, object?> FieldsOf(JsonElement json)
    {
        var fields = new Dictionary<string, object?>();
        return json.EnumerateObject().All(field => fields.TryAdd(field.Name, FromJson(field.Value)))
            ? fields : throw new GiveUpException();
    }

    private static object? Serialize(object value)
    {
        try
        {
            return FromJson(value as JsonElement? ?? Json.From(value));
        }
        catch (Exception)
        {
            throw new GiveUpException(); // The request to the server reports the cause.
        }
    }

    private static double ParseNumber(ReadOnlySpan<char> text) => text.IsEmpty ? 0
        : text.Length < 64 && Decimal().IsMatch(text)
            && double.Parse(text, NumberStyles.Float, CultureInfo.InvariantCulture) is var number
            && double.IsFinite(number) ? number : double.NaN;

    [GeneratedRegex(@"^[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?\z")]
    private static partial Regex Decimal();

    [GeneratedRegex(@"^([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2})(?:\.([0-9]+))?"
        + @"(Z|[+-][0-9]{2}:[0-9]{2})\z")]
    private static partial Regex Timestamp();

    [GeneratedRegex(@"^(?:(?:25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])(?:\.(?!\z)|\z)){4}\z")]
    private static partial Regex Address();
}
