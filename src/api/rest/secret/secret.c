/* Secrets over REST: what is asked, and the answers. The node does the rest: it has the keys. */
#include "api/rest/rest_int.h"
#include "api/rest/secret/secret.h"
#include "base/check.h"
#include "base/format.h"
#include "core/config/secret_refs.h"

enum { SETTING_NAME_SHOWN_MAX = 100 };

struct reading {
    const struct http_request *http;
    struct arena *arena;
    struct rest_call *call;
    struct secret_ask *ask;
    const char **detail;
    struct span action;
    bool metadata, fields, all, has_versions, has_prefix;
};

/* ---- the query ---- */

static enum err read_numbers(struct reading *r, struct span list)
{
    struct secret_ask *a = r->ask;
    r->has_versions = true;
    while (list.len) {
        const uint8_t *comma = memchr(list.data, ',', list.len);
        size_t len = comma ? (size_t)(comma - list.data) : list.len;
        if (a->n_numbers == SECRET_VERSIONS_MAX ||
            !number_read(span_of(list.data, len), &a->numbers[a->n_numbers++]))
            return http_refuse(r->detail, ERR_BAD_REQUEST,
                               "versions must be numbers with commas between, 100 at most");
        list = span_from(list, comma ? len + 1 : len);
    }
    return ERR_OK;
}

/* Reading "1" or "True" as false would keep a secret that was to be removed, or reveal its data. */
static enum err read_switch(struct reading *r, struct span value, bool *out)
{
    *out = span_is(value, "true");
    if (*out || !value.len || span_is(value, "0") || http_is_word(value, "false"))
        return ERR_OK;
    return http_refuse(r->detail, ERR_BAD_REQUEST,
                       "all, fields, metadata and recursive must be true or false");
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct reading *r = context;
    r->has_prefix |= span_is(name, "prefix") && value.len;
    if (span_is(name, "namespace"))
        r->ask->name_space = value;
    else if (span_is(name, "prefix"))
        r->ask->path = value;
    else if (span_is(name, "after"))
        r->ask->after = value;
    else if (span_is(name, "recursive"))
        return read_switch(r, value, &r->ask->recursive);
    else if (span_is(name, "reason"))
        r->ask->reason = value;
    else if (span_is(name, "action"))
        r->action = value;
    else if (span_is(name, "metadata"))
        return read_switch(r, value, &r->metadata);
    else if (span_is(name, "fields"))
        return read_switch(r, value, &r->fields);
    else if (span_is(name, "all"))
        return read_switch(r, value, &r->all);
    else if (span_is(name, "force"))
        r->call->consent.forced = span_is(value, "true");
    else if (span_is(name, "versions"))
        return read_numbers(r, value);
    else if (span_is(name, "to"))
        return number_read(value, &r->ask->restores) && r->ask->restores
                   ? ERR_OK
                   : http_refuse(r->detail, ERR_BAD_REQUEST, "to must be a version, 1 or more");
    else if (!span_is(name, "version"))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "unknown query parameter; known are: namespace prefix version versions "
                           "reason action metadata fields all force recursive after to");
    else if (!number_read(value, &r->ask->version))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "version must be a whole number, 0 or more");
    else
        r->ask->has_check = true;
    return ERR_OK;
}

/* ---- the body ---- */

/* Makes a field that a read has returned the condition of the write. */
static enum err take_condition(struct reading *r, const json_t *body, const char *name)
{
    const json_t *v = json_object_get(body, name);
    struct secret_ask *a = r->ask;
    if (!v)
        return ERR_OK;
    if (!json_is_integer(v) || json_integer_value(v) < 0)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           arena_format(r->arena, "%s must be a whole number, 0 or more", name));
    /* The query's version wins, so that a client can send an older version back to restore it. */
    if (!a->has_check)
        a->check = json_integer_value(v);
    a->has_check = true;
    return ERR_OK;
}

