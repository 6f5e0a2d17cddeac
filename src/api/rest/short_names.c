/* Expands the short names of environments in the query, the headers and the body of a request. */
#include "api/rest/short_names.h"
#include "api/rest/project_key.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "core/config/secret_refs.h"
#include "core/secret/secret.h"

/* A larger body would hold up the core thread, so it needs full names. */
enum { BODY_BYTES_MAX = 256 << 10 };

/* Returns true if it has replaced *name. */
static bool expand(const struct short_names *n, struct span *name, struct arena *arena)
{
    struct span full = own_environment_resolve(n->kv, n->project, n->user, *name, arena);
    bool changed = full.data != name->data;
    *name = full;
    return changed;
}

/* The names of environments have no character that a query escapes. */
static bool expand_query(const struct short_names *n, struct span *query, struct arena *arena)
{
    bool changed = false;
    for (struct span rest = *query; rest.len;) {
        struct span value = span_cut(&rest, '&'), name = span_cut(&value, '='), full = value;
        if ((!span_is(name, "environment") && !span_is(name, "to_environment")) ||
            !expand(n, &full, arena))
            continue;
        size_t at = (size_t)(value.data - query->data);
        *query =
            ARENA_JOIN(arena, span_of(query->data, at), full, span_from(*query, at + value.len));
        rest = span_from(*query, at + full.len);
        changed = true;
    }
    return changed;
}

/* A header with an empty value is left out. */
static void replace_header(struct http_request *http, struct span value, struct arena *arena)
{
    struct http_header *all = ARENA_ARRAY(arena, struct http_header, http->header_count + 1);
    size_t n = 0;
    for (size_t i = 0; i < http->header_count; i++)
        if (!span_is(http->headers[i].name, "x-confman-environment"))
            all[n++] = http->headers[i];
    if (value.len)
        all[n++] = (struct http_header){ SPAN("x-confman-environment"), value };
    http->headers = all;
    http->header_count = n;
}

void short_names_drop_header(struct http_request *http, struct arena *arena)
{
    replace_header(http, SPAN_NONE, arena);
}

/* Expands the fields of a request, and those of the items in its list of changes. */
static bool expand_fields(const struct short_names *n, struct jdoc *object, bool of_item,
                          struct arena *arena)
{
    bool changed = false;
    for (uint32_t i = 0; object->type >= JDOC_ARRAY && i < object->n; i++) {
        struct jdoc *v = &object->items[i];
        if (!of_item && (object->type == JDOC_ARRAY || span_is(v->name, "changes")))
            changed |= expand_fields(n, v, object->type == JDOC_ARRAY, arena);
        else if (v->type == JDOC_STRING &&
                 (span_is(v->name, "environment") ||
                  (!of_item && (span_is(v->name, "from") || span_is(v->name, "to")))))
            changed |= expand(n, &v->text, arena);
    }
    return changed;
}

static bool names_environments(const struct http_request *http)
{
    int route = rest_route_of_path(http->path);
    return route == ROUTE_PROMOTE ||
           ((route == ROUTE_ROLLBACK || route == ROUTE_TXN || route == ROUTE_DRAFTS ||
             route == ROUTE_DRAFT || route == ROUTE_ROLLOUTS) &&
            span_contains(http->body, SPAN("\"environment\"")));
}

static bool expand_body(const struct short_names *n, struct http_request *http, struct arena *arena)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (!http->body.len || http->body.len > BODY_BYTES_MAX || !names_environments(http))
        return false;
    /* A project without own environments is spared the second parse. */
    struct span records = own_environments_prefix(n->project, arena);
    if (!kv_has_keys(n->kv, records, kv_prefix_end(records, arena)) ||
        jdoc_read(arena_copy(arena, http->body), arena, &body, &fault) != ERR_OK)
        return false;
    bool changed = expand_fields(n, body, false, arena);
    if (!changed)
        return false;
    struct buf b;
    buf_open(&b, arena->alloc);
    jdoc_write(body, &b);
    http->body = arena_take(arena, &b);
    return true;
}

bool short_names_expand_request(const struct short_names *names, struct http_request *http,
                                struct arena *arena)
{
    struct span header;
    bool changed = expand_query(names, &http->query, arena);
    if (http_header_find(http, "x-confman-environment", &header) && expand(names, &header, arena)) {
        replace_header(http, header, arena);
        changed = true;
    }
    return expand_body(names, http, arena) || changed;
}

void short_names_inherit_secret(const struct kv *kv, struct rest_call *call, struct arena *arena)
{
    struct secret_ask *a = call->secret;
    if (call->route != ROUTE_SECRET || (a->verb != SECRET_GET && a->verb != SECRET_SUBKEYS) ||
        a->version)
        return;
    a->path = secret_inherited_path(kv, a->name_space, a->path, arena);
    call->request.range.key = secret_store_key(a->name_space, a->path, arena);
}
