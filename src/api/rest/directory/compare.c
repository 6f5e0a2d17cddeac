/* Runs the stages of a comparison, and turns each difference into a write. */
#include "api/rest/directory/directory_int.h"
#include "base/crc.h"
#include "core/config/change/flag_hash.h"
#include "core/flagset/switch.h"
#include "core/mount/mount.h"

void directory_open(struct directory *d, struct alloc *alloc)
{
    arena_open(&d->arena, alloc);
    arena_open(&d->scratch, alloc);
    d->revision = kv_revision(d->kv);
    d->seen.revision = d->revision + 1;
    d->record.changes = (struct change_set){ .world = d->world, .now_ms = d->now_ms };
    d->record.checked_ms = d->now_ms;
    d->record.forced = d->consent.forced;
    d->record.is_stamped = true;
}

void directory_close(struct directory *d)
{
    struct directory_objects *lists[] = {
        &d->defined, &d->owned_names, &d->owned_prefixes,    &d->bounds,
        &d->absent,  &d->rolling,     &d->flag_environments, &d->exported
    };
    struct alloc *alloc = d->arena.alloc;
    for (size_t i = 0; i < d->changes.n; i++)
        VEC_CLOSE(&d->changes.items[i]->reaches, alloc);
    for (size_t i = 0; i < sizeof(lists) / sizeof(*lists); i++)
        VEC_CLOSE(lists[i], alloc);
    VEC_CLOSE(&d->warnings, alloc);
    VEC_CLOSE(&d->changes, alloc);
    VEC_CLOSE(&d->steps, alloc);
    VEC_CLOSE(&d->reaches, alloc);
    arena_close(&d->scratch);
    arena_close(&d->arena);
}

/* ---- writes ---- */

void directory_add_write(struct directory *d, struct change x)
{
    const struct kv_version *v = kv_get(d->kv, x.key, d->revision);
    *change_set_add_item(&d->writes, &d->arena) =
        (struct change){ .key = arena_copy(&d->arena, x.key),
                         .value = arena_copy(&d->arena, x.value),
                         .type = x.type,
                         .deletes = x.deletes,
                         .there = v != NULL,
                         .has_version = true,
                         .version = v ? kv_get_cumulative_version_number(v) : 0 };
}

/* A value of another type is refused unless the write names that type, so a typo such as 3O gets
 * none. The type is named where the value would be converted instead, because the cluster would
 * then never agree with the file. */
static const char *implied_type(struct directory *d, const struct managed_object *x)
{
    uint8_t first = x->after.data[0];
    struct span text;
    if (jdoc_decode_string(x->after, &d->scratch, &text))
        return directory_parse_json(text, &d->scratch) || http_is_word(text, "true") ||
                       http_is_word(text, "false")
                   ? "string"
                   : NULL;
    if (!x->before.len || !strchr("n[{", x->before.data[0])) /* It has not the type json. */
        return NULL;
    return first == 't' || first == 'f' ? "boolean" : strchr("n[{", first) ? "json" : "number";
}

/* Returns a list with the object as its only item, as POST /v1/txn takes it. */
static const struct jdoc *as_txn_list(struct directory *d, const struct managed_object *x)
{
    struct span environment, key = directory_split_name(x->kind, x->name, &environment);
    struct span value = x->after;
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, d->scratch.alloc);
    jsonw_array(&w);
    jsonw_object(&w);
    jsonw_put_string(&w, "kind", x->kind->txn_kind);
    if (x->kind->scope != SCOPE_CLUSTER)
        jsonw_put_text(&w, "environment", environment);
    if (x->kind->scope != SCOPE_PER_ENVIRONMENT)
        jsonw_put_text(&w, "key", key);
    if (x->kind == KIND(CONFIG)) {
        const char *type = span_starts(value, SPAN("{\"$bytes\":"))  ? "bytes"
                           : span_starts(value, SPAN("{\"$json\":")) ? "json"
                                                                     : NULL;
        if (type)
            value = span_from(span_of(value.data, value.len - 1), strlen("{\"$\":") + strlen(type));
        jsonw_put_string_if_set(&w, "type", type ? type : implied_type(d, x));
    }
    jsonw_put_raw(&w, "value", value);
    jsonw_object_end(&w);
    jsonw_array_end(&w);
    return directory_parse_json(arena_take(&d->scratch, &b), &d->scratch);
}

