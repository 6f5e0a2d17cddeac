/* The records of certificates and revocations, the CRLs made of them, and their removal. */
#include "base/number.h"
#include "base/text.h"
#include "core/region/table/table.h"
#include "node/pki/pki_int.h"

enum {
    FORMAT = 1,
    SERIAL_TEXT_MAX = 64,
    CRL_VALID_S = 3 * 24 * 3600,
    CRL_BACKDATE_S = 60,
    CRL_NUMBERS = 1000000000, /* for each period */
    SWEEP_KEYS = 2000,        /* examined each second */
    /* The time that the writes of a region are given to reach the others. */
    REGION_GRACE_S = 600,
};

/* ---- certificates ---- */

#define RECORD_TEXTS(X)                                                                            \
    X(issuer_id) X(project) X(environment) X(user) X(client) X(instance) X(certificate)
#define RECORD_TIMES(X) X(from_s) X(issued_s)

static struct span key_of(enum keys_prefix_id prefix, const struct pki_certificate *c,
                          struct arena *arena)
{
    return pki_key(prefix, c->store, ARENA_JOIN(arena, c->role, SPAN("/"), c->serial), arena);
}

/* Takes a time in milliseconds and a space from a value. Returns seconds, or 0. */
static int64_t cut_time(struct span *value)
{
    int64_t ms;
    return number_read(span_cut(value, ' '), &ms) ? ms / 1000 : 0;
}

enum err pki_put_certificate(struct pki_work *w, const struct pki_certificate *i)
{
    struct buf b;
    buf_open(&b, &w->request->call->node->alloc);
    buf_format(&b, "%lld ", (long long)i->until_s * 1000);
    buf_varint(&b, FORMAT);
    RECORD_TEXTS(PKI_WRITE_TEXT)
    RECORD_TIMES(PKI_WRITE_TIME)
    pki_encode_list(i->names, &b);
    bool fits = b.len <= PKI_RECORD_MAX;
    txn_put(w->txn, key_of(KEYS_PKI_CERT, i, w->txn->arena), &b);
    return fits ? ERR_OK
                : PKI_FAIL(w, ERR_CERTIFICATE_REFUSED,
                           "the certificate and its names take more than 16 KiB; use fewer names");
}

/* Returns false if the record is damaged or has expired. *i points into the store. */
static bool decode(struct node *n, const struct kv_version *v, struct arena *arena,
                   struct pki_certificate *i)
{
    struct decoder d = { kv_value(v), arena, false };
    *i = (struct pki_certificate){ .serial = span_from(kv_key(v), keys_prefix(KEYS_PKI_CERT).len),
                                   .until_s = cut_time(&d.rest) };
    i->store = span_cut(&i->serial, '/');
    i->role = span_cut(&i->serial, '/');
    if (i->until_s < pki_now_s(n) || decoder_read_varint(&d) != FORMAT)
        return false;
    RECORD_TEXTS(PKI_READ_TEXT)
    RECORD_TIMES(PKI_READ_TIME)
    i->names = pki_decode_list(&d);
    const struct kv_version *revoked = kv_get(n->machine.kv, key_of(KEYS_PKI_REVOKED, i, arena), 0);
    struct span value = revoked ? kv_value(revoked) : SPAN_NONE;
    i->revoked_s = cut_time(&value) ? cut_time(&value) : 0;
    return decoder_consumed_all_input(&d);
}

struct scan {
    struct node *node;
    struct span prefix;
    struct arena arena;
    pki_visitor *visit;
    void *context;
};

static bool visit_record(void *context, struct span key, const struct kv_version *v)
{
    struct scan *s = context;
    struct pki_certificate c;
    arena_reset(&s->arena);
    return span_starts(key, s->prefix) &&
           (!decode(s->node, v, &s->arena, &c) || s->visit(s->context, &c));
}

