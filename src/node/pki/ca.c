/* A CA's record, the cache of CAs and their signers, and new issuers. */
#include <stdio.h>
#include "base/check.h"
#include "base/text.h"
#include "core/authority/authority.h"
#include "core/enroll/enroll.h"
#include "core/mount/mount.h"
#include "node/pki/pki_int.h"
#include "wire/jdoc/jdoc.h"

enum { FORMAT = 1, CA_BYTES_MAX = 512 << 10, ID_BYTES = 16 };

struct span pki_key(enum keys_prefix_id prefix, struct span store, struct span rest,
                    struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(prefix), store, SPAN("/"), rest);
}

struct span pki_ca_key(struct span store, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_PKI_CA), store);
}

static struct span mount_key(struct span name, struct arena *arena)
{
    return pki_key(KEYS_MOUNT, name, SPAN_NONE, arena);
}

/* ---- the record ---- */

void pki_encode_list(struct cert_list list, struct buf *out)
{
    buf_varint(out, list.n);
    for (size_t i = 0; i < list.n; i++)
        buf_sized(out, list.items[i]);
}

struct cert_list pki_decode_list(struct decoder *d)
{
    size_t n = decoder_read_item_count(d, PKI_RECORD_MAX, 1);
    struct span *items = ARENA_ARRAY(d->arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = decoder_read_length_prefixed(d, CA_BYTES_MAX);
    return (struct cert_list){ items, n };
}

#define ISSUER_TEXTS(X)                                                                            \
    X(id)                                                                                          \
    X(certificate)                                                                                 \
    X(subject)                                                                                     \
    X(chain) X(intermediates) X(anchor) X(cross) X(sealed_key) X(name) X(cross_anchor) X(serial)
#define ISSUER_TIMES(X) X(from_s) X(until_s) X(cross_until_s)

void pki_put_ca(struct node *n, const struct pki_ca *ca, struct txn *t)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    buf_varint(&b, FORMAT);
    buf_varint(&b, ca->n_issuers);
    for (const struct pki_issuer *i = ca->issuers; i < ca->issuers + ca->n_issuers; i++) {
        ISSUER_TEXTS(PKI_WRITE_TEXT)
        ISSUER_TIMES(PKI_WRITE_TIME)
    }
    buf_sized(&b, ca->pending_csr);
    buf_sized(&b, ca->pending_key);
    buf_varint(&b, ca->pending_is_exported);
    for (size_t i = 0; i < CERT_URL_TYPES; i++)
        pki_encode_list(ca->urls[i], &b);
    txn_put(t, pki_ca_key(ca->store, t->arena), &b);
}

/* Leaves *out unchanged if the record is damaged. */
static bool decode(struct span value, struct arena *arena, struct pki_ca *out)
{
    struct decoder d = { value, arena, false };
    struct pki_ca ca = *out;
    bool is_known = decoder_read_varint(&d) == FORMAT;
    ca.n_issuers = decoder_read_item_count(&d, PKI_ISSUERS_MAX, 1);
    for (struct pki_issuer *i = ca.issuers; i < ca.issuers + ca.n_issuers; i++) {
        ISSUER_TEXTS(PKI_READ_TEXT)
        ISSUER_TIMES(PKI_READ_TIME)
    }
    ca.pending_csr = decoder_read_length_prefixed(&d, CA_BYTES_MAX);
    ca.pending_key = decoder_read_length_prefixed(&d, CA_BYTES_MAX);
    ca.pending_is_exported = decoder_read_varint(&d) != 0;
    for (size_t i = 0; i < CERT_URL_TYPES; i++)
        ca.urls[i] = pki_decode_list(&d);
    bool is_good = is_known && decoder_consumed_all_input(&d);
    if (is_good)
        *out = ca;
    return is_good;
}

int64_t pki_require_ca(struct pki_work *w)
{
    const struct kv *kv = w->request->call->node->machine.kv;
    struct span keys[] = { pki_ca_key(w->ca->store, w->txn->arena),
                           mount_key(w->ca->name, w->txn->arena) };
    int64_t last = 1;
    for (size_t i = 0; i < 2; i++) {
        const struct kv_version *v = kv_get(kv, keys[i], 0);
        txn_require_mod_revision(w->txn, keys[i], v ? v->mod_revision : 0);
        last = v && v->mod_revision > last ? v->mod_revision : last;
    }
    return last;
}

