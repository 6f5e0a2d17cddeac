/* From a server's answers to what they say. Nothing is taken on trust. Pure. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include "base/number.h"
#include "base/text.h"
#include "base/hash.h"
#include "libconfman/confman_int.h"
#include "core/mesh/mesh.h"

static bool text_of(const struct jdoc *object, const char *name, struct span *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = jdoc_is(v, JDOC_STRING) ? v->text : SPAN_NONE;
    return out->data != NULL || jdoc_is(v, JDOC_STRING);
}

static bool count_of(const struct jdoc *object, const char *name, int64_t *out)
{
    const struct jdoc *v = jdoc_get(object, name);
    *out = 0;
    return jdoc_to_uint(v, out);
}

static bool read_tree(struct span body, struct arena *arena, struct jdoc **out)
{
    struct jdoc_fault fault;
    return jdoc_read_large(body, arena, out, &fault) == ERR_OK && jdoc_is(*out, JDOC_OBJECT);
}

static bool base64_of(struct span s, struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool good = base64_decode(s, false, &b);
    *out = arena_take(arena, &b);
    return good;
}

static double number_of(struct span text)
{
    char copy[64];
    if (text.len >= sizeof(copy))
        return NAN;
    memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    return strtod(copy, NULL);
}

/* By the type that is told; a reference or any type that is newer than we are is shown as JSON. */
static bool take_value(const struct jdoc *v, struct span type, struct arena *arena,
                       struct item *out)
{
    out->type = CONFMAN_JSON;
    if (jdoc_is(v, JDOC_STRING) && span_is(type, "bytes")) {
        out->type = CONFMAN_BYTES;
        return base64_of(v->text, arena, &out->value);
    }
    if (jdoc_is(v, JDOC_STRING) && span_is(type, "string")) {
        out->type = CONFMAN_STRING;
        out->value = v->text;
        return true;
    }
    if (jdoc_is(v, JDOC_NUMBER)) {
        out->type = CONFMAN_NUMBER;
        out->number = number_of(v->text);
    }
    if (jdoc_is(v, JDOC_BOOL)) {
        out->type = CONFMAN_BOOLEAN;
        out->truth = v->truth;
    }
    out->value = jdoc_serialize(v, arena);
    return true;
}

static bool ends_with(struct span text, const char *end)
{
    return text.len >= strlen(end) && span_is(span_from(text, text.len - strlen(end)), end);
}

bool decode_item(const struct jdoc *v, struct arena *arena, struct item *out)
{
    struct span type, from, hash;
    *out = (struct item){ 0 };
    if (!jdoc_is(v, JDOC_OBJECT))
        return false;
    const struct jdoc *value = jdoc_member(v, SPAN("value"));
    if (!value || !text_of(v, "key", &out->key) || !text_of(v, "type", &type) ||
        !text_of(v, "environment", &out->environment) || !count_of(v, "version", &out->version) ||
        !count_of(v, "revision", &out->revision))
        return false;
    if (text_of(v, "from", &from))
        out->environment = from;
    (void)text_of(v, "updated_at", &out->updated_at);
    (void)text_of(v, "updated_by", &out->updated_by);
    (void)text_of(v, "unresolved", &out->unresolved);
    out->secret = jdoc_get(v, "secret") != NULL;
    out->staged = jdoc_get_bool(v, "staged");
    out->as_text = jdoc_get_bool(v, "as_text");
    /* The other two causes pass as a seal does. */
    out->sealed = ends_with(out->unresolved, err_native_text(ERR_SEALED)) ||
                  ends_with(out->unresolved, err_text(ERR_AUDIT_FAILING)) ||
                  ends_with(out->unresolved, err_text(ERR_ROTATION_PAUSED));
    if (text_of(v, "template_hash", &hash))
        out->template_hash = hash_bytes(hash, 0) | 1;
    out->json = jdoc_serialize(v, arena);
    return take_value(value, type, arena, out);
}

bool decode_one(struct span body, struct arena *arena, struct item *out)
{
    struct jdoc *v;
    return read_tree(body, arena, &v) && decode_item(v, arena, out);
}

