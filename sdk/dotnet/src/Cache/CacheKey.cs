using System.Formats.Tar;
using System.Security.Cryptography;
using System.Text;
using System.Text.RegularExpressions;

namespace Confman;

/// <summary>Encrypts files with AES-256-GCM, as a nonce, the ciphertext and the tag.</summary>
internal sealed partial class CacheKey
{
    private const int KeyBytes = 32;
    private const int NonceBytes = 12;
    private const int TagBytes = 16;
    private const UnixFileMode GroupAndOthers = (UnixFileMode)0b111_111;

    private readonly byte[] _key;

    public CacheKey(string path, string? credentialsFolder)
    {
        string name = "the cache key file " + path;
        byte[] content;
        try
        {
            // Kubernetes mounts a secret as a link.
            var file = new FileInfo(File.ResolveLinkTarget(path, true)?.FullName ?? path);
            // A pipe or a device has no length, and reading it might never end.
            content = file.Length is > 0 and < 3 * KeyBytes ? File.ReadAllBytes(path) : [];
            bool isCredential = credentialsFolder is { Length: > 0 } && Path.GetFullPath(path)
                .StartsWith(credentialsFolder.TrimEnd('/') + "/", StringComparison.Ordinal);
            if (content is not [] && !OperatingSystem.IsWindows()
                && (file.UnixFileMode & GroupAndOthers) is not 0 and var shared
                && !(shared == UnixFileMode.GroupRead && (isCredential || IsOwnedByRoot(file))))
            {
                throw new ConfmanException(
                    $"other users can access {name} (chmod 600, or 440 if root owns it)");
            }
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new ConfmanException($"cannot read {name}: {e.Message}", e);
        }
        string text = Encoding.Latin1.GetString(content);
        _key = content.Length == KeyBytes ? content
            : Hexadecimal().IsMatch(text) ? Convert.FromHexString(text.TrimEnd())
            : Base64().IsMatch(text) ? Convert.FromBase64String(text)
            : throw new ConfmanException(
                $"{name} must have 32 bytes, as they are, in hexadecimal or in base64");
    }

    private static ReadOnlySpan<byte> Purpose => "confman sdk cache 1"u8;

    public byte[] Encrypt(byte[] plain)
    {
        byte[] file = new byte[NonceBytes + plain.Length + TagBytes];
        RandomNumberGenerator.Fill(file.AsSpan(..NonceBytes));
        using var cipher = new AesGcm(_key, TagBytes);
        cipher.Encrypt(file.AsSpan(..NonceBytes), plain, file.AsSpan(NonceBytes..^TagBytes),
            file.AsSpan(^TagBytes..), Purpose);
        return file;
    }

    public byte[] Decrypt(byte[] file)
    {
        try
        {
            byte[] plain = new byte[Math.Max(0, file.Length - NonceBytes - TagBytes)];
            using var cipher = new AesGcm(_key, TagBytes);
            cipher.Decrypt(file.AsSpan(..NonceBytes), file.AsSpan(NonceBytes..^TagBytes),
                file.AsSpan(^TagBytes..), plain, Purpose);
            return plain;
        }
        catch (Exception e) when (e is CryptographicException or ArgumentOutOfRangeException)
        {
            throw new ConfmanException("it is damaged, or was written with another key");
        }
    }

    /// <summary>An archive's entry is the only way to a file's owner without native code.</summary>
    private static bool IsOwnedByRoot(FileInfo file)
    {
        using var archive = new MemoryStream();
        using (var writer = new TarWriter(archive, leaveOpen: true))
        {
            writer.WriteEntry(file.FullName, "key");
        }
        archive.Position = 0;
        using var reader = new TarReader(archive);
        return reader.GetNextEntry() is { Uid: 0 };
    }

    [GeneratedRegex(@"^[0-9a-fA-F]{64}\n?\z")]
    private static partial Regex Hexadecimal();

    [GeneratedRegex(@"^[A-Za-z0-9+/]{43}=\n?\z")]
    private static partial Regex Base64();
}
