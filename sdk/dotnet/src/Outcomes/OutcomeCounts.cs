using System.Collections.Concurrent;
using System.Runtime.InteropServices;
using System.Text.Json;
using Cells = System.Collections.Generic.Dictionary<
    (string Watch, string Metric, string? Group), (long Count, double Sum, double Squares)>;

namespace Confman;

/// <summary>Counts outcomes for the rollouts that watch them.</summary>
internal sealed class OutcomeCounts(ConfmanClient client, Action startReporter)
{
    private const int MostEarly = 1000, MostWarnings = 1000, Buckets = 64;

    private static readonly FlagSet s_noFlags = new(new(), [], TimeProvider.System);
    private static readonly Func<string, ulong> s_hash = Hashes.Find("murmur3", null, null);

    private readonly ConcurrentDictionary<string, bool> _warned = new();
    private readonly List<Action> _early = []; // They count what came before the first response.
    private readonly Cells[] _buckets =
        [.. Enumerable.Range(0, Buckets).Select(_ => new Cells())];
    private volatile WatchList? _list; // Null until the first response.

    /// <summary>Kinds is null while the server has only refused reports.</summary>
    private sealed record WatchList(Dictionary<string, string?>? Kinds, Watch[] Watches);

    /// <summary>A watch of hosts has no flag, and only a share has a limit.</summary>
    private sealed record Watch(string Id, string Metric, CompiledFlag? Flag, double? Limit);

    /// <summary>The test double sets it, and gets the outcomes instead of a server.</summary>
    public Action<string, FlagContext?, double>? Recorder { get; set; }

    public bool HasResponse => _list is not null;

    public void Track(string metric, FlagContext? context, double value)
    {
        if (client.IsClosing)
        {
            Warn($"the metric {metric} was not counted: the client is closed");
            return;
        }
        Accept(metric, context, value);
    }

    private void Accept(string metric, FlagContext? context, double value)
    {
        try
        {
            if (!(Math.Abs(value) <= 1e15))
            {
                Warn($"the metric {metric} needs a finite value of at most 1e15 in size");
            }
            else if (Recorder is not null)
            {
                Recorder(metric, context, value);
            }
            else if (_list is not null || !Keep(metric, context, value))
            {
                Count(_list!, metric, context, value);
            }
        }
        catch (Exception e) // The application's dictionary may throw.
        {
            Warn($"the metric {metric} was not counted: {e.GetType().Name}");
        }
    }

    /// <summary>Takes the metrics and watches of a response, or null after a refusal.</summary>
    public void Adopt(JsonElement? response)
    {
        var next = response is not { } json ? _list ?? new(null, []) : new(
            json.Items("metrics").ToDictionary(m => m.Text("name")!, m => m.Text("kind")),
            [.. from watch in json.Items("watches")
                let flag = watch.Field("flag") is { } rule
                    ? new CompiledFlag("", rule, new()) : null
                from metric in watch.Items("metrics")
                select new Watch(watch.Text("watch")!, metric.Text("name")!, flag,
                    metric.Field("limit")?.GetDouble())]);
        lock (_early)
        {
            _list = next; // Nothing is added to _early from here on.
        }
        _early.ForEach(count => count());
        _early.Clear();
    }

    /// <summary>Returns the counts of a report, and resets them.</summary>
    public object[] Take() => [.. _buckets.SelectMany((cells, bucket) =>
        {
            lock (cells)
            {
                var taken = cells.Select(cell => (cell.Key, Numbers: new[]
                    { bucket, cell.Value.Count, cell.Value.Sum, cell.Value.Squares })).ToArray();
                cells.Clear();
                return taken;
            }
        }).GroupBy(cell => cell.Key, cell => cell.Numbers, (key, cells) => key.Group is null
            ? (object)new { key.Watch, key.Metric, cells }
            : new { key.Watch, key.Metric, key.Group, cells })];

    /// <summary>Outcomes are frequent, so each problem is reported once.</summary>
    public void Warn(string problem)
    {
        if (!_warned.ContainsKey(problem) && _warned.Count < MostWarnings
            && _warned.TryAdd(problem, true))
        {
            client.Report(new ConfmanException(problem));
        }
    }

    /// <summary>Returns false if the first response has arrived meanwhile.</summary>
    private bool Keep(string metric, FlagContext? context, double value)
    {
        lock (_early)
        {
            startReporter();
            if (_list is null && _early.Count < MostEarly)
            {
                var copy = context?.ToDictionary(field => field.Key, field => CopyOf(field.Value));
                _early.Add(() => Accept(metric, copy, value));
            }
            else if (_list is null)
            {
                Warn("over 1,000 outcomes came before the first response; the rest are lost");
            }
            return _list is null;
        }
    }

    private static object? CopyOf(object? field)
    {
        try
        {
            return field is string ? field : Json.From(field);
        }
        catch (Exception)
        {
            return double.NaN; // A rule gives up only if it reads this field.
        }
    }

    private void Count(WatchList list, string metric, FlagContext? context, double value)
    {
        string? kind = null;
        if (list.Kinds?.TryGetValue(metric, out kind) == false)
        {
            Warn($"the metric {metric} does not exist in the client's project; create it");
            return;
        }
        if (kind == "rate" && value is not (0 or 1))
        {
            Warn($"the metric {metric} is a rate, so its value must be 0 or 1");
            return;
        }
        foreach (var watch in list.Watches)
        {
            if (watch.Metric == metric && Place(watch, context) is var (group, bucket))
            {
                double x = watch.Limit is null ? value : value > watch.Limit ? 1 : 0;
                lock (_buckets[bucket])
                {
                    ref var cell = ref CollectionsMarshal.GetValueRefOrAddDefault(
                        _buckets[bucket], (watch.Id, metric, group), out _);
                    cell = (cell.Count + 1, cell.Sum + x, cell.Squares + (x * x));
                }
            }
        }
    }

    /// <summary>Reads the targetingKey as the flag's split does. Null is for no group.</summary>
    private (string? Group, ulong Bucket)? Place(Watch watch, FlagContext? context)
    {
        if (watch.Flag is null || context is null)
        {
            return watch.Flag is null ? (null, 0) : null;
        }
        string problem = "the context has no targetingKey";
        try
        {
            if (Values.Text(Values.FromContext(context.GetValueOrDefault("targetingKey")))
                is { Length: > 0 } key)
            {
                return watch.Flag.Evaluate(new(context, context, s_noFlags, 0)).Variant
                    is ("new" or "control") and var group ? (group, s_hash(key) % Buckets) : null;
            }
        }
        catch (GiveUpException)
        {
            problem = "only a server can evaluate the context";
        }
        Warn($"the metric {watch.Metric} was not counted for a flag: {problem}");
        return null;
    }
}
