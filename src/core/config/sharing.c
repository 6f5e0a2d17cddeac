/* Plans to give and end shares, and checks the references that go through them. */
#include "core/config/sharing.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/text.h"
#include "core/config/config_int.h"
#include "core/config/project.h"
#include "core/config/secret_refs.h"
#include "core/project/plan.h"
#include "core/rollout/rollout.h"

enum {
    SWEPT_MAX = 16, /* ended shares that one write removes once nothing refers to them */
    NAMED_MAX = 20, /* environments in one message */
};

/* ---- the references of a shared config ---- */

struct reference_check {
    const struct kv *kv;
    const struct share *share;
    struct arena *arena;
    const char *error;
};

/* A reference is resolved with its reader's permissions, so what is not shared cannot leak. But the
 * reader's application could not start. */
static bool reader_can_follow(const struct reference_check *c, const struct reference *r)
{
    struct share target = { project_name_of(r->key), c->share->reader, SHARE_CONFIG, r->key,
                            false };
    if (r->secret) {
        if (!span_starts(r->key, SPAN(SECRET_ENV_FOLDER)))
            return false;
        target.owner = r->name_space;
        target.kind = SHARE_SECRET;
        target.name = span_from(r->key, strlen(SECRET_ENV_FOLDER));
    } else if (r->environment.len && !span_is(r->environment, PROJECT_BASE)) {
        return false;
    } else if (span_starts(r->key, SPAN(PROJECT_SHARED_PREFIX))) {
        return true;
    }
    return span_equal(target.owner, target.reader) || share_is_live(c->kv, target, c->arena);
}

static void check_reference(void *context, const struct reference *r)
{
    struct reference_check *c = context;
    if (!c->error && !reader_can_follow(c, r))
        c->error = arena_format(c->arena,
                                "project %.*s could not read %.*s, because it refers to ${%.*s}; "
                                "share that too and name no environment in the reference, or copy "
                                "the value",
                                SPAN_ARG(c->share->reader), SPAN_ARG(c->share->name),
                                SPAN_ARG(utf8_truncate(r->text, CONFIG_KEY_MAX)));
}

static const char *check_value(const struct kv *kv, const struct share *s, struct span value,
                               uint8_t type, struct arena *arena)
{
    struct reference_check c = { kv, s, arena, NULL };
    config_for_each_reference(value, type, arena, check_reference, &c);
    return c.error;
}

static bool reaches(const struct kv *kv, struct span project, struct span environment,
                    struct arena *arena)
{
    struct project p;
    struct project_environment found;
    return project_load(kv, project, arena, &p) &&
           project_find_environment(kv, &p, environment, arena, &found);
}

const char *sharing_reference_error(const struct kv *kv, const struct change *x,
                                    struct arena *arena)
{
    struct span environment, name;
    config_split_key(x->key, &environment, &name);
    struct shares all = shares_given(kv, project_name_of(name), arena);
    for (size_t i = 0; i < all.n; i++) {
        const struct share *s = &all.items[i];
        if (s->ended || s->kind != SHARE_CONFIG || !span_equal(s->name, name))
            continue;
        const char *why = check_value(kv, s, x->value, x->type, arena);
        if (why && reaches(kv, s->reader, environment, arena))
            return why;
    }
    return NULL;
}

/* ---- references to a shared secret ---- */

bool sharing_judge_secret_use(const struct kv *kv, const struct project *reader, struct span owner,
                              struct span path, struct span environment, struct arena *arena,
                              const char **why)
{
    struct span folder = span_cut(&path, '/');
    struct span meant = secret_ref_path(kv, owner, SPAN(SECRET_ENV_FOLDER), environment, arena);
    *why = NULL;
    if (!share_is_live(kv, (struct share){ owner, reader->name, SHARE_SECRET, path, false }, arena))
        return false;
    if (!span_equal(folder, span_cut(&meant, '/'))) {
        *why = arena_format(arena,
                            "would give environment %.*s a secret of %.*s; write "
                            "${secret:%.*s/@env/PATH#FIELD}, which follows the environment",
                            SPAN_ARG(environment), SPAN_ARG(folder), SPAN_ARG(owner));
        return true;
    }
    if (project_has_environment(kv, reader, environment) &&
        !project_has(share_environments(kv, owner, reader, SHARE_SECRET, arena), folder))
        *why = arena_format(arena,
                            "is not shared in environment %.*s: project %.*s does not have it, or "
                            "reviews it while project %.*s does not; set another value there",
                            SPAN_ARG(environment), SPAN_ARG(owner), SPAN_ARG(reader->name));
    return true;
}

