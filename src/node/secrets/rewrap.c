/* Background re-encryption after a key rotation: rewraps everything that older keys protect with
 * the newest key, then deletes the older keys.
 *
 * The leader rewraps a limited number of records per second and derives the remaining work from the
 * store alone. A new leader therefore continues the job, at worst by restarting a namespace and
 * skipping the finished records. Only the wrapped keys are rewritten; the data keeps its
 * ciphertext. Each write is conditional on the record and on the keys it now depends on, so a
 * concurrent write is never lost.
 *
 * Older keys are deleted after a full pass has found nothing that uses them. No new use can appear
 * behind the pass: a write of a new version is conditional on the namespace's keys
 * (region_write_replication_record), and any other write keeps the wrapped keys of the record it
 * read. Another region may still hold or deliver such a use, so with regions the deleted keys are
 * kept (core/secret/keyring.h).
 *
 * After the home has moved, a rotation waits until at least half of the regions know the new home.
 * It could otherwise overwrite a GLOBAL_QUORUM write that has not arrived yet. */
#include "base/format.h"
#include "core/config/restore/secret_draft.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/secrets/secret_int.h"

enum { REWRAP_BYTES = 4 << 20 }; /* bytes written per tick */

struct rewrap_pass {
    struct node *n;
    uint8_t root_id[CIPHER_ID]; /* id of the newest root key */
    bool open;                  /* true if unsealed, so that root_id is valid */
    bool has_old_roots;         /* a root key rotation is unfinished */
    int64_t left;               /* records that this tick may still write */
    size_t bytes;
    /* `stale` counts the key rings encrypted with an older root key. `waiting` counts those plus
     * the namespace key rings that still hold older keys. */
    size_t stale, waiting;
    bool unreadable;   /* some ring cannot be parsed, so it may need any root key */
    struct span first; /* first namespace that still holds older keys */
};

static bool is_stale(const struct rewrap_pass *p, const struct secret_keys *keys)
{
    for (size_t i = 0; p->open && i < keys->n; i++)
        if (memcmp(keys->items[i].by, p->root_id, CIPHER_ID) != 0)
            return true;
    return false;
}

/* Calls the callback `each` for every key ring that may need rewrapping. No ring may be skipped,
 * because the old root keys are dropped once no ring uses them. Transit keys need work only after a
 * root key rotation. */
static void each_ring(struct rewrap_pass *p,
                      void (*each)(struct rewrap_pass *p, const struct key_ring *r,
                                   const struct secret_keys *keys))
{
    static const struct {
        const char *root;
        enum secret_purpose purpose;
    } kinds[] = { { SECRET_SEAL "/", SECRET_OF_NAMESPACE },
                  { SECRET_TRANSIT, SECRET_OF_TRANSIT },
                  { SECRET_MESH, SECRET_OF_MESH } };
    struct node *n = p->n;
    /* Another home may deliver a ring that a kept root key encrypts. */
    bool rotated = p->has_old_roots || key_archive_read_keyrings(n, SPAN(SECRET_SEAL)).n;
    for (size_t k = 0; k < (rotated ? 3u : 1u); k++) {
        struct span root = span_text(kinds[k].root);
        struct kv_range range = { .key = root, .range_end = kv_prefix_end(root, &n->turn) };
        struct kv_range_result found;
        enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
        CHECK(e == ERR_OK);
        for (size_t i = 0; i < found.n; i++) {
            struct secret_keys keys;
            struct span at = kv_key(found.items[i]);
            struct key_ring r = { at, kinds[k].purpose, span_from(at, root.len) };
            if (secret_keys_read(kv_value(found.items[i]), &n->turn, &keys) == ERR_OK)
                each(p, &r, &keys);
            else
                p->unreadable = true;
        }
    }
}

static void count_ring(struct rewrap_pass *p, const struct key_ring *r,
                       const struct secret_keys *keys)
{
    bool stale = is_stale(p, keys), older = r->purpose == SECRET_OF_NAMESPACE && keys->n > 1;
    p->stale += stale;
    /* A sealed member cannot tell which root key encrypts a ring, so it must not report the ring as
     * done. */
    p->waiting += stale || older || (!p->open && p->has_old_roots);
    if (older && !p->first.len)
        p->first = r->name;
}

