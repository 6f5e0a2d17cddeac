/* Runs the mesh CA in a multi-region deployment. Each region's leader keeps that region's issuing
 * certificate and revocation list in confman/mesh/ca/REGION. The leader of the home region copies
 * the regions' revocations into the CA record that all regions share.
 *
 * A region's new issuer starts to sign one certificate lifetime after all regions have begun to
 * distribute its revocation list. Until then, the region uses the shared issuer.
 *
 * A drained region still takes part in rotations. The certificates of a removed region's issuer are
 * refused, but those that are not revoked count again if the region rejoins. */
#include "base/format.h"
#include "base/hash.h"
#include "node/mesh/mesh_int.h"

_Static_assert(AUTHORITY_KNOWN_MAX >= 2 * REGIONS_MAX, "two issuers of each region");

static struct span key_of(struct node *n, struct span region)
{
    struct span prefix = keys_prefix(KEYS_MESH_CA);
    return arena_format_span(&n->turn, "%.*s%.*s", SPAN_ARG(prefix), SPAN_ARG(region));
}

static const struct region_table *table_of(const struct node *n)
{
    return n->state.mesh->has_authority && regions_local_name(n->machine.regions).len
               ? regions_current_table(n->machine.regions)
               : NULL;
}

static uint64_t table_hash(const struct node *n)
{
    const struct region_table *t = table_of(n);
    uint64_t hash = 0;
    for (size_t i = 0; t && i < t->n_regions; i++)
        hash = hash_bytes(t->regions[i].name, hash);
    return hash;
}

/* Drops issuing certificates that no trusted root has signed. They could be forged, because below
 * cluster version 9 users other than root could write a region's CA record. */
static void keep_signed_issuers(struct node *n, struct ca_region_record *r)
{
    struct x509_cert_info facts;
    size_t kept = 0;
    for (size_t i = 0; i < r->n_issuers; i++)
        if (x509_parse_cert(r->issuers[i].certificate, n->state.mesh->trust.roots, &n->turn,
                            &facts))
            r->issuers[kept++] = r->issuers[i];
    r->n_issuers = kept;
}

static void load_one(struct node *n, struct span name)
{
    struct mesh *m = n->state.mesh;
    struct ca_region_record *r = &m->regions.items[m->regions.n++];
    const struct kv_version *v = kv_get(n->machine.kv, key_of(n, name), 0);
    *r = (struct ca_region_record){ .name = arena_copy(&m->memory, name) };
    if (v && !ca_decode_region_record(arena_copy(&m->memory, kv_value(v)), r))
        slog(SLOG_ERROR, "the mesh's record of a region cannot be read", "region=%s",
             slog_quote(arena_text(&n->turn, name)));
    keep_signed_issuers(n, r);
}

void mesh_load_regional_issuers(struct node *n)
{
    struct mesh *m = n->state.mesh;
    const struct region_table *t = table_of(n);
    m->table = table_hash(n);
    m->crls_are_current = !t;
    m->regions =
        (struct ca_region_records){ .items = ARENA_ARRAY(&m->memory, struct ca_region_record,
                                                         t ? t->n_regions + 1 : 1) };
    if (!t)
        return;
    struct span self = regions_local_name(n->machine.regions);
    load_one(n, self);
    for (size_t i = 0; i < t->n_regions; i++)
        if (!span_equal(t->regions[i].name, self))
            load_one(n, t->regions[i].name);
    ca_add_regional_issuers_to_trust_bundle(&m->authority, &m->regions, &m->memory, &m->trust);
}

/* ---- revocation lists ---- */

/* Signs a revocation list of `serials` for each of a region's issuers. A list that already holds
 * exactly these serial numbers is kept. */
static enum err sign_lists(struct node *n, struct ca_region_record *r,
                           struct ca_serial_list serials, struct arena *wiped)
{
    for (struct ca_regional_issuer *i = r->issuers; i < r->issuers + r->n_issuers; i++) {
        if (i->revocations.len && serials.mark == r->serials_mark)
            continue;
        struct ca_signer s = { .issuer = i->certificate, .issuer_key = i->key };
        enum err e = mesh_sign_crl(n, &s, serials, r->version + 1, wiped);
        if (e != ERR_OK)
            return e;
        i->revocations = s.revocations;
    }
    r->serials_mark = serials.mark;
    return ERR_OK;
}

