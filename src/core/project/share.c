/* Reads the records of shares, and derives the permissions that they give. */
#include "core/project/share.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/flagset/segment.h"
#include "core/project/derive.h"

const char *const share_kind_words[SHARE_KINDS] = { "config", "secret", "segment" };

enum share_kind share_kind_parse(struct span word)
{
    enum share_kind kind = 0;
    while (kind < SHARE_KINDS && !span_is(word, share_kind_words[kind]))
        kind++;
    return kind;
}

/* ---- keys ---- */

static struct span owner_prefix(struct span owner, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_SHARE), owner, SPAN("/"));
}

static struct span pair_prefix(struct span owner, struct span reader, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_SHARE), owner, SPAN("/"), reader, SPAN("/"));
}

struct span share_key(const struct share *s, struct arena *arena)
{
    return ARENA_JOIN(arena, pair_prefix(s->owner, s->reader, arena),
                      span_text(share_kind_words[s->kind]), SPAN("/"), s->name);
}

bool share_key_parse(struct span key, struct share *out)
{
    if (!span_starts(key, keys_prefix(KEYS_SHARE)))
        return false;
    *out = (struct share){ .name = span_from(key, keys_prefix(KEYS_SHARE).len) };
    out->owner = span_cut(&out->name, '/');
    out->reader = span_cut(&out->name, '/');
    out->kind = share_kind_parse(span_cut(&out->name, '/'));
    return out->kind < SHARE_KINDS && out->name.len &&
           (out->kind == SHARE_SECRET || span_equal(project_name_of(out->name), out->owner));
}

struct span share_object_key(const struct share *s, struct span environment, struct arena *arena)
{
    if (s->kind == SHARE_SEGMENT)
        return segment_key(arena, environment, s->name);
    if (s->kind == SHARE_CONFIG)
        return ARENA_JOIN(arena, keys_prefix(KEYS_CONFIG), environment, SPAN("/"), s->name);
    return ARENA_JOIN(arena, keys_prefix(KEYS_SECRET), s->owner, SPAN("/"), environment, SPAN("/"),
                      s->name);
}

/* ---- lookups ---- */

bool share_load(const struct kv *kv, struct share *s, struct arena *arena)
{
    const struct kv_version *v = kv_get(kv, share_key(s, arena), 0);
    s->ended = v && span_is(kv_value(v), SHARE_ENDED);
    return v != NULL;
}

bool share_is_live(const struct kv *kv, struct share s, struct arena *arena)
{
    return share_load(kv, &s, arena) && !s.ended;
}

static void add_shares(const struct kv *kv, struct span prefix, struct arena *arena,
                       struct shares *all)
{
    struct kv_range r = { .key = prefix, .range_end = kv_prefix_end(prefix, arena) };
    struct kv_range_result found;
    CHECK(kv_range(kv, &r, arena, &found) == ERR_OK);
    if (!found.n)
        return;
    struct share *items = ARENA_ARRAY(arena, struct share, all->n + found.n);
    if (all->n)
        memcpy(items, all->items, all->n * sizeof(*items));
    all->items = items;
    for (size_t i = 0; i < found.n; i++)
        if (share_key_parse(kv_key(found.items[i]), &items[all->n]))
            items[all->n++].ended = span_is(kv_value(found.items[i]), SHARE_ENDED);
}

struct shares shares_given(const struct kv *kv, struct span owner, struct arena *arena)
{
    struct shares all = { NULL, 0 };
    if (owner.len)
        add_shares(kv, owner_prefix(owner, arena), arena, &all);
    return all;
}

static bool take_first_key(void *context, struct span key, const struct kv_version *v)
{
    (void)v;
    *(struct span *)context = key;
    return false;
}

