/* The API for values that merge between regions (CRDTs), such as counters and sets. For such a key,
 * a PUT to /v1/keys/KEY is an operation on the value (docs/regions/merging.md).
 *
 * The same PUT to an ordinary key would store the operation's text as the value. So the client
 * first looks up the CRDT type of the key's prefix. It caches the type and sends it with each
 * request. The server refuses the request if the type has changed. */
#include <stdlib.h>
#include "libconfman/confman_int.h"
#include "wire/protobuf/protobuf.h"

enum { ID_MAX = 128, ANY_TYPE = (1 << MERGING_TYPES) - 1 };
#define TYPE(name) (1U << CONFMAN_##name)

/* The value returned to the caller, together with the memory that backs it. */
struct owned_value {
    struct confman_value value; /* must be the first field */
    struct alloc alloc;
    struct arena arena;
};

struct merging {
    struct work work;
    const char *key;
    unsigned types; /* bit mask of the types that the key may have */
    bool (*write)(const struct merging *m, struct buf *body); /* NULL for a read */
    const char *verb, *text, *id;
    const char *const *list;
    size_t count;
    int64_t number;
    struct confman_value **out;
    enum confman_merging type;
    /* True if the attempt may have failed because the key's cached CRDT type is outdated. Such an
     * attempt wrote nothing. */
    bool outdated;
};

void confman_value_free(struct confman_value *value)
{
    struct owned_value *k = (struct owned_value *)(void *)value;
    if (!k)
        return;
    arena_close(&k->arena);
    free(k);
}

/* ---- requests ---- */

static struct rpc *request(const char *method, const char *path, const char *key)
{
    struct rpc *call = rpc_new(method);
    CHECK(call != NULL); /* out of memory; work_run turns the failed CHECK into an error */
    buf_text(&call->path, path);
    path_escape(&call->path, key);
    return call;
}

/* Sends the call and waits for the response. On success, returns true and the caller must free the
 * call. On failure, the call is no longer valid. */
static bool call_succeeded(struct merging *m, struct rpc *call)
{
    if (!rpc_wait(m->work.c, call, m->work.error))
        return false;
    if (call->policy && call->http == 412) {
        m->outdated = !(call->writes && call->doubt);
        error_set(m->work.error, m->outdated ? CONFMAN_TYPE : CONFMAN_UNKNOWN,
                  "the key no longer has the policy %s", call->policy);
    }
    if (m->work.error->code != CONFMAN_OK)
        rpc_free(call);
    return m->work.error->code == CONFMAN_OK;
}

/* ---- the type of a key ---- */

static bool find_cached_type(struct merging *m)
{
    struct confman *c = m->work.c;
    bool found = false;
    monitor_enter(c->monitor);
    for (const char *p = c->typed; !found && p < c->typed + c->typed_len; p += strlen(p) + 1) {
        found = strncmp(m->key, p + 1, strlen(p + 1)) == 0;
        m->type = (enum confman_merging)(p[0] - '0');
    }
    monitor_leave(c->monitor);
    return found;
}

/* Remembers that keys which share the first `prefix_len` bytes of m->key have the CRDT type
 * m->type, such as counter or set. If the cache is full, it is emptied first. */
static void cache_type(struct merging *m, size_t prefix_len)
{
    struct confman *c = m->work.c;
    if (prefix_len + 2 > sizeof(c->typed))
        return;
    monitor_enter(c->monitor);
    if (c->typed_len + prefix_len + 2 > sizeof(c->typed))
        c->typed_len = 0;
    char *p = c->typed + c->typed_len;
    p[0] = (char)('0' + m->type);
    memcpy(p + 1, m->key, prefix_len);
    p[prefix_len + 1] = 0;
    c->typed_len += prefix_len + 2;
    monitor_leave(c->monitor);
}

static void look_up_type(struct merging *m)
{
    struct rpc *call = request("GET", "/v1/regions", "");
    struct arena arena;
    struct span prefix;
    if (!call_succeeded(m, call))
        return;
    arena_open(&arena, &call->alloc);
    if (!decode_policy(buf_all(&call->in), span_text(m->key), &arena, &prefix, &m->type))
        error_set(m->work.error, CONFMAN_PROTOCOL, "the list of shared prefixes is malformed");
    else if (!prefix.len)
        error_set(m->work.error, CONFMAN_TYPE,
                  "the key is not below a prefix with a merge policy: see confman region share");
    else
        cache_type(m, prefix.len);
    arena_close(&arena);
    rpc_free(call);
}

