#include "base/crc.h"
#include <stdbool.h>
#include <string.h>
#if defined(__x86_64__)
#include <nmmintrin.h>
#include <wmmintrin.h>
#elif defined(__aarch64__) && !defined(__clang__) /* clang 14 needs -march for these functions */
#define HARDWARE_ARM
#include <arm_acle.h>
#include <sys/auxv.h>
#endif

static uint32_t table_step(uint32_t crc, uint8_t c)
{
    crc ^= c;
    for (int i = 0; i < 8; i++)
        crc = crc & 1 ? (crc >> 1) ^ 0x82f63b78u : crc >> 1;
    return crc;
}

static uint32_t plain(uint32_t crc, const uint8_t *p, size_t len)
{
    static uint32_t table[256];
    static bool made;
    if (!__atomic_load_n(&made, __ATOMIC_ACQUIRE)) {
        /* Two threads may both fill it: with the same numbers. */
        for (unsigned i = 0; i < 256; i++)
            __atomic_store_n(&table[i], table_step(0, (uint8_t)i), __ATOMIC_RELAXED);
        __atomic_store_n(&made, true, __ATOMIC_RELEASE);
    }
    while (len--)
        crc = table[(crc ^ *p++) & 0xff] ^ (crc >> 8);
    return crc;
}

#if defined(__x86_64__)
__attribute__((target("sse4.2"))) static uint32_t fast(uint32_t crc, const uint8_t *p, size_t len)
{
    uint64_t wide = crc;
    for (; len >= 8; p += 8, len -= 8) {
        uint64_t word;
        memcpy(&word, p, 8);
        wide = _mm_crc32_u64(wide, word);
    }
    crc = (uint32_t)wide;
    while (len--)
        crc = _mm_crc32_u8(crc, *p++);
    return crc;
}

enum { LANE = 512 };

/* The CRC as it is after n more zero bytes, where power is x^(8n - 33) modulo the polynomial. */
__attribute__((target("sse4.2,pclmul"))) static uint64_t shifted(uint64_t crc, uint32_t power)
{
    __m128i product =
        _mm_clmulepi64_si128(_mm_cvtsi64_si128((long long)crc), _mm_cvtsi64_si128(power), 0);
    return _mm_crc32_u64(0, (uint64_t)_mm_cvtsi128_si64(product));
}

/* The instruction takes three cycles, and another can begin in each: three lanes run at once. */
__attribute__((target("sse4.2,pclmul"))) static uint32_t in_lanes(uint32_t crc, const uint8_t *p,
                                                                  size_t len)
{
    static const uint32_t ONE_LANE = 0xdd7e3b0c, TWO_LANES = 0x170076fa;
    for (; len >= 3 * LANE; p += 3 * LANE, len -= 3 * LANE) {
        uint64_t a = crc, b = 0, c = 0, word;
        for (size_t i = 0; i < LANE; i += 8) {
            memcpy(&word, p + i, 8);
            a = _mm_crc32_u64(a, word);
            memcpy(&word, p + i + LANE, 8);
            b = _mm_crc32_u64(b, word);
            memcpy(&word, p + i + 2 * LANE, 8);
            c = _mm_crc32_u64(c, word);
        }
        crc = (uint32_t)(shifted(a, TWO_LANES) ^ shifted(b, ONE_LANE) ^ c);
    }
    return fast(crc, p, len);
}
#elif defined(HARDWARE_ARM)
__attribute__((target("+crc"))) static uint32_t fast(uint32_t crc, const uint8_t *p, size_t len)
{
    for (; len >= 8; p += 8, len -= 8) {
        uint64_t word;
        memcpy(&word, p, 8);
        crc = __crc32cd(crc, word);
    }
    while (len--)
        crc = __crc32cb(crc, *p++);
    return crc;
}
#endif

uint32_t crc32c(uint32_t crc, const void *data, size_t len)
{
    const uint8_t *p = data;
#if defined(__x86_64__)
    if (len >= 3 * LANE && __builtin_cpu_supports("sse4.2") && __builtin_cpu_supports("pclmul"))
        return ~in_lanes(~crc, p, len);
    if (__builtin_cpu_supports("sse4.2"))
        return ~fast(~crc, p, len);
#elif defined(HARDWARE_ARM)
    if (getauxval(AT_HWCAP) & HWCAP_CRC32)
        return ~fast(~crc, p, len);
#endif
    return ~plain(~crc, p, len);
}
