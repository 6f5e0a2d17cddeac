/* Guards: rules that limit the size of a value and the share of configs that one transaction can
 * delete, and that require approvals or a rollout for a change. */
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/config/guard/git.h"
#include "core/config/guard/links.h"
#include "core/config/project.h"
#include "core/config/restore/secret_draft.h"
#include "core/flagset/flagset.h"
#include "core/mesh/mesh.h"
#include "core/rollout/rollout.h"

struct guard_parser {
    struct arena *arena;
    void (*report_error)(void *context, struct span pointer, const char *why);
    void *context;
    bool good;
};

static void report_error(struct guard_parser *r, const struct jdoc *at, const char *why)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(at, &b);
    r->good = false;
    r->report_error(r->context, arena_take(r->arena, &b), why);
}

/* ---- parsing ---- */

static void parse_number(struct guard_parser *r, const struct jdoc *v, int64_t max, int64_t *out,
                         const char *why)
{
    if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), out) || *out > max)
        report_error(r, v, why);
}

static void parse_max_bytes(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, INT32_MAX, &out->value_bytes_max, "must be a number of bytes, 0 or more");
}

static void parse_max_percent(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, 100, &out->deleted_percent_max, "must be a whole number from 0 to 100");
}

static void parse_approvals(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, GUARD_APPROVALS_MAX, &out->approvals, "must be a number from 0 to 10");
}

static bool parse_bool(struct guard_parser *r, const struct jdoc *v)
{
    if (v->type != JDOC_BOOL)
        report_error(r, v, "must be true or false");
    return v->truth;
}

static void parse_author_may_approve(struct guard_parser *r, const struct jdoc *v,
                                     struct guard *out)
{
    out->author_may_approve = parse_bool(r, v);
}

static void parse_flags(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    out->flags = out->names_flags = parse_bool(r, v);
}

static void parse_refuse_raw(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    out->refuse_raw = parse_bool(r, v);
}

static void parse_project(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    if (v->type != JDOC_STRING || project_name_error(v->text))
        report_error(r, v, "is set only by the server, in the guard of a project");
    else
        out->project = v->text;
}

static void parse_environments(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    out->environments = v;
    if (v->type != JDOC_ARRAY || !v->n) {
        report_error(r, v, "must be a list of names of environments");
        return;
    }
    for (uint32_t i = 0; i < v->n; i++)
        if (v->items[i].type != JDOC_STRING || !environment_name_is_valid(v->items[i].text))
            report_error(r, &v->items[i], ENVIRONMENT_RULE);
}

/* A plan's error starts with a JSON Pointer to the field, or to a part of it. */
static void report_plan_error(struct guard_parser *r, const struct jdoc *field, const char *why)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(field, &b);
    buf_text(&b, ": ");
    report_error(r, field, span_starts(span_text(why), buf_all(&b)) ? why + b.len : why);
    buf_close(&b);
}

static void parse_rollout(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    struct rollout_plan plan;
    rollout_plan_set_defaults(&plan);
    out->rollout = v->type == JDOC_OBJECT || v->truth ? v : NULL;
    if (v->type != JDOC_OBJECT && v->type != JDOC_BOOL)
        report_error(r, v, "must be true, false or the plan of a rollout");
    for (uint32_t i = 0; v->type == JDOC_OBJECT && i < v->n; i++) {
        const char *why = rollout_plan_parse_field(&plan, &v->items[i], r->arena);
        if (why)
            report_plan_error(r, &v->items[i], why);
    }
}

static const struct {
    const char *name;
    void (*parse)(struct guard_parser *r, const struct jdoc *v, struct guard *out);
} members[] = { { "max_value_bytes", parse_max_bytes },
                { "max_deleted_percent", parse_max_percent },
                { "approvals", parse_approvals },
                { "author_may_approve", parse_author_may_approve },
                { "rollout", parse_rollout },
                { "environments", parse_environments },
                { "flags", parse_flags },
                { "project", parse_project },
                { "refuse_raw", parse_refuse_raw } };

static void parse_field(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    for (size_t i = 0; i < sizeof(members) / sizeof(members[0]); i++)
        if (span_is(v->name, members[i].name)) {
            members[i].parse(r, v, out);
            return;
        }
    report_error(r, v,
                 "is not known; known are max_value_bytes, max_deleted_percent, approvals, "
                 "author_may_approve, rollout, environments, flags and refuse_raw");
}