/* Visits each project that shares anything once, whatever the number of its shares is. */
struct shares shares_received(const struct kv *kv, struct span reader, struct arena *arena)
{
    struct shares all = { NULL, 0 };
    struct span root = keys_prefix(KEYS_SHARE);
    for (struct span from = root;;) {
        struct span key = SPAN_NONE;
        kv_scan(kv, from, 0, take_first_key, &key);
        if (!span_starts(key, root))
            return all;
        struct span rest = span_from(key, root.len), owner = span_cut(&rest, '/');
        add_shares(kv, pair_prefix(owner, reader, arena), arena, &all);
        from = rest.len ? kv_prefix_end(owner_prefix(owner, arena), arena)
                        : ARENA_JOIN(arena, key, SPAN("\0"));
    }
}

struct project_names share_list_readers(struct shares all, struct span stored_name,
                                        struct arena *arena)
{
    struct span *names = arena_alloc(arena, (all.n + 1) * sizeof(*names));
    struct span segment = stored_name;
    bool may_be_segment = segment_strip_suffix(&segment);
    size_t n = 0;
    for (size_t i = 0; i < all.n; i++) {
        const struct share *s = &all.items[i];
        if (s->kind == SHARE_CONFIG
                ? span_equal(s->name, stored_name)
                : s->kind == SHARE_SEGMENT && may_be_segment && span_equal(s->name, segment))
            names[n++] = s->reader;
    }
    return (struct project_names){ names, n };
}

static bool is_reviewed(const struct kv *kv, const struct project *p, struct span environment,
                        struct arena *arena)
{
    struct project_environment e;
    return project_find_environment(kv, p, environment, arena, &e) && e.reviewed;
}

struct project_names share_environments(const struct kv *kv, struct span owner,
                                        const struct project *reader, enum share_kind kind,
                                        struct arena *arena)
{
    struct span *names = ARENA_ARRAY(arena, struct span, reader->environments.n + 1);
    struct project p;
    size_t n = 0;
    if (!project_load(kv, owner, arena, &p))
        return (struct project_names){ names, 0 };
    for (size_t i = 0; i < reader->environments.n; i++) {
        struct span name = reader->environments.items[i];
        if (project_has(p.environments, name) &&
            (kind != SHARE_SECRET || !is_reviewed(kv, &p, name, arena) ||
             is_reviewed(kv, reader, name, arena)))
            names[n++] = name;
    }
    return (struct project_names){ names, n };
}

/* ---- transactions ---- */

static struct kv_op delete_prefix(struct span prefix, struct arena *arena)
{
    return (struct kv_op){ .type = KV_OP_DELETE,
                           .del = { .key = prefix, .range_end = kv_prefix_end(prefix, arena) } };
}

void shares_end_all(const struct kv *kv, struct span project, struct kv_txn *txn,
                    struct arena *arena)
{
    struct shares received = shares_received(kv, project, arena);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, txn->n_success + received.n + 1);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + 1);
    txn->success = memcpy(ops, txn->success, txn->n_success * sizeof(*ops));
    txn->compares = memcpy(compares, txn->compares, txn->n_compares * sizeof(*compares));
    compares[txn->n_compares++] = (struct kv_compare){ .key = keys_prefix(KEYS_SHARE),
                                                       .range_end = keys_prefix_end(KEYS_SHARE),
                                                       .target = KV_IF_MOD,
                                                       .result = KV_IF_LESS,
                                                       .number = kv_revision(kv) + 1 };
    if (shares_given(kv, project, arena).n)
        ops[txn->n_success++] = delete_prefix(owner_prefix(project, arena), arena);
    for (size_t i = 0; i < received.n; i++)
        if (!i || !span_equal(received.items[i].owner, received.items[i - 1].owner))
            ops[txn->n_success++] =
                delete_prefix(pair_prefix(received.items[i].owner, project, arena), arena);
}

struct span share_owner_of_txn(const struct kv_txn *txn)
{
    struct span owner = SPAN_NONE;
    for (size_t i = 0; i < txn->n_compares; i++)
        if (txn->compares[i].target != KV_IF_MOD ||
            !(span_starts(txn->compares[i].key, keys_prefix(KEYS_SHARE)) ||
              span_starts(txn->compares[i].key, keys_prefix(KEYS_PROJECT))))
            return SPAN_NONE;
    for (size_t i = 0; i < txn->n_success && !txn->n_failure; i++) {
        const struct kv_op *op = &txn->success[i];
        bool puts = op->type == KV_OP_PUT && !op->put.lease;
        bool deletes = op->type == KV_OP_DELETE && !op->del.range_end.len;
        struct share s;
        if (!(puts || deletes) || !share_key_parse(puts ? op->put.key : op->del.key, &s) ||
            (i && !span_equal(s.owner, owner)))
            return SPAN_NONE;
        owner = s.owner;
    }
    return owner;
}

