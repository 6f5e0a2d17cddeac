/* Remembers what `confman import consul --to` has imported, so that a later import can tell a
 * change in Consul from one that was made here.
 *
 * The cluster has one record for each item, with a fingerprint of what was imported. An item that
 * no longer matches its record was changed or deleted here. The records are named by a hash, and
 * are shared by all regions, because each datacenter's import meets the same tokens. */
#include "cli/import/consul/consul_int.h"
#include "base/text.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/kv/kv.h"
#include "io/cipher/cipher.h"

#define RECORDS "confman/imported/consul/"
#define SHARED_RECORDS RECORDS "acl/"

enum { FINGERPRINT_BYTES = 12, PAGE_RECORDS = 5000, TXN_RECORDS = 100 };

const char *migration_fingerprint(struct migration *m, struct span contents)
{
    uint8_t hash[CIPHER_HASH];
    char hex[2 * FINGERPRINT_BYTES + 1] = "";
    cipher_hash(contents, hash);
    hex_encode(span_of(hash, FINGERPRINT_BYTES), hex);
    return arena_text(m->arena, span_text(hex));
}

static const char *local_records(struct migration *m)
{
    struct span name = m->datacenters->n ? m->datacenters->items[0].text : SPAN_NONE;
    return arena_format(m->arena, RECORDS "dc/%s/", migration_url_escape(m, name));
}

const char *migration_record_of(struct migration *m, const char *kind, struct span id)
{
    bool shared = strcmp(kind, "account") == 0 || strcmp(kind, "role") == 0;
    return arena_format(m->arena, "%s%s/%s", shared ? SHARED_RECORDS : local_records(m), kind,
                        migration_fingerprint(m, id));
}

/* Calls etcd's API in the home region, and closes the request. */
static int call_home(struct migration *m, const char *method, struct buf *request,
                     struct span *answer)
{
    struct client *c = migration_client_for(m, MOVE_RAW);
    struct options before = m->rest.options;
    m->rest.options.quiet = false;
    m->rest.options.consistency = "home";
    int status = c ? client_call(c, method, request, answer) : m->status;
    m->rest.options = before;
    buf_close(request);
    return status;
}

/* ---- reading ---- */

static void read_records(struct migration *m, struct span prefix)
{
    struct pb_range_request q = { .key = prefix,
                                  .range_end = kv_prefix_end(prefix, m->arena),
                                  .limit = PAGE_RECORDS };
    struct pb_range_response page = { .more = true };
    while (page.more && !migration_has_failed(m)) {
        struct buf request;
        struct span answer;
        buf_open(&request, &cli_heap);
        pb_range_request_encode(&q, &request);
        m->status = call_home(m, "/etcdserverpb.KV/Range", &request, &answer);
        if (m->status == EXIT_DONE && pb_range_response_decode(answer, m->arena, &page) != ERR_OK)
            m->status = cli_report_malformed_response();
        if (m->status != EXIT_DONE || !page.n_kvs)
            return;
        for (const struct pb_key_value *kv = page.kvs; kv < page.kvs + page.n_kvs; kv++)
            json_object_setn_new_nocheck(m->remembered, (const char *)kv->key.data, kv->key.len,
                                         jsonr_new_string(kv->value));
        q.key = ARENA_JOIN(m->arena, page.kvs[page.n_kvs - 1].key, SPAN("\0"));
    }
}

void migration_read_memory(struct migration *m)
{
    read_records(m, SPAN(SHARED_RECORDS));
    m->remembers_acls = json_object_size(m->remembered) > 0;
    read_records(m, span_text(local_records(m)));
}

static bool is_same(const char *a, const char *b)
{
    return a && b ? strcmp(a, b) == 0 : a == b;
}

bool migration_is_unchanged_here(const struct migration *m, const char *record, const char *here)
{
    return is_same(json_string_value(json_object_get(m->remembered, record)), here);
}

bool migration_may_change(struct migration *m, const struct migration_write *w, const char *here)
{
    if (is_same(here, w->fingerprint)) {
        if (!migration_is_unchanged_here(m, w->record, here))
            migration_remember(m, w->record, here);
        return false;
    }
    if (m->overwrites || migration_is_unchanged_here(m, w->record, here))
        return true;
    const char *why = "it differs here, and no import is known to have written it";
    if (json_object_get(m->remembered, w->record))
        why = here ? "it was changed here" : "it was deleted here";
    migration_skip_item(m, w->kind, w->name,
                        arena_format(m->arena, "%s; --overwrite %s it", why,
                                     w->fingerprint ? "imports" : "deletes"));
    return false;
}

/* ---- writing ---- */

void migration_remember(struct migration *m, const char *record, const char *fingerprint)
{
    json_object_set_new_nocheck(m->unsaved, record,
                                fingerprint ? json_string_nocheck(fingerprint) : json_null());
}

static struct pb_request_op put_op(struct migration *m, const char *key, struct span value)
{
    struct pb_put_request *put = ARENA_NEW(m->arena, struct pb_put_request);
    *put = (struct pb_put_request){ .key = arena_copy(m->arena, span_text(key)), .value = value };
    return (struct pb_request_op){ .which_request = 2, .request_put = put };
}

static struct pb_request_op delete_op(struct migration *m, const char *key)
{
    struct pb_delete_range_request *del = ARENA_NEW(m->arena, struct pb_delete_range_request);
    del->key = arena_copy(m->arena, span_text(key));
    return (struct pb_request_op){ .which_request = 3, .request_delete_range = del };
}

static int commit(struct migration *m, struct pb_request_op *ops, size_t n)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&(struct pb_txn_request){ .success = ops, .n_success = n }, &request);
    return call_home(m, "/etcdserverpb.KV/Txn", &request, &answer);
}

int migration_save_memory(struct migration *m, bool all)
{
    int status = EXIT_DONE;
    while (status == EXIT_DONE && json_object_size(m->unsaved) >= (all ? 1 : TXN_RECORDS)) {
        struct pb_request_op ops[TXN_RECORDS];
        size_t n = 0;
        for (void *at; n < TXN_RECORDS && (at = json_object_iter(m->unsaved)) != NULL;) {
            const char *record = json_object_iter_key(at);
            const json_t *value = json_object_iter_value(at);
            ops[n++] = json_is_null(value)
                           ? delete_op(m, record)
                           : put_op(m, record, arena_copy(m->arena, jsonr_string_to_span(value)));
            json_object_del(m->unsaved, record);
        }
        status = commit(m, ops, n);
    }
    return status;
}

int migration_put_with_record(struct migration *m, const struct migration_write *w)
{
    struct pb_request_op ops[] = { put_op(m, w->path, w->body),
                                   put_op(m, w->record, span_text(w->fingerprint)) };
    return commit(m, ops, sizeof(ops) / sizeof(*ops));
}