bool guard_read(struct span text, struct arena *arena, struct guard *out,
                void (*on_error)(void *context, struct span pointer, const char *why),
                void *context)
{
    struct guard_parser r = { arena, on_error, context, true };
    struct jdoc_fault fault;
    struct jdoc *doc;
    *out = guard_none;
    if (text.len > GUARD_BYTES_MAX) {
        on_error(context, SPAN_NONE, "must be JSON of 4096 bytes at most");
        return false;
    }
    if (jdoc_read(text, arena, &doc, &fault) != ERR_OK) {
        on_error(context, SPAN_NONE,
                 arena_format(arena, "is not valid JSON at byte %zu: %s", fault.place, fault.why));
        return false;
    }
    if (doc->type != JDOC_OBJECT)
        report_error(&r, doc, "must be an object");
    for (uint32_t i = 0; doc->type == JDOC_OBJECT && i < doc->n; i++)
        parse_field(&r, &doc->items[i], out);
    /* A raw write can satisfy a limit, but has no way to a draft or a rollout. */
    if (!jdoc_get(doc, "refuse_raw"))
        out->refuse_raw = out->approvals || out->rollout;
    return r.good;
}

/* ---- the guards of a config ---- */

const struct guard guard_none = { .value_bytes_max = -1, .deleted_percent_max = -1, .flags = true };

bool guard_applies_to(const struct guard *g, struct span environment)
{
    bool listed = !g->environments;
    for (uint32_t i = 0; !listed && i < g->environments->n; i++)
        listed = span_equal(g->environments->items[i].text, environment);
    return listed;
}

static void ignore_error(void *context, struct span pointer, const char *why)
{
    (void)context, (void)pointer, (void)why;
}

enum { CACHE_BUCKETS = 64, PARSE_COST = 64 /* per byte */, MATCH_COST = 8 /* per environment */ };

struct parsed_guard {
    const struct kv_version *stored;
    struct span name;
    struct guard guard;
    bool invalid, yielded;
    struct parsed_guard *same_bucket;
    struct parsed_guard *outer; /* the next guard in the cache's `innermost` list */
};

/* Each guard is parsed once per impact. Values that differ only in their environment usually follow
 * each other, as do the configs of one folder, so the guards of the last name are kept too. */
struct guard_cache {
    struct parsed_guard *buckets[CACHE_BUCKETS];
    const struct impact_value *last;
    struct parsed_guard *innermost;
    struct span counted; /* the last folder whose guards were counted */
    bool has_inner;      /* true if a guard names something inside that folder */
};

/* The reviewed environments depend on the parents, so they are listed when they are needed. */
static void widen_to_reviewed(struct impact *m, struct guard *g, struct arena *scratch)
{
    struct project project;
    if (!g->project.len || !project_load(m->kv, g->project, scratch, &project))
        return;
    struct project_scope scope = project_scope(m->kv, &project, scratch);
    struct jdoc *list = ARENA_ARRAY(m->arena, struct jdoc, scope.n + 1);
    *list = (struct jdoc){ .type = JDOC_ARRAY, .items = list + 1 };
    for (size_t i = 0; i < scope.n; i++)
        if (scope.items[i].reviewed)
            list->items[list->n++] =
                (struct jdoc){ .type = JDOC_STRING,
                               .text = arena_copy(m->arena, scope.items[i].name) };
    guard_load_git(m, g, &project, scope, scratch);
    g->environments = list;
    impact_analysis_consume_cpu_budget(m, scope.n * IMPACT_LOOKUP_COST);
}

static struct parsed_guard *find_parsed(struct impact *m, struct span name, struct arena *scratch)
{
    const struct kv_version *stored = config_find_schema_or_guard(m->kv, KEYS_GUARD, name, scratch);
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
    if (!stored)
        return NULL;
    struct parsed_guard **bucket = &m->guard_cache->buckets[hash_bytes(name, 0) % CACHE_BUCKETS];
    for (struct parsed_guard *p = *bucket; p; p = p->same_bucket)
        if (p->stored == stored)
            return p;
    struct parsed_guard *p = ARENA_NEW(m->arena, struct parsed_guard);
    struct span text = kv_value(stored);
    *p = (struct parsed_guard){ .stored = stored, .same_bucket = *bucket };
    p->name = arena_copy(m->arena, name);
    p->invalid = text.len > GUARD_BYTES_MAX ||
                 !guard_read(arena_copy(m->arena, text), m->arena, &p->guard, ignore_error, NULL);
    if (p->invalid)
        p->guard = guard_none;
    widen_to_reviewed(m, &p->guard, scratch);
    impact_analysis_consume_cpu_budget(
        m, PARSE_COST * (text.len < GUARD_BYTES_MAX ? text.len : GUARD_BYTES_MAX));
    return *bucket = p;
}

