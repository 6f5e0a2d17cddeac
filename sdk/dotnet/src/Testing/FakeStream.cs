using System.Text;
using System.Threading.Channels;

namespace Confman.Testing;

/// <summary>Server-sent events in memory. A message is handled when its reader returns.</summary>
internal sealed class FakeStream : Stream
{
    private readonly Channel<(byte[], TaskCompletionSource)> _queue =
        Channel.CreateUnbounded<(byte[], TaskCompletionSource)>();
    private readonly TaskCompletionSource _closed = new();
    private ReadOnlyMemory<byte> _unread;
    private TaskCompletionSource? _handled;

    public override bool CanRead => !_closed.Task.IsCompleted;

    public override bool CanSeek => false;

    public override bool CanWrite => false;

    public override long Length => throw new NotSupportedException();

    public override long Position { get => Length; set => throw new NotSupportedException(); }

    /// <summary>Completes when the client has handled the message, or has closed.</summary>
    public Task SendAsync(object message)
    {
        var handled = new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously);
        byte[] bytes = Encoding.UTF8.GetBytes($"data: {Json.Write(message)}\n\n");
        _queue.Writer.TryWrite((bytes, handled));
        return Task.WhenAny(handled.Task, _closed.Task);
    }

    public override async ValueTask<int> ReadAsync(
        Memory<byte> buffer, CancellationToken cancellationToken = default)
    {
        if (_unread.IsEmpty)
        {
            _handled?.TrySetResult();
            (_unread, _handled) = await _queue.Reader.ReadAsync(cancellationToken);
        }
        int size = Math.Min(buffer.Length, _unread.Length);
        _unread[..size].CopyTo(buffer);
        _unread = _unread[size..];
        return size;
    }

    public override int Read(byte[] buffer, int offset, int count) =>
        throw new NotSupportedException();

    public override void Write(byte[] buffer, int offset, int count) =>
        throw new NotSupportedException();

    public override long Seek(long offset, SeekOrigin origin) => throw new NotSupportedException();

    public override void SetLength(long value) => throw new NotSupportedException();

    public override void Flush()
    {
    }

    protected override void Dispose(bool disposing)
    {
        _closed.TrySetResult();
        base.Dispose(disposing);
    }
}
