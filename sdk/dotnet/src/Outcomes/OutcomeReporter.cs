using System.Text.Json;

namespace Confman;

/// <summary>Sends the counts of outcomes, and learns from the responses what is watched.</summary>
internal sealed class OutcomeReporter(ConfmanClient client, OutcomeCounts counts)
{
    private readonly string _process = Guid.NewGuid().ToString();
    private string? _report; // It is repeated unchanged until a server answers.
    private long _sequence;
    private long _intervalMs = 5000;

    public async Task RunAsync(CancellationToken closing)
    {
        using var limit = new CancellationTokenSource();
        await using var countdown =
            closing.Register(() => limit.CancelAfter(client.Settings.Timeout / 2));
        do
        {
            Collect();
            await SendAsync(limit.Token);
        }
        while (await Background.SleepAsync(
            TimeSpan.FromMilliseconds(_intervalMs * Random.Shared.Next(90, 111) / 100), closing));
        // The first of the last two reports may be a repeat, or bring the first watches.
        for (int i = 0; i < 2 && (Collect() || !counts.HasResponse); i++)
        {
            if (!await SendAsync(limit.Token))
            {
                counts.Warn("the last outcomes were not reported: no server is available");
                return;
            }
        }
    }

    /// <summary>Starts the next report unless one is unsent. False means no counts.</summary>
    private bool Collect()
    {
        if (_report is null && counts.Take() is [_, ..] taken)
        {
            _sequence++;
            _report = Json.Write(new { process = _process, sequence = _sequence, counts = taken });
        }
        return _report is not null;
    }

    /// <summary>False means that it must be repeated. Subscriptions report outages.</summary>
    private async Task<bool> SendAsync(CancellationToken cancel)
    {
        JsonElement? response = null;
        try
        {
            string query = Request.Query(("environment", client.Settings.Environment));
            response = await client.Transport.FailOverAsync(
                new("/v1/outcomes" + query, _report ?? "{}"), client.Settings.Timeout, cancel);
            _intervalMs = response.Value.Integer("interval_ms") ?? _intervalMs;
        }
        catch (ConfmanException e) when (e.Status is >= 400 and < 500 and not 429)
        {
            counts.Warn("the server refused the outcomes: " + e.Message);
        }
        catch (Exception e) when (e is ConfmanException or OperationCanceledException)
        {
            return false;
        }
        _report = null;
        counts.Adopt(response);
        return true;
    }
}
