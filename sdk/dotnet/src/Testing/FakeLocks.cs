using System.Text.Json;

namespace Confman.Testing;

/// <summary>The server's locks in memory. They never expire.</summary>
internal sealed class FakeLocks
{
    private readonly Lock _lock = new();
    private readonly List<(string Name, string Id, Leader Leader)> _places = [];

    // A request that was under way must not queue a released ID again.
    private readonly HashSet<string> _released = [];
    private TaskCompletionSource _changed = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private long _lastToken;

    public async Task<object> ActAsync(
        string name, string action, JsonElement body, CancellationToken cancel)
    {
        string id = body.Text("id")!;
        Change(() =>
        {
            if (action == "release")
            {
                _released.Add(id);
                _places.RemoveAll(place => place.Id == id);
            }
            else if (action == "acquire" && !_released.Contains(id)
                && !_places.Exists(place => place.Id == id))
            {
                _places.Add((name, id, new(body.Text("value") ?? "", ++_lastToken)));
            }
        });
        await WaitAsync(() => HolderOf(name).Id == id == (action == "acquire"),
            body.Integer("wait_ms") ?? 0, cancel);
        var (holder, leader) = HolderOf(name);
        return new { held = holder == id, leader?.Token, fence = $"{name}:{leader?.Token}" };
    }

    public async Task<object> ReadAsync(
        string name, long token, long waitMs, CancellationToken cancel)
    {
        await WaitAsync(() => (HolderOf(name).Leader?.Token ?? 0) != token, waitMs, cancel);
        return new { holder = HolderOf(name).Leader };
    }

    /// <summary>A holder releases a lost lock after it has signalled the loss.</summary>
    public Task LoseAsync(string name)
    {
        string id = HolderOf(name).Id
            ?? throw new InvalidOperationException($"nobody holds lock {name}");
        Change(() => _places.RemoveAll(place => place.Id == id));
        return Task.Run(() => WaitAsync(() => _released.Contains(id), 60_000, default));
    }

    private (string? Id, Leader? Leader) HolderOf(string name)
    {
        lock (_lock)
        {
            var (_, id, leader) = _places.Find(place => place.Name == name);
            return (id, leader);
        }
    }

    private void Change(Action change)
    {
        lock (_lock)
        {
            change();
            _changed.SetResult();
            _changed = new(TaskCreationOptions.RunContinuationsAsynchronously);
        }
    }

    private async Task WaitAsync(Func<bool> isDone, long waitMs, CancellationToken cancel)
    {
        for (var timeout = Task.Delay((int)waitMs, cancel); !timeout.IsCompleted;)
        {
            Task changed;
            lock (_lock)
            {
                if (isDone())
                {
                    return;
                }
                changed = _changed.Task;
            }
            await Task.WhenAny(changed, timeout);
        }
        cancel.ThrowIfCancellationRequested();
    }
}
