/* Plans a promotion. Each of its names is a section of the work.
 *
 * A promoted flag keeps the hash that it has in the source, so that users get the same variants. It
 * takes along the segments that the target lacks. It never overwrites one, because environments
 * often have their own testers, and other flags may use it. */
#include "core/config/change/promote.h"
#include "core/config/change/flag_hash.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/segments.h"
#include "core/config/config_int.h"
#include "core/config/secret_refs.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/project/plan.h"

enum { SOURCE = 0, TARGET = 1 };

struct step {
    struct change_set *c;
    struct promotion *p;
    const struct kv *kv;
    struct arena *arena, *scratch;
    const struct promoted_name *name;
    struct change_walk sides[2];
    struct segment_scope *segments; /* of both sides; NULL until a flag uses a segment */
};

#define REFUSE(s, e, ...)                                                                          \
    change_set_add_error((s)->c, e, SPAN_NONE, arena_format((s)->arena, __VA_ARGS__))

static void note(const struct step *s, struct promotion_notes *notes, struct span text)
{
    if (notes->n < PROMOTE_NOTES_MAX && !span_list_contains(notes->items, notes->n, text))
        notes->items[notes->n++] = arena_copy(s->p->arena, text);
}

static void note_secret(void *context, struct span reference)
{
    const struct step *s = context;
    note(s, &s->p->missing_secrets, reference);
}

static const char *kind_of(const struct step *s)
{
    struct span name = s->name->name;
    return s->name->kind != KEYS_FLAG ? "config" : segment_strip_suffix(&name) ? "segment" : "flag";
}

static struct span shown_name(const struct step *s)
{
    struct span name = s->name->name;
    if (s->name->kind == KEYS_FLAG)
        segment_strip_suffix(&name);
    return name;
}

static void warn(const struct step *s, struct span rest, const char *what, const char *why)
{
    note(s, &s->p->warnings,
         arena_format_span(s->scratch, "%s %.*s%.*s %s in %.*s%s", kind_of(s),
                           SPAN_ARG(shown_name(s)), SPAN_ARG(rest), what,
                           SPAN_ARG(s->c->environment), why));
}

/* Returns false if the change must be dropped. A promotion lists its warnings one by one. */
static bool keep_off(const struct step *s, struct span rest, struct change *x)
{
    struct change_set notes = { .n = 0 };
    bool writes = flag_complete_implied(&notes, s->kv, x, s->scratch);
    if (notes.flags.stay_off.n)
        warn(s, rest, "stays switched off",
             x->deletes ? "; only confman flag delete removes it"
                        : "; only confman flag enable switches it on");
    else if (notes.n_warnings)
        warn(s, rest, "is on", ", and promoting it switches it off until confman flag enable");
    return writes;
}

/* Adapts a copied flag to the target's flag `now`. Returns false if nothing needs to be written. */
static bool adapt_flag(const struct step *s, struct span rest, struct span now, struct change *x)
{
    struct span same_buckets = flag_name_hash(x->value, s->scratch), pinned = x->value;
    if (flag_pin_hash(s->kv, x->key, s->scratch, &pinned) || pinned.len != x->value.len)
        x->value = same_buckets;
    struct change written = *x;
    (void)keep_off(s, rest, &written);
    x->value = s->c->only_lists ? x->value : written.value;
    return !flag_definitions_equal(x->value, now, s->scratch);
}

/* True if the request names this segment, or an earlier flag has taken it along. */
static bool is_planned(const struct step *s, struct span name, struct span key)
{
    struct span stored = segment_stored_name(name, s->scratch);
    for (size_t i = 0; i < s->p->n_names; i++) {
        const struct promoted_name *n = s->p->names[i].item;
        if (n->kind == KEYS_FLAG && (n->prefix ? span_starts : span_equal)(stored, n->name))
            return true;
    }
    for (size_t i = s->c->n; i-- > 0 && span_starts(s->c->items[i].key, keys_prefix(KEYS_FLAG));)
        if (span_equal(s->c->items[i].key, key))
            return true;
    return false;
}

