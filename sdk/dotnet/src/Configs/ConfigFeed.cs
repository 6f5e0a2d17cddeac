using System.Collections.Immutable;
using System.Reflection;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>
/// Follows the configs below a prefix: offers each state to the application, writes the cache file,
/// and tells the server whether the application has accepted it.
/// </summary>
[System.Diagnostics.CodeAnalysis.SuppressMessage("Design", "CA1001",
    Justification = "The semaphore has no wait handle.")]
internal sealed class ConfigFeed : Subscription
{
    private readonly SemaphoreSlim _turn = new(1);
    private readonly Saver _saver;
    private readonly HashSet<string> _changedSinceBuilt = [];
    private readonly string _prefix;
    private readonly Action<ConfigSet> _apply;
    private readonly ConfigCache? _cache;
    private bool _isHeld;
    private long? _serverRevision;
    private long _runningRevision;
    private ImmutableSortedSet<ConfigItem> _server = ConfigItem.None;
    private ConfigSet? _built; // The last usable state of the server, as the application gets it.
    private bool _isSaveUrgent; // The cache files may have a secret that is no longer current.
    private volatile ImmutableSortedSet<ConfigItem> _offered = ConfigItem.None;
    private volatile ImmutableSortedSet<ConfigItem>? _running;
    private volatile ConfmanException? _refusal;
    private ConfmanException? _outageAtStart;

    /// <param name="client">The client that owns it.</param>
    /// <param name="prefix">Empty for the project's configs, or ends with a slash.</param>
    /// <param name="slot">See <see cref="Settings.Identity"/>.</param>
    /// <param name="apply">Makes configs visible, or throws and changes nothing.</param>
    /// <param name="isHeld">
    /// True if the validators do not exist yet. Nothing is then acknowledged or cached until
    /// <see cref="ReleaseAsync"/>.
    /// </param>
    public ConfigFeed(
        ConfmanClient client, string prefix, int slot, Action<ConfigSet> apply, bool isHeld)
        : base(client, "view", Describe(client.Settings.Owner, prefix))
    {
        (_prefix, Slot, _apply, _isHeld) = (prefix, slot, apply, isHeld);
        _saver = new(Settings.Owner);
        if (Settings.CacheFile is { } path)
        {
            string hash = Convert.ToHexStringLower(SHA256.HashData(Encoding.UTF8.GetBytes(prefix)));
            _cache = new(client, slot == 1 ? path : $"{path}.{hash[..8]}", prefix);
        }
        else if (Settings.CacheKey is not null)
        {
            throw new ConfmanException("CONFMAN_CACHE_KEY_FILE needs CONFMAN_CACHE_FILE");
        }
    }

    /// <summary>The configs that the application may have seen last.</summary>
    public IEnumerable<ConfigItem> Seen => _offered.Concat(_running ?? ConfigItem.None);

    public bool IsStale => Settings.StrictReads && Outage > Settings.Timeout;

    public override string? Problem => base.Problem ?? _refusal?.Message;

    // Without the option, the server fills in the project of the credential.
    protected override string Query => Request.Query(
        ("prefix", Owner.PrefixIn(Settings.Project, _prefix)), ("resolve", "true"),
        ("runs", Volatile.Read(ref _runningRevision)), ("environment", Settings.Environment));

    public void ThrowIfStale()
    {
        if (IsStale)
        {
            throw new ConfmanUnavailableException($"no server is available, so {Subject} may be "
                + "stale, which strict reads (CONFMAN_STRICT_READS) do not allow");
        }
    }

    /// <summary>Starts again, now with the validators. Throws if no state passes them.</summary>
    public async Task ReleaseAsync()
    {
        await _turn.WaitAsync();
        try
        {
            (_isHeld, _running) = (false, null);
            if (_serverRevision is not { } revision)
            {
                StartFromCache(_outageAtStart!);
            }
            else if (await OfferAsync(revision) is not null)
            {
                Reconnect(); // The next connection acknowledges.
            }
        }
        finally
        {
            _turn.Release();
        }
    }

    protected override async Task HandleAsync(JsonElement message)
    {
        if (message.Text("warning") is { } warning && !IsResuming)
        {
            Client.Report(new ConfmanException(warning));
        }
        await _turn.WaitAsync();
        ConfmanException? unsent = null;
        try
        {
            Receive(message);
            _serverRevision = message.Integer("revision") ?? 0;
            unsent = await OfferAsync(_serverRevision.Value);
            MarkStarted();
        }
        catch (ConfmanException e) when (!Started.IsCompleted)
        {
            FailStart(e);
        }
        finally
        {
            _turn.Release();
        }
        if (unsent is not null)
        {
            throw unsent;
        }
    }

    protected override void StartOffline(ConfmanException cause) =>
        StartFromCache(_outageAtStart = cause);

    protected override Task OnClosedAsync()
    {
        _saver.Flush();
        return Task.CompletedTask;
    }

    private static string Describe(Owner owner, string prefix) =>
        (Owner.PrefixIn(owner.Project, prefix) is { Length: > 0 } known ? $"prefix \"{known}\""
            : "the configs") + $" in {owner.EnvironmentName}";

    private static string ChangedKeys(
        IEnumerable<ConfigItem> before, IEnumerable<ConfigItem> after) =>
        string.Join(", ", before.Concat(after).GroupBy(item => item.Key)
            .Where(group => group.ToArray() is not [var old, var now] || !old.HasValueOf(now))
            .Select(group => group.Key).Order(StringComparer.Ordinal));

    /// <summary>Shortens a message so that an ack fits the server's limit.</summary>
    private static string AckText(string text) => string.Concat(
        text.EnumerateRunes().Take(300).Select(rune => Rune.IsControl(rune) ? new(' ') : rune));

