/* Parses the requests and encodes the responses of Vault's KV secrets engine. */
#include "api/vault/vault.h"
#include "base/check.h"
#include "base/number.h"

/* ---- requests ---- */

static const char *parse_versions(json_t *list, struct secret_ask *a)
{
    if (!json_array_size(list))
        return a->verb == SECRET_DESTROY ? "no version number provided"
                                         : "No version number provided";
    for (; a->n_numbers < json_array_size(list); a->n_numbers++)
        if (a->n_numbers == SECRET_VERSIONS_MAX ||
            !number_read(span_text(vault_get_string_from_array(list, a->n_numbers)),
                         &a->numbers[a->n_numbers]) ||
            !a->numbers[a->n_numbers])
            return "versions must be a list of at most 100 positive integers";
    return NULL;
}

/* True if `options` has a field like "CAS" whose value is 0. Other unknown fields with that value
 * count as empty and are ignored. But "cas": 0 means "create only", so ignoring a misspelling could
 * overwrite an existing secret. */
static bool has_misspelled_cas(json_t *options)
{
    const char *name;
    json_t *value;
    json_object_foreach(options, name, value)
    {
        bool zero = json_is_number(value) ? json_number_value(value) == 0
                                          : span_is(jsonr_string_to_span(value), "0");
        if (zero && http_is_word(span_of(name, strnlen(name, 3)), "cas") &&
            strcmp(name, "cas") != 0 && strcmp(name, "cas_required") != 0)
            return true;
    }
    return false;
}

static const char *parse_options(json_t *given, struct arena *arena, struct secret_ask *a)
{
    const char *why = NULL;
    if (has_misspelled_cas(given))
        return "options has a field that is not supported; the only option is cas";
    json_t *options = vault_validate_and_convert_param_types("cas:s", given, arena, &why);
    const char *cas = jsonr_get_string(options, "cas");
    if (!options)
        return arena_format(arena, "options.%s", why);
    /* Treat "cas": null as no check-and-set rather than as an error, because existing clients may
     * send it. */
    a->has_check = vault_has_field(options, "cas");
    if (a->has_check && !number_read(span_text(cas + (cas[0] == '-')), &a->check))
        why = "error parsing check-and-set parameter";
    a->check = cas[0] == '-' ? -a->check : a->check;
    json_decref(options);
    return why;
}

static const char *parse_data(json_t *data, struct arena *arena, struct secret_ask *a)
{
    struct buf b;
    if (!data)
        return "no data provided";
    buf_open(&b, arena->alloc);
    jsonr_write_lossless(data, &b);
    a->data = vault_move_buf_to_arena(arena, &b);
    return NULL;
}

/* Parses a secret's custom_metadata. In a PATCH request, {"key": null} removes that key, and null
 * in place of the whole object removes all keys. */
static const char *parse_custom_metadata(json_t *custom, struct arena *arena, struct secret_ask *a)
{
    const char *why = NULL, *name;
    json_t *given = json_pack("{sO}", "custom_metadata", custom), *value;
    json_t *read = vault_validate_and_convert_param_types("custom_metadata:m", given, arena, &why);
    json_t *map = json_object_get(read, "custom_metadata");
    struct buf b;
    a->custom_merges = a->custom_merges && !json_is_null(custom);
    json_object_foreach(custom, name, value)
    {
        if (json_is_null(value) && a->custom_merges)
            json_object_set(map, name, value);
    }
    buf_open(&b, arena->alloc);
    if (map)
        jsonr_write(map, &b);
    a->custom = vault_move_buf_to_arena(arena, &b);
    json_decref(given);
    json_decref(read);
    return a->custom.len > SECRET_CUSTOM_MAX ? "custom_metadata has at most 16384 bytes" : why;
}

