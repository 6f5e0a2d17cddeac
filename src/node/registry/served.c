/* Stores, judges and removes the sightings of certificates. */
#include "node/registry/served.h"
#include "base/format.h"
#include "base/siphash.h"
#include "base/take.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "node/registry/registry_int.h"
#include "wire/jdoc/jdoc.h"

/* INSTANCES is followed by the instance's ID in the REST API, a slash and a hash of the check. */
#define INSTANCES "confman/pki/seen/i/"
#define PROCESSES "confman/pki/seen/p/"
#define PEM_BEGIN "-----BEGIN CERTIFICATE-----"
#define TEXTS(X) X(serial) X(issuer) X(record) X(project) X(environment) X(client) X(instance)
#define TIMES(X) X(from_s) X(until_s) X(issued_s) X(since_s) X(ends_s) X(seen_s) X(began_s)

enum {
    FORMAT = 1,
    SUFFIX = 17,                /* the slash and the hash */
    SIGHTINGS_PER_SWEEP = 2000, /* examined each second */
    SERIES_BYTES = 16 << 10,
    /* A record can arrive after its certificate is seen, so it is looked for this long. */
    RECORD_WAIT_S = 600,
    SILENT_KEPT_S = 86400,
    /* After a revocation: the least, plus a tenth of the lifetime, up to the most. */
    GRACE_MIN_S = 5,
    GRACE_MAX_S = 90,
    PREDECESSORS_PER_REPORT = 32,
};
#define TIME_MAX INT64_C(253402300799) /* the end of the year 9999 */

const char *const served_states[] = { "current", "renewed", "expiring", "expired", "revoked" };

struct served {
    struct buf at; /* the key at which the sweep resumes */
    struct problems {
        uint64_t count, hash;
        struct buf series;
    } found, finding; /* of the last sweep, and of this one */
};

static int64_t now_s(const struct node *n)
{
    return loop_wall_ms(n->loop) / 1000;
}

uint64_t served_hash(struct span pem, struct arena *arena)
{
    uint8_t *digits = arena_alloc(arena, pem.len + 1);
    size_t n = 0;
    for (size_t i = strlen(PEM_BEGIN); i < pem.len && pem.data[i] != '-'; i++)
        if (pem.data[i] > ' ')
            digits[n++] = pem.data[i];
    return siphash((struct siphash_key){ 0, 0 }, span_of(digits, n), SPAN_NONE);
}

struct span served_key(struct span instance_key, const struct catalog_check *c, struct arena *arena)
{
    uint64_t hash = c ? siphash((struct siphash_key){ c->tls, c->id.len }, c->id, c->target) : 0;
    struct span id = span_from(instance_key, strlen(CATALOG_SERVICES));
    return ARENA_JOIN(arena, SPAN(INSTANCES), id,
                      arena_format_span(arena, "/%016llx", (unsigned long long)hash));
}

struct span served_process_prefix(struct span grant, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(PROCESSES), grant, SPAN("/"));
}

static int64_t clamp(int64_t time_s)
{
    return time_s < 0 ? 0 : time_s > TIME_MAX ? TIME_MAX : time_s;
}

static bool decode(const struct kv_version *v, struct arena *arena, struct sighting *s)
{
    struct decoder d = { v ? kv_value(v) : SPAN_NONE, arena, false };
    if (decoder_read_varint(&d) != FORMAT)
        return false;
    *s = (struct sighting){ .key = kv_key(v), .hash = decoder_read_u64(&d) };
#define READ_TEXT(field) s->field = decoder_read_length_prefixed(&d, SIZE_MAX);
#define READ_TIME(field) s->field = clamp((int64_t)decoder_read_varint(&d));
    TEXTS(READ_TEXT) TIMES(READ_TIME);
    struct span *names = ARENA_ARRAY(arena, struct span, SERVED_NAMES_MAX);
    for (s->names.items = names; !d.bad && d.rest.len && s->names.n < SERVED_NAMES_MAX;)
        names[s->names.n++] = decoder_read_length_prefixed(&d, SERVED_TEXT_MAX);
    return decoder_consumed_all_input(&d) &&
           (s->ends_s ||
            catalog_parse_key(span_of(s->key.data, s->key.len - SUFFIX), INSTANCES, &s->place));
}