enum err pki_save_ca(struct pki_work *w, const struct pki_ca *ca)
{
    struct node *n = w->request->call->node;
    pki_require_ca(w);
    pki_put_ca(n, ca, w->txn);
    return w->txn->ops[w->txn->n_ops - 1].put.value.len <= CA_BYTES_MAX
               ? ERR_OK
               : PKI_FAIL(w, ERR_CA_INVALID, "a CA's certificates and URLs take at most 512 KiB");
}

/* ---- the cache ---- */

void pki_forget_crls(struct node *n)
{
    struct pki *s = n->state.pki;
    for (struct cached_ca *c = s->cas; c; c = c->next) {
        c->crls.n = 0;
        c->crl_job = NULL;
    }
    arena_reset(&s->crl_arena);
    s->generation++;
}

void pki_forget_cas(struct node *n)
{
    struct pki *s = n->state.pki;
    pki_forget_crls(n);
    for (struct cached_ca *c = s->cas; c; c = c->next)
        for (size_t i = 0; i < PKI_ISSUERS_MAX; i++)
            x509_signer_close(c->signers[i]);
    arena_reset(&s->arena);
    s->cas = NULL;
    s->is_cached = false;
}

static void cache_ca(struct node *n, const struct mount *m)
{
    struct pki *s = n->state.pki;
    struct cached_ca *c = ARENA_NEW(&s->arena, struct cached_ca);
    struct jdoc *mount = NULL;
    struct jdoc_fault fault;
    c->ca.name = arena_copy(&s->arena, span_text(m->path));
    c->ca.store = arena_copy(&s->arena, span_text(m->store));
    const struct kv_version *v = kv_get(n->machine.kv, mount_key(c->ca.name, &n->turn), 0);
    if (jdoc_read(kv_value(v), &n->turn, &mount, &fault) == ERR_OK) {
        c->ca.ttl_s = jdoc_get_uint(mount, "default_lease_ttl", 0);
        c->ca.max_ttl_s = jdoc_get_uint(mount, "max_lease_ttl", 0);
    }
    if ((v = kv_get(n->machine.kv, pki_ca_key(c->ca.store, &n->turn), 0)))
        decode(arena_copy(&s->arena, kv_value(v)), &s->arena, &c->ca);
    c->next = s->cas;
    s->cas = c;
}

const struct pki_ca *pki_next_ca(struct node *n, const struct pki_ca *after)
{
    struct pki *s = n->state.pki;
    if (!s->is_cached) {
        struct mount_table all = mount_table_read_stored_mounts(n->machine.kv, &n->turn);
        for (const struct mount *m = all.first; m; m = m->next)
            if (m->state == MOUNT_LIVE && strcmp(m->type, "pki") == 0)
                cache_ca(n, m);
        s->is_cached = true;
        s->period = pki_now_s(n) / PKI_CRL_PERIOD_S;
    }
    return (const struct pki_ca *)(after ? ((const struct cached_ca *)after)->next : s->cas);
}

const struct pki_ca *pki_find_ca(struct node *n, struct span name)
{
    const struct pki_ca *ca = NULL;
    while ((ca = pki_next_ca(n, ca)) && !span_equal(ca->name, name))
        continue;
    return ca;
}

struct span pki_trust_bundle(const struct pki_ca *ca, struct arena *arena)
{
    struct span all = SPAN_NONE;
    for (size_t i = 0; i < ca->n_issuers; i++)
        if (!span_contains(all, ca->issuers[i].anchor))
            all = ARENA_JOIN(arena, all, ca->issuers[i].anchor);
    return all;
}

struct span pki_chain_to_send(const struct pki_ca *ca, int64_t now_s, struct arena *arena)
{
    struct span all = ca->issuers[0].intermediates;
    for (size_t i = 0; i < ca->n_issuers; i++)
        if (ca->issuers[i].cross_until_s > now_s)
            all = ARENA_JOIN(arena, all, ca->issuers[i].cross);
    return all;
}

/* ---- keys ---- */

static enum err crypt_key(struct node *n, bool seals, struct span store, struct span in,
                          struct arena *arena, struct span *out)
{
    struct span aad = seal_build_aad(n, SECRET_OF_MESH, SPAN("pki"), store, 0);
    struct buf b;
    buf_open(&b, &n->alloc);
    enum err e = (seals ? secrets_encrypt_ca_key : secrets_decrypt_ca_key)(n, aad, in, &b);
    if (out)
        *out = arena_copy(arena, buf_all(&b));
    buf_close_wiped(&b);
    return e;
}

