/* Protects the server's own keys from raw requests (etcd's API).
 *
 * A narrow role, such as one that may register a service, is stored as permissions on some of those
 * keys. Such permissions must work only through the dedicated API, which validates writes and
 * filters reads. So a raw request for a protected key needs more: a permission on all of
 * "confman/". The column "raw" of keys.def says which keys are protected.
 *
 * Raw writes are checked before they are proposed. The state machine could not check them later,
 * because the log does not record which writes were raw. */
#include "core/keys/keys.h"
#include "core/machine/machine.h"

struct needs {
    const struct machine *machine;
    const struct request *request;
    bool read, write; /* the permissions on all of "confman/" that the request needs */
};

static bool holds(const struct needs *needs, enum auth_right right, struct span key,
                  struct span end)
{
    const struct request *r = needs->request;
    return auth_may(needs->machine->auth, r->author, r->auth_revision, right, key, end) == ERR_OK;
}

/* Returns `key` with its prefix "confman/log/" replaced by `root`. The result is stored in `out`,
 * and is truncated if it does not fit. */
static struct span move_below(struct span root, struct span key, struct keys_buffer *out)
{
    if (!key.len)
        return SPAN_NONE;
    struct span rest = span_from(key, keys_prefix(KEYS_LOG).len);
    size_t available = KEYS_BUFFER_BYTES - root.len,
           len = rest.len < available ? rest.len : available;
    memcpy(out->bytes, root.data, root.len);
    memcpy(out->bytes + root.len, rest.data, len);
    return span_of(out->bytes, root.len + len);
}

/* True if the caller can access these change log keys only through a permission that an earlier
 * release granted by mistake.
 *
 * Those releases granted "confman/log/ENV/PREFIX" along with "confman/config/ENV/PREFIX". But the
 * log's layout is "confman/log/KIND/ENV/", where KIND is for example "config". So the grant for an
 * environment named "config" covers the logs of all environments.
 *
 * The access is legitimate, and the result false, if the caller has permission on the whole log, or
 * on the keys whose changes these log keys describe. */
static bool relies_on_obsolete_grant(const struct needs *needs, enum auth_right right,
                                     struct span key, struct span end)
{
    struct span reasons = keys_prefix(KEYS_LOG);
    struct keys_buffer from, to;
    if (!span_starts(key, reasons) || (end.len && !span_starts(end, reasons)))
        return false;
    if (holds(needs, right, reasons, keys_prefix_end(KEYS_LOG)) ||
        !holds(needs, AUTH_READ, move_below(keys_prefix(KEYS_CONFIG), key, &from), SPAN_NONE))
        return false;
    return key.len > KEYS_BUFFER_BYTES || end.len > KEYS_BUFFER_BYTES ||
           !holds(needs, right, move_below(KEYS_RESERVED, key, &from),
                  move_below(KEYS_RESERVED, end, &to));
}

static void add_read(struct needs *needs, struct span key, struct span range_end)
{
    needs->read |= relies_on_obsolete_grant(needs, AUTH_READ, key, range_end);
    needs->read |= keys_get_range_protection_level(key, range_end) == KEYS_RAW_HIDDEN;
}

static void add_write(struct needs *needs, struct span key, struct span range_end, bool prev_kv)
{
    enum keys_protection protection = keys_get_range_protection_level(key, range_end);
    needs->write |=
        protection != KEYS_RAW_OPEN || relies_on_obsolete_grant(needs, AUTH_WRITE, key, range_end);
    if (prev_kv)
        add_read(needs, key, range_end);
}

static void add_put(struct needs *needs, const struct machine *m, const struct kv_put *p)
{
    add_write(needs, p->key, SPAN_NONE, p->prev_kv);
    needs->write |= p->lease && lease_has_protected_keys(m->lease, p->lease);
}

/* Adds the permissions that a transaction needs for its compares and for each of its two branches.
 * The recursion is safe because the decoder limits the nesting depth. */
static void add_txn(struct needs *needs, const struct machine *m, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_compares; i++)
        add_read(needs, t->compares[i].key, t->compares[i].range_end);
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_RANGE)
            add_read(needs, op->range.key, op->range.range_end);
        else if (op->type == KV_OP_PUT)
            add_put(needs, m, &op->put);
        else if (op->type == KV_OP_DELETE)
            add_write(needs, op->del.key, op->del.range_end, op->del.prev_kv);
        else if (op->type == KV_OP_TXN)
            add_txn(needs, m, op->txn);
    }
}

static struct needs needs_of(const struct machine *m, const struct request *r)
{
    struct needs needs = { .machine = m, .request = r };
    if (r->type == REQUEST_RANGE)
        add_read(&needs, r->range.key, r->range.range_end);
    else if (r->type == REQUEST_PUT)
        add_put(&needs, m, &r->put);
    else if (r->type == REQUEST_TXN)
        add_txn(&needs, m, &r->txn);
    else if (r->type == REQUEST_DELETE)
        add_write(&needs, r->del.key, r->del.range_end, r->del.prev_kv);
    else if (r->type == REQUEST_WATCH_ADD)
        add_read(&needs, r->watch.key, r->watch.range_end);
    else if (r->type == REQUEST_LEASE_REVOKE || r->type == REQUEST_LEASE_RENEW)
        needs.write = lease_has_protected_keys(m->lease, r->lease.id);
    else if (r->type == REQUEST_LEASE_LOOK)
        needs.read = r->lease.keys && lease_has_protected_keys(m->lease, r->lease.id);
    return needs;
}

static enum err covers_reserved(const struct machine *m, const struct request *r,
                                enum auth_right right)
{
    return auth_may(m->auth, r->author, r->auth_revision, right, KEYS_RESERVED, KEYS_RESERVED_END);
}

enum err machine_authorize_raw_request(const struct machine *m, const struct request *r)
{
    if (!auth_enabled(m->auth) || r->auth_revision == REQUEST_BY_NODE)
        return ERR_OK;
    struct needs needs = needs_of(m, r);
    enum err e = needs.write ? covers_reserved(m, r, AUTH_WRITE) : ERR_OK;
    return e == ERR_OK && needs.read ? covers_reserved(m, r, AUTH_READ) : e;
}