/* The parser of transactions validates the value, keeps a config's type, and keeps a flag off. */
static void plan_txn_item(struct directory *d, const struct managed_object *x)
{
    struct config_write_options consent = d->consent;
    struct change_set c = { .world = d->world,
                            .consent = &consent,
                            .environment = SPAN("default"),
                            .list_at = "",
                            .list = as_txn_list(d, x) };
    consent.as_draft |= d->options->change.as != CHANGE_NOW;
    if (!c.list) {
        directory_fail(d, ERR_BAD_REQUEST, x, "the value is nested too deeply");
        return;
    }
    change_set_parse_new_items(&c, d->kv, &d->scratch);
    if (c.n_faults)
        directory_fail(d, c.faults[0].err, x, "%s", c.faults[0].detail);
    else
        directory_add_write(d, c.items[0]);
    /* A new flag takes the switch of the inherited one. For a stored flag, loading has warned. */
    if (c.flags.stay_off.n && !x->before.len &&
        flagset_switch_of(x->after, &d->scratch) == FLAG_IS_ON)
        directory_warn_of_switch(d, x);
}

static void plan_put(struct directory *d, const struct managed_object *x)
{
    struct change put = { directory_key(x->kind, x->name, &d->scratch), .value = x->after,
                          .type = KV_JSON };
    if (x->kind == KIND(POLICY))
        put = (struct change){ put.key, .value = x->node->text, .type = KV_BYTES };
    if (x->kind->txn_kind)
        plan_txn_item(d, x);
    else if (x->kind->stored && x->kind != KIND(PROJECT))
        directory_add_write(d, put);
}

static void plan_deletion(struct directory *d, const struct managed_object *x)
{
    struct span key = directory_key(x->kind, x->name, &d->scratch);
    if (!x->kind->stored || x->kind == KIND(PROJECT))
        return;
    directory_add_write(d, (struct change){ key, .deletes = true });
    /* The rules of a deleted policy still restrict the tokens that have it. */
    if (x->kind == KIND(POLICY))
        directory_add_write(
            d, (struct change){ ARENA_JOIN(&d->scratch, SPAN(KEYS_DELETED_POLICIES), x->name),
                                .value = kv_value(kv_get(d->kv, key, d->revision)) });
}

/* ---- the objects of the files ---- */

/* Refuses a change in which a setting would end only because the file does not name it. */
static void check_omissions(struct directory *d, const struct managed_object *x)
{
    const struct jdoc *was = directory_parse_json(x->before, &d->scratch);
    const struct jdoc *now = directory_parse_json(x->after, &d->scratch);
    for (uint32_t i = 0; jdoc_is(was, JDOC_OBJECT) && i < was->n; i++) {
        const struct jdoc *field = &was->items[i], *next = jdoc_member(now, field->name);
        struct span text = jdoc_serialize(field, &d->scratch);
        struct span next_text = next ? jdoc_serialize(next, &d->scratch) : SPAN("null");
        if (!jdoc_member(x->node, field->name) && !span_is(field->name, "spring_reads_default") &&
            !(next && span_equal(text, next_text)))
            directory_fail(
                d, ERR_BAD_REQUEST, x,
                "the file omits %.*s, which is %.*s; write that to keep it, or %.*s to change it",
                SPAN_ARG(field->name), SPAN_ARG(text), SPAN_ARG(next_text));
    }
}

