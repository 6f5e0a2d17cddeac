/* Flags: definitions as keys, evaluation, and OFREP (OpenFeature's remote evaluation, 0.3). */
#include "api/rest/change/transaction.h"
#include "api/rest/change/change.h"
#include "api/rest/flag/segments.h"
#include "api/rest/project_key.h"
#include "api/rest/push/watch.h"
#include "api/rest/flag/public.h"
#include "api/rest/flag/usage.h"
#include "api/rest/flag/values.h"
#include "base/check.h"
#include "base/format.h"
#include "base/time.h"
#include "core/config/change/origin.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/segments.h"
#include "core/flagset/segment.h"
#include "core/flagset/simple_rule.h"
#include "core/flagset/targeting.h"
#include "core/project/project.h"
#include "wire/protobuf/protobuf.h"

enum flag_ask {
    FLAG_LIST,
    FLAG_GET,
    FLAG_PUT,
    FLAG_DELETE,
    FLAG_EVALUATE,
    FLAG_EXPLAIN,
    OFREP_ONE,
    OFREP_ALL,
    OFREP_EVENTS
};

enum {
    FLAG_NAME_MAX = 100,
    FLAG_ENVIRONMENT_MAX = 50,
    FLAG_LIST_MAX = 1000,   /* definitions of a page */
    FLAG_HISTORY_MAX = 100, /* versions of an answer */
    FLAG_HISTORY_BYTES = 4 << 20,
};

enum { OFREP_NAME_MAX = 1000 }; /* of a flag that there cannot be */

struct flag_call {
    enum flag_ask ask;
    struct span environment, name, if_version, after, prefix;
    bool create_only, own; /* own: without what is inherited */
    bool wants_usage, history, rules;
    bool segments; /* It reads segments instead of flags. `name` is then the stored name. */
    struct flag_usage usage;
    bool narrowed;    /* The caller's key has supplied `prefix`. */
    struct span body; /* of a PUT */
    int64_t revision; /* of a list, or where a history starts; 0: the newest */
    struct span change_log;
    struct span definition; /* to explain instead of the stored one */
    struct fval context;
    struct span levels[ENVIRONMENT_LEVELS_MAX]; /* environments looked through, own one first */
    size_t n_levels;
};

/* ---- what is asked ---- */

struct asking {
    const struct http_request *http;
    struct arena *arena;
    struct rest_call *call;
    struct flag_call *flag;
    const char **detail;
};

/* Returns false if a list or a read of one flag has no such parameter. */
static bool take_read_parameter(struct asking *a, struct span name, struct span value)
{
    struct flag_call *f = a->flag;
    bool lists = f->ask == FLAG_LIST, flags = lists && !f->segments, yes = span_is(value, "true");
    if (span_is(name, "own"))
        f->own = yes;
    else if (span_is(name, "stable"))
        a->call->stable = yes;
    else if (span_is(name, "after") && lists)
        f->after = value;
    else if (span_is(name, "prefix") && lists)
        f->prefix = value;
    else if (span_is(name, "usage") && flags)
        f->wants_usage = yes;
    else if (span_is(name, "rules") && lists)
        f->rules = yes;
    else if (span_is(name, "history") && !lists)
        f->history = yes;
    else
        return span_is(name, "revision") && number_read(value, &f->revision);
    return true;
}

static enum err take_unused_for(struct asking *a, struct span value)
{
    int64_t *ms = &a->flag->usage.unused_for_ms;
    if (duration_parse_ms(value, DURATION_DAYS, ms) && *ms)
        return ERR_OK;
    return http_refuse(a->detail, ERR_BAD_REQUEST, "unused_for must be a duration such as 30d");
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    enum flag_ask what = a->flag->ask;
    if (span_is(name, "environment"))
        a->flag->environment = value;
    else if (what <= FLAG_GET && take_read_parameter(a, name, value))
        return ERR_OK;
    else if (span_is(name, "unused_for") && what == FLAG_LIST && !a->flag->segments)
        return take_unused_for(a, value);
    else if (span_is(name, "force") && (what == FLAG_PUT || what == FLAG_DELETE))
        a->call->consent.forced = span_is(value, "true");
    else if (span_is(name, "change_log") && (what == FLAG_PUT || what == FLAG_DELETE))
        a->flag->change_log = arena_copy(a->arena, value);
    else if (span_is(name, "revision") && what >= OFREP_ONE)
        return http_refuse(a->detail, ERR_BAD_REQUEST,
                           "OFREP uses the current flags; remove the parameter revision");
    else if (what < OFREP_ONE) /* OFREP: what a later version adds is passed over */
        return http_refuse(
            a->detail, ERR_BAD_REQUEST,
            "unknown query parameter; known are environment, own, stable and "
            "history to read, prefix, after, rules, usage and unused_for for lists, a numeric "
            "revision for lists and history, and change_log and force to write");
    return ERR_OK;
}

static bool is_name(struct span s, size_t max)
{
    if (!s.len || s.len > max)
        return false;
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] <= 0x20 || s.data[i] == 0x7f || s.data[i] == '/')
            return false;
    return utf8_valid(s);
}

bool flag_is_environment_name(struct span s)
{
    return is_name(s, FLAG_ENVIRONMENT_MAX);
}

/* Earlier releases ignored Flagd-Selector, so the parts that name no environment, such as flagd's
 * source= or a file path, are still ignored. The caller validates an explicit flagSetId. */
