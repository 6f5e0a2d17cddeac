using System.Runtime.Versioning;
using System.Text;
using Confman.Testing;
using Microsoft.Extensions.Configuration;

namespace Confman.Tests;

/// <summary>Short names, the developer's login, and the encrypted cache.</summary>
[UnsupportedOSPlatform("windows")]
internal static class ProjectTests
{
    private const UnixFileMode Private = UnixFileMode.UserRead | UnixFileMode.UserWrite;

    private static readonly ConfigItem[] s_items =
        [new("shop/a", Json.From(1), false, null), new("shop/b", Json.From("hunter2"), true, null)];

    public static async Task NamesMayLeaveOutTheProject()
    {
        await using var fake = new FakeConfman("shop");
        fake.SetConfig("db/host", "a");
        fake.SetFlag("new", true);
        Equal(new ConfigurationBuilder().AddConfman(fake.Client).Build()["db:host"], "a");
        var flags = await fake.Client.GetFlagsAsync();
        Equal((flags.IsEnabled("shop.new"), await flags.IsEnabledAsync("new")), (true, true));
        Equal(flags.Evaluate("new").Flag, "shop.new");
        await Throws<ConfmanException>(() => new FakeConfman("Shop"), "CONFMAN_PROJECT");
    }

    public static async Task OutcomesAreRecorded()
    {
        await using var fake = new FakeConfman("shop");
        var user = new Dictionary<string, object?> { ["targetingKey"] = "ann" };
        (await fake.Client.GetFlagsAsync()).Track("failed", user, 1);
        user["targetingKey"] = "bob";
        fake.Client.Track("latency", 12);
        fake.Client.Track("latency", 1e16);
        fake.Client.Track("latency", double.NaN);
        Equal(string.Join("; ", fake.Tracked.Select(each =>
            $"{each.Metric} {string.Concat(each.Context.Values)} {each.Value}")),
            "failed ann 1; latency  12");
        Equal(fake.Errors.Count, 1);
        await fake.Client.DisposeAsync();
        fake.Client.Track("latency", 1);
        Equal(fake.Errors.Count, 2);
    }

    public static async Task ALoginGoesOnlyToItsOwnCluster()
    {
        using var server = new ScriptedServer();
        Directory.CreateDirectory(server.PathOf("confman"));
        void LogIn(string endpoint, string token) => File.WriteAllText(
            server.PathOf("confman/logins.json"), $$"""
            {"logins": [{"context": "", "addresses": ["a:1"], "endpoint": "{{endpoint}}",
                "token": "{{token}}"}]}
            """);
        Settings With(ConfmanOptions options) =>
            new(options, name => name == "XDG_CONFIG_HOME" ? server.PathOf("") : null);
        Equal(With(new() { Token = "e30.eyJzdWIiOiJhIn0.x" }).Owner.EnvironmentName,
            "the token's environment");
        LogIn("a:1", "first");
        Equal(With(new() { Project = "shop", InsecureSkipTlsVerify = true }).Tls is null, false);
        LogIn("https://a:1", "first");
        Equal(With(new()).Credentials.Token, null);
        Equal(With(new() { Project = "shop", Token = "key" }).Credentials.Token, "key");
        Equal(With(new() { Project = "shop", Endpoint = "b:1,a:1" }).Credentials.Token, null);
        var settings = With(new() { Project = "shop", Endpoint = "http://a:1,b:1" });
        Equal((settings.Endpoints.Single(), settings.Credentials.Token), ("https://a:1", "first"));
        LogIn("https://a:1", "second");
        Equal(await settings.Credentials.RefreshAsync("Bearer first", default), true);
        LogIn("https://b:1", "other");
        Equal(await settings.Credentials.RefreshAsync("Bearer second", default), false);
    }

