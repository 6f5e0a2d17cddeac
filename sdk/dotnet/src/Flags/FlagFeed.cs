using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Text.Json;

namespace Confman;

/// <summary>Follows the compiled flags, keeps their cache file, and reports their counts.</summary>
[System.Diagnostics.CodeAnalysis.SuppressMessage("Design", "CA1001",
    Justification = "The token source has no timer.")]
internal sealed class FlagFeed : Subscription
{
    private const int MostNamesInReport = 20_000;
    private static readonly TimeSpan s_saveInterval = TimeSpan.FromSeconds(3);
    private static readonly TimeSpan s_reportInterval = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan s_permissionInterval = TimeSpan.FromSeconds(30);

    private readonly ConcurrentDictionary<string, StrongBox<long>> _counts = new();
    private readonly CancellationTokenSource _closed = new();
    private readonly Saver _saver;
    private readonly List<JsonElement> _parts = [];
    private readonly Action<IReadOnlyList<string>> _onChange;
    private readonly CacheFile? _cache;
    private readonly Lazy<ConfmanException?> _cacheFailure;
    private readonly Task _chores;
    private FlagSet? _latest;
    private volatile FlagSet? _set;
    private volatile bool _isRemote;
    private volatile bool _isUnreachable;
    private volatile bool _isUnsaved;
    private bool _isSaveFailing;

    public FlagFeed(ConfmanClient client, Action<IReadOnlyList<string>> onChange)
        : base(client, "flags", "the flags of " + client.Settings.Owner.EnvironmentName)
    {
        _onChange = onChange;
        _saver = new(Settings.Owner);
        _cache = Settings.CacheFile is { } path ? new(path + ".flags", Settings.Owner) : null;
        _cacheFailure = new(ReadCache);
        Environment = Settings.Owner.EnvironmentName;
        _chores = Background.Start(() => Task.WhenAll(
            RepeatAsync(s_saveInterval, () => Task.Run(SaveIfNeeded)),
            RepeatAsync(s_reportInterval, ReportCountsAsync)));
    }

    /// <summary>The flags to evaluate in the process, if there are any.</summary>
    public FlagSet? Set => _set;

    /// <summary>True if the server sends no compiled flags, but may evaluate them.</summary>
    public bool IsRemote => _isRemote;

    /// <summary>True if a request would only wait in vain.</summary>
    public bool IsUnreachable => _isUnreachable || _closed.IsCancellationRequested;

    public KeptResults Kept { get; } = new();

    public string Environment { get; private set; }

    public override string? Problem => IsRemote && !IsUnreachable ? null : base.Problem;

    protected override string Query =>
        Request.Query(("topic", "flags"), ("environment", Settings.Environment));

    public StrongBox<long> CountOf(string flag) => _counts.GetOrAdd(flag, _ => new());

    /// <summary>Adds the project to a short name, unless a flag has exactly that name.</summary>
    public string FullName(string name) => Settings.Owner.Project is not { Length: > 0 } project
        || (_set is { } set ? set.Flags[name] is not null : name.Contains('.'))
        || (name.StartsWith(project, StringComparison.Ordinal)
            && name.AsSpan(project.Length) is ['.', ..]) ? name : $"{project}.{name}";

    public void Keep(KeptResult result)
    {
        if (Kept.Keep(result))
        {
            _isUnsaved = true;
        }
    }

    /// <summary>After a request has found no server, so that later ones do not wait.</summary>
    public void CheckConnection()
    {
        _isUnreachable = true;
        Reconnect();
    }

    protected override Task HandleAsync(JsonElement message)
    {
        _parts.Add(message);
        if (message.IsTrue("more"))
        {
            return Task.CompletedTask;
        }
        _ = _cacheFailure.Value; // Its kept results are still good for the flags that are the same.
        var (old, wasLocal) = (_latest, _set is not null);
        var next = _latest = Merge(old, _parts);
        bool isFull = _parts[0].IsTrue("full");
        _parts.Clear();
        Environment = message.Text("environment") ?? Environment;
        var all = next.Flags.Entries.Select(entry => entry.Key);
        HashSet<string> changed = [.. next.Flags.ChangesSince(old?.Flags ?? new())];
        if (old is not null && !next.HasSharedRulesOf(old))
        {
            changed.UnionWith(all);
        }
        (_set, _isRemote, _isUnreachable) = (next, false, false);
        Kept.Drop(name => changed.Contains(name) || next.Flags[name] is null);
        _saver.Claim();
        _isUnsaved = true; // Even without a change, a new connection may have another key.
        SaveIfNeeded();
        if (isFull)
        {
            _saver.Flush();
        }
        if ((changed.Count > 0 || !wasLocal) && Started.IsCompleted)
        {
            _onChange([.. wasLocal ? changed : changed.Union(all)]);
        }
        MarkStarted();
        return Task.CompletedTask;
    }

    protected override void OnConnecting() => _parts.Clear();

