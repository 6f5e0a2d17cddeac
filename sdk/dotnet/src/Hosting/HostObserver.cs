using System.Diagnostics;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;

namespace Confman;

/// <summary>
/// Joins each host whose configuration has a confman source, through the events with which hosting
/// supports its tools. A configuration builder has no other way to the host's services, and a
/// second call that users could forget would leave their options unvalidated.
/// </summary>
internal sealed class HostObserver
    : IObserver<DiagnosticListener>, IObserver<KeyValuePair<string, object?>>
{
    private static readonly Lazy<IDisposable> s_subscription =
        new(() => DiagnosticListener.AllListeners.Subscribe(new HostObserver()));

    public static void Install() => _ = s_subscription.Value;

    public void OnNext(DiagnosticListener value)
    {
        if (value.Name == "Microsoft.Extensions.Hosting")
        {
            value.Subscribe(this); // It ends with the listener, when the host is built.
        }
    }

    public void OnNext(KeyValuePair<string, object?> value)
    {
        if (value is ("HostBuilding", IHostBuilder builder))
        {
            builder.ConfigureServices((context, services) =>
            {
                if (ConfmanSource.FindIn(context.Configuration).ToArray() is [_, ..] sources)
                {
                    ConfmanExtensions.Register(services, sources);
                }
            });
        }
        else if (value is ("HostBuilt", IHost host)
            && ConfmanSource.FindIn(host.Services.GetService<IConfiguration>()).Any())
        {
            // An IHostBuilder makes its configuration after HostBuilding, so that was missed.
            if (host.Services.GetService<ConfmanSource[]>() is null)
            {
                throw new InvalidOperationException("confman cannot validate the options of this "
                    + "host; call UseConfman on the IHostBuilder instead of AddConfman");
            }
            host.Services.GetRequiredService<HostLink>().Attach();
        }
    }

    public void OnCompleted()
    {
    }

    public void OnError(Exception error)
    {
    }
}
