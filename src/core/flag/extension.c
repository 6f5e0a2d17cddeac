/* Operations that flagd does not have, for flags that were imported from other systems. The SDKs
 * implement them too; see docs/internals/formats/flag-rules.md. */
#include "core/flag/flag_int.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "core/pattern/pattern.h"

/* These operations are lazy, because an eager one would take a list for its arguments. */
static bool run_operand(struct run *r, const struct rule *rule, const struct frame *f,
                        struct fval *out)
{
    if (!rule->n)
        return run_fail(r, "Invalid Arguments");
    return run_rule(r, &rule->args[0], f, out) && run_charge_parsing(r, fval_span(out).len);
}

static struct fval number_of(int64_t n)
{
    return (struct fval){ .type = FVAL_NUMBER, .number = (double)n };
}

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

LAZY(type)
{
    static const char *const names[] = {
        [FVAL_NULL] = "null",     [FVAL_FALSE] = "boolean", [FVAL_TRUE] = "boolean",
        [FVAL_NUMBER] = "number", [FVAL_TEXT] = "string",   [FVAL_LIST] = "list",
        [FVAL_OBJECT] = "object",
    };
    struct fval v = { .type = FVAL_NULL };
    if (!run_operand(r, rule, f, &v))
        return false;
    *out = fval_of(span_text(names[v.type]));
    return true;
}

LAZY(lower)
{
    struct fval v = { .type = FVAL_NULL };
    *out = v;
    if (!run_operand(r, rule, f, &v))
        return false;
    if (v.type != FVAL_TEXT)
        return true;
    uint8_t *text = run_alloc(r, (size_t)v.n + 1);
    if (!text)
        return false;
    for (uint32_t i = 0; i < v.n; i++)
        text[i] = v.text[i] >= 'A' && v.text[i] <= 'Z' ? v.text[i] | 0x20 : v.text[i];
    *out = fval_of(span_of(text, v.n));
    return true;
}

/* True if the text has the characters of `shape`, in which 0 stands for any digit. */
static bool has_shape(struct span s, const char *shape)
{
    if (s.len != strlen(shape))
        return false;
    for (size_t i = 0; i < s.len; i++)
        if (shape[i] == '0' ? !is_digit(s.data[i]) : s.data[i] != (uint8_t)shape[i])
            return false;
    return true;
}

/* rfc3339_parse accepts more spellings than the SDKs do, and no year before 1970. The calendar
 * repeats every 400 years, so an early date is read 2,000 years later. */
bool flag_rule_time_read(struct span s, int64_t *ms)
{
    enum { SECONDS_END = 19, MILLISECONDS_END = 23, ZONE_MAX = 6 };
    static const int64_t ms_in_2000_years = 5 * INT64_C(146097) * 86400000;
    uint8_t text[MILLISECONDS_END + ZONE_MAX];
    size_t end = SECONDS_END;
    if (s.len <= end || !has_shape(span_of(s.data, end), "0000-00-00T00:00:00"))
        return false;
    if (s.data[end] == '.')
        for (end++; end < s.len && is_digit(s.data[end]);)
            end++;
    struct span zone = span_from(s, end);
    if (end == SECONDS_END + 1 ||
        !(span_is(zone, "Z") || has_shape(zone, "+00:00") || has_shape(zone, "-00:00")))
        return false;
    end = end < MILLISECONDS_END ? end : MILLISECONDS_END;
    memcpy(text, s.data, end);
    memcpy(text + end, zone.data, zone.len);
    bool early = text[0] < '2';
    text[0] = (uint8_t)(text[0] + 2 * early);
    if (!rfc3339_parse(span_of(text, end + zone.len), ms))
        return false;
    *ms -= early * ms_in_2000_years;
    return true;
}

LAZY(time)
{
    int64_t ms;
    if (!run_operand(r, rule, f, out))
        return false;
    if (out->type != FVAL_NUMBER)
        *out = flag_rule_time_read(fval_span(out), &ms) ? number_of(ms)
                                                        : (struct fval){ .type = FVAL_NULL };
    return true;
}

bool flag_rule_ipv4_read(struct span s, int64_t *out)
{
    *out = 0;
    for (int i = 0; i < 4; i++) {
        size_t n = 0;
        int part = 0;
        for (; n < s.len && n < 3 && is_digit(s.data[n]); n++)
            part = part * 10 + (s.data[n] - '0');
        if (!n || part > 255 || (n > 1 && s.data[0] == '0'))
            return false;
        if (i < 3 && (n == s.len || s.data[n++] != '.'))
            return false;
        *out = *out << 8 | part;
        s = span_from(s, n);
    }
    return !s.len;
}

LAZY(ipv4)
{
    int64_t address;
    if (!run_operand(r, rule, f, out))
        return false;
    *out = flag_rule_ipv4_read(fval_span(out), &address) ? number_of(address)
                                                         : (struct fval){ .type = FVAL_NULL };
    return true;
}

LAZY(random)
{
    (void)rule, (void)f;
    if (!r->random)
        return run_fail(r, "Invalid Arguments");
    *out = number_of((int64_t)(prng_next(r->random) >> 33));
    return true;
}

const char *matches_compile(struct rule *rule, struct arena *arena, size_t *bytes)
{
    static const char too_many[] =
        "the patterns need more than 4 MiB when compiled; use fewer or simpler ones";
    if (rule->n != 2 || !rule_is_literal(&rule->args[1]) || rule->args[1].value.type != FVAL_TEXT)
        return "needs two arguments: a text, and a pattern that is a constant string";
    struct span source = fval_span(&rule->args[1].value);
    if (!utf8_valid(source))
        return "the pattern is not valid UTF-8";
    if (*bytes > FLAG_PATTERN_BYTES_MAX)
        return too_many;
    const size_t used = 0;
    struct pattern_memory memory = { arena, &used, PATTERN_MEMORY_MAX };
    const char *why;
    bool too_large;
    struct rule *args = ARENA_ARRAY(arena, struct rule, 2);
    rule->args = memcpy(args, rule->args, 2 * sizeof(*args));
    args[1].pattern =
        pattern_compile(source, pattern_context(&memory), arena, arena->alloc, &why, &too_large);
    if (!args[1].pattern)
        return arena_format(arena, "the pattern is not valid: %s", why);
    *bytes += pattern_bytes(args[1].pattern);
    return *bytes > FLAG_PATTERN_BYTES_MAX ? too_many : NULL;
}

LAZY(matches)
{
    enum { SETUP_STEPS = 16 };
    struct fval v = { .type = FVAL_NULL };
    *out = fval_bool(false);
    if (!run_operand(r, rule, f, &v))
        return false;
    if (v.type != FVAL_TEXT || !utf8_valid(fval_span(&v)))
        return true;
    if (!r->alloc)
        return run_fail(r, "Invalid Arguments");
    struct arena arena;
    const size_t used = 0;
    struct pattern_memory memory = { &arena, &used, SIZE_MAX }; /* pattern_match limits it. */
    uint64_t steps = (uint64_t)(PATTERN_STEPS_MAX - r->steps + SETUP_STEPS);
    bool stopped = false;
    arena_open(&arena, r->alloc);
    pcre2_general_context *context = pattern_context(&memory);
    *out = fval_bool(
        pattern_match(rule->args[1].pattern, fval_span(&v), pcre2_match_data_create(1, context),
                      pcre2_match_context_create(context), r->alloc, &steps, &stopped));
    arena_close(&arena);
    r->steps = stopped ? -1 : PATTERN_STEPS_MAX - (int64_t)steps;
    return run_charge(r, 0);
}
