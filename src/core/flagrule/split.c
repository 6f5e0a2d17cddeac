/* Translates percentages, "fractional" and "split" into integer bounds on a hash. */
#include "core/flagrule/flagrule_int.h"
#include "base/format.h"

enum { WHOLE = 10000 }; /* A percentage is counted in hundredths. */

/* The hash of the format that each bucketing uses, and how many values it has. */
static const struct {
    const char *name;
    uint64_t values;
    bool has_modulus;
} hashes[BUCKETING_COUNT] = {
    [BUCKET_FLAGD1] = { "murmur3-abs", (1ULL << 31) + 1, false },
    [BUCKET_FLAGD2] = { "murmur3", 1ULL << 32, false },
    [BUCKET_FLAGD3] = { "murmur3-cbor", 1ULL << 32, false },
    [BUCKET_UNLEASH] = { "murmur3", 0, true },
    [BUCKET_UNLEASH_VARIANT] = { "murmur3-variant", 0, true },
    [BUCKET_LAUNCHDARKLY] = { "sha1", 1ULL << 52, false },
    [BUCKET_GROWTHBOOK1] = { "fnv1a", 1000, true },
    [BUCKET_GROWTHBOOK2] = { "fnv1a-twice", 10000, true },
    [BUCKET_GOFF] = { "fnv1a", 100000, true },
    [BUCKET_FLIPT] = { "crc32", 1000, true },
};

/* The branches that a hash can reach, and the bounds between them. */
struct shares {
    struct hashing hashing;
    double total;
    uint64_t values, next; /* `next` is the first hash that has no branch yet. */
    struct fval *bounds;
    const struct expr **branches;
    uint32_t n;
};

static struct shares shares_open(struct arena *a, struct hashing h, double total, uint32_t count)
{
    uint64_t values = hashes[h.algorithm].values;
    if (!values) /* Unleash takes the total as the modulus. */
        values = total < 1 ? 1 : (uint64_t)total;
    return (struct shares){ .hashing = h,
                            .total = total,
                            .values = values,
                            .bounds = ARENA_ARRAY(a, struct fval, count + 1),
                            .branches = EXPR_ARRAY(a, count + 1) };
}

/* Gives the branch to the remaining hashes whose bucket is below `limit`. The bucket never falls as
 * the hash rises, so a binary search finds the bound, whatever the rounding is. */
static void shares_add(struct shares *s, double limit, const struct expr *branch)
{
    uint64_t low = s->next, high = s->values;
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        /* The format has 52 of LaunchDarkly's 60 bits. A float has 24. */
        uint64_t hash = s->hashing.algorithm == BUCKET_LAUNCHDARKLY ? middle << 8 | 0x80 : middle;
        if (flag_bucket_of_hash(s->hashing.algorithm, hash, s->total) < limit)
            low = middle + 1;
        else
            high = middle;
    }
    if (low == s->next)
        return;
    s->next = low;
    s->bounds[s->n] = (struct fval){ .type = FVAL_NUMBER, .number = (double)low };
    s->branches[s->n++] = branch;
}

static void shares_add_rest(struct shares *s, const struct expr *branch)
{
    if (s->next < s->values)
        s->branches[s->n++] = branch;
    s->next = s->values;
}

/* Returns what flag_bucket puts before the value. */
static struct span prefix_of(struct arena *a, struct hashing h)
{
    if (h.algorithm == BUCKET_UNLEASH || h.algorithm == BUCKET_UNLEASH_VARIANT)
        return ARENA_JOIN(a, h.seed, SPAN(":"));
    if (h.algorithm == BUCKET_LAUNCHDARKLY)
        return ARENA_JOIN(a, h.seed, h.salt.len ? SPAN(".") : SPAN(""), h.salt, SPAN("."));
    return h.algorithm == BUCKET_GROWTHBOOK1 ? SPAN("") : h.seed;
}

