using System.ComponentModel.DataAnnotations;
using Confman.Testing;
using Microsoft.AspNetCore.Builder;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Options;
using static System.StringComparison;

namespace Confman.Tests;

internal static class HostingTests
{
    public static async Task ChangeIsAcknowledgedAfterAllValidators()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 1);
        using var host = Build(server, services =>
        {
            Equal(server.Posted.Length, 0);
            services.AddOptions<Pool>().Validate(pool => pool.Size != 7, "7 is unlucky");
            services.AddSingleton<IValidateOptions<Pool>>(
                new ValidateOptions<Pool>(null, pool => pool.Size != 8, "8 is too round"));
        });
        await host.StartAsync();
        Equal(server.Posted.Single(), """{"type":"ack","revision":1}""");
        var monitor = host.Services.GetRequiredService<IOptionsMonitor<Pool>>();
        var seen = new List<int>();
        monitor.OnChange(pool => seen.Add(pool.Size));
        foreach (var (value, error) in new (object, string)[]
            { (0, "between 1 and 100"), (7, "unlucky"), (8, "too round"), ("many", "Size") })
        {
            server.Set("app/size", value);
            Has(Json.Parse(server.Posted[^1]).Text("error"), error);
            Equal(monitor.CurrentValue.Size, 1);
            Equal(host.Services.GetRequiredService<IConfiguration>()["size"], "1");
            Equal((await Health(host)).Status, HealthStatus.Degraded);
        }
        server.Set("app/size", 2);
        Equal(server.Posted[^1], """{"type":"ack","revision":6}""");
        Equal(seen.Single(), 2);
        Equal((await Health(host)).Status, HealthStatus.Healthy);
        await host.StopAsync();
        Equal(server.Posted[^1], """{"type":"leave"}""");
    }

    public static void EmptyListsAndNullsAreLikeThoseOfAJsonFile()
    {
        const string Text = """
            {"Users": [], "Name": null, "Limits": {}, "Rows": [[], null, {}, {"a": null}, "x"]}
            """;
        using var server = new ScriptedServer();
        foreach (var field in Json.Parse(Text).EnumerateObject())
        {
            server.Set("app/" + field.Name, field.Value);
        }
        static IConfigurationBuilder Defaults() => new ConfigurationBuilder()
            .AddInMemoryCollection([new("Name", "from appsettings")]);
        using var stream = new MemoryStream(System.Text.Encoding.UTF8.GetBytes(Text));
        using var file = (ConfigurationRoot)Defaults().AddJsonStream(stream).Build();
        using var ours = (ConfigurationRoot)Defaults().AddConfman("app/", server.Connect()).Build();
        static string Show(IConfiguration all) => string.Join(' ',
            all.AsEnumerable().Select(pair => $"{pair.Key}={pair.Value ?? "null"}").Order());
        Equal(Show(ours), Show(file));
        var bound = ours.Get<AllowList>()!;
        Equal((bound.Users?.Length, bound.Name), (0, null));
    }

    public static void CandidateIsInvisibleToOtherThreadsAndOtherOptions()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 1);
        string? elsewhere = null;
        using var host = Build(server, services =>
        {
            services.AddOptions<Other>().BindConfiguration("");
            var options = services.AddOptions<Pool>();
            options.Validate<IConfiguration, IOptions<Other>>((pool, all, other) =>
            {
                var thread = new Thread(() => elsewhere = all["size"]);
                thread.Start();
                thread.Join();
                return pool.Size == 1 || other.Value.Size < 0;
            });
        });
        server.Set("app/size", 2);
        Equal(server.Errors.Count, 1);
        Equal(elsewhere, "1");
        Equal(host.Services.GetRequiredService<IOptions<Other>>().Value.Size, 1);
    }

    public static void SnapshotHasOneRevision()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 1);
        int? interrupted = null;
        using var host = Build(server, services =>
            services.AddOptions<Other>().Configure<IConfiguration>((other, all) =>
            {
                interrupted = all.GetValue<int>("size");
                server.Set("app/size", 2);
                other.Size = all.GetValue<int>("size");
            }));
        Equal(host.Services.GetRequiredService<IOptionsFactory<Other>>().Create("").Size, 1);
        Equal(interrupted, 1);
        Equal(host.Services.GetRequiredService<IOptionsMonitor<Pool>>().CurrentValue.Size, 2);
    }

    public static void FailingListenerRestoresTheOldValues()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 1);
        using var host = Build(server);
        var monitor = host.Services.GetRequiredService<IOptionsMonitor<Pool>>();
        monitor.OnChange(pool => _ = pool.Size switch
        {
            2 => throw new InvalidOperationException("cannot resize"),
            3 => throw new RestartNeededException(),
            _ => 0,
        });
        server.Set("app/size", 2);
        Equal(Json.Parse(server.Posted[^1]).Text("error"), "cannot resize");
        server.Set("app/size", 3);
        Has(Json.Parse(server.Posted[^1]).Text("restart"), "app/size");
        Equal(monitor.CurrentValue.Size, 1);
    }

    public static async Task InvalidStartUsesTheCacheFileOrFails()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 5);
        void UseCache(ConfmanOptions options) => options.CacheFile = server.PathOf("cache");
        Build(server, configure: UseCache).Dispose();
        server.Set("app/size", 0);
        using (var host = Build(server, configure: UseCache))
        {
            Equal(host.Services.GetRequiredService<IOptions<Pool>>().Value.Size, 5);
            Has(server.Errors.Single(), "started from cache file");
        }
        await Throws<ConfmanException>(() => Build(server), "between 1 and 100");
        Equal(server.Posted[^1], """{"type":"leave"}""");
    }

    public static void WebApplicationWithNamedOptionsAndTwoPrefixes()
    {
        using var fake = new FakeConfman();
        fake.SetConfig("app/read/size", 1);
        fake.SetConfig("more/write/size", 2);
        fake.SetFlag("dark", true);
        var builder = WebApplication.CreateSlimBuilder();
        builder.Logging.ClearProviders();
        builder.Configuration.AddConfman("app", fake.Client).AddConfman("more/");
        builder.Configuration.SetBasePath(AppContext.BaseDirectory); // It rebuilds the providers.
        foreach (string name in new[] { "read", "write" })
        {
            builder.Services.AddOptions<Pool>(name).BindConfiguration(name)
                .ValidateDataAnnotations();
        }
        using var app = builder.Build();
        var monitor = app.Services.GetRequiredService<IOptionsMonitor<Pool>>();
        fake.SetConfig("app/read/size", 3);
        fake.DeleteConfig("more/write/size");
        Equal((monitor.Get("read").Size, monitor.Get("write").Size), (3, 2));
        Equal(fake.Errors.Count, 1);
        Equal(app.Services.GetRequiredService<ConfmanFlags>().IsEnabled("dark"), true);
    }

    public static async Task OlderHostBuilderValidatesBeforeItAcknowledges()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 0);
        await using var client = server.Connect();
        foreach (var add in new Func<IHostBuilder, IHostBuilder>[]
        {
            builder => builder.ConfigureAppConfiguration(all => all.AddConfman("app/", client)),
            builder => builder.ConfigureAppConfiguration(all => all.AddConfman("other/", client))
                .UseConfman("app/"),
        })
        {
            var builder = add(new HostBuilder()).ConfigureServices(services =>
            {
                Equal(server.Posted.Any(posted => posted.EndsWith(":1}", Ordinal)), false);
                services.AddOptions<Pool>().BindConfiguration("").ValidateDataAnnotations();
            });
            await Throws<ConfmanException>(builder.Build, "between 1 and 100");
        }
    }

    public static async Task ChainedConfigurationIsValidatedAtTheStart()
    {
        using var fake = new FakeConfman();
        fake.SetConfig("app/size", 0);
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Configuration.AddConfiguration(
            new ConfigurationBuilder().AddConfman("app/", fake.Client).Build());
        builder.Services.AddOptions<Pool>().BindConfiguration("").ValidateDataAnnotations();
        await Throws<ConfmanException>(builder.Build, "between 1 and 100");
    }

    public static async Task HostsShareAGivenClient()
    {
        await using var fake = new FakeConfman();
        for (int size = 1; size <= 2; size++)
        {
            var builder = Host.CreateEmptyApplicationBuilder(null);
            builder.Configuration.AddConfman("app/", fake.Client);
            builder.Services.AddHealthChecks().AddConfman();
            using var host = builder.Build();
            await host.StartAsync();
            fake.SetConfig("app/size", size);
            Equal(builder.Configuration.GetValue<int>("size"), size);
            Equal(host.Services.GetRequiredService<ConfmanClient>(), fake.Client);
            await host.StopAsync();
            Equal(fake.Client.Parts<ConfigFeed>().Length, 0);
        }
    }

    public static async Task ItemOfAWrongTypeIsRejected()
    {
        using var server = new ScriptedServer();
        server.Set("app/size", 1);
        using var host = Build(server);
        await using var client = server.Connect();
        var live = await client.LoadAsync<Pool>("app/");
        var monitor = host.Services.GetRequiredService<IOptionsMonitor<Pool>>();
        foreach (var (key, bad, good) in new[]
        {
            ("ports", """[1, "x"]""", "[1, 2]"), ("limits", """{"a": "x"}""", """{"a": 1}"""),
            ("others", """[{"size": "x"}]""", """[{"size": 1, "unknown": "x"}]"""),
        })
        {
            server.Set("app/" + key, Json.Parse(good));
            server.Set("app/" + key, Json.Parse(bad));
            Array.ForEach(server.Posted[^2..], ack => Has(Json.Parse(ack).Text("error"), "'x'"));
            Equal((monitor.CurrentValue.Ports.Count, live.Value.Ports.Count), (2, 2));
            server.Set("app/" + key, Json.Parse(good));
        }
        Equal(server.Errors.Count, 6);
    }

    public static void ConfigurationWithoutHostReloadsAndAcknowledges()
    {
        using var server = new ScriptedServer();
        using (var configuration = new ConfigurationManager())
        {
            configuration.AddConfman("app/", server.Connect());
            server.Set("app/db/host", "db1");
            Equal(configuration["DB:Host"], "db1");
            Equal(server.Posted[^1], """{"type":"ack","revision":1}""");
        }
        Equal(server.Posted[^1], """{"type":"leave"}""");
    }

    private static Task<HealthReport> Health(IHost host) =>
        host.Services.GetRequiredService<HealthCheckService>().CheckHealthAsync();

    private static IHost Build(ScriptedServer server, Action<IServiceCollection>? register = null,
        Action<ConfmanOptions>? configure = null)
    {
        var builder = Host.CreateEmptyApplicationBuilder(null);
        builder.Configuration.AddConfman("app/", server.Connect(configure));
        builder.Services.AddOptions<Pool>().Bind(builder.Configuration).ValidateDataAnnotations();
        builder.Services.AddHealthChecks().AddConfman();
        register?.Invoke(builder.Services);
        return builder.Build();
    }

    private sealed class Pool
    {
        [Range(1, 100)]
        public int Size { get; set; }

        public List<int> Ports { get; } = [];

        public Dictionary<string, int> Limits { get; } = [];

        public Other[] Others { get; set; } = [];
    }

    private sealed class AllowList
    {
        public string[]? Users { get; set; }

        public string? Name { get; set; } = "default";
    }

    private sealed class Other
    {
        public int Size { get; set; }
    }
}