static bool check_type(struct merging *m)
{
    bool cached = find_cached_type(m);
    if (!cached)
        look_up_type(m);
    if (m->work.error->code == CONFMAN_OK && !(m->types >> m->type & 1)) {
        error_set(m->work.error, CONFMAN_TYPE, "the key has the policy %s", merging_name(m->type));
        m->outdated = cached;
    }
    return m->work.error->code == CONFMAN_OK;
}

/* ---- encoding operations; these fail on NULL, invalid UTF-8 or invalid JSON ---- */

static bool put_text(const char *text, struct buf *body)
{
    if (!text || !utf8_valid(span_text(text)))
        return false;
    jdoc_write_text(span_text(text), body);
    return true;
}

static bool write_list(const struct merging *m, struct buf *body)
{
    bool good = m->list || !m->count;
    buf_format(body, "%s\"%s\":[", body->len ? "," : "{", m->verb);
    for (size_t i = 0; good && i < m->count; i++) {
        buf_text(body, i ? "," : "");
        good = put_text(m->list[i], body);
    }
    buf_text(body, "]}");
    return good;
}

static bool write_add(const struct merging *m, struct buf *body)
{
    buf_format(body, "{\"add\":%lld}", (long long)m->number);
    return true;
}

static bool write_give(const struct merging *m, struct buf *body)
{
    buf_format(body, "{\"give\":%lld,\"to\":", (long long)m->number);
    bool good = put_text(m->text, body);
    buf_u8(body, '}');
    return good;
}

static bool write_sibling(const struct merging *m, struct buf *body)
{
    struct arena arena;
    struct jdoc *v;
    struct jdoc_fault error;
    arena_open(&arena, body->alloc);
    bool good = m->text && jdoc_read(span_text(m->text), &arena, &v, &error) == ERR_OK;
    arena_close(&arena);
    buf_text(body, "{\"value\":");
    buf_text(body, good ? m->text : "");
    return good && write_list(m, body);
}

static bool write_number(const struct merging *m, struct buf *body)
{
    buf_format(body, "%lld", (long long)m->number);
    return true;
}

/* ---- executing a call ---- */

static void decode_value(struct merging *m, struct rpc *call)
{
    if (m->out) {
        struct owned_value *k = calloc(1, sizeof(*k));
        CHECK(k != NULL);
        alloc_heap(&k->alloc);
        arena_open(&k->arena, &k->alloc);
        *m->out = &k->value;
        if (!decode_merged(buf_all(&call->in), call->writes, m->type, &k->arena, &k->value)) {
            confman_value_free(*m->out);
            *m->out = NULL;
            error_set(m->work.error, CONFMAN_PROTOCOL, "%sthe server's response cannot be decoded",
                      call->writes ? "it was written, and " : "");
        }
    }
    rpc_free(call);
}

static void read_value(struct merging *m)
{
    struct rpc *call = request("GET", "/v1/keys/", m->key);
    call->policy = merging_name(m->type);
    if (call_succeeded(m, call))
        decode_value(m, call);
}

/* Called when a retried write turns out to have been applied by an earlier attempt. Reads the
 * current value, to return it as the result. Even if this read fails, the write has taken effect
 * and the application must not repeat it. */
static void read_after_repetition(struct merging *m)
{
    struct confman_error *error = m->work.error;
    *error = (struct confman_error){ .code = CONFMAN_OK };
    if (m->out)
        read_value(m);
    if (error->code != CONFMAN_OK)
        error_set(error, CONFMAN_UNKNOWN,
                  "the operation was applied, but the value cannot be read now");
}

static void write_value(struct merging *m)
{
    struct confman *c = m->work.c;
    struct rpc *call = request("PUT", "/v1/keys/", m->key);
    if (!m->write(m, &call->body)) {
        rpc_free(call);
        error_set(m->work.error, CONFMAN_INVALID,
                  "a string is NULL or not UTF-8, or the value is not JSON");
        return;
    }
    buf_text(&call->id, m->id ? m->id : "");
    call->policy = merging_name(m->type);
    call->writes = true;
    /* Retry only if sending the write twice is harmless:
     * - A write to a max or min key (write_number) can always be repeated.
     * - Any other write needs an idempotency ID. The client must also have no fallback endpoints,
     *   because they may be in another region, which would not recognize the ID. */
    call->repeats = m->write == write_number || (m->id && c->n_preferred == c->n_endpoints);
    if (call_succeeded(m, call))
        decode_value(m, call);
    else if (strcmp(m->work.error->reason, "region_repeated") == 0)
        read_after_repetition(m);
}

