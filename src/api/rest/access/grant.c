/* Rights as people say them, roles x environments x prefixes x verbs, as ranges of keys. What a
 * verb stands for is a table; a permission that came by another way is shown as it is.
 *
 * Revoking one of several grants of admin can remove a permission that another needs
 * (revoked_ranges). A revocation is planned again if the role changes meanwhile; the last attempt
 * is applied regardless, so that other changes cannot prevent it. */
#include "api/rest/rest_int.h"
#include "api/rest/access/access.h"
#include "api/rest/access/summary.h"
#include "base/check.h"
#include "core/keys/keys.h"

enum verb_bit {
    VERB_READ = 1,
    VERB_WRITE = 2,
    VERB_APPROVE = 4,
    VERB_REVEAL = 8,
    VERB_ADMIN = 16,
    VERB_PUT = 32, /* write is these three, and propose */
    VERB_DELETE = 64,
    VERB_PUBLISH = 128,
    VERB_PROPOSE = 256,
    VERB_OVERRIDE = 512,
};
#define VERBS_ALONE (VERB_PUT | VERB_DELETE | VERB_PUBLISH) /* rights of their own: core/keys */
#define VERBS_DRAFT (VERB_APPROVE | VERB_PUBLISH | VERB_PROPOSE)
#define VERBS_LOOK (VERB_READ | VERBS_ALONE | VERBS_DRAFT)

#define CONFIGS (1U << GRANT_CONFIGS)
#define SECRETS (1U << GRANT_SECRETS)
#define SERVICES (1U << GRANT_SERVICES)

static const struct {
    const char *name;
    unsigned bit, of;
} words[] = {
    { "read", VERB_READ, CONFIGS | SERVICES },
    { "write", VERB_WRITE, CONFIGS | SECRETS | SERVICES },
    { "approve", VERB_APPROVE, CONFIGS },
    { "reveal", VERB_REVEAL, SECRETS },
    { "admin", VERB_ADMIN, CONFIGS | SECRETS },
    { "put", VERB_PUT, CONFIGS },
    { "delete", VERB_DELETE, CONFIGS },
    { "publish", VERB_PUBLISH, CONFIGS },
    { "propose", VERB_PROPOSE, CONFIGS },
    { "override", VERB_OVERRIDE, CONFIGS },
};
enum { WORDS = sizeof(words) / sizeof(words[0]) };

/* Where the keys are that a verb speaks of: root, then place and a slash, then the prefix. Who may
 * write may read too: a write answers with what it wrote. */
static const struct place {
    enum keys_prefix_id keys;
    enum grant_of of;
    bool by_place, by_prefix; /* what of the grant stands behind the root */
    bool shared;              /* several grants give it: it is revoked with the last one */
    unsigned read, write;     /* verbs that give it */
} places[] = {
    { KEYS_CONFIG, GRANT_CONFIGS, true, true, false, VERBS_LOOK, VERB_WRITE },
    { KEYS_FLAG, GRANT_CONFIGS, true, true, false, VERBS_LOOK, VERB_WRITE },
    { KEYS_PUT, GRANT_CONFIGS, true, true, false, 0, VERB_PUT },
    { KEYS_DELETE, GRANT_CONFIGS, true, true, false, 0, VERB_DELETE },
    { KEYS_PUBLISH, GRANT_CONFIGS, true, true, false, 0, VERB_PUBLISH },
    { KEYS_PROPOSE, GRANT_CONFIGS, true, true, false, 0, VERB_PROPOSE },
    { KEYS_APPROVE, GRANT_CONFIGS, true, true, false, 0, VERB_APPROVE },
    { KEYS_OVERRIDE, GRANT_CONFIGS, true, true, false, 0, VERB_OVERRIDE },
    { KEYS_SCHEMA, GRANT_CONFIGS, false, true, false, 0, VERB_ADMIN },
    { KEYS_FLAGSET, GRANT_CONFIGS, true, false, false, VERBS_LOOK | VERB_WRITE, VERB_ADMIN },
    { KEYS_ENV, GRANT_CONFIGS, true, false, false, 0, VERB_ADMIN },
    { KEYS_SECRET, GRANT_SECRETS, true, true, false, VERB_REVEAL, VERB_WRITE },
    { KEYS_SEAL, GRANT_SECRETS, true, false, false, 0, VERB_ADMIN },
    { KEYS_SERVICE, GRANT_SERVICES, true, true, false, VERB_READ, VERB_WRITE },
    { KEYS_HEALTH, GRANT_SERVICES, true, true, false, VERB_READ, VERB_WRITE },
    { KEYS_MAINTENANCE, GRANT_SERVICES, true, true, false, VERB_READ, VERB_WRITE },
    { KEYS_ENV, GRANT_CONFIGS, false, false, true, ~0U, 0 },
    { KEYS_SCHEMA, GRANT_CONFIGS, false, false, true, ~0U, 0 },
    { KEYS_DRAFT, GRANT_CONFIGS, false, false, true, 0, VERB_WRITE | VERBS_DRAFT },
    { KEYS_DRAFT_DUE, GRANT_CONFIGS, false, false, true, 0, VERB_WRITE | VERBS_DRAFT },
};
enum { PLACES = sizeof(places) / sizeof(places[0]) };