static void read_selector(struct span selector, struct span *environment)
{
    while (selector.len) {
        struct span part = http_trim(span_cut(&selector, ',')), name = SPAN_NONE;
        enum flagset_hash unused;
        if (flagset_parse_selector(part, &name, &unused) && name.len &&
            (span_starts(part, SPAN("flagSetId=")) || is_name(name, FLAG_ENVIRONMENT_MAX)))
            *environment = name;
    }
}

bool flag_selector_has_environment(const struct http_request *http)
{
    struct span selector, environment = SPAN_NONE;
    if (http_header_find(http, "flagd-selector", &selector))
        read_selector(selector, &environment);
    return environment.len;
}

void flag_list_narrow(struct rest_call *call, struct span prefix)
{
    call->flag->narrowed = !call->flag->prefix.len && !call->flag->rules;
    if (call->flag->narrowed)
        call->flag->prefix = prefix;
}

static enum err read_environment(struct asking *a)
{
    struct flag_call *f = a->flag;
    struct span header;
    struct span fallback = SPAN("default");
    f->environment = fallback;
    if (http_header_find(a->http, "x-confman-environment", &header))
        f->environment = arena_copy(a->arena, header);
    *a->detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(a->http->query, a->arena, take_pair, a);
    bool selected = f->environment.data != fallback.data;
    if (e == ERR_OK && !selected && f->ask >= OFREP_ONE &&
        http_header_find(a->http, "flagd-selector", &header))
        read_selector(arena_copy(a->arena, header), &f->environment);
    a->call->names_environment = f->environment.data != fallback.data;
    if (e == ERR_OK && !flag_is_environment_name(f->environment))
        e = http_refuse(a->detail, ERR_BAD_REQUEST, FLAG_ENVIRONMENT_RULE);
    if (e == ERR_OK && (f->change_log.len > CHANGE_LOG_MAX || !utf8_valid(f->change_log)))
        e = http_refuse(a->detail, ERR_BAD_REQUEST, "change_log has at most 1000 bytes of UTF-8");
    if (e == ERR_OK && f->revision && f->ask == FLAG_GET && !f->history)
        e = http_refuse(a->detail, ERR_BAD_REQUEST, "revision needs history=true");
    /* The permission to read all flags is what entitles to the shared rules. */
    if (e == ERR_OK && f->rules && !f->segments && (f->prefix.len || f->after.len))
        e = http_refuse(a->detail, ERR_BAD_REQUEST, "rules=true excludes prefix and after");
    return e;
}

static enum err read_context(struct asking *a)
{
    struct fval *body = ARENA_NEW(a->arena, struct fval);
    char *why = arena_alloc(a->arena, FLAG_WHY_MAX);
    a->flag->context = (struct fval){ .type = FVAL_OBJECT };
    if (!a->http->body.len)
        return ERR_OK;
    struct span text = arena_copy(a->arena, a->http->body);
    enum err e = fval_read(text, a->arena, body, why);
    if (e == ERR_BODY_TOO_LARGE)
        return http_refuse(a->detail, e, "a context has at most 256 KiB; send fewer fields");
    if (e != ERR_OK)
        return http_refuse(a->detail, e, e == ERR_BODY_NOT_JSON ? why : NULL);
    const struct fval *context = fval_find(body, SPAN("context"));
    if (body->type != FVAL_OBJECT ||
        (context && context->type != FVAL_OBJECT && context->type != FVAL_NULL))
        return http_refuse(a->detail, ERR_BAD_REQUEST, "/context: must be an object");
    if (context && context->type == FVAL_OBJECT)
        a->flag->context = *context;
    bool explains = a->flag->ask == FLAG_EXPLAIN; /* OFREP allows other fields */
    for (uint32_t i = 0; i < body->n && (explains || a->flag->ask == FLAG_EVALUATE); i++)
        if (explains && span_is(body->members[i].name, "definition"))
            a->flag->definition = body->members[i].raw;
        else if (!span_is(body->members[i].name, "context"))
            return http_refuse(a->detail, ERR_BAD_REQUEST,
                               "unknown field; describe the user like {\"context\": "
                               "{\"targetingKey\": \"ann\"}}");
    return ERR_OK;
}

static size_t add_compare(struct kv_compare *out, size_t n, struct span key, int32_t result,
                          int64_t version)
{
    out[n] = (struct kv_compare){
        .key = key, .target = KV_IF_VERSION, .result = result, .number = version
    };
    return n + 1;
}

/* An ETag with a slash names a rollout's value, or with "/0" a local override. */
static enum err refuse_served_tag(struct asking *a, struct span tag)
{
    if (tag.len >= 2 && span_is(span_from(tag, tag.len - 2), "/0"))
        return http_refuse(a->detail, ERR_PRECONDITION,
                           "if-match has the ETag of a flag that is switched off in one region "
                           "only; read it again when its home has that change");
    return http_refuse(a->detail, ERR_ROLLOUT_UNDER_WAY, STAGED_TAG);
}

