// The .NET driver of the SDK scenarios: it reads commands from stdin and prints JSON events. Its
// configs come through a host and IOptionsMonitor; those of further clients through LoadAsync.
using System.ComponentModel.DataAnnotations;
using System.Diagnostics;
using System.Globalization;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using Confman;
using Microsoft.Extensions.Options;

string prefix = Environment.GetEnvironmentVariable("DRIVER_PREFIX") ?? "app/";
var services = new Dictionary<string, ConfmanService>();
var locks = new Dictionary<string, ConfmanLock>();
var extras = new List<ConfmanClient>();
ConfmanFlags? flags = null;
long hooked = 0;

IHost host;
try
{
    var builder = Host.CreateEmptyApplicationBuilder(null);
    _ = prefix == "-" ? builder.Configuration.AddConfman(Configure)
        : builder.Configuration.AddConfman(prefix, Configure);
    builder.Services.AddOptions<Settings>().Bind(builder.Configuration).ValidateDataAnnotations()
        .Validate(s => s.Name == "restart" ? throw new RestartNeededException() : true);
    host = builder.Build();
}
catch (ConfmanException e)
{
    Emit("fatal", new { e.Message });
    return 1;
}
var client = host.Services.GetRequiredService<ConfmanClient>();
var monitor = host.Services.GetRequiredService<IOptionsMonitor<Settings>>();
Settings? shown = null;
monitor.OnChange(_ => Show());
Show();
await host.StartAsync();

using var input = new StreamReader(Console.OpenStandardInput(), Encoding.UTF8);
while (input.ReadLine() is { } line)
{
    try
    {
        await ExecuteAsync(line);
    }
    catch (Exception e)
    {
        EmitError(e);
    }
}
extras.ForEach(extra => extra.Dispose());
await host.StopAsync();
host.Dispose();
return 0;

// A change may arrive between the start and the first event.
void Show()
{
    lock (monitor)
    {
        if (monitor.CurrentValue is var settings && settings != shown)
        {
            EmitSettings("config", shown = settings);
        }
    }
}

async Task ExecuteAsync(string line)
{
    switch (line.Split(' '))
    {
        case ["get"]:
            EmitSettings("current", monitor.CurrentValue);
            break;
        case ["bench"]:
            Bench();
            break;
        case ["clients", var count]:
            await OpenClientsAsync(Number(count));
            break;
        case ["register", .. var words]:
            await client.RegisterAsync(Instance(words));
            Emit("registered");
            break;
        case ["background", .. var words]:
            client.RegisterInBackground(Instance(words));
            Emit("registering");
            break;
        case ["watch", var name]:
            await WatchAsync(name, new());
            break;
        case ["balance", var name, var zone]:
            await WatchAsync(name, new() { Weighted = true, Zone = zone == "-" ? null : zone });
            break;
        case ["pick", var name]:
            Emit("picked", new { (await FindAsync(name)).Pick().Address });
            break;
        case ["picks", var name, var count]:
            var service = await FindAsync(name);
            var counts = Enumerable.Range(0, Number(count)).CountBy(_ => service.Pick().Address);
            Emit("picks", new { counts = counts.ToDictionary() });
            break;
        case ["failing", var name, var address]:
            var failing = await FindAsync(name);
            failing.ReportFailure(failing.Instances.Single(i => i.Address == address));
            Emit("reported");
            break;
        case ["evaluate", ..]:
            Evaluate(line.Split(' ', 2)[1]);
            break;
        case ["track", var metric, var value]:
            client.Track(metric, double.Parse(value, CultureInfo.InvariantCulture));
            break;
        case ["track", var metric, var value, ..]:
            OpenFlags().Track(metric,
                JsonSerializer.Deserialize<Dictionary<string, object?>>(line.Split(' ', 4)[3])!,
                double.Parse(value, CultureInfo.InvariantCulture));
            break;
        case ["read", var key]:
            var entry = await client.GetAsync(key);
            Emit("read", new { entry?.Value, entry?.Version });
            break;
        case ["put", var key, ..]:
            await client.PutAsync(key, JsonElement.Parse(line.Split(' ', 3)[2]));
            Emit("written");
            break;
        case ["delete", var key]:
            await client.DeleteAsync(key);
            Emit("written");
            break;
        case ["transact", ..]:
            await TransactAsync(JsonNode.Parse(line.Split(' ', 2)[1])!.AsArray());
            break;
        case ["lock", var name, var ttl]:
            Hold(name, await client.LockAsync(name, Seconds(ttl)));
            break;
        case ["try_lock", var name, var ttl]:
            Hold(name, await client.TryLockAsync(name, ttl: Seconds(ttl)));
            break;
        case ["campaign", var name, var ttl, var value]:
            Hold(name, await client.CampaignAsync(name, value, Seconds(ttl)));
            break;
        case ["held", var name]:
            Emit("held", new { held = locks[name].IsHeld });
            break;
        case ["release", var name]:
            await locks[name].DisposeAsync();
            Emit("released");
            break;
        case ["leader", var name]:
            EmitLeader(await client.GetLeaderAsync(name));
            break;
        case ["observe", var name]:
            _ = ObserveAsync(name);
            break;
        default:
            throw new ArgumentException("unknown command " + line);
    }
}