/* The object as text, in the arena. */
static enum err take_data(struct reading *r, const json_t *body)
{
    const json_t *data = json_object_get(body, "data");
    struct buf b;
    if (!json_is_object(data))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "the body wants {\"data\": {...}}");
    if (json_object_size(body) > 1u + (json_object_get(body, "version") != NULL))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "the body has only data and version; namespace is a query parameter");
    if (take_condition(r, body, "version") != ERR_OK)
        return ERR_BAD_REQUEST;
    buf_open(&b, r->arena->alloc);
    jsonr_write_lossless(data, &b);
    enum err e = b.len > SECRET_DATA_MAX ? ERR_BODY_TOO_LARGE : ERR_OK;
    if (e == ERR_OK)
        r->ask->data = arena_copy(r->arena, buf_all(&b));
    else
        *r->detail = "the data of one version are 65536 bytes at most";
    mem_wipe(b.data, b.len);
    buf_close(&b);
    return e;
}

/* -1: it is not there. ERR_BAD_REQUEST: no whole number from 0 to max. */
static enum err take_whole(struct reading *r, const json_t *body, const char *name, int64_t max,
                           const char *wrong, int64_t *out)
{
    const json_t *v = json_object_get(body, name);
    *out = v ? json_integer_value(v) : -1;
    return v && (!json_is_integer(v) || *out < 0 || *out > max)
               ? http_refuse(r->detail, ERR_BAD_REQUEST, wrong)
               : ERR_OK;
}

static enum err take_whether(struct reading *r, const json_t *body, const char *name, int *out)
{
    const json_t *v = json_object_get(body, name);
    *out = v ? json_is_true(v) : -1;
    return v && !json_is_boolean(v)
               ? http_refuse(r->detail, ERR_BAD_REQUEST,
                             "check_required and reason_required are true or false")
               : ERR_OK;
}

static enum err take_custom(struct reading *r, const json_t *custom)
{
    const char *name;
    json_t *value;
    struct buf b;
    bool good = json_is_object(custom);
    json_object_foreach((json_t *)(uintptr_t)custom, name, value) good =
        good && json_is_string(value);
    if (!good)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "custom is an object of strings");
    buf_open(&b, r->arena->alloc);
    jsonr_write(custom, &b);
    good = b.len <= SECRET_CUSTOM_MAX;
    r->ask->custom = arena_take(r->arena, &b);
    return good ? ERR_OK : http_refuse(r->detail, ERR_BAD_REQUEST, "custom is 16384 bytes at most");
}

static const char *condition_of_settings(const struct secret_ask *a)
{
    return a->verb == SECRET_CONFIGURE ? "updated_at_ms" : "version";
}

/* Skipping a misspelled setting could leave a secret with less protection than was meant. */
static enum err check_setting_names(struct reading *r, const json_t *body)
{
    const char *own = r->ask->verb == SECRET_CONFIGURE ? "custom" : "reason_required", *name;
    json_t *value;
    if (!json_is_object(body))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "the settings must be a JSON object");
    json_object_foreach((json_t *)(uintptr_t)body, name, value)
    {
        if (!strcmp(name, "max_versions") || !strcmp(name, "delete_after_s") ||
            !strcmp(name, "check_required") || !strcmp(name, own) ||
            !strcmp(name, condition_of_settings(r->ask)))
            continue;
        *r->detail = arena_format(r->arena,
                                  "%s is not a setting of a %s; use max_versions, delete_after_s, "
                                  "check_required or %s",
                                  strlen(name) <= SETTING_NAME_SHOWN_MAX ? name : "a field",
                                  r->ask->verb == SECRET_CONFIGURE ? "secret" : "namespace", own);
        return ERR_BAD_REQUEST;
    }
    return json_object_size(body)
               ? take_condition(r, body, condition_of_settings(r->ask))
               : http_refuse(r->detail, ERR_BAD_REQUEST,
                             "no setting is given; add one, such as max_versions");
}

