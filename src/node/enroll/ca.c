/* The cluster CA: creating it, signing with it, and replacing it.
 *
 * A rotation has two steps. The first stores a new CA and a cross-certificate, which is the new CA
 * signed by the former one. Members then trust both CAs and present the cross-certificate, so a
 * client or a stopped member that knows only the former CA still accepts them. The second step
 * drops the former CA, and is refused while any member of any region still depends on it. */
#include "node/enroll/enroll_int.h"

#define KEY_AAD SPAN("cluster CA")

enum {
    CA_TTL_S = 3650 * 86400,
    /* Validity starts this much earlier, to allow for clocks that are behind. */
    BACKDATE_S = 86400,
};

enum err enroll_read_ca(struct node *n, struct enroll_ca *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0);
    if (!v)
        return ERR_CLUSTER_CA_NONE;
    return enroll_decode_ca(kv_value(v), out) ? ERR_OK : ERR_CORRUPT;
}

struct span enroll_build_trusted_ca_bundle(const struct enroll_ca *ca, struct arena *arena)
{
    return ARENA_JOIN(arena, ca->certificate, ca->previous);
}

struct span enroll_ca_chain(const struct enroll_ca *ca)
{
    return ca->cross_certificate.len ? ca->cross_certificate : ca->certificate;
}

static enum err decrypt_key(struct node *n, const struct enroll_ca *ca, struct arena *arena,
                            struct span *key)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    enum err e = secrets_decrypt_ca_key(n, KEY_AAD, ca->sealed_key, &b);
    *key = arena_take(arena, &b);
    return e;
}

/* Signs a member's certificate. Its validity starts when the CA's does, not at the current time.
 * Otherwise a clock that is ahead could produce a certificate that other members reject as not yet
 * valid. */
static struct span sign(struct node *n, struct span ca, struct span key, struct span csr,
                        const char *hosts, struct arena *arena)
{
    struct x509_cert_info info;
    if (!x509_parse_cert(ca, SPAN_NONE, arena, &info))
        return SPAN_NONE;
    int64_t until_s = enroll_now_s(n) + n->params.managed_tls_ttl_s;
    struct x509_cert_spec spec = { .kind = X509_KIND_MEMBER,
                                   .request = csr,
                                   .hosts = hosts,
                                   .signer = ca,
                                   .signer_key = key,
                                   .from_s = info.from_s,
                                   .until_s = until_s < info.until_s ? until_s : info.until_s };
    return x509_issue_cert(&spec, arena);
}

enum err enroll_issue_member_cert(struct node *n, const struct enroll_ca *ca, struct span csr,
                                  const char *hosts, struct arena *arena, struct span *out)
{
    struct span key;
    enum err e = decrypt_key(n, ca, arena, &key);
    if (e != ERR_OK)
        return e;
    *out = sign(n, ca->certificate, key, csr, hosts, arena);
    return out->len ? ERR_OK : ERR_BAD_REQUEST;
}

/* Tests the CA by issuing a member certificate for `hosts` and using it in a TLS handshake. Returns
 * NULL on success, or else the reason for the failure. */
static const char *try_ca(const struct enroll_ca *ca, struct span ca_key, const char *hosts,
                          struct arena *arena)
{
    char *why = arena_alloc(arena, TLS_WHY_MAX);
    struct span key = x509_generate_key(arena);
    /* Leave the validity period unset, so that this test certificate can never be used. The test
     * handshake ignores validity periods. */
    struct x509_cert_spec spec = { .kind = X509_KIND_MEMBER,
                                   .request = x509_create_csr(key, arena),
                                   .hosts = hosts,
                                   .signer = ca->certificate,
                                   .signer_key = ca_key };
    struct span member = ARENA_JOIN(arena, key, x509_issue_cert(&spec, arena), enroll_ca_chain(ca));
    return tls_test_handshake_with_cert(member, enroll_build_trusted_ca_bundle(ca, arena), why)
               ? NULL
               : why;
}

static enum err refuse_host(struct enroll_call *c, const char *host, const char *why)
{
    return enroll_refuse(c, ERR_BAD_REQUEST,
                         "the CA cannot sign a member certificate for %s: %s. The CA and its "
                         "issuers must be valid now, allow serverAuth and clientAuth, and permit "
                         "the members' names and also localhost, 127.0.0.1 and ::1, which every "
                         "member certificate has",
                         host, why);
}

