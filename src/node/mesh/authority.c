/* Creates the certificate authority, replaces its root and issuer, and revokes certificates. */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "node/mesh/mesh_int.h"

enum { WARN_MS = 3600000 };

void mesh_load_ca(struct node *n)
{
    struct mesh *m = n->state.mesh;
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_MESH_ROOT), 0);
    if (v && !m->has_authority)
        registry_resend_service_to_subscribers(n, SPAN("*"), SPAN("*"));
    arena_reset(&m->memory);
    m->has_authority =
        v && ca_decode_state(arena_copy(&m->memory, kv_value(v)), &m->memory, &m->authority);
    if (!m->has_authority)
        m->authority = (struct ca_state){ 0 };
    ca_build_trust_bundle(&m->authority, &m->memory, &m->trust);
    mesh_load_regional_issuers(n);
    listen_set_mesh_ca_roots(n, m->trust.roots);
    xds_invalidate_services_and_permissions(m->xds);
    mesh_schedule_xds_push(n);
}

/* ---- modifying the CA ---- */

struct ca_change {
    struct node *node;
    struct arena *arena; /* zeroed when freed, because it holds private keys */
    struct ca_state authority;
    struct txn txn;
};

static void change_begin(struct ca_change *x, struct node *n, struct arena *arena)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_MESH_ROOT), 0);
    *x = (struct ca_change){ .node = n, .arena = arena, .txn.arena = &n->turn };
    bool good = !n->state.mesh->has_authority || ca_decode_state(kv_value(v), arena, &x->authority);
    CHECK(good);
}

static const struct txn *change_end(struct ca_change *x)
{
    struct buf b;
    buf_open(&b, &x->node->alloc);
    x->authority.version++;
    ca_encode_state(&x->authority, &b);
    txn_require_unchanged(&x->txn, x->node->machine.kv, keys_prefix(KEYS_MESH_ROOT));
    txn_put(&x->txn, keys_prefix(KEYS_MESH_ROOT), &b);
    return &x->txn;
}

/* Encrypts (if seals is set) or decrypts a private key, with its certificate as associated data. */
static enum err crypt_key(struct node *n, bool seals, struct span certificate, struct span in,
                          struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    enum err e = (seals ? secrets_encrypt_ca_key : secrets_decrypt_ca_key)(n, certificate, in, &b);
    *out = arena_take(arena, &b);
    return e;
}

enum err mesh_decrypt_private_key(struct node *n, struct span certificate,
                                  struct span encrypted_key, struct arena *arena, struct span *key)
{
    return crypt_key(n, false, certificate, encrypted_key, arena, key);
}

enum err mesh_sign_crl(struct node *n, struct ca_signer *s, struct ca_serial_list serials,
                       int64_t number, struct arena *wiped)
{
    struct span key;
    enum err e = mesh_decrypt_private_key(n, s->issuer, s->issuer_key, wiped, &key);
    if (e != ERR_OK)
        return e;
    struct span list = x509_create_crl(s->issuer, key, serials.items, serials.n, number, wiped);
    if (!list.len)
        return ERR_INTERNAL;
    s->revocations = list;
    return ERR_OK;
}

static enum err sign_revocations(struct ca_change *x, struct ca_signer *s)
{
    struct ca_state *a = &x->authority;
    struct ca_serial_list serials = { .items = a->revoked, .n = a->n_revoked };
    return mesh_sign_crl(x->node, s, serials, a->version + 1, x->arena);
}

static struct x509_cert_spec order_for(struct node *n, struct span domain, struct span key,
                                       struct arena *arena)
{
    return (struct x509_cert_spec){ .kind = X509_KIND_ROOT,
                                    .request = x509_create_csr(key, arena),
                                    .domain = arena_text(arena, domain),
                                    .signer_key = key,
                                    .from_s = mesh_now_s(n) - AUTHORITY_DAY_S };
}

