using Microsoft.Extensions.Configuration;

namespace Confman;

/// <summary>
/// The configs below one prefix as a source of configuration. A ConfigurationManager builds its
/// providers again whenever its sources change, so the state is kept here.
/// </summary>
internal sealed class ConfmanSource : IConfigurationSource
{
    private readonly Lock _lock = new();
    private readonly List<Provider> _providers = [];
    private readonly Lazy<bool> _start;
    private volatile ConfigSet _published = new("");
    private volatile HostLink? _host;

    public ConfmanSource(ConfmanClient client, string prefix, bool awaitsHost)
    {
        Client = client;
        Feed = client.Follow(prefix, Apply, awaitsHost);
        _start = new(() =>
        {
            Task.Run(() => ConfmanClient.StartAsync(Feed, default)).GetAwaiter().GetResult();
            return true;
        });
    }

    public ConfmanClient Client { get; }

    public ConfigFeed Feed { get; }

    public ConfigSet Published => _published;

    public static IEnumerable<ConfmanSource> FindIn(IConfiguration? configuration) =>
        ((configuration as IConfigurationRoot)?.Providers ?? []).SelectMany(provider =>
            provider switch
            {
                Provider own => [own.Source],
                ChainedConfigurationProvider chained => FindIn(chained.Configuration),
                _ => [],
            }).Distinct();

    public IConfigurationProvider Build(IConfigurationBuilder builder)
    {
        lock (_lock)
        {
            _providers.Add(new Provider(this));
            return _providers[^1];
        }
    }

    public void Attach(HostLink host) => _host = host;

    /// <summary>Ends the subscription. A host's client ends with its last one.</summary>
    public async Task CloseAsync()
    {
        await Feed.DisposeAsync().ConfigureAwait(false);
        if (Client.IsOwnedByHost && Client.Parts<ConfigFeed>().Length == 0)
        {
            await Client.DisposeAsync().ConfigureAwait(false);
        }
    }

    private void Apply(ConfigSet next)
    {
        var host = _host;
        // The sources of a host take turns, so that each is validated against the others' values.
        lock (host?.Turn ?? _lock)
        {
            host?.Validate(this, next);
            var previous = _published;
            if (next.HasValuesOf(previous))
            {
                return;
            }
            try
            {
                Publish(next);
            }
            catch
            {
                try
                {
                    Publish(previous);
                }
                catch (AggregateException)
                {
                    // The first failure is the one to report.
                }
                throw;
            }
        }
    }

    private void Publish(ConfigSet configs)
    {
        _published = configs;
        Provider[] providers;
        lock (_lock)
        {
            providers = [.. _providers];
        }
        Array.ForEach(providers, provider => provider.RaiseReload());
    }

    private void Release(Provider provider)
    {
        lock (_lock)
        {
            if (!_providers.Remove(provider) || _providers.Count > 0)
            {
                return;
            }
        }
        CloseAsync().GetAwaiter().GetResult();
    }

    private sealed class Provider(ConfmanSource source) : ConfigurationProvider, IDisposable
    {
        public ConfmanSource Source => source;

        public override void Load() => _ = source._start.Value;

        public override bool TryGet(string key, out string? value)
        {
            if (base.TryGet(key, out value))
            {
                return true; // The application has set it, which affects only this process.
            }
            bool isFound = Reading.ConfigsOf(source).TryGet(key, out value);
            if (isFound)
            {
                Reading.NoteUse(source);
            }
            return isFound;
        }

        public override IEnumerable<string> GetChildKeys(
            IEnumerable<string> earlierKeys, string? parentPath) =>
            Reading.ConfigsOf(source).GetChildKeys(
                Data.Count == 0 ? earlierKeys : base.GetChildKeys(earlierKeys, parentPath),
                parentPath);

        public void RaiseReload()
        {
            // IConfiguration sets a value in all providers. As with files, a reload forgets it.
            Data = new Dictionary<string, string?>(StringComparer.OrdinalIgnoreCase);
            OnReload();
        }

        public void Dispose() => source.Release(this);

        public override string ToString() => "confman: " + source.Feed.Subject;
    }
}