enum err enroll_check_ca_permits_host(struct enroll_call *c, const struct enroll_ca *ca,
                                      const char *host)
{
    struct span key;
    enum err e = decrypt_key(c->node, ca, &c->arena, &key);
    const char *why = e == ERR_OK ? try_ca(ca, key, host, &c->arena) : NULL;
    return why ? refuse_host(c, host, why) : e;
}

static bool verify_record(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct enroll_ca ca;
    struct buf key;
    (void)name;
    buf_open(&key, &n->alloc);
    bool good = enroll_decode_ca(value, &ca) &&
                secrets_decrypt_ca_key(n, KEY_AAD, ca.sealed_key, &key) == ERR_OK;
    buf_close_wiped(&key);
    *opened += good;
    return good;
}

void enroll_verify_ca_key_can_be_decrypted(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, keys_prefix(KEYS_CLUSTER_CA), verify_record, counts);
}

bool enroll_ca_key_is_lost(struct node *n)
{
    struct enroll_ca ca;
    struct buf key;
    buf_open(&key, &n->alloc);
    bool lost = enroll_read_ca(n, &ca) == ERR_OK &&
                secrets_decrypt_ca_key(n, KEY_AAD, ca.sealed_key, &key) == ERR_CORRUPT;
    buf_close_wiped(&key);
    return lost;
}

const char *enroll_validate_stored_ca(struct node *n)
{
    struct enroll_ca ca;
    struct buf key;
    const char *why = NULL;
    buf_open(&key, &n->alloc);
    if (enroll_read_ca(n, &ca) == ERR_OK &&
        secrets_decrypt_ca_key(n, KEY_AAD, ca.sealed_key, &key) == ERR_OK) {
        struct x509_cert_info info;
        bool expired = x509_parse_cert(ca.certificate, SPAN_NONE, &n->turn, &info) &&
                       info.until_s <= loop_wall_now_ms() / 1000;
        why = expired ? "it has expired" : try_ca(&ca, buf_all(&key), "localhost", &n->turn);
    }
    buf_close_wiped(&key);
    return why;
}

/* ---- reading ---- */

enum err enroll_write_trust_bundle_json(struct enroll_call *c)
{
    struct enroll_ca ca;
    enum err e = enroll_read_ca(c->node, &ca);
    if (e == ERR_OK)
        jsonw_put_text(&c->w, "certificates", enroll_build_trusted_ca_bundle(&ca, &c->arena));
    return e;
}

static bool read_member_certificate(struct node *n, uint64_t id, struct enroll_certificate *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, enroll_build_store_key_for_member(n, id), 0);
    return v && enroll_decode_certificate(kv_value(v), out);
}

static bool read_region_report(struct node *n, const struct region_info *region,
                               struct span *ca_fingerprint)
{
    const struct kv_version *v =
        kv_get(n->machine.kv, enroll_build_store_key(n, KEYS_CLUSTER_REGION, region->name), 0);
    struct enroll_region_report report;
    if (!v || !enroll_decode_region_cert_report(kv_value(v), &report) ||
        report.origin != region->origin)
        return false;
    *ca_fingerprint = report.ca_fingerprint;
    return true;
}

static void write_regions(struct enroll_call *c, struct span fingerprint)
{
    const struct region_table *t = regions_current_table(c->node->machine.regions);
    struct span signer;
    if (!t)
        return;
    jsonw_put_array(&c->w, "regions");
    for (const struct region_info *x = t->regions; x < t->regions + t->n_regions; x++) {
        jsonw_object(&c->w);
        jsonw_put_text(&c->w, "name", x->name);
        if (read_region_report(c->node, x, &signer))
            jsonw_put_string(&c->w, "state",
                             span_equal(signer, fingerprint) ? "current" : "waiting");
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
}

static void write_ca(struct enroll_call *c, const char *name, struct span certificate)
{
    struct x509_cert_info info;
    if (!x509_parse_cert(certificate, SPAN_NONE, &c->arena, &info))
        return;
    jsonw_put_object(&c->w, name);
    jsonw_put_text(&c->w, "fingerprint", x509_fingerprint(certificate, &c->arena));
    jsonw_put_time(&c->w, "expires_at", info.until_s * 1000);
    jsonw_object_end(&c->w);
}

/* Looks for a member or joining machine that may still lack a certificate from the CA with this
 * fingerprint. Returns an error message that names it, or NULL if there is none. */
static const char *find_outdated_machine(struct node *n, struct span fingerprint)
{
    const struct cluster *cluster = replica_members(n);
    struct kv_range_result pending_joins = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_JOIN);
    struct enroll_certificate has;
    struct enroll_pending_join a;
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (!read_member_certificate(n, m->id, &has) ||
            !span_equal(has.ca_fingerprint, fingerprint))
            return arena_format(&n->turn,
                                "member %llx (%.*s) has no certificate of the new CA in use; "
                                "start, unseal or remove it, or see confman doctor",
                                (unsigned long long)m->id, SPAN_ARG(m->info.name));
    for (size_t i = 0; i < pending_joins.n; i++)
        if (enroll_decode_unexpired_pending_join(n, pending_joins.items[i], &a))
            return arena_format(&n->turn,
                                "%.*s has joined but has not started; start it, or run confman "
                                "join-token revoke %.*s",
                                SPAN_ARG(a.name), SPAN_ARG(a.token_id));
    return NULL;
}