static enum err take_settings(struct reading *r, const json_t *body)
{
    struct secret_ask *a = r->ask;
    const json_t *custom = json_object_get(body, "custom");
    enum err e = check_setting_names(r, body);
    if (e == ERR_OK)
        e = take_whole(r, body, "max_versions", SECRET_VERSIONS_MAX,
                       "max_versions is a number from 0 (the default, 10) to 100",
                       &a->versions_max);
    if (e == ERR_OK)
        e = take_whole(r, body, "delete_after_s", SECRET_DELETE_AFTER_MAX_S,
                       "delete_after_s is a number from 0 (never) to 3153600000",
                       &a->delete_after_ms);
    if (e == ERR_OK && a->delete_after_ms > 0)
        a->delete_after_ms *= 1000;
    if (e == ERR_OK)
        e = take_whether(r, body, "check_required", &a->check_required);
    if (e == ERR_OK)
        e = take_whether(r, body, "reason_required", &a->reason_required);
    return e == ERR_OK && custom ? take_custom(r, custom) : e;
}

/* Which seal there shall be; to shares it is an INIT that renews. */
static enum err take_kind(struct reading *r, const json_t *body)
{
    struct secret_ask *a = r->ask;
    const char *type = json_string_value(json_object_get(body, "type"));
    a->to_kms = type && strcmp(type, "kms") == 0;
    if (type && strcmp(type, "shamir") == 0)
        a->verb = SECRET_INIT;
    else if (!type || (!a->to_kms && strcmp(type, "transit") != 0 && strcmp(type, "static") != 0))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "type is kms, transit, static or shamir");
    a->renew = a->verb == SECRET_INIT;
    a->to_file = !a->renew && strcmp(type, "static") == 0;
    a->recovery_key = jsonr_get_bool(body, "recovery_key");
    if (a->recovery_key && (a->renew || a->to_file))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "only a kms or transit seal can have a recovery key");
    return ERR_OK;
}

/* INIT, UNSEAL, MIGRATE. */
static enum err take_seal(struct reading *r, const json_t *body)
{
    struct secret_ask *a = r->ask;
    const json_t *share = json_object_get(body, "share");
    a->renew = jsonr_get_bool(body, "renew");
    a->reset = jsonr_get_bool(body, "reset");
    if (share && !json_is_string(share))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "share is a text");
    if (share)
        a->data = arena_copy(r->arena, jsonr_string_to_span(share));
    a->proof = arena_copy(r->arena, jsonr_get_text(body, "proof"));
    if (json_object_get(body, "proof") && !a->proof.len)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "proof must be 64 hexadecimal digits");
    if (a->verb == SECRET_MIGRATE && take_kind(r, body) != ERR_OK)
        return ERR_BAD_REQUEST;
    if (a->verb != SECRET_INIT)
        return ERR_OK;
    a->shares = jsonr_get_integer(body, "shares");
    a->threshold = jsonr_get_integer(body, "threshold");
    return secret_shares_good(a)
               ? ERR_OK
               : http_refuse(r->detail, ERR_BAD_REQUEST,
                             "wants {\"shares\": N, \"threshold\": K}, K from 2 to "
                             "N, N at most 64; or 1 and 1");
}

/* The command line sends type with init, and the fields of init with every migration. */
static enum err check_seal_fields(struct reading *r, const json_t *body)
{
    static const struct {
        enum secret_verb verb;
        const char *name;
        bool boolean;
    } fields[] = {
        { SECRET_INIT, "shares", false },         { SECRET_INIT, "threshold", false },
        { SECRET_INIT, "renew", true },           { SECRET_INIT, "type", false },
        { SECRET_MIGRATE, "shares", false },      { SECRET_MIGRATE, "threshold", false },
        { SECRET_MIGRATE, "renew", true },        { SECRET_MIGRATE, "type", false },
        { SECRET_UNSEAL, "share", false },        { SECRET_UNSEAL, "reset", true },
        { SECRET_IMPORT, "config", false },       { SECRET_MIGRATE, "recovery_key", true },
        { SECRET_CONFIRM_COPY, "key_id", false }, { SECRET_UNSEAL, "proof", false }
    };
    size_t known = 0;
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
        const json_t *value = json_object_get(body, fields[i].name);
        if (!value || fields[i].verb != r->ask->verb)
            continue;
        if (fields[i].boolean && !json_is_boolean(value))
            return http_refuse(r->detail, ERR_BAD_REQUEST,
                               "renew, reset and recovery_key are true or false");
        known++;
    }
    if (known != json_object_size(body))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "unknown field; init takes shares, threshold and renew, migrate also "
                           "type and recovery_key, unseal share, proof and reset, import config, "
                           "confirm-copy key_id, and the others none");
    if (r->ask->verb == SECRET_INIT && json_object_get(body, "type") &&
        !span_is(jsonr_get_text(body, "type"), "shamir"))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "init creates a seal of type shamir; use migrate for other types");
    return ERR_OK;
}

