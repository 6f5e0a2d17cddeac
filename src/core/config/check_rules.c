/* Validates the definition of a schema or guard that a transaction writes. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/check_int.h"
#include "core/config/guard/git.h"
#include "core/config/project.h"

static struct span written_key(const struct kv_op *op)
{
    return op->type == KV_OP_PUT ? op->put.key : op->type == KV_OP_DELETE ? op->del.key : SPAN_NONE;
}

/* Counts the new keys below the prefix that the transaction creates, and that sort before `key`. */
static size_t count_created(const struct validator *c, struct span prefix, struct span key)
{
    const struct kv_txn *txn = c->impact.txn;
    size_t n = 0, end = txn->n_success > KV_OPS_MAX ? config_txn_seek(txn, key) : txn->n_success;
    for (size_t i = config_txn_seek(txn, prefix); i < end; i++) {
        struct span other = written_key(&txn->success[i]);
        n += txn->success[i].type == KV_OP_PUT && span_starts(other, prefix) &&
             span_compare(other, key) < 0 && !kv_get(c->kv, other, 0);
    }
    return n;
}

static void check_name_and_count(struct validator *c, enum keys_prefix_id rules, struct span key)
{
    const char *why = rule_name_error(span_from(key, keys_prefix(rules).len));
    if (why)
        add_error(c, rules == KEYS_GUARD ? ERR_GUARD_INVALID : ERR_SCHEMA_INVALID,
                  &(struct config_error){ .message = span_text(why) });
    struct config_error f = { .message = span_text(err_native_text(ERR_RULES_TOO_MANY)) };
    if (!kv_get(c->kv, key, 0) && (size_t)config_count_schemas_or_guards(c->kv, rules, c->scratch) +
                                          count_created(c, keys_prefix(rules), key) >=
                                      RULES_MAX)
        add_error(c, ERR_RULES_TOO_MANY, &f);
}

/* A project's schemas have names that begin with its own and a slash or a dot. */
static bool exceeds_share_of_project(struct validator *c, struct span key)
{
    struct span root = keys_prefix(KEYS_SCHEMA);
    struct span own = ARENA_JOIN(c->scratch, root, project_name_of(span_from(key, root.len)));
    if (own.len == root.len || kv_get(c->kv, key, 0))
        return false;
    size_t created = count_created(c, ARENA_JOIN(c->scratch, own, SPAN("/")), key) +
                     count_created(c, ARENA_JOIN(c->scratch, own, SPAN(".")), key);
    return project_schemas_are_used_up(c->kv, key, created, c->scratch);
}

void config_validate_schema_definition(struct validator *c, const struct kv_put *put)
{
    struct schema_report *report = ARENA_NEW(c->scratch, struct schema_report);
    report->arena = c->arena;
    check_name_and_count(c, KEYS_SCHEMA, put->key);
    if (exceeds_share_of_project(c, put->key))
        add_error(c, ERR_RULES_TOO_MANY,
                  &(struct config_error){
                      .message = SPAN(
                          "the remaining room for schemas is kept for other projects: delete some "
                          "of this project's schemas, or cover several configs with one") });
    enum err e = schemas_validate_definition(c->callbacks->schemas, put->value, report);
    for (size_t i = 0; i < report->n; i++) {
        struct config_error f = { .pointer = report->items[i].pointer,
                                  .message = report->items[i].message };
        add_error(c, e, &f);
    }
    c->errors->more = c->errors->more || report->more;
    c->err = c->err == ERR_OK ? e : c->err;
}

bool config_txn_writes_schemas(const struct kv_txn *txn)
{
    size_t from = config_txn_seek(txn, keys_prefix(KEYS_SCHEMA));
    for (size_t i = from; i < txn->n_success && i < from + KV_OPS_MAX; i++)
        if (span_starts(written_key(&txn->success[i]), keys_prefix(KEYS_SCHEMA)))
            return true;
    return false;
}

static const struct schema *compile_written(struct validator *c, struct span text)
{
    for (const struct written_schema *s = c->written; s < c->written + CHANGE_SCHEMAS_MAX; s++)
        if (s->compiled && s->text == text.data)
            return s->compiled;
    if (c->err == ERR_SCHEMA_INVALID)
        return NULL;
    struct written_schema *s = &c->written[c->n_compiled++ % CHANGE_SCHEMAS_MAX];
    schema_free(s->compiled);
    *s =
        (struct written_schema){ text.data, schemas_compile_uncached(c->callbacks->schemas, text) };
    c->err = s->compiled ? c->err : ERR_SCHEMA_INVALID;
    return s->compiled;
}

void config_free_written_schemas(struct validator *c)
{
    for (size_t i = 0; i < c->n_compiled && i < CHANGE_SCHEMAS_MAX; i++)
        schema_free(c->written[i].compiled);
}

