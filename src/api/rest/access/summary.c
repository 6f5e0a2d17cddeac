/* Shows a role's key ranges as the grants that they came from. */
#include "api/rest/access/summary.h"
#include "api/rest/access/access.h"
#include "api/rest/access/grant.h"
#include "base/check.h"

/* ---- one range ---- */

static const struct {
    enum keys_prefix_id keys;
    const char *place;
    const char *read, *write;
} shown[] = {
    { KEYS_CONFIG, "environment", "[\"read\"]", "[\"read\",\"write\"]" },
    { KEYS_APPROVE, "environment", NULL, "[\"approve\"]" },
    { KEYS_OVERRIDE, "environment", NULL, "[\"override\"]" },
    { KEYS_PUT, "environment", NULL, "[\"put\"]" },
    { KEYS_DELETE, "environment", NULL, "[\"delete\"]" },
    { KEYS_PUBLISH, "environment", NULL, "[\"publish\"]" },
    { KEYS_PROPOSE, "environment", NULL, "[\"propose\"]" },
    { KEYS_SERVICE, "services", "[\"read\"]", "[\"read\",\"write\"]" },
    { KEYS_SECRET, "namespace", "[\"reveal\"]", "[\"reveal\",\"write\"]" },
};

/* Returns a part of a key as users write it in a grant. Service names are escaped in keys. */
static struct span as_typed(enum keys_prefix_id keys, struct span part, struct arena *arena)
{
    if (keys != KEYS_SERVICE)
        return part;
    uint8_t *out = arena_alloc(arena, part.len + 1);
    return span_of(out, percent_decode(part, out));
}

void grant_write(struct jsonw *w, const struct auth_permission *p, struct arena *arena)
{
    for (size_t i = 0; i < sizeof(shown) / sizeof(shown[0]); i++) {
        struct span root = keys_prefix(shown[i].keys);
        const char *verbs = p->right == AUTH_READ_WRITE ? shown[i].write
                            : p->right == AUTH_READ     ? shown[i].read
                                                        : NULL;
        if (!verbs || !span_starts(p->key, root) || !p->range_end.len ||
            !span_equal(p->range_end, kv_prefix_end(p->key, arena)))
            continue;
        struct span rest = span_from(p->key, root.len);
        const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
        if (!slash)
            continue;
        size_t len = (size_t)(slash - rest.data);
        jsonw_object(w);
        jsonw_put_text(w, shown[i].place, as_typed(shown[i].keys, span_of(rest.data, len), arena));
        jsonw_put_text(w, "prefix", as_typed(shown[i].keys, span_from(rest, len + 1), arena));
        jsonw_put_raw(w, "verbs", span_text(verbs));
        jsonw_object_end(w);
    }
}

/* ---- a whole role, as the grants that it was given ---- */

enum { SUMMARY_RANGES_MAX = 512 }; /* A larger role is shown as ranges, which takes less time. */

struct summary {
    struct jsonw *w;
    struct buf *text; /* If set, it gets the grants in words, and `w` is not used. */
    struct auth_permissions held;
    bool *explained; /* for each permission: it belongs to a grant that has been written */
    struct arena scratch;
};

/* Returns the role's permission that gives `p`. They are sorted by key and then by end. */
static const struct auth_permission *find_held(const struct auth_permissions *held,
                                               const struct auth_permission *p)
{
    size_t low = 0, high = held->n;
    while (low < high) {
        const struct auth_permission *at = &held->items[low + (high - low) / 2];
        int order = span_compare(at->key, p->key);
        order = order ? order : span_compare(at->range_end, p->range_end);
        if (!order)
            return at->right == p->right || at->right == AUTH_READ_WRITE ? at : NULL;
        if (order < 0)
            low = (size_t)(at - held->items) + 1;
        else
            high = (size_t)(at - held->items);
    }
    return NULL;
}

static bool holds_all(const struct auth_permissions *held, const struct grants *ranges)
{
    for (size_t i = 0; i < ranges->n; i++)
        if (!find_held(held, &ranges->items[i]))
            return false;
    return true;
}

static void describe_grant(struct buf *out, const struct grant *g)
{
    const char *before = out->len ? "; " : "";
    for (size_t i = 0; i < GRANT_WORDS; i++) {
        if (g->verbs & grant_words[i].bit) {
            buf_format(out, "%s%s", before, grant_words[i].name);
            before = ", ";
        }
    }
    buf_format(out, " on %s%.*s in %.*s",
               g->of == GRANT_SECRETS    ? "secrets "
               : g->of == GRANT_SERVICES ? "services "
                                         : "",
               SPAN_ARG(g->prefix.len ? g->prefix : SPAN("*")), SPAN_ARG(g->place));
}

/* True if the role has all that the verb gives, so that granting it again would add nothing. The
 * ranges of admin serve several prefixes, and are shown only with the first. */
static bool shows_verb(struct summary *s, struct grant g, unsigned verb)
{
    const struct grants *own = grant_own_ranges(g, verb, &s->scratch);
    struct grants all;
    bool is_new = verb != VERB_ADMIN;
    all.n = 0;
    g.verbs = verb;
    if (!holds_all(&s->held, own) || !grant_expand(&g, &s->scratch, &all) ||
        !holds_all(&s->held, &all))
        return false;
    for (size_t i = 0; i < own->n && !is_new; i++)
        is_new = !s->explained[find_held(&s->held, &own->items[i]) - s->held.items];
    return is_new;
}

