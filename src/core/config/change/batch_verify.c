/* Verifies the result of a batch (a large import or rollback) after its last step.
 *
 * While a batch runs, other clients' writes are validated without its pending steps. A config with
 * references can depend on both a batch key and a key that another client wrote. The two writes can
 * then break that config together, although each was valid alone.
 *
 * The verification needs no snapshot, because any later write is itself validated against the
 * batch's complete result. */
#include "core/config/change/batch_verify.h"
#include "base/format.h"
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"

/* CALL_WORK is the work budget of one call, in the same units as IMPACT_WORK_MAX. Each config costs
 * at least ITEM_COST, so one call examines at most 128 configs. */
enum { CALL_WORK = 512 << 10, ITEM_COST = 4096, SCHEMA_STEP_COST = 32 };

struct verifier {
    const struct batch *batch;
    const struct kv *kv;
    struct arena *arena;
    struct pending_writes *writes;
    struct impact impact; /* checks the batch author's permissions, and counts the work done */
    const char *why;
};

/* The result of resolving one config in one environment. The booleans describe the keys that were
 * read to resolve it:
 * - by_batch: the batch wrote at least one of them.
 * - by_others: another client changed at least one.
 * - hidden: the batch's author is not allowed to read at least one. */
struct reading {
    struct verifier *v;
    struct span environment, name;
    int64_t revision;
    struct span source;
    struct typed_value value;
    bool by_batch, by_others, hidden;
};

static void note_input(void *context, struct span key)
{
    struct reading *r = context;
    struct verifier *v = r->v;
    struct span environment, name;
    config_split_key(key, &environment, &name);
    struct span keys[] = { key, environment_record_key(v->arena, environment) };
    for (size_t i = 0; i < 2; i++) {
        r->by_batch = r->by_batch || batch_get_revision_that_wrote_key(v->writes, keys[i]);
        r->by_others = r->by_others || batch_key_changed_since_plan(v->writes, keys[i]);
    }
    const struct kv_version *stored;
    if (kv_get_from_retained_history(v->kv, key, r->revision, &stored) == ERR_OK && stored)
        r->hidden = r->hidden || !impact_caller_may_read_key(&v->impact, key);
}

/* Looks up the config at r->revision and resolves its references into r->value. Returns
 * ERR_NOT_FOUND, ERR_COMPACTED, or the errors of resolve(). */
static enum err read_config(struct reading *r)
{
    struct verifier *v = r->v;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_ancestry_after_txn_cached(
        links_of(v->impact.world), v->kv, NULL, r->environment, r->revision, v->arena, chain);
    const struct kv_version *stored = NULL;
    for (size_t i = 0; i < levels && !stored; i++) {
        r->source = config_build_store_key(v->arena, chain[i], r->name);
        note_input(r, r->source);
        if (kv_get_from_retained_history(v->kv, r->source, r->revision, &stored) != ERR_OK)
            return ERR_COMPACTED;
    }
    if (!stored)
        return ERR_NOT_FOUND;
    struct config_callbacks unrestricted = { .provides = v->impact.world->provides,
                                             .links = v->impact.world->links,
                                             .context = v->impact.world->context };
    struct resolve_context c = { .world = &unrestricted,
                                 .kv = v->kv,
                                 .arena = v->arena,
                                 .revision = r->revision,
                                 .on_lookup = note_input,
                                 .on_lookup_context = r };
    r->value = (struct typed_value){ kv_value(stored), stored->type };
    enum err e =
        resolve(&c, r->source, r->environment, r->value.value, r->value.type, &r->value.value);
    v->impact.work += kv_value(stored).len + resolve_reset_limits(&c);
    return e;
}

static bool violates_schema(const struct reading *r)
{
    struct verifier *v = r->v;
    struct key_prefix_iterator walk = { .key = r->name };
    struct schema_report report = { .arena = v->arena };
    struct jdoc *tree = NULL;
    bool violates = false;
    while (!violates && config_key_prefix_iterator_next(&walk)) {
        const struct kv_version *rule =
            config_find_schema_or_guard(v->kv, KEYS_SCHEMA, walk.name, v->arena);
        /* Skip a schema that the batch's author wrote, if the config depends on a value that the
         * author may not read. The author could otherwise guess that value from whether the
         * validation passes. */
        if (!rule || (r->hidden && schema_could_leak_values_to_caller(&v->impact, rule)))
            continue;
        const struct schema *schema = schema_cache_get(v->impact.world->schemas, rule);
        tree = tree ? tree : impact_analysis_parse_config_value(&v->impact, r->value, v->arena);
        violates = schema && (!tree || schema_validate(schema, tree, &report) != ERR_OK);
    }
    v->impact.work += SCHEMA_STEP_COST * report.steps;
    return violates;
}