void Hold(string name, ConfmanLock? held)
{
    if (held is null)
    {
        Emit("busy");
        return;
    }
    locks[name] = held;
    Emit("locked", new { held.Token, held.Fence });
    held.Lost.Register(() => Emit("lost", new { held.Token }));
}

async Task ObserveAsync(string name)
{
    await foreach (var leader in client.ObserveLeaderAsync(name))
    {
        EmitLeader(leader);
    }
}

async Task<ConfmanService> FindAsync(string name) =>
    services.GetValueOrDefault(name) ?? await client.GetServiceAsync(name);

async Task WatchAsync(string name, ServiceOptions options)
{
    var service = services[name] = await client.GetServiceAsync(name, options);
    void ShowInstances()
    {
        lock (service)
        {
            var addresses = service.Instances.Select(i => i.Address).Order(StringComparer.Ordinal);
            Emit("instances", new { addresses });
        }
    }
    service.Changed += (_, _) => ShowInstances();
    ShowInstances();
}

async Task TransactAsync(JsonArray changes)
{
    try
    {
        await client.TransactAsync(changes.Select(change => (bool?)change!["delete"] == true
            ? ConfigChange.Delete((string)change["key"]!, (long?)change["if_version"])
            : ConfigChange.Put((string)change["key"]!, change["value"],
                (long?)change["if_version"])));
        Emit("written");
    }
    catch (ConfmanConflictException)
    {
        Emit("conflict");
    }
}

ConfmanFlags OpenFlags()
{
    if (flags is null)
    {
        flags = host.Services.GetRequiredService<ConfmanFlags>();
        flags.Evaluated += (_, _) => hooked++;
        flags.Changed += (_, _) => Emit("flags_changed");
    }
    return flags;
}

void Evaluate(string path)
{
    var opened = OpenFlags();
    var results = File.ReadLines(path).Select(line => JsonElement.Parse(line))
        .Select(test => opened.Evaluate(test.GetProperty("flag").GetString()!,
            test.GetProperty("context").Deserialize<Dictionary<string, object?>>()))
        .Select(result => new
        {
            result.Value,
            result.Variant,
            result.Reason,
            Error = result.ErrorCode,
            Source = result.Source.ToString().ToLowerInvariant(),
        }).ToArray();
    Emit("evaluated", new { results, hooked });
}

void Bench()
{
    const int Reads = 10_000_000;
    long start = Stopwatch.GetTimestamp(), sum = 0;
    for (int i = 0; i < Reads; i++)
    {
        sum += monitor.CurrentValue.Timeout;
    }
    Emit("bench", new { ns = Stopwatch.GetElapsedTime(start).TotalNanoseconds / Reads, sum });
}

// Reports each timeout that all of the clients have received.
async Task OpenClientsAsync(int count)
{
    var times = new Dictionary<long, List<long>>();
    Environment.SetEnvironmentVariable("CONFMAN_CACHE_FILE", null);
    Environment.SetEnvironmentVariable("CONFMAN_CACHE_KEY_FILE", null);
    Environment.SetEnvironmentVariable("CONFMAN_INSTANCE", null);
    for (int i = 0; i < count; i++)
    {
        long last = 0;
        extras.Add(new(new() { OnError = EmitError }));
        await extras[^1].LoadAsync<Settings>(prefix == "-" ? "" : prefix, settings =>
        {
            long now = (long)(DateTime.UtcNow - DateTime.UnixEpoch).TotalMicroseconds;
            lock (times)
            {
                if (last != 0 && last != settings.Timeout)
                {
                    times.TryAdd(settings.Timeout, []);
                    times[settings.Timeout].Add(now);
                }
                last = settings.Timeout;
                if (times.GetValueOrDefault(last)?.Count == count
                    && times.Remove(last, out var all))
                {
                    Emit("all", new { timeout = last, at_us = all });
                }
            }
        });
    }
    Emit("opened");
}

static void Configure(ConfmanOptions options)
{
    options.OnError = EmitError;
    if (Environment.GetEnvironmentVariable("DRIVER_TOKEN_CALLBACK") is { } path)
    {
        options.TokenCallback = async cancel => await File.ReadAllTextAsync(path, cancel);
    }
}

static int Number(string text) => int.Parse(text, CultureInfo.InvariantCulture);

static TimeSpan Seconds(string text) => TimeSpan.FromSeconds(Number(text));

static ServiceRegistration Instance(string[] words) => new(words[0], Number(words[2]))
{
    Host = words[1],
    Ttl = Seconds(words[3]),
};

static void Emit(string name, object? fields = null)
{
    var json = JsonSerializer.SerializeToNode(fields ?? new { }, JsonSerializerOptions.Web)!;
    json["event"] = name;
    Console.WriteLine(json.ToJsonString());
}

static void EmitLeader(Leader? leader) => Emit("leader", new { leader?.Value, leader?.Token });

static void EmitError(Exception e) => Emit("error", new { e.Message });

static void EmitSettings(string name, Settings s) =>
    Emit(name, new { s.Timeout, s.Name, s.Db.Url, s.Db.Password });

internal sealed class Settings
{
    [Range(1, double.MaxValue)]
    public long Timeout { get; set; }

    public string Name { get; set; } = "";

    public Database Db { get; set; } = new();
}

internal sealed class Database
{
    public string Url { get; set; } = "";

    public string Password { get; set; } = "";
}
