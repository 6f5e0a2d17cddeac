using System.ComponentModel.DataAnnotations;
using Confman.Testing;

namespace Confman.Tests;

internal static class ClientTests
{
    public static async Task ConfigsAreNestedAndBound()
    {
        await using var fake = new FakeConfman();
        fake.SetConfig("app/ratio", 1.5);
        fake.SetConfig("app/db", Json.Parse("""{"host": "old", "ports": [1, 2], "none": null}"""));
        fake.SetConfig("app/db/host", "007");
        int changes = 0;
        var config = await fake.Client.LoadAsync<Shop>("app", _ => changes++);
        var shop = config.Value;
        Equal((shop.Ratio, shop.Db.Host, shop.Db.Ports[1]), (1.5, "007", 2));
        foreach (var (key, value, error) in new (string, object, string)[]
        {
            ("app/Ratio", 1, "app/Ratio and app/ratio"),
            ("app/db:host", "x", "nests at colons"),
            ("app/ratio/x", 1, "app/ratio is not a JSON object"),
            ("app/workers", 0, "Workers"),
        })
        {
            fake.SetConfig(key, value);
            Has(fake.Errors[^1].Message, error);
            fake.DeleteConfig(key);
        }
        Equal((config.Value, changes), (shop, 1));
        fake.SetConfig("app/ratio", "2.5");
        Equal((config.Value.Ratio, changes), (2.5, 2));
    }

    public static void ChangesGiveTheSameAsAFullBuild()
    {
        string[] names = ["a", "a-", "A", "b", "a:b", "2", "10", "c"];
        string[] values = ["{}", """{"a":1}""", """{"b":{"a":2},"c":[3]}""", "4", "null"];
        var random = new Random(1);
        static string Dump(ConfigSet set, string? path) => string.Join(' ',
            set.GetChildKeys([], path).Select(name => path is null ? name : $"{path}:{name}")
                .Select(key => $"{key}={(set.TryGet(key, out string? text) ? text : "-")}"
                    + $"({Dump(set, key)})"));
        static ConfigSet? Try(Func<ConfigSet> build)
        {
            try
            {
                return build();
            }
            catch (ConfmanException)
            {
                return null;
            }
        }

        for (int round = 0; round < 60; round++)
        {
            var (set, items) = (new ConfigSet("app/"), ConfigItem.None);
            List<string> changed = [];
            for (int step = 0; step < 30; step++)
            {
                bool deletes = items.Count > 0 && random.Next(5) < (changed.Count > 0 ? 4 : 1);
                var item = deletes ? items[random.Next(items.Count)]
                    : new("app/" + string.Join('/', random.GetItems(names, 1 + random.Next(3))),
                        Json.Parse(values[random.Next(values.Length)]), false, null);
                items = deletes ? items.Remove(item) : items.Remove(item).Add(item);
                changed.Add(item.Key);
                string before = Dump(set, null);
                var next = Try(() => new(set, items, changed));
                var full = Try(() => new(new("app/"), items, items.Select(each => each.Key)));
                Equal(next is null, full is null);
                Equal(Dump(set, null), before);
                if (next is not null)
                {
                    Equal((Dump(next, null), next.HasValuesOf(full!)), (Dump(full!, null), true));
                    Equal(next.HasValuesOf(set), full!.HasValuesOf(set));
                    (set, changed) = (next, []);
                }
            }
        }
    }

    public static void WritesOfALargeCacheAreCombined()
    {
        var saver = new Saver(new(null, null, new Credentials(null)));
        List<int> written = [];
        foreach (int i in Enumerable.Range(0, 100))
        {
            saver.Submit(10_000, () => written.Add(i));
        }
        saver.Flush();
        Equal((written.Count < 10, written[0], written[^1]), (true, 0, 99));
    }

    public static async Task ValidatorAndListenerReject()
    {
        await using var fake = new FakeConfman();
        await Throws<ConfmanException>(() => fake.Client.LoadAsync<Shop>("app/"), "no configs");
        fake.SetConfig("app/ratio", 1);
        fake.SetConfig("app/db", new Database("db1", [1]));
        var config = await fake.Client.LoadAsync<Shop>("app/",
            shop => ArgumentOutOfRangeException.ThrowIfEqual(shop.Ratio, 2),
            shop => ArgumentOutOfRangeException.ThrowIfEqual(shop.Ratio, 3));
        fake.SetConfig("app/ratio", 2);
        fake.SetConfig("app/ratio", 3);
        Equal((config.Value.Ratio, fake.Errors.Count), (1.0, 2));
    }

