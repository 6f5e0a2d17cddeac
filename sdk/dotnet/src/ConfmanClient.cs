using Microsoft.Extensions.Logging;

namespace Confman;

/// <summary>
/// A connection to a confman cluster. It is thread-safe. Dispose of it at shutdown, or a rollout
/// can count the process as failed.
/// </summary>
public sealed partial class ConfmanClient : IAsyncDisposable, IDisposable
{
    private readonly Lock _lock = new();
    private readonly CancellationTokenSource _closed = new();
    private readonly HashSet<IAsyncDisposable> _parts = [];
    private readonly Dictionary<string, ServiceFeed> _services = [];
    private readonly Action<ConfmanException>? _onError;
    private volatile ILogger? _logger;
    private ConfmanFlags? _flags;
    private Task? _closing;
    private Task? _reporting;
    private volatile bool _hasWritten;

    /// <summary>Checks the options. It does not connect yet.</summary>
    /// <param name="options">They override the CONFMAN_ variables.</param>
    public ConfmanClient(ConfmanOptions? options = null)
        : this(options ?? new(), Environment.GetEnvironmentVariable, null)
    {
    }

    internal ConfmanClient(
        ConfmanOptions options, Func<string, string?> variables, HttpMessageHandler? handler)
    {
        Settings = new(options, variables);
        Transport = new(Settings, handler);
        Outcomes = new(this, StartReporter);
        _onError = options.OnError;
        UseLogger(options.LoggerFactory);
        // A test may add this client to a host whose build has begun, which is too late to join.
        HostObserver.Install();
    }

    /// <summary>False if the application has created it, and so must dispose of it.</summary>
    internal bool IsOwnedByHost { get; init; }

    internal bool IsClosing => _closed.IsCancellationRequested;

    internal Settings Settings { get; }

    internal Transport Transport { get; }

    internal OutcomeCounts Outcomes { get; }

    /// <summary>Loads the configs of the project, or all if the client has none.</summary>
    public Task<LiveConfig<T>> LoadAsync<T>(Action<T>? onChange = null, Action<T>? validate = null,
        CancellationToken cancellationToken = default) where T : class =>
        LoadAsync("", onChange, validate, cancellationToken);

    /// <summary>
    /// Subscribes to the configs below a prefix, and waits for a valid snapshot from a server or
    /// the cache file. They are bound as by <c>IConfiguration.Get</c>, and checked against the
    /// type's data annotations.
    /// </summary>
    /// <param name="prefix">With "app/", the config app/db/host is the property Db.Host.</param>
    /// <param name="onChange">
    /// Gets the first snapshot and each later one. If it throws, the previous one is restored.
    /// </param>
    /// <param name="validate">Throws to reject a snapshot before it becomes visible.</param>
    /// <param name="cancellationToken">Cancels only the start.</param>
    public Task<LiveConfig<T>> LoadAsync<T>(string prefix, Action<T>? onChange = null,
        Action<T>? validate = null, CancellationToken cancellationToken = default) where T : class
        => RunAsync(async () =>
        {
            var config = new LiveConfig<T>(this, prefix, onChange, validate);
            await StartAsync(config.Feed, cancellationToken);
            return config;
        });

    /// <summary>Reads one config, or null if there is none. It sees this client's writes.</summary>
    public Task<ConfigEntry?> GetAsync(string key, CancellationToken cancellationToken = default) =>
        RunAsync(async () =>
        {
            ArgumentException.ThrowIfNullOrEmpty(key);
            bool isLinearizable = Settings.StrictReads || _hasWritten;
            var request = new Request("/v1/config/" + Uri.EscapeDataString(key) + Request.Query(
                ("resolve", "true"), ("environment", Settings.Environment),
                ("consistency", isLinearizable ? "linearizable" : null)));
            try
            {
                var config = await Transport.CallAsync(request, cancellationToken);
                bool isInherited = config.Text("from") is { } from
                    && from != config.Text("environment");
                return new ConfigEntry(ConfigItem.From(config).Resolved,
                    isInherited ? 0 : config.Integer("version") ?? 0);
            }
            catch (ConfmanException e) when (e.Code == "config_not_found")
            {
                return null;
            }
        });

