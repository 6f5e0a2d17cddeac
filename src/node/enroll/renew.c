/* Keeps this member's certificate and trusted CAs in --managed-tls-dir up to date, and records the
 * certificate in the store. The TLS listeners reload the files by themselves.
 *
 * While a member replays its log or catches up, its store may show a CA that was replaced long ago.
 * So the files are updated to match the stored CA only after a read barrier.
 *
 * There is one exception, so that a member whose certificate expired while it was down can
 * reconnect. The member may renew before the read barrier if its certificate was signed by the
 * stored CA or by that CA's predecessor. */
#include "io/file/file.h"
#include "io/tcp/tcp.h"
#include "node/call/call.h"
#include "node/enroll/enroll_int.h"

enum { CHECK_MS_MAX = 60000, CHECKS_PER_TTL = 10, LOG_INTERVAL_MS = 600000 };
/* If a certificate's remaining lifetime exceeds --managed-tls-ttl plus this margin, it is assumed
 * to have been issued with a wrong clock.
 *
 * The margin is large because a correct certificate can also outlast our --managed-tls-ttl. A
 * joining member's first certificate is issued by another member, under that member's setting,
 * which is 90 days by default. */
enum { EXCESS_LIFETIME_S_MAX = 91 * 86400 };

struct renewal {
    struct node *node;
    struct arena arena; /* wiped, because it holds keys */
    struct enroll_ca ca;
    const char *why; /* the reason for a failure */
};

static bool fail(struct renewal *r, const char *why)
{
    r->why = arena_format(&r->arena, "%s", why);
    return false;
}

static bool replace_file(struct renewal *r, const char *name, struct span text)
{
    const char *path = enroll_tls_file_path(r->node, name);
    const char *temporary = arena_format(&r->arena, "%s.new", path);
    struct file *f;
    if (file_open(temporary, FILE_CREATE, &f) != ERR_OK)
        return fail(r, file_why());
    bool good = file_write(f, 0, text) == ERR_OK && file_sync(f) == ERR_OK;
    file_close(f);
    good = good && file_rename(temporary, path) == ERR_OK &&
           file_sync_dir(r->node->params.managed_tls_dir) == ERR_OK;
    return good || fail(r, file_why());
}

void enroll_append_hosts_from_addresses(struct span addresses, struct arena *arena, struct buf *out)
{
    char *rest = arena_text(arena, addresses);
    struct tcp_address a;
    for (char *one; (one = strsep(&rest, ",")) != NULL;)
        if (tcp_parse(one, &a, NULL) == ERR_OK && a.port[0] &&
            enroll_is_valid_host(span_text(a.host)))
            buf_format(out, "%s%s", out->len ? "," : "", a.host);
}

const char *enroll_list_hosts_required_in_own_cert(struct node *n, struct arena *arena)
{
    const struct params *p = &n->params;
    struct buf b;
    buf_open(&b, arena->alloc);
    enroll_append_hosts_from_addresses(span_text(replica_peer_url(n)), arena, &b);
    enroll_append_hosts_from_addresses(span_text(replica_client_url(n)), arena, &b);
    if (p->managed_tls_hosts[0])
        buf_format(&b, "%s%s", b.len ? "," : "", p->managed_tls_hosts);
    return arena_take_text(arena, &b);
}

/* True if the certificate is due for renewal, because at most a third of --managed-tls-ttl remains.
 * There are two exceptions:
 * - The certificate already lasts as long as the CA, so renewing could not extend it.
 * - Our clock has jumped, and there is no other voter to compare it with.
 *
 * If the members' clocks merely disagree, the certificate is still renewed, because an expired
 * certificate would lock this member out. */
static bool expires_soon(struct renewal *r, const struct x509_cert_info *certificate)
{
    struct x509_cert_info ca;
    return replica_clock_state(r->node) != CLOCK_JUMPED &&
           certificate->until_s - enroll_now_s(r->node) <= r->node->params.managed_tls_ttl_s / 3 &&
           x509_parse_cert(r->ca.certificate, SPAN_NONE, &r->arena, &ca) &&
           certificate->until_s < ca.until_s;
}

