/* An environment's flags as one document in flagd's form. */
#include "core/flagset/flagset_int.h"
#include "base/text.h"
#include "core/flagset/segment.h"

/* Weights of a percentage: hundredths of a percent, as core/flag counts them. */
enum { WHOLE = 10000 };

struct writing {
    struct buf *out;
    bool comma;
    bool merged; /* for the merged definition of a rollout */
    bool stable; /* see flagset_plain_write_stable */
};

static void name_write(struct writing *w, struct span name)
{
    struct fval text = { .type = FVAL_TEXT, .n = (uint32_t)name.len, .text = name.data };
    if (w->comma)
        buf_u8(w->out, ',');
    fval_write(&text, w->out);
    buf_u8(w->out, ':');
    w->comma = true;
}

const struct fval_member *flagset_member(const struct fval *def, const char *name)
{
    return fval_find_member(def, span_text(name));
}

/* Whether a rule may split by a hash; what a shared one does is not looked at. */
bool flagset_may_split(const struct fval *v)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        if (flagset_may_split(&v->items[i]))
            return true;
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++)
        if (span_is(v->members[i].name, "fractional") || span_is(v->members[i].name, "$ref") ||
            flagset_may_split(&v->members[i].value))
            return true;
    return false;
}

enum { REFS_MAX = 16 };
/* What a rule contains, itself or in its segments: an operator that flagd lacks, or a split. */
enum { HAS_OURS = 1, HAS_SPLIT = 2, KNOWN = 4 };

static unsigned traits_of(const struct fval *v, struct flagset *s, int refs);

/* The result is cached for each rule and depth, because many paths can lead to one rule. */
static unsigned traits_of_segment(struct flagset *s, struct span name, int refs)
{
    long i = shared_rules_find(s->rules, name);
    if (i < 0 || refs == REFS_MAX)
        return i < 0 ? 0 : HAS_OURS;
    if (!s->portability)
        s->portability = arena_zero(&s->arena, (size_t)s->shared.n * REFS_MAX);
    uint8_t *known = &s->portability[i * REFS_MAX + refs];
    if (!*known)
        *known = (uint8_t)(KNOWN | traits_of(&flagset_segment(s, (size_t)i)->value, s, refs + 1));
    return *known;
}

static unsigned traits_of(const struct fval *v, struct flagset *s, int refs)
{
    static const char *const ours[] = { "val", "exists", "??", "try", "throw", "version" };
    unsigned traits = 0;
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        traits |= traits_of(&v->items[i], s, refs);
    if (v->type != FVAL_OBJECT || v->n != 1)
        return traits;
    const struct fval_member *op = v->members;
    for (size_t i = 0; i < sizeof(ours) / sizeof(ours[0]); i++)
        if (span_is(op->name, ours[i]))
            return HAS_OURS;
    if (operator_is_since_0_4(op->name))
        return HAS_OURS;
    if (span_is(op->name, "$ref"))
        return traits_of_segment(s, fval_span(&op->value), refs);
    return traits_of(&op->value, s, refs) | (span_is(op->name, "fractional") ? HAS_SPLIT : 0);
}

/* Whether who evaluates by himself deals users out as this flag does. */
static bool is_own_hash(const struct fval *bucketing, enum flagset_hash hash)
{
    static const char *const names[FLAGSET_HASHES] = { "flagd2", "flagd3" };
    if (!bucketing)
        return hash == FLAGSET_FLAGD2;
    const struct fval *how = fval_find(bucketing, SPAN("algorithm"));
    return span_is(fval_span(how ? how : bucketing), names[hash]) &&
           !fval_find(bucketing, SPAN("seed"));
}

static bool has(const struct fval *def, const char *name)
{
    return flagset_member(def, name) != NULL;
}

/* Only "enabled" stands there. */
static bool for_all(const struct fval *def)
{
    const struct fval *targeting = fval_find(def, SPAN("targeting"));
    return has(def, "enabled") && !has(def, "percentage") && !has(def, "target_users") &&
           !has(def, "variants") && !(targeting && targeting->n);
}

static bool is_short(const struct fval *def)
{
    return has(def, "percentage") || has(def, "target_users") || for_all(def);
}

bool flagset_is_killed(const struct fval *def)
{
    const struct fval *kill = fval_find(def, SPAN("kill"));
    const struct fval *enabled = fval_find(def, SPAN("enabled"));
    return (kill && kill->type == FVAL_TRUE) || (enabled && enabled->type == FVAL_FALSE);
}

