using System.Net.Security;
using System.Net.Sockets;

namespace Confman;

/// <summary>The address of one member, and the connections to it.</summary>
internal sealed class Endpoint : IDisposable
{
    private readonly Lock _lock = new();
    private readonly Settings _settings;
    private readonly string _origin;
    private readonly string? _socketPath;
    private HttpMessageInvoker? _invoker;
    private SslClientAuthenticationOptions? _tls;

    public Endpoint(string name, Settings settings, HttpMessageHandler? handler)
    {
        (Name, _settings) = (name, settings);
        _invoker = handler is null ? null : new HttpMessageInvoker(handler, disposeHandler: false);
        string address = name;
        if (name.Split(':', 2) is ["unix", { Length: > 0 } path])
        {
            (_socketPath, address) = (path, "localhost");
        }
        if (!address.Contains("://"))
        {
            bool hasPort = address.LastIndexOf(':') > address.LastIndexOf(']');
            address = (settings.Tls is null ? "http://" : "https://") + address.TrimEnd('/')
                + (hasPort ? "" : ":2379");
        }
        if (!Uri.TryCreate(address, UriKind.Absolute, out var uri) || uri is not
            { Scheme: "http" or "https", UserInfo: "", PathAndQuery: "/", Fragment: "" })
        {
            // The text is not quoted, because it may contain a password.
            throw new ConfmanException("an endpoint (CONFMAN_ENDPOINT) must be HOST:PORT, "
                + "http://HOST:PORT, https://HOST:PORT or unix:PATH");
        }
        if (uri.Scheme == "http" && settings.Tls is not null)
        {
            throw new ConfmanException(
                $"endpoint {name} conflicts with the TLS options; use https://");
        }
        _origin = uri.GetLeftPart(UriPartial.Authority);
    }

    public string Name { get; }

    /// <summary>The path is sent as it is, because ".." is a valid name of a config.</summary>
    public Uri Locate(string path) => new(_origin + path,
        new UriCreationOptions { DangerousDisablePathAndQueryCanonicalization = true });

    public Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancel)
    {
        var tls = _settings.Tls?.Current();
        HttpMessageInvoker invoker;
        lock (_lock)
        {
            if (_invoker is null || tls != _tls)
            {
                // The previous handler may still carry streams. Its idle connections time out.
                (_invoker, _tls) = (new HttpMessageInvoker(CreateHandler(tls)), tls);
            }
            invoker = _invoker;
        }
        return invoker.SendAsync(request, cancel);
    }

    public void Dispose() => _invoker?.Dispose();

    private SocketsHttpHandler CreateHandler(SslClientAuthenticationOptions? tls) => new()
    {
        // Credentials go only to the configured endpoints.
        UseProxy = false,
        AllowAutoRedirect = false,
        UseCookies = false,
        ConnectTimeout = _settings.Timeout,
        PooledConnectionIdleTimeout = TimeSpan.FromSeconds(30),
        MaxResponseDrainSize = 0,
        SslOptions = tls ?? new(),
        ConnectCallback = _socketPath is null ? null : ConnectToSocketAsync,
    };

    private async ValueTask<Stream> ConnectToSocketAsync(
        SocketsHttpConnectionContext context, CancellationToken cancel)
    {
        var socket = new Socket(AddressFamily.Unix, SocketType.Stream, ProtocolType.Unspecified);
        try
        {
            await socket.ConnectAsync(new UnixDomainSocketEndPoint(_socketPath!), cancel);
            return new NetworkStream(socket, ownsSocket: true);
        }
        catch
        {
            socket.Dispose();
            throw;
        }
    }
}