/* ---- finding out whether a share is in use ---- */

struct use_search {
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct share *share;
    struct arena *arena;
    struct map seen;             /* the hashes of the reader's keys that use the share */
    struct project_names places; /* the reader's environments */
    bool *breaks;                /* for each of them */
    struct span written_in;      /* the environment of one of those keys */
    const char *through;         /* describes a shared config that uses it */
};

/* Notes the environments that get the reader's config or flag `key`, which is in `environment`. */
static void note_heirs(struct use_search *u, struct span key, enum reference_kind kind,
                       struct span environment, struct span name)
{
    struct arena scratch;
    if (map_get(&u->seen, hash_bytes(key, 0)))
        return;
    map_set(&u->seen, hash_bytes(key, 0), u);
    u->written_in = arena_copy(u->arena, environment);
    arena_open(&scratch, u->arena->alloc);
    for (size_t i = 0; i < u->places.n; i++) {
        u->breaks[i] =
            u->breaks[i] || project_environment_gets(u->kv, u->places.items[i],
                                                     kind == LINK_CONFIG ? KEYS_CONFIG : KEYS_FLAG,
                                                     environment, name, &scratch);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
}

static bool visit_referrer(void *context, struct span key)
{
    struct use_search *u = context;
    struct share through = { .reader = u->share->reader, .kind = SHARE_CONFIG };
    enum reference_kind kind;
    struct span environment;
    if (!link_parse_store_key(key, &kind, &environment, &through.name))
        return true;
    through.owner = project_name_of(through.name);
    if (span_equal(through.owner, through.reader))
        note_heirs(u, key, kind, environment, through.name);
    else if (!u->through && kind == LINK_CONFIG && share_is_live(u->kv, through, u->arena))
        u->through =
            span_equal(through.owner, u->share->owner)
                ? arena_format(u->arena, "through the shared config %.*s", SPAN_ARG(through.name))
                : "through a config of another project";
    return true;
}

/* Does not name the reader's configs and flags, which the owner may not see. */
static const char *describe_use(const struct use_search *u)
{
    struct buf b;
    size_t n = 0;
    if (!u->written_in.len)
        return u->through;
    for (size_t i = 0; i < u->places.n; i++)
        n += u->breaks[i];
    buf_open(&b, u->arena->alloc);
    buf_text(&b, n > 1 ? "in environments" : "in environment");
    if (!n) /* Every environment overrides the reference. */
        buf_format(&b, " %.*s", SPAN_ARG(u->written_in));
    for (size_t i = 0, named = 0; i < u->places.n && named < NAMED_MAX; i++)
        if (u->breaks[i])
            buf_format(&b, "%s %.*s", named++ ? "," : "", SPAN_ARG(u->places.items[i]));
    if (n > NAMED_MAX)
        buf_format(&b, " and %zu more", n - NAMED_MAX);
    if (u->through)
        buf_format(&b, ", and %s", u->through);
    return arena_take_text(u->arena, &b);
}

static void search_links(struct use_search *u, enum reference_kind kind, bool exactly,
                         struct span place, struct span name)
{
    if (u->world->links)
        links_for_each_referrer(u->world->links, kind, exactly, place, name, u->arena,
                                visit_referrer, u);
}

/* The index of references does not cover the new values of running rollouts. Any mention of the
 * name counts there. */
static void search_rollouts(struct use_search *u)
{
    const struct rollout_set *set =
        u->world->rollouts ? rollout_get_rollouts_still_in_effect(u->world->rollouts) : NULL;
    for (size_t i = 0; set && i < set->n; i++) {
        const struct rollout *r = set->items[i];
        for (size_t k = 0; k < r->plan.n_changes; k++) {
            struct keys_buffer buffer;
            struct span key = r->plan.changes[k].key;
            const struct kv_version *v =
                kv_get(u->kv, rollout_build_staged_value_key(r->id, false, key, &buffer), 0);
            if (v && span_contains(kv_value(v), u->share->owner) &&
                span_contains(kv_value(v), u->share->name))
                visit_referrer(u, key);
        }
    }
}

/* Returns words that say where the reader uses the share, or NULL. */
static const char *find_use(const struct config_callbacks *world, const struct kv *kv,
                            const struct share *s, struct arena *arena)
{
    struct use_search u = { .world = world, .kv = kv, .share = s, .arena = arena };
    struct project reader;
    if (!project_load(kv, s->reader, arena, &reader))
        return NULL;
    struct project_scope scope = project_scope(kv, &reader, arena);
    u.places = project_environment_names(kv, &reader, arena);
    u.breaks = ARENA_ARRAY(arena, bool, u.places.n + 1);
    map_open(&u.seen, arena->alloc);
    if (s->kind == SHARE_SECRET)
        search_links(&u, LINK_SECRET, false, s->owner,
                     ARENA_JOIN(arena, SPAN(SECRET_ENV_FOLDER), s->name));
    for (size_t i = 0; i < scope.n; i++) {
        struct span place = scope.items[i].name;
        if (s->kind == SHARE_SECRET)
            search_links(&u, LINK_SECRET, false, s->owner,
                         ARENA_JOIN(arena, place, SPAN("/"), s->name));
        else
            search_links(&u, s->kind == SHARE_CONFIG ? LINK_CONFIG : LINK_RULE, false, place,
                         s->name);
        if (s->kind == SHARE_CONFIG)
            search_links(&u, LINK_CONFIG, true, place, s->name);
    }
    search_rollouts(&u);
    map_close(&u.seen);
    return describe_use(&u);
}

/* ---- segments whose share has ended ---- */

bool sharing_withholds_segment(const struct kv *kv, struct span segment, struct span flag,
                               struct arena *arena)
{
    struct share s = { project_name_of(segment), project_name_of(flag), SHARE_SEGMENT, segment,
                       false };
    return !span_equal(s.owner, s.reader) && share_load(kv, &s, arena) && s.ended;
}

static const char *find_used_segment(const struct config_callbacks *world, const struct kv *kv,
                                     struct span project, struct arena *arena)
{
    struct shares both[] = { shares_given(kv, project, arena),
                             shares_received(kv, project, arena) };
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < both[k].n; i++) {
            const struct share *s = &both[k].items[i];
            const char *use = s->kind == SHARE_SEGMENT ? find_use(world, kv, s, arena) : NULL;
            if (use)
                return arena_format(arena,
                                    "flags of project %.*s use the segment %.*s %s; remove those "
                                    "rules first",
                                    SPAN_ARG(s->reader), SPAN_ARG(s->name), use);
        }
    return NULL;
}