static double percentage_of(const struct fval *def)
{
    const struct fval *v = fval_find(def, SPAN("percentage"));
    return v && v->type == FVAL_NUMBER ? v->number : 0;
}

static const struct {
    const char *name;
    enum { TRANSLATED, HASH, UNSUPPORTED, COMMENT } how;
    const char *why;
} fields[] = {
#define FLAG_FIELD(name, take, flagd, rollout) { name, flagd, "flagd has no " name },
#include "core/flag/field.def"
#undef FLAG_FIELD
};

const char *flagset_why_not_plain(const struct fval *def, struct flagset *s, enum flagset_hash hash)
{
    const struct fval *targeting = fval_find(def, SPAN("targeting"));
    double share = percentage_of(def);
    if (flagset_says_off(def)) /* It is sent without its rules. */
        return NULL;
    unsigned traits = targeting ? traits_of(targeting, s, 0) : 0;
    bool splits = (share > 0 && share < 100) || traits & HAS_SPLIT;
    if (traits & HAS_OURS)
        return FLAGSET_OWN_OPERATOR;
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        const struct fval *v = fval_find(def, span_text(fields[i].name));
        if (fields[i].how == UNSUPPORTED && v && (v->type != FVAL_LIST || v->n))
            return fields[i].why;
        if (fields[i].how == HASH && splits && !is_own_hash(v, hash))
            return "it splits users by another hash";
    }
    return NULL;
}

/* ---- targeting ---- */

/* Without a targeting key, a percentage fails but "fractional" does not. A merged definition marks
 * its percentages with a variable that is always null, so that confman's answer stays the same.
 * flagd's schema accepts an unknown $flagd variable only in the list form of "var". */
static void share_write(const struct fval *def, const struct writing *w)
{
    struct buf *out = w->out;
    bool merged = w->merged;
    static const struct fval off = { .type = FVAL_TEXT, .n = 3, .text = (const uint8_t *)"off" };
    const struct fval *first = fval_find(def, SPAN("defaultVariant"));
    const struct fval *variants = fval_find(def, SPAN("variants"));
    double exact = percentage_of(def) * (WHOLE / 100);
    int weight = (int)exact + (exact > (int)exact);
    if (weight == 0) {
        buf_text(out, "null");
        return;
    }
    if (percentage_of(def) == 100 && !w->stable) { /* A split would need a targeting key. */
        buf_text(out, "{\"if\":[true,\"on\",null]}");
        return;
    }
    bool has_default =
        first ? first->type != FVAL_NULL : !variants || fval_find(variants, fval_span(&off));
    if (!has_default && !merged) { /* Providers require a name for each part of a split. */
        buf_format(
            out,
            "{\"if\":[{\"==\":[{\"fractional\":[[\"on\",%d],[\"off\",%d]]},\"on\"]},\"on\",null]}",
            weight, WHOLE - weight);
        return;
    }
    if (merged)
        buf_text(out, "{\"if\":[{\"var\":[\"$flagd.needsTargetingKey\"]},null,");
    buf_format(out, "{\"fractional\":[[\"on\",%d],[", weight);
    if (has_default)
        fval_write(first ? first : &off, out);
    else
        buf_text(out, "null");
    buf_format(out, ",%d]]}%s", WHOLE - weight, merged ? "]}" : "");
}

static void shorthand_write(const struct fval *def, const struct writing *w)
{
    struct buf *out = w->out;
    const struct fval_member *users = flagset_member(def, "target_users");
    if (for_all(def)) { /* A split would need a targeting key. */
        buf_text(out, "{\"if\":[true,\"on\",null]}");
        return;
    }
    if (!users) {
        share_write(def, w);
        return;
    }
    buf_text(out, "{\"if\":[{\"in\":[{\"var\":\"targetingKey\"},");
    if (w->stable)
        buf_span(out, users->raw);
    else
        flagset_write_users(&users->value, out);
    buf_text(out, "]},\"on\",");
    share_write(def, w);
    buf_text(out, "]}");
}

static void bound_write(const struct fval *schedule, const char *name, const char *operation,
                        bool comma, struct buf *out)
{
    const struct fval *at = fval_find(schedule, span_text(name));
    int64_t ms = 0;
    if (!at || !flag_time_read(at, &ms))
        return;
    buf_format(out, "%s{\"%s\":[{\"var\":\"$flagd.timestamp\"},%lld]}", comma ? "," : "", operation,
               (long long)(ms / 1000));
}

