/* Implements `confman validate`, which runs the server's comparison and validation on an empty
 * store in memory. What an object needs may exist in the cluster, so its absence is an error only
 * where the directory owns it. */
#include "base/check.h"
#include "cli/directory/directory_int.h"

struct validation {
    struct directory d;
    struct kv *kv;
    struct config_callbacks world;
    struct arena arena; /* for one object */
    bool uncertain;     /* The object refers to something outside the directory. */
};

/* Only the server knows whether an external Vault or environment variables are configured. */
static bool provides(void *context, struct span name)
{
    (void)context;
    return span_is(name, "vault") || span_is(name, "env");
}

static void store(struct validation *v, const struct change *x, bool deletes)
{
    const struct kv_change *changes;
    struct kv_put_result put;
    struct kv_delete_result deleted;
    size_t n;
    kv_begin(v->kv, 0, SPAN_NONE);
    enum err e = deletes
                     ? kv_delete(v->kv, &(struct kv_delete){ .key = x->key }, &v->arena, &deleted)
                     : kv_put(v->kv, &(struct kv_put){ x->key, x->value, .type = x->type }, &put);
    CHECK(e == ERR_OK);
    kv_end(v->kv, &changes, &n);
}

/* True if the files say whether the object exists. */
static bool is_known(struct validation *v, const struct object_kind *kind, struct span name)
{
    return kv_get(v->kv, directory_key(kind, name, &v->arena), 0) ||
           directory_owns(&v->d, kind, name);
}

static void on_lookup(void *context, struct span key)
{
    struct validation *v = context;
    struct span environment, name = span_from(key, keys_prefix(KEYS_CONFIG).len);
    (void)directory_split_name(KIND(CONFIG), name, &environment);
    v->uncertain |= !kv_get(v->kv, key, 0) && !(directory_owns(&v->d, KIND(CONFIG), name) &&
                                                is_known(v, KIND(ENVIRONMENT), environment));
}

static bool refers_outside(struct validation *v, const struct managed_object *x,
                           const struct change *write)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], environment, resolved;
    struct resolve_context r = { .world = &v->world,
                                 .kv = v->kv,
                                 .arena = &v->arena,
                                 .on_lookup = on_lookup,
                                 .on_lookup_context = v };
    (void)directory_split_name(x->kind, x->name, &environment);
    v->uncertain = false;
    if (x->kind == KIND(CONFIG)) {
        enum err e = resolve(&r, write->key, environment, write->value, write->type, &resolved);
        return e != ERR_REFERENCE_INVALID && v->uncertain;
    }
    size_t n = environment_load_current_ancestry(v->kv, environment, &v->arena, chain);
    for (size_t i = 0; i < n; i++)
        v->uncertain |=
            !is_known(v, KIND(ENVIRONMENT), chain[i]) ||
            !is_known(v, KIND(SHARED_RULES), chain[i]) ||
            !directory_owns(&v->d, KIND(FLAG), ARENA_JOIN(&v->arena, chain[i], SPAN("/")));
    return x->kind->scope != SCOPE_CLUSTER && v->uncertain;
}

/* Validates the object as a new one, in a store that has all the others. */
static void validate_object(struct validation *v, const struct managed_object *x)
{
    const struct config_write_options options = { .assumes_environment = true, .overrides = true };
    const struct change *write =
        change_set_find(&v->d.writes, directory_key(x->kind, x->name, &v->arena));
    struct config_errors errors = { 0 };
    if (!write)
        return;
    struct kv_op op = { .type = KV_OP_PUT,
                        .put = { write->key, write->value, .type = write->type } };
    struct kv_txn txn = { .success = &op, .n_success = 1 };
    bool is_uncertain = refers_outside(v, x, write);
    if (is_uncertain && x->kind == KIND(CONFIG))
        return;
    store(v, write, true);
    enum err e = config_validate_txn(&v->world, &options, v->kv, &txn, &v->arena, NULL, &errors);
    store(v, write, false);
    for (size_t i = 0; e != ERR_OK && i < errors.n; i++) {
        const char *message = arena_text(&v->arena, errors.items[i].message);
        if (is_uncertain)
            directory_warn(&v->d, "%s: unless the cluster has more than the files, %s",
                           directory_label(x->kind, x->name, &v->arena), message);
        else
            directory_refuse(&v->d, e, x,
                             (struct directory_error){ message, errors.items[i].pointer });
    }
}

static void validate_all(struct validation *v)
{
    while (directory_advance(&v->d))
        continue;
    if (v->d.err != ERR_OK)
        return;
    for (size_t i = 0; i < v->d.writes.n; i++)
        store(v, &v->d.writes.items[i], false);
    for (size_t i = 0; i < v->d.changes.n; i++, arena_reset(&v->arena))
        validate_object(v, v->d.changes.items[i]);
}

static int validate(struct directory_command *r)
{
    const struct directory_options options = { .change.dry_run = true };
    struct validation *v = ARENA_NEW(r->arena, struct validation);
    struct directory *d = &v->d;
    const struct jdoc *body = directory_parse_json(r->body, r->arena);
    if (!body)
        return cli_error(EXIT_USAGE, "the directory has too many values, or one that is nested too "
                                     "deeply; split it into several");
    v->kv = kv_open(&cli_heap);
    v->world.schemas = schema_cache_open(&cli_heap);
    v->world.provides = provides;
    *d = (struct directory){ .options = &options, .world = &v->world, .kv = v->kv, .body = body };
    arena_open(&v->arena, &cli_heap);
    directory_open(d, &cli_heap);
    validate_all(v);
    for (size_t i = 0; i < d->n_faults && i < DIRECTORY_ERRORS_MAX; i++)
        directory_report(r, d->faults[i].kind, d->faults[i].name, d->faults[i].error);
    if (d->n_faults > DIRECTORY_ERRORS_MAX)
        cli_error(EXIT_USAGE, "more errors are not shown");
    cli_copy_errors_to(NULL);
    for (size_t i = 0; i < d->warnings.n; i++)
        cli_error(EXIT_DONE, "warning: %s", d->warnings.items[i]);
    directory_close(d);
    arena_close(&v->arena);
    schema_cache_close(v->world.schemas);
    kv_close(v->kv);
    return d->n_faults ? EXIT_USAGE : EXIT_DONE;
}

int directory_run_validate_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    struct buf messages;
    directory_command_open(&r, o, arena);
    buf_open(&messages, &cli_heap);
    cli_copy_errors_to(&messages);
    int status = directory_prepare(&r);
    if (status == EXIT_DONE)
        status = validate(&r);
    cli_copy_errors_to(NULL);
    r.messages = arena_take(arena, &messages);
    if (status == EXIT_DONE && o->json)
        printf("{\"valid\":true,\"objects\":%zu}\n", r.objects.n);
    else if (status == EXIT_DONE)
        printf("The directory is valid. Objects: %zu\n", r.objects.n);
    else if (o->json)
        directory_print_errors(&r);
    directory_command_close(&r);
    return status;
}
