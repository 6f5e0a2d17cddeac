using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;

namespace Confman;

/// <summary>The current snapshot of the configs below a prefix.</summary>
/// <typeparam name="T">The application's type for them.</typeparam>
public sealed class LiveConfig<T> : IAsyncDisposable where T : class
{
    private readonly ConfmanClient _client;
    private readonly Action<T>? _onChange;
    private readonly Action<T>? _validate;
    private volatile T? _value;
    private ConfigSet? _configs;

    internal LiveConfig(ConfmanClient client, string prefix, Action<T>? onChange,
        Action<T>? validate)
    {
        (_client, _onChange, _validate) = (client, onChange, validate);
        Feed = client.Follow(prefix, Apply, isHeld: false);
    }

    /// <summary>The snapshot, whose values belong to one revision. Do not modify it.</summary>
    /// <exception cref="ConfmanUnavailableException">
    /// Only with strict reads: there has been no server for longer than the timeout.
    /// </exception>
    public T Value
    {
        get
        {
            Feed.ThrowIfStale();
            return _value!;
        }
    }

    internal ConfigFeed Feed { get; }

    /// <inheritdoc cref="ConfmanClient.Track"/>
    public void Track(string metric, double value) => _client.Track(metric, value);

    /// <summary>Ends the subscription. It waits for a running listener.</summary>
    public ValueTask DisposeAsync() => Feed.DisposeAsync();

    private void Apply(ConfigSet configs)
    {
        if (_configs is not null && configs.HasValuesOf(_configs))
        {
            return;
        }
        using var root = new ConfigurationRoot([configs]);
        var next = StrictBinding.Run(configs, root.Get<T>)
            ?? (typeof(T).GetConstructor([]) is not null ? Activator.CreateInstance<T>()
            : throw new ConfmanException($"there are no configs, but {typeof(T).Name} needs some"));
        if (new DataAnnotationValidateOptions<T>(null).Validate(null, next) is { Failed: true } bad)
        {
            throw new ConfmanException(bad.FailureMessage);
        }
        _validate?.Invoke(next);
        var previous = _value;
        _value = next;
        try
        {
            _onChange?.Invoke(next);
        }
        catch
        {
            _value = previous;
            throw;
        }
        _configs = configs;
    }
}