static void begin_pass(struct rewrap_pass *p, struct node *n)
{
    uint8_t root[CIPHER_KEY];
    struct secret_keys roots;
    *p = (struct rewrap_pass){ .n = n, .left = n->params.rewrap_rate };
    p->has_old_roots = seal_read_ring(n, SPAN(SECRET_SEAL), &roots) == ERR_OK && roots.n > 1;
    p->open = seal_get_root_key(n, NULL, root) == ERR_OK;
    if (p->open)
        cipher_id(root, p->root_id);
    cipher_wipe(root, sizeof(root));
}

void rewrap_get_progress(struct node *n, struct secret_answer *out)
{
    struct rewrap_pass p;
    begin_pass(&p, n);
    each_ring(&p, count_ring);
    out->n_waiting = p.waiting;
    out->working_on = replica_is_home_region_leader(n) ? p.first : SPAN_NONE;
    out->rewrapped = n->metrics.secrets_rewrapped;
}

/* ---- rewrapping key rings with the newest root key ---- */

static void rewrap_ring(struct rewrap_pass *p, const struct key_ring *r,
                        const struct secret_keys *keys)
{
    struct node *n = p->n;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    if (!is_stale(p, keys) || p->left <= 0)
        return;
    p->left--;
    buf_open(&b, n->turn.alloc);
    enum err e = ring_rewrap(n, r, keys, &b);
    if (e != ERR_OK) {
        slog(SLOG_ERROR, "keys cannot be sealed anew", "at=%s error=%s",
             slog_quote(arena_text(&n->turn, r->at)), slog_quote(err_text(e)));
        buf_close(&b);
        return;
    }
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL));
    txn_require_unchanged(&t, n->machine.kv, r->at);
    txn_put(&t, r->at, &b);
    if (replica_propose_txn(n, &t) == ERR_OK)
        replica_add_to_metric_on_commit(n, &n->metrics.secrets_rewrapped, 1);
}

/* ---- rewrapping secrets with the newest key of their namespace ---- */

/* Rewraps the data key of each version of s. Returns ERR_NOT_FOUND if none needs it. */
static enum err rewrap_versions(struct node *n, const struct key_ring *ring, struct span path,
                                struct secret *s)
{
    uint8_t newest[CIPHER_KEY], inner[CIPHER_KEY];
    int64_t number = 0;
    bool changed = false;
    enum err e = ring_get_key(n, ring, &number, newest);
    for (size_t i = 0; i < s->n && e == ERR_OK; i++) {
        struct secret_version *v = &s->versions[i];
        if (v->destroyed || v->key == number)
            continue;
        struct span bound = seal_build_aad(n, SECRET_OF_DATA_KEY, ring->name, path, v->number);
        e = ring_unwrap_key(n, ring, v->key, bound, v->wrapped, inner);
        if (e == ERR_OK)
            v->wrapped = seal_encrypt(n, newest, bound, span_of(inner, sizeof(inner)));
        v->key = number;
        changed = true;
    }
    cipher_wipe(newest, sizeof(newest));
    cipher_wipe(inner, sizeof(inner));
    return e == ERR_OK && !changed ? ERR_NOT_FOUND : e;
}

/* If this region is expelled, only a secret's last write becomes a conflict. So a rewrap names the
 * user whose write it replaces, unless all regions have that write. Otherwise the conflict would
 * look as if it held nothing of value. */
static struct span rewrap_author(struct node *n, const struct kv_version *v, struct span server)
{
    const struct machine *m = &n->machine;
    struct span user = kv_author(m->kv, v), prefix = ARENA_JOIN(&n->turn, server, SPAN(" for "));
    struct region_key_metadata e = region_get_key_replication_metadata(m->region, kv_key(v));
    if (!e.number || span_equal(user, server))
        return server;
    uint32_t group = region_get_key_placement(m->regions, kv_key(v)).group;
    if (e.number <=
        version_vector_get(region_get_stable_version_vector(m->region, group), e.origin))
        return server;
    return ARENA_JOIN(&n->turn, span_starts(user, prefix) ? SPAN_NONE : prefix,
                      user.len ? user : SPAN("anonymous"));
}

