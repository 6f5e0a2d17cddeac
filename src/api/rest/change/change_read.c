/* What is asked of the routes that change several keys. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/format.h"
#include "core/config/restore/secret_change.h"

/* ---- bodies ---- */

enum err change_body(struct span body, struct arena *arena, struct jdoc **out, const char **detail)
{
    struct jdoc_fault fault;
    enum err e = jdoc_read(body, arena, out, &fault);
    *detail = NULL;
    if (e != ERR_BODY_NOT_JSON)
        return e;
    *detail = arena_format(arena, "%s, at byte %zu", fault.why, fault.place);
    return e;
}

enum err change_members(const struct jdoc *object, const char *const *names, struct arena *arena,
                        const char **detail)
{
    *detail = "the body must be an object";
    if (object->type != JDOC_OBJECT)
        return ERR_BAD_REQUEST;
    for (uint32_t i = 0; i < object->n; i++) {
        struct buf b;
        size_t k = 0;
        while (names[k] && !span_is(object->items[i].name, names[k]))
            k++;
        if (names[k])
            continue;
        buf_open(&b, arena->alloc);
        jdoc_pointer(&object->items[i], &b);
        buf_text(&b, ": unknown member; known are");
        for (k = 0; names[k]; k++)
            buf_format(&b, " %s", names[k]);
        *detail = arena_take_text(arena, &b);
        return ERR_BAD_REQUEST;
    }
    return ERR_OK;
}

enum err change_text(const struct jdoc *object, const char *name, size_t max, struct arena *arena,
                     struct span *out, const char **detail)
{
    const struct jdoc *v = jdoc_get(object, name);
    if (!v)
        return ERR_OK;
    *out = v->type == JDOC_STRING ? v->text : SPAN_NONE;
    *detail = arena_format(arena, "/%s: must be a string, and not too long", name);
    return v->type == JDOC_STRING && v->text.len <= max ? ERR_OK : ERR_BAD_REQUEST;
}

enum err change_yes(const struct jdoc *object, const char *name, struct arena *arena, bool *out,
                    const char **detail)
{
    const struct jdoc *v = jdoc_get(object, name);
    if (!v)
        return ERR_OK;
    *out = v->type == JDOC_BOOL && v->truth;
    *detail = arena_format(arena, "/%s: must be true or false", name);
    return v->type == JDOC_BOOL ? ERR_OK : ERR_BAD_REQUEST;
}

enum err change_count(const struct jdoc *object, const char *name, struct arena *arena,
                      int64_t *out, const char **detail)
{
    const struct jdoc *v = jdoc_get(object, name);
    if (!v)
        return ERR_OK;
    *detail = arena_format(arena, "/%s: must be a whole number, 0 or more", name);
    return jdoc_to_uint(v, out) ? ERR_OK : ERR_BAD_REQUEST;
}

/* ---- the routes ---- */

struct asking {
    struct change_set *c;
    struct rest_call *call;
    const char **detail;
};

static enum err read_yes(struct asking *a, struct span value, bool *out)
{
    *a->detail = "it must be true or false";
    return query_parse_bool(value, out);
}

enum err change_dry_run_read(struct rest_call *call, struct span value, const char **detail)
{
    call->consent.as_draft = span_is(value, "draft");
    call->change->dry_run = call->consent.as_draft || span_is(value, "true");
    *detail = "dry_run must be true or false, or draft";
    return call->change->dry_run || span_is(value, "false") ? ERR_OK : ERR_BAD_REQUEST;
}

static enum err parse_state_filter(struct asking *a, struct span value)
{
    a->c->draft->state = value;
    for (enum draft_state s = DRAFT_OPEN; s <= DRAFT_FAILED; s++)
        if (span_equal(value, draft_state_name(s)))
            return ERR_OK;
    *a->detail =
        "state must be open, scheduled, rolling, published, rejected, failed or unreviewed";
    return value.len && !span_is(value, "unreviewed") ? ERR_BAD_REQUEST : ERR_OK;
}

