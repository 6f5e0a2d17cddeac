/* Parses requests to /v1/rollouts, and the client labels that decide which values a reader gets. */
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"

enum { ALL_PHASES = (1 << ROLLOUT_PHASES) - 1, ACTIVE_PHASES = (1 << ROLLOUT_DONE) - 1 };

struct request_parser {
    struct rest_call *call;
    struct rollout_rest_request *request;
    const char **detail;
};

/* ---- queries ---- */

static enum err require(struct request_parser *a, bool good, const char *why)
{
    return good ? ERR_OK : http_refuse(a->detail, ERR_BAD_REQUEST, why);
}

static enum err parse_start_param(struct request_parser *a, struct span name, struct span value)
{
    bool *yes = span_is(name, "dry_run")   ? &a->call->dry_run
                : span_is(name, "confirm") ? &a->call->consent.confirmed
                : span_is(name, "force")   ? &a->call->consent.forced
                                           : NULL;
    if (span_is(name, "environment")) {
        a->call->environment = a->request->start.draft_environment = value;
        a->call->names_environment = true;
        return require(a, environment_name_is_valid(value), ENVIRONMENT_RULE);
    }
    if (span_is(name, "watch"))
        return change_read_way(a->request->start.set, name, value, a->detail);
    if (yes)
        *yes = span_is(value, "true");
    return require(
        a, yes && (*yes || span_is(value, "false")),
        "the valid parameters are environment, watch, and the booleans dry_run, confirm and force");
}

static enum err parse_state_filter(struct request_parser *a, struct span value)
{
    a->request->phases = span_is(value, "active") ? ACTIVE_PHASES : 0;
    for (enum rollout_phase p = 0; p < ROLLOUT_PHASES; p++)
        a->request->phases |= (unsigned)span_is(value, rollout_phase_name(p)) << p;
    return require(a, a->request->phases,
                   "state must be active, waiting, going, held, paused, done or undone");
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct request_parser *a = context;
    struct rollout_rest_request *k = a->request;
    bool list = k->what == ROLLOUTS_LIST, clients = k->what == ROLLOUTS_CLIENTS;
    if (k->what == ROLLOUTS_START)
        return parse_start_param(a, name, value);
    if ((list || clients) && span_is(name, "limit"))
        return require(a, number_read(value, &k->limit) && k->limit && k->limit <= REST_PAGE_MAX,
                       "limit must be a number from 1 to 1000");
    if (clients && span_is(name, "offset"))
        return require(a, number_read(value, &k->offset), "offset must be an integer, 0 or more");
    if (list && span_is(name, "before"))
        return require(a, number_read(value, &k->before), "before must be the id of a rollout");
    if (list && span_is(name, "state"))
        return parse_state_filter(a, value);
    return require(a, false,
                   "unknown query parameter; a list of rollouts accepts state, limit and before, "
                   "and a list of clients accepts limit and offset");
}

/* ---- bodies ---- */

/* Parses a request to start a rollout. The rollout's plan is parsed later, when the store is
 * available, because fields of the plan can also come from stored guards. */
static enum err read_start(struct request_parser *a, const struct jdoc *body, struct arena *arena)
{
    struct rollout_start *s = &a->request->start;
    struct change_set *c = s->set;
    change_set_init(c, arena);
    s->body = body;
    c->consent = &a->call->consent;
    c->environment = a->call->environment;
    c->list = jdoc_get(body, "changes");
    c->list_at = "/changes";
    enum err e = change_count(body, "draft", arena, &s->draft, a->detail);
    if (e == ERR_OK)
        e = change_count(body, "draft_edit", arena, &s->draft_edit, a->detail);
    if (e == ERR_OK)
        e = change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, a->detail);
    if (e == ERR_OK)
        e = require(a, s->draft ? !c->list && !c->log.len : jdoc_is(c->list, JDOC_ARRAY),
                    "give either changes, as for /v1/txn and with a change_log, or a draft");
    if (e == ERR_OK && c->list && c->list->n > TXN_CHANGES_MAX)
        e = http_refuse(a->detail, ERR_CHANGES,
                        "a rollout can have at most 120 changes, or 60 with a change_log");
    /* Parse the changes now, because the audit log needs their keys even if the request is
     * refused. */
    if (e == ERR_OK && c->list)
        change_set_parse_items(c, arena);
    return e;
}