/* Sets x->after. Returns false if the directory cannot have the object. */
static bool read_defined(struct directory *d, struct managed_object *x)
{
    struct directory_error defect = { 0 };
    size_t faults = d->n_faults;
    x->after = x->kind->normalize ? x->kind->normalize(x->node, &d->scratch, &defect)
                                  : jdoc_serialize(x->node, &d->scratch);
    if (defect.message)
        directory_refuse(d, ERR_BAD_REQUEST, x, defect);
    else if (d->project.len)
        directory_check_bounds(d, x);
    if (faults != d->n_faults ||
        !directory_may_read(d, (struct object_selector){ x->kind, x->name, false }))
        return false;
    if (directory_is_derived(d, x->kind, x->name))
        directory_fail(d, ERR_BAD_REQUEST, x,
                       "it is derived from its project; remove it from the file, and change the "
                       "project instead");
    return faults == d->n_faults;
}

static void plan_defined(struct directory *d, struct managed_object *x)
{
    struct directory_error defect = { 0 };
    struct span environment;
    if (x->kind->check)
        x->kind->check(x, &d->scratch, &defect);
    if (defect.message)
        directory_refuse(d, ERR_BAD_REQUEST, x, defect);
    else
        plan_put(d, x);
    if (x->kind->has_settings)
        check_omissions(d, x);
    (void)directory_split_name(x->kind, x->name, &environment);
    struct directory_objects *seen = &d->flag_environments; /* Its flags follow each other. */
    if (x->kind == KIND(FLAG) &&
        !(seen->n && span_equal(seen->items[seen->n - 1].name, environment)))
        directory_add(d, seen, x->kind, environment);
}

/* Returns false if there are too many changes, which ends the comparison at once. */
static bool count_change(struct directory *d, struct managed_object *x)
{
    x->changes = true;
    DIRECTORY_PUSH(d, &d->changes, x);
    if (d->writes.n <= CHANGES_MAX || d->options->change.in_parts || !d->world->machine)
        return true;
    directory_fail(d, ERR_CHANGES, NULL,
                   CHANGES_LIMIT_MESSAGE ", so nothing was written: apply the edits of some files "
                                         "first, or use parts=true, with which readers "
                                         "see it half done for a moment");
    return false;
}

static bool compare_defined(struct directory *d)
{
    if (d->at == d->defined.n || d->n_faults > DIRECTORY_ERRORS_MAX)
        return false;
    struct managed_object *x = &d->defined.items[d->at++];
    bool is_valid = read_defined(d, x);
    struct span before = is_valid ? directory_load(d, x) : SPAN_NONE;
    change_set_add_item(&d->record.defined, &d->arena)->key = directory_recorded_key(x, &d->arena);
    if (!is_valid || span_equal(before, x->after)) {
        x->after = SPAN_NONE; /* It was in the scratch arena. */
        return d->err != ERR_PERMISSION_DENIED;
    }
    x->before = arena_copy(&d->arena, before);
    x->after = arena_copy(&d->arena, x->after);
    plan_defined(d, x);
    return count_change(d, x);
}

/* ---- owned objects that no file defines ---- */

static bool list_owned(struct directory *d)
{
    bool is_prefix = d->at >= d->owned_names.n;
    if (d->at == d->owned_names.n + d->owned_prefixes.n) {
        directory_sort(d, &d->absent);
        return false;
    }
    const struct managed_object *entry = is_prefix
                                             ? &d->owned_prefixes.items[d->at - d->owned_names.n]
                                             : &d->owned_names.items[d->at];
    struct object_selector s = { entry->kind, entry->name, is_prefix };
    if (!directory_may_read(d, s))
        return false;
    if (!is_prefix && !directory_find(&d->defined, s.kind, s.name))
        directory_add(d, &d->absent, s.kind, s.name);
    d->at += !is_prefix || !directory_list(d, s);
    return true;
}

/* A line has the checksum of the value, so that it no longer applies once somebody has changed the
 * object. */
struct span directory_exported_line(const struct managed_object *x, struct arena *arena)
{
    return arena_format_span(arena, "%08x %s", crc32c(0, x->before.data, x->before.len),
                             directory_label(x->kind, x->name, arena));
}

