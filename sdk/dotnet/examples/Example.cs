using System.ComponentModel.DataAnnotations;
using Confman;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Options;

var builder = Host.CreateApplicationBuilder(args); // or WebApplication.CreateBuilder
builder.Configuration.AddConfman(); // reads CONFMAN_ENDPOINT, CONFMAN_TOKEN, ...
builder.Services.AddOptions<Settings>().Bind(builder.Configuration).ValidateDataAnnotations();

using var host = builder.Build();
var settings = host.Services.GetRequiredService<IOptionsMonitor<Settings>>();
settings.OnChange(changed => Console.WriteLine($"timeout {changed.Timeout}"));
Console.WriteLine($"timeout {settings.CurrentValue.Timeout}");
await host.RunAsync();

sealed class Settings
{
    [Range(1, 3600)]
    public int Timeout { get; set; }
}
