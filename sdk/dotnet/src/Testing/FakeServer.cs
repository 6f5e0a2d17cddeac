using System.Collections.Specialized;
using System.Globalization;
using System.Net;
using System.Text.Json;
using System.Web;

namespace Confman.Testing;

/// <summary>Answers the requests of a real client from state in memory.</summary>
internal class FakeServer : HttpMessageHandler
{
    private readonly Lock _lock = new();
    private readonly List<(FakeStream Stream, NameValueCollection Query)> _streams = [];
    private readonly Dictionary<string, ServiceRegistration> _registered = [];
    private long _revision;

    public Dictionary<string, (JsonElement Value, long Version)> Configs { get; } = [];

    public Dictionary<string, JsonElement> Flags { get; } = [];

    public Dictionary<string, ServiceInstance[]> Instances { get; } = [];

    public FakeLocks Locks { get; } = new();

    public ServiceRegistration[] Registrations
    {
        get
        {
            lock (_lock)
            {
                return [.. _registered.Values];
            }
        }
    }

    public void Write(string key, JsonElement value) =>
        Configs[key] = (value, Configs.GetValueOrDefault(key).Version + 1);

    /// <summary>Changes the state, and waits until each subscription has handled that.</summary>
    public void Change(Action change)
    {
        Task delivered;
        lock (_lock)
        {
            change();
            delivered = Broadcast();
        }
        delivered.GetAwaiter().GetResult();
    }

    protected static HttpResponseMessage Answer(object body, int status = 200) =>
        new((HttpStatusCode)status) { Content = new StringContent(Json.Write(body)) };

    protected static HttpResponseMessage Refuse(int status, string code, string detail) =>
        Answer(new { code, detail }, status);

    protected override async Task<HttpResponseMessage> SendAsync(
        HttpRequestMessage request, CancellationToken cancellationToken)
    {
        var body = request.Content is null ? default
            : Json.Parse(await request.Content.ReadAsStringAsync(cancellationToken));
        var uri = request.RequestUri!;
        if (uri.AbsolutePath.Split('/', ':') is ["", "v1", "locks", var name, .. var action])
        {
            long Number(string parameter) => long.Parse(
                HttpUtility.ParseQueryString(uri.Query)[parameter] ?? "0",
                CultureInfo.InvariantCulture);
            return Answer(await (action is [var verb]
                ? Locks.ActAsync(name, verb, body, cancellationToken)
                : Locks.ReadAsync(name, Number("token"), Number("wait_ms"), cancellationToken)));
        }
        HttpResponseMessage response;
        Task delivered;
        lock (_lock)
        {
            response = uri.AbsolutePath.Split('/')[1..] switch
            {
                ["v1", "subscribe"] => Subscribe(HttpUtility.ParseQueryString(uri.Query)),
                ["v1", "config", var key] => Read(Uri.UnescapeDataString(key)),
                ["v1", "txn"] => Transact([.. body.Items("changes")]),
                ["v1", "register"] => Register(body),
                ["v1", "deregister"] => Answer(_registered.Remove(body.Text("instance_id")!)),
                _ => Answer(new { }), // Acknowledgements, heartbeats and counts have no effect.
            };
            delivered = uri.AbsolutePath is "/v1/txn" or "/v1/register" or "/v1/deregister"
                ? Broadcast() : Task.CompletedTask;
        }
        await delivered.WaitAsync(cancellationToken);
        return response;
    }

    protected virtual object Compile(string name, JsonElement value) =>
        new { name, rule = 0, results = new[] { new { value, reason = "STATIC" } } };

    private Task Broadcast()
    {
        _revision++;
        _streams.RemoveAll(open => !open.Stream.CanRead);
        return Task.WhenAll([.. _streams.Select(open => open.Stream.SendAsync(State(open.Query)))]);
    }

    private HttpResponseMessage Subscribe(NameValueCollection query)
    {
        var stream = new FakeStream();
        _streams.Add((stream, query));
        _ = stream.SendAsync(new
        {
            type = "welcome",
            stream = "fake",
            ping_ms = 86_400_000, // A test may stop in a debugger, and there are no pings.
            resolve = true,
            restart = true,
            flags = true,
            digest = true,
        });
        _ = stream.SendAsync(State(query));
        return new() { Content = new StreamContent(stream) };
    }

    private Dictionary<string, object> State(NameValueCollection query)
    {
        var (type, field, items) = query["topic"] switch
        {
            "flags" => ("flags", "flags", Flags.Select(flag => Compile(flag.Key, flag.Value))),
            "services" => ("services", "up", InstancesOf(query["service"]!)),
            _ => ("view", "configs", Configs
                .Where(config => config.Key.StartsWith(query["prefix"]!, StringComparison.Ordinal))
                .Select(config => (object)new { key = config.Key, value = config.Value.Value })),
        };
        return new()
        {
            ["type"] = type,
            ["revision"] = _revision,
            ["full"] = true,
            [field] = items,
        };
    }

    private IEnumerable<object> InstancesOf(string service) =>
        _registered.Where(pair => pair.Value.Service == service).Select(pair =>
            new ServiceInstance(pair.Value.Host ?? "127.0.0.1", pair.Value.Port)
            {
                Id = pair.Key,
                Zone = pair.Value.Zone ?? "",
                Weight = pair.Value.Weight ?? 1,
                Tags = pair.Value.Tags ?? [],
                Metadata = pair.Value.Metadata ?? new Dictionary<string, string>(),
            }).Concat(Instances.GetValueOrDefault(service) ?? [])
            .Select(each => each.Id == "" ? each with { Id = each.Address } : each);

    private HttpResponseMessage Read(string key) => Configs.TryGetValue(key, out var config)
        ? Answer(new { key, value = config.Value, version = config.Version })
        : Refuse(404, "config_not_found", "there is no config with this key");

    private HttpResponseMessage Transact(JsonElement[] changes)
    {
        foreach (var change in changes)
        {
            long version = Configs.GetValueOrDefault(change.Text("key")!).Version;
            if ((change.Integer("if_version") ?? version) != version
                || (change.Text("op") == "delete" && version == 0))
            {
                return Refuse(412, "precondition", $"{change.Text("key")} has version {version}");
            }
        }
        foreach (var change in changes)
        {
            if (change.Field("value") is { } value)
            {
                Write(change.Text("key")!, value);
            }
            else
            {
                Configs.Remove(change.Text("key")!);
            }
        }
        return Answer(new { });
    }

    private HttpResponseMessage Register(JsonElement body)
    {
        var instance = body.Deserialize<ServiceRegistration>(Json.Application)! with
        {
            Ttl = TimeSpan.FromSeconds(body.Integer("ttl_s") ?? 0),
            Weight = (int?)body.Field("weights")?.Integer("passing"),
        };
        string id = $"{instance.Service}/{instance.Id ?? $"{instance.Host}:{instance.Port}"}";
        _registered[id] = instance;
        return Answer(new { instance_id = id });
    }
}
