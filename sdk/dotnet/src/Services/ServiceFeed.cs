using System.Collections.Concurrent;
using System.Text.Json;

namespace Confman;

/// <summary>Follows the healthy instances of one service.</summary>
internal sealed class ServiceFeed(ConfmanClient client, string name)
    : Subscription(client, "services", "service " + name)
{
    private readonly SortedDictionary<string, JsonElement> _known = new(StringComparer.Ordinal);
    private readonly ConcurrentDictionary<ServiceOptions, ConfmanService> _views = new();
    private volatile ServiceInstance[] _instances = [];
    private string? _published;

    public ServiceInstance[] Instances => _instances;

    /// <summary>When each address was last reported as failing.</summary>
    public ConcurrentDictionary<string, long> Failures { get; } = new();

    protected override string Query => Request.Query(
        ("topic", "services"), ("service", name), ("ns", Settings.ServiceNamespace));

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
        foreach (var instance in message.Items("up").Concat(message.Items("changed")))
        {
            _known[instance.Text("id") ?? ""] = instance;
        }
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
        MarkStarted();
        return Task.CompletedTask;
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