/* `value` is a string. Without `seeded`, it is hashed alone, as flagd does with an argument. */
static const struct expr *split(struct arena *a, const struct shares *s, bool seeded,
                                const struct expr *value)
{
    enum flag_bucketing how = s->hashing.algorithm;
    if (s->n == 1 && !(value->traits & MAY_FAIL))
        return s->branches[0];
    const char *hash = hashes[how].name;
    const struct expr *prefix = expr_string(a, seeded ? prefix_of(a, s->hashing) : SPAN(""));
    if (how == BUCKET_FLAGD3 && !seeded)
        prefix = &expr_null;
    else if (how == BUCKET_FLAGD3 && !s->hashing.seed.len)
        hash = "murmur3";
    unsigned types = 0;
    for (uint32_t i = 0; i < s->n; i++)
        types |= s->branches[i]->types;
    struct fval bounds = { .type = FVAL_LIST, .n = s->n - 1, .items = s->bounds };
    return expr_new(a, "split", types,
                    EXPRS(expr_string(a, span_text(hash)), prefix, value,
                          expr_string(a, how == BUCKET_GROWTHBOOK1 ? s->hashing.seed : SPAN("")),
                          expr_number(a, hashes[how].has_modulus ? (double)s->values : 0),
                          expr_bare(a, bounds), expr_new(a, "", types, s->branches, s->n)));
}

static const struct expr *key_variable(struct arena *a)
{
    static const struct fval name = { .type = FVAL_TEXT,
                                      .n = sizeof("targetingKey") - 1,
                                      .text = (const uint8_t *)"targetingKey" };
    return expr_var(a, &name, 1, NULL);
}

const struct expr *expr_targeting_key(struct arena *a)
{
    return expr_call(a, "cat", TYPE_STRING, EXPRS(key_variable(a)));
}

/* An SDK gives up at the text of a fraction or of a long integer, so the server decides those. */
const struct expr *expr_has_targeting_key(struct arena *a)
{
    const struct expr *key = key_variable(a);
    return expr_if(a,
                   EXPRS(expr_has_type(a, key, TYPE_STRING), key,
                         expr_has_type(a, key, TYPE_NUMBER), expr_targeting_key(a), &expr_false));
}

const struct expr *split_by_percentage(struct arena *a, const struct flag *flag,
                                       const struct expr *in, const struct expr *out)
{
    struct shares s =
        shares_open(a, (struct hashing){ flag->bucketing, flag->seed, flag->salt }, WHOLE, 2);
    shares_add(&s, flag->percentage * 100, in);
    shares_add_rest(&s, out);
    return split(a, &s, true, expr_targeting_key(a));
}

/* ---- fractional ---- */

struct entry {
    const struct expr *variant;
    double weight; /* negative if the server does not accept the entry */
};

/* Returns false if the weight is not a constant. */
static bool read_entry(struct translation *t, const struct rule *rule, bool whole,
                       struct entry *out)
{
    struct fval pair[2] = { { .type = FVAL_NULL } }, entry, variant;
    bool is_computed = !rule->op && rule->dynamic && rule->n <= 2;
    const struct expr *e = translate(t, is_computed ? &rule->args[0] : rule);
    const struct expr *weight = is_computed && rule->n == 2 ? translate(t, &rule->args[1]) : NULL;
    /* The server evaluates every entry, and the SDK only the chosen one. */
    if (is_computed ? e->traits & MAY_FAIL || (weight && weight->op) : e->op != NULL)
        return false;
    pair[1] = weight ? weight->value : pair[0];
    entry =
        is_computed ? (struct fval){ .type = FVAL_LIST, .n = rule->n, .items = pair } : e->value;
    if (is_computed)
        translate_allocate(t, 3 * sizeof(struct fval));
    if (!fractional_read_entry(&entry, whole, &variant, &out->weight))
        out->weight = -1;
    out->variant = is_computed ? e : expr_constant(t->arena, variant);
    return true;
}

/* Adds up the weights as core/flag/bucket.c does. The result has no branch if they are not valid.
 */