/* A flag's name has no slash, so the guards of a flag are those named by any prefix of its name. */
static bool prefix_can_name_guard(const struct impact_value *v, size_t length)
{
    return v->kind == LINK_FLAG || !length || length == v->name.len ||
           v->name.data[length - 1] == '/';
}

/* True if the guard or schema named `outer` covers every config that the one named `inner` does. */
static bool name_covers(struct span outer, struct span inner)
{
    bool is_prefix = !outer.len || outer.data[outer.len - 1] == '/';
    return is_prefix ? span_starts(inner, outer) : span_equal(inner, outer);
}

static bool is_below(struct span name, struct span parent)
{
    return name.len > parent.len && span_starts(name, parent) && name.data[parent.len] == '/';
}

/* Spring Cloud Config serves the configs below this prefix to every application. */
#define SPRING_SHARED SPAN("application/")

enum overlap {
    OVERLAP_NONE,
    OVERLAP_FIELD,  /* the config is below the guarded key, and sets one of its fields */
    OVERLAP_OBJECT, /* the config is above the guarded keys, and sets them or conflicts with them */
    OVERLAP_SHARED, /* the config is Spring's shared value of a guarded property */
};

/* Documents and Spring's responses merge several configs. Returns how a config that the guard does
 * not name can set something that it does name. */
static enum overlap find_overlap(struct span guard, struct span config)
{
    if (is_below(config, guard))
        return OVERLAP_FIELD;
    if (is_below(guard, config))
        return OVERLAP_OBJECT;
    const uint8_t *slash = guard.len ? memchr(guard.data, '/', guard.len) : NULL;
    if (!slash || guard.data[0] == '@' || !span_starts(config, SPRING_SHARED))
        return OVERLAP_NONE; /* the guard names no application, or one on a branch */
    guard = span_from(guard, (size_t)(slash + 1 - guard.data));
    config = span_from(config, SPRING_SHARED.len);
    if (name_covers(guard, config) || is_below(config, guard))
        return OVERLAP_SHARED;
    return is_below(guard, config) ? OVERLAP_OBJECT : OVERLAP_NONE;
}

static void push_candidate(struct impact *m, struct parsed_guard *p)
{
    p->outer = m->guard_cache->innermost;
    m->guard_cache->innermost = p;
}

static void add_candidate(struct impact *m, struct span name, struct arena *scratch)
{
    struct parsed_guard *p = find_parsed(m, name, scratch);
    if (p && !p->guard.project.len)
        push_candidate(m, p);
}

static struct parsed_guard *find_project_guard(struct impact *m, struct span project,
                                               struct arena *scratch)
{
    struct parsed_guard *p =
        find_parsed(m, ARENA_JOIN(scratch, SPAN(PROJECT_GUARD_PREFIX), project), scratch);
    return p && p->guard.project.len ? p : NULL;
}

static void add_project_guard(struct impact *m, struct span project, struct arena *scratch)
{
    struct parsed_guard *p = find_project_guard(m, project, scratch);
    if (p)
        push_candidate(m, p);
}

bool guard_of_project_applies(struct impact *m, struct span project, struct span environment,
                              struct arena *scratch)
{
    const struct parsed_guard *p = find_project_guard(m, project, scratch);
    return p && guard_applies_to(&p->guard, environment);
}

/* Adds the overlapping guards whose names are no prefix of the config's name. */
static void add_overlapping(struct impact *m, struct span config, struct arena *scratch)
{
    struct span below =
        span_starts(config, SPRING_SHARED) ? SPAN_NONE : ARENA_JOIN(scratch, config, SPAN("/"));
    struct kv_range r = { .key = ARENA_JOIN(scratch, keys_prefix(KEYS_GUARD), below) };
    struct kv_range_result found;
    r.range_end = kv_prefix_end(r.key, scratch);
    enum err e = kv_range(m->kv, &r, scratch, &found);
    CHECK(e == ERR_OK);
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST + MATCH_COST * found.n);
    for (size_t i = 0; i < found.n && !m->over; i++) {
        struct span name = span_from(kv_key(found.items[i]), keys_prefix(KEYS_GUARD).len);
        if (!span_starts(config, name) && find_overlap(name, config))
            add_candidate(m, name, scratch);
    }
}

/* Returns the name up to and including its last slash. */
static struct span folder_of(struct span name)
{
    while (name.len && name.data[name.len - 1] != '/')
        name.len--;
    return name;
}

/* Configs of one folder have the same guards, unless a guard names something inside the folder, or
 * Spring shares them with other folders. */
