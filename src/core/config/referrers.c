/* Finds references that a write would leave dangling by deleting their target. A reference does not
 * dangle if a parent environment still provides the target.
 *
 * The check can miss a reference that is written at the same moment as the deletion. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/config/secret_refs.h"
#include "core/flag/flag.h"
#include "core/rollout/rollout.h"

enum {
    REFERRERS_EXAMINED_MAX = 250000, /* referring keys examined per request */
    /* Limit on the number of shared flag rules that one write removes, multiplied by the number of
     * environments. */
    RULE_CHECKS_MAX = 100000,
};

struct parsed_flagset {
    struct span text;
    const struct fval *named; /* the "$evaluators" object, or NULL */
    const struct shared_rules *rules;
    struct parsed_flagset *next;
};

struct environment_presence {
    struct span environment;
    bool before, after; /* whether the environment has the target before and after the write */
    struct environment_presence *next;
};

struct deleted_target {
    struct dangling_refs_search *m;
    enum reference_kind kind;
    struct environment_presence *levels;
    /* Inheritance chain of the environment being checked; `at` is the current index in the
     * chain. */
    const struct span *chain;
    size_t at;
};

static struct span key_of(enum reference_kind kind, struct span environment, struct span name,
                          struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(kind == LINK_CONFIG ? KEYS_CONFIG
                             : kind == LINK_FLAG ? KEYS_FLAG
                                                 : KEYS_FLAGSET));
    buf_span(&b, environment);
    if (kind != LINK_RULE) {
        buf_u8(&b, '/');
        buf_span(&b, name);
    }
    return arena_take(arena, &b);
}

/* Parses an environment's shared flag rules and caches the result, because they are searched once
 * for every rule that the write removes. */
static const struct parsed_flagset *parse_flagset(struct dangling_refs_search *m, struct span text)
{
    struct parsed_flagset *p = m->flagsets;
    char why[FLAG_WHY_MAX];
    while (p && (p->text.data != text.data || p->text.len != text.len))
        p = p->next;
    if (p)
        return p;
    m->rule_checks += (int64_t)(text.len >> 10); /* Parsing 1 KiB counts as one check. */
    struct fval *all = ARENA_NEW(m->flagsets_arena, struct fval);
    p = ARENA_NEW(m->flagsets_arena, struct parsed_flagset);
    *p = (struct parsed_flagset){ .text = text, .next = m->flagsets };
    if (fval_read(text, m->flagsets_arena, all, why) == ERR_OK)
        p->named = fval_find(all, SPAN("$evaluators"));
    p->rules = shared_rules_open(p->named, m->flagsets_arena);
    return m->flagsets = p;
}

static bool rule_in(struct dangling_refs_search *m, struct span flagset, struct span name)
{
    return shared_rules_find(parse_flagset(m, flagset)->rules, name) >= 0;
}

/* True if the environment itself (not a parent) defines the referenced config, flag or rule: after
 * txn, or now if txn is NULL. */
static bool defines_target(const struct deleted_target *t, struct span environment,
                           const struct kv_txn *txn)
{
    struct dangling_refs_search *m = t->m;
    struct span key = key_of(t->kind, environment, m->name, m->scratch);
    struct typed_value found;
    bool fresh, there = config_lookup_after_txn(m->kv, txn, NULL, key, 0, &fresh, &found);
    return there && (t->kind != LINK_RULE || rule_in(m, found.value, m->name));
}

static const struct environment_presence *presence_in(struct deleted_target *t,
                                                      struct span environment)
{
    struct environment_presence *v = t->levels;
    while (v && !span_equal(v->environment, environment))
        v = v->next;
    if (v)
        return v;
    v = ARENA_NEW(t->m->scratch, struct environment_presence);
    *v = (struct environment_presence){ environment, defines_target(t, environment, NULL),
                                        defines_target(t, environment, t->m->txn), t->levels };
    return t->levels = v;
}

static bool written_too(const struct dangling_refs_search *m, struct span key)
{
    struct typed_value any;
    bool fresh;
    (void)config_lookup_after_txn(m->kv, m->txn, NULL, key, 0, &fresh, &any);
    return fresh; /* A write may store a flag whose prerequisite it deletes. */
}