/* Earlier releases also granted this range, so a revocation removes it. See permit_raw.c. */
static const struct place obsolete_reasons = { KEYS_LOG, GRANT_CONFIGS, true,      true,
                                               false,    VERBS_LOOK,    VERB_WRITE };

const char *grant_verb(struct grant *g, const char *word)
{
    for (size_t i = 0; i < WORDS && word; i++) {
        if (strcmp(word, words[i].name) != 0)
            continue;
        g->verbs |= words[i].bit;
        if (words[i].of >> g->of & 1)
            return NULL;
        return g->of == GRANT_SECRETS    ? "of a namespace the verbs are reveal, write, admin"
               : g->of == GRANT_SERVICES ? "of services the verbs are read and write"
                                         : "of an environment the verbs are read, propose, "
                                           "approve, put, delete, publish, write, admin, override";
    }
    return "a verb is one of read, propose, approve, put, delete, publish, write, admin, override; "
           "of "
           "secrets reveal, write, admin; of services read, write";
}

bool grants_add(struct grants *list, struct auth_permission p)
{
    for (size_t i = 0; i < list->n; i++) {
        struct auth_permission *has = &list->items[i];
        if (!span_equal(has->key, p.key) || !span_equal(has->range_end, p.range_end))
            continue;
        if (has->right != p.right)
            has->right = AUTH_READ_WRITE;
        return true;
    }
    if (list->n == REST_GRANTS_MAX)
        return false;
    list->items[list->n++] = p;
    return true;
}

/* Of secrets and services, a place is a namespace; one that is not by its prefix is a single key.
 */
static bool expand(const struct grant *g, const struct place *at, struct arena *arena,
                   struct grants *out)
{
    struct auth_permission p = { .right = AUTH_READ };
    struct buf b;
    unsigned given = at->of == g->of ? g->verbs : 0;
    if (!(given & (at->read | at->write)))
        return true;
    if (given & at->write)
        p.right = AUTH_READ_WRITE;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(at->keys));
    if (at->keys == KEYS_SEAL) /* below it are those of namespaces */
        buf_u8(&b, '/');
    if (at->by_place)
        buf_span(&b, g->place);
    if (at->by_place && at->by_prefix)
        buf_u8(&b, '/');
    if (at->by_prefix)
        buf_span(&b, g->prefix);
    p.key = arena_take(arena, &b);
    if (!at->by_place || at->by_prefix)
        p.range_end = kv_prefix_end(p.key, arena);
    return grants_add(out, p);
}

bool grant_expand(const struct grant *g, struct arena *arena, struct grants *out)
{
    bool ok = true;
    for (size_t i = 0; i < PLACES && ok; i++)
        if (!places[i].shared)
            ok = expand(g, &places[i], arena, out);
    out->own = out->n;
    for (size_t i = 0; i < PLACES && ok; i++)
        if (places[i].shared)
            ok = expand(g, &places[i], arena, out);
    return ok;
}

/* ---- revocation ---- */