enum err mesh_create_intermediate_ca(struct node *n, struct span domain, struct span region,
                                     struct span root_key, struct arena *arena,
                                     struct ca_signer *signer)
{
    enum err e = root_key.len ? ERR_OK
                              : mesh_decrypt_private_key(n, signer->root, signer->root_key, arena,
                                                         &root_key);
    if (e != ERR_OK)
        return e;
    struct span key = x509_generate_key(arena);
    struct x509_cert_spec order = order_for(n, domain, key, arena);
    order.kind = X509_KIND_ISSUER;
    order.region = region.len ? arena_text(arena, region) : NULL;
    order.signer = signer->root;
    order.signer_key = root_key;
    order.until_s = signer->issuer_until_s;
    signer->issuer = x509_issue_cert(&order, arena);
    return signer->issuer.len ? crypt_key(n, true, signer->issuer, key, arena, &signer->issuer_key)
                              : ERR_BAD_REQUEST;
}

static enum err new_issuer(struct ca_change *x, struct ca_signer *s, struct span root_key)
{
    int64_t until_s = mesh_now_s(x->node) + AUTHORITY_ISSUER_S;
    s->issuer_until_s = until_s < s->root_until_s ? until_s : s->root_until_s;
    enum err e =
        mesh_create_intermediate_ca(x->node, x->authority.domain, SPAN_NONE, root_key, x->arena, s);
    return e == ERR_OK ? sign_revocations(x, s) : e;
}

/* Creates a root certificate and an issuing (intermediate) certificate. If `export` is not NULL,
 * the root key is written to that response instead of being stored. */
static enum err new_root(struct ca_change *x, struct ca_signer *s, struct jsonw *export)
{
    struct span key = x509_generate_key(x->arena);
    *s = (struct ca_signer){ .root_until_s = mesh_now_s(x->node) + AUTHORITY_ROOT_S };
    struct x509_cert_spec order = order_for(x->node, x->authority.domain, key, x->arena);
    order.until_s = s->root_until_s;
    s->root = x509_issue_cert(&order, x->arena);
    enum err e = s->root.len ? new_issuer(x, s, key) : ERR_INTERNAL;
    if (export)
        jsonw_put_text(export, "root_key", key);
    return e != ERR_OK || export ? e
                                 : crypt_key(x->node, true, s->root, key, x->arena, &s->root_key);
}

static const char *const steps[] = { "steady", "announced", "switched" };

static enum err commit(struct mesh_call *c, struct ca_change *x, enum err e)
{
    if (e != ERR_OK)
        return e;
    jsonw_put_text(&c->w, "domain", x->authority.domain);
    jsonw_put_string(&c->w, "step", steps[x->authority.step]);
    mesh_commit_txn_and_respond(c, change_end(x));
    return ERR_OK;
}

enum err mesh_create_ca(struct mesh_call *c)
{
    struct node *n = c->node;
    struct ca_change x;
    enum err e;
    if (n->state.mesh->has_authority)
        return http_refuse(&c->detail, ERR_MESH_STATE,
                           "the mesh already has a certificate authority; `confman mesh rotate` "
                           "replaces its root");
    if (kv_get(n->machine.kv, keys_prefix(KEYS_MESH_ROOT), 0))
        return http_refuse(&c->detail, ERR_MESH_STATE,
                           "the mesh has a certificate authority, but its record cannot be read; "
                           "restore confman/mesh/root, or delete that key to give the CA up");
    c->waits = secrets_ensure_ca_wrapping_key(c->call, &e);
    if (c->waits || e != ERR_OK)
        return e;
    change_begin(&x, n, &c->arena);
    x.authority.domain = c->req->domain.len
                             ? c->req->domain
                             : arena_format_span(&c->arena, "%012llx.confman",
                                                 (unsigned long long)n->header.cluster_id >> 16);
    x.authority.ttl_s = c->req->ttl_s ? c->req->ttl_s : AUTHORITY_DAY_S;
    return commit(c, &x, new_root(&x, x.authority.signers, c->req->export_root ? &c->w : NULL));
}