/* Outside of a schedule no rule holds; inside, the others do. */
static void targeting_write(const struct fval *def, struct writing *w)
{
    const struct fval *schedule = fval_find(def, SPAN("schedule"));
    const struct fval_member *rule = flagset_member(def, "targeting");
    bool shorthand = is_short(def);
    bool ruled = rule && rule->value.type == FVAL_OBJECT && rule->value.n;
    if ((w->stable ? flagset_is_killed : flagset_says_off)(def) || !(ruled || shorthand))
        return;
    name_write(w, SPAN("targeting"));
    if (schedule) {
        buf_text(w->out, "{\"if\":[{\"and\":[");
        bound_write(schedule, "from", ">=", false, w->out);
        bound_write(schedule, "until", "<", fval_find(schedule, SPAN("from")) != NULL, w->out);
        buf_text(w->out, "]},");
    }
    if (ruled)
        buf_span(w->out, rule->raw);
    else
        shorthand_write(def, w);
    if (schedule)
        buf_text(w->out, ",null]}");
}

/* ---- flags ---- */

/* Python's provider rejects the whole document if a metadata name is empty, so providers do not get
 * such an entry. */
static void metadata_write(const struct fval *def, struct writing *w)
{
    const struct fval *metadata = fval_find(def, SPAN("metadata"));
    struct writing inner = { .out = w->out };
    if (!metadata || metadata->type != FVAL_OBJECT)
        return;
    name_write(w, SPAN("metadata"));
    buf_u8(w->out, '{');
    for (uint32_t i = 0; i < metadata->n; i++)
        if (metadata->members[i].name.len || w->merged) {
            name_write(&inner, metadata->members[i].name);
            buf_span(w->out, metadata->members[i].raw);
        }
    buf_u8(w->out, '}');
}

static void plain_write(const struct fval *def, struct writing w)
{
    static const char *const same[] = { "state", "variants", "defaultVariant" };
    const struct fval *variants = fval_find(def, SPAN("variants"));
    /* Go's provider rejects the whole document if a default variant does not exist. */
    bool has_off = !variants || fval_find(variants, SPAN("off"));
    const char *const otherwise[] = { "\"ENABLED\"", "{\"on\":true,\"off\":false}",
                                      has_off ? "\"off\"" : "null" };
    bool shorthand = is_short(def);
    struct buf *out = w.out;
    buf_u8(out, '{');
    for (int i = 0; i < 3; i++) {
        const struct fval_member *m = flagset_member(def, same[i]);
        if (!m && i > 0 && !shorthand)
            continue;
        name_write(&w, span_text(same[i]));
        if (m)
            buf_span(out, m->raw);
        else
            buf_text(out, otherwise[i]);
    }
    metadata_write(def, &w);
    targeting_write(def, &w);
    buf_u8(out, '}');
}

void flagset_plain_write(const struct fval *def, bool merged, struct buf *out)
{
    plain_write(def, (struct writing){ .out = out, .merged = merged });
}

void flagset_plain_write_stable(const struct fval *def, struct buf *out)
{
    plain_write(def, (struct writing){ .out = out, .stable = true });
}

static bool read_sayable(struct flagset *s, struct span text, enum flagset_hash hash,
                         struct fval *def)
{
    char why[FLAG_WHY_MAX];
    return fval_read(text, &s->all->spare, def, why) == ERR_OK && def->type == FVAL_OBJECT &&
           !flagset_why_not_plain(def, s, hash);
}

/* The segments that a document needs besides the shared ones. */
struct used_segments {
    struct flagset *set;
    const struct flagset_part *part;
    bool *used;
    bool hidden; /* The last flag uses one that the reader may not read. */
};

static void use_segment(void *context, struct span name)
{
    struct used_segments *u = context;
    long i = shared_rules_find(u->set->rules, name);
    if (i < 0 || u->used[i])
        return;
    u->used[i] = flagset_part_has_segment(u->set, u->part, (size_t)i);
    u->hidden |= !u->used[i];
}

/* Clients that cannot evaluate what a rollout serves keep the stored definition. */
static void entry_write(struct flagset *s, struct span name, enum flagset_hash hash,
                        struct used_segments *segments, struct writing *w)
{
    struct writing before = *w;
    size_t start = w->out->len;
    struct fval def;
    if (!read_sayable(s, flagset_definition(s, name), hash, &def) &&
        !read_sayable(s, kv_value(flagset_find(s, name, NULL)), hash, &def))
        return;
    name_write(w, name);
    flagset_plain_write(&def, false, w->out);
    segments->hidden = false;
    segment_visit_references(span_from(buf_all(w->out), start), s->all->alloc, use_segment,
                             segments);
    if (segments->hidden) {
        *w = before;
        w->out->len = start;
    }
}

