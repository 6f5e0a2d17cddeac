using System.Collections.Concurrent;
using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>Follows the healthy instances of one service.</summary>
internal sealed class ServiceFeed(ConfmanClient client, string name)
    : Subscription(client, "services", "service " + name)
{
    private readonly SortedDictionary<string, JsonElement> _known = new(StringComparer.Ordinal);
    private readonly ConcurrentDictionary<ServiceOptions, ConfmanService> _views = new();
    private volatile ServiceInstance[] _instances = [];
    private readonly CacheFile? _cache = CacheOf(client.Settings, name);
    private volatile bool _isAnswered;
    private bool _isSaveFailing;
    private string? _published;

    /// <summary>True once a server has sent the list.</summary>
    public bool IsAnswered => _isAnswered;

    public ServiceInstance[] Instances => _instances;

    /// <summary>When each address was last reported as failing.</summary>
    public ConcurrentDictionary<string, long> Failures { get; } = new();

    protected override string Query => Request.Query(
        ("topic", "services"), ("service", name), ("ns", Settings.ServiceNamespace));

    private string Namespace => Settings.ServiceNamespace ?? "";

    public ConfmanService View(ServiceOptions options) =>
        _views.GetOrAdd(options, _ => new ConfmanService(Client, this, name, options));

    protected override Task HandleAsync(JsonElement message)
    {
        if (message.IsTrue("full"))
        {
            _known.Clear();
        }
        foreach (var id in message.Items("down"))
        {
            _known.Remove(id.ToString());
        }
        Put(message.Items("up").Concat(message.Items("changed")));
        _isAnswered = true;
        Save();
        Publish();
        MarkStarted();
        return Task.CompletedTask;
    }

    protected override void StartOffline(ConfmanException cause)
    {
        string outcome = "has no instances yet";
        try
        {
            if (_cache is not null && File.Exists(_cache.Path))
            {
                var content = _cache.Read();
                Put(content.Text("service") == name && content.Text("namespace") == Namespace
                    ? content.Items("instances")
                    : throw new ConfmanException("it is for another service"));
                outcome = "started from cache file " + _cache.Path;
            }
        }
        catch (ConfmanException e)
        {
            outcome += $"; {_cache!.Path} is not used: {e.Message}";
        }
        Publish();
        Client.Report(cause.Reworded($"{cause.Message}; service {name} {outcome}"));
    }

    private static CacheFile? CacheOf(Settings settings, string name)
    {
        string hash = Convert.ToHexStringLower(
            SHA256.HashData(Encoding.UTF8.GetBytes($"{settings.ServiceNamespace}/{name}")));
        return settings is { CacheFile: { } path, CacheKey: { } key }
            ? new($"{path}.service.{hash[..16]}", settings.Owner, key) : null;
    }

    private void Put(IEnumerable<JsonElement> instances)
    {
        foreach (var instance in instances)
        {
            _known[instance.Text("id") ?? ""] = instance;
        }
    }

    private void Save()
    {
        try
        {
            _cache?.Write(new()
            {
                ["service"] = name,
                ["namespace"] = Namespace,
                ["instances"] = _known.Values,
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

    private void Publish()
    {
        ServiceInstance[] instances = [.. _known.Values.Select(ToInstance)];
        string text = Json.Write(instances);
        if (text != _published)
        {
            (_published, _instances) = (text, instances);
            foreach (string address in Failures.Keys.Except(instances.Select(i => i.Address)))
            {
                Failures.TryRemove(address, out _);
            }
            foreach (var view in _views.Values)
            {
                view.RaiseChanged();
            }
        }
    }

    private static ServiceInstance ToInstance(JsonElement json) =>
        new(json.Text("host") ?? "", (int)(json.Integer("port") ?? 0))
        {
            Id = json.Text("id") ?? "",
            Zone = json.Text("zone") ?? "",
            Health = json.Text("health") ?? "passing",
            Weight = (int)(json.Integer("weight") ?? 1),
            Tags = [.. json.Items("tags").Select(tag => tag.ToString())],
            Metadata = json.Members("metadata").ToDictionary(f => f.Name, f => f.Value.ToString()),
        };
}