static const char *cannot_rotate(const struct ca_state *a, const struct mesh_rest_request *request)
{
    if (request->force)
        return a->step == AUTHORITY_STEADY ? "no rotation is under way: begin one without force"
                                           : NULL;
    if (a->step != AUTHORITY_STEADY)
        return "a rotation is under way: see `confman mesh status`";
    if (!a->signers[0].root_key.len && !request->root_key.len && !request->export_root)
        return "the root's key is kept outside: renew needs --root-key, rotate --root-key-out";
    return NULL;
}

enum err mesh_rotate_ca(struct mesh_call *c)
{
    const struct mesh_rest_request *request = c->req;
    struct ca_change x;
    struct ca_state *a = &x.authority;
    enum err e = ERR_OK;
    change_begin(&x, c->node, &c->arena);
    c->detail = cannot_rotate(a, request);
    if (c->detail)
        return ERR_MESH_STATE;
    if (request->verb == MESH_RENEW) {
        a->signers[1] = a->signers[0];
        e = new_issuer(&x, &a->signers[1], request->root_key);
    } else if (!request->force) {
        e = new_root(&x, &a->signers[1], request->export_root ? &c->w : NULL);
    }
    if (e == ERR_BAD_REQUEST)
        c->detail = "this is not the private key of the mesh's root, as unencrypted PEM";
    ca_advance_rotation(a, mesh_now_s(c->node), request->force);
    a->ttl_s = request->ttl_s ? request->ttl_s : a->ttl_s;
    return commit(c, &x, e);
}

static enum err sign_all_revocations(struct ca_change *x)
{
    enum err e = ERR_OK;
    for (size_t i = 0; e == ERR_OK && i < ca_signer_count(&x->authority); i++)
        e = sign_revocations(x, &x->authority.signers[i]);
    return e;
}

enum err mesh_revoke_certificate(struct mesh_call *c)
{
    struct ca_change x;
    change_begin(&x, c->node, &c->arena);
    if (!ca_revoke_serial(&x.authority, c->req->serial, mesh_now_s(c->node),
                          replica_clock_is_trusted(c->node)))
        return http_refuse(
            &c->detail, ERR_MESH_STATE,
            "1000 certificates are revoked already: remove the service, or replace the issuer");
    mesh_denylist_add_cert(c->node, c->req->serial, &x.txn);
    return commit(c, &x, sign_all_revocations(&x));
}

/* ---- sidecars that a rotation waits for ---- */

struct laggards {
    struct node *node;
    struct arena scratch;
    const struct catalog_instance *items[MESH_WAITING_MAX];
    size_t n;
};

static void check_instance(void *context, const struct catalog_instance *i)
{
    struct laggards *l = context;
    struct catalog_record record;
    int64_t epoch;
    if (!i->service || !i->record || i->hidden || catalog_instance_status(i) > CATALOG_WARNING ||
        l->n == MESH_WAITING_MAX ||
        !memmem(i->record->value, i->record->value_size, MESH_TRUST_META, strlen(MESH_TRUST_META)))
        return;
    catalog_read_instance_record(i, &l->scratch, &record);
    for (size_t k = 0; k < record.n_meta; k++)
        if (span_is(record.meta[k].name, MESH_TRUST_META) &&
            number_read(record.meta[k].value, &epoch) &&
            epoch < l->node->state.mesh->authority.epoch) {
            l->items[l->n++] = i;
            break;
        }
    arena_reset(&l->scratch);
}

/* True if a CA rotation may keep waiting for sidecars and regions to catch up. It stops waiting
 * well before the old issuing certificate expires. */
