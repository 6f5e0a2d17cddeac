/* Rights as people say them, roles x environments x prefixes x verbs, as ranges of keys. What a
 * verb stands for is a table; a permission that came by another way is shown as it is.
 *
 * A revocation fails unless the role has one of its verbs on exactly its prefix. Revoking one of
 * several grants of admin can remove a permission that another needs (revoked_ranges). A
 * revocation is planned again if the role changes meanwhile; the last attempt is applied
 * regardless, so that other changes cannot prevent it. */
#include "api/rest/access/grant.h"
#include "api/rest/access/access.h"
#include "api/rest/access/summary.h"
#include "base/check.h"

#define CONFIGS (1U << GRANT_CONFIGS)
#define SECRETS (1U << GRANT_SECRETS)
#define SERVICES (1U << GRANT_SERVICES)

const struct grant_word grant_words[GRANT_WORDS] = {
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
    for (size_t i = 0; i < GRANT_WORDS && word; i++) {
        if (strcmp(word, grant_words[i].name) != 0)
            continue;
        g->verbs |= grant_words[i].bit;
        if (grant_words[i].of >> g->of & 1)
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

bool grant_kind_of_keys(int keys, enum grant_of *out)
{
    const struct place *at = places;
    while (at < places + PLACES && ((int)at->keys != keys || !at->by_place))
        at++;
    if (at < places + PLACES)
        *out = at->of;
    return at < places + PLACES;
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

struct grants *grant_own_ranges(struct grant g, unsigned verbs, struct arena *arena)
{
    struct grants *out = arena_alloc(arena, sizeof(*out)); /* It is too large to clear. */
    out->n = 0;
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
    const struct grants *ranges = grant_own_ranges(*g, verbs, arena);
    for (size_t i = 0; i < ranges->n; i++) {
        const struct auth_permission *p = &ranges->items[i];
        const struct auth_permission *has = find_range(held->items, held->n, p);
        if (p->right == AUTH_READ_WRITE && has && has->right != AUTH_READ)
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
    struct grants *kept = grant_own_ranges(*g, reads ? VERB_READ : 0, arena);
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
    if ((g->verbs & VERB_PUBLISH) && !(g->verbs & (VERB_PUT | VERB_DELETE)) &&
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
    const struct grants *ranges = grant_own_ranges(*g, verbs, arena);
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
        return grant_own_ranges(*g, g->verbs, arena);
    struct admin_part environment = find_admin_part(held, KEYS_ENV, g->place);
    struct admin_part schemas = find_admin_part(held, KEYS_SCHEMA, g->prefix);
    bool missing = (!environment.held && environment.others) || (!schemas.held && schemas.others);
    bool keeps_schemas = missing || (environment.others && !schemas.others);
    bool stays_admin = missing || (schemas.others && !environment.others);
    struct grants *taken = grant_own_ranges(*g, g->verbs & ~(unsigned)VERB_ADMIN, arena);
    const struct grants *admin = grant_own_ranges(*g, VERB_ADMIN, arena);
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

#define NOT_THE_WIDER_ONE                                                                          \
    "nothing was revoked: the role has this right through a wider permission; revoke that one, "   \
    "and grant narrower prefixes instead"

/* Checks that the role has each range of remove_permissions, or that the same request removes the
 * wider one through which it has it. */
static enum err check_removal(const struct auth_permissions *held, const struct auth_goal *g,
                              const char **detail)
{
    for (const struct auth_permission *p = g->taken; p < g->taken + g->n_taken; p++) {
        bool found = lists_right(held->items, held->n, p, p), listed = found;
        for (size_t k = 0; k < held->n && !listed; k++) {
            if (!includes(&held->items[k], p))
                continue;
            if (!lists_right(g->taken, g->n_taken, &held->items[k], p))
                return http_refuse(detail, ERR_BAD_REQUEST, NOT_THE_WIDER_ONE);
            found = true;
        }
        if (!found)
            return http_refuse(detail, ERR_PERMISSION_NOT_GRANTED,
                               "nothing was revoked: the role has no such permission; read the "
                               "role, and name the range as it does");
    }
    return ERR_OK;
}

/* True if the role has one of the grant's verbs on exactly its prefix. */
static bool holds_a_verb(const struct auth_permissions *held, struct grant g, struct arena *arena)
{
    unsigned named = g.verbs & ~(unsigned)VERB_ADMIN, verbs = named;
    if (g.of == GRANT_CONFIGS)
        verbs |= verbs_that_include(held, &g, arena) |
                 (named & (VERBS_ALONE | VERBS_DRAFT) ? VERB_WRITE : 0);
    const struct grants *ranges = grant_own_ranges(g, verbs, arena);
    for (const struct auth_permission *p = ranges->items; p < ranges->items + ranges->n; p++) {
        const struct auth_permission *has = find_range(held->items, held->n, p);
        if (has && p->range_end.len &&
            ((named & (VERB_READ | VERB_REVEAL)) ||
             (p->right != AUTH_READ && has->right != AUTH_READ)))
            return true;
    }
    g.verbs &= VERB_ADMIN;
    ranges = revoked_ranges(held, &g, arena);
    for (const struct auth_permission *p = ranges->items; p < ranges->items + ranges->n; p++)
        if (lists_right(held->items, held->n, p, &(struct auth_permission){ .right = AUTH_WRITE }))
            return true;
    return false;
}

enum err access_check_revocation(const struct access_request *a, const struct auth *auth,
                                 struct arena *arena, const char **detail)
{
    enum { SHOWN_MAX = 500 };
    struct auth_permissions held;
    struct buf grants;
    if (auth_role_permissions(auth, a->name, arena, &held) != ERR_OK)
        return ERR_OK;
    if (a->partial)
        return check_removal(&held, &a->goal, detail);
    if (holds_a_verb(&held, *a->revoked, arena))
        return ERR_OK;
    if (right_remains(&held, a->revoked, arena))
        return http_refuse(detail, ERR_BAD_REQUEST, NOT_THE_WIDER_ONE);
    buf_open(&grants, arena->alloc);
    grants_describe(&grants, held, NULL, arena);
    struct span shown = utf8_truncate(buf_all(&grants), SHOWN_MAX);
    *detail = arena_format(arena, "nothing was revoked: the role has no such grant; it has %.*s%s",
                           SPAN_ARG(shown.len ? shown : SPAN("none")),
                           shown.len < grants.len ? "..." : "");
    buf_close(&grants);
    return ERR_PERMISSION_NOT_GRANTED;
}

enum err access_check_removed_verbs(const struct access_request *a, const struct auth *auth,
                                    struct arena *arena, const char **detail)
{
    const unsigned including = VERB_WRITE | VERBS_ALONE | VERBS_DRAFT;
    struct auth_permissions held;
    if (auth_role_permissions(auth, a->name, arena, &held) != ERR_OK)
        return ERR_OK;
    for (const struct grant *g = a->grants; g < a->grants + a->n_grants; g++) {
        unsigned listed = 0;
        for (const struct grant *x = a->grants; x < a->grants + a->n_grants; x++)
            if (x->of == g->of && span_equal(x->place, g->place) &&
                span_equal(x->prefix, g->prefix))
                listed |= x->verbs;
        const struct grants *ranges = grant_own_ranges(*g, listed, arena);
        bool had = !(listed & (VERB_READ | VERB_REVEAL)) && (listed & including);
        for (const struct auth_permission *p = ranges->items; p < ranges->items + ranges->n; p++)
            had = had && (p->right == AUTH_READ ||
                          lists_right(held.items, held.n, p,
                                      &(struct auth_permission){ .right = AUTH_WRITE }));
        if (had)
            return http_refuse(detail, ERR_BAD_REQUEST,
                               "a grant has lost read or reveal, but its other verbs include that; "
                               "remove them too, or list it again");
    }
    return ERR_OK;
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

/* True if the role has one of the verbs on a longer prefix. */
static bool holds_narrower(const struct auth_permissions *held, const struct grant *g,
                           struct arena *arena)
{
    unsigned verbs = g->verbs & ~(unsigned)VERB_ADMIN;
    const struct grants *ranges = grant_own_ranges(
        *g, verbs & (VERBS_ALONE | VERBS_DRAFT) ? verbs | VERB_WRITE : verbs, arena);
    for (const struct auth_permission *p = ranges->items; p < ranges->items + ranges->n; p++)
        for (const struct auth_permission *has = held->items; has < held->items + held->n; has++)
            if (p->range_end.len && has->key.len > p->key.len && span_starts(has->key, p->key) &&
                ((verbs & (VERB_READ | VERB_REVEAL)) ||
                 (p->right != AUTH_READ && has->right != AUTH_READ)))
                return true;
    return false;
}

static const char *describe_what_remains(const struct auth_permissions *held, const struct grant *g,
                                         struct arena *arena)
{
    if (right_remains(held, g, arena))
        return "the role keeps this right through a wider permission; revoke that one too, and "
               "grant narrower prefixes instead";
    if (holds_narrower(held, g, arena))
        return "the role keeps its grant on a longer prefix; revoke that one too";
    if (g->of == GRANT_CONFIGS && (g->verbs & VERB_ADMIN) &&
        find_admin_part(held, KEYS_ENV, g->place).held)
        return "the role keeps admin on the environment; to remove that, also revoke admin there "
               "with the other prefixes whose schemas the role can write";
    return keeps_admin_without_read(held, g, arena)
               ? "the role keeps admin, which does not depend on reading; revoke admin too"
               : NULL;
}

/* Says what a revocation takes beyond its own verbs, judged by the permissions before it. */
static const char *describe_side_effect(const struct auth_permissions *held, const struct grant *g,
                                        struct arena *arena)
{
    struct admin_part environment = find_admin_part(held, KEYS_ENV, g->place);
    struct admin_part schemas = find_admin_part(held, KEYS_SCHEMA, g->prefix);
    if ((g->verbs & VERB_ADMIN) && environment.held && environment.others && schemas.held &&
        schemas.others)
        return "the role loses admin on this environment and on the schemas of this prefix, even "
               "if its other grants of admin include them; grant those again";
    if (g->verbs & (VERB_READ | VERB_WRITE) || !(g->verbs & (VERBS_ALONE | VERBS_DRAFT)))
        return NULL;
    if (holds_any(held, g, VERB_WRITE, arena))
        return "write includes that verb, so the role also loses write; grant the verbs that it "
               "should keep";
    return !(g->verbs & (VERB_PUT | VERB_DELETE)) &&
                   holds_any(held, g, verbs_that_include(held, g, arena) & (VERB_PUT | VERB_DELETE),
                             arena)
               ? "put and delete include that verb, so the role also loses them; grant the verbs "
                 "that it should keep"
               : NULL;
}

const char *access_revocation_warning(const struct access_request *a, const struct auth *auth,
                                      struct arena *arena)
{
    const struct grant *g = a->revoked;
    struct auth_permissions held;
    if (auth_role_permissions(auth, a->name, arena, &held) != ERR_OK)
        return NULL;
    const char *remains = describe_what_remains(&held, g, arena), *lost = a->side_effect;
    if (!lost && a->could_read && !(g->verbs & (VERB_READ | VERB_REVEAL)) &&
        !can_read(&held, g, arena))
        lost = g->of == GRANT_SECRETS ? "the role also loses reveal here; to keep it, grant reveal"
                                      : "the role also loses read here; to keep it, grant read";
    if (remains && lost)
        return arena_format(arena, "%s; and %s", remains, lost);
    return remains ? remains : lost;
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
    a->side_effect = shares ? describe_side_effect(&held, &g, arena) : NULL;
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