/* Reads which objects the directory has applied or exported, if that decides anything. */
static bool read_origins(struct directory *d)
{
    if (!d->body || d->options->prune || !d->absent.n)
        return false;
    d->applied = directory_list_applied(&d->record, d->kv, &d->arena);
    for (struct span rest = d->exported_text; rest.len && d->exported.n <= DIRECTORY_OBJECTS_MAX;) {
        struct span line = span_cut(&rest, '\n');
        line.len -= line.len && line.data[line.len - 1] == '\r';
        directory_add(d, &d->exported, KIND(CONFIG), line);
    }
    directory_sort(d, &d->exported);
    return false;
}

static bool comes_from_directory(struct directory *d, const struct managed_object *x)
{
    return d->options->prune ||
           change_set_find(&d->applied, directory_recorded_key(x, &d->scratch)) ||
           directory_find(&d->exported, KIND(CONFIG), directory_exported_line(x, &d->scratch));
}

/* A name that no file can have may exist, if its key was written through etcd's API. */
static void check_exportable(struct directory *d, const struct managed_object *x)
{
    struct span environment, key = directory_split_name(x->kind, x->name, &environment);
    if (!utf8_valid(x->name))
        directory_fail(d, ERR_CONFLICT, x, "its name is not UTF-8; rename it, or leave it out");
    else if (!d->body && x->kind->scope != SCOPE_CLUSTER &&
             (!environment_name_is_valid(environment) ||
              (x->kind->scope == SCOPE_IN_ENVIRONMENT && !key.len)))
        directory_fail(d, ERR_CONFLICT, x, "its name is invalid; delete its key, or export less");
    else if (!d->body && !directory_parse_json(x->before, &d->scratch))
        directory_fail(d, ERR_CONFLICT, x,
                       "its value is not UTF-8, or is nested too deeply; correct it, or export "
                       "less");
}

static bool load_absent(struct directory *d)
{
    size_t n = 0;
    if (d->at < d->absent.n) {
        struct managed_object *x = &d->absent.items[d->at++];
        /* A user with two roles in a project is listed twice. */
        bool repeats = d->at > 1 && x[-1].kind == x->kind && span_equal(x[-1].name, x->name);
        if (!repeats && !directory_is_derived(d, x->kind, x->name))
            x->before = arena_copy(&d->arena, directory_load(d, x));
        if (x->before.len)
            check_exportable(d, x);
        x->changes = x->before.len && d->body && comes_from_directory(d, x);
        return true;
    }
    for (size_t i = 0; i < d->absent.n; i++)
        if (d->absent.items[i].before.len)
            d->absent.items[n++] = d->absent.items[i];
    d->absent.n = n;
    return false;
}

static bool plan_absent(struct directory *d)
{
    if (d->at == d->absent.n)
        return false;
    struct managed_object *x = &d->absent.items[d->at++];
    if (x->is_needed || (x->kind == KIND(POLICY) && span_is(x->name, "default"))) {
        x->changes = false;
    } else if (x->changes) {
        plan_deletion(d, x);
        return count_change(d, x);
    } else {
        directory_warn(d,
                       "%s stays: it is in no file, but does not come from this directory; add it "
                       "to a file, or delete it with --prune",
                       directory_label(x->kind, x->name, &d->scratch));
    }
    return true;
}

/* The export of a mistyped environment would just look empty. */
static bool check_exported_environment(struct directory *d)
{
    struct span name = d->options->environment;
    if (name.len && !d->absent.n && !environment_exists(d->kv, name, &d->scratch))
        directory_fail(d, ERR_UNKNOWN_ENVIRONMENT, NULL,
                       "environment %.*s not found; see confman environment list", SPAN_ARG(name));
    return false;
}

/* ---- the stages ---- */

bool directory_advance(struct directory *d)
{
    static bool (*const of_export[])(struct directory *) = { directory_read_request, list_owned,
                                                             load_absent,
                                                             check_exported_environment, NULL };
    static bool (*const of_apply[])(struct directory *) = { directory_read_request,
                                                            compare_defined,
                                                            list_owned,
                                                            read_origins,
                                                            load_absent,
                                                            directory_plan_projects,
                                                            plan_absent,
                                                            directory_warn_of_idle_owns,
                                                            directory_plan_steps,
                                                            directory_check_prerequisites,
                                                            directory_check_whole,
                                                            directory_check_conflicts,
                                                            directory_check_record,
                                                            directory_explain_changes,
                                                            NULL };
    bool (*const *stages)(struct directory *) = d->body ? of_apply : of_export;
    arena_reset(&d->scratch);
    if (stages[d->stage](d))
        return true;
    d->at = 0;
    /* After a change of a config's type, the plan is still worth showing. */
    return stages[++d->stage] && (d->err == ERR_OK || d->err == ERR_TYPE_CHANGE || d->has_plan);
}