    public static void PiecesOfSecretsAreRedacted() => Equal(
        Redaction.Apply("password: cannot parse 'Hunter22' in pg://hunter22@db",
            [new("app/password", Json.From("pg://hunter22@db"), true, null)]),
        "password: cannot parse '[secret]' in [secret]");

    public static async Task DoubleComparesAndSets()
    {
        await using var fake = new FakeConfman();
        var client = fake.Client;
        await client.PutAsync("a/..", 1, ifVersion: 0);
        await Throws<ConfmanConflictException>(() => client.TransactAsync(
            [ConfigChange.Put("b", 1), ConfigChange.Put("a/..", 2, 0)]));
        Equal(await client.GetAsync("b"), null);
        var entry = (await client.GetAsync("a/.."))!;
        Equal((entry.As<int>(), entry.Version), (1, 1));
        await Throws<ConfmanConflictException>(() => client.DeleteAsync("a/..", 2));
        Equal((await client.DeleteAsync("a/.."), await client.DeleteAsync("a/..")), (true, false));
    }

    public static async Task WriteIsRepeatedOnlyIfItWasNotApplied()
    {
        using var server = new ScriptedServer();
        await using var client = server.Connect(options => options.Endpoint = "a:1,b:1");
        foreach (var (status, code) in new[] { (504, "timeout"), (503, "stopped"), (502, null) })
        {
            server.Requests.Clear();
            server.Script = _ => (status, new { code });
            await Throws<ConfmanUnknownOutcomeException>(() => client.PutAsync("a", 1), "may have");
            Equal(server.Requests.Count, 1);
        }
        server.Script = _ => server.Requests.Count < 4 ? (503, new { code = "no_leader" }) : null;
        await client.PutAsync("a", 1);
        Equal((await client.GetAsync("a"))!.Version, 1);
        Has(server.Requests.Last().Path, "consistency=linearizable");
    }

    public static async Task AvoidanceEnds()
    {
        using var server = new ScriptedServer();
        ServiceInstance near = new("::1", 1) { Zone = "a" }, far = new("b", 2) { Zone = "b" };
        server.Instances["web"] = [near, far, new("c", 3) { Zone = "a", Weight = 0 }];
        await using var client = server.Connect();
        var service = await client.GetServiceAsync("web", new() { Weighted = true, Zone = "a" });
        string Picks() => string.Join(' ', Enumerable.Range(0, 4)
            .Select(_ => service.Pick().Address).Distinct());
        Equal(Picks(), "[::1]:1");
        service.ReportFailure(near);
        server.Clock.Advance(29);
        Equal(Picks(), "b:2");
        server.Clock.Advance(1);
        Equal(Picks(), "[::1]:1");
    }

    public static async Task DoubleShowsRegistrations()
    {
        await using var fake = new FakeConfman();
        var service = await fake.Client.GetServiceAsync("web");
        await Throws<ConfmanUnavailableException>(service.Pick, "no healthy instances");
        var instance = new ServiceRegistration("web", 80) { Host = "a", Weight = 3 };
        await using (await fake.Client.RegisterAsync(instance))
        {
            Equal(fake.Registrations.Single(), instance);
            Equal(service.Pick().Weight, 3);
        }
        Equal(fake.Registrations.Count, 0);
        fake.SetInstances("web", new ServiceInstance("b", 81));
        Equal(service.Pick().Address, "b:81");
    }

    public static async Task VariablesAreChecked()
    {
        static ConfmanClient Create(params string[] pairs) => new(new(), name => pairs
            .Select(pair => pair.Split('=', 2))
            .FirstOrDefault(p => "CONFMAN_" + p[0] == name)?[1], null);
        foreach (var (text, seconds) in new[] { ("1.5", 1.5), ("1m30s", 90), ("250ms", 0.25) })
        {
            Equal(Create("TIMEOUT=" + text).Settings.Timeout.TotalSeconds, seconds);
        }
        Equal(Create("ENDPOINT=[::1]").Transport.Endpoints[0].Locate("/").Port, 2379);
        await Throws<ConfmanException>(() => Create("TIMEOUT=soon"), "CONFMAN_TIMEOUT");
        await Throws<ConfmanException>(() => Create("STRICT_READS=maybe"), "true or false");
        await Throws<ConfmanException>(() => Create("ENDPOINT=http://u:p@a"), "CONFMAN_ENDPOINT");
        await Throws<ConfmanException>(() => Create("TOKEN=a", "TOKEN_FILE=b"), "conflict");
        await Throws<ConfmanException>(() => Create("LABELS=a"), "NAME=VALUE");
    }

    private sealed record Database(string Host, int[] Ports);

    private sealed record Shop(double Ratio, Database Db, [property: Range(1, 9)] int Workers = 1);
}
