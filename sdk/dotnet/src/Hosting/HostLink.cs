using System.Collections.Concurrent;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace Confman;

/// <summary>Tries each change of configs on all the options that a host has registered.</summary>
internal sealed class HostLink(IServiceCollection registered, IServiceProvider services)
    : IHostedService
{
    private readonly ConcurrentDictionary<(Type, string), ConfmanSource[]> _sourcesOf = new();
    private Trial[]? _trials;
    private ConfmanSource[] _sources = [];
    private ConfmanClient? _injected;
    private volatile bool _isStarting;

    public Lock Turn { get; } = new();

    /// <summary>Validates and acknowledges the first configs. Later calls do nothing.</summary>
    public HostLink Attach()
    {
        if (_trials is not null)
        {
            return this;
        }
        _trials = [.. registered.Select(descriptor => descriptor.ServiceType)
            .Where(type => type.IsConstructedGenericType && type.GetGenericTypeDefinition() is var t
                && (t == typeof(IOptionsChangeTokenSource<>) || t == typeof(IValidateOptions<>)))
            .Select(type => type.GenericTypeArguments[0]).Distinct()
            .Select(type => Activator.CreateInstance(typeof(Trial<>).MakeGenericType(type)))
            .Cast<Trial>()];
        _sources = [.. ConfmanSource.FindIn(services.GetService<IConfiguration>())];
        _isStarting = true;
        foreach (var source in _sources)
        {
            source.Client.UseLogger(services.GetService<ILoggerFactory>());
            source.Attach(this);
            try
            {
                Task.Run(source.Feed.ReleaseAsync).GetAwaiter().GetResult();
            }
            catch (ConfmanException)
            {
                // The application gets no host that it could dispose of.
                StopAsync(default).GetAwaiter().GetResult();
                throw;
            }
        }
        _isStarting = false;
        return this;
    }

    /// <summary>Throws if the configs make any options invalid.</summary>
    public void Validate(ConfmanSource source, ConfigSet candidate)
    {
        var scope = services.CreateAsyncScope();
        try
        {
            var failures = new List<Exception>();
            foreach (var (type, name, create) in
                _trials!.SelectMany(trial => trial.Prepare(scope.ServiceProvider)).ToArray())
            {
                using var reading = new Reading(source, candidate);
                try
                {
                    StrictBinding.Run(candidate, create);
                    _sourcesOf[(type, name)] = [.. reading.Used];
                }
                catch (Exception e)
                {
                    // At the start, the fault may lie with a source whose turn is still to come.
                    bool isOfOthers = _isStarting && reading.Used.Count > 0
                        && !reading.Used.Contains(source);
                    if (reading.HasLooked && !isOfOthers)
                    {
                        failures.Add(e);
                    }
                }
            }
            if (failures.Count > 0)
            {
                throw new AggregateException(failures);
            }
        }
        finally
        {
            scope.DisposeAsync().AsTask().GetAwaiter().GetResult();
        }
    }

    public void ThrowIfStale(Type type, string name)
    {
        foreach (var source in _sourcesOf.GetValueOrDefault((type, name)) ?? [])
        {
            source.Feed.ThrowIfStale();
        }
    }

    public Task StartAsync(CancellationToken cancellationToken)
    {
        _injected = services.GetRequiredService<ConfmanClient>();
        return Task.CompletedTask;
    }

    public Task StopAsync(CancellationToken cancellationToken) =>
        Task.WhenAll(_sources.Select(source => source.CloseAsync()).Append(
            _injected is { IsOwnedByHost: true } own ? own.DisposeAsync().AsTask()
            : Task.CompletedTask));

    private abstract class Trial
    {
        /// <summary>Returns a way to create each named instance of one type of options.</summary>
        public abstract IEnumerable<(Type, string, Func<object>)> Prepare(IServiceProvider scope);
    }

    private sealed class Trial<T> : Trial where T : class
    {
        public override IEnumerable<(Type, string, Func<object>)> Prepare(IServiceProvider scope)
        {
            var factory = scope.GetRequiredService<IOptionsFactory<T>>();
            Func<string, T> create = factory is ConsistentOptionsFactory<T> own
                ? own.Create : factory.Create;
            // The classes behind Configure and Validate share no interface that has their name.
            var names = scope.GetServices<IOptionsChangeTokenSource<T>>()
                .Select(source => source.Name)
                .Concat(scope.GetServices<IConfigureOptions<T>>().Select(setup =>
                    setup.GetType().GetProperty("Name")?.GetValue(setup) as string));
            return names.Select(name => name ?? Options.DefaultName).Distinct()
                .Select(name => (typeof(T), name, (Func<object>)(() => create(name))));
        }
    }
}