enum err enroll_write_cert_status_json(struct enroll_call *c)
{
    const struct cluster *cluster = replica_members(c->node);
    struct enroll_ca ca;
    enum err e = enroll_read_ca(c->node, &ca);
    if (e != ERR_OK)
        return e;
    struct span fingerprint = x509_fingerprint(ca.certificate, &c->arena);
    write_ca(c, "ca", ca.certificate);
    write_ca(c, "previous_ca", ca.previous);
    jsonw_put_array(&c->w, "members");
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        struct enroll_certificate has;
        jsonw_object(&c->w);
        jsonw_put_string(&c->w, "id", arena_format(&c->arena, "%llx", (unsigned long long)m->id));
        jsonw_put_text(&c->w, "name", m->info.name);
        if (read_member_certificate(c->node, m->id, &has)) {
            bool current = span_equal(has.ca_fingerprint, fingerprint);
            jsonw_put_string(&c->w, "signed_by", current ? "current" : "previous");
            jsonw_put_time(&c->w, "expires_at", has.until_s * 1000);
        }
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
    const char *obstacle = ca.previous.len ? find_outdated_machine(c->node, fingerprint) : NULL;
    if (obstacle)
        jsonw_put_string(&c->w, "waits_for", obstacle);
    write_regions(c, fingerprint);
    return ERR_OK;
}

/* ---- creating and rotating ---- */

struct new_ca {
    struct enroll_ca record;
    struct span key;
    /* a trial member certificate, used to test that the new CA's chain verifies */
    struct span sample;
};

/* Lists the hosts that need certificates, as far as this member knows them. It does not know the
 * --managed-tls-hosts of other members, or addresses that are not in the region table. */
static char *list_known_hosts(struct node *n, struct arena *arena)
{
    const struct cluster *cluster = replica_members(n);
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct kv_range_result pending_joins = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_JOIN);
    struct enroll_pending_join a;
    struct buf b;
    buf_open(&b, arena->alloc);
    /* Put localhost first, for the sake of the error message, which names a host that the CA cannot
     * issue a certificate for. If that is true of all hosts, the message should name localhost.
     * Naming a member's address would wrongly suggest that this address is the problem. */
    buf_format(&b, "localhost,%s", enroll_list_hosts_required_in_own_cert(n, arena));
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        enroll_append_hosts_from_addresses(m->info.peer_url, arena, &b);
        enroll_append_hosts_from_addresses(m->info.client_url, arena, &b);
    }
    for (size_t i = 0; i < pending_joins.n; i++)
        if (enroll_decode_unexpired_pending_join(n, pending_joins.items[i], &a))
            enroll_append_hosts_from_addresses(
                enroll_get_pending_join_peer_address(pending_joins.items[i]), arena, &b);
    for (size_t i = 0; t && i < t->n_regions; i++)
        for (size_t j = 0; j < t->regions[i].n_urls; j++)
            enroll_append_hosts_from_addresses(t->regions[i].urls[j], arena, &b);
    return arena_text(arena, arena_take(arena, &b));
}

/* Signs a test certificate for `hosts` with the new CA and verifies it. Returns NULL on success, or
 * else the reason for the failure. */
static const char *try_hosts(struct enroll_call *c, const struct new_ca *fresh, struct span csr,
                             const char *hosts)
{
    struct span ca = fresh->record.certificate;
    struct span certificate = sign(c->node, ca, fresh->key, csr, hosts, &c->arena);
    return certificate.len ? x509_verify_member_chain_to_root(certificate, ca)
                           : "it is not a valid host";
}