static struct span printable(struct span text, struct arena *arena)
{
    size_t len = text.len < SERVED_TEXT_MAX ? text.len : SERVED_TEXT_MAX;
    uint8_t *copy = arena_alloc(arena, len + 1);
    for (size_t i = 0; i < len; i++)
        copy[i] = text.data[i] >= ' ' && text.data[i] <= '~' ? text.data[i] : '?';
    return span_of(copy, len);
}

static bool read_certificate(struct span pem, struct arena *arena, struct sighting *s)
{
    struct span *names = ARENA_ARRAY(arena, struct span, SERVED_NAMES_MAX);
    struct x509_facts f;
    size_t n = 0;
    if (!span_starts(pem, SPAN(PEM_BEGIN)) || !x509_read_facts(pem, arena, &f))
        return false;
    if (f.names.common_name.len)
        names[n++] = printable(f.names.common_name, arena);
    for (const struct cert_list *l = f.names.of; l < f.names.of + CERT_NAME_TYPES; l++)
        for (size_t i = 0; i < l->n && n < SERVED_NAMES_MAX; i++)
            if (!span_equal(l->items[i], f.names.common_name))
                names[n++] = printable(l->items[i], arena);
    s->names = (struct cert_list){ names, n };
    s->serial = printable(f.serial, arena);
    s->issuer = printable(f.issuer, arena);
    s->issued_s = s->from_s = f.from_s;
    s->until_s = f.until_s;
    return true;
}

bool served_is_silent(const struct node *n, const struct sighting *s)
{
    return s->ends_s && s->ends_s <= now_s(n);
}

/* Returns the silent process that was the last to report before `began_s`, or NULL. One that has
 * run between the two may yet fall silent, and must then be the first to go. */
static struct sighting *find_predecessor(struct node *n, struct sighting *all, size_t count,
                                         int64_t began_s)
{
    struct sighting *last = NULL;
    for (struct sighting *x = all; x < all + count; x++)
        if (served_is_silent(n, x) && x->seen_s <= began_s && (!last || x->seen_s > last->seen_s))
            last = x;
    for (const struct sighting *x = all; last && x < all + count; x++)
        if (x->ends_s > now_s(n) && x->seen_s <= began_s && x->began_s >= last->seen_s)
            return NULL;
    return last;
}

/* A process takes the place of a silent one of its client, and of that one's predecessors. So it
 * ends a whole series of crashes, but only one of several replicas that ran side by side. */
static void replace_predecessors(struct node *n, struct sighting *s, struct txn *t)
{
    struct span client = span_of(s->key.data, s->key.len - s->instance.len);
    struct kv_range range = { .key = client, .range_end = kv_prefix_end(client, t->arena) };
    struct kv_range_result found;
    size_t count = 0;
    if (kv_range(n->machine.kv, &range, t->arena, &found) != ERR_OK)
        return;
    struct sighting *all = ARENA_ARRAY(t->arena, struct sighting, found.n + 1), *x;
    for (size_t i = 0; i < found.n; i++)
        count +=
            decode(found.items[i], t->arena, &all[count]) && !span_equal(all[count].key, s->key);
    for (int i = 0;
         i < PREDECESSORS_PER_REPORT && (x = find_predecessor(n, all, count, s->began_s)); i++) {
        txn_require_unchanged(t, n->machine.kv, x->key);
        txn_delete(t, x->key, SPAN_NONE);
        s->began_s = x->began_s;
        *x = all[--count];
    }
}

