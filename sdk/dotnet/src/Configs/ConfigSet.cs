using System.Text.Json;
using Microsoft.Extensions.Configuration;

namespace Confman;

/// <summary>One resolved config, as the server sends it and the cache file stores it.</summary>
internal sealed record ConfigItem(string Key, JsonElement Value, bool IsSecret, string? Unresolved)
{
    public static ConfigItem From(JsonElement json) => new(json.Text("key") ?? "",
        json.Field("value") ?? default, json.IsTrue("secret"), json.Text("unresolved"));

    public JsonElement Resolved => Unresolved is null ? Value
        : throw new ConfmanException($"config {Key} cannot be resolved: {Unresolved}");

    public bool HasValueOf(ConfigItem other) => Unresolved == other.Unresolved
        && (Unresolved is not null || Value.GetRawText() == other.Value.GetRawText());
}

/// <summary>The configs below a prefix under .NET's keys, which join names with colons.</summary>
internal sealed class ConfigSet : ConfigurationProvider
{
    private readonly Dictionary<string, string> _origins = new(StringComparer.OrdinalIgnoreCase);
    private readonly Dictionary<string, SortedSet<string>> _children =
        new(StringComparer.OrdinalIgnoreCase);

    /// <param name="prefix">The part of each key that is left out.</param>
    /// <param name="items">Sorted by key, so a JSON object precedes the configs below it.</param>
    public ConfigSet(string prefix, IEnumerable<ConfigItem> items)
    {
        var root = new Dictionary<string, object>();
        var scalars = new HashSet<string>();
        foreach (var item in items)
        {
            string[] names = item.Key[prefix.Length..].Split('/');
            var (folder, path) = (root, prefix);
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
        foreach (var (name, value) in root)
        {
            Add(name, prefix + name, value);
        }
    }

    public bool HasValuesOf(ConfigSet other) => Data.Count == other.Data.Count
        && Data.All(pair => other.TryGet(pair.Key, out string? value) && value == pair.Value);

    // The base class scans all keys for each section, so binding would take quadratic time.
    public override IEnumerable<string> GetChildKeys(
        IEnumerable<string> earlierKeys, string? parentPath) =>
        earlierKeys.Concat(_children.GetValueOrDefault(":" + parentPath) ?? [])
            .Order(ConfigurationKeyComparer.Instance);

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
    private void Add(string key, string origin, object node)
    {
        if (AsFolder(node) is { } folder)
        {
            foreach (var (name, value) in folder)
            {
                Add($"{key}:{name}", $"{origin}/{name}", value);
            }
            if (folder.Count == 0)
            {
                AddValue(key, origin, null);
            }
            return;
        }
        var json = (JsonElement)node;
        if (json.ValueKind == JsonValueKind.Array && json.GetArrayLength() > 0)
        {
            foreach (var (index, value) in json.EnumerateArray().Index())
            {
                Add($"{key}:{index}", $"{origin}/{index}", value);
            }
            return;
        }
        AddValue(key, origin, json.ValueKind switch
        {
            JsonValueKind.Null => null,
            JsonValueKind.Array => "",
            JsonValueKind.String => json.GetString(),
            _ => json.GetRawText(),
        });
    }

    private void AddValue(string key, string origin, string? text)
    {
        if (!_origins.TryAdd(key, origin))
        {
            throw new ConfmanException($"configs {_origins[key]} and {origin} are both the key "
                + $"{key}, because .NET ignores case and nests at colons; rename or delete one");
        }
        Data[key] = text;
        string parent = ":";
        foreach (var (depth, name) in key.Split(':').Index())
        {
            if (!_children.TryGetValue(parent, out var names))
            {
                _children[parent] = names = new(StringComparer.OrdinalIgnoreCase);
            }
            names.Add(name);
            parent += depth == 0 ? name : ":" + name;
        }
    }
}
