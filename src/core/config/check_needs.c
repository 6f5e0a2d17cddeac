/* Refuses a write that gives a flag a prerequisite which its environment lacks, and checks what is
 * particular to writing a segment. variants.c finds the segments that a flag lacks. */
#include "base/format.h"
#include "core/config/check_int.h"
#include "core/config/guard/links.h"
#include "core/config/variants.h"
#include "core/flagset/segment.h"
#include "core/machine/machine.h"

/* Finds the flag that the environment has or inherits after `txn`, or now if that is NULL. */
static bool find_flag(struct validator *c, const struct kv_txn *txn, struct span environment,
                      struct span name, struct typed_value *out)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    bool written, found = false;
    if (segment_strip_suffix(&name))
        return false;
    size_t n = environment_ancestry_after_txn_cached(links_of(c->callbacks), c->kv, txn,
                                                     environment, 0, c->scratch, chain);
    for (size_t i = 0; i < n && !found; i++)
        found = config_lookup_after_txn(c->kv, txn, NULL, flagset_key(c->scratch, chain[i], name),
                                        0, &written, out);
    return found;
}

/* Returns the first prerequisite of `list` that the environment lacks, or NULL. */
static const struct fval *find_missing(struct validator *c, const struct kv_txn *txn,
                                       struct span environment, const struct fval *list,
                                       const struct shared_rules *tolerated)
{
    struct typed_value any;
    for (uint32_t i = 0; i < list->n; i++) {
        const struct fval *name = fval_find(&list->items[i], SPAN("flag"));
        if (name && shared_rules_find(tolerated, fval_span(name)) < 0 &&
            !find_flag(c, txn, environment, fval_span(name), &any))
            return name;
    }
    return NULL;
}

/* Returns an index of the prerequisites that the flag already lacks. It may keep them, so that it
 * can still be edited and switched off. */
static const struct shared_rules *already_missing(struct validator *c, struct span environment,
                                                  struct span name)
{
    struct typed_value old;
    if (!find_flag(c, NULL, environment, name, &old))
        return NULL;
    struct fval list = flag_parse_prerequisites(old.value, c->scratch);
    struct fval_member *names = ARENA_ARRAY(c->scratch, struct fval_member, list.n + 1);
    struct fval all = { .type = FVAL_OBJECT, .members = names };
    for (uint32_t i = 0; i < list.n; i++) {
        struct fval one = { .type = FVAL_LIST, .n = 1, .items = &list.items[i] };
        const struct fval *missing = find_missing(c, NULL, environment, &one, NULL);
        if (missing)
            names[all.n++].name = fval_span(missing);
    }
    return shared_rules_open(&all, c->scratch);
}

static void check_flag(struct validator *c, const struct kv_put *put, struct config_error f)
{
    const struct config_write_options *meant = c->consent;
    /* etcd's clients write in the order of the keys, so a prerequisite may still follow. */
    if (meant->forced || meant->in_parts || meant->raw || !flag_might_have_dependencies(put->value))
        return;
    struct fval list = flag_parse_prerequisites(put->value, c->scratch);
    if (!find_missing(c, c->impact.txn, f.environment, &list, NULL))
        return;
    const struct fval *missing = find_missing(c, c->impact.txn, f.environment, &list,
                                              already_missing(c, f.environment, f.key));
    if (!missing)
        return;
    f.pointer = SPAN("/prerequisites");
    f.message = arena_format_span(c->arena,
                                  "it needs the flag \"%.*s\", which environment %.*s lacks; "
                                  "create or promote that flag too, or use force=true",
                                  SPAN_ARG(utf8_truncate(fval_span(missing), FLAG_WHY_MAX)),
                                  SPAN_ARG(f.environment));
    add_error(c, ERR_FLAG_INVALID, &f);
}

static void check_segment(struct validator *c, struct config_error f)
{
    if (flag_has_shared_segment(c->variants, f.environment, f.key)) {
        f.message = SPAN("a shared segment has this name; choose another one, or change that "
                         "segment in the web UI or with confman flag import");
        add_error(c, ERR_FLAG_INVALID, &f);
    }
}

void config_check_flag_needs(struct validator *c, const struct kv_put *put)
{
    struct config_error f = { .by = NULL };
    if (segment_key_split(put->key, &f.environment, &f.key))
        check_segment(c, f);
    else if (flagset_key_split(put->key, &f.environment, &f.key))
        check_flag(c, put, f);
}