static const char *parse_settings(json_t *in, struct arena *arena, struct secret_ask *a)
{
    json_t *custom = json_object_get(in, "custom_metadata");
    if (vault_has_field(in, "max_versions"))
        a->versions_max = jsonr_get_integer(in, "max_versions");
    if (vault_has_field(in, "delete_version_after"))
        a->delete_after_ms = jsonr_get_integer(in, "delete_version_after") * 1000;
    if (vault_has_field(in, "cas_required"))
        a->check_required = jsonr_get_bool(in, "cas_required");
    if (a->versions_max > SECRET_VERSIONS_MAX)
        return "max_versions is at most 100 here";
    return custom ? parse_custom_metadata(custom, arena, a) : NULL;
}

const char *vault_kv_parse_request(enum vault_op op, enum vault_method method, json_t *in,
                                   struct arena *arena, struct secret_ask *a)
{
    static const struct {
        enum vault_op op;
        enum secret_verb get, post, patch, del;
    } verbs[] = {
        { VAULT_DATA, SECRET_GET, SECRET_PUT, SECRET_PATCH, SECRET_DELETE },
        { VAULT_KV1, SECRET_GET, SECRET_PUT, .del = SECRET_REMOVE },
        { VAULT_METADATA, SECRET_VERSIONS, SECRET_CONFIGURE, SECRET_CONFIGURE, SECRET_REMOVE },
        { VAULT_CONFIG, .get = SECRET_SETTINGS_GET, .post = SECRET_SETTINGS_PUT },
        { VAULT_DELETE, .post = SECRET_DELETE },
        { VAULT_UNDELETE, .post = SECRET_UNDELETE },
        { VAULT_DESTROY, .post = SECRET_DESTROY },
        { VAULT_SUBKEYS, .get = SECRET_SUBKEYS },
    };
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++)
        if (verbs[i].op == op)
            a->verb = method == VAULT_POST    ? verbs[i].post
                      : method == VAULT_PATCH ? verbs[i].patch
                      : method == VAULT_DEL   ? verbs[i].del
                                              : verbs[i].get;
    a->versions_max = a->delete_after_ms = a->check_required = a->reason_required = -1;
    a->must_exist = a->custom_merges = method == VAULT_PATCH;
    a->unversioned = op == VAULT_KV1;
    a->version = jsonr_get_integer(in, "version");
    a->depth = jsonr_get_integer(in, "depth");
    if (method != VAULT_POST && method != VAULT_PATCH)
        return NULL;
    if (op == VAULT_KV1)
        return json_object_size(in) ? parse_data(in, arena, a) : "missing data fields";
    if (op == VAULT_METADATA || op == VAULT_CONFIG)
        return parse_settings(in, arena, a);
    if (op != VAULT_DATA)
        return parse_versions(json_object_get(in, "versions"), a);
    const char *why = parse_data(json_object_get(in, "data"), arena, a);
    why = why ? why : parse_options(json_object_get(in, "options"), arena, a);
    /* Vault ignores a write's version. Whoever sends one means it as a condition. */
    if (!a->has_check)
        a->check = a->version;
    a->has_check |= a->version != 0;
    return why;
}

/* ---- responses ---- */

static void write_optional_time(struct jsonw *w, const char *name, int64_t ms)
{
    jsonw_name(w, name);
    if (ms)
        jsonw_time(w, ms);
    else
        jsonw_text(w, SPAN_NONE);
}

static void write_custom(struct jsonw *w, struct span custom)
{
    jsonw_put_raw(w, "custom_metadata", custom.len ? custom : SPAN("null"));
}

static void write_version(struct jsonw *w, const struct secret_version *v)
{
    write_optional_time(w, "created_time", v->created_ms);
    write_optional_time(w, "deletion_time", v->deleted_ms);
    jsonw_put_bool(w, "destroyed", v->destroyed);
}

static void write_metadata(struct jsonw *w, const struct secret_answer *a)
{
    jsonw_object(w);
    write_version(w, a->version);
    jsonw_put_number(w, "version", a->version->number);
    write_custom(w, a->secret->custom);
    jsonw_object_end(w);
}

