/* REST API for plain keys, where the request body is the raw value. Keys under "confman/" are
 * reserved for the server and have their own routes. */
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/siphash.h"
#include "base/text.h"
#include "api/rest/admin/region.h"
#include "api/rest/config/item.h"
#include "api/rest/config/key.h"
#include "wire/protobuf/protobuf.h"

#define RESERVED "confman/"
#define RESERVED_END "confman0" /* the first key after the reserved prefix */

/* ---- versions ---- */

/* Concurrent writes in different regions can give different values of a key the same write count.
 * So if several regions can write a key, its version in the REST API includes a hash of the value:
 * count * DIGESTS + hash % DIGESTS. The count wraps after COUNTS, so that the result stays below
 * 2^53 and is exact in JavaScript. */
enum { DIGESTS = 10000000, COUNTS = 900000000 };

static bool has_many_writers(const struct rest_call *c, struct span key)
{
    return c->world && c->world->has_many_writers &&
           c->world->has_many_writers(c->world->context, key);
}

/* Returns the version number that REST clients see for a key, normally its write count. If several
 * regions can write the key, concurrent writes can give different values the same count. For such a
 * key, seven decimal digits of the value's hash are appended to the count. The result still rises
 * with each write, and works as a precondition. */
int64_t rest_key_version(const struct rest_call *c, const struct kv_version *v)
{
    if (!v || !has_many_writers(c, kv_key(v)))
        return v ? kv_version(v) : 0;
    uint64_t hash = siphash((struct siphash_key){ 0, 0 }, kv_value(v), SPAN_NONE);
    return (1 + (kv_version(v) - 1) % COUNTS) * DIGESTS + (int64_t)(hash % DIGESTS);
}

/* True if the version number of `v` may have been used before, so that a client's ETag for an older
 * value could match `v`. That happens when a key is deleted and recreated, because its version
 * restarts at 1. Returns false once the versions from before the deletion are compacted, because
 * the deletion can then no longer be detected. */
static bool version_may_repeat(const struct rest_call *c, const struct kv *kv,
                               const struct kv_version *v)
{
    const struct kv_version *earlier;
    return !has_many_writers(c, kv_key(v)) &&
           kv_versions(kv, kv_key(v), kv_create_revision(v) - 1, &earlier, 1) > 0;
}

bool rest_conditional_write_needs_read_index(const struct rest_call *c)
{
    if (c->route == ROUTE_KEYS)
        return c->writes;
    return c->route == ROUTE_KEY && (c->writes || c->deletes) && c->has_version && c->version > 0 &&
           has_many_writers(c, c->key);
}

/* Plans a version precondition for a key that several regions can write. Such a version includes a
 * hash of the value, which a transaction cannot compare. So the version is checked here, and
 * replaced by a compare on mod_revision:
 * - If the version matches, the compare expects the current mod_revision, to catch concurrent
 *   writes.
 * - Otherwise the compare expects INT64_MAX, so that the transaction fails. */
enum err rest_plan_key(struct rest_call *c, const struct kv *kv, struct arena *arena,
                       const char **detail)
{
    struct kv_txn *t = &c->request.txn;
    (void)detail;
    if (!rest_conditional_write_needs_read_index(c))
        return ERR_OK;
    const struct kv_version *v = kv_get(kv, c->key, 0);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, t->n_compares);
    memcpy(compares, t->compares, t->n_compares * sizeof(*compares));
    compares[0].target = KV_IF_MOD;
    compares[0].number = v && rest_key_version(c, v) == c->version ? v->mod_revision : INT64_MAX;
    t->compares = compares;
    return ERR_OK;
}

/* ---- requests ---- */

const char *key_reserved_error(struct span key)
{
    return span_starts(key, SPAN(RESERVED))
               ? "keys below confman/ are the server's own; use routes such as /v1/config"
               : NULL;
}

static const char *key_error(struct span key)
{
    if (!key.len)
        return "the key is empty";
    if (key_reserved_error(key))
        return key_reserved_error(key);
    for (size_t i = 0; i < key.len; i++)
        if (key.data[i] < 0x20 || key.data[i] == 0x7f)
            return "the key has a control character; use /v3/kv for binary keys";
    return utf8_valid(key) ? NULL : "the key is not UTF-8; use /v3/kv for binary keys";
}

bool key_parse_lease(struct span s, int64_t *out)
{
    uint64_t id;
    if (s.len > 16)
        return number_read(s, out) && *out > 0;
    if (!hex_parse_u64(s, &id))
        return false;
    *out = (int64_t)id;
    return *out > 0;
}

