/* The clients that change configs and flags; see changes.h. */
#include "changes.h"
#include "client.h"
#include "node/host/host.h"

/* The first two make large changes, the third reads, and the rest are rivals: they make single
 * writes while a large change is under way. */
enum { BULK_CLIENTS = 2, READER = BULK_CLIENTS, CLIENTS = 7 };
/* Single writes go to these few configs, so that they meet. The later ones are often deleted. */
static const int hot[] = { 0, 5, 7, 60, 125, 140, 200, 203, 290 };

static struct bulk_client {
    struct exchange exchange; /* Must be first, because it is cast to this struct. */
    struct change_request *request;
    int environment;
    void (*then)(struct bulk_client *c, const struct response *r);
} clients[CLIENTS];

static bool is_open, is_running, has_environment;
static int64_t think_us;
static int rival_percent;
static uint64_t replans[NODES_MAX]; /* each node's metric after its last turn */

static void begin(void *context, uint64_t environment);

static void on_response(struct exchange *x)
{
    struct bulk_client *c = (struct bulk_client *)x;
    struct response r = x->response;
    c->then(c, &r);
    if (!x->open && c < clients + BULK_CLIENTS)
        world_call(world_us + world_between(0, think_us), begin, c, world_below(ENVIRONMENTS));
}

static void send(struct bulk_client *c, const char *line, const char *body,
                 void (*then)(struct bulk_client *, const struct response *))
{
    c->then = then;
    exchange_start(&c->exchange,
                   (struct query){ .line = line, .body = body, .timeout_us = plan.timeout_us },
                   on_response);
}

static void on_outcome(struct bulk_client *c, const struct response *r)
{
    struct change_request *q = c->request;
    q->outcome = outcome_of(r);
    bool is_draft = q->kind == CHANGE_PUBLICATION;
    q->revision = jdoc_get_uint(r->json, is_draft ? "published_revision" : "revision", 0);
    q->is_empty = jdoc_get_uint(r->json, "changed", 1) == 0;
    counts[COUNT_REFUSED_CHANGES] += q->outcome == LINEAR_FAIL;
    trace("that was change %d", q->number);
    if (r->status == 400 || r->status == 500)
        violated("%s failed: %.300s", c->exchange.query.line, r->body);
}

/* ---- bodies ---- */

static void write_value(struct buf *out, int slot, int value)
{
    if (slot < CONFIGS)
        buf_format(out, "\"v%d\"", value);
    else if (slot < FIRST_FLAG)
        buf_format(out, "\"${%s}\"", slot_name(value - 1));
    else
        buf_format(out, "{\"percentage\":%d}", value);
}

static const char *list_of_changes(const struct change_request *q)
{
    struct buf out;
    buf_open(&out, &world_heap);
    for (int slot = 0; slot < SLOTS; slot++) {
        if (q->values[slot] == UNTOUCHED)
            continue;
        buf_format(&out, "%s{\"kind\":\"%s\",\"key\":\"%s\",", out.len ? "," : "{\"changes\":[",
                   slot < FIRST_FLAG ? "config" : "flag", slot_name(slot));
        buf_text(&out, q->values[slot] ? "\"value\":" : "\"op\":\"delete\"");
        if (q->values[slot])
            write_value(&out, slot, q->values[slot]);
        buf_text(&out, "}");
    }
    buf_text(&out, world_chance(20) ? "],\"change_log\":\"why\"}" : "]}");
    return arena_take_text(&memory, &out);
}

static const char *file_of(const struct change_request *q)
{
    struct buf out;
    buf_open(&out, &world_heap);
    for (int slot = 0; slot < CONFIGS && q->values[slot] > 0; slot++) {
        buf_format(&out, "%s\"%03d\":", slot ? "," : "{", slot);
        write_value(&out, slot, q->values[slot]);
    }
    buf_text(&out, "}");
    return arena_take_text(&memory, &out);
}