/* The preconditions become compares of a transaction, so that they hold when it is applied. */
static enum err write_txn(struct asking *a, struct kv_op write, struct span key)
{
    struct kv_compare *compares = ARENA_ARRAY(a->arena, struct kv_compare, 3);
    struct kv_op *success = ARENA_ARRAY(a->arena, struct kv_op, 3);
    struct kv_op *failure = ARENA_NEW(a->arena, struct kv_op);
    struct span match;
    size_t n = 0;
    int64_t version;
    if (http_header_find(a->http, "if-match", &match)) {
        bool quoted = match.len >= 2 && match.data[0] == '"';
        struct span number = quoted ? span_of(match.data + 1, match.len - 2) : match;
        const uint8_t *slash = quoted ? memchr(number.data, '/', number.len) : NULL;
        if (slash &&
            !(write.type == KV_OP_PUT && flagset_is_flag_switched_off(write.put.value, a->arena)))
            return refuse_served_tag(a, number);
        if (slash) /* a kill switch works also for who has read what a rollout serves */
            number.len = (size_t)(slash - number.data);
        if (span_is(match, "*"))
            n = add_compare(compares, n, key, KV_IF_GREATER, 0);
        else if (number_read(number, &version))
            n = add_compare(compares, n, key, KV_IF_EQUAL, version);
        else
            return http_refuse(a->detail, ERR_BAD_REQUEST,
                               "if-match takes one version, as \"3\", or *");
    }
    if (http_header_find(a->http, "if-none-match", &match)) {
        if (!span_is(match, "*") || write.type == KV_OP_DELETE)
            return http_refuse(a->detail, ERR_BAD_REQUEST, "if-none-match takes only *, of a PUT");
        n = add_compare(compares, n, key, KV_IF_EQUAL, 0);
    }
    a->flag->create_only = n > 0;
    if (!n && write.type == KV_OP_DELETE)
        n = add_compare(compares, n, key, KV_IF_GREATER, 0);
    success[0] = write;
    success[1] = (struct kv_op){ .type = KV_OP_RANGE, .range = { .key = key } };
    *failure = success[1];
    size_t n_success = 2;
    if (a->flag->change_log.len)
        success[n_success++] = change_log_build_put_op(key, a->flag->change_log, a->arena);
    a->call->request.type = REQUEST_TXN;
    a->call->request.txn = (struct kv_txn){ compares, success, failure, n, n_success, 1 };
    return ERR_OK;
}

/* The definition is compiled now, so that no flag is stored that cannot be evaluated. A $ref is
 * only resolved at evaluation, as the shared rules may change. */
static enum err put(struct asking *a, struct span key)
{
    char *why = arena_alloc(a->arena, FLAG_WHY_MAX);
    enum err e = flag_validate(a->flag->name, a->http->body, a->arena, why);
    if (e != ERR_OK)
        return http_refuse(a->detail, e,
                           e == ERR_BODY_TOO_LARGE ? "a flag's definition has at most 256 KiB"
                                                   : why);
    a->flag->body = a->http->body;
    struct kv_op write = { .type = KV_OP_PUT,
                           .put = { .key = key, .value = a->http->body, .type = KV_JSON } };
    return write_txn(a, write, key);
}

static enum err events(struct asking *a)
{
    struct watch_request *w = &a->call->request.watch;
    struct span seen;
    int64_t revision = -1;
    if (http_header_find(a->http, "last-event-id", &seen) &&
        !watch_parse_resume_token(seen, &a->call->token_region, &revision))
        return http_refuse(a->detail, ERR_BAD_REQUEST, "last-event-id must be a revision");
    a->call->form = REST_REFETCH;
    a->call->request.type = REQUEST_WATCH_ADD;
    *w = (struct watch_request){ .progress = true, .start_revision = revision + 1 };
    return ERR_OK;
}

static enum err ask(struct asking *a)
{
    struct flag_call *f = a->flag;
    struct span key, tag;
    enum err e = ERR_OK;
    switch (f->ask) {
    case FLAG_PUT:
        return put(a, flagset_key(a->arena, f->environment, f->name));
    case FLAG_DELETE:
        key = flagset_key(a->arena, f->environment, f->name);
        return write_txn(a, (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } }, key);
    case OFREP_EVENTS:
        return events(a);
    case OFREP_ALL:
        if (http_header_find(a->http, "if-none-match", &tag))
            a->call->tag = arena_copy(a->arena, tag);
        e = read_context(a);
        break;
    case FLAG_EVALUATE:
    case FLAG_EXPLAIN:
    case OFREP_ONE:
        e = read_context(a);
        break;
    case FLAG_LIST:
    case FLAG_GET:
        break;
    }
    a->call->request.type = REQUEST_RANGE;
    a->call->request.serializable = true; /* flags are read where the caller is */
    return e;
}

/* ---- where it is looked for, and so what has to be permitted ---- */

static struct kv_range level_range(const struct flag_call *f, size_t level, struct arena *arena)
{
    struct span key = flagset_key(arena, f->levels[level], f->prefix);
    struct kv_range r = { .key = key, .range_end = kv_prefix_end(key, arena) };
    r.revision = f->revision;
    r.kept = true;
    r.count_only = f->ask != FLAG_LIST; /* whether they may be read; the rest is kept */
    r.limit = r.count_only ? 0 : FLAG_LIST_MAX + 1;
    if (!f->after.len || span_compare(f->after, f->prefix) < 0)
        return r;
    struct span last = flagset_key(arena, f->levels[level], f->after);
    r.key = ARENA_JOIN(arena, last, span_of("", 1)); /* A zero byte gives the next possible key. */
    return r;
}