static bool verify_record(struct node *n, struct span store, struct span value, size_t *opened)
{
    struct pki_ca ca = { .store = store };
    bool is_good = decode(value, &n->turn, &ca);
    for (size_t i = 0; is_good && i < ca.n_issuers + (ca.pending_key.len > 0); i++) {
        struct span key = i < ca.n_issuers ? ca.issuers[i].sealed_key : ca.pending_key;
        is_good = crypt_key(n, false, store, key, NULL, NULL) == ERR_OK;
        *opened += is_good;
    }
    return is_good;
}

void pki_verify_ca_keys(struct node *n, struct secrets_verify_counts *counts)
{
    secrets_verify_records_under_prefix(n, keys_prefix(KEYS_PKI_CA), verify_record, counts);
}

enum err pki_check_can_sign(struct pki_work *w)
{
    if (!seal_is_unsealed(w->request->call->node))
        return ERR_SEALED;
    return w->ca->n_issuers ? ERR_OK : ERR_CA_NOT_READY;
}

struct cached_ca *pki_cached(struct pki_work *w)
{
    return (struct cached_ca *)(uintptr_t)w->ca;
}

enum err pki_hold_signer(struct pki_work *w, size_t issuer, struct x509_signer **out)
{
    struct x509_signer **cached = &pki_cached(w)->signers[issuer];
    const struct pki_issuer *i = &w->ca->issuers[issuer];
    struct span key;
    enum err e = *cached ? ERR_OK
                         : crypt_key(w->request->call->node, false, w->ca->store, i->sealed_key,
                                     &w->job->arena, &key);
    if (e == ERR_OK && !*cached && !(*cached = x509_signer_open(i->chain, key)))
        e = ERR_CORRUPT;
    *out = e == ERR_OK ? x509_signer_hold(*cached) : NULL;
    return e;
}

/* ---- new issuers ---- */

struct setup_task {
    struct pki_setup setup;
    int64_t now_s;
    struct span trusted; /* the CAs of members, users and the mesh */
    struct span old_id, old_anchor, old_intermediates, old_chain;
    int64_t old_until_s;
    bool key_is_known; /* Its holder could use a cross certificate to sign under the old root. */
    bool needs_root;   /* Only Vault's API takes a chain without one, as Vault does. */
    struct span csr;
    struct pki_issuer made;
    const char *warning;
};

static void append_file(const char *path, struct buf *out)
{
    FILE *f = path[0] ? fopen(path, "re") : NULL;
    for (int c; f && (c = getc(f)) != EOF;)
        buf_u8(out, (uint8_t)c);
    buf_u8(out, '\n');
    if (f)
        fclose(f);
}

static struct span gather_trusted(struct node *n, struct arena *arena)
{
    const struct kv_version *cluster = kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0),
                            *mesh = kv_get(n->machine.kv, keys_prefix(KEYS_MESH_ROOT), 0);
    struct enroll_ca own;
    struct ca_state state;
    struct buf b;
    buf_open(&b, &n->alloc);
    append_file(n->params.trusted_ca_file, &b);
    append_file(n->params.peer_trusted_ca_file, &b);
    if (cluster && enroll_decode_ca(kv_value(cluster), &own))
        buf_span(&b, ARENA_JOIN(&n->turn, own.certificate, own.previous));
    if (mesh && ca_decode_state(kv_value(mesh), &n->turn, &state))
        buf_span(&b, ARENA_JOIN(&n->turn, state.signers[0].root, state.signers[1].root));
    return arena_take(arena, &b);
}

static void describe_issuer(const struct x509_ca *ca, struct arena *arena, struct pki_issuer *out)
{
    struct cert_list chain = x509_split_chain(ca->chain, arena);
    struct x509_facts facts;
    uint8_t hash[CIPHER_HASH], *id = arena_alloc(arena, 2 * ID_BYTES);
    *out = (struct pki_issuer){ .certificate = ca->certificate,
                                .chain = ca->chain,
                                .anchor = chain.items[chain.n - 1],
                                .until_s = INT64_MAX };
    for (size_t i = chain.n; i-- > 0;) {
        CHECK(x509_read_facts(chain.items[i], arena, &facts));
        if (!facts.is_self_signed)
            out->intermediates = ARENA_JOIN(arena, chain.items[i], out->intermediates);
        out->until_s = facts.until_s < out->until_s ? facts.until_s : out->until_s;
    }
    cipher_hash(facts.public_key, hash);
    hex_encode(span_of(hash, ID_BYTES), id);
    out->id = span_of(id, 2 * ID_BYTES);
    out->subject = facts.subject;
    out->serial = facts.serial;
    out->from_s = facts.from_s;
}