static bool has_data(const struct secret_ask *a)
{
    return (a->verb == SECRET_PUT && !a->rolls_back) || a->verb == SECRET_PATCH;
}

static enum err read_body(struct reading *r)
{
    char why[JSONR_WHY_MAX];
    json_t *body;
    bool data = has_data(r->ask);
    enum err e = data ? jsonr_read_lossless(r->http->body, &body, why)
                      : jsonr_read(r->http->body, &body, why);
    if (e != ERR_OK)
        return e; /* why would quote what is secret */
    if (r->call->route == ROUTE_SEAL_ACTION && check_seal_fields(r, body) != ERR_OK)
        e = ERR_BAD_REQUEST;
    else if (data)
        e = take_data(r, body);
    else if (r->ask->verb == SECRET_INIT || r->ask->verb == SECRET_UNSEAL ||
             r->ask->verb == SECRET_MIGRATE)
        e = take_seal(r, body);
    else if (r->ask->verb == SECRET_IMPORT)
        r->ask->data = arena_copy(r->arena, jsonr_get_text(body, "config"));
    else if (r->ask->verb == SECRET_CONFIRM_COPY)
        r->ask->data = arena_copy(r->arena, jsonr_get_text(body, "key_id"));
    else if (r->ask->verb == SECRET_CONFIGURE || r->ask->verb == SECRET_SETTINGS_PUT)
        e = take_settings(r, body);
    else if (json_object_size(body))
        e = http_refuse(
            r->detail, ERR_BAD_REQUEST,
            "this action takes no fields in its body; its options are query parameters");
    json_decref(body);
    return e;
}

/* ---- what is asked ---- */

static const struct {
    const char *name;
    bool of_one;
    enum secret_verb verb;
} actions[] = {
    { "undelete", true, SECRET_UNDELETE },   { "destroy", true, SECRET_DESTROY },
    { "configure", true, SECRET_CONFIGURE }, { "patch", true, SECRET_PATCH },
    { "rotate", false, SECRET_ROTATE },      { "configure", false, SECRET_SETTINGS_PUT },
    { "rollback", true, SECRET_PUT }
};

static const struct {
    const char *name;
    enum secret_verb verb;
} of_seal[] = { { "init", SECRET_INIT },
                { "unseal", SECRET_UNSEAL },
                { "seal", SECRET_SEAL_UP },
                { "rotate", SECRET_ROTATE_ROOT },
                { "migrate", SECRET_MIGRATE },
                { "rewrap", SECRET_REWRAP },
                { "export", SECRET_EXPORT },
                { "import", SECRET_IMPORT },
                { "confirm-copy", SECRET_CONFIRM_COPY } };

static enum err read_of_seal(struct reading *r)
{
    size_t i = 0, n = sizeof(of_seal) / sizeof(of_seal[0]);
    while (i < n && !span_is(r->call->part, of_seal[i].name))
        i++;
    if (i == n)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "what is done to the seal is init, unseal, seal, rotate, migrate, "
                           "rewrap, export, import or confirm-copy");
    bool opens = of_seal[i].verb == SECRET_INIT || of_seal[i].verb == SECRET_UNSEAL;
    if (!opens && (r->has_prefix || !span_is(r->ask->name_space, SECRET_NAMESPACE)))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "the seal covers all secrets; remove namespace and prefix");
    r->ask->verb = of_seal[i].verb;
    bool wants_body = r->ask->verb == SECRET_INIT || r->ask->verb == SECRET_IMPORT ||
                      r->ask->verb == SECRET_MIGRATE || r->ask->verb == SECRET_CONFIRM_COPY;
    return r->http->body.len || wants_body ? read_body(r) : ERR_OK;
}

