package confman

import (
	"crypto/sha1"
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"
	"strconv"
)

// hashes has the hash functions of splits. The caller encodes the input of murmur3-cbor.
var hashes = map[string]func(string) uint64{
	"murmur3":         func(s string) uint64 { return murmur3(s, 0) },
	"murmur3-cbor":    func(s string) uint64 { return murmur3(s, 0) },
	"murmur3-variant": func(s string) uint64 { return murmur3(s, 86028157) },
	"murmur3-abs": func(s string) uint64 {
		return uint64(math.Abs(float64(int32(murmur3(s, 0)))))
	},
	"fnv1a":       fnv1a,
	"fnv1a-twice": func(s string) uint64 { return fnv1a(strconv.FormatUint(fnv1a(s), 10)) },
	"crc32":       func(s string) uint64 { return uint64(crc32.ChecksumIEEE([]byte(s))) },
	"sha1": func(s string) uint64 {
		sum := sha1.Sum([]byte(s))
		return binary.BigEndian.Uint64(sum[:]) >> 12
	},
}

func murmur3(data string, seed uint32) uint64 {
	scramble := func(k uint32) uint32 { return bits.RotateLeft32(k*0xcc9e2d51, 15) * 0x1b873593 }
	h, size := seed, uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		k := uint32(data[0]) | uint32(data[1])<<8 | uint32(data[2])<<16 | uint32(data[3])<<24
		h = bits.RotateLeft32(h^scramble(k), 13)*5 + 0xe6546b64
	}
	var tail uint32
	for i := 0; i < len(data); i++ {
		tail |= uint32(data[i]) << (8 * i)
	}
	h ^= scramble(tail) ^ size
	h = (h ^ h>>16) * 0x85ebca6b
	h = (h ^ h>>13) * 0xc2b2ae35
	return uint64(h ^ h>>16)
}

func fnv1a(data string) uint64 {
	h := uint32(2166136261)
	for i := 0; i < len(data); i++ {
		h = (h ^ uint32(data[i])) * 16777619
	}
	return uint64(h)
}

// cborText encodes a string of less than 65,536 bytes (RFC 8949 3.1).
func cborText(text string) string {
	switch size := len(text); {
	case size < 24:
		return string([]byte{0x60 | byte(size)}) + text
	case size < 256:
		return string([]byte{0x78, byte(size)}) + text
	default:
		return string([]byte{0x79, byte(size >> 8), byte(size)}) + text
	}
}
