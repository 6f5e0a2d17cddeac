using System.Text.Json;

namespace Confman;

/// <summary>The holder of a lock, or the winner of an election.</summary>
/// <param name="Value">What it has announced; by default its host and process ID.</param>
/// <param name="Token">Its fencing token.</param>
public sealed record Leader(string Value, long Token);

/// <summary>A series of requests for one lock. It stays at a member until that fails.</summary>
internal sealed class LockCalls(ConfmanClient client, string name)
{
    private static readonly TimeSpan s_observerWait = TimeSpan.FromSeconds(30);

    private int _index = client.Transport.Preferred;
    private int _failures;

    /// <summary>True if the last request has failed.</summary>
    public bool IsFailing => _failures > 0;

    /// <summary>True if the last request to each member has failed.</summary>
    public bool HasTriedAll => _failures >= client.Transport.Endpoints.Length;

    public static bool IsTemporary(ConfmanException e) =>
        e.Code != "level" && e is ConfmanUnavailableException or { Status: 408 or 507 };

    public static Task PauseAsync(CancellationToken cancel) =>
        Task.Delay(Random.Shared.Next(50, 150), cancel);

    public Task<JsonElement> PostAsync(
        string action, object body, TimeSpan limit, CancellationToken cancel) =>
        SendAsync(new(PathOf(":" + action, null), Json.Write(body)), "held", limit, cancel);

    public async Task<Leader?> GetLeaderAsync(CancellationToken cancel) =>
        LeaderIn(await client.Transport.CallAsync(new(PathOf("", null)) { Slot = 0 }, cancel));

    /// <summary>Waits for a holder with another token, where 0 stands for none.</summary>
    public async Task<Leader?> AwaitOtherLeaderAsync(long? token, CancellationToken cancel)
    {
        var request = new Request(PathOf("", token));
        var limit = client.Settings.Timeout + (token is null ? default : s_observerWait);
        while (true)
        {
            try
            {
                var leader = LeaderIn(await SendAsync(request, "holder", limit, cancel));
                if ((leader?.Token ?? 0) != token)
                {
                    return leader;
                }
            }
            catch (ConfmanException e) when (IsTemporary(e))
            {
                cancel.ThrowIfCancellationRequested();
                if (_failures == client.Transport.Endpoints.Length)
                {
                    client.Report(e.Reworded($"cannot follow the leader of {name}: {e.Message}"));
                }
                await PauseAsync(cancel);
            }
        }
    }

    private static Leader? LeaderIn(JsonElement answer) =>
        answer.Field("holder") is { ValueKind: JsonValueKind.Object } holder
            ? new(holder.Text("value") ?? "", holder.Integer("token") ?? 0) : null;

    private string PathOf(string suffix, long? token) =>
        "/v1/locks/" + Uri.EscapeDataString(name) + suffix + Request.Query(
            ("environment", client.Settings.Environment), ("project", client.Settings.Project),
            ("token", token), ("wait_ms", token is null ? null : s_observerWait.TotalMilliseconds));

    private async Task<JsonElement> SendAsync(
        Request request, string expected, TimeSpan limit, CancellationToken cancel)
    {
        var transport = client.Transport;
        try
        {
            var (_, answer) = await transport.ExchangeAsync(
                transport.Endpoints[_index], request with { Slot = 0 }, limit, cancel);
            _failures = answer.Field(expected) is not null ? 0
                : throw Transport.Unavailable(new JsonException());
            return answer;
        }
        catch (ConfmanException e) when (IsTemporary(e))
        {
            transport.Avoid(_index);
            (_index, _failures) = ((_index + 1) % transport.Endpoints.Length, _failures + 1);
            throw;
        }
    }
}