/* A write that ignored version or versions would hit other versions than the caller meant. */
static enum err check_versions(struct reading *r)
{
    const struct secret_ask *a = r->ask;
    bool needs = a->verb == SECRET_UNDELETE || a->verb == SECRET_DESTROY;
    bool selects = needs || a->verb == SECRET_DELETE;
    if ((needs || (selects && r->has_versions)) && !a->n_numbers)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "versions must say which");
    if (r->has_versions && !selects)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "versions is for delete (without all), undelete and destroy");
    if (a->has_check && a->verb != SECRET_PUT && a->verb != SECRET_PATCH)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "version is for get, put and patch; delete, undelete and destroy take "
                           "versions");
    return ERR_OK;
}

/* Refuses the parameters of another request. PUT with action=patch would drop the other fields. */
static enum err check_write_parameters(struct reading *r)
{
    bool posts = span_is(r->http->method, "POST");
    const char *implied = r->call->deletes ? "delete" : r->call->writes ? "put" : "get";
    if (r->fields && r->ask->verb != SECRET_SUBKEYS)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "fields is only for reading a version");
    if (r->action.len && !posts && !span_is(r->action, implied))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "action needs the method POST");
    if (!posts && !r->call->writes && !r->call->deletes)
        return r->has_versions ? check_versions(r) : ERR_OK;
    if (r->all && !r->call->deletes)
        return http_refuse(r->detail, ERR_BAD_REQUEST, "all needs the method DELETE");
    if (r->has_prefix || (r->metadata && !r->all && !span_is(r->action, "configure")))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "prefix and metadata are for reads");
    return check_versions(r);
}

static enum err read_verb(struct reading *r, bool of_one)
{
    struct secret_ask *a = r->ask;
    struct span method = r->http->method;
    if (span_is(method, "PUT")) {
        a->verb = SECRET_PUT;
    } else if (span_is(method, "DELETE")) {
        a->verb = r->all ? SECRET_REMOVE : SECRET_DELETE;
    } else if (!span_is(method, "POST")) {
        enum secret_verb get = r->fields ? SECRET_SUBKEYS : SECRET_GET;
        a->verb = of_one        ? r->metadata ? SECRET_VERSIONS : get
                  : r->metadata ? SECRET_SETTINGS_GET
                                : SECRET_LIST;
    } else {
        size_t i = 0, n = sizeof(actions) / sizeof(actions[0]);
        while (i < n && (actions[i].of_one != of_one || !span_is(r->action, actions[i].name)))
            i++;
        if (i == n)
            return http_refuse(
                r->detail, ERR_BAD_REQUEST,
                "action is undelete, destroy, configure, patch or rollback of a secret, rotate "
                "or configure of a namespace");
        a->verb = actions[i].verb;
        a->rolls_back = a->verb == SECRET_PUT;
    }
    enum err e = check_write_parameters(r);
    if (e != ERR_OK)
        return e;
    a->check = a->version;
    bool has_body = has_data(a) || a->verb == SECRET_CONFIGURE || a->verb == SECRET_SETTINGS_PUT;
    return has_body || (span_is(method, "POST") && r->http->body.len) ? read_body(r) : ERR_OK;
}

void rest_build_secret_request(const struct secret_ask *a, struct arena *arena, struct request *out)
{
    struct kv_range *range = &out->range;
    out->type = a->verb == SECRET_STATUS   ? REQUEST_STATUS
                : a->verb == SECRET_UNSEAL ? REQUEST_AUTH_STATUS
                                           : REQUEST_RANGE;
    out->serializable = a->verb == SECRET_UNSEAL; /* also where nobody leads; by whoever can */
    if (a->verb == SECRET_STATUS || a->verb == SECRET_UNSEAL)
        return;
    *range = (struct kv_range){ .key = secret_store_key(a->name_space, a->path, arena) };
    if (a->verb == SECRET_ROTATE)
        range->key = secret_seal_key(a->name_space, arena);
    if (a->verb == SECRET_SETTINGS_GET || a->verb == SECRET_SETTINGS_PUT)
        range->key = secret_settings_key(a->name_space, arena);
    if (a->verb >= SECRET_INIT)
        range->key = SPAN(SECRET_SEAL);
    if (a->verb != SECRET_LIST)
        return;
    range->range_end = kv_prefix_end(range->key, arena);
    if (a->after.len)
        range->key = ARENA_JOIN(arena, range->key, a->after, SPAN("\0"));
    range->keys_only = true;
    range->limit = SECRET_LIST_MAX;
}