/* True if the certificate expires so late that it must have been issued while the clock was ahead.
 *
 * If our own clock is behind, a good certificate also seems to expire too late. We would then
 * replace it with a certificate that has in fact already expired. So the result is false until
 * another voter has confirmed our current time. */
static bool lasts_too_long(struct node *n, const struct x509_cert_info *certificate)
{
    size_t other_voters = 0;
    const struct cluster *cluster = replica_members(n);
    for (size_t i = 0; i < cluster->n; i++)
        other_voters += cluster->members[i].votes && cluster->members[i].id != n->header.member_id;
    return n->state.enroll->current && other_voters && replica_clock_is_trusted(n) &&
           certificate->until_s - enroll_now_s(n) >
               n->params.managed_tls_ttl_s + EXCESS_LIFETIME_S_MAX;
}

static bool has_chain(struct renewal *r, struct span file)
{
    struct span chain = enroll_ca_chain(&r->ca);
    return file.len >= chain.len && span_equal(span_from(file, file.len - chain.len), chain);
}

/* Issues a new certificate for this member. If it `replaces` an existing one, it must first pass a
 * test TLS handshake. If that test fails, the existing certificate is kept, so that the member can
 * still restart. */
static bool renew(struct renewal *r, const char *hosts, bool replaces)
{
    char why[TLS_WHY_MAX];
    struct span key = x509_generate_key(&r->arena), certificate;
    enum err e = enroll_issue_member_cert(r->node, &r->ca, x509_create_csr(key, &r->arena), hosts,
                                          &r->arena, &certificate);
    if (e != ERR_OK)
        return fail(r, e == ERR_BAD_REQUEST ? "a host in --managed-tls-hosts is not valid"
                                            : err_text(e));
    struct span file = ARENA_JOIN(&r->arena, key, certificate, enroll_ca_chain(&r->ca));
    if (replaces &&
        !tls_test_handshake_with_cert(file, enroll_build_trusted_ca_bundle(&r->ca, &r->arena), why))
        return fail(r, arena_format(&r->arena, "TLS rejects the new certificate: %s", why));
    if (!replace_file(r, ENROLL_MEMBER_FILE, file))
        return false;
    r->node->metrics.certificate_renewals++;
    slog(SLOG_INFO, "renewed this member's certificate", "hosts=%s", slog_quote(hosts));
    return true;
}

/* Adds operations to `t` that delete the certificate records of members that are no longer in the
 * cluster. */
static void delete_stale_reports(struct node *n, struct txn *t)
{
    struct kv_range_result found = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_MEMBER);
    for (size_t i = 0; i < found.n && t->n_ops < TXN_MAX; i++) {
        struct span key = kv_key(found.items[i]);
        uint64_t id;
        if (!hex_parse_u64(span_from(key, keys_prefix(KEYS_CLUSTER_MEMBER).len), &id) ||
            !cluster_find_member(n, id))
            txn_delete(t, key, SPAN_NONE);
    }
}

/* Records this member's certificate in the store. The first such write also deletes the record that
 * allowed this machine to join. Returns true if the store was already up to date. */
static bool report(struct renewal *r, int64_t until_s)
{
    struct node *n = r->node;
    struct txn t = { .arena = &n->turn };
    struct span key = enroll_build_store_key_for_member(n, n->header.member_id);
    struct span pending_join =
        enroll_build_store_key(n, KEYS_CLUSTER_JOIN, span_text(replica_peer_url(n)));
    struct enroll_certificate own = { x509_fingerprint(r->ca.certificate, &r->arena), until_s };
    const struct kv_version *stored = kv_get(n->machine.kv, key, 0);
    struct buf b;
    buf_open(&b, &n->alloc);
    enroll_encode_certificate(&own, &b);
    if (stored && span_equal(kv_value(stored), buf_all(&b))) {
        buf_close(&b);
        return true;
    }
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_put(&t, key, &b);
    if (!stored && kv_get(n->machine.kv, pending_join, 0))
        txn_delete(&t, pending_join, SPAN_NONE);
    delete_stale_reports(n, &t);
    if (replica_propose_txn(n, &t) == ERR_OK)
        node_schedule_immediate_loop_iteration(n);
    return false;
}

