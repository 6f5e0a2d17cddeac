using System.Security.Cryptography;
using System.Text;
using System.Text.Json;

namespace Confman;

/// <summary>
/// A file of configs, flags or instances, with a checksum and its owner. With a key, it is
/// encrypted.
/// </summary>
internal sealed class CacheFile(string path, Owner owner, CacheKey? key = null)
{
    public string Path => path;

    public static ConfmanException Damaged() =>
        new("it is damaged; it will be replaced when a server answers");

    /// <summary>Replaces the file atomically. Only its owner can read it.</summary>
    public void Write(Dictionary<string, object?> fields)
    {
        var content = new Dictionary<string, object?>(fields)
        {
            ["format"] = 1,
            ["environment"] = owner.EnvironmentLabel,
        };
        foreach (var (name, value) in Names().Where(each => each.Value != ""))
        {
            content[name] = value;
        }
        string rest = Json.Write(content)[1..];
        byte[] bytes = Encoding.UTF8.GetBytes(Head(rest) + rest + "\n");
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
                file.Write(key?.Encrypt(bytes) ?? bytes);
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

    public void Delete()
    {
        try
        {
            if (File.Exists(path))
            {
                File.Delete(path);
            }
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new ConfmanException($"cannot delete outdated cache file {path}: {e.Message}", e);
        }
    }

    public JsonElement Read()
    {
        string text = (key is null ? Settings.ReadFile(path, "it")
            : Encoding.UTF8.GetString(key.Decrypt(Settings.ReadBytes(path, "it")))).Trim();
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
        // A file of an earlier release names no project, and a client may not know its own yet.
        foreach (var (name, value) in Names().Where(each => each.Value != ""))
        {
            if (content.Text(name) is { } other && other != value)
            {
                throw new ConfmanException(
                    $"it is for {(name == "subject" ? "the subject" : name)} \"{other}\"");
            }
        }
        // Earlier releases wrote "default" for an account that is named like a project's key.
        string? found = content.Text("environment");
        string wanted = owner.EnvironmentLabel;
        bool isOlder = key is null && found == "default"
            && wanted.StartsWith("key:", StringComparison.Ordinal);
        return found == wanted || isOlder ? content
            : throw new ConfmanException($"it is for another environment: {found}, not {wanted}");
    }

    private (string Name, string Value)[] Names() =>
        [("project", owner.Project ?? ""), ("subject", owner.Subject)];

    /// <summary>The beginning of a file: a first field with the checksum of the rest.</summary>
    private static string Head(string rest) => "{\"sha256\":\""
        + Convert.ToHexStringLower(SHA256.HashData(Encoding.UTF8.GetBytes(rest))) + "\",";
}