/* Rewraps one secret. Returns true if the secret still used an older key. */
static bool rewrap_secret(struct rewrap_pass *p, const struct key_ring *ring,
                          const struct kv_version *v)
{
    static const size_t root = sizeof(SECRET_ROOT) - 1;
    struct node *n = p->n;
    struct secret s;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    struct span key = kv_key(v), path = span_from(key, root + ring->name.len + 1);
    enum err e = secret_read(kv_value(v), &s);
    if (e == ERR_OK)
        e = rewrap_versions(n, ring, path, &s);
    if (e == ERR_NOT_FOUND)
        return false;
    if (e != ERR_OK) { /* the secret is unreadable anyway; keep its old key */
        n->metrics.secrets_rewrap_failed++;
        return true;
    }
    p->left--;
    p->bytes += v->value_size;
    buf_open(&b, n->turn.alloc);
    secret_write(&s, &b);
    txn_require_mod_revision(&t, key, v->mod_revision);
    txn_require_unchanged(&t, n->machine.kv, ring->at);
    txn_put(&t, key, &b);
    struct request r = txn_to_request(&t, true);
    r.author = rewrap_author(n, v, r.author);
    if (request_check(&r, &n->turn) == ERR_OK && replica_propose(n, &r, NULL, 0) == ERR_OK)
        replica_add_to_metric_on_commit(n, &n->metrics.secrets_rewrapped, 1);
    return true;
}

/* Rewraps the values that one draft holds. Returns true if one still used an older key. */
static bool rewrap_draft(struct node *n, const struct key_ring *ring, const struct kv_version *v)
{
    struct span root = secret_store_key(ring->name, SPAN_NONE, &n->turn), rest = kv_value(v);
    struct txn t = { .arena = &n->turn };
    struct held_secret held;
    struct buf all, one;
    struct secret s;
    bool found = false, failed = false;
    buf_open(&all, n->turn.alloc);
    buf_open(&one, n->turn.alloc);
    while (held_secret_next(&rest, &held)) {
        enum err e = span_starts(held.key, root) ? secret_read(held.record, &s) : ERR_NOT_FOUND;
        if (e == ERR_OK)
            e = rewrap_versions(n, ring, span_from(held.key, root.len), &s);
        if (e == ERR_OK) {
            buf_reset(&one);
            secret_write(&s, &one);
            held.record = buf_all(&one);
        }
        found |= e == ERR_OK;
        failed |= e != ERR_OK && e != ERR_NOT_FOUND;
        held_secret_write(&held, &all);
    }
    buf_close(&one);
    n->metrics.secrets_rewrap_failed += failed;
    txn_require_mod_revision(&t, kv_key(v), v->mod_revision);
    txn_require_unchanged(&t, n->machine.kv, ring->at);
    txn_put(&t, kv_key(v), &all);
    if (found && replica_propose_txn(n, &t) == ERR_OK)
        replica_add_to_metric_on_commit(n, &n->metrics.secrets_rewrapped, 1);
    return found || failed;
}

/* Returns true if a draft still holds a value that uses an older key. */
static bool rewrap_drafts(struct rewrap_pass *p, const struct key_ring *ring)
{
    struct kv_range range = { .key = keys_prefix(KEYS_DRAFT),
                              .range_end = keys_prefix_end(KEYS_DRAFT) };
    struct kv_range_result all;
    size_t start = draft_key(&p->n->turn, 0, "").len;
    bool found = false;
    enum err e = kv_range(p->n->machine.kv, &range, &p->n->turn, &all);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < all.n && !(found && p->bytes >= REWRAP_BYTES); i++) {
        struct span key = kv_key(all.items[i]);
        if (key.len > start && span_is(span_from(key, start), SECRET_DRAFT_SUFFIX) &&
            rewrap_draft(p->n, ring, all.items[i])) {
            p->bytes += all.items[i]->value_size;
            found = true;
        }
    }
    return found;
}

