/* Parses the requests and writes the responses of Consul's session endpoints.
 *
 * A session depends on its node's serfHealth unless it has NodeChecks or an empty Checks. Unlike in
 * Consul, an empty Checks or NodeChecks does not cancel the other list, LockDelay is not limited to
 * 60 s, and a session may name serfHealth on an external node that lacks this check. A session that
 * was created without authentication has no owner, so anyone with permission on sessions can renew
 * or destroy it. */
#include "api/consul/decode.h"
#include "wire/json/json.h"

enum { NS_PER_MS = 1000000, SMALL_DELAY = 1000 };

struct given_session {
    struct span name, node, behavior, ttl;
    int64_t delay_ms;
    struct texts checks, node_checks;
    const struct jdoc *service_checks;
};

/* Reads LockDelay. A string is a duration. A number below 1000 means seconds, and any larger number
 * nanoseconds. */
static bool read_lock_delay(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    int64_t ns = 0;
    if (v->type == JDOC_STRING && v->text.len && !consul_parse_duration(v->text, &ns))
        return consul_reject_request(
            r, 400, "Request decode failed: time: invalid duration \"%.*s\"", SPAN_ARG(v->text));
    if (v->type != JDOC_STRING && !consul_decode_int(r, v, "LockDelay", &ns))
        return false;
    ns = ns < 0 ? 0 : ns;
    if (v->type != JDOC_STRING && ns < SMALL_DELAY)
        ns *= (int64_t)1000 * NS_PER_MS;
    ((struct given_session *)into)->delay_ms = ns / NS_PER_MS + (ns % NS_PER_MS > 0);
    return true;
}