void pki_each_certificate(struct node *n, const struct pki_ca *ca, struct span role_prefix,
                          pki_visitor *visit, void *context)
{
    struct scan s = { n, pki_key(KEYS_PKI_CERT, ca->store, role_prefix, &n->turn), .visit = visit,
                      .context = context };
    arena_open(&s.arena, &n->alloc);
    kv_scan(n->machine.kv, s.prefix, 0, visit_record, &s);
    arena_close(&s.arena);
}

static bool look_for_issuer(void *context, const struct pki_certificate *c)
{
    struct pki_certificate *wanted = context;
    if (!wanted->issuer_id.len || span_equal(wanted->issuer_id, c->issuer_id))
        wanted->until_s = c->until_s;
    return !wanted->until_s;
}

int64_t pki_in_use_until_s(struct node *n, const struct pki_ca *ca, struct span issuer_id)
{
    struct pki_certificate wanted = { .issuer_id = issuer_id };
    pki_each_certificate(n, ca, SPAN_NONE, look_for_issuer, &wanted);
    return wanted.until_s;
}

static bool take_first(void *context, struct span key, const struct kv_version *v)
{
    (void)v;
    *(struct span *)context = key;
    return false;
}

/* Looks in the folder of each role that has certificates. */
static const struct kv_version *find_record(struct node *n, struct span store, struct span serial)
{
    struct span prefix = pki_key(KEYS_PKI_CERT, store, SPAN_NONE, &n->turn), from = prefix;
    for (const struct kv_version *v;;) {
        struct span key = SPAN_NONE;
        kv_scan(n->machine.kv, from, 0, take_first, &key);
        if (!span_starts(key, prefix))
            return NULL;
        struct span rest = span_from(key, prefix.len);
        struct span folder = ARENA_JOIN(&n->turn, prefix, span_cut(&rest, '/'), SPAN("/"));
        if ((v = kv_get(n->machine.kv, ARENA_JOIN(&n->turn, folder, serial), 0)))
            return v;
        from = rest.len ? kv_prefix_end(folder, &n->turn) : ARENA_JOIN(&n->turn, key, SPAN("\0"));
    }
}

bool pki_find_certificate(struct node *n, const struct pki_ca *ca, struct span serial,
                          struct arena *arena, struct pki_certificate *out)
{
    uint8_t digits[SERIAL_TEXT_MAX];
    size_t len = 0;
    for (size_t i = 0; i < serial.len && len < sizeof(digits); i++)
        if (serial.data[i] != ':' && serial.data[i] != '-')
            digits[len++] = ascii_lower(serial.data[i]);
    for (const struct pki_ca *c = NULL; (c = pki_next_ca(n, c));) {
        const struct kv_version *v =
            !ca || c == ca ? find_record(n, c->store, span_of(digits, len)) : NULL;
        if (v)
            return decode(n, v, arena, out);
    }
    return false;
}

/* ---- revocations ---- */

void pki_revoke(struct pki_work *w, struct pki_certificate *c)
{
    struct node *n = w->request->call->node;
    struct span key = key_of(KEYS_PKI_REVOKED, c, w->txn->arena);
    struct buf b;
    w->waits = w->commits = false;
    pki_audit_record(w, c, true);
    if (c->revoked_s)
        return;
    c->revoked_s = pki_now_s(n);
    buf_open(&b, &n->alloc);
    buf_format(&b, "%lld %lld %.*s", (long long)c->until_s * 1000, (long long)c->revoked_s * 1000,
               SPAN_ARG(c->issuer_id));
    txn_require_unchanged(w->txn, n->machine.kv, key);
    txn_put(w->txn, key, &b);
}

struct crl_task {
    struct x509_crl_spec specs[PKI_ISSUERS_MAX];
    struct span crls[PKI_ISSUERS_MAX];
    size_t n;
    struct span issuer_ids;
};

static struct span join_issuer_ids(const struct pki_ca *ca, struct arena *arena)
{
    struct span all = SPAN_NONE;
    for (size_t i = 0; i < ca->n_issuers; i++)
        all = ARENA_JOIN(arena, all, ca->issuers[i].id);
    return all;
}