static void attempt(struct merging *m)
{
    if (!check_type(m))
        return;
    if (m->write)
        write_value(m);
    else
        read_value(m);
}

static void do_merging(void *context)
{
    struct merging *m = context;
    struct confman *c = m->work.c;
    attempt(m);
    if (!m->outdated || m->work.error->code != CONFMAN_TYPE)
        return;
    monitor_enter(c->monitor);
    c->typed_len = 0;
    monitor_leave(c->monitor);
    *m->work.error = (struct confman_error){ .code = CONFMAN_OK };
    attempt(m);
}

static bool is_id(const char *id)
{
    size_t n = 0;
    while (id[n] > ' ' && id[n] <= '~')
        n++;
    return n && n <= ID_MAX && !id[n];
}

static enum confman_code run(struct confman *c, const char *key, struct merging m,
                             struct confman_value **out, struct confman_error *error)
{
    if (out)
        *out = NULL;
    if (!key || !key[0] || (!m.write && !out))
        return error_set(error, CONFMAN_MISUSE, "key or out is NULL or empty");
    if (m.id && !is_id(m.id))
        return error_set(error, CONFMAN_INVALID, "an id has 1 to 128 visible ASCII characters");
    m.key = key;
    m.out = out;
    return work_run(&m.work, c, error, do_merging);
}

/* ---- public API ---- */

enum confman_code confman_value_get(struct confman *c, const char *key, struct confman_value **out,
                                    struct confman_error *error)
{
    return run(c, key, (struct merging){ .types = ANY_TYPE }, out, error);
}

enum confman_code confman_counter_add(struct confman *c, const char *key, int64_t amount,
                                      const char *id, struct confman_value **out,
                                      struct confman_error *error)
{
    struct merging m = { .types = TYPE(COUNTER) | TYPE(BOUNDED_COUNTER),
                         .write = write_add,
                         .number = amount,
                         .id = id };
    return run(c, key, m, out, error);
}

enum confman_code confman_counter_give(struct confman *c, const char *key, int64_t amount,
                                       const char *region, const char *id,
                                       struct confman_value **out, struct confman_error *error)
{
    struct merging m = { .types = TYPE(BOUNDED_COUNTER),
                         .write = write_give,
                         .number = amount,
                         .text = region,
                         .id = id };
    return run(c, key, m, out, error);
}

static struct merging set_operation(const char *verb, const char *const *elements, size_t count)
{
    return (struct merging){
        .types = TYPE(SET), .write = write_list, .verb = verb, .list = elements, .count = count
    };
}

enum confman_code confman_set_add(struct confman *c, const char *key, const char *const *elements,
                                  size_t count, struct confman_value **out,
                                  struct confman_error *error)
{
    return run(c, key, set_operation("add", elements, count), out, error);
}

enum confman_code confman_set_remove(struct confman *c, const char *key,
                                     const char *const *elements, size_t count,
                                     struct confman_value **out, struct confman_error *error)
{
    return run(c, key, set_operation("remove", elements, count), out, error);
}

enum confman_code confman_sibling_write(struct confman *c, const char *key, const char *json,
                                        const char *const *replaces, size_t count,
                                        struct confman_value **out, struct confman_error *error)
{
    struct merging m = { .types = TYPE(SIBLINGS),
                         .write = write_sibling,
                         .verb = "replaces",
                         .text = json,
                         .list = replaces,
                         .count = count };
    return run(c, key, m, out, error);
}

enum confman_code confman_max_offer(struct confman *c, const char *key, int64_t number,
                                    struct confman_value **out, struct confman_error *error)
{
    struct merging m = { .types = TYPE(MAX), .write = write_number, .number = number };
    return run(c, key, m, out, error);
}

enum confman_code confman_min_offer(struct confman *c, const char *key, int64_t number,
                                    struct confman_value **out, struct confman_error *error)
{
    struct merging m = { .types = TYPE(MIN), .write = write_number, .number = number };
    return run(c, key, m, out, error);
}
