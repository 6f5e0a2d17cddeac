/* Adds up the outcomes that rollouts watch, and reports the sums. No context leaves the process.
 *
 * Callers count, and the client's thread reports. The client's lock guards the whole reporter. */
#include <math.h>
#include <stdlib.h>
#include "libconfman/confman_int.h"

enum { BUCKETS = 64, EARLY_MAX = 1000, WATCHED_MAX = 4096, INTERVAL_MS = 5000 };
static const char *const group_names[] = { "new", "control" };

/* One metric of one watch. */
struct watched {
    struct span watch, metric, kind;
    double limit;
    const struct flag *groups; /* NULL if the rollout compares hosts */
    struct cell {
        double count, sum, squares;
    } cells[2][BUCKETS];
};

struct outcome {
    struct span metric;
    struct span context; /* JSON; empty if there is none */
    double value;
};

struct reporter {
    struct alloc alloc;
    struct arena fixed, arena; /* `arena` has what the last response said */
    const struct rule *key_rule;
    void *scratch;
    VEC(struct outcome) early; /* from before the first response */
    bool answered, closing;
    struct span answer;
    const struct fval *metrics;
    VEC(struct watched) watched;
    struct confman_error refusal; /* of the last report */
    struct buf counts;            /* for the next report, each after a comma */
    struct buf unanswered;        /* the report that is repeated until a server answers it */
    struct rpc *call;
    uint64_t process[2];
    int64_t sequence, interval_ms, due_ms;
};

static struct span get_text(const struct fval *object, const char *name)
{
    const struct fval_member *m = fval_find_member(object, span_text(name));
    return m ? fval_span(&m->value) : SPAN_NONE;
}

/* Returns an empty value if the member is missing, or has another type. */
static const struct fval *get_typed(const struct fval *object, const char *name, enum fval_type t)
{
    static const struct fval none;
    const struct fval_member *m = fval_find_member(object, span_text(name));
    return m && m->value.type == t ? &m->value : &none;
}

/* ---- counting ---- */

/* Returns the user's cell, or NULL with *has_key set if the user is in neither group. */
static struct cell *find_cell(struct reporter *r, struct watched *w, const struct fval *context,
                              bool *has_key)
{
    struct fval key;
    struct flag_result result;
    *has_key = rule_run(r->key_rule, context, r->scratch, &key) && fval_span(&key).len;
    if (!*has_key)
        return NULL;
    uint32_t bucket = flag_murmur3(fval_span(&key), 0) % BUCKETS;
    struct flag_context c = {
        .values = context, .now_ms = loop_wall_now_ms(), .alloc = &r->alloc, .scratch = r->scratch
    };
    flag_evaluate(w->groups, &c, &result);
    for (int group = 0; group < 2; group++)
        if (span_is(result.variant, group_names[group]))
            return &w->cells[group][bucket];
    return NULL;
}

/* A rollout keeps the definition with which it began, so that comes before the project's. */
static struct span find_kind(const struct reporter *r, struct span metric)
{
    for (size_t i = 0; i < r->watched.n; i++)
        if (span_equal(r->watched.items[i].metric, metric))
            return r->watched.items[i].kind;
    for (uint32_t i = 0; r->metrics && i < r->metrics->n; i++)
        if (span_equal(get_text(&r->metrics->items[i], "name"), metric))
            return get_text(&r->metrics->items[i], "kind");
    return SPAN_NONE;
}

/* Returns what is wrong with the outcome, or NULL. `context` may be NULL. */
static const char *count(struct reporter *r, struct span metric, const struct fval *context,
                         double value)
{
    struct span kind = find_kind(r, metric);
    bool has_key = true;
    if (!kind.len)
        return "it does not exist in the project; create it with `confman project metric set`";
    if (span_is(kind, "rate") && value != 0 && value != 1)
        return "it is a rate, so the value must be 0 or 1";
    for (size_t i = 0; i < r->watched.n; i++) {
        struct watched *w = &r->watched.items[i];
        if (!span_equal(w->metric, metric) || (w->groups && !context))
            continue;
        struct cell *cell = w->groups ? find_cell(r, w, context, &has_key) : &w->cells[0][0];
        double amount = span_is(w->kind, "share") ? value > w->limit : value;
        if (cell)
            *cell = (struct cell){ cell->count + 1, cell->sum + amount,
                                   cell->squares + amount * amount };
    }
    return has_key ? NULL : "a flag's rollout watches it, so the context needs a targetingKey";
}