bool config_find_schema_after_txn(struct validator *c, struct span name,
                                  const struct kv_version **stored, const struct schema **written)
{
    struct span key = config_build_schema_or_guard_key(KEYS_SCHEMA, name, c->scratch);
    struct typed_value value;
    bool is_written = false;
    bool exists = c->writes_schemas &&
                  config_lookup_after_txn(c->kv, c->impact.txn, NULL, key, 0, &is_written, &value);
    *written = is_written && exists ? compile_written(c, value.value) : NULL;
    *stored = is_written ? NULL : kv_get(c->kv, key, 0);
    return *written || *stored;
}

static void on_guard_error(void *context, struct span pointer, const char *why)
{
    struct config_error f = { .pointer = pointer, .message = span_text(why) };
    add_error(context, ERR_GUARD_INVALID, &f);
}

static void check_leases(struct validator *c, const struct guard *g, struct span guard_key)
{
    struct span name = span_from(guard_key, keys_prefix(KEYS_GUARD).len);
    struct span key = guard_find_dependency_on_leased_key(c->callbacks, c->kv, g, name, c->scratch);
    if (!key.len)
        return;
    if (!config_caller_may_read(c->callbacks, key))
        key = SPAN("a key");
    struct config_error f = { .message = arena_format_span(
                                  c->arena,
                                  "%.*s has a lease, whose end would change a guarded value: "
                                  "write it without a lease first",
                                  SPAN_ARG(key)) };
    add_error(c, ERR_GUARD_INVALID, &f);
}

/* True if the transaction writes the record of the project whose guard has this name. */
static bool writes_project(struct validator *c, struct span guard)
{
    struct typed_value unused;
    bool written = false;
    struct span project = guard;
    if (span_is(span_cut(&project, ':'), "project"))
        config_lookup_after_txn(c->kv, c->impact.txn, NULL, project_record_key(project, c->scratch),
                                0, &written, &unused);
    return written;
}

static void check_guard_definition(struct validator *c, const struct kv_put *put)
{
    struct guard any;
    struct span name = span_from(put->key, keys_prefix(KEYS_GUARD).len);
    check_name_and_count(c, KEYS_GUARD, put->key);
    if (!guard_read(put->value, c->arena, &any, on_guard_error, c)) {
        CHECK(c->err != ERR_OK);
        return;
    }
    for (uint32_t i = 0; any.environments && i < any.environments->n; i++)
        (void)config_require_environment(c, any.environments->items[i].text);
    if (any.project.len && !writes_project(c, name))
        on_guard_error(c, SPAN("/project"), "is set only by the server, in the guard of a project");
    else if (any.names_flags && name.len && memchr(name.data, '/', name.len))
        on_guard_error(c, SPAN("/flags"),
                       "flag names have no slash, so this guard would cover no flag: give the "
                       "flags a guard of their own, such as \"pay\" beside \"pay/\"");
    else if (any.refuse_raw)
        check_leases(c, &any, put->key);
}

void config_validate_guard_write(struct validator *c, struct span key, const struct kv_put *put)
{
    struct span name = span_from(key, keys_prefix(KEYS_GUARD).len);
    struct config_error f = { .message = span_text(err_native_text(ERR_PROJECT_OBJECT)) };
    if (span_starts(name, SPAN(PROJECT_GUARD_PREFIX)) && !writes_project(c, name) &&
        project_exists(c->kv, span_from(name, sizeof(PROJECT_GUARD_PREFIX) - 1)))
        add_error(c, ERR_PROJECT_OBJECT, &f);
    else if (put)
        check_guard_definition(c, put);
}

/* An owner's emergency needs no pull request, and a CI key publishes what an owner has approved. A
 * draft may propose any other schema, because its publisher is checked instead. */
void config_check_schema_writer(struct validator *c, struct span key)
{
    const struct config_write_options *meant = c->consent;
    struct config_error f = { .by = NULL };
    const char *why;
    if (!span_starts(key, keys_prefix(KEYS_SCHEMA)))
        return;
    struct span name = span_from(key, keys_prefix(KEYS_SCHEMA).len);
    bool is_ci = config_user_is_ci_of(c->callbacks, SPAN_NONE, key);
    if (guard_git_governs_schema(c->callbacks, c->kv, name, c->arena, &why)) {
        if (why && !meant->emergency)
            add_error(c, ERR_GIT_ONLY, &(struct config_error){ .message = span_text(why) });
    } else if (!meant->as_draft && !(is_ci && meant->schemas_approved) &&
               guard_forbids_schema_change(c->callbacks, c->kv, key, c->arena, &f)) {
        if (is_ci)
            f.message = SPAN("a CI key changes a schema only by publishing a draft that an owner "
                             "of the project has approved");
        add_error(c, ERR_PERMISSION_DENIED, &f);
    }
}