/* Go's provider rejects the whole document if a shared rule has fewer than 3 bytes, such as [] or
 * 18. Such a constant is sent as a longer rule that gives the same value. A rule that providers
 * cannot evaluate is left out, like the flags that use it. */
void flagset_plain_write_shared(struct flagset *s, const bool *used, struct buf *out)
{
    const struct fval *shared = &s->shared;
    struct writing w = { .out = out };
    buf_u8(out, '{');
    for (uint32_t i = 0; i < shared->n; i++) {
        if ((i >= s->n_shared && !used[i]) ||
            traits_of_segment(s, shared->members[i].name, 0) & HAS_OURS)
            continue;
        name_write(&w, shared->members[i].name);
        size_t start = out->len;
        fval_write(&shared->members[i].value, out);
        if (out->len - start >= 3)
            continue;
        out->len = start;
        buf_text(out, "{\"if\":[true,");
        fval_write(&shared->members[i].value, out);
        buf_text(out, ",null]}");
    }
    buf_u8(out, '}');
}

/* Writes the document of a part, or of all flags if `part` is NULL. Leaves `b` empty if it exceeds
 * a limit. */
static void document_write(struct flagset *s, const struct flagset_part *part,
                           enum flagset_hash hash, struct buf *b)
{
    struct writing w = { .out = b };
    struct fval id = { .type = FVAL_TEXT,
                       .n = (uint32_t)s->environment.len,
                       .text = s->environment.data };
    size_t compiled_before = s->uncached_bytes;
    bool over = !part && s->over;
    struct used_segments segments = { s, part, ARENA_ARRAY(&s->all->spare, bool, s->shared.n + 1),
                                      false };
    buf_reset(b);
    buf_text(b, "{\"flags\":{");
    for (size_t i = 0; i < (part ? part->n : s->entries.n) && !over; i++) {
        struct span name = part ? part->names[i] : s->entries.items[i]->name;
        if (flagset_sound(s, name))
            entry_write(s, name, hash, &segments, &w);
        over = b->len > FLAGSET_DOCUMENT_MAX ||
               s->uncached_bytes - compiled_before > FLAGSET_UNCACHED_BYTES_MAX;
    }
    buf_text(b, "},\"$evaluators\":");
    flagset_plain_write_shared(s, segments.used, b);
    buf_text(b, ",\"metadata\":{\"flagSetId\":");
    fval_write(&id, b);
    buf_format(b, ",\"version\":\"%lld\"}}", (long long)kv_revision(s->kv));
    if (b->len > FLAGSET_DOCUMENT_MAX || over)
        buf_shrink(b, 0);
}

enum err flagset_document(struct flagset *s, enum flagset_hash hash, struct span *out)
{
    if (!s->documented[hash])
        document_write(s, NULL, hash, &s->document[hash]);
    s->documented[hash] = true;
    *out = buf_all(&s->document[hash]);
    return out->len ? ERR_OK : ERR_ANSWER_TOO_LARGE;
}

enum err flagset_part_document(struct flagset *s, const struct flagset_part *part,
                               enum flagset_hash hash, struct span *out)
{
    if (!part->id || s->part.id != part->id || s->part.generation != s->generation ||
        s->part.hash != hash)
        document_write(s, part, hash, &s->part.text);
    s->part.id = part->id;
    s->part.generation = s->generation;
    s->part.hash = hash;
    *out = buf_all(&s->part.text);
    return out->len ? ERR_OK : ERR_ANSWER_TOO_LARGE;
}

bool flagset_part_needs_others(struct flagset *s, const struct flagset_part *part)
{
    for (size_t i = 0; i < part->n; i++) {
        struct span text = kv_value(flagset_find(s, part->names[i], NULL));
        char why[FLAG_WHY_MAX];
        struct fval def;
        /* Most flags need no parsing, because they have that word in no spelling. */
        if ((!memmem(text.data, text.len, "prerequisites", 13) &&
             !memmem(text.data, text.len, "\\u", 2)) ||
            fval_read(text, &s->all->spare, &def, why) != ERR_OK)
            continue;
        const struct fval *needs = fval_find(&def, SPAN("prerequisites"));
        for (uint32_t k = 0; needs && needs->type == FVAL_LIST && k < needs->n; k++) {
            const struct fval *flag = fval_find(&needs->items[k], SPAN("flag"));
            if (flag && !span_list_contains(part->names, part->n, fval_span(flag)))
                return true;
        }
    }
    return false;
}
