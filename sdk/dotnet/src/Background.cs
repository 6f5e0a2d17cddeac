namespace Confman;

/// <summary>
/// Starts and paces asynchronous work. Every public asynchronous method moves to the thread pool
/// first, so no code of this library resumes on the caller's synchronization context.
/// </summary>
internal static class Background
{
    /// <summary>Starts work that outlives its caller, without the caller's trace context.</summary>
    public static Task Start(Func<Task> work)
    {
        using (ExecutionContext.SuppressFlow())
        {
            return Task.Run(work);
        }
    }

    /// <summary>A random delay below a limit that doubles from 100 ms to 5 s.</summary>
    public static TimeSpan Backoff(int failures) => TimeSpan.FromMilliseconds(
        Random.Shared.Next(failures <= 6 ? 50 << failures : 5000));

    /// <summary>Returns false if it was cancelled.</summary>
    public static async Task<bool> SleepAsync(
        TimeSpan delay, CancellationToken cancel, TimeProvider? clock = null)
    {
        await Task.Delay(delay > TimeSpan.Zero ? delay : default, clock ?? TimeProvider.System,
            cancel).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return !cancel.IsCancellationRequested;
    }

    public static CancellationTokenSource Limit(TimeSpan limit, CancellationToken cancel)
    {
        var source = CancellationTokenSource.CreateLinkedTokenSource(cancel);
        source.CancelAfter(limit);
        return source;
    }

    public static TimeSpan Min(TimeSpan a, TimeSpan b) => a < b ? a : b;
}
