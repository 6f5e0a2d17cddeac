using Confman.Testing;

namespace Confman.Tests;

internal static class FlagsTests
{
    private const string Ofrep = "/ofrep/v1/evaluate/flags/f";

    public static async Task TypesDefaultsAndHooks()
    {
        await using var fake = new FakeConfman();
        fake.SetFlag("limit", 5);
        var flags = await fake.Client.GetFlagsAsync();
        List<string?> errors = [], changed = [];
        flags.Changed += (_, names) => changed.AddRange(names);
        flags.Evaluated += (_, evaluation) => errors.Add(evaluation.Result.ErrorCode);
        Equal(flags.GetValue("limit", 1), 5);
        Equal(flags.GetValue("limit", "none"), "none");
        Equal(await flags.IsEnabledAsync("dark", defaultValue: true), true);
        Equal(flags.IsEnabled("dark"), false);
        Equal(string.Join(',', errors), ",TYPE_MISMATCH,FLAG_NOT_FOUND,FLAG_NOT_FOUND");
        Equal(fake.Errors.Count, 2);
        Has(fake.Errors[1].Message, "dark does not exist in default");
        flags.Evaluated += (_, _) => throw new IOException("analytics are down");
        fake.SetFlag("dark", true);
        Equal((flags.IsEnabled("dark"), changed.Single()), (true, "dark"));
        Has(fake.Errors[^1].Message, "analytics are down");
    }

    public static async Task ContextHasTheMeaningOfItsJson()
    {
        using var server = new ScriptedServer();
        await using var client = server.Connect();
        var flags = await client.GetFlagsAsync();
        foreach (var (test, value) in new (string, object?)[]
        {
            ("""["===", V, 0.1]""", 0.1f),
            ("""["===", ["cat", V], "-3"]""", (short)-3),
            ("""["==", V, 1.5]""", "1.5"),
            ("""["in", 2, V]""", new List<int> { 1, 2 }),
            ("""["in", "b", V]""", new List<string> { "a", "b" }),
            ("""["===", ["var", ["v", "plan"]], "pro"]""", new { Plan = "pro" }),
            ("""["===", ["time", V], 1000]""", DateTime.UnixEpoch.AddSeconds(1)),
            ("""["===", ["lower", V], "iÄ"]""", "IÄ"),
            ("""["one_of", V, [0]]""", -0.0),
            ("""["===", ["ipv4", V], 257]""", "0.0.1.1"),
            ("""["not", ["ipv4", V]]""", "1.1.1"),
        })
        {
            server.SetRule("f", $"""["if", {test.Replace("V", """["var", ["v"]]""")}, 1, 0]""");
            var result = flags.Evaluate("f", new Dictionary<string, object?> { ["v"] = value });
            Equal((result.Variant, result.Source), ("on", FlagSource.Local), test);
        }
    }

    public static async Task EvaluatorGivesUpAtWhatItDoesNotKnow()
    {
        using var server = new ScriptedServer();
        server.Script = path => path == Ofrep ? (200, new { value = true }) : null;
        await using var client = server.Connect();
        var flags = await client.GetFlagsAsync();
        foreach (string rule in new[]
        {
            """["future", 1]""", """["remote", "digest"]""", """["variant", "f"]""", "2", "[]",
            """["split", "future", "", "a", "", 0, [], [0]]""", """["/", 1, 0]""",
        })
        {
            server.SetRule("f", rule);
            Equal((await flags.EvaluateAsync("f")).Source, FlagSource.Server, rule);
        }
        var context = new Dictionary<string, object?> { ["n"] = double.NaN };
        Equal(flags.Evaluate("f", context).ErrorCode, "INVALID_CONTEXT");
        server.SetRule("f", """["if", true, 0, ["future"]]""");
        Equal(flags.Evaluate("f").Source, FlagSource.Local);
    }

    public static async Task KeptResultEndsWithItsDefinition()
    {
        using var server = new ScriptedServer();
        server.SetRule("f", """["remote", "one"]""");
        server.Script = path => path == Ofrep ? (200, new { value = true }) : null;
        await using var client = server.Connect();
        var flags = await client.GetFlagsAsync();
        flags.Evaluate("f");
        server.Script = path => path == Ofrep ? (503, new { code = "overloaded" }) : null;
        server.SetRule("other", "0");
        Equal(flags.Evaluate("f").Source, FlagSource.Cache);
        server.SetRule("f", """["remote", "two"]""");
        Equal(flags.Evaluate("f").ErrorCode, "GENERAL");
    }

    public static async Task ServerThatIsTooOldIsReported()
    {
        using var server = new ScriptedServer();
        server.Script = _ => (400, new { code = "bad_request", detail = "topic must be drafts" });
        await using var client = server.Connect(
            options => options.Timeout = TimeSpan.FromMilliseconds(500));
        Equal((await client.GetFlagsAsync()).Evaluate("f").ErrorCode, "PROVIDER_NOT_READY");
        await Until(() => server.Errors.Any(error => error.Contains("older than release 0.5")));
    }

