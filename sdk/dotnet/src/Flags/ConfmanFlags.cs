using System.Collections.Concurrent;
using System.Collections.ObjectModel;
using System.Text.Json;

namespace Confman;

/// <summary>
/// Feature flags, evaluated in the process. A context has the field "targetingKey" and any others.
/// No method throws for want of a server. A rare rule that only the server can evaluate costs a
/// request, for which the synchronous methods block. A name may leave out the client's project;
/// results and events have the full name.
/// </summary>
public sealed class ConfmanFlags
{
    private const int MostWarnings = 1000;

    private readonly ConcurrentDictionary<(string Flag, string? Code), bool> _warned = new();
    private readonly ConfmanClient _client;
    private int _warnings;

    internal ConfmanFlags(ConfmanClient client)
    {
        _client = client;
        Feed = new(client, names => client.Notify(this, Changed, names, "flags"));
    }

    /// <summary>Raised with the names of the flags that were added, changed or deleted.</summary>
    public event EventHandler<IReadOnlyList<string>>? Changed;

    /// <summary>Raised for each evaluation, before it returns. Use it for analytics.</summary>
    public event EventHandler<FlagEvaluation>? Evaluated;

    internal FlagFeed Feed { get; }

    /// <summary>Returns the value of a boolean flag, or the default.</summary>
    public bool IsEnabled(string name, FlagContext? context = null, bool defaultValue = false) =>
        GetValue(name, defaultValue, context);

    /// <inheritdoc cref="IsEnabled"/>
    public ValueTask<bool> IsEnabledAsync(string name, FlagContext? context = null,
        bool defaultValue = false, CancellationToken cancellationToken = default) =>
        GetValueAsync(name, defaultValue, context, cancellationToken);

    /// <summary>Returns a flag's value if it has one that fits the type, or the default.</summary>
    public T GetValue<T>(string name, T defaultValue, FlagContext? context = null)
    {
        context ??= ReadOnlyDictionary<string, object?>.Empty;
        return Convert(Resolve(Feed.FullName(name), context), context, defaultValue);
    }

    /// <inheritdoc cref="GetValue"/>
    public async ValueTask<T> GetValueAsync<T>(string name, T defaultValue,
        FlagContext? context = null, CancellationToken cancellationToken = default)
    {
        context ??= ReadOnlyDictionary<string, object?>.Empty;
        name = Feed.FullName(name);
        return Convert(ResolveLocally(name, context)
            ?? await AskAsync(name, context, cancellationToken).ConfigureAwait(false),
            context, defaultValue);
    }

    /// <summary>Returns the whole result, with its reason or error.</summary>
    public FlagResult Evaluate(string name, FlagContext? context = null)
    {
        context ??= ReadOnlyDictionary<string, object?>.Empty;
        return Announce(Resolve(Feed.FullName(name), context), context);
    }

    /// <inheritdoc cref="Evaluate"/>
    public async ValueTask<FlagResult> EvaluateAsync(
        string name, FlagContext? context = null, CancellationToken cancellationToken = default)
    {
        context ??= ReadOnlyDictionary<string, object?>.Empty;
        name = Feed.FullName(name);
        return Announce(ResolveLocally(name, context)
            ?? await AskAsync(name, context, cancellationToken).ConfigureAwait(false), context);
    }

    /// <summary>
    /// Counts a user's outcome, such as 1 for a failed checkout and 0 for a good one, for the
    /// rollouts of flags and configs. Otherwise it is like <see cref="ConfmanClient.Track"/>.
    /// </summary>
    public void Track(string metric, FlagContext context, double value) =>
        _client.Outcomes.Track(metric, context ?? ReadOnlyDictionary<string, object?>.Empty, value);

    private FlagResult Announce(FlagResult result, FlagContext context)
    {
        if (Evaluated is { } listeners)
        {
            _client.Notify(this, listeners, new(result, context), "flag evaluations");
        }
        return result;
    }