static enum err read_put_or_delete(const struct http_request *http, const struct query *q,
                                   struct rest_call *c, struct arena *arena, const char **detail)
{
    struct kv_op op = { .type = KV_OP_DELETE, .del = { .key = c->key } };
    enum err e = rest_parse_preconditions(http, c, detail);
    if (e != ERR_OK)
        return e;
    if (c->writes)
        op = (struct kv_op){ .type = KV_OP_PUT,
                             .put = { .key = c->key, .value = arena_copy(arena, http->body) } };
    if (q->lease.len && (c->deletes || !key_parse_lease(q->lease, &op.put.lease)))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           c->deletes ? "lease is valid only for puts"
                                      : "lease must be the ID of a lease");
    rest_build_conditional_txn(c, c->key, op, arena);
    return ERR_OK;
}

/* Parses the query of a /v1/keys request. Rejects the parameters for environments, inheritance and
 * references, which apply only to configs. */
static enum err read_query(const struct http_request *http, struct arena *arena,
                           struct rest_call *c, struct query *q, const char **detail)
{
    enum err e = rest_parse_query(http, arena, c, q, detail);
    if (e == ERR_OK && (c->own || c->resolve || !span_is(c->environment, "default")))
        return http_refuse(detail, ERR_BAD_REQUEST, "plain keys have no environment");
    return e;
}

enum err rest_parse_key_request(const struct http_request *http, struct arena *arena,
                                struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = read_query(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = rest_decode_path_param(c, arena, &c->key, detail);
    if (e == ERR_OK && (*detail = key_error(c->key)) != NULL)
        e = ERR_BAD_REQUEST;
    if (e != ERR_OK)
        return e;
    if (c->writes || c->deletes)
        return read_put_or_delete(http, &q, c, arena, detail);
    c->has_tag = http_header_find(http, "if-none-match", &c->tag);
    c->request.type = REQUEST_RANGE;
    c->request.range = (struct kv_range){ .key = c->key, .revision = q.revision };
    return ERR_OK;
}

/* ---- lists, which skip the reserved keys ---- */

static struct kv_op range_op(const struct rest_call *c, struct span from, struct span end)
{
    struct kv_range r = {
        .key = from, .range_end = end, .limit = c->limit, .revision = c->revision, .page = true
    };
    return (struct kv_op){ .type = KV_OP_RANGE, .range = r };
}

enum err rest_parse_keys_request(const struct http_request *http, struct arena *arena,
                                 struct rest_call *c, const char **detail)
{
    if (span_is(http->method, "POST"))
        return key_parse_changes(http, arena, c, detail);
    struct query q;
    enum err e = read_query(http, arena, c, &q, detail);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2);
    size_t n = 0;
    if (e != ERR_OK)
        return e;
    c->limit = q.limit ? q.limit : REST_PAGE_DEFAULT;
    c->revision = q.revision;
    if (q.page_token.len && (!page_token_read(q.page_token, arena, &c->revision, &c->after) ||
                             !span_starts(c->after, q.prefix)))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "page_token is not one that was given out for this list and revision");
    if (span_starts(q.prefix, SPAN(RESERVED)))
        return http_refuse(detail, ERR_BAD_REQUEST, key_error(q.prefix));
    struct span end = q.prefix.len ? kv_prefix_end(q.prefix, arena) : SPAN("\0");
    struct span from = c->after.len   ? ARENA_JOIN(arena, c->after, SPAN("\0"))
                       : q.prefix.len ? q.prefix
                                      : SPAN("\0");
    bool around = span_starts(SPAN(RESERVED), q.prefix);
    if (!around || span_compare(from, SPAN(RESERVED)) < 0)
        ops[n++] = range_op(c, from, around ? SPAN(RESERVED) : end);
    if (around)
        ops[n++] = range_op(
            c, span_compare(from, SPAN(RESERVED_END)) > 0 ? from : SPAN(RESERVED_END), end);
    c->filterable = true;
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = n };
    return ERR_OK;
}

/* ---- responses ---- */

static void write_metadata(struct jsonw *w, const struct kv *kv, const struct kv_version *v,
                           int64_t version)
{
    struct span by = kv_author(kv, v);
    jsonw_put_number(w, "version", version);
    jsonw_put_number(w, "revision", v->mod_revision);
    if (kv_lease(v))
        rest_write_id_field(w, "lease", (uint64_t)kv_lease(v));
    jsonw_put_time(w, "updated_at", kv_updated_ms(v));
    jsonw_put_text(w, "updated_by", by.len ? by : SPAN("anonymous"));
}