/* A segment that stays missing makes the validation refuse the flag. */
static void promote_segment(void *context, struct span name)
{
    struct step *s = context;
    if (!s->segments) {
        s->segments = ARENA_ARRAY(s->scratch, struct segment_scope, 2);
        segment_scope_open(&s->segments[SOURCE], s->kv, s->p->from, s->scratch);
        segment_scope_open(&s->segments[TARGET], s->kv, s->c->environment, s->scratch);
    }
    struct effective_segment from = segment_scope_find(&s->segments[SOURCE], name);
    struct effective_segment to = segment_scope_find(&s->segments[TARGET], name);
    struct span key = segment_key(s->scratch, s->c->environment, name);
    if (!from.condition || !config_caller_may_read(s->c->world, kv_key(from.version)) ||
        (to.version && !config_caller_may_read(s->c->world, kv_key(to.version))) ||
        (to.condition && fval_same(from.condition, to.condition)) ||
        (!from.shared && !to.shared && is_planned(s, name, key)))
        return;
    if (to.version || from.shared) {
        note(s, &s->p->warnings,
             arena_format_span(
                 s->scratch, "segment %.*s %s in %.*s, so other users get its flags there; %s",
                 SPAN_ARG(name), to.version ? "differs" : "is missing", SPAN_ARG(s->c->environment),
                 from.shared || to.shared ? "a shared segment is not promoted"
                                          : "to copy it, promote it by name"));
        return;
    }
    *change_set_add_item(s->c, s->arena) =
        (struct change){ .key = arena_copy(s->arena, key),
                         .value = arena_copy(s->arena, kv_value(from.version)),
                         .type = KV_JSON,
                         .has_version = true };
}

/* Decides on a name that only the target has. Returns true if it is deleted. */
static bool prunes(const struct step *s, struct span rest, const struct kv_version *now, bool own)
{
    if (!s->p->prune)
        return s->c->only_lists;
    if (!own) {
        warn(s, rest, "cannot be deleted", ", which inherits it");
        return false;
    }
    if (s->name->kind == KEYS_FLAG &&
        !keep_off(s, rest, &(struct change){ .key = kv_key(now), .deletes = true }))
        return false;
    const struct change_walk *w = &s->sides[TARGET];
    for (size_t i = 1; i < w->n; i++)
        if (kv_get(s->kv, ARENA_JOIN(s->scratch, w->prefixes[i], rest), 0))
            warn(s, rest, "keeps a value", ", which inherits one after the deletion");
    return true;
}

static void visit(void *context, struct span rest, const struct kv_version *source,
                  const struct kv_version *now)
{
    struct step *s = context;
    struct change x = { .key = ARENA_JOIN(s->scratch, s->sides[TARGET].prefixes[0], rest),
                        .value = source ? kv_value(source) : SPAN_NONE,
                        .type = source ? source->type : 0,
                        .deletes = !source };
    struct span old = now ? kv_value(now) : SPAN_NONE;
    bool flag = s->name->kind == KEYS_FLAG && !segment_is_key(x.key);
    x.there = now && span_equal(kv_key(now), x.key);
    secret_refs_find_missing(s->c->world, s->kv, &x, s->scratch, note_secret, s);
    if (flag)
        segment_visit_references(x.value, s->scratch->alloc, promote_segment, s);
    if (!source && !prunes(s, rest, now, x.there))
        return;
    if (source &&
        (config_versions_have_same_value(source, now) || (flag && !adapt_flag(s, rest, old, &x)))) {
        change_set_record_unchanged_key(s->c, x.key);
        return;
    }
    x.key = arena_copy(s->arena, x.key);
    x.value = arena_copy(s->arena, x.value);
    /* A draft or rollout of this plan must not overwrite a later kill switch. */
    x.has_version = s->name->kind == KEYS_FLAG;
    x.version = x.there ? kv_get_cumulative_version_number(now) : 0;
    x.before = x.there ? now : NULL;
    *change_set_add_item(s->c, s->arena) = x;
}