/* The prefix of a list ends with a slash. */
static struct span with_slash(struct span s, struct arena *arena)
{
    if (!s.len || s.data[s.len - 1] == '/')
        return s;
    return ARENA_JOIN(arena, s, SPAN("/"));
}

/* Reads what all routes of secrets and of the seal take. */
static enum err begin(struct reading *r)
{
    r->call->secret = r->ask;
    r->ask->name_space = SPAN(SECRET_NAMESPACE);
    *r->detail = "a percent escape is not valid";
    (void)http_header_find(r->http, "x-confman-reason", &r->ask->reason);
    return http_query_each(r->http->query, r->arena, take_pair, r);
}

/* Copies the texts, because the call may outlive the head of the request. */
static void keep(struct reading *r)
{
    struct secret_ask *a = r->ask;
    size_t reason = utf8_truncate(a->reason, SECRET_REASON_MAX).len;
    a->path = arena_copy(r->arena, a->path);
    a->after = arena_copy(r->arena, a->after);
    a->name_space = arena_copy(r->arena, a->name_space);
    a->reason = arena_copy(r->arena, span_of(a->reason.data, reason));
    rest_build_secret_request(a, r->arena, &r->call->request);
}

static struct reading reading_of(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    return (struct reading){ .http = http,
                             .arena = arena,
                             .call = c,
                             .ask = ARENA_NEW(arena, struct secret_ask),
                             .detail = detail };
}

static enum err read_secret(struct reading *r, bool of_one)
{
    struct secret_ask *a = r->ask;
    enum err e = begin(r);
    if (e == ERR_OK && of_one)
        e = http_decode(r->call->part, false, r->arena, &a->path);
    if (e != ERR_OK)
        return e;
    *r->detail = NULL;
    e = read_verb(r, of_one);
    if (e == ERR_OK && of_one && !secret_path_good(a->path))
        e = http_refuse(r->detail, ERR_BAD_REQUEST,
                        "a path has 1 to 1024 bytes, no control characters, no empty part");
    if (e == ERR_OK && !secret_namespace_good(a->name_space))
        e = http_refuse(r->detail, ERR_BAD_REQUEST,
                        "a namespace has 1 to 64 bytes, no slash, no control characters");
    if (e == ERR_OK && a->verb != SECRET_LIST && (a->recursive || a->after.len))
        e = http_refuse(r->detail, ERR_BAD_REQUEST, "recursive and after are only for lists");
    if (e == ERR_OK && a->restores && !a->rolls_back)
        e = http_refuse(r->detail, ERR_BAD_REQUEST, "to is only for action=rollback");
    if (e != ERR_OK)
        return e;
    if (a->verb == SECRET_LIST) {
        a->path = with_slash(arena_copy(r->arena, a->path), r->arena);
        r->call->filterable = true;
    }
    keep(r);
    return ERR_OK;
}

enum err rest_parse_secrets_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct reading r = reading_of(http, arena, c, detail);
    return read_secret(&r, false);
}

enum err rest_parse_secret_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct reading r = reading_of(http, arena, c, detail);
    return read_secret(&r, true);
}

enum err rest_parse_seal_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    struct reading r = reading_of(http, arena, c, detail);
    enum err e = begin(&r);
    r.ask->verb = SECRET_STATUS;
    if (e == ERR_OK)
        keep(&r);
    return e;
}

enum err rest_parse_seal_action_request(const struct http_request *http, struct arena *arena,
                                        struct rest_call *c, const char **detail)
{
    struct reading r = reading_of(http, arena, c, detail);
    enum err e = begin(&r);
    if (e == ERR_OK)
        e = read_of_seal(&r);
    if (e == ERR_OK)
        keep(&r);
    return e;
}