static bool have_same_guards(struct impact *m, const struct impact_value *a,
                             const struct impact_value *b, struct arena *scratch)
{
    struct guard_cache *cache = m->guard_cache;
    if (a->kind != b->kind || span_equal(a->name, b->name))
        return a->kind == b->kind;
    struct span folder = folder_of(a->name);
    if (a->kind != LINK_CONFIG || !folder.len || !span_equal(folder, folder_of(b->name)) ||
        span_starts(folder, SPRING_SHARED))
        return false;
    if (!span_equal(folder, cache->counted)) {
        struct span key = ARENA_JOIN(scratch, keys_prefix(KEYS_GUARD), folder);
        impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
        cache->counted = arena_copy(m->arena, folder);
        cache->has_inner =
            kv_count(m->kv, ARENA_JOIN(scratch, key, SPAN("\0")), kv_prefix_end(key, scratch)) > 0;
    }
    return !cache->has_inner;
}

/* Returns the list of guards that can cover the value, going by their names. */
static struct parsed_guard *guards_of(struct impact *m, const struct impact_value *v,
                                      struct arena *scratch)
{
    if (!m->guard_cache)
        m->guard_cache = ARENA_NEW(m->arena, struct guard_cache);
    struct guard_cache *cache = m->guard_cache;
    if (cache->last && have_same_guards(m, cache->last, v, scratch))
        return cache->innermost;
    cache->last = v;
    cache->innermost = NULL;
    for (size_t length = 0; length <= v->name.len && !m->over; length++)
        if (prefix_can_name_guard(v, length) || v->name.data[length] == '/')
            add_candidate(m, span_of(v->name.data, length), scratch);
    if (v->kind == LINK_CONFIG)
        add_overlapping(m, v->name, scratch);
    struct span project = project_name_of(v->name);
    if (project.len)
        add_project_guard(m, project, scratch);
    return cache->innermost;
}

static bool names_value(const struct guard *g, struct span name, const struct impact_value *v)
{
    if (g->project.len)
        return span_equal(project_name_of(v->name), g->project);
    return span_starts(v->name, name) && prefix_can_name_guard(v, name.len);
}

static bool reads_config(struct impact *m, const struct impact_environment *e, struct span name,
                         struct arena *scratch)
{
    impact_analysis_consume_cpu_budget(m, e->levels[IMPACT_BEFORE] * IMPACT_LOOKUP_COST);
    for (size_t i = 0; i < e->levels[IMPACT_BEFORE]; i++)
        if (kv_get(m->kv, config_build_store_key(scratch, e->chain[IMPACT_BEFORE][i]->name, name),
                   0))
            return true;
    return false;
}

bool guard_restricts_changes(const struct guard *g)
{
    return g->approvals || g->rollout || g->refuse_raw;
}

bool guard_covers(struct impact *m, const struct guard *g, struct span name,
                  const struct impact_value *v, struct arena *scratch)
{
    if (!guard_applies_to(g, v->environment->name) || (v->spring && !guard_restricts_changes(g)))
        return false;
    if (names_value(g, name, v))
        return v->kind == LINK_CONFIG || (v->kind == LINK_FLAG && g->flags);
    if (v->kind != LINK_CONFIG || !guard_restricts_changes(g))
        return false;
    enum overlap overlap = find_overlap(name, v->name);
    /* The guard "pay" of flags usually stands beside a different guard of the configs "pay/". */
    if (overlap == OVERLAP_FIELD && g->names_flags)
        return reads_config(m, v->environment, name, scratch);
    return overlap != OVERLAP_NONE;
}

/* Such a write is a kill switch too: it ends a rollout, or makes a scheduled draft fail. A new copy
 * of an inherited flag also keeps an ancestor's rollout or draft from switching it on. */
static bool rewrites_switched_off_flag(const struct impact_value *v, struct arena *arena)
{
    return v->kind == LINK_FLAG && !v->change && span_equal(v->source[IMPACT_AFTER], v->cause) &&
           flagset_is_flag_switched_off(v->stored[IMPACT_AFTER].value, arena);
}