static bool may_wait(const struct node *n)
{
    const struct ca_state *a = &n->state.mesh->authority;
    return a->step != AUTHORITY_STEADY &&
           a->signers[0].issuer_until_s - mesh_now_s(n) >= AUTHORITY_TTL_MAX_S;
}

static size_t find_laggards(struct node *n, struct laggards *l)
{
    const struct catalog *catalog = registry_get_catalog_if_ready(n);
    struct buf cursor;
    *l = (struct laggards){ .node = n };
    if (!catalog || !may_wait(n))
        return 0;
    arena_open(&l->scratch, &n->alloc);
    buf_open(&cursor, &n->alloc);
    for (bool more = true; more && l->n < MESH_WAITING_MAX;)
        more = catalog_visit_instances(catalog, &cursor, 1000, check_instance, l);
    buf_close(&cursor);
    arena_close(&l->scratch);
    return l->n;
}

bool mesh_ca_awaits_sidecars(struct node *n)
{
    struct laggards l;
    return find_laggards(n, &l) > 0;
}

static bool waits_for_region(const struct node *n)
{
    const struct mesh *m = n->state.mesh;
    for (size_t i = 0; may_wait(n) && i < m->regions.n; i++)
        if (ca_rotation_is_waiting_for_region(&m->authority, &m->regions.items[i]))
            return true;
    return false;
}

void mesh_write_ca_status_json(struct mesh_call *c)
{
    const struct ca_state *a = &c->node->state.mesh->authority;
    const struct ca_signer *s = ca_active_signer(a);
    struct jsonw *w = &c->w;
    struct laggards l;
    jsonw_put_object(w, "authority");
    jsonw_put_text(w, "domain", a->domain);
    jsonw_put_number(w, "ttl_s", a->ttl_s);
    jsonw_put_time(w, "root_expires_at", s->root_until_s * 1000);
    jsonw_put_time(w, "issuer_expires_at", s->issuer_until_s * 1000);
    jsonw_put_string(w, "root_key", s->root_key.len ? "sealed" : "outside");
    jsonw_put_number(w, "revoked", (int64_t)a->n_revoked);
    jsonw_put_string(w, "step", steps[a->step]);
    if (a->step != AUTHORITY_STEADY)
        jsonw_put_time(w, "next_step_at", a->step_until_s * 1000);
    jsonw_put_array(w, "waiting_for");
    find_laggards(c->node, &l);
    for (size_t k = 0; k < l.n; k++) {
        const struct catalog_instance *i = l.items[k];
        if (mesh_may_read_service(
                &c->request,
                (struct mesh_name){ catalog_agent_namespace(i->agent), i->service->key }))
            jsonw_text(w, span_from(kv_key(i->record), strlen(CATALOG_SERVICES)));
    }
    jsonw_array_end(w);
    mesh_write_regional_ca_status_json(c);
    jsonw_object_end(w);
}

/* ---- background work on the leader ---- */

/* Copies the revocations that regions have made locally into the shared CA record. */
static void adopt_revocations(struct node *n, struct arena *arena)
{
    const struct mesh *m = n->state.mesh;
    struct ca_serial_list all = ca_list_revoked_serials(&m->authority, &m->regions, arena);
    struct ca_change x;
    change_begin(&x, n, arena);
    size_t taken = mesh_merge_denylist_into_crl(n, &x.authority);
    for (size_t i = m->authority.n_revoked; i < all.n; i++)
        taken += ca_revoke_serial(&x.authority, all.items[i], mesh_now_s(n), true);
    if (taken && sign_all_revocations(&x) == ERR_OK &&
        replica_propose_txn(n, change_end(&x)) == ERR_OK)
        replica_log_on_commit(n, SLOG_INFO, "added the revocations of regions to the mesh CA",
                              "count=%zu", taken);
}