static enum err read_command(struct request_parser *a, const struct jdoc *body, struct arena *arena)
{
    static const char *const members[] = { "why", "wave", NULL };
    enum err e = change_members(body, members, arena, a->detail);
    if (e == ERR_OK)
        e = change_text(body, "why", ROLLOUT_WHY_MAX, arena, &a->request->why, a->detail);
    return e == ERR_OK ? change_count(body, "wave", arena, &a->request->wave, a->detail) : e;
}

static enum err read_query_and_body(const struct http_request *http, struct arena *arena,
                                    struct request_parser *a)
{
    struct jdoc *body;
    *a->detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_query_param, a);
    if (e != ERR_OK || a->request->what < ROLLOUTS_START)
        return e;
    if (!http_body_is_json(http))
        return http_refuse(a->detail, ERR_MEDIA_TYPE, NULL);
    e = change_body(http->body.len ? arena_copy(arena, http->body) : SPAN("{}"), arena, &body,
                    a->detail);
    if (e == ERR_OK)
        e = require(a, body->type == JDOC_OBJECT, "the body must be an object");
    if (e != ERR_OK)
        return e;
    return a->request->what == ROLLOUTS_START ? read_start(a, body, arena)
                                              : read_command(a, body, arena);
}

/* ---- routes ---- */

static struct request_parser parser_open(struct rest_call *c, struct arena *arena,
                                         const char **detail)
{
    struct rollout_rest_request *k = c->rollout = ARENA_NEW(arena, struct rollout_rest_request);
    c->environment = SPAN("default");
    k->limit = REST_PAGE_DEFAULT;
    k->before = INT64_MAX;
    k->phases = ALL_PHASES;
    k->wave = -1;
    return (struct request_parser){ c, k, detail };
}

enum err rest_parse_rollouts_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct request_parser a = parser_open(c, arena, detail);
    a.request->what = span_is(http->method, "POST") ? ROLLOUTS_START : ROLLOUTS_LIST;
    if (a.request->what == ROLLOUTS_START)
        a.request->start.set = ARENA_NEW(arena, struct change_set);
    return read_query_and_body(http, arena, &a);
}

enum err rest_parse_rollout_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    static const char *const verbs[] = { ":pause", ":resume", ":approve", ":next", ":abort" };
    struct request_parser a = parser_open(c, arena, detail);
    struct rollout_rest_request *k = a.request;
    uint64_t id;
    size_t digits = number_digits(c->part, &id);
    struct span verb = span_from(c->part, digits);
    if (!number_read(span_of(c->part.data, digits), &k->id))
        return http_refuse(detail, ERR_ROLLOUT_NOT_FOUND, "the id of a rollout must be a number");
    k->what = c->route == ROUTE_ROLLOUT_CLIENTS ? ROLLOUTS_CLIENTS : ROLLOUTS_GET;
    for (enum rollout_verb v = 0; v <= ROLLOUT_ABORT; v++)
        if (span_is(verb, verbs[v])) {
            k->what = ROLLOUTS_COMMAND;
            k->verb = v;
        }
    if (verb.len && k->what != ROLLOUTS_COMMAND)
        return http_refuse(
            detail, ERR_NOT_FOUND,
            "the actions of a rollout are :pause, :resume, :approve, :next and :abort");
    if (span_is(http->method, "POST") != (verb.len > 0))
        return http_refuse(detail, ERR_METHOD_NOT_ALLOWED, verb.len ? "POST" : "GET, HEAD");
    return read_query_and_body(http, arena, &a);
}

/* ---- config readers ---- */

enum err rest_parse_client_labels(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct span header;
    if (!http_header_find(http, ROLLOUT_HEADER, &header))
        return ERR_OK;
    *detail = rollout_parse_labels_header(header, arena, &c->labels);
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

const struct rollout_view *rest_get_active_rollouts_for_caller(const struct rest_call *c,
                                                               const struct kv *kv,
                                                               struct arena *arena)
{
    if (!c->world || !c->world->rollouts || c->route == ROUTE_EXPORT)
        return NULL;
    const struct rollout_set *set =
        rollouts_active_at_revision(c->world->rollouts, kv, c->revision, arena);
    if (!set->n && !set->n_overrides)
        return NULL;
    struct rollout_view *v = ARENA_NEW(arena, struct rollout_view);
    *v = rollout_make_client_view(set, kv, c->revision, c->labels);
    v->stable = c->stable;
    return v;
}