static void plan_all(struct rest_call *c, struct arena *arena)
{
    const struct flag_call *f = c->flag;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, f->n_levels);
    for (size_t i = 0; i < f->n_levels; i++)
        ops[i] = (struct kv_op){ .type = KV_OP_RANGE, .range = level_range(f, i, arena) };
    c->request.type = f->n_levels > 1 ? REQUEST_TXN : REQUEST_RANGE;
    if (f->n_levels > 1)
        c->request.txn = (struct kv_txn){ .success = ops, .n_success = f->n_levels };
    else
        c->request.range = ops[0].range;
}

/* The key in the nearest environment that has the flag, or in its own when none has. */
static void plan_one(struct rest_call *c, const struct kv *kv, struct arena *arena)
{
    const struct flag_call *f = c->flag;
    size_t i = 0;
    while (f->n_levels > 1 && i < f->n_levels &&
           !kv_get(kv, flagset_key(arena, f->levels[i], f->name), 0))
        i++;
    i = i < f->n_levels ? i : 0;
    c->request.range = (struct kv_range){ .key = flagset_key(arena, f->levels[i], f->name) };
}

/* The stream watches the flags and shared rules of every level. The caller must have the right to
 * the flags of the environment itself. The events contain no names or values. */
static void plan_events(struct rest_call *c, struct arena *arena)
{
    const struct flag_call *f = c->flag;
    c->also = ARENA_ARRAY(arena, struct request, 2 * f->n_levels);
    for (size_t i = 0; i < f->n_levels; i++) {
        struct span key = flagset_key(arena, f->levels[i], SPAN_NONE);
        struct request *r = i ? &c->also[c->n_also++] : &c->request;
        *r = c->request;
        r->watch.key = key;
        r->watch.range_end = kv_prefix_end(key, arena);
        c->also[c->n_also] = c->request;
        c->also[c->n_also].watch.key = flagset_shared_key(arena, f->levels[i]);
        c->also[c->n_also++].watch.range_end = SPAN_NONE;
    }
}

static enum err plan_put(struct rest_call *c, const struct kv *kv, struct arena *arena,
                         const char **detail)
{
    struct kv_txn *t = &c->request.txn;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, t->n_success);
    t->success = memcpy(ops, t->success, t->n_success * sizeof(*ops));
    struct change_set set = { .world = c->world, .consent = &c->consent };
    struct change x = { .key = ops[0].put.key, .value = c->flag->body };
    *detail = flag_complete(&set, kv, &x, FLAG_WRITTEN, arena);
    ops[0].put.value = x.value;
    c->warning = flag_notes_text(&set, arena);
    const char *mark = public_warning(c, kv, x.key, x.value, arena);
    if (mark)
        rest_warn(c, mark, arena);
    const char *dropped = flag_replacement_warning(c, kv, x.key, x.value, arena);
    if (dropped && !c->flag->create_only) /* Who sets a precondition has read the flag. */
        rest_warn(c, dropped, arena);
    return *detail ? ERR_FLAG_INVALID : ERR_OK;
}

enum err rest_plan_flag(struct rest_call *c, const struct kv *kv, struct arena *arena,
                        const char **detail)
{
    struct flag_call *f = c->flag;
    if (f->ask == FLAG_PUT || f->ask == FLAG_DELETE)
        return f->ask == FLAG_PUT ? plan_put(c, kv, arena, detail) : ERR_OK;
    f->levels[0] = f->environment;
    f->n_levels = f->own || f->history ? 1
                                       : environment_load_ancestry(kv, f->environment, f->revision,
                                                                   arena, f->levels);
    if (f->ask == FLAG_LIST && !f->own &&
        !environment_ancestry_is_retained(kv, f->revision, arena, f->levels, f->n_levels))
        return ERR_COMPACTED;
    memcpy(c->chain, f->levels, f->n_levels * sizeof(*c->chain));
    c->levels = f->n_levels;
    c->revision = f->history ? 0 : f->revision;
    c->n_also = 0;
    if (f->definition.len && flag_plan_trial(c, kv, f->name, f->definition, arena))
        return ERR_OK;
    if (f->ask == FLAG_LIST || f->ask == OFREP_ALL || f->definition.len)
        plan_all(c, arena);
    else if (f->ask == OFREP_EVENTS)
        plan_events(c, arena);
    else
        plan_one(c, kv, arena);
    return ERR_OK;
}

/* OFREP has no error for an invalid name, so such a flag is just not found. */
static enum err read_name(struct asking *a)
{
    struct flag_call *f = a->flag;
    enum err e = http_decode(a->call->part, false, a->arena, &f->name);
    if (e != ERR_OK)
        return http_refuse(a->detail, e, "a percent escape in the path is not valid");
    if (!is_name(f->name, FLAG_NAME_MAX) &&
        !(f->ask == OFREP_ONE && f->name.len && f->name.len <= OFREP_NAME_MAX))
        return http_refuse(a->detail, ERR_BAD_REQUEST,
                           "a flag's name has 1 to 100 bytes, none of them a blank or slash");
    f->name = f->segments ? segment_stored_name(f->name, a->arena) : f->name;
    return ERR_OK;
}