static const char *sign_crls(struct pki_job *j)
{
    struct crl_task *t = j->task;
    for (size_t i = 0; i < t->n; i++)
        if (!(t->crls[i] = x509_sign_crl(j->signers[i], &t->specs[i], &j->arena)).len)
            return "a revocation is damaged";
    return NULL;
}

/* Within a period the list only grows, so its length makes a number that rises on all members. */
static struct x509_crl_spec plan_crl(struct kv_range_result all, struct span issuer_id,
                                     int64_t now_s, struct arena *arena)
{
    struct x509_revoked *list = ARENA_ARRAY(arena, struct x509_revoked, all.n + 1);
    int64_t period = now_s / PKI_CRL_PERIOD_S, start_s = period * PKI_CRL_PERIOD_S;
    int64_t last_s = start_s;
    size_t n = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct span value = kv_value(all.items[i]), serial = kv_key(all.items[i]);
        int64_t until_s = cut_time(&value), at_s = cut_time(&value);
        while (span_contains(serial, SPAN("/")))
            span_cut(&serial, '/');
        if (until_s < start_s || !span_equal(value, issuer_id))
            continue;
        list[n++] = (struct x509_revoked){ arena_copy(arena, serial), at_s };
        last_s = at_s > last_s && at_s <= now_s ? at_s : last_s;
    }
    return (struct x509_crl_spec){ list, n, period * CRL_NUMBERS + (int64_t)n,
                                   last_s - CRL_BACKDATE_S, start_s + CRL_VALID_S };
}

static enum err start_crls(struct pki_work *w)
{
    struct node *n = w->request->call->node;
    struct crl_task *t = w->job->task = ARENA_NEW(&w->job->arena, struct crl_task);
    struct span prefix = pki_key(KEYS_PKI_REVOKED, w->ca->store, SPAN_NONE, &n->turn);
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    struct kv_range_result all;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &all);
    for (; e == ERR_OK && t->n < w->ca->n_issuers; t->n++)
        t->specs[t->n] = plan_crl(all, w->ca->issuers[t->n].id, pki_now_s(n), &w->job->arena);
    t->issuer_ids = join_issuer_ids(w->ca, &w->job->arena);
    w->job->basis = n->state.pki->generation;
    if (e == ERR_OK && (e = pki_start_job(w, sign_crls, true, t->n)) == ERR_OK)
        pki_cached(w)->crl_job = w->job;
    return e;
}

/* Anybody may ask, so requests share one job, and a client cannot multiply its work. */
enum err pki_get_crls(struct pki_work *w, struct cert_list *out)
{
    struct pki *s = w->request->call->node->state.pki;
    struct cached_ca *cached = pki_cached(w);
    struct pki_job *j = pki_get_job(w);
    enum err e = j ? pki_check_can_sign(w) : ERR_OK;
    *out = cached->crls;
    if (!j || e != ERR_OK || out->n)
        return e;
    const struct crl_task *t = j->task;
    if (!t || !span_equal(t->issuer_ids, join_issuer_ids(w->ca, &j->arena))) {
        if (!cached->crl_job)
            return start_crls(w);
        pki_follow_job(w, cached->crl_job);
        return ERR_OK;
    }
    if (j->why)
        return PKI_FAIL(w, ERR_CORRUPT, "%s", j->why);
    *out = (struct cert_list){ t->crls, t->n };
    if (j->basis == s->generation)
        cached->crls = pki_copy_list(*out, &s->crl_arena);
    return ERR_OK;
}

/* ---- removal ---- */

static const enum keys_prefix_id expiring[] = { KEYS_PKI_ACME, KEYS_PKI_CERT, KEYS_PKI_REVOKED };