static enum err take_of_list(struct asking *a, struct span name, struct span value)
{
    struct draft_request *d = a->c->draft;
    *a->detail = "limit must be a number from 1 to 1000";
    if (span_is(name, "limit"))
        return query_parse_int(value, 1, REST_PAGE_MAX, &d->limit);
    *a->detail = "before must be the number of a draft";
    if (span_is(name, "before"))
        return query_parse_int(value, 1, INT64_MAX, &d->before);
    if (span_is(name, "project")) {
        d->project = value;
        return ERR_OK;
    }
    *a->detail = "unknown query parameter; known are environment, project, state, limit and before";
    return span_is(name, "state") ? parse_state_filter(a, value) : ERR_BAD_REQUEST;
}

static bool is_page_parameter(struct span name)
{
    return span_is(name, "offset") || span_is(name, "names");
}

static enum err take_of_page(struct asking *a, struct span name, struct span value)
{
    if (span_is(name, "offset")) {
        a->c->draft->is_page = true;
        *a->detail = "offset must be a number, as next_offset tells it";
        return query_parse_int(value, 0, DRAFT_CHANGES_MAX, &a->c->draft->offset);
    }
    bool wanted = false;
    enum err e = read_yes(a, value, &wanted);
    if (wanted) {
        a->c->draft->is_page = true;
        a->c->draft->offset = DRAFT_PAGE_OF_NAMES;
    }
    return e;
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    if (span_is(name, "environment")) {
        a->c->environment = value;
        a->call->names_environment = true;
        if (a->c->draft)
            a->c->draft->environment = value;
        *a->detail = ENVIRONMENT_RULE;
        return environment_name_is_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "dry_run"))
        return a->c->draft ? read_yes(a, value, &a->c->dry_run)
                           : change_dry_run_read(a->call, value, a->detail);
    if (span_is(name, "confirm"))
        return read_yes(a, value, &a->call->consent.confirmed);
    if (span_is(name, "force"))
        return read_yes(a, value, &a->call->consent.forced);
    if (a->call->route == ROUTE_TXN && span_is(name, "add_to")) {
        *a->detail = "add_to must be the number of a draft";
        return query_parse_int(value, 1, INT64_MAX, &a->c->adds_to);
    }
    if (!a->c->draft && change_is_way_parameter(name))
        return change_read_way(a->c, name, value, a->detail);
    if (a->call->route == ROUTE_DRAFTS)
        return take_of_list(a, name, value);
    if (a->call->route == ROUTE_DRAFT && is_page_parameter(name))
        return take_of_page(a, name, value);
    *a->detail = "revision must be that of a draft's text, as its answers tell it";
    if (a->call->route == ROUTE_DRAFT && span_is(name, "revision"))
        return query_parse_int(value, 1, INT64_MAX, &a->c->draft->revision);
    *a->detail =
        "unknown query parameter; known are environment, dry_run, confirm and force; for a "
        "change also as, title, if_plan, parts and emergency, and for a draft revision, offset and "
        "names";
    return ERR_BAD_REQUEST;
}

/* Read before anything is made of the state, so that it is as new as the request; and nobody
 * learns of a key that he may not read. */
void change_read_first(struct rest_call *call, struct arena *arena)
{
    struct change_set *c = call->change;
    size_t n = 0, count = c->n_faults ? 0 : c->n < KV_OPS_MAX ? c->n : KV_OPS_MAX;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, count + 1);
    bool proposes = c->draft || c->as == CHANGE_AS_DRAFT; /* It then need not read a secret. */
    for (size_t i = 0; i < count; i++)
        if (!proposes || !change_is_of_secret(&c->items[i]))
            ops[n++] = (struct kv_op){ .type = KV_OP_RANGE,
                                       .range = { .key = c->items[i].key, .keys_only = true } };
    call->request.type = REQUEST_TXN;
    call->request.serializable = false;
    call->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
}