static void write_settings(struct jsonw *w, const struct secret_settings *s, struct arena *arena)
{
    jsonw_put_bool(w, "cas_required", s->check_required);
    jsonw_put_string(w, "delete_version_after",
                     vault_format_duration(s->delete_after_ms / 1000, false, arena));
    jsonw_put_number(w, "max_versions", s->versions_max);
}

/* Writes a secret's metadata and versions. The author fields are null, as they are in Vault for
 * versions written by its older releases. */
static void write_versions(struct jsonw *w, const struct secret *s, struct arena *arena)
{
    struct secret_settings own = { s->versions_max, s->delete_after_ms, s->check_required, false };
    write_settings(w, &own, arena);
    write_optional_time(w, "created_time", s->created_ms);
    jsonw_put_number(w, "current_version", s->current);
    write_custom(w, s->custom);
    jsonw_put_raw(w, "last_updated_by", SPAN("null"));
    jsonw_put_number(w, "oldest_version",
                     s->n && s->versions[0].number > 1 ? s->versions[0].number : 0);
    write_optional_time(w, "updated_time", s->updated_ms);
    jsonw_put_object(w, "versions");
    for (size_t i = 0; i < s->n; i++) {
        jsonw_put_object(w, arena_format(arena, "%lld", (long long)s->versions[i].number));
        write_version(w, &s->versions[i]);
        jsonw_put_raw(w, "created_by", SPAN("null"));
        jsonw_put_raw(w, "deleted_by", SPAN("null"));
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}

/* Returns a copy of a JSON object that keeps only its keys, down to `depth` levels. All other
 * values, and objects nested more deeply, are replaced by null. */
static json_t *keys_of(json_t *value, int64_t depth)
{
    const char *name;
    json_t *inner, *out;
    if (!json_is_object(value) || !depth)
        return json_null();
    out = json_object();
    json_object_foreach(value, name, inner) json_object_set_new(
        out, name, json_object_size(inner) ? keys_of(inner, depth - 1) : json_null());
    return out;
}

static void write_subkeys(struct jsonw *w, const struct secret_answer *a)
{
    char why[JSONR_WHY_MAX];
    json_t *data;
    struct buf b;
    buf_open(&b, w->out->alloc);
    enum err e = jsonr_read_lossless(a->data.len ? a->data : SPAN("{}"), &data, why);
    CHECK(e == ERR_OK); /* the secret was valid JSON when it was stored */
    json_t *keys = keys_of(data, a->ask->depth ? a->ask->depth : JSONR_DEPTH_MAX);
    jsonr_write_lossless(keys, &b);
    jsonw_put_raw(w, "subkeys", a->data.len ? buf_all(&b) : SPAN("null"));
    json_decref(keys);
    json_decref(data);
    buf_close(&b);
}

void vault_kv_encode_data(const struct secret_answer *a, struct arena *arena, struct buf *out)
{
    enum secret_verb verb = a->ask->verb;
    struct jsonw w;
    jsonw_open(&w, out);
    if (a->ask->unversioned) {
        buf_span(out, a->data);
    } else if (verb == SECRET_PUT || verb == SECRET_PATCH) {
        write_metadata(&w, a);
    } else if (verb == SECRET_GET || verb == SECRET_SUBKEYS) {
        jsonw_object(&w);
        if (verb == SECRET_SUBKEYS) {
            write_subkeys(&w, a);
        } else {
            jsonw_put_raw(&w, "data", a->data.len ? a->data : SPAN("null"));
        }
        jsonw_name(&w, "metadata");
        write_metadata(&w, a);
        jsonw_object_end(&w);
    } else if (verb == SECRET_VERSIONS || verb == SECRET_SETTINGS_GET) {
        jsonw_object(&w);
        if (verb == SECRET_VERSIONS)
            write_versions(&w, a->secret, arena);
        else
            write_settings(&w, a->settings, arena);
        jsonw_object_end(&w);
    }
}