bool decode_page(struct span body, struct arena *arena, struct page *out)
{
    struct jdoc *v;
    *out = (struct page){ 0 };
    if (!read_tree(body, arena, &v) || !count_of(v, "revision", &out->revision))
        return false;
    const struct jdoc *items = jdoc_member(v, SPAN("items"));
    if (!jdoc_is(items, JDOC_ARRAY) || jdoc_get(v, "filtered")) /* Never load a partial list. */
        return false;
    struct item *list = ARENA_ARRAY(arena, struct item, items->n + 1);
    for (uint32_t i = 0; i < items->n; i++)
        if (!decode_item(&items->items[i], arena, &list[i]))
            return false;
    out->items = list;
    out->n = items->n;
    (void)text_of(v, "next_page_token", &out->next);
    return true;
}

bool decode_flags(struct span body, struct arena *arena, struct flag_page *out)
{
    struct jdoc *v;
    struct buf b;
    *out = (struct flag_page){ 0 };
    if (!read_tree(body, arena, &v) || !count_of(v, "revision", &out->revision))
        return false;
    const struct jdoc *flags = jdoc_member(v, SPAN("flags"));
    const struct jdoc *shared = jdoc_member(v, SPAN("$evaluators"));
    if (!jdoc_is(flags, JDOC_ARRAY) || jdoc_get(v, "filtered"))
        return false;
    struct known *list = ARENA_ARRAY(arena, struct known, flags->n + 1);
    for (uint32_t i = 0; i < flags->n; i++) {
        const struct jdoc *x = &flags->items[i];
        const struct jdoc *definition = jdoc_get(x, "definition");
        if (!definition || !text_of(x, "name", &list[i].name))
            return false;
        list[i].json = jdoc_serialize(definition, arena);
    }
    out->items = list;
    out->n = flags->n;
    (void)text_of(v, "next", &out->next);
    if (!jdoc_is(shared, JDOC_OBJECT) || !shared->n)
        return true;
    buf_open(&b, arena->alloc);
    buf_text(&b, "{\"$evaluators\":");
    jdoc_write(shared, &b);
    buf_text(&b, "}");
    out->shared = arena_take(arena, &b);
    return true;
}

static const char *const told_names[TOLD_KINDS] = {
    [TOLD_WELCOME] = "welcome",     [TOLD_SUBSCRIBED] = "subscribed",
    [TOLD_CHANGES] = "changes",     [TOLD_PROGRESS] = "progress",
    [TOLD_COMPACTED] = "compacted", [TOLD_ENVIRONMENT] = "environment",
    [TOLD_DENIED] = "denied",       [TOLD_GOODBYE] = "goodbye",
    [TOLD_SERVICES] = "services",   [TOLD_SECRETS] = "secrets",
    [TOLD_VIEW] = "view",           [TOLD_ERROR] = "error",
};

bool decode_told(struct span text, struct arena *arena, struct told *out)
{
    struct jdoc *v;
    struct span type;
    *out = (struct told){ .kind = TOLD_OTHER };
    if (!read_tree(text, arena, &v) || !text_of(v, "type", &type))
        return false;
    for (int i = TOLD_OTHER + 1; i < TOLD_KINDS; i++)
        if (span_is(type, told_names[i]))
            out->kind = (enum told_kind)i;
    out->has_id = count_of(v, "id", &out->id);
    (void)count_of(v, "revision", &out->revision);
    (void)count_of(v, "stagger", &out->stagger);
    (void)count_of(v, "reconnect_ms", &out->reconnect_ms);
    (void)text_of(v, "stream", &out->stream);
    (void)text_of(v, "detail", &out->detail);
    out->changes = jdoc_member(v, span_text(out->kind == TOLD_VIEW ? "configs" : "changes"));
    out->root = v;
    return (out->kind != TOLD_CHANGES && out->kind != TOLD_VIEW) ||
           jdoc_is(out->changes, JDOC_ARRAY);
}

bool decode_change(const struct jdoc *v, struct arena *arena, struct told_change *out)
{
    *out = (struct told_change){ .flag = false };
    if (!jdoc_is(v, JDOC_OBJECT))
        return false;
    const struct jdoc *gone = jdoc_member(v, SPAN("deleted"));
    out->flag = text_of(v, "flag", &out->name);
    out->gone = jdoc_is(gone, JDOC_BOOL) && gone->truth;
    if (out->flag && !out->gone) {
        const struct jdoc *definition = jdoc_member(v, SPAN("definition"));
        if (!definition)
            return false;
        out->json = jdoc_serialize(definition, arena);
    }
    if (out->flag)
        return true;
    if (!out->gone)
        return decode_item(v, arena, &out->item);
    return text_of(v, "key", &out->item.key);
}