enum err sharing_plan_deletion(const struct config_callbacks *world, const struct kv *kv,
                               struct span project, struct arena *arena, struct project_plan *out)
{
    enum err e = project_plan_delete(kv, world->machine->auth, project, arena, out);
    if (e != ERR_OK)
        return e;
    out->detail = find_used_segment(world, kv, project, arena);
    return out->detail ? ERR_PROJECT_CONFLICT : ERR_OK;
}

/* ---- plans ---- */

static struct kv_op put_share(const struct share *s, struct span value, struct arena *arena)
{
    return (struct kv_op){ .type = KV_OP_PUT,
                           .put = { .key = share_key(s, arena), .value = value, .type = KV_JSON } };
}

static struct kv_op delete_share(const struct share *s, struct arena *arena)
{
    return (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = share_key(s, arena) } };
}

static struct kv_compare record_unchanged(const struct kv *kv, struct span project,
                                          struct arena *arena)
{
    struct span key = project_record_key(project, arena);
    const struct kv_version *v = kv_get(kv, key, 0);
    return mod_revision_equals(key, v ? v->mod_revision : 0);
}

/* Builds the transaction of `first`, which also removes ended shares that are no longer needed. */
static struct kv_txn build_txn(const struct config_callbacks *world, const struct kv *kv,
                               const struct share *s, struct kv_op first, struct arena *arena)
{
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, 3);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 1 + SWEPT_MAX);
    struct shares all = shares_given(kv, s->owner, arena);
    struct span own = share_key(s, arena);
    size_t n = 1, examined = 0;
    compares[0] = record_unchanged(kv, s->owner, arena);
    compares[1] = record_unchanged(kv, s->reader, arena);
    compares[2] = config_prefix_unchanged(kv, KEYS_SHARE);
    ops[0] = first;
    for (size_t i = 0; i < all.n && examined < SWEPT_MAX; i++) {
        const struct share *old = &all.items[i];
        examined += old->ended;
        if (old->ended && !span_equal(share_key(old, arena), own) &&
            !find_use(world, kv, old, arena))
            ops[n++] = delete_share(old, arena);
    }
    return (struct kv_txn){ .compares = compares, .n_compares = 3, .success = ops, .n_success = n };
}