bool guard_walk_next(struct guard_iterator *w)
{
    struct impact *m = w->impact;
    const struct impact_value *v = w->value;
    if (v->kind == LINK_RULE || (!v->change && !v->direct))
        return false;
    if (!w->at &&
        w->waived != (v->change == IMPACT_KILL || rewrites_switched_off_flag(v, w->arena)))
        return false;
    struct parsed_guard *p = w->at ? w->at->outer : guards_of(m, v, w->arena);
    for (; p && !m->over; p = p->outer) {
        const struct jdoc *environments = p->guard.environments;
        impact_analysis_consume_cpu_budget(
            m, IMPACT_LOOKUP_COST + (environments ? MATCH_COST * environments->n : 0));
        if (!guard_covers(m, &p->guard, p->name, v, w->arena) ||
            (p->guard.project.len && guard_yields_to_owner(m, v, w->arena)))
            continue;
        w->at = p;
        w->name = p->name;
        w->guard = p->guard;
        guard_apply_git(&w->guard, v);
        w->merged = !names_value(&p->guard, p->name, v);
        /* The limits apply only to the keys that it names. */
        if (w->merged || v->spring)
            w->guard.value_bytes_max = w->guard.deleted_percent_max = -1;
        w->invalid = p->invalid;
        w->repeated = p->yielded;
        p->yielded = true;
        return true;
    }
    return false;
}

static struct kv_range_result read_all_guards(const struct kv *kv, struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_GUARD),
                            .range_end = keys_prefix_end(KEYS_GUARD) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

const char *rule_name_error(struct span name)
{
    struct mesh_name service;
    /* The only configs whose names have a star hold the mesh's default lists of callers. */
    return name.len && memchr(name.data, '*', name.len) &&
                   mesh_parse_config_key(name, &service) != MESH_IS_CALLERS
               ? "* is not a wildcard; a name that ends with a slash, such as app/, covers all "
                 "configs below it"
               : NULL;
}

const char *config_find_idle_rule(const struct kv *kv, struct arena *arena)
{
    static const enum keys_prefix_id kinds[] = { KEYS_GUARD, KEYS_SCHEMA };
    for (size_t k = 0; k < 2; k++) {
        struct kv_range all = { .key = keys_prefix(kinds[k]),
                                .range_end = keys_prefix_end(kinds[k]) };
        struct kv_range_result found;
        CHECK(kv_range(kv, &all, arena, &found) == ERR_OK);
        for (size_t i = 0; i < found.n; i++) {
            struct span name = span_from(kv_key(found.items[i]), all.key.len);
            if (rule_name_error(name))
                return arena_format(arena, "%s \"%.*s\"", k ? "schema" : "guard", SPAN_ARG(name));
        }
    }
    return NULL;
}

/* ---- approvals ---- */

static void add_to_review(struct guard_requirements *all, const struct guard_iterator *w,
                          struct arena *arena)
{
    struct guard_review **at = &all->reviews;
    for (; *at && !span_equal((*at)->name, w->name); at = &(*at)->next)
        impact_analysis_consume_cpu_budget(w->impact, MATCH_COST);
    if (!*at) {
        *at = ARENA_NEW(arena, struct guard_review);
        (*at)->name = arena_copy(arena, w->name);
        (*at)->project = arena_copy(arena, w->guard.project);
        (*at)->approvals = w->guard.approvals;
        (*at)->keys.world = all->keys.world;
    }
    (*at)->visible = (*at)->visible || guard_is_visible_to_caller(w->impact, w);
    *change_set_add_item(&(*at)->keys, arena) =
        (struct change){ .key = impact_get_store_key_of_affected_value(w->value, arena) };
}

/* Adds the demands of one value's guards. Returns true if there are any. */
static bool add_demands(struct guard_requirements *all, struct guard_iterator *w,
                        enum guard_requirement_kind demand, struct arena *arena)
{
    bool any = false;
    while (guard_walk_next(w)) {
        const struct guard *g = &w->guard;
        any = any || (demand != GUARD_APPROVALS && g->rollout) ||
              (demand != GUARD_ROLLOUT && g->approvals > 0);
        if (!g->approvals)
            continue;
        if (demand == GUARD_APPROVALS)
            add_to_review(all, w, arena);
        all->author_too = (!all->approvals || all->author_too) && g->author_may_approve;
        all->approvals = g->approvals > all->approvals ? g->approvals : all->approvals;
    }
    return any;
}

/* No guard covers a secret, but the draft of one gets the review of its environment. Returns true
 * if there is one. */
static bool add_secret_review(struct guard_requirements *all, const struct kv *kv, struct span key,
                              struct arena *arena)
{
    struct project p;
    const struct project_environment *e = secret_find_environment(kv, key, arena, &p);
    if (!e || !e->reviewed)
        return false;
    struct guard_review **at = &all->reviews;
    while (*at && !span_equal((*at)->project, p.name))
        at = &(*at)->next;
    if (!*at) {
        *at = ARENA_NEW(arena, struct guard_review);
        (*at)->name = ARENA_JOIN(arena, SPAN(PROJECT_GUARD_PREFIX), p.name);
        (*at)->project = p.name;
        (*at)->approvals = p.approvals;
        (*at)->keys.world = all->keys.world;
        (*at)->visible = true;
    }
    change_set_add_item(&(*at)->keys, arena)->key = key;
    change_set_add_item(&all->keys, arena)->key = key;
    all->approvals = p.approvals > all->approvals ? p.approvals : all->approvals;
    all->author_too = false;
    all->guarded = true;
    return true;
}