struct secret_access rest_secret_access(const struct rest_call *call, struct arena *arena)
{
    const struct secret_ask *a = call->secret;
    return (struct secret_access){ a->verb,
                                   .key = a->verb == SECRET_LIST
                                              ? secret_store_key(a->name_space, a->path, arena)
                                              : call->request.range.key };
}

bool rest_check_secret_loss(const struct rest_call *call, const struct kv *kv,
                            const struct secret_loss *loss, struct arena *arena,
                            struct http_answer *out)
{
    if (call->consent.forced)
        return true;
    struct config_errors faults = secret_find_referrers(call->world, kv, loss, arena);
    if (faults.n)
        faults_answer(ERR_REFERRED,
                      loss->before ? "this write drops a field that configs refer to; keep the "
                                     "field, or change the configs first"
                                   : "configs refer to this secret; change them first",
                      &faults, arena, out);
    return !faults.n;
}

/* ---- answers ---- */

static void name_of(struct jsonw *w, const struct secret_ask *a)
{
    jsonw_put_text(w, "namespace", a->name_space);
    jsonw_put_text(w, "path", a->path);
}

static void write_version(struct jsonw *w, const struct secret_version *v, int64_t now_ms)
{
    jsonw_put_number(w, "version", v->number);
    jsonw_put_number(w, "created_at_ms", v->created_ms);
    if (v->deleted_ms)
        jsonw_put_number(w, secret_deleted(v, now_ms) ? "deleted_at_ms" : "deletes_at_ms",
                         v->deleted_ms);
    jsonw_put_bool(w, "destroyed", v->destroyed);
    jsonw_put_number(w, "key_version", v->key);
}

