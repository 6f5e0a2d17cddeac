using System.Text.Json;
using System.Text.RegularExpressions;
using static Confman.Values;

namespace Confman;

/// <summary>What a rule is evaluated for.</summary>
/// <param name="Root">The context, or an item of a list.</param>
/// <param name="Context">The application's context.</param>
/// <param name="Flags">The source of shared rules and prerequisites.</param>
/// <param name="Depth">The number of flags that wait for this one.</param>
internal readonly record struct Scope(object? Root, FlagContext Context, FlagSet Flags, int Depth);

internal delegate object? Rule(Scope scope);

/// <summary>Turns compiled rules (docs/internals/formats/flag-rules.md) into closures.</summary>
internal static class Rules
{
    /// <summary>A part that this version does not understand gives up if it is reached.</summary>
    public static Rule Compile(JsonElement rule)
    {
        try
        {
            return rule.ValueKind == JsonValueKind.Array
                ? Operation(rule[0].GetString(), [.. rule.EnumerateArray().Skip(1)])
                : Constant(FromJson(rule));
        }
        catch (Exception e) when (e is GiveUpException or InvalidOperationException
            or IndexOutOfRangeException or ArgumentException or FormatException)
        {
            return _ => throw new GiveUpException();
        }
    }

    private static Rule Operation(string? name, JsonElement[] arguments) => (name, arguments) switch
    {
        ("value", [var value]) => Constant(FromJson(value)),
        ("var", [var names]) => Field(names, Constant(null)),
        ("var", [var names, var fallback]) => Field(names, Compile(fallback)),
        ("now", []) => s => (double)s.Flags.Clock.GetUtcNow().ToUnixTimeSeconds(),
        ("random", []) => _ => (double)Random.Shared.NextInt64(1L << 31),
        ("shared", [var key]) when key.GetString() is { } shared => s => s.Flags.Shared(shared)(s),
        ("variant", [var key]) when key.GetString() is { } flag => s => s.Flags.VariantOf(flag, s),
        ("if", [_, ..]) => If(CompileAll(arguments)),
        ("switch", [var a, var cases, var otherwise]) =>
            Switch(Compile(a), cases, Compile(otherwise)),
        ("and" or "or", [_, ..]) => FirstThatIs(name == "or", CompileAll(arguments)),
        ("not", [var a]) => Unary(a, value => Box(!IsTrue(value))),
        ("type", [var a]) => Unary(a, TypeOf),
        ("===", [var a, var b]) => Binary(a, b, (x, y) => Box(AreSame(x, y))),
        ("==", [var a, var b]) => Binary(a, b, (x, y) => Box(Compare(x, y, false) == 0)),
        ("<", [var a, var b]) => Binary(a, b, (x, y) => Box(Compare(x, y, true) < 0)),
        ("<=", [var a, var b]) => Binary(a, b, (x, y) => Box(Compare(x, y, true) <= 0)),
        ("one_of", [var a, var scalars]) when scalars.EnumerateArray().Select(FromJson).ToHashSet()
            is var set => Unary(a, value => Box(set.Contains(value))),
        ("in", [var a, var b]) => Binary(a, b, (x, y) => Box(IsIn(x, y))),
        ("starts_with", [var a, var b]) =>
            OnStrings(a, b, (x, y) => x.StartsWith(y, StringComparison.Ordinal)),
        ("ends_with", [var a, var b]) =>
            OnStrings(a, b, (x, y) => x.EndsWith(y, StringComparison.Ordinal)),
        ("cat", _) => Concatenate(CompileAll(arguments)),
        ("lower", [var a]) => Unary(a, value => value is string text ? Lower(text) : null),
        ("matches", [var a, var pattern]) => Unary(a, Matcher(pattern.GetString()!)),
        ("+", [var a, var b]) => Arithmetic(a, b, (x, y) => x + y),
        ("-", [var a, var b]) => Arithmetic(a, b, (x, y) => x - y),
        ("*", [var a, var b]) => Arithmetic(a, b, (x, y) => x * y),
        ("/", [var a, var b]) => Arithmetic(a, b, (x, y) => x / y),
        ("%", [var a, var b]) => Arithmetic(a, b, (x, y) =>
            IsSmallInteger(x) && IsSmallInteger(y) && y != 0 ? (long)x % (long)y : double.NaN),
        ("merge", _) when CompileAll(arguments) is var parts => s => parts.Select(part => part(s))
            .SelectMany(value => value as object?[] ?? [value]).ToArray(),
        ("some" or "all", [var a, var test]) => Quantify(name == "all", Compile(a), Compile(test)),
        ("time", [var a]) => Unary(a, Time),
        ("ipv4", [var a]) => Unary(a, Ipv4),
        ("version", [var style, var a]) => Unary(a, Versions.Find(style.GetString())),
        ("split", [var hash, var prefix, var a, var suffix, var modulus, var bounds, var thens]) =>
            Split(Hashes.Find(hash.GetString(), prefix.GetString(), suffix.GetString()), Compile(a),
                (ulong)modulus.GetDouble(), [.. bounds.EnumerateArray().Select(b => b.GetDouble())],
                CompileAll(thens.EnumerateArray())),
        _ => throw new GiveUpException(),
    };

