/* Hashes that decide who is in a split, and flagd's own operations. */
#define OPENSSL_SUPPRESS_DEPRECATED /* SHA1_*: what has taken their place takes memory */
#include "core/flag/flag_int.h"
#include <openssl/sha.h>
#include <zlib.h>

/* ---- hashes ---- */

static uint32_t rotate(uint32_t x, int by)
{
    return x << by | x >> (32 - by);
}

/* MurmurHash3_x86_32 (A. Appleby, public domain). */
uint32_t flag_murmur3(struct span s, uint32_t seed)
{
    uint32_t h = seed, k = 0;
    size_t i = 0;
    for (; i + 4 <= s.len; i += 4) {
        k = (uint32_t)s.data[i] | (uint32_t)s.data[i + 1] << 8 | (uint32_t)s.data[i + 2] << 16 |
            (uint32_t)s.data[i + 3] << 24;
        h ^= rotate(k * 0xcc9e2d51u, 15) * 0x1b873593u;
        h = rotate(h, 13) * 5 + 0xe6546b64u;
    }
    k = 0;
    for (size_t left = s.len - i; left > 0; left--)
        k = k << 8 | s.data[i + left - 1];
    h ^= rotate(k * 0xcc9e2d51u, 15) * 0x1b873593u;
    h ^= (uint32_t)s.len;
    h = (h ^ h >> 16) * 0x85ebca6bu;
    h = (h ^ h >> 13) * 0xc2b2ae35u;
    return h ^ h >> 16;
}

static uint32_t fnv1a(struct span s, uint32_t h)
{
    for (size_t i = 0; i < s.len; i++)
        h = (h ^ s.data[i]) * 16777619u;
    return h;
}

enum { JOINED_MAX = 1024 };
#define FNV1A_START 2166136261u

/* Several parts as one text; what is longer than out is cut, for every caller alike. */
static inline struct span join(char *out, struct span a, const char *between, struct span b)
{
    struct span parts[3] = { a, span_text(between), b };
    size_t n = 0;
#pragma GCC unroll 3
    for (int i = 0; i < 3; i++) {
        size_t len = parts[i].len < JOINED_MAX - n ? parts[i].len : JOINED_MAX - n;
        if (len)
            memcpy(out + n, parts[i].data, len);
        n += len;
    }
    return span_of(out, n);
}

/* LaunchDarkly takes the first 60 bits of SHA-1. */
static uint64_t sha_bits(struct span s)
{
    uint8_t hash[SHA_DIGEST_LENGTH];
    uint64_t bits = 0;
    SHA_CTX sha;
    if (!SHA1_Init(&sha) || !SHA1_Update(&sha, s.data, s.len) || !SHA1_Final(hash, &sha))
        return 0;
    for (int i = 0; i < 8; i++)
        bits = bits << 8 | hash[i];
    return bits >> 4;
}

/* Multiplied first: where total is the modulus, or divides it, nothing is rounded. */
static double share(uint32_t hash, uint32_t modulus, double total)
{
    return hash % modulus * total / modulus;
}

/* GrowthBook's weights are shares of one, and GO Feature Flag's of 100,000, however floating point
 * adds them up. */
static double near(double total, double whole)
{
    return total > 0.99 * whole && total < 1.01 * whole ? whole : total;
}

/* flagd hashes the list of the flag's key and the targeting key. */
static struct span pair(uint8_t room[JOINED_MAX], struct span seed, struct span value)
{
    struct fval both[2] = { fval_of(seed), fval_of(value) };
    struct fval list = { .type = FVAL_LIST, .n = 2, .items = both };
    struct span out = flag_encode_cbor(&list, room, JOINED_MAX);
    return out.len <= JOINED_MAX ? out : value;
}