/* True if an inheriting environment overrides the referring config or flag, which makes its
 * reference irrelevant. */
static bool is_overridden(const struct deleted_target *t, enum reference_kind kind,
                          struct span name)
{
    for (size_t i = 0; i < t->at; i++) {
        struct typed_value any;
        bool fresh;
        struct span key = key_of(kind, t->chain[i], name, t->m->scratch);
        if (kind != LINK_RULE &&
            config_lookup_after_txn(t->m->kv, t->m->txn, NULL, key, 0, &fresh, &any))
            return true;
    }
    return false;
}

static bool report_referrer(void *context, struct span key)
{
    const struct deleted_target *t = context;
    struct dangling_refs_search *m = t->m;
    enum reference_kind kind;
    struct span environment, name;
    if (++m->looked > REFERRERS_EXAMINED_MAX || m->n_told == CONFIG_FAULTS_MAX)
        return false;
    for (size_t i = 0; i < m->n_told; i++)
        if (span_equal(m->told[i], key))
            return true;
    CHECK(link_parse_store_key(key, &kind, &environment, &name));
    if (written_too(m, key) || (t->chain && is_overridden(t, kind, name)))
        return true;
    m->told[m->n_told++] = key;
    m->tell(m->context, kind, key, environment, name);
    return true;
}

static void check_environment(struct deleted_target *t, struct span environment)
{
    struct dangling_refs_search *m = t->m;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_ancestry_after_txn_cached(links_of(m->world), m->kv, NULL, environment,
                                                     0, m->scratch, chain);
    bool concerned = false, before = false, after = false;
    for (size_t i = 0; i < n; i++)
        concerned = concerned || span_equal(chain[i], m->environment);
    for (size_t i = 0; i < n && concerned; i++)
        before = before || presence_in(t, chain[i])->before;
    if (!before)
        return;
    /* The write can also give the environment other ancestors. */
    n = environment_ancestry_after_txn_cached(links_of(m->world), m->kv, m->txn, environment, 0,
                                              m->scratch, chain);
    for (size_t i = 0; i < n; i++)
        after = after || presence_in(t, chain[i])->after;
    if (after)
        return;
    t->chain = chain;
    for (t->at = 0; t->at < n; t->at++)
        links_for_each_referrer(m->world->links, t->kind, false, chain[t->at], m->name, m->scratch,
                                report_referrer, t);
    t->chain = NULL;
    if (t->kind == LINK_CONFIG)
        links_for_each_referrer(m->world->links, t->kind, true, environment, m->name, m->scratch,
                                report_referrer, t);
}

void dangling_find_references(struct dangling_refs_search *m, enum reference_kind kind,
                              struct span environment, struct span name)
{
    struct deleted_target t = { .m = m, .kind = kind };
    if (!m->world->links || !links_count(m->world->links))
        return;
    m->environment = environment;
    m->name = name;
    m->n_told = 0;
    struct environment_names heirs = environment_list_heirs(m->kv, name, m->scratch);
    check_environment(&t, environment);
    for (size_t i = 0; i < heirs.n && m->looked <= REFERRERS_EXAMINED_MAX; i++)
        if (!span_equal(heirs.items[i], environment))
            check_environment(&t, heirs.items[i]);
    heirs = links_list_own_readers(m->world->links, name, m->scratch);
    for (size_t i = 0; i < heirs.n && m->looked <= REFERRERS_EXAMINED_MAX; i++)
        check_environment(&t, heirs.items[i]);
}

bool dangling_search_is_incomplete(const struct dangling_refs_search *m)
{
    return m->looked > REFERRERS_EXAMINED_MAX;
}

