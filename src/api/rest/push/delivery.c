/* /v1/subscribe by its query (server-sent events), and /v1/deliveries: who runs what. */
#include "api/rest/rest_int.h"
#include "api/rest/push/push.h"
#include "api/rest/push/runs.h"
#include "api/rest/push/watch.h"
#include "base/check.h"

struct asking {
    const struct http_request *http;
    struct arena *arena;
    struct rest_call *call;
    const char **detail;
    struct push_message *push;
    struct delivery_query *query;
    size_t wants;
};

/* key, prefix, flags, environment, client: what both routes have. False: none of these. */
static bool take_common(struct asking *a, struct span name, struct span value)
{
    static const char *const kinds[DELIVERY_KINDS] = {
        [DELIVERY_KEY] = "key", [DELIVERY_PREFIX] = "prefix", [DELIVERY_FLAGS] = "flags"
    };
    for (int i = 0; i < DELIVERY_KINDS; i++)
        if (span_is(name, kinds[i])) {
            a->push->kind = a->query->kind = (uint8_t)i;
            a->push->text = a->query->text = value;
            a->wants++;
            return true;
        }
    if (span_is(name, "environment")) {
        a->push->environment = a->query->environment = value;
        a->push->has_environment = true;
        return true;
    }
    if (!span_is(name, "client"))
        return false;
    a->push->client = a->query->client = value;
    a->query->has_client = true;
    return true;
}

static enum err check_common(struct asking *a)
{
    struct span header;
    if (a->wants && a->push->kind == DELIVERY_FLAGS && !a->push->has_environment &&
        http_header_find(a->http, "x-confman-environment", &header) && header.len)
        take_common(a, SPAN("environment"), arena_copy(a->arena, header));
    if (!environment_name_is_valid(a->push->environment))
        return http_refuse(a->detail, ERR_BAD_REQUEST, ENVIRONMENT_RULE);
    if (a->wants > 1)
        return http_refuse(a->detail, ERR_BAD_REQUEST, "give one of key, prefix and flags");
    if (a->push->text.len > CONFIG_KEY_MAX)
        return http_refuse(a->detail, ERR_BAD_REQUEST, "a key is not longer than 256 bytes");
    if (a->wants && a->push->kind == DELIVERY_KEY && !a->push->text.len)
        return http_refuse(a->detail, ERR_BAD_REQUEST, "the key is empty");
    return a->push->client.len <= DELIVERY_NAME_MAX
               ? ERR_OK
               : http_refuse(a->detail, ERR_BAD_REQUEST, "client has at most 128 bytes");
}

static enum err take_query(struct asking *a,
                           enum err (*take)(void *context, struct span name, struct span value))
{
    *a->detail = "a percent escape in the query is not valid";
    return http_query_each(a->http->query, a->arena, take, a);
}

/* ---- /v1/subscribe ---- */

static enum err take_bool(struct asking *a, struct span value, bool *out, const char *error)
{
    return query_parse_bool(value, out) == ERR_OK ? ERR_OK
                                                  : http_refuse(a->detail, ERR_BAD_REQUEST, error);
}

static enum err take_subscribe(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct push_message *m = a->push;
    if (take_common(a, name, value))
        return ERR_OK;
    if (span_is(name, "own"))
        return take_bool(a, value, &m->own, "own must be true or false");
    if (span_is(name, "secrets"))
        return take_bool(a, value, &m->secrets, "secrets must be true or false");
    if (span_is(name, "resolve"))
        return take_bool(a, value, &m->resolve, "resolve must be true or false");
    if (span_is(name, "runs")) {
        m->has_runs = number_read(value, &m->runs) && m->runs >= 0 && m->runs < INT64_MAX;
        return m->has_runs
                   ? ERR_OK
                   : http_refuse(a->detail, ERR_BAD_REQUEST, "runs must be an integer, 0 or more");
    }
    if (span_is(name, "revision")) {
        m->has_revision = true;
        return watch_parse_resume_token(value, &m->region, &m->revision)
                   ? ERR_OK
                   : http_refuse(a->detail, ERR_BAD_REQUEST,
                                 "revision must be a whole number, 0 or more");
    }
    if (span_is(name, "instance") && value.len <= DELIVERY_NAME_MAX) {
        m->instance = value;
        return ERR_OK;
    }
    if (span_is(name, "service") || span_is(name, "ns")) {
        *(span_is(name, "ns") ? &m->ns : &m->service) = value;
        return ERR_OK;
    }
    if (span_is(name, "digest")) {
        m->digest = value;
        return ERR_OK;
    }
    if (span_is(name, "topic"))
        return push_topic(value, m) ? ERR_OK
                                    : http_refuse(a->detail, ERR_BAD_REQUEST, "topic " PUSH_TOPICS);
    return http_refuse(a->detail, ERR_BAD_REQUEST,
                       "unknown query parameter; known are: topic key prefix flags environment own "
                       "revision client instance service ns secrets resolve runs digest");
}