bool decode_instance(const struct jdoc *v, struct arena *arena, struct told_instance *out)
{
    int64_t port = 0, weight = 1;
    *out = (struct told_instance){ 0 };
    if (!jdoc_is(v, JDOC_OBJECT))
        return false;
    out->tags = jdoc_member(v, SPAN("tags"));
    bool ok = text_of(v, "id", &out->id) && text_of(v, "host", &out->host) &&
              count_of(v, "port", &port) && count_of(v, "weight", &weight) &&
              jdoc_is(out->tags, JDOC_ARRAY) && out->id.len && out->host.len &&
              !memchr(out->host.data, 0, out->host.len) && port <= UINT16_MAX &&
              weight <= UINT16_MAX;
    for (uint32_t i = 0; ok && i < out->tags->n; i++)
        ok = jdoc_is(&out->tags->items[i], JDOC_STRING);
    (void)text_of(v, "zone", &out->zone);
    out->port = (int)port;
    const struct jdoc *metadata = jdoc_member(v, SPAN("metadata"));
    struct span text;
    if (jdoc_is(metadata, JDOC_OBJECT) && text_of(metadata, MESH_PORT_META, &text) &&
        number_read(text, &port) && port <= UINT16_MAX)
        out->mesh_port = (int)port;
    out->weight = (uint32_t)weight;
    out->json = jdoc_serialize(v, arena);
    return ok;
}

bool decode_leader(struct span body, struct arena *arena, struct span *address, bool *self)
{
    struct jdoc *v;
    const struct jdoc *members = NULL;
    *address = SPAN_NONE;
    *self = false;
    if (read_tree(body, arena, &v))
        members = jdoc_member(v, SPAN("members"));
    if (!jdoc_is(members, JDOC_ARRAY))
        return false;
    for (uint32_t i = 0; i < members->n; i++) {
        const struct jdoc *m = &members->items[i];
        struct span role;
        if (!jdoc_is(m, JDOC_OBJECT) || !text_of(m, "role", &role))
            return false;
        const struct jdoc *own = jdoc_member(m, SPAN("self"));
        if (!span_is(role, "leader"))
            continue;
        *self = jdoc_is(own, JDOC_BOOL) && own->truth;
        (void)text_of(m, "client", address);
    }
    return true;
}

static enum confman_code code_of(int http, struct span reason)
{
    static const struct {
        const char *reason;
        enum confman_code code;
    } words[] = {
        /* Nothing was done. */
        { "no_leader", CONFMAN_UNAVAILABLE },  { "leader_changed", CONFMAN_UNAVAILABLE },
        { "unhealthy", CONFMAN_UNAVAILABLE },  { "too_many_requests", CONFMAN_BUSY },
        { "rate_limited", CONFMAN_BUSY },      { "overloaded", CONFMAN_BUSY },
        { "answers_full", CONFMAN_BUSY },      { "logins_full", CONFMAN_BUSY },
        { "conflict", CONFMAN_BUSY },          { "sealed", CONFMAN_SERVER },
        { "not_built", CONFMAN_SERVER },       { "nospace", CONFMAN_SERVER },
        { "corrupt_cluster", CONFMAN_SERVER }, { "quota_exceeded", CONFMAN_INVALID },
    };
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++)
        if (span_is(reason, words[i].reason))
            return words[i].code;
    switch (http) {
    case 401:
        return CONFMAN_LOGIN;
    case 403:
        return CONFMAN_DENIED;
    case 404:
        return CONFMAN_NOT_FOUND;
    case 409:
    case 412:
        return CONFMAN_CONFLICT;
    case 429:
        return CONFMAN_BUSY;
    case 507:
        return CONFMAN_SERVER;
    default:
        return http >= 500 ? CONFMAN_UNKNOWN : CONFMAN_INVALID;
    }
}

/* Texts are cut to what there is room for, at a whole character. */
static void take_text(char *out, size_t size, struct span s)
{
    size_t n = utf8_truncate(s, size - 1).len;
    for (size_t i = 0; i < n; i++)
        out[i] = s.data[i] < 0x20 ? ' ' : (char)s.data[i];
    out[n] = 0;
}