/* Returns the certificate revocation lists of all trusted issuers.
 *
 * Each region stores the lists of its own issuers. Those lists lack recent revocations while the
 * region is unreachable, and just after it has rejoined. This member therefore signs up-to-date
 * lists itself, and keeps them in memory. It can do that because every region can decrypt the other
 * regions' signing keys.
 *
 * A sealed member cannot sign, and returns the stored lists even if they are outdated. With no list
 * at all, sidecars would refuse every certificate of that issuer. */
struct span mesh_get_current_crls(struct node *n, struct arena *wiped)
{
    struct mesh *m = n->state.mesh;
    if (m->crls_are_current)
        return m->trust.revocations;
    struct ca_serial_list serials = ca_list_revoked_serials(&m->authority, &m->regions, wiped);
    struct ca_region_records all = { ARENA_ARRAY(wiped, struct ca_region_record, m->regions.n),
                                     m->regions.n };
    struct ca_trust_bundle trust;
    bool complete = true;
    for (size_t i = 0; i < all.n; i++) {
        all.items[i] = m->regions.items[i];
        complete &= sign_lists(n, &all.items[i], serials, wiped) == ERR_OK;
    }
    /* A region may have revoked a certificate that the home region has not yet copied into the
     * shared CA record. The revocation lists of the shared issuers then lack that serial number, so
     * sign new lists for those issuers too. */
    struct ca_state ca = m->authority;
    for (size_t i = 0; serials.n > ca.n_revoked && i < ca_signer_count(&ca); i++)
        complete &= mesh_sign_crl(n, &ca.signers[i], serials, ca.version + 1, wiped) == ERR_OK;
    ca_build_trust_bundle(&ca, wiped, &trust);
    ca_add_regional_issuers_to_trust_bundle(&m->authority, &all, wiped, &trust);
    if (complete)
        m->trust.revocations = arena_copy(&m->memory, trust.revocations);
    m->crls_are_current = complete;
    return trust.revocations;
}

/* ---- this region's record ---- */

struct region_update {
    struct node *node;
    struct arena *arena; /* zeroed when freed, because it holds private keys */
    /* A working copy of all regions' CA records. The update modifies only the first, which is this
     * region's. */
    struct ca_region_records all;
    struct txn txn;
};

static struct ca_region_record *update_begin(struct region_update *u, struct node *n,
                                             struct arena *arena)
{
    const struct mesh *m = n->state.mesh;
    *u = (struct region_update){ n, arena, m->regions, { .arena = &n->turn } };
    u->all.items = memcpy(ARENA_ARRAY(arena, struct ca_region_record, u->all.n), m->regions.items,
                          u->all.n * sizeof(*u->all.items));
    ca_prune_obsolete_issuers_and_serials(&m->authority, u->all.items);
    return u->all.items;
}

/* Creates the regional issuers (intermediate CAs) that this region lacks. The region needs one
 * regional issuer for each shared issuer, and both must have the same root certificate. The new
 * issuers are signed with `root_key`, or with the stored root keys if `root_key` is empty. */
static enum err make_issuers(struct region_update *u, struct span root_key, size_t *made)
{
    const struct ca_state *a = &u->node->state.mesh->authority;
    struct ca_region_record *own = u->all.items;
    for (size_t i = 0; i < ca_signer_count(a); i++) {
        struct ca_signer s = a->signers[i];
        if (ca_find_regional_issuer(own, s.issuer) || (!root_key.len && !s.root_key.len))
            continue;
        enum err e =
            mesh_create_intermediate_ca(u->node, a->domain, own->name, root_key, u->arena, &s);
        /* ERR_BAD_REQUEST means that root_key is not the key of this signer's root certificate.
         * That is expected during a rotation, when there are two roots. */
        if (e == ERR_BAD_REQUEST)
            continue;
        if (e != ERR_OK)
            return e;
        s.revocations = SPAN_NONE;
        ca_add_regional_issuer(own, a->signers[i].issuer, &s);
        ++*made;
    }
    return ERR_OK;
}

/* Finishes an update of this region's mesh CA record. Signs the certificate revocation lists, and
 * adds a put of the record to u->txn if it has changed. */
static enum err update_end(struct region_update *u)
{
    struct node *n = u->node;
    struct mesh *m = n->state.mesh;
    struct ca_region_record *own = u->all.items;
    struct span key = key_of(n, own->name);
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    struct buf b;
    enum err e =
        sign_lists(n, own, ca_list_revoked_serials(&m->authority, &u->all, u->arena), u->arena);
    if (e != ERR_OK)
        return e;
    if (ca_update_local_region_rotation_state(&m->authority, &u->all, mesh_now_s(n)) &&
        loop_now_ms(n->loop) >= m->laggards_ms) {
        m->laggards_ms = loop_now_ms(n->loop) + MESH_UPKEEP_MS;
        own->done_epoch = mesh_ca_awaits_sidecars(n) ? own->done_epoch : own->epoch;
    }
    buf_open(&b, &n->alloc);
    ca_encode_region_record(own, &b);
    if (v && span_equal(kv_value(v), buf_all(&b))) {
        buf_close(&b);
        return ERR_OK;
    }
    txn_require_unchanged(&u->txn, n->machine.kv, key);
    txn_put(&u->txn, key, &b);
    return ERR_OK;
}