static uint64_t hash_of(enum flag_bucketing how, struct span seed, struct span salt,
                        struct span value)
{
    char text[JOINED_MAX], first[JOINED_MAX], digits[NUMBER_TEXT_MAX];
    struct span both = join(text, seed, "", value);
    switch (how) {
    case BUCKET_FLAGD2:
        return flag_murmur3(both, 0);
    case BUCKET_FLAGD3: /* without a seed the value is encoded already */
        return flag_murmur3(seed.len ? pair((uint8_t *)first, seed, value) : value, 0);
    case BUCKET_FLAGD1: {
        int64_t h = (int32_t)flag_murmur3(both, 0);
        return (uint64_t)(h < 0 ? -h : h);
    }
    case BUCKET_UNLEASH:
    case BUCKET_UNLEASH_VARIANT:
        return flag_murmur3(join(text, seed, ":", value), how == BUCKET_UNLEASH ? 0 : 86028157u);
    case BUCKET_LAUNCHDARKLY:
        both = salt.len ? join(first, seed, ".", salt) : join(first, seed, "", salt);
        return sha_bits(join(text, both, ".", value));
    case BUCKET_GROWTHBOOK1:
        return fnv1a(join(text, value, "", seed), FNV1A_START);
    case BUCKET_GROWTHBOOK2:
        return fnv1a(span_of(digits, number_text(fnv1a(both, FNV1A_START), digits)), FNV1A_START);
    case BUCKET_GOFF:
        return fnv1a(both, FNV1A_START);
    case BUCKET_FLIPT:
        return (uint32_t)crc32(0, both.data, (unsigned)both.len);
    case BUCKETING_COUNT:
        break;
    }
    return 0;
}

double flag_bucket_of_hash(enum flag_bucketing how, uint64_t hash, double total)
{
    switch (how) {
    case BUCKET_FLAGD2:
    case BUCKET_FLAGD3:
        return (double)(hash * (uint64_t)total >> 32);
    case BUCKET_FLAGD1:
        return (double)hash / 2147483647.0 * total;
    case BUCKET_UNLEASH:
    case BUCKET_UNLEASH_VARIANT:
        return total < 1 ? 0 : (double)((uint32_t)hash % (uint32_t)total);
    case BUCKET_LAUNCHDARKLY:
        return (double)((float)hash / (float)0xFFFFFFFFFFFFFFFull) * total;
    case BUCKET_GROWTHBOOK1:
        return share((uint32_t)hash, 1000, near(total, 1));
    case BUCKET_GROWTHBOOK2:
        return share((uint32_t)hash, 10000, near(total, 1));
    case BUCKET_GOFF:
        return share((uint32_t)hash, 100000, near(total, 100000));
    case BUCKET_FLIPT:
        return share((uint32_t)hash, 1000, total);
    case BUCKETING_COUNT:
        break;
    }
    return 0;
}

double flag_bucket(enum flag_bucketing how, struct span seed, struct span salt, struct span value,
                   double total)
{
    return flag_bucket_of_hash(how, hash_of(how, seed, salt, value), total);
}

bool flag_bucketing_find(struct span name, enum flag_bucketing *out)
{
    static const char *const names[] = {
#define BUCKETING(NAME, name, text) name,
#include "core/flag/bucketing.def"
#undef BUCKETING
    };
    for (int i = 0; i < BUCKETING_COUNT; i++)
        if (span_is(name, names[i])) {
            *out = (enum flag_bucketing)i;
            return true;
        }
    return false;
}

/* ---- fractional and split ---- */

bool flag_bucketing_is_flagd(enum flag_bucketing how)
{
    return how == BUCKET_FLAGD1 || how == BUCKET_FLAGD2 || how == BUCKET_FLAGD3;
}

/* whole: flagd knows no other weights. */
inline bool fractional_read_entry(const struct fval *v, bool whole, struct fval *variant,
                                  double *weight)
{
    *variant = *v;
    *weight = 1;
    if (v->type != FVAL_LIST)
        return true;
    if (!v->n)
        return false;
    *variant = v->items[0];
    if (v->n > 1 && (v->items[1].type != FVAL_NUMBER))
        return false;
    if (v->n > 1)
        *weight = v->items[1].number;
    if (*weight < 0)
        *weight = 0;
    return !whole || *weight > INT32_MAX || *weight <= (double)(int64_t)*weight;
}

