using System.Collections.Immutable;
using System.Globalization;
using System.Text.Json;
using Microsoft.Extensions.Configuration;

namespace Confman;

/// <summary>One resolved config, as the server sends it and the cache file stores it.</summary>
internal sealed record ConfigItem(string Key, JsonElement Value, bool IsSecret, string? Unresolved)
{
    /// <summary>The empty set, which is sorted by key and has one item for each key.</summary>
    public static ImmutableSortedSet<ConfigItem> None { get; } =
        ImmutableSortedSet.Create<ConfigItem>(
            Comparer<ConfigItem>.Create((a, b) => string.CompareOrdinal(a.Key, b.Key)));

    /// <summary>Returns an item with which to search a set.</summary>
    public static ConfigItem At(string key) => new(key, default, false, null);

    public static ConfigItem From(JsonElement json) => new(json.Text("key") ?? "",
        json.Field("value") ?? default, json.IsTrue("secret"), json.Text("unresolved"));

    public JsonElement Resolved => Unresolved is null ? Value
        : throw new ConfmanException($"config {Key} cannot be resolved: {Unresolved}");

    public bool HasValueOf(ConfigItem other) => Unresolved == other.Unresolved
        && (Unresolved is not null || Value.GetRawText() == other.Value.GetRawText());
}

/// <summary>
/// The configs below a prefix under .NET's keys, which join names with colons. It never changes.
/// </summary>
internal sealed class ConfigSet : ConfigurationProvider
{
    private static readonly StringComparer s_anyCase = StringComparer.OrdinalIgnoreCase;

    // ConfigurationKeyComparer has this order, but it overflows, and it takes 01 for 1.
    private static readonly ImmutableSortedDictionary<string, int> s_noNames =
        ImmutableSortedDictionary.Create<string, int>(Comparer<string>.Create((a, b) =>
            Rank(a).CompareTo(Rank(b)) is not 0 and var byNumber ? byNumber
            : s_anyCase.Compare(a, b) is not 0 and var byText ? byText
            : string.CompareOrdinal(a, b)));

    private readonly ImmutableSortedSet<ConfigItem> _items = ConfigItem.None;
    private readonly Layered<Leaf> _leaves = new(s_anyCase);

    /// <summary>The names in each section, with the number of leaves at or below each.</summary>
    private readonly Layered<ImmutableSortedDictionary<string, int>> _children = new(s_anyCase);

    /// <param name="prefix">The part of each key that is left out.</param>
    public ConfigSet(string prefix) => Prefix = prefix;

    /// <param name="old">An earlier state.</param>
    /// <param name="items">All configs.</param>
    /// <param name="changedKeys">At least the keys that differ from the earlier state.</param>
    public ConfigSet(
        ConfigSet old, ImmutableSortedSet<ConfigItem> items, IEnumerable<string> changedKeys)
    {
        (Prefix, _items) = (old.Prefix, items);
        HashSet<string> tops = [.. changedKeys.Select(key => TopOf(key, old._items))];
        var removed = Flatten(tops.SelectMany(top => AtOrBelow(old._items, top)));
        var added = Flatten(tops.SelectMany(top => AtOrBelow(items, top)).Order(items.KeyComparer));
        var changes = removed.ToDictionary(leaf => leaf.Key, Leaf? (_) => null, s_anyCase);
        foreach (var leaf in added)
        {
            if ((changes.TryGetValue(leaf.Key, out var other) ? other : old._leaves[leaf.Key])
                is { Origin: var origin })
            {
                string both = string.Join(
                    " and ", new[] { origin, leaf.Origin }.Order(StringComparer.Ordinal));
                throw new ConfmanException($"configs {both} are both the key {leaf.Key}, "
                    + "because .NET ignores case and nests at colons; rename or delete one");
            }
            changes[leaf.Key] = leaf;
        }
        _leaves = old._leaves.With(changes);
        _children = old.ChildrenAfter(removed, added);
    }

    public string Prefix { get; }

    public bool HasValuesOf(ConfigSet other) => _leaves.ChangesSince(other._leaves).All(key =>
        (_leaves[key], other._leaves[key]) is ({ } ours, { } theirs) && ours.Text == theirs.Text);

    public override bool TryGet(string key, out string? value)
    {
        var leaf = _leaves[key];
        value = leaf?.Text;
        return leaf is not null;
    }

    // The binder asks each section whether it has a child, so the names are listed lazily.
    public override IEnumerable<string> GetChildKeys(
        IEnumerable<string> earlierKeys, string? parentPath)
    {
        var names = (_children[":" + parentPath] ?? s_noNames).Keys.Distinct(s_anyCase);
        return earlierKeys.Any()
            ? earlierKeys.Concat(names).Order(ConfigurationKeyComparer.Instance) : names;
    }

    private static long Rank(string name) =>
        int.TryParse(name, CultureInfo.InvariantCulture, out int number) ? number : long.MaxValue;