    private T Convert<T>(FlagResult result, FlagContext context, T value)
    {
        if (result.Value is { ValueKind: JsonValueKind.True or JsonValueKind.False } truth
            && typeof(T) == typeof(bool))
        {
            value = (T)(object)truth.GetBoolean();
        }
        else if (result.Value is { } json)
        {
            try
            {
                value = json.Deserialize<T>(Json.Application) ?? value;
            }
            catch (JsonException)
            {
                result = FlagResult.Failed(result.Flag, result.Source, "TYPE_MISMATCH",
                    $"the value of flag {result.Flag} does not fit the type {typeof(T).Name}");
                WarnOnce(result);
            }
        }
        Announce(result, context);
        return value;
    }

    private FlagResult Resolve(string name, FlagContext context) =>
        ResolveLocally(name, context) ?? AskAsync(name, context, default).GetAwaiter().GetResult();

    /// <summary>Returns null if the server must be asked.</summary>
    private FlagResult? ResolveLocally(string name, FlagContext context)
    {
        if (Feed.Set is not { } set)
        {
            return Feed.IsRemote || Feed.Set is not null ? null
                : FlagResult.Failed(name, FlagSource.Local, "PROVIDER_NOT_READY",
                    "no server has sent the flags yet");
        }
        if (set.Flags[name] is { } flag)
        {
            return set.TryEvaluate(flag, context);
        }
        var result = FlagResult.Failed(name, FlagSource.Local, "FLAG_NOT_FOUND",
            $"flag {name} does not exist in {Feed.Environment}, or may not be read");
        WarnOnce(result);
        return result;
    }

    private void WarnOnce(FlagResult result)
    {
        if (_warnings < MostWarnings && _warned.TryAdd((result.Flag, result.ErrorCode), true))
        {
            Interlocked.Increment(ref _warnings);
            _client.Report(new ConfmanException(result.ErrorMessage!) { Code = result.ErrorCode });
        }
    }

    private Task<FlagResult> AskAsync(string name, FlagContext context, CancellationToken cancel)
    {
        JsonElement json;
        try
        {
            json = Json.From(context);
        }
        catch (Exception e) when (e is JsonException or ArgumentException
            or NotSupportedException or InvalidOperationException)
        {
            return Task.FromResult(FlagResult.Failed(name, FlagSource.Local, "INVALID_CONTEXT",
                $"the context cannot be written as JSON: {e.Message}"));
        }
        return Feed.IsUnreachable ? Task.FromResult(Recall(name, json, "no server is available"))
            : Task.Run(() => AskServerAsync(name, json, cancel), cancel);
    }

    private async Task<FlagResult> AskServerAsync(
        string name, JsonElement context, CancellationToken cancel)
    {
        var settings = _client.Settings;
        var request = new Request("/ofrep/v1/evaluate/flags/" + Uri.EscapeDataString(name)
            + Request.Query(("environment", settings.Environment)), Json.Write(new { context }));
        var asked = Feed.Set?.Flags[name];
        JsonElement answer;
        try
        {
            answer = await _client.Transport.FailOverAsync(request, settings.Timeout, cancel);
        }
        catch (ConfmanUnavailableException e)
        {
            if (e.Status == 0)
            {
                Feed.CheckConnection();
            }
            return Recall(name, context, e.Message);
        }
        catch (ConfmanException e)
            when (e.Status is 400 or 404 && e.Code is [>= 'A' and <= 'Z', ..])
        {
            answer = Json.From(new { errorCode = e.Code, errorDetails = e.Message });
        }
        catch (ConfmanException e)
        {
            var refusal = FlagResult.Failed(
                name, FlagSource.Server, "GENERAL", $"cannot evaluate flag {name}: {e.Message}");
            WarnOnce(refusal);
            return refusal;
        }
        if (asked == Feed.Set?.Flags[name]) // Otherwise it may be outdated.
        {
            Feed.Keep(new(name, KeptResults.Digest(context), answer));
        }
        return FlagResult.From(name, answer, FlagSource.Server);
    }

    private FlagResult Recall(string name, JsonElement context, string cause)
    {
        if (Feed.Kept.Find(name, KeptResults.Digest(context)) is not { } kept)
        {
            return FlagResult.Failed(name, FlagSource.Local, "GENERAL", cause);
        }
        Interlocked.Increment(ref Feed.CountOf(name).Value);
        return FlagResult.From(name, kept.Result, FlagSource.Cache);
    }
}