struct guard_requirements guard_find_demands(const struct change_set *c, const struct kv *kv,
                                             enum guard_requirement_kind demand,
                                             struct arena *arena)
{
    struct guard_requirements all = { .keys = { .world = c->world } };
    struct arena kept, scratch;
    bool *replaced = ARENA_ARRAY(arena, bool, c->n + 1);
    arena_open(&kept, arena->alloc);
    arena_open(&scratch, arena->alloc);
    struct impact *m = config_count_schemas_or_guards(kv, KEYS_GUARD, &kept)
                           ? impact_compute_for_change_set(c, kv, &kept)
                           : NULL;
    for (struct impact_value *v = m ? m->values : NULL; v && !m->over; v = v->next) {
        struct guard_iterator w = { .impact = m, .value = v, .arena = &scratch };
        if (add_demands(&all, &w, demand, arena)) {
            all.guarded = true;
            all.indirect = all.indirect || !v->direct;
            *change_set_add_item(&all.keys, arena) =
                (struct change){ .key = impact_get_store_key_of_affected_value(v, arena) };
            if (c->n <= TXN_CHANGES_MAX)
                impact_find_changes_that_affect_value(v, c, replaced);
        }
        arena_reset(&scratch);
    }
    for (size_t i = 0; i < c->n && demand == GUARD_APPROVALS; i++)
        replaced[i] |= c->items[i].fields && add_secret_review(&all, kv, c->items[i].key, arena);
    all.over = m && m->over;
    all.n_guarded_keys = all.keys.n;
    for (size_t i = 0; i < c->n; i++)
        if (!replaced[i])
            *change_set_add_item(&all.keys, arena) = (struct change){ .key = c->items[i].key };
    arena_close(&scratch);
    arena_close(&kept);
    return all;
}

/* ---- inheritance ---- */

static bool is_administrator(const struct config_callbacks *world, struct span environment,
                             struct arena *arena)
{
    struct request r = { .type = REQUEST_PUT,
                         .put = { .key = environment_record_key(arena, environment) } };
    return world->permits(world->context, &r) == ERR_OK;
}

static bool gets_other_ancestors(const struct impact_environment *e)
{
    bool same = e->levels[IMPACT_BEFORE] == e->levels[IMPACT_AFTER];
    for (size_t i = 0; i < e->levels[IMPACT_BEFORE] && same; i++)
        same = e->chain[IMPACT_BEFORE][i] == e->chain[IMPACT_AFTER][i];
    return !same;
}

static bool has_review_guard(struct impact *m, struct span environment, struct arena *arena)
{
    struct kv_range_result all = read_all_guards(m->kv, arena);
    if (!m->guard_cache)
        m->guard_cache = ARENA_NEW(m->arena, struct guard_cache);
    for (size_t i = 0; i < all.n && !m->over; i++) {
        struct span name = span_from(kv_key(all.items[i]), keys_prefix(KEYS_GUARD).len);
        const struct parsed_guard *p = find_parsed(m, name, arena);
        if (p && (p->guard.approvals || p->guard.rollout) &&
            guard_applies_to(&p->guard, environment))
            return true;
    }
    return false;
}

/* True if one of its values needs approvals, or a rollout that the caller may skip. */
static bool changes_reviewed_value(struct impact *m, const struct impact_environment *e,
                                   struct arena *arena)
{
    impact_analysis_consume_cpu_budget(m, m->n);
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        struct guard_iterator w = { .impact = m, .value = v, .arena = arena };
        while (v->environment == e && guard_walk_next(&w))
            if (w.guard.approvals ||
                (w.guard.rollout &&
                 draft_caller_may_approve_changes_to_key(
                     m->world, impact_get_store_key_of_affected_value(v, arena))))
                return true;
    }
    return false;
}

bool guard_forbids_new_ancestors(struct impact *m, struct arena *scratch, struct arena *arena,
                                 struct config_error *out)
{
    if (!m->scanned || !m->world->permits)
        return false;
    for (const struct impact_environment *e = m->environments; e && !m->over; e = e->next) {
        if (!gets_other_ancestors(e))
            continue;
        bool forbids = !is_administrator(m->world, e->name, scratch) &&
                       has_review_guard(m, e->name, scratch) &&
                       !changes_reviewed_value(m, e, scratch);
        arena_reset(scratch);
        if (!forbids || m->over)
            continue;
        *out = (struct config_error){ .message = arena_format_span(
                                          arena,
                                          "it changes the ancestors of the guarded environment "
                                          "%.*s, which needs the verb admin there",
                                          SPAN_ARG(e->name)) };
        return true;
    }
    return false;
}

