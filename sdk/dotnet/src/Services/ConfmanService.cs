namespace Confman;

/// <summary>A healthy instance of a service.</summary>
/// <param name="Host">Its host name or IP address.</param>
/// <param name="Port">Its port.</param>
public sealed record ServiceInstance(string Host, int Port)
{
    /// <summary>HOST:PORT, with an IPv6 address in brackets.</summary>
    public string Address => Host.Contains(':') ? $"[{Host}]:{Port}" : $"{Host}:{Port}";

    /// <summary>The server's ID of the instance.</summary>
    public string Id { get; init; } = "";

    /// <summary>Its zone, or an empty string.</summary>
    public string Zone { get; init; } = "";

    /// <summary>"passing" or "warning".</summary>
    public string Health { get; init; } = "passing";

    /// <summary>Its share of weighted choices.</summary>
    public int Weight { get; init; } = 1;

    /// <summary>Its tags.</summary>
    public IReadOnlyList<string> Tags { get; init; } = [];

    /// <summary>Its metadata.</summary>
    public IReadOnlyDictionary<string, string> Metadata { get; init; } =
        new Dictionary<string, string>();
}

/// <summary>How <see cref="ConfmanService.Pick"/> chooses. The default is round robin.</summary>
public sealed record ServiceOptions
{
    /// <summary>Chooses in proportion to the weights. 0 is chosen only if all are 0.</summary>
    public bool Weighted { get; init; }

    /// <summary>Chooses only in this zone, while it has a usable instance.</summary>
    public string? Zone { get; init; }

    /// <summary>How long an instance is avoided after a failure; 30 s by default.</summary>
    public TimeSpan AvoidFor { get; init; } = TimeSpan.FromSeconds(30);
}

/// <summary>The live list of a service. While no server answers, it keeps the last list.</summary>
public sealed class ConfmanService
{
    private readonly Lock _lock = new();
    private readonly ConfmanClient _client;
    private readonly ServiceFeed _feed;
    private readonly ServiceOptions _options;
    private ServiceInstance[]? _listed;
    private ServiceInstance[] _candidates = [];
    private long[] _credits = [];
    private long _turn = Random.Shared.Next();

    internal ConfmanService(
        ConfmanClient client, ServiceFeed feed, string name, ServiceOptions options) =>
        (_client, _feed, Name, _options) = (client, feed, name, options);

    /// <summary>Raised with the new list after each change.</summary>
    public event EventHandler<IReadOnlyList<ServiceInstance>>? Changed;

    /// <summary>The name of the service.</summary>
    public string Name { get; }

    /// <summary>The healthy instances of all zones, including avoided ones.</summary>
    public IReadOnlyList<ServiceInstance> Instances => _feed.Instances.AsReadOnly();

    /// <summary>Chooses an instance, without a request to the server.</summary>
    /// <exception cref="ConfmanUnavailableException">No instance is healthy.</exception>
    public ServiceInstance Pick()
    {
        lock (_lock)
        {
            if (_listed != _feed.Instances || !_feed.Failures.IsEmpty)
            {
                FindCandidates();
            }
            if (_candidates.Length == 0)
            {
                throw new ConfmanUnavailableException($"service {Name} has no healthy instances"
                    + (_feed.IsAnswered ? "" : ": no server has answered yet"));
            }
            return _options.Weighted && _candidates[0].Weight > 0 ? PickByWeight()
                : _candidates[_turn++ % _candidates.Length];
        }
    }

    /// <summary>Avoids an instance for a while. If all are avoided, all are used.</summary>
    public void ReportFailure(ServiceInstance instance) =>
        _feed.Failures[instance.Address] = _client.Settings.Clock.GetTimestamp();

    internal void RaiseChanged() => _client.Notify(this, Changed, Instances, "service " + Name);

    private static ServiceInstance[] Prefer(
        ServiceInstance[] instances, Predicate<ServiceInstance> isWanted) =>
        Array.FindAll(instances, isWanted) is [_, ..] wanted ? wanted : instances;

    private bool IsAvoided(ServiceInstance instance) =>
        _feed.Failures.TryGetValue(instance.Address, out long at)
        && _client.Settings.Clock.GetElapsedTime(at) < _options.AvoidFor;

    private void FindCandidates()
    {
        var found = _listed = _feed.Instances;
        found = Prefer(found, instance => !_options.Weighted || instance.Weight > 0);
        found = Prefer(found, instance => !IsAvoided(instance));
        found = Prefer(found, instance => _options.Zone is null || instance.Zone == _options.Zone);
        if (!found.SequenceEqual(_candidates))
        {
            (_candidates, _credits) = (found, new long[found.Length]);
        }
    }

    /// <summary>Smooth weighted round robin, which spreads an instance's turns evenly.</summary>
    private ServiceInstance PickByWeight()
    {
        int best = 0;
        long total = 0;
        for (int i = 0; i < _candidates.Length; i++)
        {
            total += _candidates[i].Weight;
            _credits[i] += _candidates[i].Weight;
            best = _credits[i] > _credits[best] ? i : best;
        }
        _credits[best] -= total;
        return _candidates[best];
    }
}