    /// <summary>Creates or changes a config. See <see cref="ConfigChange.Put"/>.</summary>
    /// <exception cref="ConfmanConflictException">The config has another version.</exception>
    public Task PutAsync(string key, object? value, long? ifVersion = null,
        CancellationToken cancellationToken = default) =>
        TransactAsync([ConfigChange.Put(key, value, ifVersion)], null, cancellationToken);

    /// <summary>Deletes a config. Returns false if there was none.</summary>
    /// <exception cref="ConfmanConflictException">The config has another version.</exception>
    public Task<bool> DeleteAsync(
        string key, long? ifVersion = null, CancellationToken cancellationToken = default) =>
        RunAsync(async () =>
        {
            try
            {
                await TransactAsync([ConfigChange.Delete(key, ifVersion)], null, cancellationToken);
                return true;
            }
            catch (ConfmanConflictException e) when (ifVersion is null && e.Code == "precondition")
            {
                return false;
            }
        });

    /// <summary>Applies all of the changes or none.</summary>
    /// <param name="changes">The changes.</param>
    /// <param name="changeLog">Their reason, for the history.</param>
    /// <param name="cancellationToken">A cancelled write may still be applied.</param>
    /// <exception cref="ConfmanConflictException">A config has another version.</exception>
    /// <exception cref="ConfmanUnavailableException">Nothing was written.</exception>
    /// <exception cref="ConfmanUnknownOutcomeException">It may have been applied.</exception>
    public Task TransactAsync(IEnumerable<ConfigChange> changes, string? changeLog = null,
        CancellationToken cancellationToken = default) => RunAsync(async () =>
        {
            var fields = changes.Select(change => change.Fields);
            var body = new Dictionary<string, object> { ["changes"] = fields };
            if (changeLog is not null)
            {
                body["change_log"] = changeLog;
            }
            string path = "/v1/txn" + Request.Query(("environment", Settings.Environment));
            _hasWritten = true; // After a conflict too, a read must see the version that caused it.
            return await Transport.CallAsync(
                new Request(path, Json.Write(body)) { IsWrite = true }, cancellationToken);
        });

    /// <summary>
    /// Returns the client's flags. The first call waits for them until the timeout, and then uses
    /// the cache file. Without either, evaluations give their defaults until a server answers.
    /// </summary>
    public Task<ConfmanFlags> GetFlagsAsync(CancellationToken cancellationToken = default) =>
        RunAsync(async () =>
        {
            lock (_lock)
            {
                if (_flags is null)
                {
                    _flags = new ConfmanFlags(this);
                    Add(_flags.Feed).Start();
                }
            }
            await _flags.Feed.Started.WaitAsync(cancellationToken);
            return _flags;
        });

    /// <summary>
    /// Counts an outcome for the rollouts of configs that watch the metric. It never waits for a
    /// server or throws, and sends only sums. Each error is reported once as a background error.
    /// </summary>
    public void Track(string metric, double value) => Outcomes.Track(metric, null, value);

    /// <summary>
    /// Returns the live list of a service's healthy instances. Calls with the same name and options
    /// return the same object. If no server answers within the timeout, the list has the cached
    /// instances or none, and fills later.
    /// </summary>
    public Task<ConfmanService> GetServiceAsync(string name, ServiceOptions? options = null,
        CancellationToken cancellationToken = default) => RunAsync(async () =>
        {
            ArgumentException.ThrowIfNullOrEmpty(name);
            ServiceFeed? feed;
            lock (_lock)
            {
                if (!_services.TryGetValue(name, out feed) || feed.Started.IsFaulted)
                {
                    _services[name] = feed = Add(new ServiceFeed(this, name));
                    feed.Start();
                }
            }
            await feed.Started.WaitAsync(cancellationToken);
            return feed.View(options ?? new());
        });

    /// <summary>Registers an instance, and sends heartbeats until it is disposed of.</summary>
    public Task<Registration> RegisterAsync(
        ServiceRegistration instance, CancellationToken cancellationToken = default) =>
        RunAsync(async () =>
        {
            var registration = Add(new Registration(this, instance));
            await registration.StartAsync(cancellationToken);
            return registration;
        });

