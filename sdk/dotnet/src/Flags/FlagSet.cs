using System.Runtime.CompilerServices;
using System.Text.Json;

namespace Confman;

/// <summary>A flag whose rule has become a closure, with its possible results.</summary>
internal sealed class CompiledFlag
{
    private readonly Rule _rule;
    private readonly FlagResult[] _results;

    public CompiledFlag(string name, JsonElement source, StrongBox<long> count)
    {
        (Source, Count) = (source.Clone(), count);
        _rule = Rules.Compile(Source.Field("rule") ?? default);
        _results = [.. Source.Items("results")
            .Select(result => FlagResult.From(name, result, FlagSource.Local))];
    }

    public JsonElement Source { get; }

    /// <summary>The evaluations that the server does not know of yet.</summary>
    public StrongBox<long> Count { get; }

    public FlagResult Evaluate(Scope scope)
    {
        var result = _rule(scope) is double index && double.IsInteger(index) && index >= 0
            && index < _results.Length ? _results[(int)index] : throw new GiveUpException();
        Interlocked.Increment(ref Count.Value);
        return result;
    }
}

/// <summary>The flags of one revision. It never changes, so it is read without a lock.</summary>
internal sealed class FlagSet(Layered<CompiledFlag> flags,
    Dictionary<string, JsonElement> shared, TimeProvider clock, FlagSet? old = null)
{
    private const int MostNestedFlags = 8;

    private readonly Dictionary<string, Rule> _shared = old?.SharedSources == shared ? old._shared
        : shared.ToDictionary(rule => rule.Key, rule => Rules.Compile(rule.Value));

    public Layered<CompiledFlag> Flags => flags;

    public Dictionary<string, JsonElement> SharedSources => shared;

    public TimeProvider Clock => clock;

    /// <summary>Returns null if only the server can tell the result.</summary>
    public FlagResult? TryEvaluate(CompiledFlag flag, FlagContext context)
    {
        try
        {
            return flag.Evaluate(new(context, context, this, 0));
        }
        catch (GiveUpException)
        {
            return null;
        }
    }

    public Rule Shared(string name) => _shared.TryGetValue(name, out var rule)
        && RuntimeHelpers.TryEnsureSufficientExecutionStack() ? rule : throw new GiveUpException();

    public string? VariantOf(string name, Scope scope) =>
        scope.Depth + 1 < MostNestedFlags && flags[name] is { } flag
        && flag.Evaluate(new(scope.Context, scope.Context, this, scope.Depth + 1))
            is { ErrorCode: null } result ? result.Variant : throw new GiveUpException();

    public bool HasSharedRulesOf(FlagSet other) => shared == other.SharedSources
        || (shared.Count == other.SharedSources.Count
            && shared.All(rule => other.SharedSources.TryGetValue(rule.Key, out var source)
                && JsonElement.DeepEquals(rule.Value, source)));
}