/* Every fifth config keeps its value, so that a change also relies on what it does not write. */
static void choose_values(struct change_request *q, bool has_flags)
{
    int64_t n = world_chance(25) ? world_between(50, 160) : world_between(160, CONFIGS);
    for (int slot = 0; slot < n; slot++)
        q->values[slot] = slot % 5 ? q->number : 1;
    for (int slot = FIRST_FLAG; has_flags && slot < SLOTS; slot++)
        q->values[slot] = q->number % 99 + 1;
}

/* ---- large changes ---- */

static void send_large(struct bulk_client *c, const char *line, const char *body)
{
    int64_t for_us = world_chance(70) ? world_between(20 * MS, 300 * MS) : 5 * MS;
    send(c, line, body, on_outcome);
    if (for_us > 5 * MS)
        c->exchange.to->slow_until_us = world_us + for_us;
    for (struct bulk_client *other = clients + READER; other < clients + CLIENTS; other++)
        if (world_chance(rival_percent))
            world_call(world_us + world_between(0, for_us), begin, other,
                       world_chance(75) ? (uint64_t)c->environment : world_below(ENVIRONMENTS));
}

static void on_proposed(struct bulk_client *c, const struct response *r)
{
    if (!succeeded(r))
        return;
    c->request->outcome = LINEAR_UNKNOWN;
    c->request->point = jdoc_get_uint(r->json, "revision", 0);
    send_large(c, FORMAT("POST /v1/drafts/%d:publish", (int)jdoc_get_uint(r->json, "id", 0)), "{}");
}

static void begin_import(struct bulk_client *c, const char *environment)
{
    struct change_request *q = c->request;
    bool replaces = world_chance(50);
    choose_values(q, false);
    for (int slot = 0; replaces && slot < CONFIGS; slot++)
        q->values[slot] = q->values[slot] > 0 ? q->values[slot] : DELETED;
    send_large(c,
               FORMAT("POST /v1/import?format=json&prefix=app/&environment=%s%s", environment,
                      replaces ? "&replace=true" : ""),
               file_of(q));
}

static void begin_large(struct bulk_client *c)
{
    enum change_kind kind = (enum change_kind)world_below(CHANGE_SINGLE);
    struct change_request *q = c->request = serial_add_request(kind, c->environment);
    const char *environment = environment_names[c->environment];
    if (kind == CHANGE_IMPORT) {
        begin_import(c, environment);
    } else if (kind == CHANGE_TRANSACTION) {
        choose_values(q, world_chance(70));
        send_large(c, FORMAT("POST /v1/txn?environment=%s", environment), list_of_changes(q));
    } else if (kind == CHANGE_PROMOTION) {
        q->prunes = world_chance(50);
        send_large(c, "POST /v1/promote",
                   FORMAT("{\"from\":\"%s\",\"to\":\"%s\",\"configs\":[\"app/\"],\"prune\":%s}",
                          environment_names[!c->environment], environment,
                          q->prunes ? "true" : "false"));
    } else if (kind == CHANGE_ROLLBACK) {
        q->point = world_between(watchers_seen() / 2 + 1, watchers_seen());
        send_large(c, FORMAT("POST /v1/rollback?environment=%s", environment),
                   FORMAT("{\"prefix\":\"app/\",\"revision\":%lld}", (long long)q->point));
    } else {
        choose_values(q, world_chance(50));
        q->outcome = LINEAR_FAIL; /* until it is published */
        send(c, FORMAT("POST /v1/drafts?environment=%s", environment), list_of_changes(q),
             on_proposed);
    }
}

/* ---- the others ---- */

static void begin_switch(struct bulk_client *c, const char *line)
{
    bool on = world_chance(40);
    struct change_request *q = c->request =
        serial_add_request(on ? CHANGE_SWITCH_ON : CHANGE_SWITCH_OFF, c->environment);
    q->slot = FIRST_FLAG + (int)world_below(FLAGS);
    send(c, line,
         FORMAT("{\"changes\":[{\"kind\":\"flag\",\"op\":\"switch_%s\",\"key\":\"%s\"}]}",
                on ? "on" : "off", slot_name(q->slot)),
         on_outcome);
}

