using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Options;

namespace Confman;

/// <summary>
/// Fixes the configs that one thread sees while it creates an options object. The object then has
/// the values of one revision, and a change can be tried while no other thread sees it.
/// </summary>
internal sealed class Reading : IDisposable
{
    [ThreadStatic]
    private static Reading? s_current;

    private readonly Reading? _outer = s_current;
    private readonly Dictionary<ConfmanSource, ConfigSet> _configs = [];
    private readonly bool _isTrial;

    public Reading() => s_current = this;

    public Reading(ConfmanSource source, ConfigSet candidate) : this() =>
        (_configs[source], _isTrial) = (candidate, true);

    /// <summary>True if the configuration was consulted.</summary>
    public bool HasLooked { get; private set; }

    /// <summary>The sources that have supplied a value.</summary>
    public HashSet<ConfmanSource> Used { get; } = [];

    public static ConfigSet ConfigsOf(ConfmanSource source)
    {
        if (s_current is not { } reading)
        {
            return source.Published;
        }
        reading.HasLooked = true;
        reading._configs.TryAdd(source, source.Published);
        return reading._configs[source];
    }

    public static void NoteUse(ConfmanSource source)
    {
        s_current?.Used.Add(source);
        if (s_current is not { _isTrial: true })
        {
            source.Feed.ThrowIfStale();
        }
    }

    public void Dispose() => s_current = _outer;
}

/// <summary>
/// Creates options from the published configs. That holds during a trial too, where a validator may
/// ask for other options, which are then cached.
/// </summary>
[SuppressMessage("Performance", "CA1812", Justification = "The container creates it.")]
internal sealed class ConsistentOptionsFactory<T>(IEnumerable<IConfigureOptions<T>> setups,
    IEnumerable<IPostConfigureOptions<T>> postSetups, IEnumerable<IValidateOptions<T>> validators)
    : OptionsFactory<T>(setups, postSetups, validators), IOptionsFactory<T> where T : class
{
    T IOptionsFactory<T>.Create(string name)
    {
        using var reading = new Reading();
        return Create(name);
    }
}

/// <summary>Makes IOptionsMonitor fail for options whose configs may be stale.</summary>
[SuppressMessage("Performance", "CA1812", Justification = "The container creates it.")]
internal sealed class StrictOptionsCache<T>(HostLink host) : IOptionsMonitorCache<T> where T : class
{
    private readonly OptionsCache<T> _cache = new();

    public T GetOrAdd(string? name, Func<T> createOptions)
    {
        host.ThrowIfStale(typeof(T), name ?? Options.DefaultName);
        return _cache.GetOrAdd(name, createOptions);
    }

    public bool TryAdd(string? name, T options) => _cache.TryAdd(name, options);

    public bool TryRemove(string? name) => _cache.TryRemove(name);

    public void Clear() => _cache.Clear();
}
