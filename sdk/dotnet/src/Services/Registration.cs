namespace Confman;

/// <summary>An instance to register.</summary>
/// <param name="Service">The name of its service.</param>
/// <param name="Port">The port that it listens on.</param>
public sealed record ServiceRegistration(string Service, int Port)
{
    /// <summary>Its host; the address that the server sees by default.</summary>
    public string? Host { get; init; }

    /// <summary>Its ID within the service; the server derives one by default.</summary>
    public string? Id { get; init; }

    /// <summary>Its zone.</summary>
    public string? Zone { get; init; }

    /// <summary>Its share of weighted choices, from 1 to 65,535.</summary>
    public int? Weight { get; init; }

    /// <summary>Its tags.</summary>
    public IReadOnlyList<string>? Tags { get; init; }

    /// <summary>Its metadata.</summary>
    public IReadOnlyDictionary<string, string>? Metadata { get; init; }

    /// <summary>How long it stays without a heartbeat, in whole seconds; 30 s by default.</summary>
    public TimeSpan Ttl { get; init; } = TimeSpan.FromSeconds(30);
}

/// <summary>Keeps an instance registered until it or the client is disposed of.</summary>
public sealed class Registration : IAsyncDisposable
{
    private readonly CancellationTokenSource _stop = new();
    private readonly Lock _lock = new();
    private readonly ConfmanClient _client;
    private readonly ServiceRegistration _instance;
    private readonly Request _request;
    private Task _running = Task.CompletedTask;
    private Task? _closing;

    internal Registration(ConfmanClient client, ServiceRegistration instance)
    {
        if (instance.Ttl <= TimeSpan.Zero || instance.Ttl.Ticks % TimeSpan.TicksPerSecond != 0)
        {
            throw new ArgumentException(
                "the TTL must be a positive whole number of seconds", nameof(instance));
        }
        (_client, _instance) = (client, instance);
        _request = new("/v1/register", Json.Write(new Dictionary<string, object?>
        {
            ["service"] = instance.Service,
            ["port"] = instance.Port,
            ["ttl_s"] = (long)instance.Ttl.TotalSeconds,
            ["host"] = instance.Host,
            ["id"] = instance.Id,
            ["ns"] = client.Settings.ServiceNamespace,
            ["zone"] = instance.Zone,
            ["weights"] = instance.Weight is { } passing ? new { passing } : null,
            ["tags"] = instance.Tags,
            ["metadata"] = instance.Metadata,
        }.Where(field => field.Value is not null).ToDictionary()));
    }

    /// <summary>The server's ID of the instance, or null until it is registered.</summary>
    public string? InstanceId { get; private set; }

    /// <summary>Stops the heartbeats and deregisters. A failure is reported, not thrown.</summary>
    public ValueTask DisposeAsync()
    {
        lock (_lock)
        {
            return new(_closing ??= Task.Run(CloseAsync));
        }
    }

    internal async Task StartAsync(CancellationToken cancel)
    {
        Task first;
        lock (_lock)
        {
            ObjectDisposedException.ThrowIf(_closing is not null, _client);
            first = RegisterAsync(cancel);
            _running = Background.Start(async () =>
            {
                await first.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                await (first.IsCompletedSuccessfully ? KeepAliveAsync() : Task.CompletedTask);
            });
        }
        try
        {
            await first;
        }
        catch (Exception e)
        {
            _client.Forget(this);
            if (e is ConfmanException failure)
            {
                throw CannotRegister(failure);
            }
            throw;
        }
    }

    internal void StartInBackground()
    {
        lock (_lock)
        {
            _running = _closing is null ? Background.Start(KeepTryingAsync) : _running;
        }
    }

    private ConfmanException CannotRegister(ConfmanException e) =>
        e.Reworded($"cannot register an instance of {_instance.Service}: {e.Message}");

    private Request About(string path) => new(path, Json.Write(new { instance_id = InstanceId }));

    private async Task RegisterAsync(CancellationToken cancel) =>
        InstanceId = (await _client.Transport.CallAsync(_request, cancel)).Text("instance_id");

    private async Task KeepTryingAsync()
    {
        int? reported = null;
        for (int failures = 1; !_stop.IsCancellationRequested; failures++)
        {
            try
            {
                // The attempt is not cancelled, so that the deregistration comes last.
                InstanceId = (await _client.Transport.FailOverAsync(
                    _request, _client.Settings.Timeout, default)).Text("instance_id");
                await KeepAliveAsync();
            }
            catch (ConfmanException e)
            {
                if (reported != e.Status)
                {
                    reported = e.Status;
                    _client.Report(CannotRegister(e));
                }
                await Background.SleepAsync(
                    e.RetryAfter + Background.Backoff(failures), _stop.Token);
            }
        }
    }

    private async Task KeepAliveAsync()
    {
        var interval = _instance.Ttl / 3;
        bool isFailing = false;
        for (var due = Background.SleepAsync(interval, _stop.Token); await due;)
        {
            due = Background.SleepAsync(interval, _stop.Token);
            try
            {
                // A member that hangs must not use up the TTL.
                await BeatAsync(Background.Min(interval, _client.Settings.Timeout));
                isFailing = false;
            }
            catch (Exception e) when (e is ConfmanException or OperationCanceledException)
            {
                if (e is ConfmanException failure && !_stop.IsCancellationRequested)
                {
                    if (!isFailing)
                    {
                        _client.Report(
                            failure.Reworded($"the heartbeat of {InstanceId} failed: {e.Message}"));
                    }
                    await Background.SleepAsync(failure.RetryAfter, _stop.Token);
                }
                isFailing = true;
            }
        }
    }

    private async Task BeatAsync(TimeSpan limit)
    {
        try
        {
            await _client.Transport.CallAsync(About("/v1/heartbeat"), _stop.Token, limit);
        }
        catch (ConfmanException e) when (e.Status == 404)
        {
            await RegisterAsync(default); // Not cancelled, so that the deregistration comes last.
        }
    }

    private async Task CloseAsync()
    {
        await _stop.CancelAsync();
        await _running;
        try
        {
            if (InstanceId is not null)
            {
                await _client.Transport.CallAsync(About("/v1/deregister"), default);
            }
        }
        catch (ConfmanException e)
        {
            if (e.Status != 404)
            {
                _client.Report(e.Reworded($"cannot deregister {InstanceId}: {e.Message}"));
            }
        }
        _client.Forget(this);
    }
}