bool dangling_check_removed_rules(struct dangling_refs_search *m, struct span environment,
                                  struct span before, struct span after)
{
    if (!m->world->links || !links_count(m->world->links))
        return true;
    int64_t environments = 1 + kv_count(m->kv, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV));
    struct arena scratch;
    arena_open(&scratch, m->scratch->alloc);
    m->flagsets = NULL;
    m->flagsets_arena = m->scratch;
    m->scratch = &scratch;
    const struct fval *rules = parse_flagset(m, before)->named;
    uint32_t n = rules && rules->type == FVAL_OBJECT ? rules->n : 0;
    for (uint32_t i = 0; i < n && m->rule_checks <= RULE_CHECKS_MAX; i++) {
        if (rule_in(m, after, rules->members[i].name))
            continue;
        m->rule_checks += environments;
        dangling_find_references(m, LINK_RULE, environment, rules->members[i].name);
        arena_reset(&scratch);
    }
    m->scratch = m->flagsets_arena;
    arena_close(&scratch);
    return m->rule_checks <= RULE_CHECKS_MAX;
}

static const char *link_kind_name(enum reference_kind kind)
{
    static const char *const words[] = { [LINK_CONFIG] = "config",
                                         [LINK_FLAG] = "flag",
                                         [LINK_RULE] = "flagset",
                                         [LINK_SECRET] = "secret" };
    return words[kind];
}

void dangling_build_error(const struct config_callbacks *world, enum reference_kind kind,
                          struct span key, struct span environment, struct span name,
                          struct arena *arena, struct config_error *out)
{
    bool may = config_caller_may_read(world, key);
    struct buf b;
    buf_open(&b, arena->alloc);
    if (may) {
        buf_format(&b, "%s ", link_kind_name(kind));
        buf_span(&b, environment);
        buf_text(&b, name.len ? ":" : "");
        buf_span(&b, name);
    } else {
        buf_text(&b, "one that you may not read");
    }
    out->by = "referred_by";
    out->name = arena_copy(arena, buf_all(&b));
    buf_text(&b, " refers to it");
    out->message = arena_take(arena, &b);
}

/* ---- references to a secret that is about to be deleted, or to lose a field ---- */

struct secret_referrers {
    struct environment_names readers; /* in which "@env" leads to the secret */
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct secret_loss *loss;
    struct arena *arena;
    /* In a project's namespace: the secret's folder, and its path with "@env" for the folder. */
    struct span folder, env_path;
    struct span path; /* as it is written in the references that are being searched */
    bool breaks;
    struct span field; /* of the reference that would break */
    struct config_errors faults;
};

/* Returns an empty span if the path has no folder. */
static struct span with_env_folder(struct span path, struct span *folder, struct arena *arena)
{
    *folder = span_cut(&path, '/');
    return path.len ? ARENA_JOIN(arena, SPAN(SECRET_ENV_FOLDER), path) : SPAN_NONE;
}

static bool stop_at_first(void *context, struct span key)
{
    (void)key;
    *(bool *)context = true;
    return false;
}

bool secret_may_have_referrers(const struct links *links, struct span name_space, struct span path,
                               struct arena *arena)
{
    struct span folder, paths[] = { path, with_env_folder(path, &folder, arena) };
    bool found = false;
    for (size_t i = 0; i < 2 && links && !found; i++)
        links_for_each_referrer(links, LINK_SECRET, false, name_space, paths[i], arena,
                                stop_at_first, &found);
    return found;
}

static void match_secret(void *context, const struct reference *r)
{
    struct secret_referrers *s = context;
    const struct secret_loss *loss = s->loss;
    if (s->breaks || !r->secret || !span_equal(r->name_space, loss->name_space) ||
        !span_equal(r->key, s->path))
        return;
    s->breaks = !loss->before || (r->member.len && secret_data_has_field(loss->before, r->member) &&
                                  !secret_data_has_field(loss->after, r->member));
    if (s->breaks && loss->before)
        s->field = arena_copy(s->arena, r->member);
}

/* True if the environment `reader` gets the config `name` from `ancestor`. */
static bool inherits_after_write(const struct secret_referrers *s, struct span reader,
                                 struct span ancestor, struct span name, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    struct typed_value any;
    bool fresh;
    size_t i = 0;
    size_t n = environment_ancestry_after_txn(s->kv, s->loss->txn, reader, 0, arena, chain);
    while (i < n && !span_equal(chain[i], ancestor) &&
           !config_lookup_after_txn(s->kv, s->loss->txn, NULL,
                                    config_build_store_key(arena, chain[i], name), 0, &fresh, &any))
        i++;
    return i < n && span_equal(chain[i], ancestor);
}