static enum err read_txn(const struct http_request *http, struct arena *arena,
                         struct rest_call *call, const char **detail)
{
    static const char *const members[] = { "changes", "change_log", NULL };
    struct change_set *c = call->change;
    struct jdoc *body;
    enum err e = change_body(arena_copy(arena, http->body), arena, &body, detail);
    if (e != ERR_OK)
        return e;
    c->list = body;
    c->list_at = "";
    if (body->type == JDOC_OBJECT) {
        e = change_members(body, members, arena, detail);
        if (e == ERR_OK)
            e = change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, detail);
        if (e != ERR_OK)
            return e;
        c->list = jdoc_get(body, "changes");
        c->list_at = "/changes";
    }
    *detail = "the body must be {\"changes\": [...], \"change_log\": \"why\"}, or the array alone";
    if (!jdoc_is(c->list, JDOC_ARRAY))
        return ERR_BAD_REQUEST;
    if (c->list->n > CHANGES_MAX && !c->in_parts)
        return http_refuse(detail, ERR_CHANGES, CHANGES_LIMIT_MESSAGE ": split it");
    e = flag_parse_kill_switch(call, arena, detail);
    if (e != ERR_OK)
        return e;
    c->plan = change_set_plan_from_request_items;
    service_parse_change_set(c, arena);
    secret_writes_open_if_listed(c, arena);
    if (c->list->n > TXN_CHANGES_MAX && (c->services || call->flag_switch))
        return http_refuse(detail, ERR_CHANGES,
                           "a transaction that switches or updates flags, or changes services, can "
                           "have 120 changes, or 60 with a change_log: split it");
    c->large = c->list->n > TXN_CHANGES_MAX;
    if (!c->large) /* A planner authorizes its own reads. */
        change_set_parse_items(c, arena);
    c->gathers = c->large || (change_set_exceeds_one_txn(c) && !c->services && !call->flag_switch);
    change_read_first(call, arena);
    return ERR_OK;
}

struct change_set *change_begin(struct rest_call *call, struct arena *arena)
{
    call->change = ARENA_NEW(arena, struct change_set);
    change_set_init(call->change, arena);
    return call->change;
}

enum err change_clear_implicit_environment(const struct http_request *http, struct change_set *c,
                                           struct arena *arena)
{
    struct span value;
    bool named = false;
    enum err e = http_query(http->query, "environment", arena, &value, &named);
    if (!named)
        c->environment = SPAN_NONE;
    return e;
}

/* Begins a change with what its query says. */
static enum err begin(const struct http_request *http, struct arena *arena, struct rest_call *call,
                      struct draft_request *draft, const char **detail)
{
    struct change_set *c = change_begin(call, arena);
    struct asking a = { c, call, detail };
    c->environment = SPAN("default");
    c->draft = draft;
    *detail = "a percent escape in the query is not valid";
    return http_query_each(http->query, arena, take_pair, &a);
}

enum err change_parse_query(const struct http_request *http, struct arena *arena,
                            struct rest_call *call, const char **detail)
{
    return begin(http, arena, call, NULL, detail);
}

enum err rest_parse_txn_request(const struct http_request *http, struct arena *arena,
                                struct rest_call *c, const char **detail)
{
    enum err e = change_parse_query(http, arena, c, detail);
    return e == ERR_OK ? read_txn(http, arena, c, detail) : e;
}

enum err rest_parse_rollback_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    enum err e = change_parse_query(http, arena, c, detail);
    return e == ERR_OK ? rollback_call(http, arena, c, detail) : e;
}

enum err rest_parse_drafts_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    enum err e = begin(http, arena, c, ARENA_NEW(arena, struct draft_request), detail);
    return e == ERR_OK ? draft_call(http, arena, c, detail) : e;
}

enum err rest_parse_draft_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    return rest_parse_drafts_request(http, arena, c, detail);
}