static enum err fail(struct share_plan *out, enum err e, const char *detail)
{
    out->detail = detail;
    return e;
}

/* Checks that the object exists somewhere, and that the reader can resolve it wherever it does. */
static enum err check_object(const struct kv *kv, const struct share *s,
                             const struct project *reader, struct arena *arena,
                             struct share_plan *out)
{
    struct project_scope scope = project_scope(kv, reader, arena);
    bool exists = false;
    for (size_t i = 0; i < scope.n; i++) {
        const struct kv_version *v = kv_get(kv, share_object_key(s, scope.items[i].name, arena), 0);
        exists |= v != NULL;
        if (v && s->kind == SHARE_CONFIG &&
            (out->detail = check_value(kv, s, kv_value(v), v->type, arena)))
            return ERR_PROJECT_CONFLICT;
    }
    if (exists)
        return ERR_OK;
    return fail(out, ERR_NOT_FOUND,
                arena_format(arena,
                             "project %.*s has no %s %.*s in an environment of project %.*s; give "
                             "the exact name of one",
                             SPAN_ARG(s->owner), share_kind_words[s->kind], SPAN_ARG(s->name),
                             SPAN_ARG(s->reader)));
}

static const char *check_limits(const struct kv *kv, const struct share *s, struct arena *arena)
{
    struct shares received = shares_received(kv, s->reader, arena);
    size_t others = 0;
    for (size_t i = 0; i < received.n; i++)
        others += !span_equal(received.items[i].owner, s->owner) &&
                  (!i || !span_equal(received.items[i].owner, received.items[i - 1].owner));
    if (others >= SHARE_OWNERS_MAX)
        return arena_format(arena, "at most 100 projects can share with project %.*s",
                            SPAN_ARG(s->reader));
    return shares_given(kv, s->owner, arena).n < SHARES_MAX
               ? NULL
               : "a project gives at most 1,000 shares; end one with confman project unshare";
}

static const char *describe_withheld(const struct kv *kv, const struct share *s,
                                     const struct project *reader, struct arena *arena)
{
    struct project_names common = share_environments(kv, s->owner, reader, SHARE_CONFIG, arena);
    struct project_names served = share_environments(kv, s->owner, reader, s->kind, arena);
    struct buf b;
    if (served.n == common.n)
        return NULL;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < common.n; i++)
        if (!project_has(served, common.items[i]))
            buf_format(&b, "%s%.*s", b.len ? ", " : "it is not shared in ",
                       SPAN_ARG(common.items[i]));
    buf_format(&b, ", where project %.*s has a review and project %.*s has none",
               SPAN_ARG(s->owner), SPAN_ARG(s->reader));
    return arena_take_text(arena, &b);
}

/* Since the share ended, the object may have changed without the reader's review. Sharing it again
 * must not bring that value into an environment where nobody else has seen it. */