bool served_plan(struct node *n, struct sighting s, struct span pem, struct txn *t)
{
    const struct kv_version *v = kv_get(n->machine.kv, s.key, 0);
    struct pki_certificate r;
    struct sighting was;
    struct buf b;
    s.hash = served_hash(pem, t->arena);
    s.since_s = now_s(n);
    if (!pem.len && v)
        txn_delete(t, s.key, SPAN_NONE);
    if (!pem.len)
        return true;
    bool is_known = decode(v, t->arena, &was);
    if (is_known && was.hash == s.hash) {
        was.ends_s = s.ends_s;
        s = was;
    } else if (!read_certificate(pem, t->arena, &s)) {
        return false;
    }
    if (s.ends_s) {
        s.seen_s = now_s(n);
        s.began_s = is_known ? was.began_s : s.seen_s;
        replace_predecessors(n, &s, t);
    }
    /* Anybody can make a certificate with a record's serial number. */
    if (!s.record.len && now_s(n) < s.since_s + RECORD_WAIT_S &&
        pki_find_certificate(n, NULL, s.serial, t->arena, &r) &&
        served_hash(r.certificate, t->arena) == s.hash) {
        s.record = ARENA_JOIN(t->arena, r.store, SPAN("/"), r.role);
        s.issued_s = r.issued_s;
    }
    buf_open(&b, &n->alloc);
    buf_varint(&b, FORMAT);
    buf_u64(&b, s.hash);
#define WRITE_TEXT(field) buf_sized(&b, s.field);
#define WRITE_TIME(field) buf_varint(&b, (uint64_t)clamp(s.field));
    TEXTS(WRITE_TEXT) TIMES(WRITE_TIME);
    for (size_t i = 0; i < s.names.n; i++)
        buf_sized(&b, s.names.items[i]);
    if (v && span_equal(kv_value(v), buf_all(&b))) {
        buf_close(&b);
        return true;
    }
    txn_require_unchanged(t, n->machine.kv, s.key);
    txn_put(t, s.key, &b);
    return true;
}

void served_note(struct node *n, const struct catalog_instance *i, size_t at, struct span pem)
{
    struct txn t = { .arena = &n->turn };
    struct catalog_record r;
    if (!i || !i->record || !i->service || i->hidden || at >= i->n_checks || !replica_leader_id(n))
        return;
    catalog_read_instance_record(i, t.arena, &r);
    struct sighting s = { .key = served_key(kv_key(i->record), &r.checks[at], t.arena) };
    if (served_plan(n, s, pem, &t) && t.n_ops)
        (void)!replica_propose_txn(n, &t);
}

/* ---- reading ---- */

static const struct catalog_instance *find_instance(struct node *n, const struct sighting *s)
{
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_instance *i = c ? catalog_find_instance_by_key(c, &s->place) : NULL;
    return i && i->record && !i->hidden ? i : NULL;
}

static bool is_live(struct node *n, const struct sighting *s, struct arena *arena)
{
    const struct catalog_instance *i = s->ends_s ? NULL : find_instance(n, s);
    struct catalog_record r;
    if (!i)
        return s->ends_s &&
               (s->until_s > s->ends_s ? s->until_s : s->ends_s) + SILENT_KEPT_S > now_s(n);
    catalog_read_instance_record(i, arena, &r);
    for (size_t k = 0; k <= r.n_checks; k++)
        if (span_equal(s->key, served_key(kv_key(i->record), k ? &r.checks[k - 1] : NULL, arena)))
            return true;
    return false;
}

void served_each(struct node *n, void (*visit)(void *context, const struct sighting *s),
                 void *context)
{
    struct kv_range range = { .key = keys_prefix(KEYS_PKI_SEEN),
                              .range_end = keys_prefix_end(KEYS_PKI_SEEN) };
    struct kv_range_result all;
    struct arena scratch;
    struct sighting s;
    if (kv_range(n->machine.kv, &range, &n->turn, &all) != ERR_OK)
        return;
    arena_open(&scratch, &n->alloc);
    for (size_t i = 0; i < all.n; i++, arena_reset(&scratch))
        if (decode(all.items[i], &scratch, &s) && is_live(n, &s, &scratch))
            visit(context, &s);
    arena_close(&scratch);
}