    public static async Task ResultsAfterADeniedSubscriptionSurviveARestart()
    {
        using var server = new ScriptedServer();
        server.Script = path => path == Ofrep ? (200, new { value = true })
            : (403, new { code = "permission_denied" });
        void UseCache(ConfmanOptions options) => options.CacheFile = server.PathOf("cache");
        var context = new Dictionary<string, object?> { ["targetingKey"] = "ann@home", ["a"] = 1 };
        await using (var client = server.Connect(UseCache))
        {
            Equal((await client.GetFlagsAsync()).Evaluate("f", context).Source, FlagSource.Server);
            Equal(server.Errors.Count, 0);
        }
        Equal((await File.ReadAllTextAsync(server.PathOf("cache.flags"))).Contains("ann@"), false);
        server.IsDown = true;
        await using (var client = server.Connect(UseCache))
        {
            var flags = await client.GetFlagsAsync();
            Equal(flags.Evaluate("f", context.Reverse().ToDictionary()).Source, FlagSource.Cache);
            Equal(flags.Evaluate("f", User("bob")).ErrorCode, "GENERAL");
        }
    }

    public static async Task DelayedWriteDoesNotNameALaterKey()
    {
        using var server = new ScriptedServer();
        string token = "cmk_app--staging_x";
        server.SetRule("f", """["remote", "one"]""");
        await using (var client = server.Connect(options => (options.CacheFile, options.TokenFile) =
            (server.PathOf("cache"), WriteToken())))
        {
            var flags = await client.GetFlagsAsync();
            token = "cmk_app--prod_x";
            WriteToken();
            server.Script = path => path != Ofrep ? (503, new { })
                : server.Requests.Last().Header == "Bearer " + token ? (200, new { value = true })
                : (401, new { });
            Equal(flags.IsEnabled("f"), true); // The kept result makes a write due.
        }
        Has(await File.ReadAllTextAsync(server.PathOf("cache.flags")), "key:app--staging");

        string WriteToken()
        {
            File.WriteAllText(server.PathOf("token"), token);
            return server.PathOf("token");
        }
    }

    public static async Task ProxyWithoutBackendIsAnOutage()
    {
        using var server = new ScriptedServer();
        server.SetRule("f", "1");
        await using var client = server.Connect();
        var flags = await client.GetFlagsAsync();
        server.Script = _ => (404, "page not found");
        flags.Feed.CheckConnection();
        await Until(() => !server.Errors.IsEmpty || flags.Feed.IsRemote);
        Equal(flags.IsEnabled("f"), true);
    }

    public static async Task SilentServerIsAskedOnce()
    {
        using var server = new ScriptedServer();
        server.SetRule("f", """["remote", "one"]""");
        await using var client = server.Connect();
        var flags = await client.GetFlagsAsync();
        server.Script = _ => throw new OperationCanceledException(); // This is how a timeout ends.
        Equal((flags.IsEnabled("f"), flags.IsEnabled("f")), (false, false));
        Equal(server.Requests.Count(request => request.Path == Ofrep), 1);
        server.Script = path => path == Ofrep ? (200, new { value = true }) : null;
        await Until(() => flags.IsEnabled("f"));
    }

    public static async Task RefusedCredentialsDoNotStartFromTheCache()
    {
        using var server = new ScriptedServer();
        server.SetRule("f", "1");
        void UseCache(ConfmanOptions options) => options.CacheFile = server.PathOf("cache");
        await using (var first = server.Connect(UseCache))
        {
            Equal((await first.GetFlagsAsync()).IsEnabled("f"), true);
        }
        Equal(server.Requests.Last(), ("/v1/flag-usage", """{"counts":{"f":1}}""", null));
        server.Script = _ => (401, new { detail = "the token is revoked" });
        await using var client = server.Connect(UseCache);
        var flags = await client.GetFlagsAsync();
        Equal(flags.Evaluate("f").ErrorCode, "PROVIDER_NOT_READY");
        Has(server.Errors.Single(), "revoked");
        server.Script = _ => null;
        await Until(() => flags.IsEnabled("f"));
    }

    public static void LeastRecentlyUsedResultLeaves()
    {
        var kept = new KeptResults();
        for (int i = 0; i <= KeptResults.Capacity; i++)
        {
            kept.Keep(new("f", $"{i}", Json.From(i)));
            kept.Find("f", "0");
        }
        Equal((kept.Find("f", "0") is null, kept.Find("f", "1") is null), (false, true));
        Equal(kept.ToArray().Length, KeptResults.Capacity);
    }
}