/* Writes the grant with all verbs that the role has on its prefix, unless that explains nothing. */
static void summarize_grant(struct summary *s, struct grant g)
{
    static const char *const places_of[] = { [GRANT_CONFIGS] = "environment",
                                             [GRANT_SECRETS] = "namespace",
                                             [GRANT_SERVICES] = "services" };
    struct grants *all = ARENA_NEW(&s->scratch, struct grants);
    bool is_new = false;
    if (!utf8_valid(g.place) || !utf8_valid(g.prefix))
        return;
    for (size_t i = 0; i < GRANT_WORDS; i++)
        if (grant_words[i].of >> g.of & 1 && shows_verb(s, g, grant_words[i].bit))
            g.verbs |= grant_words[i].bit;
    bool fits = grant_expand(&g, &s->scratch, all);
    CHECK(fits);
    for (size_t i = 0; i < all->n; i++) {
        const struct auth_permission *p = find_held(&s->held, &all->items[i]);
        if (!p || p->right != all->items[i].right)
            continue;
        is_new |= !s->explained[p - s->held.items];
        s->explained[p - s->held.items] = true;
    }
    if (is_new && s->text)
        describe_grant(s->text, &g);
    if (!is_new || s->text)
        return;
    enum keys_prefix_id keys = g.of == GRANT_SERVICES ? KEYS_SERVICE : KEYS_CONFIG;
    jsonw_object(s->w);
    jsonw_put_text(s->w, places_of[g.of], as_typed(keys, g.place, &s->scratch));
    jsonw_put_text(s->w, "prefix", as_typed(keys, g.prefix, &s->scratch));
    jsonw_put_array(s->w, "verbs");
    for (size_t i = 0; i < GRANT_WORDS; i++) {
        size_t k = g.of == GRANT_SECRETS ? (i + 3) % GRANT_WORDS
                                         : i; /* reveal comes first, as read does */
        if (g.verbs & grant_words[k].bit)
            jsonw_text(s->w, span_text(grant_words[k].name));
    }
    jsonw_array_end(s->w);
    jsonw_object_end(s->w);
}

/* Looks for a grant whose ranges include the permission. */
static void summarize_permission(struct summary *s, const struct auth_permission *p)
{
    int row = keys_find_reserved_prefix(p->key);
    struct grant g = { .verbs = 0 };
    if (!grant_kind_of_keys(row, &g.of))
        return;
    g.prefix = span_from(p->key, keys_prefix((enum keys_prefix_id)row).len);
    if (row == KEYS_SEAL)
        (void)span_cut(&g.prefix, '/');
    g.place = span_cut(&g.prefix, '/');
    if (row != KEYS_ENV && row != KEYS_FLAGSET && g.place.len)
        summarize_grant(s, g);
    /* The verb admin stores its prefix only in the permission on schemas. */
    for (size_t i = 0; row == KEYS_ENV && g.place.len && i < s->held.n; i++) {
        struct span key = s->held.items[i].key;
        if (!span_starts(key, keys_prefix(KEYS_SCHEMA)) ||
            (s->explained[i] && s->explained[p - s->held.items]))
            continue;
        g.prefix = span_from(key, keys_prefix(KEYS_SCHEMA).len);
        if (s->held.items[i].right == AUTH_READ_WRITE)
            summarize_grant(s, g);
        arena_reset(&s->scratch);
    }
}

static const bool *summarize(struct summary s, struct arena *arena)
{
    struct auth_permissions held = s.held;
    s.explained = ARENA_ARRAY(arena, bool, held.n + 1);
    arena_open(&s.scratch, arena->alloc);
    /* The keys of admin come last, because a grant with other verbs may explain them. */
    for (int admin = 0; admin < 2 && held.n <= SUMMARY_RANGES_MAX; admin++) {
        for (size_t i = 0; i < held.n; i++) {
            int row = keys_find_reserved_prefix(held.items[i].key);
            if ((row == KEYS_ENV || row == KEYS_SEAL) == admin &&
                (!s.explained[i] || row == KEYS_ENV))
                summarize_permission(&s, &held.items[i]);
            arena_reset(&s.scratch);
        }
    }
    arena_close(&s.scratch);
    return s.explained;
}

const bool *grants_summarize(struct jsonw *w, struct auth_permissions held, struct arena *arena)
{
    return summarize((struct summary){ .w = w, .held = held }, arena);
}

void grants_describe(struct buf *out, struct auth_permissions given, const struct grant *revoked,
                     struct arena *arena)
{
    struct auth_permission *sorted = ARENA_ARRAY(arena, struct auth_permission, given.n + 1);
    for (size_t i = 0, k; i < given.n; i++) {
        for (k = i; k && span_compare(sorted[k - 1].key, given.items[i].key) > 0; k--)
            sorted[k] = sorted[k - 1];
        sorted[k] = given.items[i];
    }
    if (revoked) {
        describe_grant(out, revoked);
        return;
    }
    const bool *explained =
        summarize((struct summary){ .text = out, .held = { sorted, given.n } }, arena);
    for (size_t i = 0; i < given.n; i++)
        if (!explained[i])
            buf_format(out, "%s%s on key%s %.*s", out->len ? "; " : "",
                       sorted[i].right == AUTH_READ ? "read" : "write",
                       sorted[i].range_end.len ? "s from" : "", SPAN_ARG(sorted[i].key));
}
