using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>A server's result, with the digest of the context that it was for.</summary>
internal sealed record KeptResult(string Flag, string Digest, JsonElement Result);

/// <summary>The last results from the server. The least recently used one leaves first.</summary>
internal sealed class KeptResults
{
    public const int Capacity = 10_000;

    private readonly Lock _lock = new();
    private readonly LinkedList<KeptResult> _byAge = new();
    private readonly Dictionary<(string, string), LinkedListNode<KeptResult>> _index = [];

    /// <summary>The SHA-256 of a context, in which the order of fields does not matter.</summary>
    public static string Digest(JsonElement context) => Convert.ToHexStringLower(
        SHA256.HashData(Encoding.UTF8.GetBytes(Json.Write(Sorted(context)))));

    public KeptResult? Find(string flag, string digest)
    {
        lock (_lock)
        {
            if (_index.TryGetValue((flag, digest), out var node))
            {
                _byAge.Remove(node);
                _byAge.AddLast(node);
            }
            return node?.Value;
        }
    }

    /// <summary>Returns whether it differs from what was kept.</summary>
    public bool Keep(KeptResult kept)
    {
        lock (_lock)
        {
            if (_index.Remove((kept.Flag, kept.Digest), out var old))
            {
                _byAge.Remove(old);
            }
            _index[(kept.Flag, kept.Digest)] = _byAge.AddLast(kept);
            if (_index.Count > Capacity)
            {
                Remove(_byAge.First!.Value);
            }
            return old is null || !JsonElement.DeepEquals(old.Value.Result, kept.Result);
        }
    }

    public void Drop(Func<string, bool> isOutdated)
    {
        lock (_lock)
        {
            _byAge.Where(kept => isOutdated(kept.Flag)).ToList().ForEach(Remove);
        }
    }

    public KeptResult[] ToArray()
    {
        lock (_lock)
        {
            return [.. _byAge];
        }
    }

    private static object Sorted(JsonElement json) => json.ValueKind switch
    {
        JsonValueKind.Object => json.EnumerateObject().OrderBy(f => f.Name, StringComparer.Ordinal)
            .DistinctBy(f => f.Name).ToDictionary(f => f.Name, f => Sorted(f.Value)),
        JsonValueKind.Array => json.EnumerateArray().Select(Sorted).ToArray(),
        _ => json,
    };

    private void Remove(KeptResult kept)
    {
        _index.Remove((kept.Flag, kept.Digest), out var node);
        _byAge.Remove(node!);
    }
}
