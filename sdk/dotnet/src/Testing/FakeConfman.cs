using System.Collections.Concurrent;

namespace Confman.Testing;

/// <summary>
/// A confman in memory, for unit tests. It uses no socket and no CONFMAN_ variable.
/// A change passes through the real binding, validation and listeners before its method returns.
/// </summary>
public sealed class FakeConfman : IAsyncDisposable, IDisposable
{
    private readonly FakeServer _server = new();
    private readonly ConcurrentQueue<ConfmanException> _errors = new();

    /// <summary>Starts without configs, flags and instances.</summary>
    public FakeConfman() =>
        Client = new(new() { OnError = _errors.Enqueue, Timeout = TimeSpan.FromMinutes(1) },
            _ => null, _server);

    /// <summary>A real client. Give it to the code under test, or to AddConfman.</summary>
    public ConfmanClient Client { get; }

    /// <summary>The background errors so far, such as rejected changes.</summary>
    public IReadOnlyList<ConfmanException> Errors => [.. _errors];

    /// <summary>The instances that the application has registered at the moment.</summary>
    public IReadOnlyList<ServiceRegistration> Registrations => _server.Registrations;

    /// <summary>Sets a config by its full key.</summary>
    public void SetConfig(string key, object? value) =>
        _server.Change(() => _server.Write(key, Json.From(value)));

    /// <summary>Deletes a config.</summary>
    public void DeleteConfig(string key) => _server.Change(() => _server.Configs.Remove(key));

    /// <summary>Gives a flag one value for all contexts.</summary>
    public void SetFlag(string name, object value) =>
        _server.Change(() => _server.Flags[name] = Json.From(value));

    /// <summary>Replaces the healthy instances of a service.</summary>
    public void SetInstances(string service, params IEnumerable<ServiceInstance> instances) =>
        _server.Change(() => _server.Instances[service] = [.. instances]);

    /// <summary>Disposes of the client.</summary>
    public async ValueTask DisposeAsync()
    {
        await Client.DisposeAsync().ConfigureAwait(false);
        _server.Dispose();
    }

    /// <inheritdoc cref="DisposeAsync"/>
    public void Dispose() => DisposeAsync().AsTask().GetAwaiter().GetResult();
}
