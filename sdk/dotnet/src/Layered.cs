namespace Confman;

/// <summary>
/// An immutable map whose changed versions share most of their memory. Changes collect in a small
/// map, which is merged into a new base when its size exceeds the square root of the base's.
/// ImmutableDictionary would make each read several times slower.
/// </summary>
internal sealed class Layered<T> where T : class
{
    private readonly Dictionary<string, T> _base;
    private readonly Dictionary<string, T?> _recent; // Null hides an entry of the base.

    public Layered(IEqualityComparer<string>? comparer = null) : this(new(comparer), new(comparer))
    {
    }

    private Layered(Dictionary<string, T> entries, Dictionary<string, T?> recent) =>
        (_base, _recent) = (entries, recent);

    /// <summary>Counts a recently changed entry twice.</summary>
    public int RoughCount => _base.Count + _recent.Count;

    public IEnumerable<KeyValuePair<string, T>> Entries =>
        _base.Where(entry => !_recent.ContainsKey(entry.Key))
            .Concat(_recent.Where(entry => entry.Value is not null)!);

    public T? this[string key] =>
        _recent.TryGetValue(key, out var value) || _base.TryGetValue(key, out value) ? value : null;

    /// <summary>Returns the map after the changes, in which null deletes a key.</summary>
    public Layered<T> With(Dictionary<string, T?> changes)
    {
        var next = new Layered<T>(_base, new(_recent, _recent.Comparer));
        foreach (var (key, value) in changes)
        {
            next._recent[key] = value;
        }
        return next._recent.Count <= Math.Sqrt(_base.Count) ? next
            : new(new(next.Entries, _base.Comparer), new(_base.Comparer));
    }

    /// <summary>The keys that were added, replaced or deleted. One may be repeated.</summary>
    public IEnumerable<string> ChangesSince(Layered<T> old) => _recent.Keys.Concat(old._recent.Keys)
        .Concat(_base == old._base ? [] : _base.Keys.Concat(old._base.Keys))
        .Where(key => this[key] != old[key]);
}