    /// <summary>
    /// Like <see cref="RegisterAsync"/>, but returns at once, and keeps trying. Failures are
    /// reported as background errors.
    /// </summary>
    public Registration RegisterInBackground(ServiceRegistration instance)
    {
        var registration = Add(new Registration(this, instance));
        registration.StartInBackground();
        return registration;
    }

    /// <summary>
    /// Announces an orderly shutdown, ends the subscriptions, releases locks, deregisters and
    /// reports the last outcomes. It waits for running listeners, so they must not wait for it.
    /// </summary>
    public ValueTask DisposeAsync()
    {
        lock (_lock)
        {
            return new(_closing ??= Task.Run(async () =>
            {
                await _closed.CancelAsync();
                await Task.WhenAll(Parts<IAsyncDisposable>()
                    .Select(part => part.DisposeAsync().AsTask())
                    .Append(_reporting ?? Task.CompletedTask));
                Transport.Dispose();
            }));
        }
    }

    /// <inheritdoc cref="DisposeAsync"/>
    public void Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();

    internal static async Task StartAsync(ConfigFeed feed, CancellationToken cancel)
    {
        try
        {
            feed.Start();
            await feed.Started.WaitAsync(cancel);
        }
        catch
        {
            await feed.DisposeAsync();
            throw;
        }
    }

    internal ConfigFeed Follow(string prefix, Action<ConfigSet> apply, bool isHeld)
    {
        lock (_lock)
        {
            int[] used = [.. Parts<ConfigFeed>().Select(feed => feed.Slot)];
            int slot = Enumerable.Range(1, used.Length + 1).Except(used).First();
            return Add(new ConfigFeed(this, prefix is "" or [.., '/'] ? prefix : prefix + "/",
                slot, apply, isHeld));
        }
    }

    internal T[] Parts<T>()
    {
        lock (_lock)
        {
            return [.. _parts.OfType<T>()];
        }
    }

    internal IEnumerable<ConfigItem> SeenConfigs() =>
        Array.ConvertAll(Parts<ConfigFeed>(), feed => feed.Seen).SelectMany(items => items);

    internal void Forget(IAsyncDisposable part)
    {
        lock (_lock)
        {
            _parts.Remove(part);
        }
    }

    internal void UseLogger(ILoggerFactory? factory) =>
        _logger ??= factory?.CreateLogger("Confman");

    internal void Report(ConfmanException error)
    {
        try
        {
            if (_logger is { } logger)
            {
                LogError(logger, error.Message);
            }
            else if (_onError is null)
            {
                Console.Error.WriteLine("confman: " + error.Message);
            }
            _onError?.Invoke(error);
        }
        catch (Exception e)
        {
            Console.Error.WriteLine($"confman: {error.Message}; reporting it failed: {e.Message}");
        }
    }

    /// <summary>Calls each listener, and reports those that throw.</summary>
    internal void Notify<T>(object sender, EventHandler<T>? listeners, T argument, string what)
    {
        foreach (var listener in Delegate.EnumerateInvocationList(listeners))
        {
            try
            {
                listener(sender, argument);
            }
            catch (Exception e)
            {
                Report(new ConfmanException($"a listener of {what} failed: {e.Message}", e));
            }
        }
    }

    [LoggerMessage(EventId = 1, Level = LogLevel.Warning, Message = "{Problem}")]
    private static partial void LogError(ILogger logger, string problem);

    private void StartReporter()
    {
        lock (_lock)
        {
            _reporting ??= _closing is not null ? null : Background.Start(
                () => new OutcomeReporter(this, Outcomes).RunAsync(_closed.Token));
        }
    }

    private T Add<T>(T part) where T : IAsyncDisposable
    {
        lock (_lock)
        {
            ObjectDisposedException.ThrowIf(_closing is not null, this);
            _parts.Add(part);
            return part;
        }
    }

    private Task<T> RunAsync<T>(Func<Task<T>> work)
    {
        ObjectDisposedException.ThrowIf(_closing is not null, this);
        return Task.Run(work);
    }
}