static bool was_invalid(struct verifier *v, struct span environment, struct span name)
{
    struct reading old = {
        .v = v, .environment = environment, .name = name, .revision = batch_base_revision(v->batch)
    };
    enum err e = read_config(&old);
    return e == ERR_OK ? violates_schema(&old) : e != ERR_NOT_FOUND && e != ERR_COMPACTED;
}

static void verify_config(struct verifier *v, struct span key, struct span environment,
                          struct span name)
{
    struct reading r = { .v = v, .environment = environment, .name = name };
    enum err e = read_config(&r);
    if (!span_equal(r.source, key) || !r.by_batch || !r.by_others ||
        (e == ERR_OK && !violates_schema(&r)))
        return;
    /* Tolerate an invalid config that the batch did not write, in the same two cases as an ordinary
     * transaction:
     * - The config was already invalid.
     * - It refers to a key that was deleted with force=true. */
    struct span own = config_build_store_key(v->arena, environment, name);
    bool written = span_equal(own, key) && batch_get_revision_that_wrote_key(v->writes, key);
    if (!written && ((e == ERR_REFERENCE_UNKNOWN && !v->batch->without_force) ||
                     was_invalid(v, environment, name)))
        return;
    bool named = written || (impact_caller_may_read_key(&v->impact, key) &&
                             impact_caller_may_read_key(&v->impact, own));
    struct span subject = named ? name : SPAN("a dependent config");
    v->why =
        arena_format(v->arena,
                     "%.*s in %.*s %s after a concurrent write: correct it or the configs that it "
                     "refers to",
                     SPAN_ARG(subject), SPAN_ARG(environment),
                     e == ERR_OK ? "violates its schema" : "has a reference that does not resolve");
}

/* ---- the scan ---- */

/* Returns the first config with references that is below the prefix and sorts after `after`. */
static struct span next_referrer(const struct verifier *v, struct span prefix, struct span after)
{
    struct span key = links_next_source(v->impact.world->links, after.len ? after : prefix);
    return span_starts(key, prefix) ? key : SPAN_NONE;
}

/* True if a write to `key` may change how references between configs resolve. We can rule that out
 * only for an existing config that neither contains a reference nor is the target of one. We cannot
 * for a deleted config, because its deletion can expose an inherited config that has references. */
static bool may_affect_references(struct verifier *v, struct span key)
{
    const struct kv_version *now = kv_get(v->kv, key, 0);
    struct span environment, name;
    if (!now || !span_starts(key, keys_prefix(KEYS_CONFIG)))
        return true;
    config_split_key(key, &environment, &name);
    v->impact.work += kv_value(now).len / 16;
    return resolve_has_references(kv_value(now)) ||
           links_refer_to_config_name(v->impact.world->links, name, v->arena, &v->impact.work);
}

/* Examines the next change in the store's history. If another client made it and it may affect
 * references, the verification advances to the phase that checks the configs. If the history ends
 * without such a change, the verification is finished. */
static void find_other_write(struct verifier *v, struct batch_verification *at)
{
    const struct kv_version *change;
    if (at->history.revision <= kv_compact_revision(v->kv)) {
        at->phase = VERIFY_CONFIGS;
        return;
    }
    if (!kv_past(v->kv, &at->history, &change, 1) || change->mod_revision > at->last_revision) {
        at->phase = VERIFY_FINISHED;
        return;
    }
    struct span key = kv_key(change);
    v->impact.work += IMPACT_LOOKUP_COST;
    if (!span_starts(key, keys_prefix(KEYS_CONFIG)) && !span_starts(key, keys_prefix(KEYS_ENV)))
        return;
    v->impact.work += ITEM_COST;
    if (batch_key_changed_since_plan(v->writes, key) && may_affect_references(v, key))
        at->phase = VERIFY_CONFIGS;
    else if (batch_get_revision_that_wrote_key(v->writes, key) == change->mod_revision)
        /* The batch itself wrote this revision, so skip the revision's other changes. */
        at->history = (struct kv_cursor){ .revision = change->mod_revision + 1 };
}