/* ---- concurrent writes ---- */

static bool is_inherited_by_changed_flag(struct directory *d, const struct managed_object *flag)
{
    struct span environment, name = directory_split_name(flag->kind, flag->name, &environment);
    for (size_t i = 0; i < d->flag_environments.n; i++) {
        const struct managed_object *x = directory_find(
            &d->defined, flag->kind,
            ARENA_JOIN(&d->scratch, d->flag_environments.items[i].name, SPAN("/"), name));
        if (x && x->changes)
            return true;
    }
    return false;
}

static bool depends_on(struct directory *d, struct span key)
{
    struct managed_object x;
    if (!directory_object_of_key(key, &x))
        return (span_starts(key, keys_prefix(KEYS_DIRECTORY)) &&
                span_equal(span_from(key, keys_prefix(KEYS_DIRECTORY).len), d->record.name)) ||
               (d->changes_projects &&
                (span_starts(key, keys_prefix(KEYS_ACCOUNT)) || span_is(key, MOUNT_TABLE_VERSION)));
    if (x.kind == KIND(ENVIRONMENT) || x.kind == KIND(PROJECT) ||
        directory_find(&d->defined, x.kind, x.name) ||
        (x.kind == KIND(FLAG) && is_inherited_by_changed_flag(d, &x)))
        return true;
    /* What others keep writing beside the directory must not hold it up. */
    const struct managed_object *absent = directory_find(&d->absent, x.kind, x.name);
    return (absent && absent->changes) || (d->options->prune && directory_owns(d, x.kind, x.name));
}

bool directory_is_outdated(struct directory *d)
{
    enum { PAGE = 256 };
    const struct kv_version *written[PAGE];
    if (kv_revision(d->kv) < d->revision ||
        kv_compact_revision(d->kv) > (d->has_plan ? d->seen.revision : d->revision))
        d->is_outdated = true;
    for (size_t n = PAGE; d->body && n == PAGE && !d->is_outdated; arena_reset(&d->scratch)) {
        n = kv_past(d->kv, &d->seen, written, PAGE);
        for (size_t i = 0; i < n && !d->is_outdated; i++)
            d->is_outdated = depends_on(d, kv_key(written[i]));
    }
    return d->is_outdated;
}

enum err directory_plan_window(struct directory *d, struct change_set *c, struct arena *arena)
{
    size_t from = change_set_seek(&d->writes, c->window.from), to = from + CHANGE_WINDOW_KEYS;
    size_t end = c->window.until.len ? change_set_seek(&d->writes, c->window.until) : d->writes.n;
    /* After a part, the history has the directory's own writes. */
    if (!c->earlier.changed && directory_is_outdated(d))
        return ERR_CONFLICT;
    if (to < end)
        c->window.until = d->writes.items[to].key;
    for (size_t i = from; i < to && i < end; i++) {
        struct change *x = change_set_add_item(c, arena);
        *x = d->writes.items[i];
        x->key = arena_copy(arena, x->key);
        x->value = arena_copy(arena, x->value);
        /* This read makes the plan run again if an inherited flag is switched off. */
        const struct kv_version *v = span_starts(x->key, keys_prefix(KEYS_FLAG)) && !x->deletes
                                         ? flag_find_effective(d->kv, x->key, arena)
                                         : kv_get(d->kv, x->key, 0);
        if (c->earlier.changed)
            x->has_version = x->deletes ? v != NULL : !v || !span_equal(kv_value(v), x->value);
    }
    directory_guard_projects(d, c);
    return ERR_OK;
}