static const char *check_revival(const struct config_callbacks *world, const struct kv *kv,
                                 const struct share *s, const struct project *reader,
                                 struct arena *arena)
{
    struct project owner;
    if (s->kind == SHARE_SECRET || !project_load(kv, s->owner, arena, &owner))
        return NULL;
    struct project_scope ours = project_scope(kv, reader, arena);
    struct project_scope theirs = project_scope(kv, &owner, arena);
    bool escapes_review = false;
    for (const struct project_environment *e = ours.items; e < ours.items + ours.n; e++) {
        const struct project_environment *same = project_scope_find(theirs, e->name);
        escapes_review |= e->reviewed && same && !same->reviewed;
    }
    if (!escapes_review || !find_use(world, kv, s, arena))
        return NULL;
    return arena_format(arena,
                        "project %.*s still refers to %.*s, and would get its present value "
                        "without a review; ask its members to remove the references first",
                        SPAN_ARG(s->reader), SPAN_ARG(s->name));
}

enum err sharing_plan_give(const struct config_callbacks *world, const struct kv *kv,
                           const struct share *s, struct arena *arena, struct share_plan *out)
{
    struct project reader;
    struct share stored = *s;
    *out = (struct share_plan){ .detail = NULL };
    if (!project_load(kv, s->reader, arena, &reader))
        return fail(out, ERR_PROJECT_NOT_FOUND,
                    arena_format(arena, "there is no project %.*s to share with; check its name",
                                 SPAN_ARG(s->reader)));
    enum err e = check_object(kv, s, &reader, arena, out);
    if (e != ERR_OK)
        return e;
    out->warning = describe_withheld(kv, s, &reader, arena);
    if (!share_environments(kv, s->owner, &reader, s->kind, arena).n)
        return fail(out, ERR_PROJECT_CONFLICT,
                    out->warning ? out->warning
                                 : arena_format(arena,
                                                "projects %.*s and %.*s have no environment of the "
                                                "same name, so nothing could be read",
                                                SPAN_ARG(s->owner), SPAN_ARG(s->reader)));
    bool has_record = share_load(kv, &stored, arena);
    out->detail = !has_record    ? check_limits(kv, s, arena)
                  : stored.ended ? check_revival(world, kv, s, &reader, arena)
                                 : NULL;
    if (out->detail)
        return ERR_PROJECT_CONFLICT;
    if (!has_record || stored.ended)
        out->txn = build_txn(world, kv, s, put_share(s, SPAN("{}"), arena), arena);
    return ERR_OK;
}

enum err sharing_plan_end(const struct config_callbacks *world, const struct kv *kv,
                          const struct share *s, bool forced, struct arena *arena,
                          struct share_plan *out)
{
    const char *what =
        arena_format(arena, "the %s %.*s", share_kind_words[s->kind], SPAN_ARG(s->name));
    *out = (struct share_plan){ .detail = NULL };
    if (!share_is_live(kv, *s, arena))
        return fail(out, ERR_NOT_FOUND,
                    arena_format(arena,
                                 "project %.*s does not share %s with project %.*s; see confman "
                                 "project shares",
                                 SPAN_ARG(s->owner), what, SPAN_ARG(s->reader)));
    const char *use = find_use(world, kv, s, arena);
    if (use && !forced)
        return fail(out, ERR_PROJECT_CONFLICT,
                    arena_format(arena,
                                 "project %.*s uses %s %s; ask its members to remove the reference "
                                 "first, or break it with --force or ?force=true",
                                 SPAN_ARG(s->reader), what, use));
    if (use)
        out->warning = arena_format(
            arena, "project %.*s still refers to %s %s, and cannot read it%s", SPAN_ARG(s->reader),
            what, use,
            s->kind == SHARE_SEGMENT ? "; those flags now fail, and applications use their defaults"
                                     : "");
    bool keeps_record = use && s->kind != SHARE_SECRET;
    out->txn = build_txn(
        world, kv, s,
        keeps_record ? put_share(s, SPAN(SHARE_ENDED), arena) : delete_share(s, arena), arena);
    return ERR_OK;
}