const char *fractional_validation_error(const struct rule *rule, enum flag_bucketing bucketing)
{
    double total = 0, weight;
    bool computed = false;
    for (uint32_t i = 0; i < rule->n; i++) {
        const struct rule *entry = &rule->args[i];
        bool is_list = entry->value.type == FVAL_LIST && entry->n == entry->value.n;
        if (is_list && !entry->n)
            return "an entry is empty; write [variant, weight]";
        if (is_list ? entry->n > 1 && !rule_is_literal(&entry->args[1]) : !rule_is_literal(entry)) {
            computed |= is_list || i > 0 || rule->n == 1;
            continue;
        }
        if (!is_list || entry->n == 1) {
            total += is_list || i > 0; /* A first argument that is no list is the value to hash. */
            continue;
        }
        struct fval variant, pair[] = { entry->args[0].value, entry->args[1].value };
        struct fval list = { .type = FVAL_LIST, .n = 2, .items = pair };
        if (!fractional_read_entry(&list, flag_bucketing_is_flagd(bucketing), &variant, &weight))
            return pair[1].type != FVAL_NUMBER
                       ? "a weight is not a number"
                       : "weights must be integers; for 99.5% and 0.5%, write 995 and 5";
        total += weight;
    }
    if (total > INT32_MAX)
        return "the weights add up to more than 2147483647; use smaller ones";
    return total > 0 || computed ? NULL : "no variant has a weight above 0";
}

/* A value of any type but a list or none, in the run's scratch. */
static bool encode(struct run *r, const struct fval *v, struct span *out)
{
    size_t size = flag_encode_cbor(v, NULL, 0).len;
    uint8_t *room = size ? run_alloc(r, size) : NULL;
    if (!run_charge(r, (size ? size : FLAG_SCRATCH_BYTES) * STEP_ITEM_BYTES) || !size)
        return run_fail(r, "Limit");
    if (room)
        *out = flag_encode_cbor(v, room, size);
    return room != NULL;
}

struct span flag_targeting_key(const struct fval *values, char digits[NUMBER_TEXT_MAX])
{
    const struct fval_member *key = fval_find_member(values, SPAN("targetingKey"));
    uint64_t unused;
    if (!key || key->value.type != FVAL_NUMBER)
        return key ? fval_span(&key->value) : SPAN_NONE;
    double n = key->value.number;
    if (n > -0x1p53 && n < 0x1p53)
        return n == (double)(int64_t)n ? span_of(digits, number_text((double)(int64_t)n, digits))
                                       : SPAN_NONE;
    /* A double has lost the last digits of such an ID, but its JSON has them. */
    struct span magnitude = span_from(key->raw, key->raw.len && n < 0);
    return magnitude.len && number_digits(magnitude, &unused) == magnitude.len ? key->raw
                                                                               : SPAN_NONE;
}

/* By the targeting key, and the flag's own: so each flag deals users anew. */
static void by_targeting_key(struct run *r, const struct hashing *h, struct span *seed,
                             struct span *value)
{
    struct span text = flag_targeting_key(r->values, r->key_digits);
    if (!text.len)
        return;
    *seed = h->seed;
    *value = text;
}

/* What to bucket by: the first argument when it is no entry, else the targeting key. Where the
 * first is not there, flagd took the targeting key too, until its core 0.19. */
static bool bucket_by(struct run *r, const struct hashing *h, const struct rule *rule,
                      const struct frame *f, uint32_t *entries, struct span *seed,
                      struct span *value)
{
    struct fval v = { .type = FVAL_NULL };
    const struct rule *first = &rule->args[0];
    bool is_entry = !first->op && (first->dynamic || first->value.type == FVAL_LIST);
    *entries = is_entry ? 0 : 1;
    *seed = SPAN_NONE;
    if (!is_entry && !run_rule(r, first, f, &v))
        return false;
    bool skips = v.type == FVAL_NULL && flag_bucketing_is_flagd(h->algorithm) &&
                 h->algorithm != BUCKET_FLAGD3;
    if (v.type == FVAL_LIST) /* an entry that a rule has made */
        *entries = 0;
    if (is_entry || skips || v.type == FVAL_LIST) {
        by_targeting_key(r, h, seed, value);
        return true;
    }
    if (v.type == FVAL_NULL)
        return true;
    if (h->algorithm == BUCKET_FLAGD3)
        return encode(r, &v, value);
    if (v.type > FVAL_TEXT)
        return true;
    if (!flag_bucketing_is_flagd(h->algorithm))
        *seed = h->seed; /* theirs always take it */
    *value = run_text(r, &v);
    return value->data != NULL;
}