static bool scope_overlaps(const struct verifier *v, struct span prefix)
{
    return span_starts(v->batch->scope, prefix) || span_starts(prefix, v->batch->scope);
}

/* Loads the environment and its ancestors into `chain`, and returns their number. Returns 0 if the
 * batch cannot affect the environment. */
static size_t load_affected_chain(struct verifier *v, struct span environment, struct span *chain)
{
    size_t levels = environment_ancestry_after_txn_cached(links_of(v->impact.world), v->kv, NULL,
                                                          environment, 0, v->arena, chain);
    bool affected = links_may_cross_environments(v->impact.world->links);
    for (size_t i = 0; i < levels && !affected; i++)
        affected = scope_overlaps(v, config_build_store_key(v->arena, chain[i], SPAN_NONE));
    return affected ? levels : 0;
}

static void next_environment(struct verifier *v, struct batch_verification *at)
{
    struct kv_range range = environment_key_range(v->arena);
    struct kv_range_result found;
    range.key = ARENA_JOIN(v->arena, keys_prefix(KEYS_ENV), buf_all(&at->heir), SPAN("\0"));
    range.limit = 1;
    buf_reset(&at->heir);
    at->level = 1;
    if (kv_range(v->kv, &range, v->arena, &found) == ERR_OK && found.n)
        buf_span(&at->heir, span_from(kv_key(found.items[0]), keys_prefix(KEYS_ENV).len));
    else
        at->phase = VERIFY_FINISHED;
}

/* Verifies the next config that has references. The scan has two passes. The first verifies each
 * config in its own environment, and the second in the environments that inherit it. */
static void verify_next_config(struct verifier *v, struct batch_verification *at)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], heir = buf_all(&at->heir), owner, name;
    struct span key = SPAN_NONE, after = buf_all(&at->key);
    size_t levels = heir.len ? load_affected_chain(v, heir, chain) : 0;
    v->impact.work += ITEM_COST;
    if (!heir.len)
        key = next_referrer(v, keys_prefix(KEYS_CONFIG), after);
    else if (at->level < levels)
        key =
            next_referrer(v, config_build_store_key(v->arena, chain[at->level], SPAN_NONE), after);
    buf_reset(&at->key);
    buf_span(&at->key, key);
    if (key.len) {
        config_split_key(key, &owner, &name);
        if (heir.len || load_affected_chain(v, owner, chain))
            verify_config(v, key, heir.len ? heir : owner, name);
    } else if (++at->level >= levels) {
        next_environment(v, at);
    }
}

static void begin(struct verifier *v, struct batch_verification *at)
{
    struct span configs = keys_prefix(KEYS_CONFIG);
    bool needed = scope_overlaps(v, configs) && next_referrer(v, configs, SPAN_NONE).len;
    at->phase = needed ? VERIFY_HISTORY : VERIFY_FINISHED;
    at->history = (struct kv_cursor){ .revision = batch_base_revision(v->batch) + 1 };
    at->last_revision = kv_revision(v->kv);
    buf_reset(&at->heir);
    buf_reset(&at->key);
}

bool batch_verification_check_next_configs(struct batch_verification *at,
                                           const struct config_callbacks *author,
                                           const struct batch *b, const struct kv *kv,
                                           struct arena *arena, const char **why)
{
    struct verifier v = { .batch = b,
                          .kv = kv,
                          .arena = arena,
                          .writes = batch_build_index_of_pending_writes(b, kv, arena),
                          .impact = { .world = author, .kv = kv, .arena = arena } };
    if (at->phase == VERIFY_NOT_STARTED)
        begin(&v, at);
    while (at->phase != VERIFY_FINISHED && !v.why) {
        if (v.impact.work >= CALL_WORK)
            return true;
        if (at->phase == VERIFY_HISTORY)
            find_other_write(&v, at);
        else
            verify_next_config(&v, at);
    }
    if (v.why)
        at->phase = VERIFY_NOT_STARTED;
    *why = v.why;
    return false;
}

void batch_verification_open(struct batch_verification *at, struct alloc *alloc)
{
    *at = (struct batch_verification){ .phase = VERIFY_NOT_STARTED };
    buf_open(&at->heir, alloc);
    buf_open(&at->key, alloc);
}

void batch_verification_close(struct batch_verification *at)
{
    buf_close(&at->heir);
    buf_close(&at->key);
}