/* Returns why the outcome is not kept, or NULL. */
static const char *keep(struct reporter *r, struct span metric, const struct fval *context,
                        double value)
{
    struct buf json;
    if (r->early.n == EARLY_MAX)
        return "only 1,000 outcomes are kept until a server has answered";
    buf_open(&json, &r->alloc);
    if (context)
        fval_write(context, &json);
    struct outcome o = { arena_copy(&r->fixed, metric), arena_take(&r->fixed, &json), value };
    VEC_PUSH(&r->early, &r->alloc, o);
    return NULL;
}

static struct reporter *reporter_open(void)
{
    char why[FLAG_WHY_MAX];
    struct reporter *r = calloc(1, sizeof(*r));
    CHECK(r != NULL);
    alloc_heap(&r->alloc);
    arena_open(&r->fixed, &r->alloc);
    arena_open(&r->arena, &r->alloc);
    buf_open(&r->counts, &r->alloc);
    buf_open(&r->unanswered, &r->alloc);
    r->scratch = arena_alloc(&r->fixed, FLAG_SCRATCH_BYTES);
    r->process[0] = loop_random();
    r->process[1] = loop_random();
    r->interval_ms = INTERVAL_MS;
    /* The key is read as a flag's rule reads it. */
    struct fval *rule = arena_alloc(&r->fixed, sizeof(*rule));
    enum err err = fval_read(SPAN("{\"cat\":[{\"var\":\"targetingKey\"}]}"), &r->fixed, rule, why);
    CHECK(err == ERR_OK && rule_compile(rule, NULL, &r->fixed, &r->key_rule, why) == ERR_OK);
    return r;
}

struct tracking {
    struct confman_copy *copy;
    struct span metric;
    const struct confman_attribute *attributes;
    size_t count;
    double value;
    const char *problem;
};

static void do_track(void *context)
{
    struct tracking *t = context;
    struct fval_member members[ATTRIBUTES_MAX];
    struct fval values = { .type = FVAL_OBJECT, .n = (uint32_t)t->count, .members = members };
    struct arena arena;
    if (!t->copy->reporter) {
        t->copy->reporter = reporter_open();
        loop_wake(t->copy->client->loop);
    }
    struct reporter *r = t->copy->reporter;
    arena_open(&arena, &r->alloc);
    for (size_t i = 0; i < t->count; i++)
        if (!attribute_read(&t->attributes[i], &arena, &members[i]))
            t->problem = "an attribute of the context is not valid";
    if (!t->problem && !r->answered)
        t->problem = keep(r, t->metric, t->attributes ? &values : NULL, t->value);
    else if (!t->problem)
        t->problem = count(r, t->metric, t->attributes ? &values : NULL, t->value);
    arena_close(&arena);
}

/* getpid costs more than an evaluation, so a thread asks only when the coarse clock has moved. */
static bool is_own_process(const struct confman *c)
{
    static _Thread_local uint32_t checked_ms;
    uint32_t now_ms = monitor_clock_ms();
    if (now_ms != checked_ms && c->process != monitor_process())
        return false;
    checked_ms = now_ms;
    return true;
}