/* The settings are those that apply, which may come from the namespace. */
static void write_versions(struct jsonw *w, const struct secret *s,
                           const struct secret_settings *all, int64_t now_ms)
{
    jsonw_put_number(w, "current_version", s->current);
    jsonw_put_number(w, "max_versions", secret_versions_kept(s, all));
    jsonw_put_bool(w, "check_required", s->check_required || all->check_required);
    jsonw_put_number_if_set(w, "delete_after_s", secret_lifetime_ms(s, all) / 1000);
    if (s->custom.len)
        jsonw_put_raw(w, "custom", s->custom);
    jsonw_put_number(w, "created_at_ms", s->created_ms);
    jsonw_put_number(w, "updated_at_ms", s->updated_ms);
    jsonw_put_array(w, "versions");
    for (size_t i = 0; i < s->n; i++) {
        jsonw_object(w);
        write_version(w, &s->versions[i], now_ms);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void write_settings(struct jsonw *w, const struct secret_answer *a)
{
    const struct secret_settings *s = a->settings;
    jsonw_put_text(w, "namespace", a->ask->name_space);
    jsonw_put_number(w, "version", a->settings_version);
    jsonw_put_number(w, "max_versions",
                     s->versions_max ? s->versions_max : SECRET_VERSIONS_DEFAULT);
    jsonw_put_number(w, "delete_after_s", s->delete_after_ms / 1000);
    jsonw_put_bool(w, "check_required", s->check_required);
    jsonw_put_bool(w, "reason_required", s->reason_required);
}

static void write_names(struct jsonw *w, const struct secret_answer *a)
{
    jsonw_put_texts(w, "names", a->names, a->n_names);
    jsonw_put_bool(w, "more", a->more);
    jsonw_put_text_if_set(w, "next", a->next);
    jsonw_put_bool_if_set(w, "filtered", a->filtered);
}

static void write_status(struct jsonw *w, const struct secret_answer *a)
{
    jsonw_put_bool(w, "sealed", a->sealed);
    jsonw_put_bool(w, "initialized", a->initialized);
    jsonw_put_string(w, "type", a->seal_type);
    jsonw_put_number(w, "shares", a->shares);
    jsonw_put_number(w, "threshold", a->threshold);
    jsonw_put_number(w, "progress", a->progress);
    jsonw_put_number(w, "root_keys", a->root_keys);
    jsonw_put_number(w, "rewrap_waiting", (int64_t)a->n_waiting);
    jsonw_put_number_if_set(w, "transit_key_version", a->transit_key);
    jsonw_put_text_if_set(w, "waits_for", a->waits_for);
    jsonw_put_text_if_set(w, "rewrapping", a->working_on);
    jsonw_put_number(w, "rewrapped", (int64_t)a->rewrapped);
    jsonw_put_bool_if_set(w, "has_recovery_key", a->has_recovery_key);
    if (a->ask->recovery_key)
        jsonw_put_text(w, "recovery_key", a->names[0]);
    if (a->ask->verb != SECRET_INIT)
        return;
    jsonw_put_texts(w, "keys", a->names, a->n_names);
}

static void write_types(struct jsonw *w, const struct jdoc *object)
{
    static const char *const types[] = { [JDOC_NULL] = "null",
                                         [JDOC_BOOL] = "boolean",
                                         [JDOC_NUMBER] = "number",
                                         [JDOC_STRING] = "string",
                                         [JDOC_ARRAY] = "array" };
    jsonw_object(w);
    for (uint32_t i = 0; i < object->n; i++) {
        const struct jdoc *x = &object->items[i];
        jsonw_key(w, x->name);
        if (x->type == JDOC_OBJECT)
            write_types(w, x);
        else
            jsonw_text(w, span_text(types[x->type]));
    }
    jsonw_object_end(w);
}

static void write_fields(struct jsonw *w, struct span data)
{
    struct arena scratch;
    struct jdoc *object;
    struct jdoc_fault fault;
    arena_open(&scratch, w->out->alloc);
    if (jdoc_read(data, &scratch, &object, &fault) == ERR_OK && jdoc_is(object, JDOC_OBJECT)) {
        jsonw_name(w, "fields");
        write_types(w, object);
    }
    arena_close(&scratch);
}

static void write_answer(struct jsonw *w, const struct secret_answer *a)
{
    switch (a->ask->verb) {
    case SECRET_STATUS:
    case SECRET_INIT:
    case SECRET_UNSEAL:
    case SECRET_SEAL_UP:
    case SECRET_ROTATE_ROOT:
    case SECRET_MIGRATE:
    case SECRET_REWRAP:
    case SECRET_IMPORT:
    case SECRET_CONFIRM_COPY:
        write_status(w, a);
        break;
    case SECRET_EXPORT:
        jsonw_put_text(w, "config", a->data);
        break;
    case SECRET_LIST:
        name_of(w, a->ask);
        write_names(w, a);
        break;
    case SECRET_SETTINGS_GET:
    case SECRET_SETTINGS_PUT:
        write_settings(w, a);
        break;
    case SECRET_ROTATE:
        jsonw_put_text(w, "namespace", a->ask->name_space);
        jsonw_put_number(w, "key_version", a->key);
        break;
    case SECRET_REMOVE:
        jsonw_put_bool(w, "removed", true);
        break;
    case SECRET_GET:
    case SECRET_SUBKEYS:
    case SECRET_PUT:
    case SECRET_PATCH:
        name_of(w, a->ask);
        write_version(w, a->version, a->now_ms);
        jsonw_put_number_if_set(w, "restores", a->restored);
        if (a->ask->verb == SECRET_GET)
            jsonw_put_raw(w, "data", a->data);
        if (a->ask->verb == SECRET_SUBKEYS)
            write_fields(w, a->data);
        break;
    case SECRET_VERSIONS:
    case SECRET_DELETE:
    case SECRET_UNDELETE:
    case SECRET_DESTROY:
    case SECRET_CONFIGURE:
    default:
        name_of(w, a->ask);
        write_versions(w, a->secret, a->settings, a->now_ms);
    }
}

void rest_respond_secret(const struct secret_answer *a, const char *warning, struct arena *arena,
                         struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_answer(&w, a);
    jsonw_put_string_if_set(&w, "warning", warning);
    jsonw_object_end(&w);
    *out = (struct http_answer){ .status = 200, .body = arena_copy(arena, buf_all(&b)) };
    out->headers[0] = (struct http_header){ SPAN("content-type"), SPAN("application/json") };
    out->headers[1] = (struct http_header){ SPAN("cache-control"), SPAN("no-store") };
    out->header_count = 2;
    mem_wipe(b.data, b.len);
    buf_close(&b);
}