static enum err subscribe_call(struct asking *a)
{
    struct span seen;
    a->call->form = REST_SSE;
    a->call->push = a->push;
    a->push->acks_applied = http_header_lists(a->http, "x-confman-acks", "applied");
    a->call->request.type = REQUEST_STATUS; /* what is subscribed to is asked for each */
    enum err e = take_query(a, take_subscribe);
    if (e == ERR_OK)
        e = check_common(a);
    if (e == ERR_OK)
        e = rest_parse_client_labels(a->http, a->arena, a->call, a->detail);
    if (e != ERR_OK)
        return e;
    /* An EventSource sends this header by itself. Views and compiled flags start over anyway. */
    if (!a->push->resolve && a->push->topic != PUSH_OF_FLAGS &&
        http_header_find(a->http, "last-event-id", &seen)) {
        a->push->has_revision = true;
        if (!watch_parse_resume_token(seen, &a->push->region, &a->push->revision))
            return http_refuse(a->detail, ERR_BAD_REQUEST, "last-event-id must be a revision");
    }
    bool asks = a->wants || a->push->secrets || a->push->resolve || a->push->has_runs ||
                a->push->digest.len || a->push->topic != PUSH_OF_CONFIGS;
    a->push->ask = asks ? PUSH_SUBSCRIBE : PUSH_PING;
    const char *why = asks ? push_wants(a->push, a->wants) : NULL;
    return why ? http_refuse(a->detail, ERR_BAD_REQUEST, why) : ERR_OK;
}

/* ---- /v1/subscribe/{stream}: what its client says ---- */

static enum err say_call(struct asking *a)
{
    struct rest_call *c = a->call;
    c->push = a->push;
    c->request.type = REQUEST_STATUS; /* whose stream it is the node knows */
    c->key = c->part;
    if (!http_body_is_json(a->http))
        return ERR_MEDIA_TYPE;
    if (a->http->body.len > PUSH_SAY_MAX)
        return ERR_BODY_TOO_LARGE;
    return push_parse_message(a->http->body, a->arena, a->push, a->detail);
}

/* ---- /v1/deliveries ---- */

/* A page token names the last client of a page and its instance. If the client has a user, this
 * mark and the user's rank come first. The mark is not a valid length of a name. */
enum { TOKEN_HAS_USER = DELIVERY_NAME_MAX + 1 };

static bool read_token(struct asking *a, struct span token)
{
    struct buf b;
    struct span client, instance;
    uint64_t n = 0;
    buf_open(&b, a->arena->alloc);
    bool ok = token.len < 1000 && base64_decode(token, true, &b);
    struct span s = buf_all(&b);
    ok = ok && span_varint(&s, &n);
    if (ok && n == TOKEN_HAS_USER)
        ok = span_varint(&s, &a->query->after_user) && span_varint(&s, &n);
    ok = ok && n <= DELIVERY_NAME_MAX && span_take(&s, (size_t)n, &client) &&
         s.len <= DELIVERY_NAME_MAX;
    if (ok) {
        instance = s;
        a->query->has_after = true;
        a->query->after_client = arena_copy(a->arena, client);
        a->query->after_instance = arena_copy(a->arena, instance);
    }
    buf_close(&b);
    return ok;
}

static struct span make_token(const struct delivery_entry *last, struct arena *arena)
{
    struct buf b, text;
    buf_open(&b, arena->alloc);
    buf_open(&text, arena->alloc);
    if (last->user.len) {
        buf_varint(&b, TOKEN_HAS_USER);
        buf_varint(&b, delivery_user_rank(last->user));
    }
    buf_sized(&b, last->client);
    buf_span(&b, last->instance);
    base64_encode(buf_all(&b), true, &text);
    buf_close(&b);
    return arena_take(arena, &text);
}