static void cross_sign(struct pki_job *j, struct setup_task *t)
{
    struct x509_issued cross;
    if (!j->signers[0] || span_equal(t->old_anchor, t->made.anchor) ||
        span_equal(t->old_id, t->made.id))
        return;
    t->warning = t->key_is_known
                     ? "its key is known outside the server"
                     : x509_sign_cross(j->signers[0], t->made.certificate, &j->arena, &cross);
    if (t->warning)
        return;
    t->made.cross = ARENA_JOIN(&j->arena, cross.certificate, t->old_intermediates);
    t->made.cross_anchor = t->old_anchor;
    t->made.cross_until_s = t->old_until_s < t->made.until_s ? t->old_until_s : t->made.until_s;
}

static const char *make_issuer(struct pki_job *j)
{
    struct setup_task *t = j->task;
    struct pki_setup *s = &t->setup;
    struct x509_key_pair pair;
    struct x509_issued root = { .der = SPAN_NONE };
    struct x509_ca ca;
    const char *why;
    if (s->source <= PKI_NEW_CSR) {
        if ((why = x509_make_key(s->key, false, &j->arena, &pair)))
            return why;
        s->private_key = pair.private_key;
    }
    if (s->source == PKI_NEW_CSR) {
        t->csr = x509_make_csr(s->private_key, &s->profile, &j->arena);
        return t->csr.len ? NULL : "a name of the CA is malformed or too long";
    }
    if (s->source == PKI_NEW_ROOT &&
        (why = x509_sign_root(s->private_key, &s->profile, t->old_chain, &j->arena, &root)))
        return why;
    if ((why = x509_import_ca(root.der.len ? root.certificate : s->certificates, s->private_key,
                              t->now_s, &j->arena, &ca)))
        return why;
    if (x509_is_related(ca.chain, t->trusted))
        return "the server trusts this CA, or one above it, for its members, its users or the "
               "mesh; use a separate CA";
    s->private_key = ca.private_key;
    describe_issuer(&ca, &j->arena, &t->made);
    struct x509_facts last;
    CHECK(x509_read_facts(t->made.anchor, &j->arena, &last));
    if (t->needs_root && !last.is_self_signed)
        return arena_format(&j->arena,
                            "the certificate \"%.*s\" lacks its issuer \"%.*s\"; add the "
                            "certificates of all issuers, up to the root",
                            SPAN_ARG(last.subject), SPAN_ARG(last.issuer));
    cross_sign(j, t);
    return NULL;
}

static enum err start_setup(struct pki_work *w, const struct pki_setup *s)
{
    struct node *n = w->request->call->node;
    struct arena *arena = &w->job->arena;
    const struct pki_issuer *old = w->ca->issuers;
    struct setup_task *t = w->job->task = ARENA_NEW(arena, struct setup_task);
    *t = (struct setup_task){ .setup = { .source = s->source,
                                         s->key,
                                         pki_copy_profile(&s->profile, arena),
                                         arena_copy(arena, s->certificates),
                                         arena_copy(arena, s->private_key) },
                              .now_s = pki_now_s(n),
                              .trusted = gather_trusted(n, arena),
                              .old_id = arena_copy(arena, old->id),
                              .old_anchor = arena_copy(arena, old->anchor),
                              .old_intermediates = arena_copy(arena, old->intermediates),
                              .old_chain = arena_copy(arena, old->chain),
                              .old_until_s = old->until_s,
                              .needs_root = !s->is_delegated };
    t->key_is_known = s->source == PKI_SIGNED
                          ? w->ca->pending_is_exported
                          : s->exported || (s->is_delegated && s->private_key.len);
    if (s->source == PKI_SIGNED && !w->ca->pending_key.len)
        return PKI_FAIL(w, ERR_CA_INVALID,
                        "the CA has no key that waits for a certificate; to import one, give the "
                        "key too");
    enum err e = s->source == PKI_SIGNED ? crypt_key(n, false, w->ca->store, w->ca->pending_key,
                                                     arena, &t->setup.private_key)
                                         : ERR_OK;
    bool crosses = w->ca->n_issuers && old->until_s > t->now_s;
    return e == ERR_OK ? pki_start_job(w, make_issuer, true, crosses) : e;
}