static void run_rotation_task(struct node *n, enum ca_rotation_task task, struct arena *arena)
{
    struct ca_change x;
    struct ca_state *a = &x.authority;
    enum err e = ERR_OK;
    change_begin(&x, n, arena);
    if (task != AUTHORITY_ADVANCE) {
        a->signers[1] = a->signers[0];
        e = task == AUTHORITY_NEW_ROOT ? new_root(&x, &a->signers[1], NULL)
                                       : new_issuer(&x, &a->signers[1], SPAN_NONE);
    }
    ca_advance_rotation(a, mesh_now_s(n), false);
    if (e == ERR_OK && replica_propose_txn(n, change_end(&x)) == ERR_OK)
        replica_log_on_commit(n, SLOG_INFO, "advanced the mesh CA rotation", "step=%s",
                              steps[a->step]);
}

void mesh_tick_ca_rotation(struct node *n)
{
    struct mesh *m = n->state.mesh;
    struct alloc wiping;
    struct arena arena;
    int64_t now = loop_now_ms(n->loop);
    int64_t left_s = ca_active_signer(&m->authority)->issuer_until_s - mesh_now_s(n);
    enum ca_rotation_task task = ca_next_rotation_task(&m->authority, mesh_now_s(n));
    if (left_s < AUTHORITY_WARN_S && now >= m->warn_ms) {
        m->warn_ms = now + WARN_MS;
        slog(SLOG_ERROR, "the mesh's issuing certificate expires soon: run `confman mesh renew`",
             "days=%lld", (long long)left_s / AUTHORITY_DAY_S);
    }
    if (now < m->upkeep_ms || !replica_is_home_region_leader(n))
        return;
    m->upkeep_ms = now + MESH_UPKEEP_MS;
    alloc_heap(&wiping);
    wiping.wipes = true;
    arena_open(&arena, &wiping);
    if (task != AUTHORITY_WAIT && !waits_for_region(n) && !mesh_ca_awaits_sidecars(n))
        run_rotation_task(n, task, &arena);
    else if (m->regions.n)
        adopt_revocations(n, &arena);
    arena_close(&arena);
}

/* ---- verifying a backup ---- */

/* Returns false if the encrypted private key `sealed` cannot be decrypted. An empty `sealed` is
 * valid: either the operator keeps that key outside confman, or the signer is unused. */
static bool verify_key(struct node *n, struct span certificate, struct span sealed, size_t *opened)
{
    struct span key;
    if (sealed.len && mesh_decrypt_private_key(n, certificate, sealed, &n->turn, &key) != ERR_OK)
        return false;
    if (sealed.len)
        cipher_wipe((void *)(uintptr_t)key.data, key.len);
    *opened += sealed.len > 0;
    return true;
}

static bool verify_shared_ca(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct ca_state a;
    if (name.len)
        return true; /* Skip store keys that merely start with the CA record's key. */
    bool good = ca_decode_state(value, &n->turn, &a);
    for (size_t i = 0; good && i < ca_signer_count(&a); i++)
        good = verify_key(n, a.signers[i].root, a.signers[i].root_key, opened) &&
               verify_key(n, a.signers[i].issuer, a.signers[i].issuer_key, opened);
    return good;
}

bool mesh_can_decrypt_ca_private_keys(struct node *n, struct span stored_ca)
{
    size_t opened = 0;
    return verify_shared_ca(n, SPAN_NONE, stored_ca, &opened);
}

static bool verify_regional_ca(struct node *n, struct span name, struct span value, size_t *opened)
{
    struct ca_region_record r = { .name = name };
    bool good = ca_decode_region_record(value, &r);
    for (size_t i = 0; good && i < r.n_issuers; i++)
        good = verify_key(n, r.issuers[i].certificate, r.issuers[i].key, opened);
    return good;
}

void mesh_verify_ca_keys_can_be_decrypted(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, keys_prefix(KEYS_MESH_ROOT), verify_shared_ca, counts);
    secrets_verify_records_under_prefix(n, keys_prefix(KEYS_MESH_CA), verify_regional_ca, counts);
}
