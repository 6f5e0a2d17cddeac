using System.Text.Json;

namespace Confman;

/// <summary>
/// The last good configs of one prefix. The plain file has no secrets. With a key, an encrypted
/// file beside it has all configs; it is written or deleted first, so it is never the older one.
/// </summary>
/// <param name="client">The client that owns it.</param>
/// <param name="path">The plain file.</param>
/// <param name="prefix">As the application has given it, so it may be empty.</param>
internal sealed class ConfigCache(ConfmanClient client, string path, string prefix)
{
    private readonly Owner _owner = client.Settings.Owner;
    private readonly CacheFile _plain = new(path, client.Settings.Owner);
    private readonly CacheFile _secrets =
        new(path + ".secrets", client.Settings.Owner, client.Settings.CacheKey);

    public string Path => path;

    private bool HasKey => client.Settings.CacheKey is not null;

    private bool HasSecrets => HasKey && File.Exists(_secrets.Path);

    public void Write(ConfigItem[] items, long revision)
    {
        Dictionary<string, object?> Content(bool withSecrets) => new()
        {
            ["prefix"] = Owner.PrefixIn(_owner.Project, prefix),
            ["revision"] = revision,
            ["configs"] = items.Select(item =>
                !item.IsSecret ? new { key = item.Key, value = item.Value }
                : withSecrets ? new { key = item.Key, value = item.Value, secret = true }
                : (object)new { key = item.Key, secret = true }),
        };
        if (!HasKey || !items.Any(item => item.IsSecret)
            || !Succeeds(() => _secrets.Write(Content(withSecrets: true))))
        {
            Succeeds(_secrets.Delete);
        }
        Succeeds(() => _plain.Write(Content(withSecrets: false)));
    }

    /// <summary>Returns the configs to start with.</summary>
    /// <param name="isSealed">True if an operator withholds the secrets by sealing.</param>
    /// <param name="note">Says which secrets are missing and why, also if it throws.</param>
    public (ConfigItem[] Items, long Revision) Read(bool isSealed, ref string note)
    {
        try
        {
            if (HasSecrets)
            {
                return isSealed ? throw new ConfmanException("the server is sealed")
                    : Read(_secrets);
            }
        }
        catch (ConfmanException e)
        {
            note = $" ({_secrets.Path} is not used: {e.Message})";
        }
        var (items, revision) = Read(_plain);
        if (items.Where(item => item.IsSecret).Select(item => item.Key).ToArray()
            is [_, ..] secrets)
        {
            revision = 0; // Without its secrets, the application does not run that revision.
            note = $" (it lacks the secrets {string.Join(", ", secrets)}"
                + (HasKey ? ")" : "; set CONFMAN_CACHE_KEY_FILE to cache them)") + note;
        }
        return ([.. items.Where(item => !item.IsSecret)], revision);
    }

    /// <summary>A secret that was deleted, or may no longer be read, leaves the disk.</summary>
    public void ForgetWithdrawn(ConfigItem[] offered)
    {
        HashSet<string> unresolved =
            [.. offered.Where(item => item.Unresolved is not null).Select(item => item.Key)];
        try
        {
            if (unresolved.Count > 0 && HasSecrets
                && Read(_secrets).Items.Any(item => item.IsSecret && unresolved.Contains(item.Key)))
            {
                Succeeds(_secrets.Delete);
            }
        }
        catch (ConfmanException)
        {
            // This client would not start from the file either.
        }
    }

    private (ConfigItem[] Items, long Revision) Read(CacheFile file)
    {
        var content = file.Read();
        string wanted = Owner.PrefixIn(_owner.Project ?? content.Text("project"), prefix);
        ConfigItem[] items = [.. content.Items("configs").Select(ConfigItem.From)
            .OrderBy(item => item.Key, StringComparer.Ordinal)];
        if (content.Text("prefix") is { } found && found != wanted)
        {
            throw new ConfmanException($"it is for another prefix: \"{found}\"");
        }
        if (content.Integer("revision") is not (>= 0 and var revision) || items.Any(item =>
            !item.Key.StartsWith(wanted, StringComparison.Ordinal)
            || (item.Value.ValueKind == JsonValueKind.Undefined && !item.IsSecret)))
        {
            throw CacheFile.Damaged();
        }
        _owner.AssumeProject(content.Text("project"));
        return (items, revision);
    }

    private bool Succeeds(Action step)
    {
        try
        {
            step();
            return true;
        }
        catch (ConfmanException e)
        {
            client.Report(e);
            return false;
        }
    }
}
