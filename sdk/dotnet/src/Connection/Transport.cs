using System.Diagnostics;
using System.Net;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>A GET, or a POST if it has a body.</summary>
internal sealed record Request(string Path, string? Body = null)
{
    /// <summary>See <see cref="Settings.Identity"/>. With 0, the client is not named.</summary>
    public int Slot { get; init; } = 1;

    /// <summary>True if it must not be repeated once a member may have applied it.</summary>
    public bool IsWrite { get; init; }

    /// <summary>Whether the body of the last attempt has begun to leave the process.</summary>
    public bool WasSent { get; set; }

    /// <summary>The Authorization header of the last attempt.</summary>
    public string? Authorization { get; set; }

    /// <summary>Builds a query string of the parameters that have a value.</summary>
    public static string Query(params (string Name, object? Value)[] parameters) =>
        string.Concat(parameters.Where(p => p.Value is not null).Select((p, i) =>
            (i == 0 ? "?" : "&") + p.Name + "="
            + Uri.EscapeDataString(FormattableString.Invariant($"{p.Value}"))));

    public override string ToString() => Path;
}

/// <summary>Sends authenticated requests to the cluster, with failover and retries.</summary>
internal sealed class Transport(Settings settings, HttpMessageHandler? handler) : IDisposable
{
    private int _preferred = Random.Shared.Next(settings.Endpoints.Length);

    public Endpoint[] Endpoints { get; } =
        [.. settings.Endpoints.Select(name => new Endpoint(name, settings, handler))];

    /// <summary>The index of the endpoint to try first.</summary>
    public int Preferred
    {
        get => Volatile.Read(ref _preferred);
        set => Volatile.Write(ref _preferred, value);
    }

    /// <summary>Makes the next request start after an endpoint that has failed.</summary>
    public void Avoid(int index) =>
        Interlocked.CompareExchange(ref _preferred, (index + 1) % Endpoints.Length, index);

    public static bool IsNetworkError(Exception e) =>
        e is HttpRequestException or IOException or JsonException or ObjectDisposedException;

    public static ConfmanUnavailableException Unavailable(Exception e) => new(
        e is JsonException ? "the response is not from a confman server"
            : e.GetBaseException().Message, e);

    public static ConfmanUnavailableException Silence(TimeSpan limit) =>
        new(FormattableString.Invariant($"no response for {limit.TotalSeconds:0.###} s"));

    /// <summary>Returns a member's successful response, whose body is still unread.</summary>
    public async Task<HttpResponseMessage> OpenAsync(
        Endpoint endpoint, Request request, CancellationToken cancel)
    {
        var credentials = settings.Credentials;
        for (bool isRetry = false; ; isRetry = true)
        {
            request.WasSent = false;
            string? header = request.Authorization = await credentials.GetHeaderAsync(cancel);
            HttpResponseMessage response;
            try
            {
                response = await endpoint.SendAsync(ToMessage(endpoint, request), cancel);
            }
            catch (Exception e)
            {
                credentials.Record(header, Unavailable(e));
                throw;
            }
            var failure = response.IsSuccessStatusCode ? null
                : await ReadFailureAsync(response, cancel);
            credentials.Record(header, failure);
            if (failure is null)
            {
                return response;
            }
            request.WasSent &= failure.Status != 401;
            if (failure.Status != 401 || isRetry || !await credentials.RefreshAsync(header, cancel))
            {
                throw failure.Status == 401 && settings.NeedsLogin
                    ? failure.Reworded(Login.Missing) : failure;
            }
        }
    }

    /// <summary>Asks one member, for up to <paramref name="limit"/>.</summary>
    public async Task<(HttpStatusCode Status, JsonElement Body)> ExchangeAsync(
        Endpoint endpoint, Request request, TimeSpan limit, CancellationToken cancel)
    {
        using var limited = Background.Limit(limit, cancel);
        try
        {
            using var response = await OpenAsync(endpoint, request, limited.Token);
            string text = await response.Content.ReadAsStringAsync(limited.Token);
            return (response.StatusCode, text.Length == 0 ? default : Json.Parse(text));
        }
        catch (OperationCanceledException) when (!cancel.IsCancellationRequested)
        {
            throw Silence(limit);
        }
        catch (Exception e) when (IsNetworkError(e))
        {
            throw Unavailable(e);
        }
    }

