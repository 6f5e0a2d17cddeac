using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>A file of configs or flags, with a checksum and the environment it is for.</summary>
internal sealed class CacheFile(string path, Func<string> environment)
{
    public string Path => path;

    public static ConfmanException Damaged() =>
        new("it is damaged; it will be replaced when a server answers");

    /// <summary>Replaces the file atomically. Only its owner can read it.</summary>
    public void Write(Dictionary<string, object?> fields)
    {
        string rest = Json.Write(new Dictionary<string, object?>(fields)
        {
            ["format"] = 1,
            ["environment"] = environment(),
        })[1..];
        string temporary = $"{path}.{Guid.NewGuid():N}.tmp";
        var options =
            new FileStreamOptions { Mode = FileMode.CreateNew, Access = FileAccess.Write };
        if (!OperatingSystem.IsWindows())
        {
            options.UnixCreateMode = UnixFileMode.UserRead | UnixFileMode.UserWrite;
        }
        try
        {
            using (var file = new FileStream(temporary, options))
            {
                file.Write(Encoding.UTF8.GetBytes(Head(rest) + rest + "\n"));
                file.Flush(flushToDisk: true);
            }
            File.Move(temporary, path, overwrite: true);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            if (File.Exists(temporary))
            {
                File.Delete(temporary);
            }
            throw new ConfmanException($"cannot write cache file {path}: {e.Message}", e);
        }
    }

    public JsonElement Read()
    {
        string text = Settings.ReadFile(path, "it").Trim();
        JsonElement content;
        try
        {
            content = Json.Parse(text);
        }
        catch (JsonException)
        {
            throw Damaged();
        }
        int size = Head("").Length;
        if (content.Integer("format") != 1 || (content.Field("sha256") is not null
            && (text.Length <= size || text[..size] != Head(text[size..]))))
        {
            throw Damaged();
        }
        // Earlier releases wrote "default" for an account that is named like a project's key.
        string? found = content.Text("environment");
        string wanted = environment();
        bool isOlder = found == "default" && wanted.StartsWith("key:", StringComparison.Ordinal);
        return found == wanted || isOlder ? content
            : throw new ConfmanException($"it is for another environment: {found}, not {wanted}");
    }

    /// <summary>The beginning of a file: a first field with the checksum of the rest.</summary>
    private static string Head(string rest) => "{\"sha256\":\""
        + Convert.ToHexStringLower(SHA256.HashData(Encoding.UTF8.GetBytes(rest))) + "\",";
}
