/* Checks an apply as a whole against the quotas. An apply can take several requests, and the
 * server's dry run checks only one at a time. Also warns if undoing a failed apply would exceed a
 * quota or a guard's size limit. */
#include "cli/directory/directory_int.h"
#include "core/kv/kv.h"

struct usage {
    int64_t keys, bytes;
};

static int64_t stored_bytes(const struct managed_object *x, struct span key, struct arena *arena)
{
    struct kv_put put = { .value = x ? x->value : SPAN_NONE };
    if (x && x->kind == KIND(CONFIG))
        (void)directory_encode_config(x, arena, &put);
    return x ? (int64_t)(key.len + put.value.len) : 0;
}

/* Returns how many keys and bytes a step adds under a prefix. Change log messages are not
 * counted. */
static struct usage find_growth(struct plan_step step, struct span prefix, struct arena *arena)
{
    struct usage u = { 0 };
    arena_reset(arena);
    for (size_t i = 0; i < step.n && step.changes[i]->kind->txn_kind; i++) {
        const struct planned_change *c = step.changes[i];
        struct span key = c->kind->stored ? directory_stored_key(c->kind, c->name, arena)
                                          : ARENA_JOIN(arena, SPAN(DIRECTORY_CONFIG_KEYS), c->name);
        struct span environment,
            name = directory_split_env_and_name(c->kind, c->name, &environment);
        bool by_name = c->kind->scope == SCOPE_IN_ENVIRONMENT && span_starts(name, prefix);
        if (!by_name && !span_starts(key, prefix))
            continue;
        u.keys += !c->before - !c->after;
        u.bytes += stored_bytes(c->after, key, arena) - stored_bytes(c->before, key, arena);
    }
    return u;
}

/* Checks that every step of the plan fits into one quota. As on the server, a step that does not
 * increase the usage is accepted even above the limit. */
static int check_quota(struct directory_command *r, const struct jdoc *quota, struct arena *arena)
{
    static const char *const units[] = { "keys", "bytes" }, *const limits[] = { "max_keys",
                                                                                "max_bytes" };
    struct span prefix = jdoc_get_text(quota, "prefix");
    for (size_t k = 0; k < 2; k++) {
        int64_t max = jdoc_get_uint(quota, limits[k], 0), used = jdoc_get_uint(quota, units[k], 0);
        int64_t peak = 0;
        bool blocks_undo = false;
        for (size_t i = 0; max && i < r->steps.n; i++) {
            struct usage growth = find_growth(r->steps.items[i], prefix, arena);
            int64_t more = k ? growth.bytes : growth.keys;
            blocks_undo = blocks_undo || (more < 0 && used > max && i + 1 < r->steps.n);
            used += more;
            peak = more > 0 && used > peak ? used : peak;
        }
        if (peak > max)
            return cli_error(
                EXIT_REFUSED, "the steps need %lld %s, but %s allows %lld; %s", (long long)peak,
                units[k], directory_object_label(KIND(PREFIX_QUOTA), prefix, arena), (long long)max,
                used > max ? "raise the quota in a separate apply first"
                           : "deletions come last, so apply them first");
        if (blocks_undo)
            directory_warn(
                r, arena_format(
                       arena, "an undo cannot restore all old values, because they exceed %s of %s",
                       limits[k], directory_object_label(KIND(PREFIX_QUOTA), prefix, arena)));
    }
    return EXIT_DONE;
}

int directory_check_quotas(struct directory_command *r)
{
    const struct jdoc *answer;
    struct arena arena;
    size_t transactions = 0, growing = 0;
    for (size_t i = 0; i < r->steps.n; i++) {
        struct usage growth = find_growth(r->steps.items[i], SPAN_NONE, &r->scratch);
        growing += growth.keys > 0 || growth.bytes > 0;
        transactions += r->steps.items[i].changes[0]->kind->txn_kind != NULL;
    }
    if (transactions < 2)
        return EXIT_DONE;
    bool may_read = !directory_is_for_member(r);
    int status =
        may_read ? directory_send_request(r, "GET", "/v1/quotas", SPAN_NONE, &answer) : EXIT_DONE;
    if (!may_read || r->http_status == 403) {
        if (growing > 1)
            directory_warn(r, "only the role root can read quotas, so the steps were checked "
                              "against them one by one, and may not fit together");
        return EXIT_DONE;
    }
    const struct jdoc *quotas = jdoc_get_typed(answer, "quotas", JDOC_ARRAY);
    arena_open(&arena, &cli_heap);
    for (uint32_t i = 0; status == EXIT_DONE && quotas && i < quotas->n; i++)
        if (jdoc_get_typed(&quotas->items[i], "prefix", JDOC_STRING))
            status = check_quota(r, &quotas->items[i], &arena);
    arena_close(&arena);
    return status;
}

/* Looks for a planned change that an undo could not revert, because the config's old value is
 * larger than `max` bytes, the size limit of the guard in `x`. Only configs that this guard covers
 * are considered. Returns NULL if there is no such change. */
static const struct planned_change *find_oversized(struct directory_command *r,
                                                   const struct reach *x, int64_t max)
{
    size_t n = r->changes.n - r->steps.items[r->steps.n - 1].n;
    for (size_t i = 0; i < n; i++) {
        const struct planned_change *c = r->changes.items[i];
        struct span environment, key = directory_split_env_and_name(c->kind, c->name, &environment);
        arena_reset(&r->scratch);
        if (c->kind == KIND(CONFIG) && span_equal(environment, x->environment) &&
            span_starts(key, x->guard) &&
            directory_schema_prefix_applies_to_key(key, x->guard.len) &&
            stored_bytes(c->before, SPAN_NONE, &r->scratch) > max)
            return c;
    }
    return NULL;
}

void directory_warn_of_undo_size(struct directory_command *r)
{
    for (size_t i = 0; r->steps.n > 1 && i < r->reaches.n; i++) {
        const struct reach *x = &r->reaches.items[i];
        const struct managed_object *guard =
            x->guarded && !x->hidden && !directory_is_derived(r, KIND(GUARD), x->guard)
                ? directory_fetch_object_cached(r, KIND(GUARD), x->guard)
                : NULL;
        const struct jdoc *limits = guard ? directory_parse_json(guard->value, &r->scratch) : NULL;
        int64_t max = jdoc_get_uint(limits, "max_value_bytes", -1);
        const struct planned_change *c = max < 0 ? NULL : find_oversized(r, x, max);
        if (c)
            directory_warn(r,
                           arena_format(&r->scratch,
                                        "an undo cannot restore old values that exceed "
                                        "max_value_bytes of %s, such as that of %s",
                                        directory_object_label(KIND(GUARD), x->guard, &r->scratch),
                                        directory_object_label(c->kind, c->name, &r->scratch)));
    }
}