/* A plain PUT or DELETE takes another path than a transaction. */
static void begin_single(struct bulk_client *c)
{
    const char *environment = environment_names[c->environment];
    const char *txn = FORMAT("POST /v1/txn?environment=%s", environment);
    if (world_chance(25)) {
        begin_switch(c, txn);
        return;
    }
    struct change_request *q = c->request = serial_add_request(CHANGE_SINGLE, c->environment);
    int config = hot[world_below(sizeof(hot) / sizeof(*hot))];
    bool refers = world_chance(35), deletes = world_chance(55);
    q->slot = refers ? FIRST_REFERENCE + (int)world_below(REFERENCES) : config;
    q->values[q->slot] = deletes ? DELETED : refers ? config + 1 : q->number;
    const char *path = FORMAT("/v1/config/%s?environment=%s", slot_name(q->slot), environment);
    struct buf body;
    buf_open(&body, &world_heap);
    buf_text(&body, "{\"value\":");
    write_value(&body, q->slot, deletes ? 1 : q->values[q->slot]);
    const char *put = FORMAT("%s}", arena_take_text(&memory, &body));
    if (world_chance(30))
        send(c, txn, list_of_changes(q), on_outcome);
    else
        send(c, FORMAT("%s %s", deletes ? "DELETE" : "PUT", path), deletes ? NULL : put,
             on_outcome);
}

static void on_list(struct bulk_client *c, const struct response *r)
{
    if (succeeded(r))
        serial_add_list(c->environment, r->json);
}

static void on_environment(struct bulk_client *c, const struct response *r)
{
    CHECK(c < clients + BULK_CLIENTS);
    has_environment |= succeeded(r);
}

static void begin(void *context, uint64_t environment)
{
    struct bulk_client *c = context;
    if (!is_running || c->exchange.open)
        return;
    c->environment = (int)environment;
    if (!has_environment)
        send(c, "PUT /v1/environments/prod", "{\"parent\":null}", on_environment);
    else if (c < clients + BULK_CLIENTS)
        begin_large(c);
    else if (c == clients + READER)
        send(c,
             FORMAT("GET /v1/config?prefix=app/&page_size=1000&environment=%s&consistency=%s",
                    environment_names[environment], world_chance(70) ? "local" : "linearizable"),
             NULL, on_list);
    else
        begin_single(c);
}

/* ---- a run ---- */

/* The metric starts at 0 with each process. */
static void count_replans(const struct host *h)
{
    uint64_t now = h->node->metrics.large_replans;
    counts[COUNT_REPLANS] += now > replans[h->number] ? now - replans[h->number] : 0;
    replans[h->number] = now;
}

void changes_open(void)
{
    is_open = is_running = true;
    has_environment = false;
    think_us = world_between(SECOND, 3 * SECOND);
    rival_percent = (int)world_between(30, 100);
    client_host = host_add(false, "changes");
    setup.after_turn = count_replans;
    memset(replans, 0, sizeof(replans));
    memset(clients, 0, sizeof(clients));
    arena_open(&memory, &world_heap);
    serial_open();
    for (int i = 0; i < BULK_CLIENTS; i++)
        world_call(world_us + world_between(0, SECOND), begin, &clients[i], 0);
}

void changes_stop(void)
{
    is_running = false;
}

bool changes_idle(void)
{
    for (int i = 0; i < CLIENTS; i++)
        if (clients[i].exchange.open)
            return false;
    return true;
}

void changes_check(void)
{
    if (is_open)
        serial_check();
}

void changes_close(void)
{
    if (!is_open)
        return;
    is_open = false;
    serial_close();
    arena_close(&memory);
}