static struct shares shares_of(struct arena *a, struct hashing h, const struct entry *entries,
                               uint32_t n)
{
    bool floats = h.algorithm == BUCKET_LAUNCHDARKLY, valid = true;
    double total = 0, sum = 0;
    float float_sum = 0;
    for (uint32_t i = 0; i < n; i++) {
        valid &= entries[i].weight >= 0;
        total += entries[i].weight;
    }
    if (!valid || total <= 0 || total > INT32_MAX)
        return (struct shares){ .hashing = h };
    struct shares s = shares_open(a, h, floats ? 1 : total, n);
    for (uint32_t i = 0; i < n; i++) {
        sum += entries[i].weight;
        float_sum += (float)entries[i].weight / (float)total;
        if (i + 1 == n && entries[i].weight > 0)
            shares_add_rest(&s, entries[i].variant);
        else
            shares_add(&s, floats ? (double)float_sum : sum, entries[i].variant);
    }
    shares_add_rest(&s, &expr_null);
    return s;
}

static const struct expr *by_targeting_key(struct translation *t, const struct shares *s)
{
    struct arena *a = t->arena;
    t->needs_caller = true;
    if (t->in_loop)
        return &expr_remote;
    return expr_if(
        a, EXPRS(expr_has_targeting_key(a), split(a, s, true, expr_targeting_key(a)), &expr_null));
}

static const struct expr *by_value(struct translation *t, const struct shares *s,
                                   const struct expr *value)
{
    struct arena *a = t->arena;
    enum flag_bucketing how = s->hashing.algorithm;
    bool is_cbor = how == BUCKET_FLAGD3, is_flagd = flag_bucketing_is_flagd(how);
    unsigned hashed = is_cbor ? TYPE_STRING : TYPE_STRING | TYPE_NUMBER | TYPE_BOOLEAN;
    const struct expr *text = is_cbor || value->types == TYPE_STRING
                                  ? value
                                  : expr_call(a, "cat", TYPE_STRING, &value, 1);
    const struct expr *hash = split(a, s, !is_flagd, text);
    translate_allocate(t, is_cbor ? value->bytes + NUMBER_TEXT_MAX : NUMBER_TEXT_MAX);
    if (!(value->types & ~hashed))
        return hash;
    bool falls_back = is_flagd && !is_cbor && value->types & TYPE_NULL;
    /* The server takes a list for the first entry. */
    return expr_if(a,
                   EXPRS(expr_has_type(a, value, hashed), hash, expr_has_type(a, value, TYPE_NULL),
                         falls_back ? by_targeting_key(t, s) : &expr_null, &expr_unusual));
}

static const struct expr *choose(struct translation *t, struct hashing h, const struct rule *rule)
{
    const struct rule *first = rule->args;
    if (!rule->n || h.seed.len + h.salt.len > CONTEXT_STRING_CHARS) /* An SDK would give up. */
        return &expr_remote;
    uint32_t start = first->op || !(first->dynamic || first->value.type == FVAL_LIST);
    const struct expr *value = start ? translate(t, first) : NULL;
    struct entry *entries = ARENA_ARRAY(t->arena, struct entry, rule->n);
    translate_allocate(t, (double)sizeof(struct fval) * rule->n);
    translate_charge(t,
                     (CONTEXT_STRING_BYTES + (value ? value->bytes : 0)) * (STEP_ITEM_BYTES + 1));
    for (uint32_t i = start; i < rule->n; i++)
        if (!read_entry(t, &rule->args[i], flag_bucketing_is_flagd(h.algorithm),
                        &entries[i - start]))
            return &expr_remote;
    struct shares s = shares_of(t->arena, h, entries, rule->n - start);
    if (!s.n)
        return value ? &expr_remote : &expr_null;
    return value ? by_value(t, &s, value) : by_targeting_key(t, &s);
}

const struct expr *translate_fractional(struct translation *t, const struct rule *rule)
{
    const struct flag *f = t->flag;
    t->needs_caller = true;
    return f ? choose(t, (struct hashing){ f->bucketing, f->seed, f->salt }, rule) : &expr_remote;
}

const struct expr *translate_split(struct translation *t, const struct rule *rule)
{
    struct hashing h;
    struct rule fractional;
    return split_read(rule, &h, &fractional) ? choose(t, h, &fractional) : &expr_remote;
}
