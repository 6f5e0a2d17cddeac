using System.Buffers.Text;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>A token from a file or a callback, which is asked again before it expires.</summary>
internal sealed class RenewedToken(
    string? first, Func<CancellationToken, ValueTask<string>> source, TimeProvider clock)
    : Credentials(first)
{
    private static readonly TimeSpan s_shortest = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan s_longestRetry = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan s_withoutExpiry = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan s_longestCall = TimeSpan.FromMinutes(1);

    private readonly Lock _lock = new();
    private DateTimeOffset _nextAsk;
    private DateTimeOffset? _expiry;
    private Task<ConfmanException?>? _asking;

    public override TimeSpan? UntilRenewal
    {
        get
        {
            lock (_lock)
            {
                return _nextAsk - clock.GetUtcNow();
            }
        }
    }

    public override async ValueTask<string?> GetHeaderAsync(CancellationToken cancel)
    {
        if (UntilRenewal <= TimeSpan.Zero)
        {
            // A source that hangs or fails must not hold up requests while the old token is valid.
            var asking = AskOnceAsync();
            await Task.WhenAny(asking, Task.Delay(IsValid() ? s_shortest : s_longestCall, cancel));
            if (!IsValid() && await asking.WaitAsync(cancel) is { } failure)
            {
                throw failure;
            }
        }
        return "Bearer " + Token;
    }

    public override async ValueTask<bool> RefreshAsync(string? refused, CancellationToken cancel)
    {
        if (refused == "Bearer " + Token)
        {
            await AskOnceAsync().WaitAsync(cancel);
        }
        return refused != "Bearer " + Token;
    }

    /// <summary>The unverified claims of a JWT, or null for any other token.</summary>
    public static JsonElement? ReadClaims(string token)
    {
        try
        {
            return token.Split('.') is [_, var claims, _]
                ? Json.Parse(Encoding.UTF8.GetString(Base64Url.DecodeFromChars(claims))) : null;
        }
        catch (Exception e) when (e is FormatException or JsonException)
        {
            return null;
        }
    }

    private static DateTimeOffset? ReadExpiry(string token)
    {
        try
        {
            return ReadClaims(token)?.Field("exp") is { ValueKind: JsonValueKind.Number } seconds
                ? DateTimeOffset.UnixEpoch.AddSeconds(seconds.GetDouble()) : null;
        }
        catch (Exception e) when (e is FormatException or ArgumentException)
        {
            return null;
        }
    }

    private bool IsValid()
    {
        lock (_lock)
        {
            return Token is not null && !(_expiry <= clock.GetUtcNow());
        }
    }

    /// <summary>Concurrent callers share one call of the source.</summary>
    private Task<ConfmanException?> AskOnceAsync()
    {
        lock (_lock)
        {
            return _asking ??= Task.Run(AskAsync);
        }
    }

    private async Task<ConfmanException?> AskAsync()
    {
        string? token = null;
        ConfmanException? failure = null;
        try
        {
            using var limit = new CancellationTokenSource(s_longestCall);
            token = await source(limit.Token).AsTask().WaitAsync(limit.Token);
        }
        catch (Exception e)
        {
            failure = new ConfmanUnavailableException($"cannot get a token: {e.Message}", e);
        }
        lock (_lock)
        {
            _asking = null;
            bool isNew = token is not null && (token != Token || _nextAsk == default);
            if (isNew)
            {
                (Token, _expiry) = (token, ReadExpiry(token!));
            }
            var now = clock.GetUtcNow();
            var wait = _expiry is { } expiry ? (expiry - now) / 2 : s_withoutExpiry;
            if (failure is not null || (!isNew && _expiry is not null))
            {
                wait = Background.Min(wait / 2, s_longestRetry);
            }
            _nextAsk = failure is not null && !IsValid() ? now
                : now + (wait > s_shortest ? wait : s_shortest);
        }
        return failure;
    }
}
