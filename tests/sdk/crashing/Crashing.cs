// The README's program, with work that fails: at once for timeout 0, and after 20 s for 1.
using Confman;
using Microsoft.Extensions.Options;

var builder = Host.CreateApplicationBuilder(args);
builder.Configuration.AddConfman("app/");
builder.Services.Configure<Settings>(builder.Configuration).AddHostedService<Worker>();
await builder.Build().RunAsync();

internal sealed class Settings
{
    public int Timeout { get; set; }
}

internal sealed class Worker(IOptionsMonitor<Settings> settings) : BackgroundService
{
    protected override async Task ExecuteAsync(CancellationToken stoppingToken)
    {
        using var listener = settings.OnChange(s => Console.WriteLine($"timeout {s.Timeout}"));
        Console.WriteLine($"timeout {settings.CurrentValue.Timeout}");
        int timeout;
        while ((timeout = settings.CurrentValue.Timeout) > 1)
        {
            await Task.Delay(200, stoppingToken);
        }
        await Task.Delay(20_000 * timeout, stoppingToken);
        throw new InvalidOperationException("the timeout is too short");
    }
}
