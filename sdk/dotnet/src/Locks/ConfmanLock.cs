namespace Confman;

/// <summary>
/// A lock that this process has acquired, or its lead in an election. It is renewed until it is
/// disposed of or lost, and is not reentrant. A process can be paused between a check and a write,
/// so let the store that the lock protects refuse a <see cref="Token"/> below the highest so far.
/// </summary>
public sealed class ConfmanLock : IAsyncDisposable
{
    private readonly Lock _lock = new();
    private readonly CancellationTokenSource _ended = new();
    private readonly CancellationTokenSource _lost = new();
    private readonly TaskCompletionSource<bool> _acquired =
        new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly string _id = Guid.NewGuid().ToString("N");
    private readonly ConfmanClient _client;
    private readonly LockCalls _calls;
    private readonly string _name;
    private readonly TimeSpan _ttl;
    private Task _running = Task.CompletedTask;
    private long? _renewedAt;
    private volatile bool _isDisposed;

    internal ConfmanLock(ConfmanClient client, string name, TimeSpan? ttl)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        if (ttl?.TotalSeconds is < 2 or > 86_400)
        {
            throw new ArgumentException("the TTL must be from 2 seconds to 1 day", nameof(ttl));
        }
        (_client, _name, _calls) = (client, name, new(client, name));
        _ttl = TimeSpan.FromSeconds(Math.Ceiling(ttl?.TotalSeconds ?? 15));
    }

    /// <summary>The fencing token. Each holder has a higher one than all before it.</summary>
    public long Token { get; private set; }

    /// <summary>The value for the header X-Confman-Fence, which guards a config's write.</summary>
    public string Fence { get; private set; } = "";

    /// <summary>Cancelled when the lock is lost or released. A lost lock stays lost.</summary>
    public CancellationToken Lost => _lost.Token;

    /// <summary>It reads the clock, so after a pause it is false before any timer runs.</summary>
    public bool IsHeld
    {
        get
        {
            lock (_lock)
            {
                return !_ended.IsCancellationRequested && _renewedAt is { } at
                    && Since(at) < SafeTime;
            }
        }
    }

    /// <summary>The last tenth of the TTL allows for the drift of clocks.</summary>
    private TimeSpan SafeTime => _ttl * 0.9;

    private TimeSpan Step => Background.Min(_ttl / 5, TimeSpan.FromMinutes(1));

    private long Now => _client.Settings.Clock.GetTimestamp();

    /// <summary>Releases the lock, or resigns. If no server answers, its TTL releases it.</summary>
    public ValueTask DisposeAsync()
    {
        lock (_lock)
        {
            _isDisposed = true;
            _ = _ended.CancelAsync();
            return new(_running);
        }
    }

    /// <summary>Returns null if the wait has ended while another process holds the lock.</summary>
    internal async Task<ConfmanLock?> AcquireAsync(
        string value, TimeSpan wait, CancellationToken cancel)
    {
        lock (_lock)
        {
            _running = Background.Start(() => RunAsync(value, wait));
        }
        try
        {
            return await _acquired.Task.WaitAsync(cancel) ? this : null;
        }
        catch (OperationCanceledException)
        {
            await DisposeAsync();
            throw;
        }
    }

    private TimeSpan Since(long timestamp) => _client.Settings.Clock.GetElapsedTime(timestamp);

    /// <summary>A member that hangs must leave time to reach another one within the TTL.</summary>
    private TimeSpan Limit(TimeSpan wait) =>
        wait + TimeSpan.FromSeconds(Math.Clamp(Step.TotalSeconds, 1, 5));

    private async Task RunAsync(string value, TimeSpan wait)
    {
        Exception? failure = null;
        try
        {
            if (await AwaitTurnAsync(value, wait))
            {
                _acquired.SetResult(true);
                await HoldAsync();
            }
        }
        catch (Exception e)
        {
            failure = e;
        }
        // A callback of the signal may dispose of the lock, which must not hide the loss.
        var isLost = _acquired.Task.IsCompleted && !_isDisposed;
        await _ended.CancelAsync();
        _ = SignalAsync();
        if (isLost)
        {
            _client.Report(new ConfmanException($"lock {_name} is lost: " + (failure
                is ConfmanException ? failure.Message : "no server has renewed it in time")));
        }
        await ReleaseAsync();
        _client.Forget(this);
        _ = failure switch
        {
            null => _acquired.TrySetResult(false),
            ConfmanException e => _acquired.TrySetException(
                e.Reworded($"cannot acquire lock {_name}: {e.Message}")),
            _ => _acquired.TrySetException(
                _isDisposed ? new ObjectDisposedException(nameof(ConfmanClient)) : failure),
        };
    }

    private async Task<bool> AwaitTurnAsync(string value, TimeSpan timeout)
    {
        for (long start = Now; ;)
        {
            _ended.Token.ThrowIfCancellationRequested();
            long sentAt = Now;
            var left = timeout - Since(start);
            var wait = left > TimeSpan.Zero ? Background.Min(Step, left) : default;
            try
            {
                var answer = await _calls.PostAsync("acquire",
                    new { id = _id, ttl_ms = Millis(_ttl), wait_ms = Millis(wait), value },
                    Limit(wait), _ended.Token);
                // A client that is closing releases its locks, and may pass one on to itself.
                ObjectDisposedException.ThrowIf(_client.IsClosing, _client);
                if (!answer.IsTrue("held") && Since(start) >= timeout)
                {
                    return false;
                }
                // After a pause, too little of the grant may be left, so it is asked for again.
                if (answer.IsTrue("held") && Since(sentAt) < _ttl / 2)
                {
                    (Token, Fence) = (answer.Integer("token") ?? 0, answer.Text("fence") ?? "");
                    Extend(sentAt);
                    return true;
                }
            }
            catch (ConfmanException e) when (LockCalls.IsTemporary(e)
                && !(_calls.HasTriedAll && Since(start) >= timeout))
            {
                await LockCalls.PauseAsync(_ended.Token);
            }
        }
    }

    /// <summary>The server renews at once, and then waits, to tell of a forced release.</summary>
    private async Task HoldAsync()
    {
        while (IsHeld)
        {
            long sentAt = Now;
            var wait = _calls.IsFailing ? default : Step;
            try
            {
                var answer = await _calls.PostAsync(
                    "renew", new { id = _id, wait_ms = Millis(wait) }, Limit(wait), _ended.Token);
                if (!answer.IsTrue("held"))
                {
                    throw new ConfmanException("it has expired, or was released by force");
                }
                Extend(sentAt);
            }
            catch (ConfmanException e) when (LockCalls.IsTemporary(e))
            {
                await LockCalls.PauseAsync(_ended.Token);
            }
        }
    }

    private static long Millis(TimeSpan time) => (long)Math.Ceiling(time.TotalMilliseconds);

    /// <summary>The timer also ends a request that hangs. A late answer revives nothing.</summary>
    private void Extend(long sentAt)
    {
        lock (_lock)
        {
            if (_renewedAt is null || IsHeld)
            {
                _renewedAt = sentAt;
                _ended.CancelAfter((int)Math.Max(0, Millis(SafeTime - Since(sentAt))));
            }
        }
    }

    /// <summary>Nothing waits for the callbacks, because one may wait for the disposal.</summary>
    private async Task SignalAsync()
    {
        try
        {
            await _lost.CancelAsync();
        }
        catch (Exception e)
        {
            _client.Report(new ConfmanException($"a listener of lock {_name} failed: "
                + Redaction.Apply(e.GetBaseException().Message, [.. _client.SeenConfigs()])));
        }
    }

    private async Task ReleaseAsync()
    {
        var calls = new LockCalls(_client, _name);
        do
        {
            try
            {
                await calls.PostAsync("release", new { id = _id }, Limit(default), default);
            }
            catch (ConfmanException e)
            {
                if (!LockCalls.IsTemporary(e))
                {
                    return;
                }
            }
        }
        while (calls.IsFailing && !calls.HasTriedAll);
    }
}