enum confman_code confman_track(struct confman_copy *copy, const char *metric,
                                const struct confman_attribute *attributes, size_t count,
                                double value, struct confman_error *error)
{
    struct check_catch bug;
    struct confman_error own, *e = error ? error : &own;
    if (!copy || !metric || count > (attributes ? ATTRIBUTES_MAX : 0) ||
        !is_own_process(copy->client))
        return error_set(e, CONFMAN_MISUSE, "NULL, over 64 attributes, or a call after fork()");
    struct tracking t = { copy, span_text(metric), attributes, count, value, NULL };
    *e = (struct confman_error){ .code = CONFMAN_OK };
    monitor_enter(copy->client->monitor);
    if (!(fabs(value) <= 1e15))
        t.problem = "the value must be a finite number from -1e15 to 1e15";
    else if (copy->reporter && copy->reporter->refusal.code != CONFMAN_OK)
        *e = copy->reporter->refusal;
    else if (copy->client->broken || check_caught(do_track, &t, &bug))
        error_set(e, CONFMAN_BUG, "a bug of libconfman, or no memory");
    monitor_leave(copy->client->monitor);
    if (t.problem)
        error_set(e, CONFMAN_INVALID, "cannot track metric %.100s: %s", metric, t.problem);
    return e->code;
}

/* ---- reporting ---- */

static void drain_group(struct watched *w, int group, struct buf *out)
{
    bool is_empty = true;
    for (int bucket = 0; bucket < BUCKETS; bucket++) {
        struct cell *cell = &w->cells[group][bucket];
        if (cell->count == 0)
            continue;
        if (is_empty) {
            buf_text(out, ",{\"watch\":");
            jdoc_write_text(w->watch, out);
            buf_text(out, ",\"metric\":");
            jdoc_write_text(w->metric, out);
            if (w->groups)
                buf_format(out, ",\"group\":\"%s\"", group_names[group]);
        }
        buf_format(out, "%s[%d,%lld,", is_empty ? ",\"cells\":[" : ",", bucket,
                   (long long)cell->count);
        fval_write(&(struct fval){ .type = FVAL_NUMBER, .number = cell->sum }, out);
        buf_u8(out, ',');
        fval_write(&(struct fval){ .type = FVAL_NUMBER, .number = cell->squares }, out);
        buf_u8(out, ']');
        *cell = (struct cell){ 0 };
        is_empty = false;
    }
    buf_text(out, is_empty ? "" : "]}");
}

/* Moves the cells' sums to `counts`. */
static void drain(struct reporter *r)
{
    for (size_t i = 0; i < 2 * r->watched.n; i++)
        drain_group(&r->watched.items[i / 2], (int)(i % 2), &r->counts);
}

static void add_watch(struct reporter *r, const struct fval *watch)
{
    char why[FLAG_WHY_MAX];
    const struct fval *metrics = get_typed(watch, "metrics", FVAL_LIST);
    const struct fval_member *flag = fval_find_member(watch, SPAN("definition"));
    struct watched w = { .watch = get_text(watch, "watch") };
    if (flag && flag_compile(w.watch, flag->raw, NULL, &r->arena, &w.groups, why) != ERR_OK)
        return;
    for (uint32_t i = 0; i < metrics->n && r->watched.n < WATCHED_MAX; i++) {
        w.metric = get_text(&metrics->items[i], "name");
        w.kind = get_text(&metrics->items[i], "kind");
        w.limit = get_typed(&metrics->items[i], "limit", FVAL_NUMBER)->number;
        VEC_PUSH(&r->watched, &r->alloc, w);
    }
}

static void read_answer(struct reporter *r, struct span body)
{
    char why[FLAG_WHY_MAX];
    struct fval root;
    if (r->metrics && span_equal(body, r->answer))
        return;
    drain(r);
    r->watched.n = 0;
    r->metrics = NULL;
    arena_reset(&r->arena);
    r->answer = arena_copy(&r->arena, body);
    if (fval_read(r->answer, &r->arena, &root, why) != ERR_OK) {
        error_set(&r->refusal, CONFMAN_PROTOCOL, "the response to the outcomes is malformed");
        return;
    }
    r->metrics = get_typed(&root, "metrics", FVAL_LIST);
    const struct fval *watches = get_typed(&root, "watches", FVAL_LIST);
    for (uint32_t i = 0; i < watches->n; i++)
        add_watch(r, &watches->items[i]);
    r->interval_ms = (int64_t)fmin(fmax(get_typed(&root, "interval_ms", FVAL_NUMBER)->number, 10),
                                   RECONNECT_MAX_MS);
}