/* ---- schemas ---- */

/* Returns an environment of the guard in which the caller lacks the verb admin, or an empty span.
 * A guard without a list applies to every environment. */
static struct span find_foreign_environment(const struct config_callbacks *world,
                                            const struct kv *kv, const struct guard *g,
                                            struct arena *arena)
{
    for (uint32_t i = 0; g->environments && i < g->environments->n; i++)
        if (!is_administrator(world, g->environments->items[i].text, arena))
            return g->environments->items[i].text;
    if (g->environments)
        return SPAN_NONE;
    struct environment_names all = environment_list(kv, arena);
    for (size_t i = 0; i < all.n; i++)
        if (!is_administrator(world, all.items[i], arena))
            return all.items[i];
    return SPAN_NONE;
}

/* The verb admin includes the permission on the schemas of its prefix, although they apply in all
 * environments. Returns one that such an administrator lacks. A permission that was given by
 * itself, as to a project's owner, is not tied to environments. */
static struct span find_environment_beyond_admin(const struct config_callbacks *world,
                                                 const struct kv *kv, struct span schema,
                                                 struct arena *arena)
{
    struct span foreign = SPAN_NONE;
    bool administers = false;
    enum project_role_kind role = config_project_role(world, SPAN_NONE, project_name_of(schema));
    if (role == PROJECT_OWNER || role == PROJECT_CI)
        return SPAN_NONE;
    struct environment_names all = environment_list(kv, arena);
    for (size_t i = 0; i < all.n; i++)
        if (is_administrator(world, all.items[i], arena))
            administers = true;
        else
            foreign = all.items[i];
    return administers ? foreign : SPAN_NONE;
}

bool guard_forbids_schema_change(const struct config_callbacks *world, const struct kv *kv,
                                 struct span key, struct arena *arena, struct config_error *out)
{
    if (!world->permits || !span_starts(key, keys_prefix(KEYS_SCHEMA)))
        return false;
    struct span schema = span_from(key, keys_prefix(KEYS_SCHEMA).len);
    const char *why;
    if (guard_git_governs_schema(world, kv, schema, arena, &why)) {
        *out = (struct config_error){ .message = why ? span_text(why) : SPAN_NONE };
        return why != NULL;
    }
    struct span environment = find_environment_beyond_admin(world, kv, schema, arena);
    struct kv_range_result all = read_all_guards(kv, arena);
    bool everywhere = false; /* the caller is known to have admin in every environment */
    for (size_t i = 0; i < all.n && !environment.len; i++) {
        struct span name = span_from(kv_key(all.items[i]), keys_prefix(KEYS_GUARD).len);
        struct guard g;
        if ((!name_covers(name, schema) && !name_covers(schema, name) &&
             !project_guard_covers_schema(world, name, schema)) ||
            !guard_read(kv_value(all.items[i]), arena, &g, ignore_error, NULL) ||
            (!g.approvals && !g.rollout) || (everywhere && !g.environments))
            continue;
        environment = find_foreign_environment(world, kv, &g, arena);
        everywhere |= !g.environments;
    }
    if (!environment.len)
        return false;
    *out = (struct config_error){
        .message = arena_format_span(
            arena,
            "the schema also applies in the environment %.*s, so changing it needs the "
            "verb admin there",
            SPAN_ARG(environment))
    };
    return true;
}

/* ---- deletion limits ---- */

struct guard_count {
    struct span environment, name;
    int64_t percent_max, deleted;
    bool flags;     /* flags and configs are counted separately */
    bool inherited; /* some of the lost values were inherited */
    bool hide_name;
};

static struct guard_count *count_of(struct guard_counts *all, struct span environment,
                                    struct span name, bool flags, struct arena *arena)
{
    for (size_t i = 0; i < all->n; i++)
        if (all->items[i].flags == flags && span_equal(all->items[i].name, name) &&
            span_equal(all->items[i].environment, environment))
            return &all->items[i];
    if (all->n == all->cap) {
        size_t cap = all->cap ? 2 * all->cap : 16;
        struct guard_count *items = ARENA_ARRAY(arena, struct guard_count, cap);
        if (all->n)
            memcpy(items, all->items, all->n * sizeof(*items));
        all->items = items;
        all->cap = cap;
    }
    all->items[all->n] = (struct guard_count){ .environment = arena_copy(arena, environment),
                                               .name = arena_copy(arena, name),
                                               .flags = flags,
                                               .hide_name = true };
    return &all->items[all->n++];
}