/* True if `v`, a value of the config `key`, would break. A reference with "@env" leads to
 * the secret only if an environment that uses the secret reads that config. */
static bool would_break(struct secret_referrers *s, struct span key, struct typed_value v)
{
    struct span environment, name;
    struct arena scratch;
    s->breaks = false;
    config_split_key(key, &environment, &name);
    arena_open(&scratch, s->arena->alloc);
    bool reads = s->path.data != s->env_path.data;
    for (size_t i = 0; i < s->readers.n && !reads; i++)
        reads = span_equal(environment, s->readers.items[i]) ||
                inherits_after_write(s, s->readers.items[i], environment, name, &scratch);
    if (reads)
        config_for_each_reference(v.value, v.type, &scratch, match_secret, s);
    arena_close(&scratch);
    return s->breaks;
}

static void add_secret_error(struct secret_referrers *s, struct span referrer)
{
    struct config_error f = { .by = "referred_by", .name = referrer };
    f.message = s->loss->before ? ARENA_JOIN(s->arena, referrer, SPAN(" refers to the field \""),
                                             s->field, SPAN("\", which this write drops"))
                                : ARENA_JOIN(s->arena, referrer, SPAN(" refers to it"));
    config_error_add(&s->faults, &f, s->arena);
}

static bool report_secret_referrer(void *context, struct span key)
{
    struct secret_referrers *s = context;
    struct config_error f;
    struct span environment, name;
    struct typed_value v;
    bool fresh;
    if (!config_lookup_after_txn(s->kv, s->loss->txn, NULL, key, 0, &fresh, &v) ||
        !would_break(s, key, v))
        return true;
    config_split_key(key, &environment, &name);
    dangling_build_error(s->world, LINK_CONFIG, key, environment, name, s->arena, &f);
    add_secret_error(s, f.name);
    return !s->faults.more;
}

/* The index of references does not cover the new values of running rollouts. The error names no
 * key, because the caller may lack permission to view the rollout. */
static void report_rollout(struct secret_referrers *s)
{
    const struct rollout_set *set =
        s->world->rollouts ? rollout_get_rollouts_still_in_effect(s->world->rollouts) : NULL;
    for (size_t i = 0; set && i < set->n; i++) {
        const struct rollout *r = set->items[i];
        for (size_t k = 0; k < r->plan.n_changes; k++) {
            const struct rollout_change *c = &r->plan.changes[k];
            struct keys_buffer buffer;
            struct span staged = rollout_build_staged_value_key(r->id, false, c->key, &buffer);
            const struct kv_version *v = c->flag ? NULL : kv_get(s->kv, staged, 0);
            if (!v || !would_break(s, c->key, (struct typed_value){ kv_value(v), v->type }))
                continue;
            add_secret_error(s, arena_format_span(s->arena, "rollout %lld", (long long)r->id));
            return;
        }
    }
}

static void search_path(struct secret_referrers *s, struct span path)
{
    s->path = path;
    if (s->world->links)
        links_for_each_referrer(s->world->links, LINK_SECRET, false, s->loss->name_space, path,
                                s->arena, report_secret_referrer, s);
    report_rollout(s);
}

struct config_errors secret_find_referrers(const struct config_callbacks *world,
                                           const struct kv *kv, const struct secret_loss *loss,
                                           struct arena *arena)
{
    struct secret_referrers s = { .world = world, .kv = kv, .loss = loss, .arena = arena };
    s.env_path = with_env_folder(loss->path, &s.folder, arena);
    if (!secret_ref_follows_env(kv, loss->name_space, loss->path))
        search_path(&s, loss->path);
    if (environment_name_is_valid(s.folder) &&
        secret_ref_follows_env(kv, loss->name_space, s.env_path)) {
        s.readers = secret_list_readers(kv, loss, arena);
        search_path(&s, s.env_path);
    }
    return s.faults;
}