static void count_early(struct reporter *r)
{
    char why[FLAG_WHY_MAX];
    struct fval context;
    for (size_t i = 0; i < r->early.n; i++) {
        const struct outcome *o = &r->early.items[i];
        if (!o->context.len || fval_read(o->context, &r->arena, &context, why) == ERR_OK)
            (void)count(r, o->metric, o->context.len ? &context : NULL, o->value);
    }
    VEC_CLOSE(&r->early, &r->alloc);
    r->answered = true;
}

static void on_report_done(struct confman *c, struct rpc *call)
{
    struct reporter *r = call->owner;
    int http = call->error.code == CONFMAN_OK ? 200 : call->error.http;
    monitor_enter(c->monitor);
    if (r && http >= 200 && http < 500 && http != 429) {
        buf_reset(&r->unanswered);
        r->refusal = call->error;
        if (http == 200)
            read_answer(r, buf_all(&call->in));
        count_early(r);
    }
    if (r) {
        int64_t wait_ms = r->interval_ms * (int64_t)(90 + loop_random() % 21) / 100;
        r->due_ms = r->closing && !r->unanswered.len ? 0 : client_now(c) + wait_ms;
        r->call = NULL;
    }
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
    rpc_free(call);
}

static bool is_all_reported(struct reporter *r)
{
    drain(r);
    return r->answered && !r->unanswered.len && !r->counts.len;
}

void track_turn(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    monitor_enter(c->monitor);
    struct reporter *r = copy->reporter;
    if (r && !r->call && r->due_ms <= client_now(c) && !(r->closing && is_all_reported(r))) {
        if (!r->unanswered.len) {
            drain(r);
            buf_format(&r->unanswered, "{\"process\":\"%llx-%llx\",\"sequence\":%lld,\"counts\":[",
                       (unsigned long long)r->process[0], (unsigned long long)r->process[1],
                       (long long)++r->sequence);
            if (r->counts.len)
                buf_span(&r->unanswered, span_from(buf_all(&r->counts), 1));
            buf_text(&r->unanswered, "]}");
            buf_reset(&r->counts);
        }
        r->call = rpc_new("POST");
        CHECK(r->call != NULL);
        buf_text(&r->call->path, "/v1/outcomes");
        path_begin_query(&r->call->path, copy->names_environment ? copy->environment : NULL);
        buf_span(&r->call->body, buf_all(&r->unanswered));
        r->call->repeats = true; /* The server counts a sequence number once. */
        r->call->deadline_ms = client_now(c) + c->timeout_ms;
        r->call->on_done = on_report_done;
        r->call->owner = r;
        rpc_start(c, r->call);
    }
    monitor_leave(c->monitor);
}

void track_flush(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    int64_t until_us = loop_clock_us() + c->timeout_ms * 1000 / 2;
    if (!copy->reporter || c->broken)
        return;
    copy->reporter->closing = true;
    copy->reporter->due_ms = 0;
    loop_wake(c->loop);
    while (!c->broken && !is_all_reported(copy->reporter) && client_wait(c, until_us))
        continue;
}

void track_end(struct confman_copy *copy)
{
    struct reporter *r = copy->reporter;
    if (!r)
        return;
    if (r->call) {
        r->call->owner = NULL;
        r->call->deadline_ms = 1;
    }
    VEC_CLOSE(&r->early, &r->alloc);
    VEC_CLOSE(&r->watched, &r->alloc);
    buf_close(&r->counts);
    buf_close(&r->unanswered);
    arena_close(&r->fixed);
    arena_close(&r->arena);
    free(r);
    copy->reporter = NULL;
}