static const struct member session_members[] = {
    { "Name", SHAPE_TEXT, offsetof(struct given_session, name), NULL },
    { "Node", SHAPE_TEXT, offsetof(struct given_session, node), NULL },
    { "Behavior", SHAPE_TEXT, offsetof(struct given_session, behavior), NULL },
    { "TTL", SHAPE_TEXT, offsetof(struct given_session, ttl), NULL },
    { "LockDelay", SHAPE_CUSTOM, 0, read_lock_delay },
    { "Checks", SHAPE_TEXTS, offsetof(struct given_session, checks), NULL },
    { "NodeChecks", SHAPE_TEXTS, offsetof(struct given_session, node_checks), NULL },
    { "ServiceChecks", SHAPE_ARRAY, offsetof(struct given_session, service_checks), NULL },
    { "ID", SHAPE_IGNORED, 0, NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

static const struct member service_check_members[] = {
    { "ID", SHAPE_TEXT, 0, NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

/* Reads a list of the form [{"ID": "check"}]. */
static bool read_service_checks(struct consul_request_parser *r, const struct jdoc *v,
                                struct consul_session *s)
{
    struct span *list = v && v->n ? ARENA_ARRAY(r->arena, struct span, v->n) : NULL;
    for (uint32_t i = 0; v && i < v->n; i++) {
        list[i] = SPAN_NONE;
        if (!consul_decode_object(r, &v->items[i], "ServiceChecks", service_check_members,
                                  &list[i]))
            return false;
        if (!list[i].len)
            return consul_reject_request(r, 400,
                                         "Request decode failed: ServiceChecks: an ID is missing");
    }
    s->service_checks = list;
    s->n_service_checks = v ? v->n : 0;
    return true;
}

static bool check_ttl(struct consul_request_parser *r, struct span ttl)
{
    int64_t ns;
    if (!ttl.len)
        return true;
    if (!consul_parse_duration(ttl, &ns))
        return consul_reject_request(r, 500,
                                     "Session TTL '%.*s' invalid: time: invalid duration \"%.*s\"",
                                     SPAN_ARG(ttl), SPAN_ARG(ttl));
    if (ns == 0)
        return true;
    return (ns / NS_PER_MS >= CONSUL_TTL_MIN_MS && ns / NS_PER_MS <= CONSUL_TTL_MAX_MS) ||
           consul_reject_request(
               r, 500, "Invalid Session TTL '%lld', must be between [10s=24h0m0s]", (long long)ns);
}

/* True if Checks or NodeChecks is null, as Ansible sends it. In Consul, null removes the default
 * check "serfHealth", just as an empty list does. */
static bool has_null_checks(const struct jdoc *doc)
{
    for (uint32_t i = 0; doc && i < doc->n; i++) {
        const struct jdoc *v = &doc->items[i];
        if (v->type == JDOC_NULL && (consul_field_name_matches(v->name, "Checks") ||
                                     consul_field_name_matches(v->name, "NodeChecks")))
            return true;
    }
    return false;
}

/* Returns the checks of `first`, followed by those of `second` that it lacks. */
static struct texts join_checks(struct texts first, struct texts second, struct arena *arena)
{
    struct span *list = ARENA_ARRAY(arena, struct span, first.n + second.n + 1);
    size_t n = 0;
    for (size_t i = 0; i < first.n + second.n && n <= COORDINATE_CHECKS_MAX; i++) {
        struct span id = i < first.n ? first.items[i] : second.items[i - first.n];
        if (!span_list_contains(list, n, id))
            list[n++] = id;
    }
    return (struct texts){ list, n, true };
}

/* Returns the checks that a session depends on, apart from its ServiceChecks. */
static struct texts choose_checks(const struct given_session *g, const struct jdoc *doc,
                                  size_t n_service_checks, struct arena *arena)
{
    static const struct span host = { (const uint8_t *)CONSUL_HOST_CHECK,
                                      sizeof(CONSUL_HOST_CHECK) - 1 };
    /* Clients send the default in Checks, so Consul lets NodeChecks replace it. */
    if (g->node_checks.given && g->checks.n == 1 && span_equal(g->checks.items[0], host))
        return g->node_checks;
    if (g->node_checks.given)
        return join_checks(g->node_checks, g->checks, arena);
    /* As in Consul, a session gets the default check "serfHealth" in addition to the IDs in Checks.
     * It is not added if Checks is an empty list, or if the session already has the maximum number
     * of checks. */
    bool adds = g->checks.n && g->checks.n + n_service_checks < COORDINATE_CHECKS_MAX &&
                !span_list_contains(g->checks.items, g->checks.n, host);
    if ((g->checks.given && !adds) || has_null_checks(doc))
        return g->checks;
    return join_checks((struct texts){ &host, 1, true }, g->checks, arena);
}

bool consul_parse_session(struct consul_request_parser *r)
{
    const struct jdoc *doc = NULL;
    struct given_session g = { .delay_ms = CONSUL_LOCK_DELAY_MS };
    if (http_trim(r->http->body).len &&
        (!consul_parse_json_body(r, &doc) ||
         !consul_decode_object(r, doc, "session", session_members, &g)))
        return false;
    bool deletes = span_is(g.behavior, "delete");
    if (g.behavior.len && !deletes && !span_is(g.behavior, "release"))
        return consul_reject_request(r, 500, "Invalid Behavior setting '%.*s'",
                                     SPAN_ARG(g.behavior));
    if (!check_ttl(r, g.ttl))
        return false;
    size_t n_service_checks = g.service_checks ? g.service_checks->n : 0;
    struct texts checks = choose_checks(&g, doc, n_service_checks, r->arena);
    if (checks.n + n_service_checks > COORDINATE_CHECKS_MAX)
        return consul_reject_request(r, 400, "a session names at most %d checks",
                                     COORDINATE_CHECKS_MAX);
    r->call->session = (struct consul_session){ .name = g.name,
                                                .deletes = deletes,
                                                .lock_delay_ms = g.delay_ms,
                                                .ttl = g.ttl,
                                                .node_checks = checks.items,
                                                .n_node_checks = checks.n };
    r->call->node = g.node;
    return read_service_checks(r, g.service_checks, &r->call->session);
}

struct span consul_lowercase_session_id(struct span id, struct arena *arena)
{
    if (!consul_is_uuid(id))
        return id;
    uint8_t *lower = ARENA_ARRAY(arena, uint8_t, id.len);
    for (size_t i = 0; i < id.len; i++)
        lower[i] = http_lower(id.data[i]);
    return span_of(lower, id.len);
}

bool consul_parse_session_id(struct consul_request_parser *r)
{
    r->call->name = consul_lowercase_session_id(r->call->name, r->arena);
    if (!r->call->name.len)
        return consul_reject_request(r, 400, "Missing session");
    return consul_is_uuid(r->call->name) ||
           consul_reject_request(r, 500,
                                 "failed session lookup: index error: UUID must be 36 characters");
}

bool consul_parse_session_node(struct consul_request_parser *r)
{
    return r->call->name.len > 0 || consul_reject_request(r, 400, "Missing node name");
}

/* ---- responses ---- */

static void write_session(struct jsonw *w, const struct consul_session *s, struct span node)
{
    jsonw_object(w);
    jsonw_put_text(w, "ID", s->id);
    jsonw_put_text(w, "Name", s->name);
    jsonw_put_text(w, "Node", node);
    jsonw_put_number(w, "LockDelay", s->lock_delay_ms * NS_PER_MS);
    jsonw_put_text(w, "Behavior", s->deletes ? SPAN("delete") : SPAN("release"));
    jsonw_put_text(w, "TTL", s->ttl);
    jsonw_put_texts(w, "NodeChecks", s->node_checks, s->n_node_checks);
    jsonw_name(w, "ServiceChecks");
    if (s->n_service_checks)
        jsonw_array(w);
    else
        jsonw_raw(w, SPAN("null")); /* Write null as Consul does, because clients test for it. */
    for (size_t i = 0; i < s->n_service_checks; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "ID", s->service_checks[i]);
        jsonw_put_text(w, "Namespace", SPAN_NONE);
        jsonw_object_end(w);
    }
    if (s->n_service_checks)
        jsonw_array_end(w);
    jsonw_put_number(w, "CreateIndex", s->created);
    jsonw_put_number(w, "ModifyIndex", s->modified);
    jsonw_object_end(w);
}

void consul_build_sessions_response(const struct consul_session *sessions, const struct span *nodes,
                                    size_t n, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (size_t i = 0; i < n; i++)
        write_session(&w, &sessions[i], nodes[i]);
    jsonw_array_end(&w);
    consul_build_json_response(arena_take(arena, &b), out);
}