static enum err read_ask(const struct http_request *http, struct arena *arena, struct rest_call *c,
                         enum flag_ask what, const char **detail)
{
    struct asking a = { http, arena, c, ARENA_NEW(arena, struct flag_call), detail };
    bool named = what != FLAG_LIST && what != OFREP_ALL && what != OFREP_EVENTS;
    c->flag = a.flag;
    a.flag->ask = what;
    a.flag->segments = c->route == ROUTE_SEGMENTS || c->route == ROUTE_SEGMENT;
    enum err e = read_environment(&a);
    if (e == ERR_OK && named)
        e = read_name(&a);
    return e == ERR_OK ? ask(&a) : e;
}

enum err rest_parse_flag_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    enum flag_ask what = c->writes ? FLAG_PUT : c->deletes ? FLAG_DELETE : FLAG_GET;
    return read_ask(http, arena, c, what, detail);
}

enum err rest_parse_flags_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    c->filterable = !rest_is_client_library_request(http);
    enum err e = read_ask(http, arena, c, FLAG_LIST, detail);
    if (e == ERR_OK && c->flag->revision && c->flag->usage.unused_for_ms)
        return http_refuse(detail, ERR_BAD_REQUEST, "unused_for excludes revision");
    return e;
}

enum err rest_parse_flag_evaluate_request(const struct http_request *http, struct arena *arena,
                                          struct rest_call *c, const char **detail)
{
    return read_ask(http, arena, c, FLAG_EVALUATE, detail);
}

enum err rest_parse_flag_explain_request(const struct http_request *http, struct arena *arena,
                                         struct rest_call *c, const char **detail)
{
    return read_ask(http, arena, c, FLAG_EXPLAIN, detail);
}

enum err rest_parse_ofrep_one_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    return read_ask(http, arena, c, OFREP_ONE, detail);
}

enum err rest_parse_ofrep_all_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    c->filterable = true;
    return read_ask(http, arena, c, OFREP_ALL, detail);
}

enum err rest_parse_ofrep_events_request(const struct http_request *http, struct arena *arena,
                                         struct rest_call *c, const char **detail)
{
    return read_ask(http, arena, c, OFREP_EVENTS, detail);
}

/* ---- answers ---- */

struct answering {
    const struct rest_call *call;
    const struct flag_call *flag;
    const struct kv *kv;
    struct arena *arena;
    const struct rollout_view *view; /* of definitions that are read */
    struct flagset *set;
    struct flag_context context;
};

static void open_answering(struct answering *a)
{
    CHECK(a->call->flags);
    a->set = flagsets_get(a->call->flags, a->kv, a->flag->environment);
    a->context.values = &a->flag->context;
    a->context.now_ms = a->call->now_ms;
}

static void ofrep_missing(struct answering *a, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(a->arena);
    jsonw_put_text(w, "key", a->flag->name);
    jsonw_put_text(w, "errorCode", SPAN("FLAG_NOT_FOUND"));
    jsonw_put_string(w, "errorDetails", err_native_text(ERR_FLAG_NOT_FOUND));
    http_finish_json_response(w, 404, a->arena, out);
}

/* OFREP's bulkEvaluationFailure and evaluationFailure: providers look at the code. */
bool flag_refusal(const struct flag_call *f, enum err e, const char *detail, struct arena *arena,
                  struct http_answer *out)
{
    if (f->ask < OFREP_ONE)
        return false;
    if (err_http(e) != 400) {
        http_build_ofrep_error(e, detail, arena, out);
        return true;
    }
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text_if_set(w, "key", f->name);
    jsonw_put_text(w, "errorCode",
                   e == ERR_BODY_NOT_JSON ? SPAN("PARSE_ERROR") : SPAN("INVALID_CONTEXT"));
    jsonw_put_string(w, "errorDetails", detail ? detail : err_native_text(e));
    http_finish_json_response(w, 400, arena, out);
    return true;
}

static void trace_write(struct jsonw *w, struct span lines)
{
    jsonw_put_array(w, "trace");
    while (lines.len) {
        const uint8_t *end = memchr(lines.data, '\n', lines.len);
        CHECK(end);
        struct span line = span_of(lines.data, (size_t)(end - lines.data));
        jsonw_text(w, line);
        lines = span_from(lines, line.len + 1);
    }
    jsonw_array_end(w);
}

/* The environment that the flag is inherited from; empty: it is not inherited. */
static struct span from_of(const struct answering *a, const struct kv_version *v)
{
    struct span environment = change_subject_of(kv_key(v)).environment;
    return span_equal(environment, a->flag->environment) ? SPAN_NONE : environment;
}

static void one_answer(struct answering *a, const struct kv_range_result *r,
                       struct http_answer *out)
{
    struct flag_result result;
    struct buf trace;
    bool ofrep = a->flag->ask == OFREP_ONE;
    buf_open(&trace, a->arena->alloc);
    if (a->flag->ask == FLAG_EXPLAIN)
        a->context.explain = &trace;
    open_answering(a);
    if (!r->n || !flagset_evaluate_named(a->set, a->flag->name, &a->context, &result)) {
        if (ofrep)
            ofrep_missing(a, out);
        else
            http_build_error(ERR_FLAG_NOT_FOUND, NULL, a->arena, out);
        buf_close(&trace);
        return;
    }
    if (ofrep)
        flag_result_adapt_to_ofrep(&result);
    if (ofrep && flag_result_defer_encoding(a->call, a->flag->name, &result, out))
        return;
    struct jsonw *w = http_begin_json_response(a->arena);
    flag_result_write_json_fields(w, a->flag->name, &result);
    if (!ofrep) {
        jsonw_put_text_if_set(w, "from", from_of(a, r->items[0]));
        jsonw_put_number(w, "revision", r->items[0]->mod_revision);
    }
    if (a->context.explain && result.reason != FLAG_DISABLED)
        flagset_explain_rules(flagset_definition(a->set, a->flag->name), a->arena, &trace);
    if (a->context.explain)
        trace_write(w, buf_all(&trace));
    buf_close(&trace);
    bool failed = result.reason == FLAG_FAILED && ofrep;
    http_finish_json_response(w, failed ? 400 : 200, a->arena, out);
}