/* Empties the store key that records this member's certificate. This keeps a CA rotation from
 * finishing until the member records its certificate again.
 *
 * Deleting the key would not be safe. It might be the region's only such key, and a region that has
 * none is assumed not to have joined yet. */
static void withdraw_report(struct node *n)
{
    struct txn t = { .arena = &n->turn };
    struct span key = enroll_build_store_key_for_member(n, n->header.member_id);
    const struct kv_version *stored = kv_get(n->machine.kv, key, 0);
    struct buf empty;
    if (!stored || !kv_value(stored).len)
        return;
    buf_open(&empty, &n->alloc);
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_put(&t, key, &empty);
    if (replica_propose_txn(n, &t) == ERR_OK)
        node_schedule_immediate_loop_iteration(n);
}

/* Fails if a configured certificate file still holds a certificate of the former CA. The TLS
 * settings may name files that are not renewed automatically, such as a copy of the managed
 * file. */
static bool check_configured_files(struct renewal *r)
{
    const struct params *p = &r->node->params;
    const char *const paths[] = { p->cert_file, p->peer_cert_file, p->peer_client_cert_file };
    struct x509_cert_info info;
    for (size_t i = 0; r->ca.previous.len && i < sizeof(paths) / sizeof(*paths); i++) {
        struct span file = enroll_read_file_at_path(paths[i], &r->arena);
        if (file.len && x509_parse_cert(file, r->ca.previous, &r->arena, &info) &&
            !x509_parse_cert(file, r->ca.certificate, &r->arena, &info))
            return fail(r,
                        arena_format(&r->arena, "%s has a certificate of the former CA; replace it",
                                     paths[i]));
    }
    return true;
}

/* True if a CA rotation is running and TLS rejects the certificate in `file`. This can happen if
 * the new CA was reissued with the same key but different name constraints, and those exclude one
 * of the certificate's names. */
static bool is_rejected(struct renewal *r, struct span file, struct span trusted)
{
    char why[TLS_WHY_MAX];
    return r->ca.previous.len && !tls_test_handshake_with_cert(file, trusted, why);
}

/* Called when the certificate chain in `file` does not match the stored CA. If this member's
 * certificate has expired, renews it, so that the member can reconnect and catch up.
 *
 * There are two causes of such a mismatch:
 * - The member crashed at the end of a CA rotation.
 * - The member was sealed or stopped when a rotation began, so its certificate is still from the
 *   previous CA. */
static void renew_if_expired(struct renewal *r, struct span file, const char *hosts)
{
    struct x509_cert_info info;
    if (replica_clock_state(r->node) == CLOCK_JUMPED ||
        !x509_parse_cert(file, SPAN_NONE, &r->arena, &info) || info.until_s > enroll_now_s(r->node))
        return;
    if (x509_parse_cert(file, r->ca.certificate, &r->arena, &info) ||
        (r->ca.previous.len && x509_parse_cert(file, r->ca.previous, &r->arena, &info)))
        renew(r, hosts, true);
    else
        fail(r, "it has expired, and this member's data lacks the CA that signed it; if this "
                "persists, replace the member");
}

/* Returns the comma-separated hosts to put in this member's renewed certificate. `file` is the
 * current certificate.
 *
 * After --advertise-peer changes, the membership still has the old host, and other members still
 * dial it. So the list also includes the old host, provided that the current certificate covers it.
 * An old host that is not covered may be a typo, which the CA would reject. */
static const char *needed_hosts(struct renewal *r, struct span file)
{
    const struct member *self = cluster_find_member(r->node, r->node->header.member_id);
    const char *own = enroll_list_hosts_required_in_own_cert(r->node, &r->arena);
    struct buf b;
    if (!self || span_is(self->info.peer_url, replica_peer_url(r->node)))
        return own;
    buf_open(&b, r->arena.alloc);
    enroll_append_hosts_from_addresses(self->info.peer_url, &r->arena, &b);
    const char *registered = arena_take_text(&r->arena, &b);
    if (!registered[0] || !x509_cert_is_valid_for_hosts(file, registered))
        return own;
    return arena_format(&r->arena, "%s%s%s", own, own[0] ? "," : "", registered);
}

