using System.Runtime.CompilerServices;

namespace Confman;

public sealed partial class ConfmanClient
{
    private static string ProcessName => $"{Environment.MachineName}:{Environment.ProcessId}";

    /// <summary>Waits for a lock of the project and environment, also through an outage.</summary>
    /// <param name="name">Up to 128 letters, digits, dots, hyphens and underscores.</param>
    /// <param name="ttl">How long it outlasts a holder that has died; 15 s by default.</param>
    /// <param name="cancellationToken">Cancels only the wait.</param>
    public Task<ConfmanLock> LockAsync(
        string name, TimeSpan? ttl = null, CancellationToken cancellationToken = default) =>
        CampaignAsync(name, ProcessName, ttl, cancellationToken);

    /// <summary>Returns the lock, or null if another process holds it after the wait.</summary>
    /// <exception cref="ConfmanUnavailableException">No server has said if it is free.</exception>
    public Task<ConfmanLock?> TryLockAsync(string name, TimeSpan wait = default,
        TimeSpan? ttl = null, CancellationToken cancellationToken = default)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(wait, TimeSpan.Zero);
        return AcquireAsync(name, ProcessName, ttl, wait, cancellationToken);
    }

    /// <summary>Waits to lead an election, which is a lock whose holder has a value.</summary>
    public Task<ConfmanLock> CampaignAsync(string name, string value, TimeSpan? ttl = null,
        CancellationToken cancellationToken = default) =>
        AcquireAsync(name, value, ttl, TimeSpan.MaxValue, cancellationToken)!;

    /// <summary>Asks the server who leads an election or holds a lock; null for nobody.</summary>
    public Task<Leader?> GetLeaderAsync(
        string name, CancellationToken cancellationToken = default) => RunAsync(() =>
        {
            ArgumentException.ThrowIfNullOrEmpty(name);
            return new LockCalls(this, name).GetLeaderAsync(cancellationToken);
        });

    /// <summary>
    /// Gives the leader or null, now and after each change. It waits through an outage, and ends
    /// when the client is disposed of.
    /// </summary>
    public async IAsyncEnumerable<Leader?> ObserveLeaderAsync(
        string name, [EnumeratorCancellation] CancellationToken cancellationToken = default)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        using var stop =
            CancellationTokenSource.CreateLinkedTokenSource(_closed.Token, cancellationToken);
        var calls = new LockCalls(this, name);
        for (long? known = null; ;)
        {
            Leader? leader;
            try
            {
                leader = await Task.Run(
                    () => calls.AwaitOtherLeaderAsync(known, stop.Token), stop.Token)
                    .ConfigureAwait(false);
            }
            catch (OperationCanceledException) when (IsClosing)
            {
                yield break;
            }
            known = leader?.Token ?? 0;
            yield return leader;
        }
    }

    private Task<ConfmanLock?> AcquireAsync(
        string name, string value, TimeSpan? ttl, TimeSpan wait, CancellationToken cancel) =>
        RunAsync(() => Add(new ConfmanLock(this, name, ttl)).AcquireAsync(value, wait, cancel));
}