static const struct auth_permission *find_range(const struct auth_permission *items, size_t n,
                                                const struct auth_permission *p)
{
    for (size_t i = 0; i < n; i++)
        if (span_equal(items[i].key, p->key) && span_equal(items[i].range_end, p->range_end))
            return &items[i];
    return NULL;
}

/* Returns the ranges that these verbs give on the grant's place and prefix, without those that all
 * grants share. */
static struct grants *own_ranges(struct grant g, unsigned verbs, struct arena *arena)
{
    struct grants *out = ARENA_NEW(arena, struct grants);
    g.verbs = verbs;
    bool fits = grant_expand(&g, arena, out);
    CHECK(fits);
    out->n = out->own;
    return out;
}

/* True if the role has one of these verbs on exactly the grant's place and prefix. */
static bool holds_any(const struct auth_permissions *held, const struct grant *g, unsigned verbs,
                      struct arena *arena)
{
    const struct grants *ranges = own_ranges(*g, verbs, arena);
    for (size_t i = 0; i < ranges->n; i++) {
        const struct auth_permission *p = &ranges->items[i];
        if (p->right == AUTH_READ_WRITE && find_range(held->items, held->n, p))
            return true;
    }
    return false;
}

/* True if the role will still have a permission on configs of the grant's environment. */
static bool keeps_environment(const struct auth_permissions *held, const struct grant *g,
                              const struct grants *taken, struct arena *arena)
{
    struct span root = ARENA_JOIN(arena, keys_prefix(KEYS_CONFIG), g->place, SPAN("/"));
    for (size_t i = 0; i < held->n; i++)
        if (span_starts(held->items[i].key, root) &&
            !find_range(taken->items, taken->n, &held->items[i]))
            return true;
    return false;
}

/* Verbs and grants share ranges: every verb includes reading the prefix, and every prefix includes
 * reading the environment's shared flag rules. Returns the rights that the remaining ones need. */
static struct grants *still_needed(const struct auth_permissions *held, const struct grant *g,
                                   const struct grants *taken, struct arena *arena)
{
    bool reads = holds_any(held, g, (VERBS_ALONE | VERBS_DRAFT) & ~g->verbs, arena);
    struct grants *kept = own_ranges(*g, reads ? VERB_READ : 0, arena);
    struct auth_permission rules = { .key = ARENA_JOIN(arena, keys_prefix(KEYS_FLAGSET), g->place),
                                     .right = AUTH_READ };
    const struct auth_permission *has = find_range(held->items, held->n, &rules);
    if (has && has->right != AUTH_READ && !(g->verbs & VERB_ADMIN))
        rules.right = has->right;
    if (rules.right != AUTH_READ || keeps_environment(held, g, taken, arena))
        grants_add(kept, rules);
    return kept;
}

/* Returns the narrow verbs that would still allow what is being revoked. */
static unsigned verbs_that_include(const struct auth_permissions *held, const struct grant *g,
                                   struct arena *arena)
{
    unsigned verbs = g->verbs & VERB_WRITE ? VERBS_ALONE : 0;
    if (g->verbs & VERB_READ)
        verbs |= VERB_OVERRIDE;
    if (g->verbs & (VERB_READ | VERB_PROPOSE))
        verbs |= VERBS_ALONE | VERBS_DRAFT;
    if ((g->verbs & VERBS_DRAFT) && !(g->verbs & (VERB_PUT | VERB_DELETE)) &&
        holds_any(held, g, VERB_PUT, arena) && holds_any(held, g, VERB_DELETE, arena))
        verbs |= VERB_PUT | VERB_DELETE;
    return verbs;
}

static bool covers(const struct auth_permission *wide, const struct auth_permission *p)
{
    bool unbounded = span_equal(wide->range_end, SPAN("\0"));
    return (wide->right == AUTH_READ_WRITE || wide->right == p->right) && p->range_end.len &&
           span_compare(wide->key, p->key) <= 0 &&
           (unbounded || span_compare(p->range_end, wide->range_end) <= 0);
}

