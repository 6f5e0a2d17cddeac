/* Writes and reads a project's part of a backup, as the request of a rollback carries it. */
#include "base/format.h"
#include "base/text.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/config/restore/project_rollback.h"
#include "core/flag/flag.h"
#include "core/flagset/segment.h"

enum { PAGE_KEYS = 1000 };

/* ---- extracting ---- */

struct extraction {
    struct jsonw *w;
    const struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
    size_t n;
};

static void put_base64(struct jsonw *w, const char *name, struct span bytes)
{
    struct buf b;
    buf_open(&b, w->out->alloc);
    base64_encode(bytes, false, &b);
    jsonw_put_text(w, name, buf_all(&b));
    buf_close(&b);
}

static void write_key(struct extraction *x, struct span key, struct span value, uint8_t type)
{
    jsonw_object(x->w);
    jsonw_put_text(x->w, "key", key);
    jsonw_put_string(x->w, "type", config_type_names[type]);
    put_base64(x->w, "value", value);
    jsonw_object_end(x->w);
    x->n++;
}

/* Writes a record that has only the version to restore, or none if that is lost. */
static const char *write_secret(struct extraction *x, const struct kv_version *now)
{
    struct secret one = { .n = 0 };
    struct buf b;
    const char *why = secret_find_at_target(x->c, x->kv, now, one.versions);
    if (why || !one.versions[0].number)
        return why;
    one.n = one.versions[0].number != SECRET_VERSION_LOST;
    one.current = one.n ? one.versions[0].number : 0;
    buf_open(&b, x->arena->alloc);
    secret_write(&one, &b);
    write_key(x, kv_key(now), buf_all(&b), KV_BYTES);
    buf_close(&b);
    return NULL;
}

static const char *write_scope(struct extraction *x, struct span prefix, int64_t revision)
{
    struct kv_page page = { .next = prefix };
    struct span end = kv_prefix_end(prefix, x->arena);
    const char *why = NULL;
    while (!page.over && !why) {
        enum err e = kv_page_kept(x->kv, page.next, end, revision, PAGE_KEYS, x->arena, &page);
        if (e != ERR_OK)
            return e == ERR_COMPACTED ? "its history does not go back so far; use an older backup"
                                      : "it is older than that revision; use a newer backup";
        for (size_t i = 0; i < page.n && !why; i++)
            if (span_starts(prefix, SPAN(SECRET_ROOT)))
                why = write_secret(x, page.items[i]);
            else
                write_key(x, kv_key(page.items[i]), kv_value(page.items[i]), page.items[i]->type);
    }
    return why;
}

static void write_ring(struct extraction *x, const char *name, struct span key)
{
    const struct kv_version *v = kv_get(x->kv, key, 0);
    if (v)
        put_base64(x->w, name, kv_value(v));
}

const char *project_backup_write(struct jsonw *w, struct change_set *c, const struct kv *kv,
                                 struct arena *arena)
{
    struct project_rollback *r = c->project;
    r->environment = own_environment_resolve(kv, r->name, SPAN_NONE, r->environment, arena);
    r->folder = own_environment_shorten(kv, r->name, r->environment);
    struct extraction x = { w, c, kv, arena, 0 };
    struct environment_names all =
        environment_add_own(kv, environment_list(kv, arena), r->name, arena);
    struct project_names environments = { all.items, all.n };
    size_t n;
    if (r->environment.len)
        environments = (struct project_names){ &r->environment, 1 };
    const struct span *scopes = project_rollback_scopes(r, environments, &n, arena);
    int64_t revision = c->has_time ? 1 : c->revision ? c->revision : kv_revision(kv);
    for (size_t i = 0; i < n && c->has_time; i++) {
        struct span end = kv_prefix_end(scopes[i], arena);
        int64_t newest = kv_revision_at(kv, scopes[i], end, c->at_ms);
        revision = newest > revision ? newest : revision;
    }
    const char *why = NULL;
    jsonw_put_object(w, "backup");
    jsonw_put_array(w, "keys");
    for (size_t i = 0; i < n && !why; i++)
        why = write_scope(&x, scopes[i], revision);
    if (r->secrets && !why)
        why = write_scope(&x, project_rollback_secrets(r, arena), kv_revision(kv));
    jsonw_array_end(w);
    if (r->secrets) {
        write_ring(&x, "root_keys", SPAN(SECRET_SEAL));
        write_ring(&x, "namespace_keys", secret_seal_key(r->name, arena));
    }
    jsonw_object_end(w);
    return why || x.n ? why
                      : "it has nothing of this project at that point, so the rollback would "
                        "delete everything; check the backup, the project and the time";
}

/* ---- reading the request ---- */