    private static IEnumerable<Exception> Causes(Exception e) => e switch
    {
        AggregateException all => all.InnerExceptions.SelectMany(Causes),
        TargetInvocationException { InnerException: { } inner } => Causes(inner),
        _ => [e],
    };

    private void Receive(JsonElement message)
    {
        _saver.Claim();
        if (message.IsTrue("full"))
        {
            (_server, _built, _isSaveUrgent) = (ConfigItem.None, null, true);
        }
        var items = _server.ToBuilder();
        List<ConfigItem> unresolved = [];
        foreach (var config in message.Items("configs"))
        {
            var item = ConfigItem.From(config);
            _isSaveUrgent |=
                item.IsSecret || (items.TryGetValue(item, out var old) && old.IsSecret);
            _changedSinceBuilt.Add(item.Key);
            items.Remove(item);
            if (!config.IsTrue("deleted") && items.Add(item) && item.Unresolved is not null)
            {
                unresolved.Add(item);
            }
        }
        _server = items.ToImmutable();
        if (unresolved.Count > 0)
        {
            _saver.Flush(); // A later write would bring a withdrawn secret back.
            _cache?.ForgetWithdrawn([.. unresolved]);
        }
    }

    private ConfigSet Build(ImmutableSortedSet<ConfigItem> items)
    {
        string prefix = Owner.PrefixIn(Settings.Owner.Project, _prefix);
        var built = items == _server && _built?.Prefix == prefix
            ? new ConfigSet(_built, items, _changedSinceBuilt)
            : new ConfigSet(new(prefix), items, items.Select(item => item.Key));
        if (items == _server)
        {
            _built = built;
            _changedSinceBuilt.Clear();
            _changedSinceBuilt.TrimExcess();
        }
        return built;
    }

    private void Save(ConfigCache cache, ImmutableSortedSet<ConfigItem> items, long revision)
    {
        _saver.Submit(items.Count, () => cache.Write([.. items], revision));
        if (_isSaveUrgent)
        {
            _isSaveUrgent = false;
            _saver.Flush();
        }
    }

    /// <summary>
    /// Applies and acknowledges the server's state. Returns why the acknowledgement has failed, and
    /// throws if the application has no state to run with.
    /// </summary>
    private async Task<ConfmanException?> OfferAsync(long revision)
    {
        var items = _server;
        // A change of the token must not repeat a refusal to the application.
        bool isRepeated = IsResuming && _refusal is not null && ChangedKeys(_offered, items) == "";
        var refusal = _refusal = isRepeated ? _refusal : TryApply(items, revision);
        if (refusal is null && _isHeld)
        {
            return null;
        }
        if (refusal is null && _cache is not null)
        {
            Save(_cache, items, revision);
        }
        var unsent = await AcknowledgeAsync(revision, refusal);
        if (refusal is null || isRepeated)
        {
            return unsent;
        }
        var error = refusal is RestartNeededException ? refusal
            : new ConfmanException($"revision {revision} of {Subject} was refused: "
                + refusal.Message, refusal.InnerException);
        if (_running is null)
        {
            StartFromCache(error);
        }
        else
        {
            Client.Report(error);
        }
        return unsent;
    }

    private async Task<ConfmanException?> AcknowledgeAsync(long revision, ConfmanException? refusal)
    {
        var ack = new Dictionary<string, object> { ["type"] = "ack", ["revision"] = revision };
        if (refusal is not null)
        {
            ack[refusal is RestartNeededException ? "restart" : "error"] = AckText(refusal.Message);
        }
        try
        {
            await PostAsync(ack);
            return null;
        }
        catch (ConfmanException e)
        {
            return new ConfmanUnavailableException(
                $"cannot acknowledge revision {revision}: {e.Message}");
        }
    }

    /// <summary>Makes the items the running state, or changes nothing and returns why.</summary>
    private ConfmanException? TryApply(ImmutableSortedSet<ConfigItem> items, long revision)
    {
        _offered = items;
        // A validator may quote a secret of another prefix, even one that changes meanwhile.
        var before = Client.SeenConfigs();
        try
        {
            _apply(Build(items));
        }
        catch (Exception e)
        {
            Exception[] causes = [.. Causes(e)];
            if (_running is not null && causes.All(cause => cause is RestartNeededException))
            {
                return new RestartNeededException(
                    "a restart is needed to apply " + ChangedKeys(_running, items));
            }
            ConfigItem[] seen = [.. before, .. Client.SeenConfigs()];
            string message = string.Join("; ", causes.Select(cause => cause.Message).Distinct());
            return new ConfmanException(
                Redaction.Apply(message, seen), seen.Any(item => item.IsSecret) ? null : e);
        }
        _running = items;
        Volatile.Write(ref _runningRevision, _isHeld ? 0 : revision);
        return null;
    }

    private void StartFromCache(ConfmanException cause)
    {
        if (_cache is null || Settings.StrictReads)
        {
            throw cause;
        }
        string note = "";
        try
        {
            var (items, revision) = _cache.Read(WasSealed, ref note);
            var offered = _offered;
            var refusal = TryApply(ConfigItem.None.Union(items), revision);
            _offered = offered;
            if (refusal is not null)
            {
                throw refusal;
            }
        }
        catch (ConfmanException e)
        {
            throw cause.Reworded(
                $"{cause.Message}; cannot start from cache file {_cache.Path}{note}: {e.Message}");
        }
        if (!_isHeld)
        {
            Client.Report(
                cause.Reworded($"{cause.Message}; started from cache file {_cache.Path}{note}"));
        }
    }
}