/* True if one wider permission of the role gives a range that stands for one of these verbs. */
static bool holds_wider(const struct auth_permissions *held, const struct grant *g, unsigned verbs,
                        struct arena *arena)
{
    const struct grants *ranges = own_ranges(*g, verbs, arena);
    for (const struct auth_permission *p = ranges->items; p < ranges->items + ranges->n; p++) {
        if (p->right == AUTH_READ && !(verbs & (VERB_READ | VERB_REVEAL)))
            continue;
        for (size_t i = 0; i < held->n; i++)
            if (covers(&held->items[i], p))
                return true;
    }
    return false;
}

/* A grant of admin on configs is stored as two independent parts: permissions on the environment,
 * and one on the schemas of the prefix. Grants share these parts. */
struct admin_part {
    bool held;   /* the role has this part of the grant */
    bool others; /* it has the same part for another environment or prefix */
};

static struct admin_part find_admin_part(const struct auth_permissions *held,
                                         enum keys_prefix_id keys, struct span name)
{
    struct admin_part part = { false, false };
    struct span root = keys_prefix(keys);
    for (const struct auth_permission *p = held->items; p < held->items + held->n; p++) {
        if (p->right != AUTH_READ_WRITE || !span_starts(p->key, root) ||
            (p->range_end.len > 0) != (keys == KEYS_SCHEMA))
            continue;
        bool same = span_equal(span_from(p->key, root.len), name);
        part.held = part.held || same;
        part.others = part.others || !same;
    }
    return part;
}

/* Returns the ranges that a revocation removes. Clears admin in g->verbs if the role stays an
 * administrator of the environment. With several environments and several prefixes, it is unknown
 * which were granted together, so both parts are removed. */
static struct grants *revoked_ranges(const struct auth_permissions *held, struct grant *g,
                                     struct arena *arena)
{
    if (g->of != GRANT_CONFIGS || !(g->verbs & VERB_ADMIN))
        return own_ranges(*g, g->verbs, arena);
    struct admin_part environment = find_admin_part(held, KEYS_ENV, g->place);
    struct admin_part schemas = find_admin_part(held, KEYS_SCHEMA, g->prefix);
    bool missing = (!environment.held && environment.others) || (!schemas.held && schemas.others);
    bool keeps_schemas = missing || (environment.others && !schemas.others);
    bool stays_admin = missing || (schemas.others && !environment.others);
    struct grants *taken = own_ranges(*g, g->verbs & ~(unsigned)VERB_ADMIN, arena);
    const struct grants *admin = own_ranges(*g, VERB_ADMIN, arena);
    for (const struct auth_permission *p = admin->items; p < admin->items + admin->n; p++)
        if (span_starts(p->key, keys_prefix(KEYS_SCHEMA)) ? !keeps_schemas : !stays_admin)
            grants_add(taken, *p);
    if (stays_admin)
        g->verbs &= ~(unsigned)VERB_ADMIN;
    return taken;
}

/* True if a wider permission gives the role one of the revoked verbs. */
static bool right_remains(const struct auth_permissions *held, const struct grant *g,
                          struct arena *arena)
{
    /* Schemas span environments, so a wider admin permission can be that of another one. */
    unsigned verbs = g->verbs;
    if (g->of != GRANT_CONFIGS || !find_admin_part(held, KEYS_ENV, g->place).held)
        verbs &= ~(unsigned)VERB_ADMIN;
    if (verbs & (VERBS_ALONE | VERBS_DRAFT))
        verbs |= VERB_WRITE;
    return holds_wider(held, g, verbs, arena);
}

/* True if `wide` is a range that includes all keys of `p` and has read or write in common. */
static bool includes(const struct auth_permission *wide, const struct auth_permission *p)
{
    if (wide->right != p->right && wide->right != AUTH_READ_WRITE && p->right != AUTH_READ_WRITE)
        return false;
    bool ends_within = !span_equal(p->range_end, SPAN("\0")) &&
                       span_compare(p->key, wide->range_end) < 0 &&
                       span_compare(p->range_end, wide->range_end) <= 0;
    return span_compare(wide->key, p->key) <= 0 &&
           (ends_within || span_equal(wide->range_end, SPAN("\0")));
}

