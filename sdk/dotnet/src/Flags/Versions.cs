using System.Text;
using System.Text.RegularExpressions;

namespace Confman;

/// <summary>Turns versions into strings that sort as the versions do.</summary>
internal static partial class Versions
{
    private const string Number = "(0|[1-9][0-9]{0,14})";
    private const string Identifier = "(?:0|[1-9][0-9]*|[0-9]*[A-Za-z-][0-9A-Za-z-]*)";

    public static Func<object?, object?> Find(string? style) => style switch
    {
        "flagd" => value => Semantic(
            Values.Text(value) is var text && text is ['v' or 'V', .. var rest] ? rest : text,
            mayBeShort: true, mayBeShortWithSuffix: false),
        "launchdarkly" => value => value is string text ? Semantic(text, true, true) : null,
        "strict" => value => value is string text ? Semantic(text, false, false) : null,
        "growthbook" => value => GrowthBook(Values.Text(value)),
        _ => throw new GiveUpException(),
    };

    private static bool IsDigits(string text) => text.Length > 0 && text.All(char.IsAsciiDigit);

    private static string? Semantic(string text, bool mayBeShort, bool mayBeShortWithSuffix)
    {
        var match = Version().Match(text);
        var groups = match.Groups;
        bool hasSuffix = groups[4].Success || groups[5].Success;
        bool needsThree = !(hasSuffix ? mayBeShortWithSuffix : mayBeShort);
        if (!match.Success || (needsThree && !groups[3].Success))
        {
            return null;
        }
        var key = new StringBuilder(64);
        for (int i = 1; i <= 3; i++)
        {
            key.Append('0', 15 - groups[i].Length).Append(groups[i].ValueSpan);
        }
        return key.Append(!groups[4].Success ? "~" : string.Concat(groups[4].Value.Split('.')
            .Select(part => IsDigits(part) ? $" #{part.Length:0000}{part}" : " $" + part)))
            .ToString();
    }

    private static string GrowthBook(string text)
    {
        text = text switch { "" => "0", ['v', .. var rest] => rest, _ => text };
        string[] parts = text.Split('+')[0].Split('.', '-');
        return string.Join('-', parts.Select(part => IsDigits(part) ? part.PadLeft(5) : part))
            + (parts.Length == 3 ? "-~" : "");
    }

    [GeneratedRegex($@"^{Number}(?:\.{Number}(?:\.{Number})?)?"
        + $@"(?:-({Identifier}(?:\.{Identifier})*))?(\+[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?\z")]
    private static partial Regex Version();
}
