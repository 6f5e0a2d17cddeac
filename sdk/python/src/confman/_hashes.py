"""The hashes that assign a context to a share of a rollout."""
import hashlib
import struct
import zlib
from collections.abc import Callable

_MASK = 0xFFFFFFFF


def _murmur3(data: bytes, state: int = 0) -> int:
    """MurmurHash3 for x86, with 32 bits. The initial state is the seed."""
    blocks = len(data) >> 2
    for block in struct.unpack_from(f"<{blocks}I", data):
        block = block * 0xCC9E2D51 & _MASK
        state ^= (block << 15 | block >> 17) * 0x1B873593 & _MASK
        state = (state << 13 | state >> 19) * 5 + 0xE6546B64 & _MASK
    tail = int.from_bytes(data[blocks << 2:], "little") * 0xCC9E2D51 & _MASK
    state ^= ((tail << 15 | tail >> 17) * 0x1B873593 & _MASK) ^ len(data)
    state = (state ^ state >> 16) * 0x85EBCA6B & _MASK
    state = (state ^ state >> 13) * 0xC2B2AE35 & _MASK
    return state ^ state >> 16


def _murmur3_abs(data: bytes) -> int:
    unsigned = _murmur3(data)
    return min(unsigned, (1 << 32) - unsigned)


def _fnv1a(data: bytes) -> int:
    state = 0x811C9DC5
    for byte in data:
        state = (state ^ byte) * 0x01000193 & _MASK
    return state


def _cbor_text(text: bytes) -> bytes:
    size = len(text)
    if size < 24:
        return bytes([0x60 + size]) + text
    return (bytes([0x78, size]) if size < 256 else struct.pack(">BH", 0x79, size)) + text


def cbor(prefix: bytes | None, text: bytes) -> bytes:
    """The shortest form of the list [prefix, text], or of the text alone (RFC 8949 4.2.1)."""
    return (b"" if prefix is None else b"\x82" + _cbor_text(prefix)) + _cbor_text(text)


HASHES: dict[str, Callable[[bytes], int]] = {
    "murmur3": _murmur3,
    "murmur3-abs": _murmur3_abs,
    "murmur3-variant": lambda data: _murmur3(data, 86028157),
    "murmur3-cbor": _murmur3,
    "fnv1a": _fnv1a,
    "fnv1a-twice": lambda data: _fnv1a(b"%d" % _fnv1a(data)),
    "crc32": zlib.crc32,
    "sha1": lambda data: int(hashlib.sha1(data, usedforsecurity=False).hexdigest()[:13], 16),
}