static void unsaved_answer(struct answering *a, struct http_answer *out)
{
    struct flag_result result;
    struct buf trace;
    buf_open(&trace, a->arena->alloc);
    a->context.explain = &trace;
    open_answering(a);
    flagset_try(a->set, a->flag->name, a->flag->definition, &a->context, &result);
    struct jsonw *w = http_begin_json_response(a->arena);
    flag_result_write_json_fields(w, a->flag->name, &result);
    trace_write(w, buf_all(&trace));
    buf_close(&trace);
    http_finish_json_response(w, 200, a->arena, out);
}

bool rest_is_bulk_flag_request(const struct rest_call *call, struct span *environment,
                               const struct fval **context)
{
    if (!call->flag || call->flag->ask != OFREP_ALL || call->filter)
        return false;
    *environment = call->flag->environment;
    *context = &call->flag->context;
    return true;
}

static bool is_listed(const struct answering *a, struct span name)
{
    return !a->call->filter ||
           rest_list_may_read_effective(a->call, a->kv, NULL, KEYS_FLAG, name, a->arena->alloc);
}

/* Behind the slash after its environment. */
static struct span name_of(const struct kv_version *v)
{
    struct span rest = span_from(kv_key(v), sizeof(FLAGSET_FLAGS) - 1);
    const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
    return slash ? span_from(rest, (size_t)(slash - rest.data) + 1) : SPAN_NONE;
}

/* The next flag by name, from the nearest environment that has it; NULL: the lists are over. */
static const struct kv_version *next_flag(const struct kv_range_result **levels, size_t *at,
                                          size_t n)
{
    const struct kv_version *out = NULL;
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = at[i] < levels[i]->n ? levels[i]->items[at[i]] : NULL;
        if (v && (!out || span_compare(name_of(v), name_of(out)) < 0))
            out = v;
    }
    for (size_t i = 0; i < n && out; i++)
        at[i] += at[i] < levels[i]->n && span_equal(name_of(levels[i]->items[at[i]]), name_of(out));
    return out;
}

void flag_definition_write(struct jsonw *w, const struct kv *kv, const struct rollout_view *view,
                           const struct kv_version *v)
{
    struct span by = kv_author(kv, v), environment, name;
    char why[FLAG_WHY_MAX];
    struct arena arena;
    struct fval any;
    rest_write_rollout_fields(w, rollout_get_served_version_info(view, v));
    jsonw_put_number(w, "revision", v->mod_revision);
    jsonw_put_time(w, "updated_at", kv_updated_ms(v));
    jsonw_put_text(w, "updated_by", by.len ? by : SPAN("anonymous"));
    arena_open(&arena, w->out->alloc);
    if (rollout_get_served_version_info(view, v).staged) /* It is a blend of two definitions. */
        jsonw_put_string(w, "audience", "changing in a rollout");
    else if (!v->tombstone && segment_key_split(kv_key(v), &environment, &name))
        jsonw_put_string(w, "audience",
                         segment_audience(kv_value(v), project_name_of(name), &arena));
    else if (!v->tombstone)
        jsonw_put_string(w, "audience", flagset_audience(kv_value(v), &arena));
    jsonw_name(w, "definition");
    bool json = fval_read(kv_value(v), &arena, &any, why) == ERR_OK;
    arena_close(&arena);
    if (json)
        jsonw_raw(w, kv_value(v));
    else
        jsonw_raw(w, SPAN("null")); /* written by another door; evaluating it says PARSE_ERROR */
}

/* An environment may have a local override of a flag that it inherits. */
static const struct kv_version *served_version(const struct answering *a,
                                               const struct kv_version *v)
{
    struct span from = from_of(a, v);
    for (size_t i = 0;
         a->view && from.len && i < a->flag->n_levels && !span_equal(a->flag->levels[i], from);
         i++) {
        const struct kv_version *override = rollout_find_local_flag_override(
            a->view, flagset_key(a->arena, a->flag->levels[i], name_of(v)));
        if (override)
            return override;
    }
    return rollout_select_key_version_for_client(a->view, kv_key(v), v);
}

static void definition_write(const struct answering *a, struct jsonw *w, const struct kv_version *v)
{
    jsonw_put_text(w, "name", change_subject_of(kv_key(v)).name);
    jsonw_put_text_if_set(w, "from", from_of(a, v));
    flag_definition_write(w, a->kv, a->view, served_version(a, v));
}

static void item(struct answering *a, const struct kv_version *v, int status,
                 struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(a->arena);
    definition_write(a, w, v);
    bool still_on = a->flag->ask == FLAG_PUT && flagset_is_killed_but_on(kv_value(v), a->arena);
    jsonw_put_string_if_set(w, "warning", still_on ? FLAG_STILL_ON_WARNING : a->call->warning);
    http_finish_json_response(w, status, a->arena, out);
    struct rollout_version_info mark =
        rollout_get_served_version_info(a->view, served_version(a, v));
    http_answer_add_header(out, "etag", served_tag(mark, from_of(a, v), a->arena));
}

