/* Key-value transactions (conditions, "then" and "otherwise" operations), and the query for an
 * election's leader. */
#include <stdio.h>
#include <stdlib.h>
#include "libconfman/confman_int.h"
#include "wire/protobuf/etcd_pb.h"
#include "wire/protobuf/protobuf.h"

enum { OPERATIONS_MAX = 10000 };

/* The result returned to the caller, together with the memory that backs it. */
struct owned_result {
    struct confman_result result; /* must be the first field */
    struct alloc alloc;
    struct arena arena;
};

void confman_result_free(struct confman_result *result)
{
    struct owned_result *k = (struct owned_result *)(void *)result;
    if (!k)
        return;
    arena_close(&k->arena);
    free(k);
}

static struct owned_result *new_result(void)
{
    struct owned_result *k = calloc(1, sizeof(*k));
    CHECK(k != NULL); /* out of memory; work_run turns the failed CHECK into an error */
    alloc_heap(&k->alloc);
    arena_open(&k->arena, &k->alloc);
    return k;
}

/* ---- encoding the request ---- */

static bool write_condition(const struct confman_condition *c, struct pb_compare *out)
{
    /* The protobuf field number in etcd's Compare.target_union for each property of a key. */
    static const uint32_t fields[] = { 4, 5, 6, 7, 8 };
    if (!c->key || !c->key[0] || (unsigned)c->property > CONFMAN_KEY_LEASE ||
        (unsigned)c->relation > CONFMAN_NOT_EQUAL ||
        (c->property == CONFMAN_KEY_VALUE && c->value_size && !c->value))
        return false;
    *out = (struct pb_compare){ .which_target_union = fields[c->property],
                                .result = (int32_t)c->relation,
                                .target = (int32_t)c->property,
                                .key = span_text(c->key),
                                .value = span_of(c->value, c->value_size) };
    int64_t *numbers[] = { &out->version, &out->create_revision, &out->mod_revision, NULL,
                           &out->lease };
    if (numbers[c->property])
        *numbers[c->property] = c->number;
    return true;
}

/* Returns the first key after all keys with the prefix, or "\0" (no upper limit) if there is
 * none. */
static struct span prefix_end(struct span prefix, struct arena *arena)
{
    struct span end = arena_copy(arena, prefix);
    uint8_t *bytes = (uint8_t *)(uintptr_t)end.data;
    while (end.len && bytes[end.len - 1] == 0xff)
        end.len--;
    if (!end.len)
        return span_of("", 1);
    bytes[end.len - 1]++;
    return end;
}

static bool write_operation(const struct confman_operation *o, struct arena *arena,
                            struct pb_request_op *out)
{
    struct span key = o->key ? span_text(o->key) : SPAN_NONE;
    struct span end = o->prefix ? prefix_end(key, arena) : SPAN_NONE;
    if (!o->key || (!key.len && !o->prefix) || (o->verb == CONFMAN_WRITE && o->prefix) ||
        (o->value_size && !o->value))
        return false;
    if (!key.len)
        key = span_of("", 1); /* an empty prefix means all keys, whose range starts at "\0" */
    if (o->verb == CONFMAN_READ) {
        out->request_range = ARENA_NEW(arena, struct pb_range_request);
        *out->request_range = (struct pb_range_request){ .key = key, .range_end = end };
        out->which_request = 1;
    } else if (o->verb == CONFMAN_WRITE) {
        out->request_put = ARENA_NEW(arena, struct pb_put_request);
        *out->request_put = (struct pb_put_request){ .key = key,
                                                     .value = span_of(o->value, o->value_size),
                                                     .lease = o->lease };
        out->which_request = 2;
    } else if (o->verb == CONFMAN_REMOVE) {
        out->request_delete_range = ARENA_NEW(arena, struct pb_delete_range_request);
        *out->request_delete_range =
            (struct pb_delete_range_request){ .key = key, .range_end = end };
        out->which_request = 3;
    }
    return out->which_request != 0;
}

static bool write_list(const struct confman_operation *list, size_t n, struct arena *arena,
                       struct pb_request_op **out, size_t *n_out, bool *writes)
{
    bool ok = n <= OPERATIONS_MAX && (list || !n);
    *out = ARENA_ARRAY(arena, struct pb_request_op, ok ? n + 1 : 1);
    *n_out = n;
    for (size_t i = 0; ok && i < n; i++) {
        ok = write_operation(&list[i], arena, &(*out)[i]);
        *writes = *writes || list[i].verb != CONFMAN_READ;
    }
    return ok;
}

static bool write_txn(const struct confman_txn *txn, struct arena *arena, struct buf *out,
                      bool *writes)
{
    struct pb_txn_request m = { .n_compare = txn->condition_count };
    bool ok = m.n_compare <= OPERATIONS_MAX && (txn->conditions || !m.n_compare);
    m.compare = ARENA_ARRAY(arena, struct pb_compare, ok ? m.n_compare + 1 : 1);
    for (size_t i = 0; ok && i < m.n_compare; i++)
        ok = write_condition(&txn->conditions[i], &m.compare[i]);
    ok = ok && write_list(txn->then, txn->then_count, arena, &m.success, &m.n_success, writes) &&
         write_list(txn->otherwise, txn->otherwise_count, arena, &m.failure, &m.n_failure, writes);
    if (ok)
        pb_txn_request_encode(&m, out);
    return ok;
}

/* ---- decoding the response ---- */