/* Fills in the keys from which the environment reads the name. Returns true if one exists. */
static bool open_side(struct step *s, struct span environment, struct change_walk *w)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    bool found = false;
    w->n = environment_load_ancestry(s->kv, environment, 0, s->scratch, chain);
    for (size_t i = 0; i < w->n && !s->c->n_faults; i++) {
        struct span key = w->prefixes[i] = promoted_key(s->name, chain[i], s->scratch);
        struct span end = s->name->prefix ? kv_prefix_end(key, s->scratch) : SPAN_NONE;
        if (config_authorize_read(s->c->world, key, end) != ERR_OK)
            REFUSE(s, ERR_PERMISSION_DENIED,
                   "permission denied: the values of %.*s need read on %s \"%.*s\" in %.*s",
                   SPAN_ARG(environment), kind_of(s), SPAN_ARG(shown_name(s)), SPAN_ARG(chain[i]));
        found = found || (end.len ? kv_has_keys(s->kv, key, end) : kv_get(s->kv, key, 0) != NULL);
    }
    if (!s->c->n_faults && !environment_exists(s->kv, environment, s->scratch))
        REFUSE(s, ERR_NOT_FOUND, "there is no environment %.*s; see confman environment list",
               SPAN_ARG(environment));
    return found;
}

static const struct kv_version *nearest(const struct step *s, const struct change_walk *w)
{
    const struct kv_version *v = NULL;
    for (size_t i = 0; i < w->n && !v; i++)
        v = kv_get(s->kv, w->prefixes[i], 0);
    return v;
}

/* Visits the names of the window. */
static enum err scan(struct step *s)
{
    for (const struct change_walk *w = s->sides; w < s->sides + 2; w++)
        for (const struct span *prefix = w->prefixes; prefix < w->prefixes + w->n; prefix++) {
            enum err e = change_window_fit(s->c, s->kv, *prefix, 0, s->arena);
            if (e != ERR_OK)
                return e;
        }
    s->sides[SOURCE].from = s->sides[TARGET].from = s->c->window.from;
    s->sides[SOURCE].until = s->sides[TARGET].until = s->c->window.until;
    return config_join_key_ranges_by_name(s->kv, &s->sides[SOURCE], &s->sides[TARGET], s->scratch,
                                          visit, s);
}

/* True if an earlier name of the request includes this one. */
static bool is_covered(const struct step *s)
{
    for (size_t i = 0; i < s->c->window.section; i++) {
        const struct promoted_name *n = s->p->names[i].item;
        if (n->kind == s->name->kind &&
            (n->prefix ? span_starts : span_equal)(s->name->name, n->name))
            return true;
    }
    return false;
}

static enum err plan_name(struct step *s)
{
    const struct promoted_name *n = s->name;
    bool in_source = open_side(s, s->p->from, &s->sides[SOURCE]);
    bool in_target = open_side(s, s->c->environment, &s->sides[TARGET]);
    if (s->c->n_faults)
        return ERR_OK;
    if (s->p->project.len && !project_exists(s->kv, s->p->project))
        return ERR_PROJECT_NOT_FOUND;
    if (!in_source && !n->implied && !(in_target && s->p->prune))
        REFUSE(s, n->kind == KEYS_FLAG ? ERR_FLAG_NOT_FOUND : ERR_CONFIG_NOT_FOUND,
               "environment %.*s has no %s %s%.*s; %s", SPAN_ARG(s->p->from), kind_of(s),
               n->prefix ? "below " : "", SPAN_ARG(shown_name(s)),
               in_target ? "to delete it from the target, promote it with prune"
                         : "check the name, and end a prefix with a slash");
    if (s->c->n_faults || is_covered(s))
        return ERR_OK;
    if (n->prefix)
        return scan(s);
    visit(s, SPAN_NONE, nearest(s, &s->sides[SOURCE]), nearest(s, &s->sides[TARGET]));
    return ERR_OK;
}

enum err change_set_plan_promotion(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct promotion *p = c->promotion;
    struct arena scratch;
    struct step s = { c, p, kv, arena, &scratch, .name = p->names[c->window.section].item };
    c->window.n_sections = p->n_names;
    arena_open(&scratch, arena->alloc);
    enum err e = plan_name(&s);
    arena_close(&scratch);
    return e;
}