bool pki_has_records(const struct kv *kv, struct span store, struct arena *arena)
{
    for (size_t i = 0; i < sizeof(expiring) / sizeof(*expiring); i++) {
        struct span prefix = pki_key(expiring[i], store, SPAN_NONE, arena);
        if (kv_has_keys(kv, prefix, kv_prefix_end(prefix, arena)))
            return true;
    }
    return false;
}

/* The home region removes records. Another does so later, and only those of certificates, so that
 * it does not reach its limit while it is cut off. */
static bool is_due(struct node *n, const struct kv_version *v)
{
    int row = keys_find_reserved_prefix(kv_key(v));
    if (row != KEYS_PKI_ACME && row != KEYS_PKI_CERT && row != KEYS_PKI_REVOKED)
        return false;
    struct span value = kv_value(v), rest = span_from(kv_key(v), keys_rows[row].prefix.len);
    int64_t until_s = cut_time(&value), now_s = pki_now_s(n);
    if (!replica_is_home_region_leader(n))
        return row == KEYS_PKI_CERT && until_s && until_s < now_s - REGION_GRACE_S;
    struct span ca = pki_ca_key(span_cut(&rest, '/'), &n->turn);
    return !kv_get(n->machine.kv, ca, 0) ||
           (until_s && until_s < now_s - (row == KEYS_PKI_REVOKED ? now_s % PKI_CRL_PERIOD_S : 0));
}

/* A region that has not heard of a replacement still signs with the former issuer. */
static void remove_unused_issuers(struct node *n)
{
    for (struct cached_ca *c = pki_next_ca(n, NULL) ? n->state.pki->cas : NULL; c; c = c->next) {
        const struct pki_ca *ca = &c->ca;
        struct span key = pki_ca_key(ca->store, &n->turn);
        struct txn t = { .arena = &n->turn };
        if (ca->n_issuers < 2 || c->oldest_used_until_s >= pki_now_s(n))
            continue;
        const struct kv_version *v = kv_get(n->machine.kv, key, 0);
        bool is_settled = !regions_current_table(n->machine.regions) ||
                          (secrets_regions_are_in_sync(n) &&
                           kv_updated_ms(v) / 1000 < pki_now_s(n) - REGION_GRACE_S);
        if (!is_settled ||
            (c->oldest_used_until_s = pki_in_use_until_s(n, ca, ca->issuers[ca->n_issuers - 1].id)))
            continue;
        struct pki_ca rest = *ca;
        rest.n_issuers--;
        txn_require_mod_revision(&t, key, v->mod_revision);
        pki_put_ca(n, &rest, &t);
        (void)!replica_propose_txn(n, &t); /* If it fails, the next round tries again. */
    }
}

void pki_remove_expired(struct node *n)
{
    const struct kv *kv = n->machine.kv;
    struct buf *at = &n->state.pki->swept;
    struct kv_page page;
    if (!replica_is_caught_up_leader(n) || !cluster_can_serve_reads(n) ||
        !replica_clock_is_trusted(n) ||
        kv_page(kv, at->len ? buf_all(at) : keys_prefix(KEYS_PKI_ACME),
                keys_prefix_end(KEYS_PKI_REVOKED), kv_revision(kv), SWEEP_KEYS, &n->turn,
                &page) != ERR_OK)
        return;
    for (size_t i = 0; i < page.n;) {
        struct txn t = { .arena = &n->turn };
        for (; i < page.n && t.n_ops < TXN_MAX; i++) {
            if (!is_due(n, page.items[i]))
                continue;
            txn_require_mod_revision(&t, kv_key(page.items[i]), page.items[i]->mod_revision);
            txn_delete(&t, kv_key(page.items[i]), SPAN_NONE);
        }
        if (t.n_ops && replica_propose_txn(n, &t) == ERR_OK)
            replica_add_to_metric_on_commit(n, &n->metrics.pki_removed, t.n_ops);
    }
    buf_reset(at);
    if (!page.over)
        buf_span(at, page.next);
    else if (replica_is_home_region_leader(n))
        remove_unused_issuers(n);
}