static void copy_key(const struct pb_key_value *kv, struct arena *arena, struct confman_key *out)
{
    *out = (struct confman_key){ .key = arena_text(arena, kv->key),
                                 .value = arena_text(arena, kv->value),
                                 .value_size = kv->value.len,
                                 .version = kv->version,
                                 .created = kv->create_revision,
                                 .modified = kv->mod_revision,
                                 .lease = kv->lease };
}

static void copy_effect(const struct pb_response_op *r, struct arena *arena,
                        struct confman_effect *out)
{
    if (r->which_response == 3 && r->response_delete_range)
        out->count = (size_t)r->response_delete_range->deleted;
    else if (r->which_response == 2)
        out->count = 1;
    if (r->which_response != 1 || !r->response_range)
        return;
    struct confman_key *keys = ARENA_ARRAY(arena, struct confman_key, r->response_range->n_kvs + 1);
    for (size_t i = 0; i < r->response_range->n_kvs; i++)
        copy_key(&r->response_range->kvs[i], arena, &keys[i]);
    out->count = r->response_range->n_kvs;
    out->keys = keys;
}

static bool read_txn_response(struct span message, struct arena *scratch,
                              struct confman_result **out)
{
    struct pb_txn_response r;
    if (pb_txn_response_decode(message, scratch, &r) != ERR_OK)
        return false;
    struct owned_result *k = new_result();
    struct confman_effect *effects =
        ARENA_ARRAY(&k->arena, struct confman_effect, r.n_responses + 1);
    for (size_t i = 0; i < r.n_responses; i++)
        copy_effect(&r.responses[i], &k->arena, &effects[i]);
    k->result = (struct confman_result){ .held = r.succeeded,
                                         .revision = r.header ? r.header->revision : 0,
                                         .count = r.n_responses,
                                         .effects = effects };
    *out = &k->result;
    return true;
}

static bool read_leader_response(struct span message, struct arena *scratch,
                                 struct confman_result **out)
{
    struct pb_leader_response r;
    if (pb_leader_response_decode(message, scratch, &r) != ERR_OK || !r.kv)
        return false;
    struct owned_result *k = new_result();
    struct confman_effect *effect = ARENA_NEW(&k->arena, struct confman_effect);
    struct confman_key *key = ARENA_NEW(&k->arena, struct confman_key);
    copy_key(r.kv, &k->arena, key);
    *effect = (struct confman_effect){ 1, key };
    k->result = (struct confman_result){ 1, r.header ? r.header->revision : 0, 1, effect };
    *out = &k->result;
    return true;
}

/* ---- public API ---- */

struct call_args {
    struct work work;
    const struct confman_txn *txn;
    const char *name;
    struct confman_result **out;
};

static void call_grpc(struct call_args *a, const char *path, const struct buf *body, bool writes,
                      bool (*take)(struct span message, struct arena *scratch,
                                   struct confman_result **out))
{
    struct confman_error *error = a->work.error;
    struct arena scratch;
    struct span message;
    struct rpc *call = rpc_new("POST");
    CHECK(call != NULL);
    buf_text(&call->path, path);
    buf_span(&call->body, buf_all(body));
    call->grpc = true;
    call->writes = writes;
    if (!rpc_wait(a->work.c, call, error))
        return;
    arena_open(&scratch, &call->alloc);
    if (error->code == CONFMAN_OK && a->out &&
        (!rpc_message(call, &message) || !take(message, &scratch, a->out)))
        error_set(error, CONFMAN_PROTOCOL,
                  "the server's response cannot be decoded: is it a confman server?");
    arena_close(&scratch);
    rpc_free(call);
}

static void do_txn(void *context)
{
    struct call_args *a = context;
    struct arena arena;
    struct alloc alloc;
    struct buf body;
    bool writes = false;
    alloc_heap(&alloc);
    arena_open(&arena, &alloc);
    buf_open(&body, &alloc);
    if (write_txn(a->txn, &arena, &body, &writes))
        call_grpc(a, "/etcdserverpb.KV/Txn", &body, writes, read_txn_response);
    else
        error_set(a->work.error, CONFMAN_INVALID,
                  "a condition or operation has no key, or an unknown kind");
    buf_close(&body);
    arena_close(&arena);
}

enum confman_code confman_txn(struct confman *c, const struct confman_txn *txn,
                              struct confman_result **result, struct confman_error *error)
{
    struct call_args a = { .txn = txn, .out = result };
    if (result)
        *result = NULL;
    if (!txn || txn->size < offsetof(struct confman_txn, otherwise_count) + sizeof(size_t))
        return error_set(error, CONFMAN_MISUSE, "txn is NULL, or not CONFMAN_TXN");
    return work_run(&a.work, c, error, do_txn);
}

static void do_leader(void *context)
{
    struct call_args *a = context;
    struct pb_leader_request m = { .name = span_text(a->name) };
    struct alloc alloc;
    struct buf body;
    alloc_heap(&alloc);
    buf_open(&body, &alloc);
    pb_leader_request_encode(&m, &body);
    call_grpc(a, "/v3electionpb.Election/Leader", &body, false, read_leader_response);
    /* etcd's "no leader" error has no status code of its own, so it is recognized by its text. */
    if (strcmp(a->work.error->text, "election: no leader") == 0)
        a->work.error->code = CONFMAN_NOT_FOUND;
    buf_close(&body);
}

enum confman_code confman_leader(struct confman *c, const char *name, struct confman_result **out,
                                 struct confman_error *error)
{
    struct call_args a = { .name = name, .out = out };
    if (!out || !name || !name[0])
        return error_set(error, CONFMAN_MISUSE, "out is NULL, or there is no name");
    *out = NULL;
    return work_run(&a.work, c, error, do_leader);
}