    private static Rule[] CompileAll(IEnumerable<JsonElement> rules) => [.. rules.Select(Compile)];

    private static Rule Constant(object? value) => _ => value;

    private static Rule Unary(JsonElement argument, Func<object?, object?> operation)
    {
        var a = Compile(argument);
        return s => operation(a(s));
    }

    private static Rule Binary(
        JsonElement left, JsonElement right, Func<object?, object?, object?> operation)
    {
        var (a, b) = (Compile(left), Compile(right));
        return s => operation(a(s), b(s));
    }

    private static Rule OnStrings(JsonElement a, JsonElement b, Func<string, string, bool> test) =>
        Binary(a, b, (x, y) =>
            x is string left && y is string right ? Box(test(left, right)) : null);

    private static Rule Arithmetic(JsonElement a, JsonElement b, Func<double, double, double> f) =>
        Binary(a, b, (x, y) => f(Number(x), Number(y)) is var result && double.IsFinite(result)
            ? result : throw new GiveUpException());

    private static Rule Field(JsonElement path, Rule fallback)
    {
        string[] names = [.. path.EnumerateArray().Select(name => name.GetString()!)];
        return s =>
        {
            object? value = s.Root;
            foreach (string name in names)
            {
                if (value is not FlagContext fields || !fields.TryGetValue(name, out object? field))
                {
                    return value is object?[]? throw new GiveUpException() : fallback(s);
                }
                value = FromContext(field);
            }
            return value;
        };
    }

    private static Rule If(Rule[] parts) => s =>
    {
        for (int i = 0; i + 1 < parts.Length; i += 2)
        {
            if (IsTrue(parts[i](s)))
            {
                return parts[i + 1](s);
            }
        }
        return parts[^1](s);
    };

    private static Rule Switch(Rule a, JsonElement cases, Rule otherwise)
    {
        object nothing = new(); // A dictionary has no null key.
        var table = new Dictionary<object, Rule>();
        foreach (var pair in cases.EnumerateArray())
        {
            table.TryAdd(FromJson(pair[0]) ?? nothing, Compile(pair[1]));
        }
        return s => (table.TryGetValue(a(s) ?? nothing, out var then) ? then : otherwise)(s);
    }

    private static Rule FirstThatIs(bool wanted, Rule[] parts) => s =>
    {
        object? value = null;
        foreach (var part in parts)
        {
            if (IsTrue(value = part(s)) == wanted)
            {
                break;
            }
        }
        return value;
    };

    private static bool IsIn(object? a, object? b)
    {
        foreach (object? item in b as object?[] ?? [])
        {
            if (AreSame(a, item))
            {
                return true;
            }
        }
        return b is string text && a is string or double or bool
            && text.Contains(Text(a), StringComparison.Ordinal);
    }

    private static Rule Concatenate(Rule[] parts) => parts is [var only] ? s => Text(only(s))
        : s => string.Concat(Array.ConvertAll(parts, part => Text(part(s))));

    private static string Lower(string text) => string.Create(text.Length, text, (lower, source) =>
    {
        for (int i = 0; i < lower.Length; i++)
        {
            lower[i] = char.IsAsciiLetterUpper(source[i]) ? (char)(source[i] + 32) : source[i];
        }
    });

    private static Func<object?, object?> Matcher(string pattern)
    {
        var regex = new Regex(pattern, RegexOptions.CultureInvariant, TimeSpan.FromSeconds(1));
        return value =>
        {
            try
            {
                return Box(value is string text && (text.AsSpan().ContainsAnyExceptInRange(' ', '~')
                    ? throw new GiveUpException() : regex.IsMatch(text)));
            }
            catch (RegexMatchTimeoutException)
            {
                throw new GiveUpException();
            }
        };
    }

    private static Rule Quantify(bool isAll, Rule a, Rule test) => s =>
    {
        object?[] items = a(s) as object?[] ?? [];
        foreach (object? item in items)
        {
            if (IsTrue(test(s with { Root = item })) != isAll)
            {
                return Box(!isAll);
            }
        }
        return Box(isAll && items.Length > 0);
    };

    private static Rule Split(
        Func<string, ulong> hashOf, Rule a, ulong modulus, double[] bounds, Rule[] thens) =>
        thens.Length != bounds.Length + 1 ? throw new GiveUpException() : s =>
        {
            ulong hash = hashOf(a(s) as string ?? throw new GiveUpException());
            double position = modulus == 0 ? hash : hash % modulus;
            int index = 0;
            while (index < bounds.Length && bounds[index] <= position)
            {
                index++;
            }
            return thens[index](s);
        };
}
