using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace Confman;

/// <summary>Adds confman to an application's configuration, services and health checks.</summary>
public static class ConfmanExtensions
{
    private static readonly ServiceDescriptor s_defaultClient = ServiceDescriptor.Singleton(
        provider => WithLogger(ConfmanSource.FindIn(provider.GetService<IConfiguration>())
            .FirstOrDefault()?.Client ?? CreateClient(null), provider));

    /// <summary>Adds the configs of the project, or all if the client has none.</summary>
    public static IConfigurationBuilder AddConfman(
        this IConfigurationBuilder builder, Action<ConfmanOptions>? configure = null) =>
        builder.AddConfman("", configure);

    /// <summary>Adds the project's configs with a given client, such as a test double's.</summary>
    public static IConfigurationBuilder AddConfman(
        this IConfigurationBuilder builder, ConfmanClient client) => builder.AddConfman("", client);

    /// <summary>
    /// Adds the configs below a prefix, and follows their changes. In a host, a change becomes
    /// visible and is acknowledged only if all registered options bind and validate, and
    /// <see cref="ConfmanClient"/> and <see cref="ConfmanFlags"/> become services.
    /// </summary>
    /// <param name="builder">The configuration.</param>
    /// <param name="prefix">With "app/", the config app/db/host is the key db:host.</param>
    /// <param name="configure">Without it, further prefixes share the client of the first.</param>
    /// <exception cref="ConfmanException">Neither a server nor the cache file has them.</exception>
    public static IConfigurationBuilder AddConfman(
        this IConfigurationBuilder builder, string prefix, Action<ConfmanOptions>? configure = null)
        => builder.AddConfman(prefix, FindClient(builder, configure));

    /// <summary>Uses a given client, such as a test double's. The caller disposes of it.</summary>
    public static IConfigurationBuilder AddConfman(
        this IConfigurationBuilder builder, string prefix, ConfmanClient client) =>
        builder.Add(new ConfmanSource(client, prefix, BelongsToHost(builder)));

    /// <summary>Adds the configs of the project to an IHostBuilder.</summary>
    public static IHostBuilder UseConfman(
        this IHostBuilder builder, Action<ConfmanOptions>? configure = null) =>
        builder.UseConfman("", configure);

    /// <summary>The same as AddConfman on the configuration, for an IHostBuilder.</summary>
    public static IHostBuilder UseConfman(
        this IHostBuilder builder, string prefix, Action<ConfmanOptions>? configure = null)
    {
        HostObserver.Install();
        return builder.ConfigureAppConfiguration((_, configuration) => configuration.Add(
            new ConfmanSource(FindClient(configuration, configure), prefix, awaitsHost: true)));
    }

    /// <summary>
    /// Adds <see cref="ConfmanClient"/> and <see cref="ConfmanFlags"/> to an application that loads
    /// no configs. The host's shutdown disposes of the client.
    /// </summary>
    public static IServiceCollection AddConfman(
        this IServiceCollection services, Action<ConfmanOptions>? configure = null)
    {
        if (configure is not null)
        {
            services.AddSingleton(provider => WithLogger(CreateClient(configure), provider));
        }
        Register(services, []);
        return services;
    }

    /// <summary>
    /// Adds the check "confman". It is degraded while a subscription has no server or a change is
    /// rejected, and unhealthy only when strict reads fail.
    /// </summary>
    public static IHealthChecksBuilder AddConfman(this IHealthChecksBuilder builder)
    {
        Register(builder.Services, []);
        return builder.Add(new("confman", provider =>
            new ConfmanHealthCheck(provider.GetRequiredService<ConfmanClient>()), null, null));
    }

    internal static void Register(IServiceCollection services, ConfmanSource[] sources)
    {
        services.AddOptions();
        services.TryAdd(s_defaultClient);
        if (sources.Length > 0)
        {
            services.AddSingleton(sources);
            if (!sources[0].Client.IsOwnedByHost
                && services.IndexOf(s_defaultClient) is >= 0 and var index)
            {
                // The container would dispose of a factory's result, but leaves an instance alone.
                services[index] = ServiceDescriptor.Singleton(sources[0].Client);
            }
            ReplaceDefault(services, typeof(OptionsFactory<>), typeof(ConsistentOptionsFactory<>));
        }
        if (sources.Any(source => source.Client.Settings.StrictReads))
        {
            ReplaceDefault(services, typeof(OptionsCache<>), typeof(StrictOptionsCache<>));
        }
        if (services.Any(service => service.ServiceType == typeof(HostLink)))
        {
            return;
        }
        services.AddSingleton(provider => new HostLink(services, provider));
        services.TryAddSingleton(provider =>
            provider.GetRequiredService<ConfmanClient>().GetFlagsAsync().GetAwaiter().GetResult());
        // The first hosted service stops last, so the others can use the client until their end.
        services.Insert(0, ServiceDescriptor.Singleton<IHostedService>(
            provider => provider.GetRequiredService<HostLink>().Attach()));
    }

    /// <summary>
    /// A host gives its configuration a file provider before the application gets it. An
    /// IHostBuilder also chains the host's own settings to it.
    /// </summary>
    private static bool BelongsToHost(IConfigurationBuilder builder) =>
        builder.Properties.ContainsKey("FileProvider") && builder is IConfigurationManager
            or { Sources: [ChainedConfigurationSource { ShouldDisposeConfiguration: true }, ..] };

    private static ConfmanClient FindClient(
        IConfigurationBuilder builder, Action<ConfmanOptions>? configure) =>
        configure is null && builder.Sources.OfType<ConfmanSource>().FirstOrDefault() is { } first
            ? first.Client : CreateClient(configure);

    private static ConfmanClient CreateClient(Action<ConfmanOptions>? configure)
    {
        var options = new ConfmanOptions();
        configure?.Invoke(options);
        return new(options) { IsOwnedByHost = true };
    }

    private static ConfmanClient WithLogger(ConfmanClient client, IServiceProvider provider)
    {
        client.UseLogger(provider.GetService<ILoggerFactory>());
        return client;
    }

    /// <summary>An application's own implementation of the service stays.</summary>
    private static void ReplaceDefault(IServiceCollection services, Type standard, Type own)
    {
        if (services.FirstOrDefault(service => service.ImplementationType == standard) is { } found)
        {
            services[services.IndexOf(found)] = new(found.ServiceType, own, found.Lifetime);
        }
    }
}