    public static async Task AKeyHasThreeFormsAndIsPrivate()
    {
        using var server = new ScriptedServer();
        CacheKey Key(string content, UnixFileMode mode = Private, string? credentials = null) =>
            new(WriteKey(server, content, mode), credentials);
        string raw = new('a', 32);
        byte[] bytes = Encoding.UTF8.GetBytes(raw), file = Key(raw).Encrypt([7]);
        Equal(Key(Convert.ToHexString(bytes) + "\n").Decrypt(file).Single(), 7);
        Equal(Key(Convert.ToBase64String(bytes)).Decrypt(file).Single(), 7);
        await Throws<ConfmanException>(() => Key(raw).Decrypt(file[..20]), "damaged");
        await Throws<ConfmanException>(() => Key(raw + "\n"), "must have 32 bytes");
        await Throws<ConfmanException>(
            () => Key(raw, Private | UnixFileMode.OtherRead), "other users can access");
        await Throws<ConfmanException>(() => new CacheKey(server.PathOf(""), null), "cannot read");

        const UnixFileMode Shared = Private | UnixFileMode.GroupRead;
        Key(raw, Shared, server.PathOf(""));
        File.CreateSymbolicLink(server.PathOf("link"), "key");
        CacheKey ThroughLink() => new(server.PathOf("link"), null);
        if (Environment.IsPrivilegedProcess)
        {
            Equal(ThroughLink().Decrypt(file).Single(), 7);
        }
        else
        {
            await Throws<ConfmanException>(ThroughLink, "other users can access");
        }
    }

    public static async Task SecretsNeedTheKeyTheProjectAndAServerThatIsNotSealed()
    {
        using var server = new ScriptedServer();
        string Read(string? project, char key, bool isSealed = false)
        {
            string note = "";
            return Cache(server, project, key).Read(isSealed, ref note).Items.Length + note;
        }
        Cache(server, "shop", 'a').Write(s_items, 7);
        Equal(File.ReadAllText(server.PathOf("cache.secrets")).Contains("hunter2"), false);
        Equal((Read("shop", 'a'), Read(null, 'a')), ("2", "2"));
        Has(Read("shop", 'a', isSealed: true), "1 (it lacks the secrets shop/b)");
        Has(Read("shop", 'b'), "written with another key");
        await Throws<ConfmanException>(() => Read("billing", 'a'), "for project \"shop\"");
    }

    public static void OutdatedSecretsLeaveTheDisk()
    {
        using var server = new ScriptedServer();
        var cache = Cache(server, "shop", 'a');
        bool IsKept() => File.Exists(server.PathOf("cache.secrets"));
        cache.Write(s_items, 7);
        cache.ForgetWithdrawn([s_items[0] with { Unresolved = "gone" }]);
        Equal(IsKept(), true);
        cache.ForgetWithdrawn([s_items[1] with { Unresolved = "gone" }]);
        Equal(IsKept(), false);
        cache.Write(s_items, 7);
        Cache(server, "shop", null).Write(s_items, 8);
        Equal(IsKept(), false);
    }

    public static async Task OnlyTheFirstLookupOfAnOutageWaits()
    {
        using var server = new ScriptedServer { IsDown = true };
        await using var client = server.Connect();
        Equal((await client.GetServiceAsync("a")).Instances.Count, 0);
        var service = await client.GetServiceAsync("b");
        await Throws<ConfmanUnavailableException>(service.Pick, "no server has answered yet");
        Equal(server.Errors.Last(), "no server is available; service b has no instances yet");
        server.Change(() => server.Instances["b"] = [new("host", 1)]);
        server.IsDown = false;
        await Until(() => service.Instances.Count == 1);
    }

    private static string WriteKey(ScriptedServer server, string content, UnixFileMode mode)
    {
        File.WriteAllText(server.PathOf("key"), content);
        File.SetUnixFileMode(server.PathOf("key"), mode);
        return server.PathOf("key");
    }

    private static ConfigCache Cache(ScriptedServer server, string? project, char? key) =>
        new(server.Connect(options => (options.Project, options.CacheKeyFile) =
            (project, key is { } letter ? WriteKey(server, new(letter, 32), Private) : null)),
            server.PathOf("cache"), "");
}
