using System.Diagnostics;
using System.Net;
using System.Net.ServerSentEvents;
using System.Text.Json;

namespace Confman;

/// <summary>
/// Keeps one subscription alive across members. Its messages are handled one after the other.
/// </summary>
/// <param name="client">The client that owns it.</param>
/// <param name="kind">The type of the messages for <see cref="HandleAsync"/>.</param>
/// <param name="subject">What is subscribed to, for error messages.</param>
internal abstract class Subscription(ConfmanClient client, string kind, string subject)
    : IAsyncDisposable
{
    private const string TooOld = "the server is older than release 0.5; upgrade it";

    private readonly CancellationTokenSource _stop = new();
    private readonly TaskCompletionSource _started =
        new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Lock _lock = new();
    private Task _running = Task.CompletedTask;
    private Task? _closing;
    private volatile Mailbox? _mailbox;
    private volatile TaskCompletionSource _interrupt = new();
    private volatile bool _isClosing;
    private string? _digest; // The server's name for all that was handled.
    private long _lostAt = Stopwatch.GetTimestamp();

    // These describe the current outage, and are reset when a message has been handled.
    private readonly SortedDictionary<string, string> _causes = new(StringComparer.Ordinal);
    private int _failures;
    private string? _reported;
    private bool _wasDenied;

    public string Subject => subject;

    /// <summary>See <see cref="Settings.Identity"/>. Only configs have one.</summary>
    public int Slot { get; protected init; }

    /// <summary>Completes with the first usable state, or fails with the cause.</summary>
    public Task Started => _started.Task;

    /// <summary>How long it has been without a server, or null while it has one.</summary>
    public TimeSpan? Outage =>
        Volatile.Read(ref _lostAt) is not 0 and var at ? Stopwatch.GetElapsedTime(at) : null;

    /// <summary>Why the application may not have the server's state, for health checks.</summary>
    public virtual string? Problem => Outage is null ? null : "it is not connected";

    protected ConfmanClient Client => client;

    protected Settings Settings => client.Settings;

    /// <summary>True for the first message after the subscription has changed its token.</summary>
    protected bool IsResuming { get; private set; }

    /// <summary>True if each endpoint has failed since the last message.</summary>
    protected bool HasTriedAll => _failures >= client.Transport.Endpoints.Length;

    /// <summary>True if a member has answered that its secrets are sealed.</summary>
    protected bool WasSealed { get; private set; }

    protected abstract string Query { get; }

    public void Start() => _running = Background.Start(RunAsync);

    public ValueTask DisposeAsync()
    {
        lock (_lock)
        {
            _isClosing = true;
            return new(_closing ??= Task.Run(CloseAsync));
        }
    }

    protected abstract Task HandleAsync(JsonElement message);

    /// <summary>Starts without a server, or throws why it cannot.</summary>
    protected virtual void StartOffline(ConfmanException cause) => throw cause;

    /// <summary>Called when a member has refused the first subscription.</summary>
    protected virtual void OnRefusedStart(ConfmanException refusal) => throw refusal;

    /// <summary>Called when a connection has ended. A delay skips the usual handling.</summary>
    protected virtual TimeSpan? OnFailure(ConfmanException failure) => null;

    protected virtual void OnConnecting()
    {
    }

    protected virtual Task OnClosedAsync() => Task.CompletedTask;

    protected void MarkStarted() => _started.TrySetResult();

    /// <summary>Ends a subscription that cannot start. Waiting callers get the cause.</summary>
    protected void FailStart(ConfmanException cause) => _started.TrySetException(cause);

    /// <summary>Ends the current connection or pause, and connects again at once.</summary>
    protected void Reconnect() => _interrupt.TrySetResult();

    /// <summary>Sends a message of the client on the open stream.</summary>
    protected async Task<HttpStatusCode> PostAsync(object message)
    {
        var mailbox = _mailbox ?? throw new ConfmanUnavailableException("it is not connected");
        var request = new Request(mailbox.Path, Json.Write(message)) { Slot = Slot };
        return (await client.Transport.ExchangeAsync(
            mailbox.Endpoint, request, Settings.Timeout, _stop.Token)).Status;
    }

    private async Task CloseAsync()
    {
        try
        {
            long start = Stopwatch.GetTimestamp();
            while (Slot > 0 && IsResuming && _mailbox is null && !_running.IsCompleted)
            {
                await Task.Delay(10); // The stream for a renewed token is just being opened.
            }
            // The server answers 202 until rollouts have recorded the orderly shutdown.
            while (Slot > 0 && await PostAsync(new { type = "leave" }) == HttpStatusCode.Accepted
                && Stopwatch.GetElapsedTime(start) < Settings.Timeout)
            {
                await Task.Delay(50);
            }
        }
        catch (ConfmanException)
        {
            // There is no server to tell.
        }
        await _stop.CancelAsync();
        await _running;
        await OnClosedAsync();
        client.Forget(this);
    }

    private async Task RunAsync()
    {
        var transport = client.Transport;
        long start = Stopwatch.GetTimestamp();
        try
        {
            // A start during an outage waits for the timeout only once.
            var others = client.Parts<Subscription>();
            var unserved =
                Array.FindAll(others, other => other is { _reported: "outage", WasSealed: false });
            if (Slot == 0 && unserved is not [] && others.All(other => other.Outage is not null))
            {
                _reported = "outage";
                StartOffline(new ConfmanUnavailableException(unserved.Any(each => each.Slot > 0)
                    ? "the configs have found no server" : "no server is available"));
                MarkStarted();
            }
            for (int index = transport.Preferred; !_isClosing && !Started.IsFaulted;)
            {
                var (failure, delay) = await ConnectAsync(index);
                if (failure is null || _isClosing || Started.IsFaulted)
                {
                    continue;
                }
                if (failure.Code != "no_leader") // It may be the only member that answers.
                {
                    transport.Avoid(index);
                }
                var wait = Failed(transport.Endpoints[index].Name, failure,
                    Settings.Timeout - Stopwatch.GetElapsedTime(start));
                await Task.WhenAny(
                    _interrupt.Task, Background.SleepAsync(delay ?? wait, _stop.Token));
                index = (index + 1) % transport.Endpoints.Length;
            }
            _started.TrySetException(new ObjectDisposedException(nameof(ConfmanClient)));
        }
        catch (Exception e) when (!Started.IsCompleted)
        {
            _started.TrySetException(e);
            client.Forget(this);
        }
    }

    /// <summary>Handles the end of a connection, and returns the delay before the next.</summary>
    private TimeSpan Failed(string member, ConfmanException failure, TimeSpan left)
    {
        IsResuming = false;
        WasSealed |= failure.Code == "sealed";
        if (failure is { Code: "denied", Status: 0 } && !_wasDenied)
        {
            // The credential may have expired or changed. The next connection renews it.
            _wasDenied = true;
            return Background.Backoff(1);
        }
        _failures++;
        _causes[member] = failure.Message;
        if (OnFailure(failure) is { } delay)
        {
            return delay;
        }
        var wait = failure.RetryAfter + Background.Backoff(_failures);
        if (failure is ConfmanDeniedException or { Status: 400 })
        {
            string verb = failure.Status == 400 ? "refused the subscription" : "denied access";
            var refusal = failure.Reworded($"{member} {verb} to {subject}: {failure.Message}");
            if (!Started.IsCompleted)
            {
                OnRefusedStart(refusal);
            }
            ReportOnce(failure.Message, refusal);
            MarkStarted();
        }
        else if (!Started.IsCompleted)
        {
            if (!HasTriedAll || (left > TimeSpan.Zero && left >= failure.RetryAfter))
            {
                return HasTriedAll ? Background.Min(wait, left) : TimeSpan.Zero;
            }
            _reported = "outage";
            StartOffline(DescribeOutage());
            MarkStarted();
        }
        else if (failure is { Status: 0, Code: { } code })
        {
            ReportOnce(code, failure.Reworded(
                $"{member} ended the subscription to {subject}: {failure.Message}"));
        }
        else if (_failures > client.Transport.Endpoints.Length) // The first ended a good stream.
        {
            ReportOnce("outage", DescribeOutage());
        }
        return wait;
    }

    private ConfmanUnavailableException DescribeOutage() => new("no server is available: "
        + string.Join("; ", _causes.Select(cause => $"{cause.Key}: {cause.Value}")));

    private void ReportOnce(string topic, ConfmanException error)
    {
        if (_reported != topic && !_isClosing)
        {
            _reported = topic;
            client.Report(error);
        }
    }

    /// <summary>
    /// Subscribes at one member. Returns why the connection has ended, or null if the client has
    /// ended it, and the member's wish for a delay.
    /// </summary>
    private async Task<(ConfmanException? Failure, TimeSpan? Delay)> ConnectAsync(int index)
    {
        var endpoint = client.Transport.Endpoints[index];
        string digest = _digest is null ? "" : "&digest=" + Uri.EscapeDataString(_digest);
        var request = new Request("/v1/subscribe" + Query + digest) { Slot = Slot };
        var interrupt = _interrupt = new(TaskCreationOptions.RunContinuationsAsynchronously);
        var limit = Settings.Timeout;
        using var ended = Background.Limit(limit, _stop.Token);
        var watching = Task.CompletedTask;
        OnConnecting();
        try
        {
            using var response = await client.Transport.OpenAsync(endpoint, request, ended.Token);
            watching = EndWhenOutdatedAsync(request.Authorization, interrupt, ended);
            var silence = TimeSpan.FromMinutes(1);
            var events = SseParser.Create(await response.Content.ReadAsStreamAsync(ended.Token));
            await foreach (var item in events.EnumerateAsync(ended.Token))
            {
                var message = Json.Parse(item.Data);
                string? type = message.Text("type");
                if (type == "goodbye")
                {
                    return (new ConfmanUnavailableException("the member is shutting down"),
                        TimeSpan.FromMilliseconds(message.Integer("reconnect_ms") ?? 0));
                }
                if (type == "welcome" && message.Integer("ping_ms") is > 0 and var ping)
                {
                    silence = TimeSpan.FromMilliseconds(2 * ping);
                }
                if (type == kind && !_isClosing && !Started.IsFaulted)
                {
                    ended.CancelAfter(Timeout.Infinite); // A slow listener is not silence.
                    await DeliverAsync(message, index);
                    limit = silence;
                }
                HandleControl(type, message, endpoint);
                ended.CancelAfter(limit);
            }
            return (new ConfmanUnavailableException("the connection was closed"), null);
        }
        catch (Exception) when (interrupt.Task.IsCompleted && ended.IsCancellationRequested)
        {
            IsResuming = true;
            return (null, null);
        }
        catch (ConfmanException e)
        {
            bool isOld = e.Message.Contains("unknown query parameter")
                || e.Message.Contains("topic must be");
            return (isOld ? new ConfmanUnavailableException(TooOld) : e, null);
        }
        catch (Exception e)
        {
            return (ended.IsCancellationRequested ? Transport.Silence(limit)
                : Transport.Unavailable(e), null);
        }
        finally
        {
            _mailbox = null;
            Interlocked.CompareExchange(ref _lostAt, Stopwatch.GetTimestamp(), 0);
            await ended.CancelAsync();
            await watching;
        }
    }

    private async Task DeliverAsync(JsonElement message, int index)
    {
        client.Transport.Preferred = index; // Requests then leave a member that is cut off, too.
        Volatile.Write(ref _lostAt, 0);
        _digest = null;
        await HandleAsync(message);
        _digest = message.Text("digest");
        (_failures, _reported, _wasDenied, IsResuming) = (0, null, false, false);
        _causes.Clear();
    }

    private void HandleControl(string? type, JsonElement message, Endpoint endpoint)
    {
        switch (type)
        {
            case "welcome" when !message.IsTrue("digest"):
                throw new ConfmanUnavailableException(TooOld);
            case "welcome":
                Settings.Owner.LearnProject(message.Text("project"));
                _mailbox = new(endpoint,
                    "/v1/subscribe/" + Uri.EscapeDataString(message.Text("stream") ?? ""));
                break;
            case "denied" or "error":
                string code = message.Text("code") ?? type;
                WasSealed |= code == "sealed";
                var error = ConfmanException.FromServer(
                    code == "unknown_environment" ? 400 : 0, code,
                    $"{message.Text("detail")} ({code})");
                if (type == "denied" || message.Field("id") is not null)
                {
                    throw error;
                }
                client.Report(error); // The subscription continues.
                break;
        }
    }

    /// <summary>
    /// Ends a connection on request, or when there is a newer token. The server would end it when
    /// its token expires.
    /// </summary>
    private async Task EndWhenOutdatedAsync(
        string? header, TaskCompletionSource interrupt, CancellationTokenSource connection)
    {
        var cancel = connection.Token;
        while (!interrupt.Task.IsCompleted && !cancel.IsCancellationRequested)
        {
            var due = Settings.Credentials.UntilRenewal;
            try
            {
                // Another request may renew the token first, so it is compared before each wait.
                if (due is not null && await Settings.Credentials.GetHeaderAsync(cancel) != header)
                {
                    interrupt.TrySetResult();
                }
            }
            catch (Exception e) when (e is ConfmanException or OperationCanceledException)
            {
                // The token has expired, and the next connection reports why there is no other.
            }
            double seconds = Settings.Credentials.UntilRenewal?.TotalSeconds ?? 3600;
            await Task.WhenAny(interrupt.Task, Background.SleepAsync(
                TimeSpan.FromSeconds(Math.Clamp(seconds, 0.5, due is null ? 3600 : 5)), cancel,
                Settings.Clock));
        }
        await connection.CancelAsync();
    }

    /// <summary>Where the client's messages for an open stream are posted.</summary>
    private sealed record Mailbox(Endpoint Endpoint, string Path);
}
