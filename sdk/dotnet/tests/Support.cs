global using static Confman.Tests.Check;
using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Text.Json;
using Confman.Testing;

namespace Confman.Tests;

internal static class Check
{
    public static void Equal<T>(
        T actual, T expected, [CallerArgumentExpression(nameof(actual))] string what = "")
    {
        if (!EqualityComparer<T>.Default.Equals(actual, expected))
        {
            throw new InvalidOperationException($"{what} is {actual}, not {expected}");
        }
    }

    public static void Has(string? text, string part) =>
        Equal(text?.Contains(part), true, $"whether \"{text}\" has \"{part}\"");

    public static async Task<T> Throws<T>(Func<Task> action, string part = "") where T : Exception
    {
        try
        {
            await action();
        }
        catch (T e)
        {
            Has(e.Message, part);
            return e;
        }
        throw new InvalidOperationException($"there was no {typeof(T).Name} with \"{part}\"");
    }

    public static Task<T> Throws<T>(Func<object?> action, string part = "") where T : Exception =>
        Throws<T>(() => Task.FromResult(action()), part);

    public static async Task Until(Func<bool> condition)
    {
        while (!condition())
        {
            await Task.Delay(10);
        }
    }

    public static Dictionary<string, object?> User(string key) => new() { ["targetingKey"] = key };
}

internal sealed class ManualClock : TimeProvider
{
    public DateTimeOffset Now { get; set; } = DateTimeOffset.FromUnixTimeSeconds(1_000_000);

    public override long TimestampFrequency => TimeSpan.TicksPerSecond;

    public override DateTimeOffset GetUtcNow() => Now;

    public override long GetTimestamp() => Now.Ticks;

    public void Advance(double seconds) => Now = Now.AddSeconds(seconds);
}

/// <summary>The test double's server, which also records requests and can fail.</summary>
internal sealed class ScriptedServer : FakeServer
{
    private readonly DirectoryInfo _folder = Directory.CreateTempSubdirectory("confman-");

    public ConcurrentQueue<(string Path, string Body, string? Header)> Requests { get; } = new();

    public ConcurrentQueue<string> Errors { get; } = new();

    public ManualClock Clock { get; } = new();

    /// <summary>Returns a status and a body instead of the usual answer, or null.</summary>
    public Func<string, (int Status, object Body)?> Script { get; set; } = _ => null;

    public bool IsDown { get; set; }

    public Dictionary<string, string> Rules { get; } = [];

    public string[] Posted => [.. Requests
        .Where(request => request.Path == "/v1/subscribe/fake").Select(request => request.Body)];

    public string PathOf(string name) => Path.Join(_folder.FullName, name);

    public void Set(string key, object value) => Change(() => Write(key, Json.From(value)));

    public void SetRule(string flag, string rule) => Change(() =>
    {
        Rules[flag] = rule;
        Flags[flag] = default;
    });

    public ConfmanClient Connect(Action<ConfmanOptions>? configure = null)
    {
        var options = new ConfmanOptions
        {
            OnError = error => Errors.Enqueue(error.Message),
            TimeProvider = Clock,
            Timeout = IsDown ? TimeSpan.FromMilliseconds(50) : TimeSpan.FromMinutes(1),
        };
        configure?.Invoke(options);
        return new(options, _ => null, this);
    }

    protected override object Compile(string name, JsonElement value) => new
    {
        name,
        rule = Json.Parse(Rules[name]),
        results = new[]
        {
            new { value = false, variant = "off" },
            new { value = true, variant = "on" },
        },
    };

    protected override async Task<HttpResponseMessage> SendAsync(
        HttpRequestMessage request, CancellationToken cancellationToken)
    {
        if (IsDown)
        {
            throw new HttpRequestException("Connection refused");
        }
        string path = request.RequestUri!.PathAndQuery;
        Requests.Enqueue((path, request.Content is null ? ""
            : await request.Content.ReadAsStringAsync(cancellationToken),
            request.Headers.Authorization?.ToString()));
        return Script(path) is var (status, body) ? Answer(body, status)
            : await base.SendAsync(request, cancellationToken);
    }

    protected override void Dispose(bool disposing)
    {
        _folder.Delete(recursive: true);
        base.Dispose(disposing);
    }
}