static bool choose(struct run *r, const struct hashing *h, const struct rule *rule,
                   const struct frame *f, struct fval *out)
{
    struct span seed, value = SPAN_NONE;
    double total = 0, weight, at = 0;
    uint32_t start = 0;
    size_t used = r->used;
    *out = (struct fval){ .type = FVAL_NULL };
    if (!rule->n || !bucket_by(r, h, rule, f, &start, &seed, &value))
        return rule->n == 0;
    uint32_t n = rule->n - start;
    struct fval few[8], *entries = few, variant;
    bool whole = flag_bucketing_is_flagd(h->algorithm);
    if (n > 8 && !(entries = run_alloc(r, sizeof(*entries) * n)))
        return false;
    for (uint32_t i = 0; i < n; i++) {
        if (!run_rule(r, &rule->args[start + i], f, &entries[i]))
            return false;
        if (!fractional_read_entry(&entries[i], whole, &variant, &weight))
            return true;
        total += weight;
    }
    if (!value.data || total <= 0 || total > 2147483647)
        return true;
    if (!run_charge(r, value.len))
        return false;
    r->split = true;
    bool floats = h->algorithm == BUCKET_LAUNCHDARKLY;
    double bucket = flag_bucket(h->algorithm, seed, h->salt, value, floats ? 1 : total);
    float sum = 0; /* LaunchDarkly adds up shares of one, as floats; at the edges it shows */
    for (uint32_t i = 0; i < n; i++) {
        fractional_read_entry(&entries[i], whole, &variant, &weight);
        at += weight;
        sum += (float)weight / (float)total;
        bool below = bucket < (floats ? (double)sum : at);
        if (below || (i == n - 1 && weight > 0)) {
            *out = variant;
            break;
        }
    }
    if (out->type <= FVAL_NUMBER)
        r->used = used;
    return true;
}

LAZY(fractional)
{
    const struct hashing h = { r->bucketing, r->seed, r->salt };
    return choose(r, &h, rule, f, out);
}

bool split_read(const struct rule *rule, struct hashing *h, struct rule *fractional)
{
    for (int i = 0; i < 3; i++)
        if (!rule_is_literal(&rule->args[i]) || rule->args[i].value.type != FVAL_TEXT)
            return false;
    h->seed = fval_span(&rule->args[1].value);
    h->salt = fval_span(&rule->args[2].value);
    *fractional = (struct rule){ .n = rule->n - 3, .args = rule->args + 3 };
    return flag_bucketing_find(fval_span(&rule->args[0].value), &h->algorithm);
}

const char *split_validation_error(const struct rule *rule)
{
    struct hashing h;
    struct rule fractional;
    if (!split_read(rule, &h, &fractional))
        return "must begin with three strings: a name for \"bucketing\", a seed and a salt";
    return fractional_validation_error(&fractional, h.algorithm);
}

LAZY(split)
{
    struct hashing h;
    struct rule fractional;
    if (!split_read(rule, &h, &fractional))
        return run_fail(r, "Invalid Arguments");
    return choose(r, &h, &fractional, f, out);
}

/* ---- texts ---- */

/* flagd: of what is no text, or not two of them, nothing is said. */
static bool edge(const struct fval *a, uint32_t n, bool start, struct fval *out)
{
    *out = (struct fval){ .type = FVAL_NULL };
    if (n != 2 || a[0].type != FVAL_TEXT || a[1].type != FVAL_TEXT)
        return true;
    *out = fval_bool(false);
    if (a[1].n > a[0].n)
        return true;
    const uint8_t *at = start ? a[0].text : a[0].text + (a[0].n - a[1].n);
    *out = fval_bool(a[1].n == 0 || memcmp(at, a[1].text, a[1].n) == 0);
    return true;
}
EAGER(starts_with)
{
    (void)r, (void)f;
    return edge(a, n, true, out);
}
EAGER(ends_with)
{
    (void)r, (void)f;
    return edge(a, n, false, out);
}