void guard_counts_add(struct guard_counts *all, const struct guard_counts *more,
                      struct arena *arena)
{
    for (const struct guard_count *x = more->items; x < more->items + more->n; x++) {
        struct guard_count *c = count_of(all, x->environment, x->name, x->flags, arena);
        c->percent_max = x->percent_max;
        c->inherited = c->inherited || x->inherited;
        c->hide_name = c->hide_name && x->hide_name;
        c->deleted += x->deleted;
    }
}

void guard_count_deletion(struct guard_counts *all, const struct guard_iterator *w, bool hide_name,
                          struct arena *arena)
{
    const struct impact_value *v = w->value;
    struct guard_count *c =
        count_of(all, v->environment->name, w->name, v->kind == LINK_FLAG, arena);
    impact_analysis_consume_cpu_budget(w->impact, MATCH_COST * (size_t)(c - all->items));
    c->percent_max = w->guard.deleted_percent_max;
    c->inherited = c->inherited || !v->direct;
    c->hide_name = c->hide_name && hide_name;
    c->deleted++;
}

static struct span key_in(const struct guard_count *c, struct span environment, struct span name,
                          struct arena *arena)
{
    return c->flags ? flagset_key(arena, environment, name)
                    : config_build_store_key(arena, environment, name);
}

/* Counts the environment's own values under the guard, and the inherited ones if it loses any. */
static int64_t count_values(const struct guard_count *c, struct impact *m, struct arena *arena)
{
    const struct kv *kv = m->kv;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_ancestry_after_txn_cached(links_of(m->world), kv, NULL,
                                                          c->environment, 0, arena, chain);
    int64_t total = 0;
    for (size_t i = 0; i < (c->inherited ? levels : 1); i++) {
        struct span prefix = key_in(c, chain[i], c->name, arena);
        total += kv_count(kv, prefix, kv_prefix_end(prefix, arena));
        /* Subtracts each key of a nearer level once if this level has it too. */
        for (size_t near = 0; near < i && !m->over; near++) {
            struct kv_range r = { .key = key_in(c, chain[near], c->name, arena),
                                  .keys_only = true };
            struct kv_range_result found;
            r.range_end = kv_prefix_end(r.key, arena);
            enum err e = kv_range(kv, &r, arena, &found);
            CHECK(e == ERR_OK);
            impact_analysis_consume_cpu_budget(m, (found.n + 1) * (i - near) * IMPACT_LOOKUP_COST);
            for (size_t k = 0; k < found.n && !m->over; k++) {
                struct span name = span_from(kv_key(found.items[k]), r.key.len - c->name.len);
                size_t next = near + 1;
                while (next <= i && !kv_get(kv, key_in(c, chain[next], name, arena), 0))
                    next++;
                total -= next == i;
            }
        }
    }
    return total;
}

/* The counts are shown only to a caller who can list the guarded values. */
static const char *format_share(const struct guard_count *c, int64_t total, const struct impact *m,
                                struct arena *arena)
{
    struct span key = key_in(c, c->environment, c->name, arena);
    if (config_authorize_read(m->world, key, kv_prefix_end(key, arena)) != ERR_OK)
        return "too many";
    return arena_format(arena, "%lld of %lld", (long long)c->deleted, (long long)total);
}

bool guard_deletion_limit_exceeded(const struct guard_counts *all, size_t i, struct impact *m,
                                   struct arena *arena, struct config_error *out)
{
    const struct guard_count *c = &all->items[i];
    struct arena scratch;
    if (c->deleted < 2)
        return false;
    arena_open(&scratch, arena->alloc);
    int64_t total = count_values(c, m, &scratch);
    arena_close(&scratch);
    if (m->over || c->deleted * 100 <= c->percent_max * total)
        return false;
    *out =
        (struct config_error){ .environment = c->environment,
                               .by = c->hide_name ? NULL : "guard",
                               .name = c->name,
                               .message = arena_format_span(
                                   arena,
                                   "%s %s would be deleted%s%.*s, and the guard allows %lld%%: "
                                   "confirm=true if it is meant",
                                   format_share(c, total, m, arena), c->flags ? "flags" : "configs",
                                   c->inherited ? " in environment " : "",
                                   c->inherited ? (int)c->environment.len : 0,
                                   (const char *)c->environment.data, (long long)c->percent_max) };
    return true;
}