void mesh_ensure_regional_issuer(struct node *n)
{
    struct mesh *m = n->state.mesh;
    struct alloc wiping;
    struct arena arena;
    struct region_update u;
    size_t made = 0;
    if (m->table != table_hash(n))
        mesh_load_ca(n);
    if (!m->regions.n || !replica_is_caught_up_leader(n) ||
        region_get_key_placement(n->machine.regions, key_of(n, m->regions.items->name)).may !=
            REGION_WRITABLE)
        return;
    alloc_heap(&wiping);
    wiping.wipes = true;
    arena_open(&arena, &wiping);
    update_begin(&u, n, &arena);
    if (make_issuers(&u, SPAN_NONE, &made) == ERR_OK && update_end(&u) == ERR_OK && u.txn.n_ops &&
        replica_propose_txn(n, &u.txn) == ERR_OK && made)
        replica_log_on_commit(n, SLOG_INFO, "this region has a new issuer for the mesh",
                              "region=%s", arena_text(&arena, u.all.items->name));
    arena_close(&arena);
}

/* ---- `confman mesh revoke --local` and `confman mesh renew --local` ---- */

static enum err renew(struct mesh_call *c, struct region_update *u)
{
    size_t made = 0;
    enum err e = make_issuers(u, c->req->root_key, &made);
    if (e != ERR_OK || made)
        return e;
    return http_refuse(
        &c->detail, ERR_MESH_STATE,
        "this region has its issuer already, or this is not the private key of the mesh's root");
}

enum err mesh_handle_regional_ca_revoke_or_renew(struct mesh_call *c)
{
    struct node *n = c->node;
    struct region_update u;
    enum err e = ERR_OK;
    if (!n->state.mesh->regions.n)
        return http_refuse(&c->detail, ERR_MESH_STATE,
                           "this cluster is not a region: leave out --local");
    struct ca_region_record *own = update_begin(&u, n, &c->arena);
    if (c->req->verb == MESH_RENEW)
        e = renew(c, &u);
    else if (regions_local_region_is_drained(n->machine.regions))
        e = ERR_REGION_DRAINED;
    else if (!ca_revoke_serial_in_region(own, c->req->serial))
        e = http_refuse(&c->detail, ERR_MESH_STATE,
                        "100 revocations are already waiting for the home region: bring it back, "
                        "or move the home");
    else
        mesh_denylist_add_cert(n, c->req->serial, &u.txn);
    if (e == ERR_OK)
        e = update_end(&u);
    jsonw_put_text(&c->w, "region", own->name);
    if (e == ERR_OK && u.txn.n_ops)
        mesh_commit_txn_and_respond(c, &u.txn);
    return e;
}

/* ---- status for /v1/mesh ---- */

static const char *issuer_state(const struct ca_state *a, const struct ca_region_record *r,
                                int64_t now_s)
{
    const struct ca_regional_issuer *own = ca_find_regional_issuer(r, ca_active_signer(a)->issuer);
    for (const struct ca_signer *s = a->signers; r->stored && s < a->signers + ca_signer_count(a);
         s++)
        if (!s->root_key.len && !ca_find_regional_issuer(r, s->issuer) && s >= ca_active_signer(a))
            return "needs_root_key";
    if (!own)
        return "shared";
    return own->from_s && now_s >= own->from_s ? "own" : "announced";
}

void mesh_write_regional_ca_status_json(struct mesh_call *c)
{
    const struct mesh *m = c->node->state.mesh;
    jsonw_put_array(&c->w, "regions");
    for (const struct ca_region_record *r = m->regions.items; r < m->regions.items + m->regions.n;
         r++) {
        jsonw_object(&c->w);
        jsonw_put_text(&c->w, "region", r->name);
        jsonw_put_text(&c->w, "issuer",
                       span_text(issuer_state(&m->authority, r, mesh_now_s(c->node))));
        jsonw_put_number(&c->w, "revoked_locally", (int64_t)r->n_revoked);
        jsonw_put_bool(&c->w, "behind", ca_rotation_is_waiting_for_region(&m->authority, r));
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
}