/* The versions that the environment itself has had, newest first. */
static void history_answer(struct answering *a, struct http_answer *out)
{
    const struct kv_version *items[FLAG_HISTORY_MAX + 1];
    struct span key = flagset_key(a->arena, a->flag->environment, a->flag->name);
    size_t i = 0,
           n = kv_distinct_versions(a->kv, key, a->flag->revision, items, FLAG_HISTORY_MAX + 1);
    struct jsonw *w = http_begin_json_response(a->arena);
    struct origins origins;
    origins_open_drafts(&origins, a->kv, a->arena);
    jsonw_put_array(w, "items");
    for (; i < n && i < FLAG_HISTORY_MAX && w->out->len < FLAG_HISTORY_BYTES; i++) {
        struct span why = change_log_get_message_for_key_version(a->kv, items[i]);
        jsonw_object(w);
        flag_definition_write(w, a->kv, NULL, items[i]);
        jsonw_put_bool(w, "deleted", items[i]->tombstone);
        jsonw_put_text_if_set(w, "change_log", why);
        origin_write_json(w, origins_find(&origins, items[i]), a->kv, a->arena);
        jsonw_object_end(w);
    }
    origins_close(&origins);
    jsonw_array_end(w);
    if (i < n)
        jsonw_put_number(w, "next_revision", items[i]->mod_revision);
    http_finish_json_response(w, 200, a->arena, out);
}

static void overridden(struct answering *a, int64_t revision, struct http_answer *out)
{
    const struct kv_put *put = &a->call->request.txn.success[0].put;
    const struct kv_version *stored = kv_get(a->kv, put->key, 0);
    struct jsonw *w = http_begin_json_response(a->arena);
    jsonw_put_text(w, "name", a->flag->name);
    jsonw_put_number(w, "version", stored ? kv_get_cumulative_version_number(stored) : 0);
    jsonw_put_number(w, "revision", revision);
    jsonw_name(w, "definition");
    jsonw_raw(w, put->value);
    rest_add_flag_override_warning(w, a->call, a->arena);
    http_finish_json_response(w, 202, a->arena, out);
}