/* Leaves *out empty if the object lacks the field. */
static bool read_base64(const struct jdoc *object, const char *name, struct arena *arena,
                        struct span *out)
{
    const struct jdoc *field = jdoc_get(object, name);
    struct buf b;
    buf_open(&b, arena->alloc);
    bool good = !field || (field->type == JDOC_STRING && base64_decode(field->text, false, &b));
    *out = arena_take(arena, &b);
    return good;
}

static bool is_covered(const struct project_rollback *r, struct span key, struct arena *arena)
{
    struct span name = key, environment = SPAN_NONE;
    enum reference_kind kind;
    if (span_starts(key, SPAN(SECRET_ROOT)))
        return r->secrets && span_starts(key, project_rollback_secrets(r, arena)) &&
               secret_path_good(span_from(key, strlen(SECRET_ROOT) + r->name.len + 1));
    if (span_starts(key, keys_prefix(KEYS_SCHEMA)))
        name = span_from(key, keys_prefix(KEYS_SCHEMA).len);
    else if (!link_parse_store_key(key, &kind, &environment, &name) || kind > LINK_FLAG ||
             !environment_name_is_valid(environment))
        return false;
    return span_equal(project_name_of(name), r->name) &&
           (!r->environment.len || span_equal(environment, r->environment));
}

static const char *read_key(struct change_set *c, const struct jdoc *item, struct change *x,
                            struct arena *arena)
{
    x->key = jdoc_get_text(item, "key");
    if (!jdoc_is(item, JDOC_OBJECT) || item->n != 3 || !jdoc_get(item, "value") ||
        !jdoc_get(item, "type") || !config_type_parse(jdoc_get(item, "type"), &x->type) ||
        !read_base64(item, "value", arena, &x->value))
        return "must have key, type, and value in base64";
    if (!is_covered(c->project, x->key, arena))
        return "is not a key that this rollback covers";
    if (span_starts(x->key, SPAN(SECRET_ROOT)))
        (void)secret_writes_add_namespace(c->secrets, x->key); /* There is only the project's. */
    return NULL;
}

const char *project_backup_read(struct change_set *c, const struct jdoc *backup,
                                struct arena *arena)
{
    const struct jdoc *keys = jdoc_get_typed(backup, "keys", JDOC_ARRAY);
    struct change_set all = { .n = 0 };
    if (!keys || !keys->n)
        return "/backup/keys: must list the project's keys";
    if (c->secrets && !(read_base64(backup, "root_keys", arena, &c->secrets->root_keys) &&
                        read_base64(backup, "namespace_keys", arena, &c->secrets->namespace_keys)))
        return "/backup: root_keys and namespace_keys must be in base64";
    for (uint32_t i = 0; i < keys->n; i++) {
        const char *why = read_key(c, &keys->items[i], change_set_add_item(&all, arena), arena);
        if (why)
            return arena_format(arena, "/backup/keys/%u: %s", i, why);
    }
    change_set_sort_by_key(&all, arena);
    for (size_t i = 1; i < all.n; i++)
        if (span_equal(all.items[i - 1].key, all.items[i].key))
            return "/backup/keys: lists a key twice";
    c->project->backup = all.items;
    c->project->n_backup = all.n;
    return NULL;
}

static const char *check_config(const struct change *x, struct arena *arena)
{
    static const uint8_t wanted[KV_TYPE_COUNT] = {
        [KV_STRING] = JDOC_STRING, [KV_NUMBER] = JDOC_NUMBER, [KV_BOOLEAN] = JDOC_BOOL
    };
    struct jdoc *tree;
    struct jdoc_fault fault;
    bool fits = x->type == KV_BYTES ||
                (utf8_valid(x->value) &&
                 config_value_parse(x->value, x->type, arena, &tree, &fault) == ERR_OK &&
                 (x->type == KV_JSON || tree->type == wanted[x->type]));
    return fits ? NULL : "its value does not fit its type";
}

const char *project_backup_check_value(const struct change *x, struct arena *arena)
{
    struct span environment, name;
    enum reference_kind kind;
    const char *error;
    if (!span_starts(x->key, keys_prefix(KEYS_CONFIG)) && x->type != KV_JSON && x->type != KV_BYTES)
        return "its type is not json";
    if (!link_parse_store_key(x->key, &kind, &environment, &name))
        return config_key_validation_error(span_from(x->key, keys_prefix(KEYS_SCHEMA).len));
    if (kind == LINK_CONFIG)
        return (error = config_key_validation_error(name)) ? error : check_config(x, arena);
    if (segment_strip_suffix(&name))
        return segment_name_is_valid(name) ? segment_validate(x->value, arena)
                                           : "its name is not that of a segment";
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    if ((error = flag_name_validation_error(name)))
        return error;
    enum err e = flag_validate(name, x->value, arena, why);
    return e == ERR_OK ? NULL : e == ERR_BODY_TOO_LARGE ? err_native_text(e) : why;
}
