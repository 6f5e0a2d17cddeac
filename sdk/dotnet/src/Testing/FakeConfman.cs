using System.Collections.Concurrent;

namespace Confman.Testing;

/// <summary>A call of Track. The context is a shallow copy, and empty without a user.</summary>
public sealed record TrackedOutcome(string Metric, FlagContext Context, double Value);

/// <summary>
/// A confman in memory, for unit tests. It uses no socket and no CONFMAN_ variable.
/// A change passes through the real binding, validation and listeners before its method returns.
/// </summary>
public sealed class FakeConfman : IAsyncDisposable, IDisposable
{
    private readonly FakeServer _server = new();
    private readonly ConcurrentQueue<ConfmanException> _errors = new();
    private readonly ConcurrentQueue<TrackedOutcome> _tracked = new();
    private readonly string? _project;

    /// <summary>Starts without configs, flags and instances.</summary>
    public FakeConfman() : this(null)
    {
    }

    /// <summary>The client acts as with the project's key, and setters take short names.</summary>
    public FakeConfman(string? project)
    {
        _project = project;
        Client = new(new()
        {
            Project = project,
            OnError = _errors.Enqueue,
            Timeout = TimeSpan.FromMinutes(1),
        }, _ => null, _server);
        Client.Outcomes.Recorder = (metric, context, value) =>
            _tracked.Enqueue(new(metric, context?.ToDictionary() ?? [], value));
    }

    /// <summary>A real client. Give it to the code under test, or to AddConfman.</summary>
    public ConfmanClient Client { get; }

    /// <summary>The background errors so far, such as rejected changes.</summary>
    public IReadOnlyList<ConfmanException> Errors => [.. _errors];

    /// <summary>The instances that the application has registered at the moment.</summary>
    public IReadOnlyList<ServiceRegistration> Registrations => _server.Registrations;

    /// <summary>The outcomes so far, in order. Any name of a metric is accepted.</summary>
    public IReadOnlyList<TrackedOutcome> Tracked => [.. _tracked];

    /// <summary>Sets a config.</summary>
    public void SetConfig(string key, object? value) =>
        _server.Change(() => _server.Write(FullKey(key), Json.From(value)));

    /// <summary>Deletes a config.</summary>
    public void DeleteConfig(string key) =>
        _server.Change(() => _server.Configs.Remove(FullKey(key)));

    /// <summary>Gives a flag one value for all contexts.</summary>
    public void SetFlag(string name, object value) =>
        _server.Change(() => _server.Flags[FullName(name, '.')] = Json.From(value));

    /// <summary>Replaces the healthy instances of a service.</summary>
    public void SetInstances(string service, params IEnumerable<ServiceInstance> instances) =>
        _server.Change(() => _server.Instances[service] = [.. instances]);

    /// <summary>Takes a lock from its holder. Lost is cancelled before this returns.</summary>
    public void LoseLock(string name) => _server.Locks.LoseAsync(name).GetAwaiter().GetResult();

    /// <summary>Disposes of the client.</summary>
    public async ValueTask DisposeAsync()
    {
        await Client.DisposeAsync().ConfigureAwait(false);
        _server.Dispose();
    }

    /// <inheritdoc cref="DisposeAsync"/>
    public void Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();

    private string FullName(string name, char separator) => string.IsNullOrEmpty(_project)
        || name.StartsWith(_project + separator, StringComparison.Ordinal)
        ? name : _project + separator + name;

    private string FullKey(string key) =>
        key.StartsWith("application/", StringComparison.Ordinal) ? key : FullName(key, '/');
}