    private static IEnumerable<ConfigItem> AtOrBelow(
        ImmutableSortedSet<ConfigItem> items, string key)
    {
        if (items.TryGetValue(ConfigItem.At(key), out var item))
        {
            yield return item;
        }
        string folder = key + "/";
        int i = items.IndexOf(ConfigItem.At(folder));
        for (i = i < 0 ? ~i : i;
            i < items.Count && items[i].Key.StartsWith(folder, StringComparison.Ordinal); i++)
        {
            yield return items[i];
        }
    }

    /// <summary>
    /// Longer keys are merged into the JSON object of a shorter one. A change can therefore affect
    /// everything below the shortest such key, which this returns.
    /// </summary>
    private string TopOf(string key, ImmutableSortedSet<ConfigItem> before)
    {
        for (int end = key.IndexOf('/', Prefix.Length); end >= 0; end = key.IndexOf('/', end + 1))
        {
            var above = ConfigItem.At(key[..end]);
            if (_items.Contains(above) || before.Contains(above))
            {
                return above.Key;
            }
        }
        return key;
    }

    private Layered<ImmutableSortedDictionary<string, int>> ChildrenAfter(
        List<Leaf> removed, List<Leaf> added)
    {
        var sections = new Dictionary<string, ImmutableSortedDictionary<string, int>.Builder>(
            s_anyCase);
        void Count(List<Leaf> leaves, List<Leaf> unless, int step)
        {
            foreach (string key in
                leaves.Select(leaf => leaf.Key).Except(unless.Select(leaf => leaf.Key)))
            {
                string parent = ":";
                foreach (var (depth, name) in key.Split(':').Index())
                {
                    if (!sections.TryGetValue(parent, out var names))
                    {
                        sections[parent] = names = (_children[parent] ?? s_noNames).ToBuilder();
                    }
                    if ((names[name] = names.GetValueOrDefault(name) + step) == 0)
                    {
                        names.Remove(name);
                    }
                    parent += depth == 0 ? name : ":" + name;
                }
            }
        }

        Count(removed, added, -1);
        Count(added, removed, 1);
        return _children.With(sections.ToDictionary(section => section.Key,
            section => section.Value.Count > 0 ? section.Value.ToImmutable() : null));
    }

    /// <param name="items">A JSON object must precede the configs below it.</param>
    private List<Leaf> Flatten(IEnumerable<ConfigItem> items)
    {
        var root = new Dictionary<string, object>();
        var scalars = new HashSet<string>();
        foreach (var item in items)
        {
            string[] names = item.Key[Prefix.Length..].Split('/');
            var (folder, path) = (root, Prefix);
            foreach (string name in names[..^1])
            {
                if (scalars.Contains(path + name))
                {
                    throw new ConfmanException($"config {path}{name} is not a JSON object, so it "
                        + $"cannot contain {item.Key}; rename or delete one of them");
                }
                var child = AsFolder(folder.GetValueOrDefault(name)) ?? [];
                (folder[name], path) = (child, path + name + "/");
                folder = child;
            }
            folder[names[^1]] = item.Resolved;
            if (item.Value.ValueKind != JsonValueKind.Object)
            {
                scalars.Add(item.Key);
            }
        }
        List<Leaf> leaves = [];
        foreach (var (name, value) in root)
        {
            Add(leaves, name, Prefix + name, value);
        }
        return leaves;
    }

    private static Dictionary<string, object>? AsFolder(object? node)
    {
        if (node is not JsonElement { ValueKind: JsonValueKind.Object } json)
        {
            return node as Dictionary<string, object>;
        }
        var folder = new Dictionary<string, object>();
        foreach (var field in json.EnumerateObject())
        {
            folder[field.Name] = field.Value;
        }
        return folder;
    }

    // As in .NET's JSON provider, null and an empty object are null, and an empty list is "".
    private static void Add(List<Leaf> leaves, string key, string origin, object node)
    {
        if (AsFolder(node) is { } folder)
        {
            foreach (var (name, value) in folder)
            {
                Add(leaves, $"{key}:{name}", $"{origin}/{name}", value);
            }
            if (folder.Count == 0)
            {
                leaves.Add(new(key, origin, null));
            }
            return;
        }
        var json = (JsonElement)node;
        if (json.ValueKind == JsonValueKind.Array && json.GetArrayLength() > 0)
        {
            foreach (var (index, value) in json.EnumerateArray().Index())
            {
                Add(leaves, $"{key}:{index}", $"{origin}/{index}", value);
            }
            return;
        }
        leaves.Add(new(key, origin, json.ValueKind switch
        {
            JsonValueKind.Null => null,
            JsonValueKind.Array => "",
            JsonValueKind.String => json.GetString(),
            _ => json.GetRawText(),
        }));
    }

    private sealed record Leaf(string Key, string Origin, string? Text);
}