    protected override TimeSpan? OnFailure(ConfmanException failure)
    {
        // A proxy without a backend may answer 403 too, but it gives no code.
        if (failure is { Status: 403, Code: not null } or { Code: "denied" })
        {
            // The server may let this client evaluate flags, but not read them.
            _ = _cacheFailure.Value;
            _isUnsaved |= !_isRemote; // The file's compiled flags are no longer kept up to date.
            (_isRemote, _isUnreachable, _set) = (true, false, null);
            if (_saver.HasOwnerChanged)
            {
                Kept.Drop(_ => true);
            }
            _saver.Claim();
            MarkStarted();
            return HasTriedAll ? s_permissionInterval : Background.Backoff(1);
        }
        _isUnreachable |= HasTriedAll;
        return null;
    }

    protected override void OnRefusedStart(ConfmanException refusal)
    {
        // Refused credentials are reported, and are no reason to start from the cache file.
    }

    protected override void StartOffline(ConfmanException cause)
    {
        var failure = _cacheFailure.Value;
        if (_cache is not null && failure is null)
        {
            (_set, _isRemote) = (_latest, _latest is null);
        }
        Client.Report(cause.Reworded(cause.Message + (_cache is null ? "; flags give their defaults"
            : failure is null ? $"; flags started from cache file {_cache.Path}"
            : $"; flags give their defaults, because cache file {_cache.Path} is not usable: "
                + failure.Message)));
    }

    protected override async Task OnClosedAsync()
    {
        await _closed.CancelAsync();
        await _chores;
        SaveIfNeeded();
        _saver.Flush();
        await ReportCountsAsync();
    }

    /// <summary>Applies messages. A flag that has not changed stays the same object.</summary>
    private FlagSet Merge(FlagSet? old, List<JsonElement> messages)
    {
        var kept = messages[0].IsTrue("full") ? null : old;
        Dictionary<string, CompiledFlag?> flags = [];
        var shared = kept?.SharedSources ?? [];
        if (messages.SelectMany(message => message.Members("shared")).ToArray() is [_, ..] rules)
        {
            shared = new(shared);
            Array.ForEach(rules, rule => shared[rule.Name] = rule.Value.Clone());
        }
        foreach (var source in messages.SelectMany(message => message.Items("flags")))
        {
            string name = source.Text("name") ?? "";
            if (source.IsTrue("deleted"))
            {
                flags[name] = null;
                continue;
            }
            flags[name] = old?.Flags[name] is { } flag
                && JsonElement.DeepEquals(flag.Source, source)
                ? flag : new(name, source, CountOf(name));
        }
        return new((kept?.Flags ?? new()).With(flags), shared, Settings.Clock, old);
    }

    private ConfmanException? ReadCache()
    {
        try
        {
            if (_cache?.Read() is not { } content)
            {
                return null;
            }
            Settings.Owner.AssumeProject(content.Text("project"));
            _saver.Claim();
            _latest = content.IsTrue("full") ? Merge(null, [content]) : null;
            Environment = content.Text("name") ?? Environment;
            foreach (var kept in content.Items("kept"))
            {
                Kept.Keep(new(kept.Text("flag") ?? "", kept.Text("digest") ?? "",
                    kept.Field("result")?.Clone() ?? throw CacheFile.Damaged()));
            }
            return null;
        }
        catch (ConfmanException e)
        {
            return e;
        }
    }

    private void SaveIfNeeded()
    {
        if (_isUnsaved && _cache is { } cache)
        {
            _saver.Submit(_set?.Flags.RoughCount ?? 0, () => Write(cache));
        }
    }

    private void Write(CacheFile cache)
    {
        _isUnsaved = false;
        var set = _set;
        try
        {
            cache.Write(new()
            {
                ["full"] = set is not null,
                ["name"] = Environment,
                ["shared"] = set?.SharedSources,
                ["flags"] = set?.Flags.Entries.Select(entry => entry.Value.Source),
                ["kept"] = Kept.ToArray(),
            });
            _isSaveFailing = false;
        }
        catch (ConfmanException e)
        {
            if (!_isSaveFailing)
            {
                Client.Report(e);
            }
            _isSaveFailing = true;
        }
    }

    private async Task RepeatAsync(TimeSpan interval, Func<Task> work)
    {
        while (await Background.SleepAsync(interval, _closed.Token, Settings.Clock))
        {
            await work();
        }
    }

    private async Task ReportCountsAsync()
    {
        var unreported = _counts
            .Select(pair => (Name: pair.Key, Count: Interlocked.Read(ref pair.Value.Value)))
            .Where(flag => flag.Count > 0);
        string path = "/v1/flag-usage" + Request.Query(("environment", Settings.Environment));
        foreach (var batch in _isUnreachable ? [] : unreported.Chunk(MostNamesInReport))
        {
            var counts = batch.ToDictionary(flag => flag.Name, flag => flag.Count);
            try
            {
                await Client.Transport.FailOverAsync(
                    new(path, Json.Write(new { counts })) { IsWrite = true }, Settings.Timeout,
                    default);
            }
            catch (ConfmanException)
            {
                return; // The counts are kept.
            }
            foreach (var (name, count) in batch)
            {
                Interlocked.Add(ref CountOf(name).Value, -count);
            }
        }
    }
}