bool served_ends_soon(struct node *n, int64_t start_s, int64_t until_s, int days)
{
    int64_t left_s = until_s - now_s(n);
    return left_s <= days * 86400 && left_s <= (until_s - start_s) / 3;
}

bool served_ca_ends_soon(struct node *n, const struct pki_ca *ca)
{
    return ca->n_issuers &&
           served_ends_soon(n, ca->issuers->from_s, ca->issuers->until_s, SERVED_CA_SOON_DAYS);
}

static const struct kv_version *find_revocation(struct node *n, const struct sighting *s,
                                                struct arena *arena)
{
    struct span key =
        ARENA_JOIN(arena, keys_prefix(KEYS_PKI_REVOKED), s->record, SPAN("/"), s->serial);
    return s->record.len ? kv_get(n->machine.kv, key, 0) : NULL;
}

bool served_is_problem(struct node *n, const struct sighting *s, struct arena *arena)
{
    const struct kv_version *revocation = find_revocation(n, s, arena);
    int64_t grace_s = GRACE_MIN_S + (s->until_s - s->issued_s) / 10;
    return s->until_s < now_s(n) ||
           served_ends_soon(n, s->issued_s, s->until_s, SERVED_SOON_DAYS) ||
           (revocation && now_s(n) - kv_updated_ms(revocation) / 1000 >=
                              (grace_s < GRACE_MAX_S ? grace_s : GRACE_MAX_S));
}

enum served_state served_judge(struct node *n, const struct sighting *s, struct arena *arena)
{
    if (s->until_s < now_s(n))
        return SERVED_EXPIRED;
    if (find_revocation(n, s, arena))
        return SERVED_REVOKED;
    return served_ends_soon(n, s->issued_s, s->until_s, SERVED_SOON_DAYS) ? SERVED_EXPIRING
                                                                          : SERVED_CURRENT;
}

struct span served_by(const struct sighting *s, struct arena *arena)
{
    const struct catalog_key_parts *p = &s->place;
    const struct span slash = SPAN("/");
    return printable(
        s->ends_s ? ARENA_JOIN(arena, s->project, slash, s->environment, slash, s->client, slash,
                               s->instance)
                  : ARENA_JOIN(arena, p->ns, slash, p->service, slash, p->agent, slash, p->id),
        arena);
}

bool served_may_see(const struct call_request *request, const struct sighting *s)
{
    return s->ends_s ? pki_may_see(request, s->project, s->environment)
                     : registry_authorize_read(request, s->place.ns, s->place.service);
}

void served_write_facts(struct jsonw *w, const struct sighting *s)
{
    jsonw_put_text(w, "serial", s->serial);
    jsonw_put_text(w, "issuer", s->issuer);
    jsonw_put_texts(w, "names", s->names.items, s->names.n);
    jsonw_put_time(w, "not_before", s->from_s * 1000);
    jsonw_put_time(w, "expires", s->until_s * 1000);
}

void served_write_of_instance(void *request, struct jsonw *w, const struct catalog_instance *i,
                              const struct catalog_record *r)
{
    struct node *n = ((struct call_request *)request)->call->node;
    struct sighting s;
    size_t count = 0;
    for (size_t k = 0; i->record && k <= r->n_checks; k++) {
        struct span key = served_key(kv_key(i->record), k ? &r->checks[k - 1] : NULL, &n->turn);
        if (!decode(kv_get(n->machine.kv, key, 0), &n->turn, &s))
            continue;
        if (!count++)
            jsonw_put_array(w, "certificates");
        jsonw_object(w);
        served_write_facts(w, &s);
        jsonw_put_string(w, "state", served_states[served_judge(n, &s, &n->turn)]);
        jsonw_put_time(w, "since", s.since_s * 1000);
        jsonw_object_end(w);
    }
    if (count)
        jsonw_array_end(w);
}

