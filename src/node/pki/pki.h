/* pki: the CAs for projects, their roles, and the certificates that they have issued. This is the
 * one implementation behind REST, Vault's API and ACME. docs/internals/formats/pki.md has the
 * records and invariants.
 *
 * An operation runs inside a pass of its caller's request (node/call/pipeline.h). The caller
 * authorizes it, and in each pass sets w->request, w->txn and w->ca, and calls it again with equal
 * arguments. Then:
 * - An error refuses the request, with w->detail unless that is NULL.
 * - If w->waits is set, the pass just returns, and the request runs again by itself. If w->commits
 *   is set too, a write was started: its `committed` callback must call call_resume.
 * - Otherwise the results are valid for this pass. The caller commits w->txn with the server's
 *   permissions, if it has operations, and hands out nothing before that has succeeded.
 * So the caller's permission, the role and the CA are checked again after a worker has signed. */
#pragma once
#include "core/pki/pki.h"
#include "core/txn/txn.h"
#include "io/x509/ca.h"
#include "node/call/pipeline.h"
#include "wire/json/json.h"

enum {
    PKI_ISSUERS_MAX = 8,       /* of one CA: the one that signs, and former ones */
    PKI_RECORD_MAX = 16 << 10, /* bytes of a certificate's record */
    PKI_JOBS_MAX = 2000,       /* requests that wait for a signature */
    PKI_SLOW_JOBS_MAX = 200,   /* requests that wait for an RSA key, a new CA or a CRL */
};

struct secrets_verify_counts;
extern const struct subsystem pki_subsystem;
void pki_handle_rest(struct call *call);
void pki_verify_ca_keys(struct node *n, struct secrets_verify_counts *counts);

/* ---- reading; it needs no request, and works while sealed ---- */

struct pki_issuer {
    struct span id;   /* 32 hexadecimal digits, derived from the public key */
    struct span name; /* Vault's issuer_name; may be empty */
    struct span certificate, subject, serial;
    struct span chain;         /* the certificate and its issuers, as far as they are known */
    struct span intermediates; /* the same without a root */
    struct span anchor;        /* the last certificate of the chain */
    struct span cross;         /* leads to the anchor of the issuer before; may be empty */
    struct span cross_anchor;  /* that anchor */
    struct span sealed_key;
    int64_t from_s, until_s, cross_until_s;
};

struct pki_ca {
    struct span name, store;  /* the path and the storage name of its Vault mount */
    int64_t ttl_s, max_ttl_s; /* the mount's, or 0 */
    struct pki_issuer issuers[PKI_ISSUERS_MAX]; /* The first signs, and the others did before. */
    size_t n_issuers;                           /* 0 until the CA has a certificate */
    struct span pending_csr, pending_key;       /* while an intermediate's CSR is out */
    bool pending_is_exported;
    struct cert_list urls[CERT_URL_TYPES];
};

/* These return a cached CA, which is valid until the store changes, or NULL. The second starts
 * with `after` set to NULL. */
const struct pki_ca *pki_find_ca(struct node *n, struct span name);
const struct pki_ca *pki_next_ca(struct node *n, const struct pki_ca *after);
/* What a client should trust, and what a server sends after a new certificate. */
struct span pki_trust_bundle(const struct pki_ca *ca, struct arena *arena);
struct span pki_chain_to_send(const struct pki_ca *ca, int64_t now_s, struct arena *arena);

/* With an empty role, returns the prefix of all the CA's roles. */
struct span pki_role_key(struct span store, struct span role, struct arena *arena);
bool pki_load_role(const struct kv *kv, const struct pki_ca *ca, struct span name,
                   struct arena *arena, struct pki_role *out);
/* Returns "PROJECT--ENV", the name of the role that is this environment's grant. */
struct span pki_grant_name(const struct kv *kv, struct span project, struct span environment,
                           struct arena *arena);
/* The permission to use a grant and to revoke its certificates, which is that to read the prefix
 * of the environment's secrets. Without a project, it is root's. */
struct call_resource pki_permission(const struct kv *kv, struct span project,
                                    struct span environment, struct arena *arena);
/* True for root, the project's members, and those who may use the grant. */
bool pki_may_see(const struct call_request *request, struct span project, struct span environment);

struct pki_certificate {
    struct span store, role, serial, issuer_id;
    struct span project, environment;   /* empty unless the role is a grant */
    struct span user, client, instance; /* who asked for it; each may be empty */
    struct cert_list names;             /* of all types, the common name first */
    struct span certificate;
    int64_t from_s, until_s, issued_s;
    int64_t revoked_s; /* 0 if it is not revoked */
};
/* Finds an unexpired certificate of `ca`, or of any CA if that is NULL. The serial number may have
 * colons, hyphens and upper case. */