void decode_problem(int http, struct span body, struct arena *arena, struct confman_error *out)
{
    struct jdoc *v;
    struct span reason = SPAN_NONE, detail = SPAN_NONE;
    *out = (struct confman_error){ .http = http };
    if (read_tree(body, arena, &v)) {
        (void)text_of(v, "code", &reason);
        (void)text_of(v, "detail", &detail);
        (void)count_of(v, "version", &out->version);
    }
    bool later = span_is(reason, "session_not_ready") ||
                 (http == 503 && span_starts(reason, SPAN("region_")));
    out->code = later ? CONFMAN_UNAVAILABLE : code_of(http, reason);
    take_text(out->reason, sizeof(out->reason), reason);
    take_text(out->text, sizeof(out->text), detail);
    if (!detail.len)
        snprintf(out->text, sizeof(out->text), "the server answered HTTP %d", http);
}

void path_escape(struct buf *b, const char *text)
{
    percent_encode(span_text(text), "/", b);
}

/* ---- values that merge ---- */

const char *merging_name(enum confman_merging type)
{
    static const char *const names[MERGING_TYPES] = { "counter", "bounded-counter",
                                                      "set",     "siblings",
                                                      "max",     "min" };
    return names[type];
}

bool decode_policy(struct span body, struct span key, struct arena *arena, struct span *prefix,
                   enum confman_merging *type)
{
    struct jdoc *root;
    const struct jdoc *all =
        read_tree(body, arena, &root) ? jdoc_member(root, SPAN("prefixes")) : NULL;
    *prefix = SPAN_NONE;
    if (!jdoc_is(all, JDOC_ARRAY))
        return false;
    for (uint32_t i = 0; i < all->n; i++) {
        struct span start, policy;
        if (all->items[i].type != JDOC_OBJECT || !text_of(&all->items[i], "prefix", &start) ||
            !text_of(&all->items[i], "policy", &policy))
            return false;
        for (int t = 0; t < MERGING_TYPES && span_starts(key, start); t++)
            if (span_is(policy, merging_name((enum confman_merging)t))) {
                *prefix = start;
                *type = (enum confman_merging)t;
            }
    }
    return true;
}

/* Sums of all regions may have more digits than a double keeps. */
static bool integer_of(const struct jdoc *v, int64_t *out)
{
    if (!jdoc_is(v, JDOC_NUMBER))
        return false;
    bool negative = span_starts(v->text, SPAN("-"));
    if (!number_read(span_from(v->text, negative), out))
        return false;
    *out = negative ? -*out : *out;
    return true;
}

static bool read_part(const struct jdoc *v, enum confman_merging type, struct arena *arena,
                      struct confman_part *out)
{
    struct span id, region;
    *out = (struct confman_part){ .text = "", .region = "", .id = "" };
    if (type == CONFMAN_BOUNDED_COUNTER) {
        out->region = arena_text(arena, v->name);
        return integer_of(v, &out->share);
    }
    if (type == CONFMAN_SET) {
        out->text = v->type == JDOC_STRING ? arena_text(arena, v->text) : NULL;
        return out->text != NULL;
    }
    const struct jdoc *value = jdoc_get(v, "value");
    if (!value || !text_of(v, "id", &id) || !text_of(v, "region", &region))
        return false;
    out->text = arena_text(arena, jdoc_serialize(value, arena));
    out->region = arena_text(arena, region);
    out->id = arena_text(arena, id);
    return true;
}

bool decode_merged(struct span body, bool written, enum confman_merging type, struct arena *arena,
                   struct confman_value *out)
{
    struct jdoc *root;
    struct jdoc_fault fault;
    *out = (struct confman_value){ .type = type };
    if (jdoc_read(body, arena, &root, &fault) != ERR_OK || (written && root->type != JDOC_OBJECT))
        return false;
    const struct jdoc *v = written ? jdoc_member(root, SPAN("value")) : root;
    bool bounded = type == CONFMAN_BOUNDED_COUNTER;
    if (!bounded && type != CONFMAN_SET && type != CONFMAN_SIBLINGS)
        return integer_of(v, &out->number);
    if (bounded &&
        (!jdoc_is(v, JDOC_OBJECT) || !integer_of(jdoc_member(v, SPAN("value")), &out->number)))
        return false;
    const struct jdoc *list = bounded ? jdoc_member(v, SPAN("shares")) : v;
    if (!jdoc_is(list, bounded ? JDOC_OBJECT : JDOC_ARRAY))
        return false;
    struct confman_part *parts = ARENA_ARRAY(arena, struct confman_part, list->n + 1);
    for (out->parts = parts; out->count < list->n; out->count++)
        if (!read_part(&list->items[out->count], type, arena, &parts[out->count]))
            return false;
    return true;
}