/* ---- the sweep: it counts the problems, and the leader deletes what has ended ---- */

static void count_problem(struct node *n, const struct sighting *s, struct problems *p)
{
    struct buf line;
    if (!served_is_problem(n, s, &n->turn))
        return;
    p->count++;
    p->hash += siphash((struct siphash_key){ 0, 0 }, s->key, SPAN_NONE);
    if (p->series.len > SERIES_BYTES)
        return;
    buf_open(&line, &n->alloc);
    buf_text(&line, "confman_served_certificate_problem{served_by=");
    jdoc_write_text(served_by(s, &n->turn), &line);
    buf_format(&line, ",state=\"%s\"} 1\n", served_states[served_judge(n, s, &n->turn)]);
    if (!span_contains(buf_all(&p->series), buf_all(&line)))
        buf_span(&p->series, buf_all(&line));
    buf_close(&line);
}

static void sweep(struct node *n)
{
    struct served *d = n->state.served;
    const struct kv *kv = n->machine.kv;
    struct txn t = { .arena = &n->turn };
    struct kv_page page;
    struct sighting s;
    if (!registry_get_catalog_if_ready(n) ||
        kv_page(kv, d->at.len ? buf_all(&d->at) : keys_prefix(KEYS_PKI_SEEN),
                keys_prefix_end(KEYS_PKI_SEEN), kv_revision(kv), SIGHTINGS_PER_SWEEP, t.arena,
                &page) != ERR_OK)
        return;
    for (size_t i = 0; i < page.n; i++) {
        if (decode(page.items[i], t.arena, &s) && is_live(n, &s, t.arena)) {
            count_problem(n, &s, &d->finding);
        } else if (t.n_ops < TXN_MAX) {
            txn_require_mod_revision(&t, kv_key(page.items[i]), page.items[i]->mod_revision);
            txn_delete(&t, kv_key(page.items[i]), SPAN_NONE);
        }
    }
    if (t.n_ops && replica_is_caught_up_leader(n))
        (void)!replica_propose_txn(n, &t); /* If it fails, the next sweep tries again. */
    buf_reset(&d->at);
    if (!page.over) {
        buf_span(&d->at, page.next);
        return;
    }
    buf_close(&d->found.series);
    d->found = d->finding;
    d->finding.count = d->finding.hash = 0;
    buf_open(&d->finding.series, &n->alloc);
}

uint64_t served_problems_hash(const struct node *n)
{
    return n->state.served->found.hash;
}

static void measure(struct node *n, struct gauges *g)
{
    g->served_expiring = (double)n->state.served->found.count;
    for (const struct pki_ca *ca = NULL; !n->subsystems.loading && (ca = pki_next_ca(n, ca));)
        g->pki_cas_expiring += served_ca_ends_soon(n, ca);
}

static void write_series(struct node *n, struct buf *out)
{
    buf_text(out, "# HELP confman_served_certificate_problem 1 for an instance that serves an "
                  "expiring, expired or revoked certificate\n"
                  "# TYPE confman_served_certificate_problem gauge\n");
    if (replica_is_leader(n))
        buf_span(out, buf_all(&n->state.served->found.series));
}

static bool open(struct node *n)
{
    struct served *d = n->state.served = mem_zero(&n->alloc, sizeof(*d));
    buf_open(&d->at, &n->alloc);
    buf_open(&d->found.series, &n->alloc);
    buf_open(&d->finding.series, &n->alloc);
    return true;
}

static void close(struct node *n)
{
    struct served *d = n->state.served;
    buf_close(&d->at);
    buf_close(&d->found.series);
    buf_close(&d->finding.series);
    mem_free(&n->alloc, d, sizeof(*d));
}

const struct subsystem served_subsystem = { .name = "served",
                                            .open = open,
                                            .close = close,
                                            .tick = sweep,
                                            .measure = measure,
                                            .series = write_series };