static void written(struct answering *a, const struct kv_txn_result *t, int64_t revision,
                    struct http_answer *out)
{
    if (!t->succeeded) {
        enum err e = a->flag->create_only ? ERR_PRECONDITION : ERR_FLAG_NOT_FOUND;
        int64_t version =
            t->ops[0].range.n ? kv_get_cumulative_version_number(t->ops[0].range.items[0]) : 0;
        if (a->flag->create_only)
            http_build_error_with_resource_version(e, NULL, version, a->arena, out);
        else
            http_build_error(e, NULL, a->arena, out);
        return;
    }
    if (a->call->override_region.len) {
        overridden(a, revision, out);
        return;
    }
    if (a->flag->ask == FLAG_PUT) {
        CHECK(t->n_ops >= 2 && t->ops[1].range.n == 1);
        const struct kv_version *v = t->ops[1].range.items[0];
        item(a, v, kv_is_creation(v) ? 201 : 200, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(a->arena);
    jsonw_put_text(w, "name", a->flag->name);
    jsonw_put_number(w, "revision", revision);
    jsonw_put_bool(w, "deleted", true);
    http_finish_json_response(w, 200, a->arena, out);
}

static bool may_read_shared_rules(const struct answering *a)
{
    for (size_t i = 0; (a->call->filter || a->flag->prefix.len) && i < a->flag->n_levels; i++) {
        struct span key = flagset_shared_key(a->arena, a->flag->levels[i]);
        if ((a->flag->revision || kv_get(a->kv, key, 0)) &&
            !config_caller_may_read(a->call->world, key))
            return false;
    }
    return true;
}

/* The shared rules that each environment of the chain has itself, nearest first. */
static enum err rules_write(const struct answering *a, struct jsonw *w)
{
    enum err e = ERR_OK;
    jsonw_put_array(w, "rules");
    for (size_t i = 0; i < a->flag->n_levels; i++) {
        const struct kv_version *v;
        struct span key = flagset_shared_key(a->arena, a->flag->levels[i]);
        enum err read = kv_get_from_retained_history(a->kv, key, a->flag->revision, &v);
        e = e == ERR_OK ? read : e;
        char why[FLAG_WHY_MAX];
        struct fval any;
        jsonw_raw(w, v && fval_read(kv_value(v), a->arena, &any, why) == ERR_OK ? kv_value(v)
                                                                                : SPAN("{}"));
    }
    jsonw_array_end(w);
    return e;
}

/* Returns the number of levels. */
static size_t ranges_of(const struct reply *reply, const struct kv_range_result **levels)
{
    levels[0] = &reply->range;
    for (size_t i = 0; reply->type == REQUEST_TXN && i < reply->txn.n_ops; i++)
        levels[i] = &reply->txn.ops[i].range;
    return reply->type == REQUEST_TXN ? reply->txn.n_ops : 1;
}

struct flag_usage *rest_flag_usage(const struct rest_call *call)
{
    struct flag_call *f = call->flag;
    return f->wants_usage || f->usage.unused_for_ms ? &f->usage : NULL;
}

void rest_name_listed_flags(const struct rest_call *call, const struct reply *reply,
                            struct arena *arena)
{
    struct flag_usage *u = &call->flag->usage;
    const struct kv_range_result *levels[ENVIRONMENT_LEVELS_MAX];
    size_t at[ENVIRONMENT_LEVELS_MAX] = { 0 }, n = ranges_of(reply, levels);
    const struct kv_version *v;
    u->environment = call->flag->environment;
    u->names = ARENA_ARRAY(arena, struct span, FLAG_LIST_MAX);
    while (u->n < FLAG_LIST_MAX && (v = next_flag(levels, at, n)) != NULL)
        if (name_of(v).len <= OFREP_NAME_MAX && !segment_is_key(kv_key(v)))
            u->names[u->n++] = arena_copy(arena, name_of(v));
}

/* Writes a page of flags. Returns the last one that it has looked at if there are more, or NULL. */
static const struct kv_version *flags_write(const struct answering *a, const struct reply *reply,
                                            struct jsonw *w)
{
    enum { PAGE_BYTES = 4 << 20 };
    const struct kv_range_result *levels[ENVIRONMENT_LEVELS_MAX];
    size_t at[ENVIRONMENT_LEVELS_MAX] = { 0 }, n = ranges_of(reply, levels), told = 0;
    /* list.c cuts a page of flags, for which it needs one more. */
    size_t needed = rest_max_items_to_list_for_page(a->call) - a->flag->segments;
    struct flag_usage *usage = rest_flag_usage(a->call);
    const struct kv_version *v, *last = NULL;
    jsonw_put_array(w, a->flag->segments ? "segments" : "flags");
    while ((v = next_flag(levels, at, n)) != NULL && told++ < FLAG_LIST_MAX && needed &&
           w->out->len < PAGE_BYTES) {
        last = v;
        if (segment_is_key(kv_key(v)) != a->flag->segments || !is_listed(a, name_of(v)) ||
            (usage && !flag_usage_passes_filter(usage, name_of(v), v)))
            continue;
        needed--;
        jsonw_object(w);
        definition_write(a, w, v);
        if (usage)
            flag_usage_write(usage, a->kv, name_of(v), v, w);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (usage)
        jsonw_put_string_if_set(w, "warning", flag_usage_warning(usage, a->arena));
    return v ? last : NULL;
}

static void list(struct answering *a, const struct reply *reply, struct http_answer *out)
{
    const struct flag_usage *usage = &a->flag->usage;
    if (usage->unused_for_ms && usage->incomplete) {
        http_build_error(ERR_USAGE_UNKNOWN, flag_usage_warning(usage, a->arena), a->arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(a->arena);
    const struct kv_version *last = flags_write(a, reply, w);
    jsonw_put_number(w, "revision", a->flag->revision ? a->flag->revision : reply->revision);
    if (last)
        jsonw_put_text(w, "next", name_of(last));
    rest_mark_list_if_acl_filtered(w, a->call);
    bool merged = !a->flag->own && !a->flag->after.len &&
                  (!a->flag->prefix.len || a->flag->narrowed || a->flag->segments) &&
                  !a->flag->revision;
    enum err e = ERR_OK;
    if (a->flag->rules && !a->flag->after.len && may_read_shared_rules(a)) {
        e = rules_write(a, w);
    } else if (merged && may_read_shared_rules(a)) {
        open_answering(a);
        jsonw_name(w, a->flag->segments ? "shared" : "$evaluators");
        flag_write_evaluators(a->call, a->set, !a->flag->segments, a->flag->prefix, w->out);
    }
    http_finish_json_response(w, 200, a->arena, out);
    if (e != ERR_OK)
        http_build_error(e, NULL, a->arena, out);
}

void rest_build_flag_response(const struct rest_call *call, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    struct answering a = { .call = call, .flag = call->flag, .kv = kv, .arena = arena };
    if (a.flag->ask <= FLAG_GET && !a.flag->revision)
        a.view = rest_get_active_rollouts_for_caller(call, kv, arena);
    if (a.flag->ask == FLAG_PUT || a.flag->ask == FLAG_DELETE)
        written(&a, &reply->txn, reply->revision, out);
    else if (a.flag->ask == FLAG_LIST)
        list(&a, reply, out);
    else if (a.flag->ask == OFREP_ALL)
        rest_answer_bulk_flags(call, kv, &a.flag->context, arena, out);
    else if (a.flag->definition.len)
        unsaved_answer(&a, out);
    else if (a.flag->history)
        history_answer(&a, out);
    else if (a.flag->ask != FLAG_GET)
        one_answer(&a, &reply->range, out);
    else if (reply->range.n)
        item(&a, reply->range.items[0], 200, out);
    else
        http_build_error(a.flag->segments ? ERR_SEGMENT_NOT_FOUND : ERR_FLAG_NOT_FOUND, NULL, arena,
                         out);
}

/* ---- OFREP's stream: what came asks to evaluate anew (OpenFeature protocol, ADR 0008) ---- */

struct span flag_refetch(int64_t revision, struct arena *arena)
{
    return arena_format_span(arena,
                             "id: %lld\nevent: message\ndata: {\"type\":\"refetchEvaluation\"}\n\n",
                             (long long)revision);
}