/* True if the list has an entry for exactly this range that shares a right with `of`. */
static bool lists_right(const struct auth_permission *items, size_t n,
                        const struct auth_permission *range, const struct auth_permission *of)
{
    const struct auth_permission *p = find_range(items, n, range);
    return p &&
           (p->right == of->right || p->right == AUTH_READ_WRITE || of->right == AUTH_READ_WRITE);
}

/* True if the role has a range of remove_permissions only through a wider one that it keeps. */
static bool removal_is_ineffective(const struct auth_permissions *held, const struct auth_goal *g)
{
    for (const struct auth_permission *p = g->taken; p < g->taken + g->n_taken; p++) {
        if (lists_right(held->items, held->n, p, p))
            continue;
        for (size_t k = 0; k < held->n; k++)
            if (includes(&held->items[k], p) &&
                !lists_right(g->taken, g->n_taken, &held->items[k], p))
                return true;
    }
    return false;
}

bool access_revocation_is_ineffective(const struct access_request *a, const struct auth *auth,
                                      struct arena *arena)
{
    const struct grant *g = a->revoked;
    struct auth_permissions held;
    if (auth_role_permissions(auth, a->name, arena, &held) != ERR_OK)
        return false;
    if (a->partial)
        return removal_is_ineffective(&held, &a->goal);
    const struct grants *ranges = own_ranges(*g, g->verbs, arena);
    for (size_t i = 0; i < ranges->n; i++)
        if (ranges->items[i].range_end.len && find_range(held.items, held.n, &ranges->items[i]))
            return false;
    return right_remains(&held, g, arena);
}

static bool keeps_admin_without_read(const struct auth_permissions *held, const struct grant *g,
                                     struct arena *arena)
{
    if (g->of == GRANT_SECRETS)
        return (g->verbs & VERB_REVEAL) && holds_any(held, g, VERB_ADMIN, arena);
    return g->of == GRANT_CONFIGS && (g->verbs & VERB_READ) &&
           find_admin_part(held, KEYS_ENV, g->place).held;
}

/* True if the role can read what the grant names, through this grant or a wider one. */
static bool can_read(const struct auth_permissions *held, const struct grant *g,
                     struct arena *arena)
{
    return holds_wider(held, g, g->of == GRANT_SECRETS ? VERB_REVEAL : VERB_READ, arena);
}

const char *access_revocation_warning(const struct access_request *a, const struct auth *auth,
                                      struct arena *arena)
{
    const struct grant *g = a->revoked;
    struct auth_permissions held;
    if (auth_role_permissions(auth, a->name, arena, &held) != ERR_OK)
        return NULL;
    if (right_remains(&held, g, arena))
        return "the role keeps this right through a wider permission; revoke that one too, and "
               "grant narrower prefixes instead";
    if (g->of == GRANT_CONFIGS && (g->verbs & VERB_ADMIN) &&
        find_admin_part(&held, KEYS_ENV, g->place).held)
        return "the role keeps admin on the environment; to remove that, also revoke admin there "
               "with the other prefixes whose schemas the role can write";
    if (keeps_admin_without_read(&held, g, arena))
        return "the role keeps admin, which does not depend on reading; revoke admin too";
    if (a->could_read && !(g->verbs & (VERB_READ | VERB_REVEAL)) && !can_read(&held, g, arena))
        return g->of == GRANT_SECRETS ? "the role also loses reveal here; to keep it, grant reveal"
                                      : "the role also loses read here; to keep it, grant read";
    return NULL;
}

/* Returns the verbs that the role has on any configs, leaving out the ranges in `without`. */
static unsigned held_verbs(const struct auth_permissions *held, const struct grants *without)
{
    unsigned verbs = 0;
    for (const struct auth_permission *p = held->items; p < held->items + held->n; p++) {
        if (without && find_range(without->items, without->n, p))
            continue;
        for (const struct place *at = places; at < places + PLACES; at++)
            if (at->of == GRANT_CONFIGS && !at->shared &&
                span_starts(p->key, keys_prefix(at->keys)))
                verbs |= p->right == AUTH_READ ? at->read & VERB_READ : at->write;
    }
    return verbs;
}

/* Adds each shared range to `kept` if a remaining verb gives it, or to `taken` if only the revoked
 * verbs did. */
