using System.Diagnostics;

namespace Confman;

/// <summary>
/// Combines the writes of one cache file. A write takes time in proportion to the entries, and so
/// does the pause after it.
/// </summary>
internal sealed class Saver(Owner owner)
{
    private readonly Lock _lock = new();
    private volatile OwnerName _author = owner.Name; // Under whom the content has arrived.
    private Action? _write; // Null if the file is up to date.
    private long _writtenAt;

    public bool HasOwnerChanged => !_author.IsStill(owner.Name);

    /// <summary>Notes that the content is the current owner's.</summary>
    public void Claim() => _author = owner.Name;

    /// <summary>
    /// Replaces the waiting write. It runs at once unless the last was recent. It is dropped if the
    /// file would name a key that came after the last <see cref="Claim"/>.
    /// </summary>
    public void Submit(int entries, Action write)
    {
        lock (_lock)
        {
            var wait = _writtenAt == 0 ? default
                : Pause(entries) - Stopwatch.GetElapsedTime(_writtenAt);
            bool isScheduled = _write is not null;
            var claimed = _author;
            _write = () =>
            {
                if (claimed.IsStill(owner.Name))
                {
                    write();
                }
            };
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

    /// <summary>50 ms for each full hundred entries, and at most 5 s.</summary>
    private static TimeSpan Pause(int entries) =>
        TimeSpan.FromMilliseconds(Math.Min(entries / 100 * 50, 5000));
}
