using Confman;

await using var client = new ConfmanClient();
var flags = await client.GetFlagsAsync();
string[] countries = ["DE", "US", "FR"];
var contexts = Enumerable.Range(0, 1000).Select(i => new Dictionary<string, object?>
{
    ["targetingKey"] = $"user-{i}",
    ["country"] = countries[i % 3],
    ["email"] = $"user-{i}@example.com",
    ["version"] = $"2.{i % 10}.0",
}).ToArray();

foreach (string name in new[] { "static", "rollout", "targeted" })
{
    if (contexts.Any(context =>
        flags.Evaluate(name, context) is not { Source: FlagSource.Local, ErrorCode: null }))
    {
        throw new InvalidOperationException($"flag {name} is not evaluated in the process");
    }
    Show(name, context => flags.IsEnabled(name, context));
}

await using var project = new ConfmanClient(new() { Project = "bench" });
var tracking = await project.GetFlagsAsync();
foreach (string metric in new[] { "idle", "watched" })
{
    Show("track-" + metric, context => tracking.Track(metric, context, 0));
}

void Show(string name, Action<Dictionary<string, object?>> call)
{
    Measure(call); // It warms the JIT compiler up, and the watches arrive meanwhile.
    Console.WriteLine($"dotnet {name} {Measure(call)} -");
}

// Returns the calls in a second of CPU time.
long Measure(Action<Dictionary<string, object?>> call)
{
    var start = Environment.CpuUsage.TotalTime;
    for (long count = 100_000; ; count += 100_000)
    {
        for (int i = 0; i < 100_000; i++)
        {
            call(contexts[i % contexts.Length]);
        }
        if ((Environment.CpuUsage.TotalTime - start).TotalSeconds is > 1 and var seconds)
        {
            return (long)(count / seconds);
        }
    }
}
