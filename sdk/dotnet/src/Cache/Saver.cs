using System.Diagnostics;

namespace Confman;

/// <summary>
/// Combines the writes of one cache file. A write takes time in proportion to the entries, and so
/// does the pause after it.
/// </summary>
internal sealed class Saver
{
    private readonly Lock _lock = new();
    private Action? _write; // Null if the file is up to date.
    private long _writtenAt;

    /// <summary>50 ms for each full hundred entries, and at most 5 s.</summary>
    public static TimeSpan Pause(int entries) =>
        TimeSpan.FromMilliseconds(Math.Min(entries / 100 * 50, 5000));

    /// <summary>Replaces the waiting write. It runs at once unless the last was recent.</summary>
    public void Submit(int entries, Action write)
    {
        lock (_lock)
        {
            var wait = _writtenAt == 0 ? default
                : Pause(entries) - Stopwatch.GetElapsedTime(_writtenAt);
            bool isScheduled = _write is not null;
            _write = write;
            if (wait <= TimeSpan.Zero)
            {
                Flush();
            }
            else if (!isScheduled)
            {
                _ = Background.Start(async () =>
                {
                    await Task.Delay(wait);
                    Flush();
                });
            }
        }
    }

    /// <summary>Makes the waiting write.</summary>
    public void Flush()
    {
        lock (_lock)
        {
            if (_write is { } write)
            {
                _write = null;
                write();
                _writtenAt = Stopwatch.GetTimestamp();
            }
        }
    }
}