static void drop_older_keys(struct node *n, struct span at, const struct secret_keys *keys)
{
    struct secret_keys last = { &keys->items[keys->n - 1], 1, keys->deletable, keys->settings };
    struct txn t = { .arena = &n->turn };
    struct buf b;
    if (secrets_cluster_is_federated(n) && !key_archive_is_enabled(n))
        return; /* an older region would not find the kept keys */
    key_archive_add_encryption_keys_to_txn(
        n, &t, at, &(struct secret_keys){ .items = keys->items, .n = keys->n - 1 });
    buf_open(&b, n->turn.alloc);
    secret_keys_write(&last, &b);
    txn_require_unchanged(&t, n->machine.kv, at);
    txn_put(&t, at, &b);
    if (replica_propose_txn(n, &t) == ERR_OK)
        replica_log_on_commit(n, SLOG_INFO,
                              "keys of before are taken away: nothing is sealed by them any more",
                              "at=%s keys=%zu", slog_quote(arena_text(&n->turn, at)), keys->n - 1);
}

/* Rewraps one namespace at a time. The position within the namespace is kept between ticks. */
static void rewrap_namespace(struct rewrap_pass *p, const struct key_ring *r,
                             const struct secret_keys *keys)
{
    struct node *n = p->n;
    struct rewrap *w = &n->state.secrets->rewrap;
    struct kv_page page = { 0 };
    if (r->purpose != SECRET_OF_NAMESPACE || !span_equal(r->name, p->first) || p->left <= 0 ||
        is_stale(p, keys))
        return;
    struct span root = secret_store_key(r->name, SPAN_NONE, &n->turn);
    int64_t ring_revision = kv_get(n->machine.kv, r->at, 0)->mod_revision;
    /* After another rotation, the secrets that the pass has already seen use an older key. */
    if (!span_equal(buf_all(&w->name), r->name) || w->ring_revision != ring_revision) {
        w->ring_revision = ring_revision;
        buf_reset(&w->name);
        buf_span(&w->name, r->name);
        buf_reset(&w->next);
        w->found = 0;
    }
    struct span from = w->next.len ? buf_all(&w->next) : root;
    while (p->left > 0 && p->bytes < REWRAP_BYTES && !page.over) {
        if (kv_page(n->machine.kv, from, kv_prefix_end(root, &n->turn), kv_revision(n->machine.kv),
                    100, &n->turn, &page) != ERR_OK)
            return;
        for (size_t i = 0; i < page.n; i++)
            w->found += rewrap_secret(p, r, page.items[i]);
        p->left -= (int64_t)page.n / 100; /* scanning also uses up the budget */
        from = page.next;
    }
    buf_reset(&w->next);
    if (!page.over) {
        buf_span(&w->next, from);
        return;
    }
    if (!w->found && !rewrap_drafts(p, r))
        drop_older_keys(n, r->at, keys);
    w->found = 0; /* repeat until a pass finds nothing */
}

void rewrap_tick(struct node *n)
{
    struct rewrap_pass p;
    struct secret_keys roots;
    if (!replica_is_home_region_leader(n) || !cluster_can_serve_reads(n)) {
        n->state.secrets->rewrap.waiting = 0;
        buf_reset(&n->state.secrets->rewrap.name);
        return;
    }
    begin_pass(&p, n);
    each_ring(&p, count_ring);
    n->state.secrets->rewrap.waiting = p.waiting;
    /* A rewrapped old value would win against a newer one that is still on its way here. */
    if (!p.open || n->subsystems.hooks->regions->may_lack_writes(n, SPAN(SECRET_SEAL)))
        return;
    if (p.stale)
        each_ring(&p, rewrap_ring);
    else if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) == ERR_OK && roots.n > 1 && !p.unreadable)
        drop_older_keys(n, SPAN(SECRET_SEAL), &roots);
    else
        n->metrics.secrets_rewrap_failed += p.unreadable;
    if (p.waiting)
        each_ring(&p, rewrap_namespace);
}

size_t rewrap_waiting(const struct node *n)
{
    return n->state.secrets->rewrap.waiting;
}

void rewrap_open(struct node *n)
{
    struct rewrap *w = &n->state.secrets->rewrap;
    buf_open(&w->name, &n->alloc);
    buf_open(&w->next, &n->alloc);
}

void rewrap_close(struct node *n)
{
    buf_close(&n->state.secrets->rewrap.name);
    buf_close(&n->state.secrets->rewrap.next);
}