static enum err take_deliveries(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct delivery_query *q = a->query;
    int64_t number;
    if (take_common(a, name, value))
        return ERR_OK;
    if (span_is(name, "limit")) {
        bool good = number_read(value, &number) && number >= 1 && number <= DELIVERY_PAGE_MAX;
        q->limit = good ? (uint32_t)number : 1;
        return good ? ERR_OK
                    : http_refuse(a->detail, ERR_BAD_REQUEST,
                                  "limit must be a number from 1 to 1000");
    }
    if (span_is(name, "page_token"))
        return read_token(a, value) ? ERR_OK
                                    : http_refuse(a->detail, ERR_BAD_REQUEST,
                                                  "page_token is not one that was given");
    if (!span_is(name, "state"))
        return http_refuse(
            a->detail, ERR_BAD_REQUEST,
            "unknown query parameter; known are: key prefix flags environment client "
            "state limit page_token");
    for (int i = 0; i < DELIVERY_STATES; i++)
        if (span_is(value, delivery_state_name((unsigned)i))) {
            q->has_state = true;
            q->state = (uint8_t)i;
            return ERR_OK;
        }
    return http_refuse(a->detail, ERR_BAD_REQUEST,
                       "state must be running, behind, needs_restart, failed, silent or gone");
}

/* Who may read all that is asked about may know who runs it. */
static enum err deliveries_call(struct asking *a)
{
    struct delivery_query *q = a->query;
    struct kv_range *range = &a->call->request.range;
    q->limit = REST_PAGE_DEFAULT;
    a->call->deliveries = q;
    a->call->request.type = REQUEST_RANGE;
    enum err e = take_query(a, take_deliveries);
    if (e == ERR_OK)
        e = check_common(a);
    if (e != ERR_OK)
        return e;
    q->has_text = a->wants > 0;
    q->has_environment = q->has_text || a->push->has_environment;
    q->environment = a->push->environment;
    struct push_range whole = deliveries_get_key_range(q, a->arena);
    range->key = whole.key;
    range->range_end = whole.end;
    return ERR_OK;
}

struct push_range deliveries_get_key_range(const struct delivery_query *q, struct arena *arena)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct delivery_scope s = { .kind = (enum delivery_kind)q->kind,
                                .environment = q->environment,
                                .text = q->text,
                                .levels = { q->environment },
                                .n_levels = 1 };
    if (!q->has_text)
        return (struct push_range){ SPAN("confman/"), SPAN("confman0") };
    push_list_key_ranges(&s, arena, ranges);
    return ranges[0];
}

void push_build_deliveries_query(const struct push_message *m, struct delivery_query *out)
{
    *out = (struct delivery_query){ .summary = true,
                                    .limit = 1,
                                    .has_text = m->has_text,
                                    .has_environment = m->has_text,
                                    .has_client = m->client.len > 0,
                                    .kind = m->kind,
                                    .environment = m->environment,
                                    .text = m->text,
                                    .client = m->client };
}

static struct asking asking_of(const struct http_request *http, struct arena *arena,
                               struct rest_call *c, const char **detail)
{
    struct asking a = { .http = http, .arena = arena, .call = c, .detail = detail };
    a.push = ARENA_NEW(arena, struct push_message);
    a.query = ARENA_NEW(arena, struct delivery_query);
    a.push->environment = SPAN("default");
    return a;
}

enum err rest_parse_subscribe_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    struct asking a = asking_of(http, arena, c, detail);
    return subscribe_call(&a);
}

enum err rest_parse_say_request(const struct http_request *http, struct arena *arena,
                                struct rest_call *c, const char **detail)
{
    struct asking a = asking_of(http, arena, c, detail);
    return say_call(&a);
}

enum err rest_parse_deliveries_request(const struct http_request *http, struct arena *arena,
                                       struct rest_call *c, const char **detail)
{
    struct asking a = asking_of(http, arena, c, detail);
    return deliveries_call(&a);
}

/* ---- the answer ---- */