/* Checks that a certificate from the new CA passes TLS verification for every known host. Signing
 * blocks the event loop, so only one test certificate is signed, which lists all the hosts. If it
 * fails, the list of hosts is bisected to find one that causes the failure, and the error names
 * that host. */
static enum err check_known_hosts(struct enroll_call *c, const struct new_ca *fresh,
                                  struct span csr)
{
    char *hosts = list_known_hosts(c->node, &c->arena);
    const char *why = try_hosts(c, fresh, csr, hosts);
    while (why && strchr(hosts, ',')) {
        char *comma = strchr(hosts + strlen(hosts) / 2, ',');
        comma = comma ? comma : strrchr(hosts, ',');
        *comma = 0;
        const char *in_first_half = try_hosts(c, fresh, csr, hosts);
        if (in_first_half)
            why = in_first_half;
        else
            hosts = comma + 1;
    }
    return why ? refuse_host(c, hosts, why) : ERR_OK;
}

/* Generates a CA, or validates the CA supplied in the request. The CA's private key is stored
 * encrypted. If the encryption keys for that do not exist yet, this starts the write that creates
 * them, and sets c->waits. */
static enum err prepare_ca(struct enroll_call *c, struct new_ca *out)
{
    struct node *n = c->node;
    struct arena *arena = &c->arena;
    struct x509_cert_spec spec = { .kind = X509_KIND_CLUSTER_CA,
                                   .from_s = enroll_now_s(n) - BACKDATE_S,
                                   .until_s = enroll_now_s(n) + CA_TTL_S };
    struct buf sealed;
    enum err e;
    if (!replica_clock_is_trusted(n))
        return ERR_CLOCK_UNTRUSTED;
    *out = (struct new_ca){ .key = c->args->key.len ? c->args->key : x509_generate_key(arena) };
    spec.request = x509_create_csr(out->key, arena);
    spec.signer_key = out->key;
    /* If the operator supplied the CA, take only the certificates from its PEM file, because the
     * file may also contain the private key. */
    struct span ca = c->args->key.len ? x509_extract_certs(c->args->certificate, arena)
                                      : x509_issue_cert(&spec, arena);
    struct span csr = x509_create_csr(x509_generate_key(arena), arena);
    out->record.certificate = ca;
    out->sample = sign(n, ca, out->key, csr, "localhost", arena);
    if (!out->sample.len)
        return enroll_refuse(c, ERR_BAD_REQUEST,
                             "the CA's certificate and key do not match; both must be PEM, and "
                             "the key an unencrypted RSA or ECDSA key");
    e = check_known_hosts(c, out, csr);
    if (e != ERR_OK)
        return e;
    const char *why = tls_key_types_are_widely_supported(ca)
                          ? try_ca(&out->record, out->key, "localhost", arena)
                          : "clients do not support the type or curve of a key";
    if (why)
        return enroll_refuse(c, ERR_BAD_REQUEST,
                             "TLS does not work with this CA (%s); it and its issuers need RSA "
                             "keys of 2048 bits or more, or P-256, P-384 or P-521, and signatures "
                             "with SHA-256 or stronger",
                             why);
    if (x509_is_pathlen_zero_intermediate(ca))
        return enroll_refuse(c, ERR_BAD_REQUEST,
                             "this intermediate CA has pathlen:0, so it cannot be rotated without "
                             "its root; append its issuers' certificates, up to the root, to the "
                             "file of --ca-cert");
    c->waits = secrets_ensure_ca_wrapping_key(c->request.call, &e);
    if (c->waits || e != ERR_OK)
        return e;
    buf_open(&sealed, arena->alloc);
    e = secrets_encrypt_ca_key(n, KEY_AAD, out->key, &sealed);
    out->record.sealed_key = arena_take(arena, &sealed);
    return e;
}

static enum err store_ca(struct enroll_call *c, const struct enroll_ca *ca)
{
    struct node *n = c->node;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    buf_open(&b, &n->alloc);
    enroll_encode_ca(ca, &b);
    txn_require_unchanged(&t, n->machine.kv, keys_prefix(KEYS_CLUSTER_CA));
    txn_put(&t, keys_prefix(KEYS_CLUSTER_CA), &b);
    write_ca(c, "ca", ca->certificate);
    write_ca(c, "previous_ca", ca->previous);
    return enroll_commit_and_respond(c, &t);
}

/* Checks that the cluster CA may be changed. The request must run in the home region, and every
 * other region must have reported that it renews its own certificates. If `finish` is set, all
 * regions must also have certificates from the current CA. */