/* Updates the certificate files. Returns true if there is nothing more to do until the next
 * periodic check. */
static bool update_files(struct renewal *r)
{
    struct node *n = r->node;
    struct x509_cert_info info;
    struct span file = enroll_read_tls_file(n, ENROLL_MEMBER_FILE, &r->arena);
    const char *hosts = needed_hosts(r, file);
    struct span trusted = enroll_build_trusted_ca_bundle(&r->ca, &r->arena);
    bool ours = x509_parse_cert(file, r->ca.certificate, &r->arena, &info) && has_chain(r, file) &&
                !is_rejected(r, file, trusted);
    bool due = !ours || expires_soon(r, &info) || lasts_too_long(n, &info) ||
               !x509_cert_is_valid_for_hosts(file, hosts);
    if (!n->state.enroll->current) {
        if (ours && due)
            renew(r, hosts, true);
        else if (!ours)
            renew_if_expired(r, file, hosts);
        return false;
    }
    bool new_trust = !span_equal(enroll_read_tls_file(n, ENROLL_TRUST_FILE, &r->arena), trusted);
    if (new_trust && !replace_file(r, ENROLL_TRUST_FILE, trusted))
        return false;
    /* If we have just written new files, do not record the certificate in the store yet. The next
     * periodic check does that, when we know whether the TLS listeners could load the files. */
    if ((due && renew(r, hosts, file.len != 0)) || new_trust)
        return false;
    if (n->state.enroll->reload_failing || (ours && !check_configured_files(r))) {
        withdraw_report(n);
        return false;
    }
    return ours && report(r, info.until_s) && !due;
}

static void update_currency(struct node *n)
{
    struct enroll *s = n->state.enroll;
    if (s->current)
        return;
    s->current =
        read_barrier_is_unnecessary(n) || (s->barrier && read_barrier_has_passed(n, s->barrier));
    if (!s->current) {
        uint64_t barrier = read_barrier_begin(n);
        s->barrier = s->barrier ? s->barrier : barrier;
    }
}

static void record_outcome(struct renewal *r)
{
    struct node *n = r->node;
    struct enroll *s = n->state.enroll;
    if (r->why && (!s->failing || loop_now_ms(n->loop) - s->logged_ms >= LOG_INTERVAL_MS)) {
        slog(SLOG_ERROR, "this member's certificate cannot be renewed", "dir=%s error=%s",
             slog_quote(n->params.managed_tls_dir), slog_quote(r->why));
        s->logged_ms = loop_now_ms(n->loop);
    }
    s->failing = r->why != NULL;
}

void enroll_renew_cert_if_due(struct node *n)
{
    struct enroll *s = n->state.enroll;
    struct renewal r = { .node = n };
    struct gauges listeners = { 0 };
    struct alloc wiping;
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0);
    int64_t now = loop_now_ms(n->loop), pause = n->params.managed_tls_ttl_s * 1000 / CHECKS_PER_TTL;
    update_currency(n);
    if (cluster_awaits_region(n) && regions_local_region_is_joining_group(n->machine.regions, 1))
        /* Do not renew while this region is still joining. The CA's record may be replicated before
         * the encryption keys that are needed to decrypt its private key. */
        return;
    if (!v && regions_local_region_removal_reason(n->machine.regions)) {
        r.why = "this region was removed, so it no longer has the cluster CA";
        record_outcome(&r);
    }
    listen_measure_certificates(n, &listeners);
    s->reload_failing = listeners.tls_reload_failing != 0;
    if (!v || (v->mod_revision == s->ca_revision && now < s->check_ms && !s->reload_failing))
        return;
    s->ca_revision = v->mod_revision;
    s->check_ms = now;
    alloc_heap(&wiping);
    wiping.wipes = true;
    arena_open(&r.arena, &wiping);
    if (enroll_read_ca(n, &r.ca) != ERR_OK)
        r.why = "the stored CA is damaged";
    else if (update_files(&r))
        s->check_ms = now + (pause < CHECK_MS_MAX ? pause : CHECK_MS_MAX);
    record_outcome(&r);
    arena_close(&r.arena);
}