static void plan_shared_ranges(const struct auth_permissions *held, struct grants *taken,
                               struct grants *kept, struct arena *arena)
{
    struct grant before = { .of = GRANT_CONFIGS, .verbs = held_verbs(held, NULL) };
    struct grant after = { .of = GRANT_CONFIGS, .verbs = held_verbs(held, taken) };
    for (const struct place *at = places; at < places + PLACES; at++) {
        bool remains = after.verbs & (at->read | at->write);
        bool fits =
            !at->shared || expand(remains ? &after : &before, at, arena, remains ? kept : taken);
        CHECK(fits);
    }
}

bool access_plan_revocation(struct access_request *a, const struct auth *auth, struct arena *arena)
{
    struct grant g = *a->revoked;
    struct auth_permissions held = { NULL, 0 };
    bool shares =
        auth_role_permissions(auth, a->name, arena, &held) == ERR_OK && g.of == GRANT_CONFIGS;
    a->could_read = can_read(&held, &g, arena);
    if (shares)
        g.verbs |= verbs_that_include(&held, &g, arena);
    struct grants *taken = revoked_ranges(&held, &g, arena);
    bool fits = expand(&g, &obsolete_reasons, arena, taken);
    CHECK(fits);
    a->goal.taken = taken->items;
    a->goal.n_taken = taken->n;
    if (!shares)
        return false;
    struct grants *kept = still_needed(&held, &g, taken, arena);
    plan_shared_ranges(&held, taken, kept, arena);
    a->goal.n_taken = taken->n;
    a->goal.permissions = kept->items;
    a->goal.n_permissions = 0;
    for (size_t i = 0; i < kept->n; i++)
        if (find_range(taken->items, taken->n, &kept->items[i]))
            kept->items[a->goal.n_permissions++] = kept->items[i];
    return true;
}

void access_require_existing_role(struct auth_goal *g)
{
    /* No role has this range. A goal that removes a range does not recreate a deleted role. */
    static const struct auth_permission no_range = { .right = AUTH_READ };
    g->taken = &no_range;
    g->n_taken = 1;
}

/* ---- and back, for people ---- */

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
    for (size_t i = 0; i < WORDS; i++) {
        if (g->verbs & words[i].bit) {
            buf_format(out, "%s%s", before, words[i].name);
            before = ", ";
        }
    }
    buf_format(out, " on %s%.*s in %.*s",
               g->of == GRANT_SECRETS    ? "secrets "
               : g->of == GRANT_SERVICES ? "services "
                                         : "",
               SPAN_ARG(g->prefix.len ? g->prefix : SPAN("*")), SPAN_ARG(g->place));
}

/* Writes the grant with all verbs that the role has on its prefix, unless that explains nothing. */
static void summarize_grant(struct summary *s, struct grant g)
{
    static const char *const places_of[] = { [GRANT_CONFIGS] = "environment",
                                             [GRANT_SECRETS] = "namespace",
                                             [GRANT_SERVICES] = "services" };
    struct grants *all = ARENA_NEW(&s->scratch, struct grants);
    bool is_new = false;
    for (size_t i = 0; i < WORDS; i++)
        if (words[i].of >> g.of & 1 &&
            holds_all(&s->held, own_ranges(g, words[i].bit, &s->scratch)))
            g.verbs |= words[i].bit;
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
    for (size_t i = 0; i < WORDS; i++) {
        size_t k =
            g.of == GRANT_SECRETS ? (i + 3) % WORDS : i; /* reveal comes first, as read does */
        if (g.verbs & words[k].bit)
            jsonw_text(s->w, span_text(words[k].name));
    }
    jsonw_array_end(s->w);
    jsonw_object_end(s->w);
}

/* Looks for a grant whose ranges include the permission. */
static void summarize_permission(struct summary *s, const struct auth_permission *p)
{
    int row = keys_find_reserved_prefix(p->key);
    const struct place *at = places;
    while (at < places + PLACES && ((int)at->keys != row || !at->by_place))
        at++;
    if (at == places + PLACES)
        return;
    struct grant g = { .of = at->of, .prefix = span_from(p->key, keys_prefix(at->keys).len) };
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
