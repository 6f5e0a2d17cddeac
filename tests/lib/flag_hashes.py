"""The hashes by which other flag systems split users, written from their documentation."""
import hashlib
import struct


def murmur3(data, seed=0):
    mask, h = 0xFFFFFFFF, seed
    data = data.encode()

    def rotate(x, r):
        return ((x << r) | (x >> (32 - r))) & mask
    whole = len(data) // 4 * 4
    for (k,) in struct.iter_unpack("<I", data[:whole]):
        h ^= rotate(k * 0xCC9E2D51 & mask, 15) * 0x1B873593 & mask
        h = (rotate(h, 13) * 5 + 0xE6546B64) & mask
    k = int.from_bytes(data[whole:], "little")
    h ^= rotate(k * 0xCC9E2D51 & mask, 15) * 0x1B873593 & mask
    h ^= len(data)
    h = (h ^ h >> 16) * 0x85EBCA6B & mask
    h = (h ^ h >> 13) * 0xC2B2AE35 & mask
    return h ^ h >> 16


def fnv1a(text):
    h = 2166136261
    for byte in text.encode():
        h = (h ^ byte) * 16777619 & 0xFFFFFFFF
    return h


def launchdarkly(prefix, user):
    digits = hashlib.sha1(("%s.%s" % (prefix, user)).encode()).hexdigest()[:15]
    return int(digits, 16) / 0xFFFFFFFFFFFFFFF


def growthbook(version, seed, user):
    if version == 1:
        return fnv1a(user + seed) % 1000 / 1000
    return fnv1a(str(fnv1a(seed + user))) % 10000 / 10000
