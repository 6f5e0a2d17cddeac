using System.Buffers.Binary;
using System.Diagnostics.CodeAnalysis;
using System.Globalization;
using System.Security.Cryptography;
using System.Text;

namespace Confman;

/// <summary>The hashes that assign users to the parts of a split.</summary>
internal static class Hashes
{
    private const int LongestInput = 1000;

    private delegate ulong Hash(ReadOnlySpan<byte> bytes);

    public static Func<string, ulong> Find(string? name, string? prefix, string? suffix)
    {
        byte[] head = Encoding.UTF8.GetBytes(prefix ?? "");
        byte[] tail = Encoding.UTF8.GetBytes(suffix ?? "");
        Hash hash = name switch
        {
            "murmur3" => bytes => Murmur3(bytes, 0),
            "murmur3-abs" => bytes => (ulong)Math.Abs((long)(int)Murmur3(bytes, 0)),
            "murmur3-variant" => bytes => Murmur3(bytes, 86028157),
            "murmur3-cbor" => bytes => Murmur3(prefix is null ? Cbor(bytes[..^tail.Length])
                : [0x82, .. Cbor(head), .. Cbor(bytes[head.Length..^tail.Length])], 0),
            "fnv1a" => bytes => Fnv1a(bytes),
            "fnv1a-twice" => bytes => Fnv1a(
                Encoding.ASCII.GetBytes(Fnv1a(bytes).ToString(CultureInfo.InvariantCulture))),
            "crc32" => bytes => Crc32(bytes),
            "sha1" => Sha1,
            _ => throw new GiveUpException(),
        };
        return text =>
        {
            int size = head.Length + Encoding.UTF8.GetByteCount(text) + tail.Length;
            Span<byte> bytes = size <= LongestInput ? stackalloc byte[size]
                : throw new GiveUpException();
            head.CopyTo(bytes);
            Encoding.UTF8.GetBytes(text, bytes[head.Length..]);
            tail.CopyTo(bytes[^tail.Length..]);
            return hash(bytes);
        };
    }

    private static byte[] Cbor(ReadOnlySpan<byte> text) => text.Length switch
    {
        < 24 => [(byte)(0x60 + text.Length), .. text],
        < 256 => [0x78, (byte)text.Length, .. text],
        _ => [0x79, (byte)(text.Length >> 8), (byte)text.Length, .. text],
    };

    private static uint Murmur3(ReadOnlySpan<byte> bytes, uint hash)
    {
        static uint Scramble(uint block) => uint.RotateLeft(block * 0xcc9e2d51, 15) * 0x1b873593;
        uint length = (uint)bytes.Length;
        for (; bytes.Length >= 4; bytes = bytes[4..])
        {
            hash ^= Scramble(BinaryPrimitives.ReadUInt32LittleEndian(bytes));
            hash = (uint.RotateLeft(hash, 13) * 5) + 0xe6546b64;
        }
        uint rest = 0;
        for (int i = 0; i < bytes.Length; i++)
        {
            rest |= (uint)bytes[i] << (8 * i);
        }
        hash ^= Scramble(rest) ^ length;
        hash = (hash ^ (hash >> 16)) * 0x85ebca6b;
        hash = (hash ^ (hash >> 13)) * 0xc2b2ae35;
        return hash ^ (hash >> 16);
    }

    private static uint Fnv1a(ReadOnlySpan<byte> bytes)
    {
        uint hash = 2166136261;
        foreach (byte next in bytes)
        {
            hash = (hash ^ next) * 16777619;
        }
        return hash;
    }

    private static uint Crc32(ReadOnlySpan<byte> bytes)
    {
        uint crc = uint.MaxValue;
        foreach (byte next in bytes)
        {
            crc ^= next;
            for (int bit = 0; bit < 8; bit++)
            {
                crc = (crc >> 1) ^ ((crc & 1) * 0xedb88320);
            }
        }
        return ~crc;
    }

    [SuppressMessage("Security", "CA5350", Justification = "It only assigns users.")]
    private static ulong Sha1(ReadOnlySpan<byte> bytes)
    {
        Span<byte> digest = stackalloc byte[SHA1.HashSizeInBytes];
        SHA1.HashData(bytes, digest);
        return BinaryPrimitives.ReadUInt64BigEndian(digest) >> 12;
    }
}