static enum err check_regions(struct enroll_call *c, const struct enroll_ca *ca, bool finish)
{
    const struct regions *regions = c->node->machine.regions;
    const struct region_table *t = regions_current_table(regions);
    struct region_key_placement place =
        region_get_key_placement(regions, keys_prefix(KEYS_CLUSTER_CA));
    struct span fingerprint = x509_fingerprint(ca->certificate, &c->arena), signer;
    if (place.may == REGION_ELSEWHERE)
        return enroll_refuse(c, ERR_REGION_ELSEWHERE,
                             "the CA is changed in the home region; run this command against a "
                             "member of %.*s",
                             SPAN_ARG(place.home));
    for (size_t i = 0; t && i < t->n_regions; i++) {
        const struct region_info *x = &t->regions[i];
        if (span_equal(x->name, regions_local_name(regions)))
            continue;
        if (!read_region_report(c->node, x, &signer))
            return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                                 "region %.*s has not reported that it renews its certificates. "
                                 "Its members need --managed-tls-dir; if it has just joined, try "
                                 "again",
                                 SPAN_ARG(x->name));
        if (finish && !span_equal(signer, fingerprint))
            return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                                 "region %.*s has not reported that all its members have "
                                 "certificates of the new CA; see confman ca status there, and "
                                 "confman region status",
                                 SPAN_ARG(x->name));
    }
    return ERR_OK;
}

enum err enroll_create_ca(struct enroll_call *c)
{
    struct enroll_ca existing;
    struct new_ca fresh;
    if (enroll_read_ca(c->node, &existing) != ERR_CLUSTER_CA_NONE)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "the cluster already has a CA; to replace it, run confman ca rotate");
    if (regions_current_table(c->node->machine.regions))
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "a cluster CA cannot be created while there are regions");
    enum err e = prepare_ca(c, &fresh);
    return c->waits || e != ERR_OK ? e : store_ca(c, &fresh.record);
}

static bool has_expired(struct enroll_call *c, struct span certificate)
{
    struct x509_cert_info info;
    return x509_parse_cert(certificate, SPAN_NONE, &c->arena, &info) &&
           info.until_s <= enroll_now_s(c->node);
}

/* Cross-signs the new CA with the former one, so that peers that trust only the former CA accept
 * the new certificates. Does nothing if the former CA has expired, or if the new certificates
 * already chain to it. */
static enum err link_to_former_ca(struct enroll_call *c, const struct enroll_ca *former,
                                  struct new_ca *fresh)
{
    struct enroll_ca *ca = &fresh->record;
    struct span key;
    ca->previous = former->certificate;
    if (has_expired(c, ca->previous) ||
        !x509_verify_member_cert(fresh->sample, ca->certificate, ca->previous))
        return ERR_OK;
    enum err e = decrypt_key(c->node, former, &c->arena, &key);
    if (e != ERR_OK)
        return e;
    ca->cross_certificate = x509_cross_sign(ca->certificate, ca->previous, key, &c->arena);
    const char *why = x509_verify_member_cert(fresh->sample, ca->cross_certificate, ca->previous);
    if (!why)
        why = try_ca(ca, fresh->key, "localhost", &c->arena);
    if (!why)
        return ERR_OK;
    if (x509_is_pathlen_zero_intermediate(ca->previous))
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "the present CA cannot sign another CA, and was given without its "
                             "root. First rotate to the present CA, with its issuers' certificates "
                             "appended to the file of --ca-cert, and run confman ca finish");
    return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                         "the present CA cannot sign the new one (%s); give a new CA that has the "
                         "same root, with --ca-cert and --ca-key. To leave that root, first rotate "
                         "to a CA of it that has pathlen:1 or more. A self-signed CA can be issued "
                         "again with pathlen:1; see docs/start/production.md",
                         why);
}

static enum err refuse_second_rotation(struct enroll_call *c)
{
    return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                         "a rotation is in progress; complete it with confman ca finish. If "
                         "members cannot use the new CA, give a corrected certificate with the "
                         "same subject and key; see docs/start/production.md");
}

/* Lets the operator correct the new CA's certificate while a rotation is in progress. The key and
 * subject must stay the same, for two reasons. Members may already have certificates signed by that
 * key. And the former CA's key is no longer stored, so it cannot cross-sign a different CA. */