/* True if a client that trusts the anchor of `made` accepts what was issued under `old`, which has
 * the same key. An intermediate that came without its root may get it later. */
static bool is_renewal(const struct pki_issuer *old, const struct pki_issuer *made)
{
    return span_equal(old->subject, made->subject) &&
           (span_equal(old->anchor, made->anchor) || span_equal(made->anchor, made->certificate) ||
            (span_equal(old->chain, old->intermediates) &&
             span_contains(made->chain, old->anchor)));
}

/* A new certificate for a key that the CA has already takes the place of the old one. */
static enum err add_issuer(struct pki_work *w, const struct pki_issuer *made, struct pki_ca *out)
{
    out->issuers[0] = *made;
    out->n_issuers = 1;
    for (const struct pki_issuer *i = w->ca->issuers; i < w->ca->issuers + w->ca->n_issuers; i++) {
        if (span_equal(i->id, made->id)) {
            if (!is_renewal(i, made) && pki_in_use_until_s(w->request->call->node, w->ca, i->id))
                return PKI_FAIL(w, ERR_CA_IN_USE,
                                "the CA has issued certificates with this key under another "
                                "subject or root, which clients would no longer accept; replace "
                                "it with a new key");
            out->issuers[0].cross = made->cross.len ? made->cross : i->cross;
            out->issuers[0].cross_anchor = made->cross.len ? made->cross_anchor : i->cross_anchor;
            out->issuers[0].cross_until_s =
                made->cross.len ? made->cross_until_s : i->cross_until_s;
        } else if (out->n_issuers == PKI_ISSUERS_MAX) {
            return PKI_FAIL(w, ERR_CA_IN_USE,
                            "the CA has %d former issuers already; wait until the certificates of "
                            "the oldest have expired",
                            PKI_ISSUERS_MAX - 1);
        } else {
            out->issuers[out->n_issuers++] = *i;
        }
    }
    return ERR_OK;
}

/* True if clients that trust the CA today would refuse what the new issuer signs. OpenSSL takes the
 * first issuer with the right name, so an intermediate hides its own cross certificate. */
static bool cuts_off_clients(struct pki_work *w, const struct setup_task *t)
{
    return (t->warning || (t->made.cross.len && t->made.intermediates.len)) &&
           pki_in_use_until_s(w->request->call->node, w->ca, SPAN_NONE);
}

enum err pki_set_up(struct pki_work *w, const struct pki_setup *setup, struct pki_ca *out)
{
    struct call *call = w->request->call;
    struct pki_job *j = pki_get_job(w);
    struct span sealed;
    enum err e = ERR_OK;
    if (!j)
        return ERR_OK;
    int64_t basis = pki_require_ca(w);
    if (j->basis != basis) {
        j->basis = basis;
        return seal_is_unsealed(call->node) ? start_setup(w, setup) : ERR_SEALED;
    }
    if (j->why)
        return PKI_FAIL(w, ERR_CA_INVALID, "%s", j->why);
    struct setup_task *t = j->task;
    if (setup->protects_clients && cuts_off_clients(w, t))
        return PKI_FAIL(w, ERR_CA_IN_USE,
                        "clients that trust only the present root would refuse the new "
                        "certificates; add the new root to their trust first, and then repeat "
                        "this with --force");
    w->waits = w->commits = secrets_ensure_ca_wrapping_key(call, &e);
    if (w->waits || e != ERR_OK ||
        (e = crypt_key(call->node, true, w->ca->store, t->setup.private_key, &j->arena, &sealed)))
        return e;
    *out = *w->ca;
    out->pending_csr = t->csr;
    out->pending_key = t->csr.len ? sealed : SPAN_NONE;
    out->pending_is_exported = t->csr.len && setup->exported;
    t->made.sealed_key = sealed;
    t->made.name = setup->name;
    if (setup->exported && setup->source <= PKI_NEW_CSR)
        *setup->exported = t->setup.private_key;
    if (!t->csr.len && (e = add_issuer(w, &t->made, out)) != ERR_OK)
        return e;
    if (t->warning)
        w->detail = arena_format(
            &call->arena,
            "the old issuer cannot cross-sign the new one (%s), so clients need the new "
            "trust bundle before servers get new certificates",
            t->warning);
    return pki_save_ca(w, out);
}