/* ---- permissions ---- */

/* True if one of the role's first n permissions lets it read everything below the prefix. */
static bool reads_prefix(const struct deriver *d, size_t n, struct span prefix)
{
    for (const struct auth_permission *p = d->list.items; p < d->list.items + n; p++)
        if (p->right != AUTH_WRITE && p->range_end.len && span_starts(prefix, p->key))
            return true;
    return false;
}

/* Returns the environments in which the role reads its own project's configs and flags. */
static struct project_names find_readable(const struct deriver *d)
{
    struct span *names = ARENA_ARRAY(d->arena, struct span, d->list.n + 1);
    struct span root = keys_prefix(KEYS_CONFIG);
    struct span own = ARENA_JOIN(d->arena, d->project->name, SPAN("/"));
    size_t n = 0;
    for (const struct auth_permission *p = d->list.items; p < d->list.items + d->list.n; p++) {
        if (p->right == AUTH_WRITE || !span_starts(p->key, root))
            continue;
        struct span rest = span_from(p->key, root.len);
        names[n] = span_cut(&rest, '/');
        n += span_equal(rest, own);
    }
    return (struct project_names){ names, n };
}

/* Returns the environments in which the role may reveal the owner's shared secrets. */
static struct project_names find_revealed(struct deriver *d, size_t n_own, struct span owner)
{
    struct project_names all = share_environments(d->kv, owner, d->project, SHARE_SECRET, d->arena);
    struct span *names = ARENA_ARRAY(d->arena, struct span, all.n + 1);
    struct span folders = derive_folder(d, KEYS_SECRET, d->project->name);
    size_t n = 0;
    for (size_t i = 0; i < all.n; i++)
        if (reads_prefix(d, n_own, ARENA_JOIN(d->arena, folders, all.items[i], SPAN("/"))))
            names[n++] = all.items[i];
    return (struct project_names){ names, n };
}

/* Whoever can change the application can make it look up any service of its environment. */
static void allow_lookups(struct deriver *d)
{
    static const enum keys_prefix_id kinds[] = { KEYS_SERVICE, KEYS_HEALTH, KEYS_MAINTENANCE };
    struct project_names listed = project_environment_names(d->kv, d->project, d->arena);
    for (size_t i = 0; i < listed.n; i++) {
        struct span name_space =
            project_service_namespace(d->kv, d->project, listed.items[i], d->arena);
        for (size_t k = 0; name_space.len && k < sizeof(kinds) / sizeof(*kinds); k++)
            derive_allow_prefix(d, AUTH_READ, derive_folder(d, kinds[k], name_space));
    }
}

void share_derive(struct deriver *d, enum project_role_kind kind)
{
    if (!d->has_0_5)
        return;
    if (kind >= PROJECT_DEVELOPER && kind <= PROJECT_OWNER)
        allow_lookups(d);
    struct shares all = shares_received(d->kv, d->project->name, d->arena);
    if (!all.n)
        return;
    struct project_names readable = find_readable(d), revealed = { NULL, 0 };
    struct span owner = SPAN_NONE; /* of `revealed` */
    size_t n_own = d->list.n;
    for (const struct share *s = all.items; s < all.items + all.n; s++) {
        if (s->kind == SHARE_SECRET && !span_equal(s->owner, owner)) {
            owner = s->owner;
            revealed = find_revealed(d, n_own, owner);
        }
        struct project_names where = s->kind == SHARE_SECRET ? revealed : readable;
        for (size_t i = 0; i < where.n && !s->ended; i++)
            derive_allow_key(d, AUTH_READ, share_object_key(s, where.items[i], d->arena));
    }
}