static enum err correct_new_ca(struct enroll_call *c, const struct enroll_ca *stored,
                               struct new_ca *fresh)
{
    struct enroll_ca *ca = &fresh->record;
    struct x509_cert_info info;
    struct span without_issuers = x509_find_cert(
        stored->certificate, x509_fingerprint(stored->certificate, &c->arena), &c->arena);
    ca->previous = stored->previous;
    ca->cross_certificate = stored->cross_certificate;
    if (span_equal(ca->certificate, stored->certificate) ||
        !x509_parse_cert(fresh->sample, without_issuers, &c->arena, &info))
        return refuse_second_rotation(c);
    const char *why = try_ca(ca, fresh->key, "localhost", &c->arena);
    if (!why && !has_expired(c, ca->previous))
        why = x509_verify_member_cert(fresh->sample, enroll_ca_chain(ca), ca->previous);
    if (why)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "the corrected CA does not work with the former CA (%s); keep the "
                             "subject, the key identifier and the issuer",
                             why);
    return store_ca(c, ca);
}

enum err enroll_rotate_ca(struct enroll_call *c)
{
    struct enroll_ca former;
    struct new_ca fresh;
    enum err e = enroll_read_ca(c->node, &former);
    if (e == ERR_OK && former.previous.len && !c->args->key.len)
        return refuse_second_rotation(c);
    if (e == ERR_OK)
        e = check_regions(c, &former, false);
    if (e == ERR_OK)
        e = prepare_ca(c, &fresh);
    if (c->waits || e != ERR_OK)
        return e;
    /* Refuse a new CA certificate that has the current CA's key but narrower name constraints. The
     * constraints would also apply to the members' existing certificates, and this member does not
     * know all the names in those. If a member's certificate became invalid, the cluster could lose
     * the quorum that it needs to undo the change.
     *
     * Wider constraints correct a rotation that is stuck. The former CA stays trusted, but join
     * tokens from since the rotation began stop working. A member that is down meanwhile needs a
     * copy of tls/ca.pem from another member. */
    if (x509_narrows_constraints(former.certificate, fresh.record.certificate))
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "this certificate has the current CA's key but narrower name "
                             "constraints, which could disconnect members; keep every name that "
                             "is permitted now. To remove names, finish any rotation in progress, "
                             "then rotate to a CA with a new key");
    if (former.previous.len)
        return correct_new_ca(c, &former, &fresh);
    if (span_equal(fresh.record.certificate, former.certificate))
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE, "the cluster already has this CA");
    e = link_to_former_ca(c, &former, &fresh);
    return e == ERR_OK ? store_ca(c, &fresh.record) : e;
}

void enroll_announce_signing_ca_to_regions(struct node *n)
{
    const struct regions *regions = n->machine.regions;
    struct span key = enroll_build_store_key(n, KEYS_CLUSTER_REGION, regions_local_name(regions));
    const struct kv_version *stored = kv_get(n->machine.kv, key, 0);
    struct txn t = { .arena = &n->turn };
    struct enroll_ca ca;
    struct buf b;
    if (enroll_read_ca(n, &ca) != ERR_OK ||
        region_get_key_placement(regions, key).may != REGION_WRITABLE)
        return;
    struct enroll_region_report report = { regions_local_writer_id(regions),
                                           x509_fingerprint(ca.certificate, &n->turn) };
    if (find_outdated_machine(n, report.ca_fingerprint))
        report.ca_fingerprint = SPAN_NONE;
    buf_open(&b, &n->alloc);
    enroll_encode_region_cert_report(&report, &b);
    if (stored && span_equal(kv_value(stored), buf_all(&b))) {
        buf_close(&b);
        return;
    }
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_put(&t, key, &b);
    if (replica_propose_txn(n, &t) == ERR_OK)
        node_schedule_immediate_loop_iteration(n);
}

enum err enroll_finish_ca_rotation(struct enroll_call *c)
{
    struct enroll_ca ca;
    enum err e = enroll_read_ca(c->node, &ca);
    if (e == ERR_OK && !ca.previous.len)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE,
                             "no rotation is in progress; confman ca rotate starts one");
    if (e == ERR_OK)
        e = check_regions(c, &ca, true);
    if (e != ERR_OK)
        return e;
    const char *why = find_outdated_machine(c->node, x509_fingerprint(ca.certificate, &c->arena));
    if (why)
        return enroll_refuse(c, ERR_CLUSTER_CA_STATE, "%s", why);
    ca.previous = ca.cross_certificate = SPAN_NONE;
    return store_ca(c, &ca);
}