    /// <summary>Tries each endpoint once, until one is able to answer.</summary>
    public async Task<JsonElement> FailOverAsync(
        Request request, TimeSpan limit, CancellationToken cancel)
    {
        for (int tried = 1, index = Preferred; ; tried++, index = (index + 1) % Endpoints.Length)
        {
            try
            {
                return (await ExchangeAsync(Endpoints[index], request, limit, cancel)).Body;
            }
            catch (OperationCanceledException)
            {
                Avoid(index); // Otherwise callers with short deadlines would never move on.
                throw;
            }
            catch (ConfmanUnavailableException e) when (e.Status != 429)
            {
                Avoid(index);
                if (MayHaveBeenApplied(request, e))
                {
                    throw new ConfmanUnknownOutcomeException(
                        $"{Endpoints[index].Name}: {e.Message}; the write may have been applied, "
                        + "so read the config before you repeat it", e);
                }
                if (tried == Endpoints.Length)
                {
                    throw e.Reworded(
                        $"no server is available: {Endpoints[index].Name}: {e.Message}");
                }
            }
        }
    }

    /// <summary>Asks any member, and retries while the cluster is unavailable.</summary>
    public async Task<JsonElement> CallAsync(
        Request request, CancellationToken cancel, TimeSpan? timeout = null)
    {
        var limit = timeout ?? settings.Timeout;
        long start = Stopwatch.GetTimestamp();
        for (int failures = 1; ; failures++)
        {
            try
            {
                return await FailOverAsync(request, limit, cancel);
            }
            catch (ConfmanUnavailableException e)
            {
                var wait = e.RetryAfter + Background.Backoff(failures);
                if (Stopwatch.GetElapsedTime(start) + wait > limit)
                {
                    throw;
                }
                await Task.Delay(wait, cancel);
            }
        }
    }

    public void Dispose() => Array.ForEach(Endpoints, endpoint => endpoint.Dispose());

    private static bool MayHaveBeenApplied(Request request, ConfmanException failure) =>
        request.IsWrite && request.WasSent
        && failure is not { Status: 503, Code: not (null or "stopped") };

    private static async Task<ConfmanException> ReadFailureAsync(
        HttpResponseMessage response, CancellationToken cancel)
    {
        using (response)
        {
            JsonElement problem = default;
            try
            {
                problem = Json.Parse(await response.Content.ReadAsStringAsync(cancel));
            }
            catch (Exception e) when (IsNetworkError(e))
            {
                // A load balancer may answer with something else. The status is enough.
            }
            int status = (int)response.StatusCode;
            string? code = problem.Text("code") ?? problem.Text("errorCode");
            string message = problem.Text("errorDetails") ?? (problem.Text("detail")
                ?? response.ReasonPhrase) + $" ({$"{status} {code}".Trim()})";
            var after = response.Headers.RetryAfter;
            return ConfmanException.FromServer(status, code, message, Background.Min(
                after?.Delta ?? after?.Date - DateTimeOffset.UtcNow ?? default,
                TimeSpan.FromHours(1)));
        }
    }

    private HttpRequestMessage ToMessage(Endpoint endpoint, Request request)
    {
        var message = new HttpRequestMessage(
            request.Body is null ? HttpMethod.Get : HttpMethod.Post, endpoint.Locate(request.Path));
        if (request.Body is not null)
        {
            message.Content = new Body(request);
            message.Content.Headers.ContentType = new("application/json");
        }
        if (request.Authorization is not null)
        {
            message.Headers.TryAddWithoutValidation("Authorization", request.Authorization);
        }
        if (settings.Project is not null)
        {
            message.Headers.Add("X-Confman-Project", settings.Project);
            if (settings.Environment is { } environment)
            {
                message.Headers.Add("X-Confman-Environment", Uri.EscapeDataString(environment));
            }
        }
        if (request.Slot > 0)
        {
            message.Headers.Add("X-Confman-Client", settings.Identity(request.Slot));
            message.Headers.Add("X-Confman-Acks", "applied");
        }
        return message;
    }

    /// <summary>Notes when it is sent, which tells a failed connect from a lost answer.</summary>
    private sealed class Body(Request request) : HttpContent
    {
        private readonly byte[] _bytes = Encoding.UTF8.GetBytes(request.Body!);

        protected override Task SerializeToStreamAsync(Stream stream, TransportContext? context) =>
            SerializeToStreamAsync(stream, context, default);

        protected override Task SerializeToStreamAsync(
            Stream stream, TransportContext? context, CancellationToken cancellationToken)
        {
            request.WasSent = true;
            return stream.WriteAsync(_bytes, cancellationToken).AsTask();
        }

        protected override bool TryComputeLength(out long length)
        {
            length = _bytes.Length;
            return true;
        }
    }
}