static void written_answer(const struct rest_call *call, const struct kv *kv,
                           const struct reply *reply, struct arena *arena, struct http_answer *out)
{
    const struct kv_txn_result *t = &reply->txn;
    if (!t->succeeded) {
        const struct kv_range_result *now = &t->ops[0].range;
        int64_t version = rest_key_version(call, now->n ? now->items[0] : NULL);
        if (call->has_version || call->must_exist || call->create_only)
            http_build_error_with_resource_version(ERR_PRECONDITION, VERSION_NOW, version, arena,
                                                   out);
        else
            http_build_error(ERR_NOT_FOUND, "there is no such key", arena, out);
        return;
    }
    if (call->deletes) {
        deletion_answer(call->key, reply->revision, arena, out);
        return;
    }
    const struct kv_version *v = t->ops[1].range.items[0];
    int64_t version = rest_key_version(call, v);
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text(w, "key", call->key);
    /* Return the new value of a typed key, such as a counter. The client sent only an operation,
     * like an increment, and does not know the result. */
    if (v->type != KV_BYTES)
        config_write_value_and_type_json(w, kv_value(v), v->type);
    write_metadata(w, kv, v, version);
    http_finish_json_response(w, kv_is_creation(v) ? 201 : 200, arena, out);
    http_answer_add_header(out, "etag", version_tag(version, SPAN_NONE, arena));
}

static struct span decimal(int64_t v, struct arena *arena)
{
    return arena_format_span(arena, "%lld", (long long)v);
}

void rest_build_key_response(const struct rest_call *call, const struct kv *kv,
                             const struct reply *reply, struct arena *arena,
                             struct http_answer *out)
{
    if (reply->type == REQUEST_TXN) {
        written_answer(call, kv, reply, arena, out);
        return;
    }
    if (!reply->range.n) {
        http_build_error(ERR_NOT_FOUND, "there is no such key", arena, out);
        return;
    }
    const struct kv_version *v = reply->range.items[0];
    struct span tag = version_tag(rest_key_version(call, v), SPAN_NONE, arena);
    bool same = call->has_tag && (span_is(call->tag, "*") ||
                                  (span_equal(call->tag, tag) && !version_may_repeat(call, kv, v)));
    *out = (struct http_answer){ .status = same ? 304 : 200 };
    http_answer_add_header(out, "etag", tag);
    http_answer_add_header(out, "x-confman-revision", decimal(v->mod_revision, arena));
    if (same)
        return;
    out->body = arena_copy(arena, kv_value(v));
    http_answer_add_header(out, "content-type",
                           utf8_valid(out->body) ? SPAN("text/plain; charset=utf-8")
                                                 : SPAN("application/octet-stream"));
}

/* JSON's strings hold only UTF-8, so "key" alone would show different keys as the same. */
static void write_name(struct jsonw *w, struct span key, struct arena *arena)
{
    jsonw_put_text(w, "key", key);
    if (utf8_valid(key))
        return;
    struct buf b;
    buf_open(&b, arena->alloc);
    base64_encode(key, false, &b);
    jsonw_put_text(w, "key_base64", buf_all(&b));
    buf_close(&b);
}

void rest_build_keys_response(const struct rest_call *call, const struct kv *kv,
                              const struct reply *reply, struct arena *arena,
                              struct http_answer *out)
{
    if (call->writes) {
        key_build_changes_response(reply, arena, out);
        return;
    }
    const struct kv_txn_result *t = &reply->txn;
    int64_t revision = call->revision > 0 ? call->revision : reply->revision, n_listed = 0;
    const struct kv_version *last = NULL;
    bool more = false;
    size_t bytes = 0;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_array(&w, "items");
    for (size_t i = 0; i < t->n_ops; i++) {
        const struct kv_range_result *r = &t->ops[i].range;
        for (size_t k = 0; k < r->n && n_listed < call->limit && bytes < PAGE_VALUES_BYTES &&
                           b.len <= call->answer_bytes_max;
             k++, n_listed++) {
            last = r->items[k];
            bytes += last->value_size;
            jsonw_object(&w);
            write_name(&w, kv_key(last), arena);
            config_write_value_and_type_json(&w, kv_value(last), last->type);
            write_metadata(&w, kv, last, rest_key_version(call, last));
            jsonw_object_end(&w);
        }
        more = more || r->more || (r->n && last != r->items[r->n - 1]);
    }
    jsonw_array_end(&w);
    jsonw_put_number(&w, "revision", revision);
    if (more && last)
        jsonw_put_text(&w, "next_page_token", page_token(revision, kv_key(last), arena));
    rest_mark_list_if_acl_filtered(&w, call);
    jsonw_object_end(&w);
    rest_respond_list_page(call, &b, arena, out);
}