bool pki_find_certificate(struct node *n, const struct pki_ca *ca, struct span serial,
                          struct arena *arena, struct pki_certificate *out);
/* Writes the record's fields in the REST API. */
void pki_write_certificate(struct jsonw *w, struct node *n, struct span ca,
                           const struct pki_certificate *c);
/* Visits the unexpired certificates of the CA's roles whose names start with `role_prefix`, until
 * `visit` returns false. *c is valid only during the visit. */
typedef bool pki_visitor(void *context, const struct pki_certificate *c);
void pki_each_certificate(struct node *n, const struct pki_ca *ca, struct span role_prefix,
                          pki_visitor *visit, void *context);

/* ---- operations ---- */

/* It starts zeroed, and lives as long as the call. */
struct pki_work {
    struct call_request *request;
    struct txn *txn; /* Keys are allocated in its arena. */
    const struct pki_ca *ca;

    const char *detail;
    bool waits, commits;
    struct pki_job *job; /* private */
};
/* The request's `gone` callback must call this. It wipes the results. */
void pki_work_close(struct pki_work *w);

/* Reads and verifies a CSR in PEM or DER, once for each call. w->ca may be NULL. pki_issue does it
 * too, so only a caller that needs the names first calls this. */
enum err pki_read_csr(struct pki_work *w, struct span csr, const struct x509_csr **out) MUST_CHECK;

struct pki_order {
    struct span role;
    struct span csr;      /* If it is empty, the server makes a key. */
    bool traditional_key; /* see x509_make_key */
    /* The engine fills in `csr`, the time, and the issuer's and the mount's lifetimes. If the
     * server makes the key and `key` is CERT_KEY_ANY, it has the role's type. */
    struct pki_request request;
    /* If set, this signs a CA with that profile, in place of `role` and `request`. Without a common
     * name, the subject and names are the CSR's. */
    const struct cert_profile *intermediate;
    struct span client, instance;
};
/* Applies the order's role to it. `csr` is NULL if the server makes the key. */
enum err pki_check_order(struct pki_work *w, const struct pki_order *o, const struct x509_csr *csr,
                         struct pki_role *role, struct cert_profile *out) MUST_CHECK;
struct pki_issued {
    struct pki_certificate record;
    struct span der, private_key;
    struct cert_key key; /* of private_key */
};
enum err pki_issue(struct pki_work *w, const struct pki_order *order,
                   struct pki_issued *out) MUST_CHECK;
/* Writes nothing if the certificate is revoked already. Sets c->revoked_s. */
void pki_revoke(struct pki_work *w, struct pki_certificate *c);
/* Returns a CRL in PEM for each issuer, in their order. */
enum err pki_get_crls(struct pki_work *w, struct cert_list *out) MUST_CHECK;

enum pki_source {
    PKI_NEW_ROOT,
    PKI_NEW_CSR, /* The key is pending until PKI_SIGNED brings its certificate. */
    PKI_SIGNED,
    PKI_IMPORTED,
};
struct pki_setup {
    enum pki_source source;
    struct cert_key key;                   /* for PKI_NEW_ROOT and PKI_NEW_CSR */
    struct cert_profile profile;           /* likewise */
    struct span certificates, private_key; /* for the others; they may be the same bundle */
    struct span name;                      /* of the new issuer */
    struct span *exported;                 /* if set, it gets the key that is made, in PKCS #8 */
    bool is_delegated; /* The caller need not be root, so no key that it knows is cross-signed. */
    bool protects_clients; /* Refuses an issuer that the clients of a CA in use would not trust. */
};
/* Gives w->ca a new issuer, or a pending key, and saves it as *out. An issuer that it has becomes a
 * former one, and cross-signs the new one. If it cannot, w->detail has a warning. */
enum err pki_set_up(struct pki_work *w, const struct pki_setup *setup,
                    struct pki_ca *out) MUST_CHECK;
/* Saves a changed copy of w->ca, for example with other URLs or without issuers. */
enum err pki_save_ca(struct pki_work *w, const struct pki_ca *ca) MUST_CHECK;
/* A role with a project must have the name of its grant. To remove a role, delete its key. */
enum err pki_save_role(struct pki_work *w, struct span name,
                       const struct pki_role *role) MUST_CHECK;
/* Once this key is deleted, the CA's records follow by themselves, and pki_has_records is true
 * until they have. */
struct span pki_ca_key(struct span store, struct arena *arena);
bool pki_has_records(const struct kv *kv, struct span store, struct arena *arena);
