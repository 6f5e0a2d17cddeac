using Confman.Testing;

namespace Confman.Tests;

internal static class LockTests
{
    public static async Task LostIsCancelledByALossAndByARelease()
    {
        await using var fake = new FakeConfman();
        var first = await fake.Client.LockAsync("job");
        Equal((first.Token, first.IsHeld), (1, true));
        Equal(await fake.Client.TryLockAsync("job"), null);
        var waiting = fake.Client.LockAsync("job");
        await first.DisposeAsync();
        Equal((first.IsHeld, first.Lost.IsCancellationRequested), (false, true));
        Equal(fake.Errors.Count, 0);

        var second = await waiting;
        second.Lost.Register(() => second.DisposeAsync().AsTask().Wait());
        fake.LoseLock("job");
        Equal((second.IsHeld, second.Lost.IsCancellationRequested), (false, true));
        await Until(() => fake.Errors.Count > 0); // The signal comes before the report.
        Has(fake.Errors.Single().Message, "lock job is lost");
    }

    public static async Task ACancelledWaitLeavesTheQueue()
    {
        await using var fake = new FakeConfman();
        await using (await fake.Client.LockAsync("job"))
        {
            await Throws<OperationCanceledException>(
                () => fake.Client.LockAsync("job", cancellationToken: new(canceled: true)));
        }
        Equal(await fake.Client.GetLeaderAsync("job"), null);
    }

    public static async Task TheClockEndsALockBeforeAnyTimer()
    {
        using var server = new ScriptedServer();
        await using var client = server.Connect();
        var held = await client.LockAsync("job", TimeSpan.FromSeconds(1000));
        server.Clock.Advance(899);
        Equal(held.IsHeld, true);
        server.Clock.Advance(901);
        Equal(held.IsHeld, false);
    }

    public static async Task AClusterThatIsTooOldIsNotAskedAgain()
    {
        using var server = new ScriptedServer();
        server.Script = _ => (503, new { code = "level", detail = "upgrade first" });
        await using var client = server.Connect();
        await Throws<ConfmanException>(() => client.LockAsync("job"), "upgrade first");
    }

    public static async Task AnObserverFollowsAnElectionAndDisposalEndsEverything()
    {
        var fake = new FakeConfman();
        await using var seen = fake.Client.ObserveLeaderAsync("job").GetAsyncEnumerator();
        Equal((await seen.MoveNextAsync(), seen.Current), (true, null));
        var lead = await fake.Client.CampaignAsync("job", "a");
        Equal((await seen.MoveNextAsync(), seen.Current), (true, new("a", lead.Token)));
        var waiting = fake.Client.CampaignAsync("job", "b");
        await fake.DisposeAsync();
        Equal((lead.IsHeld, await seen.MoveNextAsync()), (false, false));
        await Throws<ObjectDisposedException>(() => waiting);
    }
}