static void item_of(struct jsonw *w, const struct delivery_entry *e, const struct delivery_item *i,
                    struct runs *runs)
{
    static const char *const kinds[DELIVERY_KINDS] = {
        [DELIVERY_KEY] = "key", [DELIVERY_PREFIX] = "prefix", [DELIVERY_FLAGS] = "flags"
    };
    jsonw_object(w);
    jsonw_put_text(w, "environment", i->environment);
    jsonw_put_text(w, kinds[i->kind], i->text);
    jsonw_put_bool_if_set(w, "own", i->own);
    jsonw_put_string(w, "state", delivery_state_name(i->state));
    jsonw_put_number(w, "wanted_revision", i->due);
    jsonw_put_bool_if_set(w, "old_secret", i->old_secret);
    if (i->revision_ms) {
        jsonw_put_number(w, "revision", i->revision);
        jsonw_put_time(w, "revision_since", i->revision_ms);
    }
    if (i->error.len) {
        jsonw_put_number(w, i->restart ? "restart_revision" : "failed_revision", i->failed);
        jsonw_put_text(w, i->restart ? "restart" : "error", i->error);
    }
    runs_write(runs, w, e, i);
    jsonw_object_end(w);
}

static void entry_write(struct jsonw *w, const struct delivery_entry *e, struct runs *runs)
{
    jsonw_object(w);
    jsonw_put_text(w, "client", e->client);
    jsonw_put_text(w, "instance", e->instance);
    jsonw_put_text_if_set(w, "user", e->user);
    if (e->labels.len)
        jsonw_put_raw(w, "labels", e->labels);
    rest_write_id_field(w, "member", e->member);
    jsonw_put_bool(w, "connected", e->connected);
    jsonw_put_time(w, e->connected ? "connected_at" : "gone_at", e->since_ms);
    jsonw_put_array(w, "subscriptions");
    for (size_t i = 0; i < e->n; i++)
        item_of(w, e, &e->items[i], runs);
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void members_write(struct jsonw *w, const struct rest_delivery_member *members, size_t n)
{
    bool all = true;
    jsonw_put_array(w, "members");
    for (size_t i = 0; i < n; i++) {
        jsonw_object(w);
        rest_write_id_field(w, "id", members[i].id);
        jsonw_put_text(w, "name", members[i].name);
        jsonw_put_bool(w, "answered", members[i].answered);
        jsonw_object_end(w);
        all = all && members[i].answered;
    }
    jsonw_array_end(w);
    jsonw_put_bool(w, "complete", all);
}

static void counts_write(struct jsonw *w, const struct delivery_page *page)
{
    jsonw_put_object(w, "counts");
    for (unsigned i = 0; i < DELIVERY_STATES; i++)
        if (i != DELIVERY_GONE)
            jsonw_put_number(w, delivery_state_name(i), page->counts[i]);
    jsonw_object_end(w);
}

void push_encode_deliveries(const struct delivery_page *page,
                            const struct rest_delivery_member *members, size_t n, int64_t revision,
                            struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    buf_format(out, "\"revision\":%lld,", (long long)revision);
    counts_write(&w, page);
    members_write(&w, members, n);
    buf_u8(out, '}');
}

void rest_respond_deliveries(const struct rest_call *call, const struct delivery_page *page,
                             const struct rest_delivery_member *members, size_t n,
                             const struct kv *kv, const struct rollout_index *rollouts,
                             struct arena *arena, struct http_answer *out)
{
    struct runs runs = { .kv = kv,
                         .rollouts = rollouts,
                         .caller = call->world,
                         .query = call->deliveries,
                         .arena = arena };
    struct jsonw *w = http_begin_json_response(arena);
    runs_open(&runs);
    jsonw_put_array(w, "clients");
    for (size_t i = 0; i < page->n; i++)
        entry_write(w, &page->entries[i], &runs);
    jsonw_array_end(w);
    runs_close(&runs);
    counts_write(w, page);
    members_write(w, members, n);
    jsonw_put_number(w, "revision", kv_revision(kv));
    jsonw_put_bool_if_set(w, "filtered", page->filtered);
    if (page->more && page->n)
        jsonw_put_text(w, "next_page_token", make_token(&page->entries[page->n - 1], arena));
    http_finish_json_response(w, 200, arena, out);
}
