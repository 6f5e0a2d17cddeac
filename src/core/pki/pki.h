/* pki: the rules of a CA for projects. A role says which certificates may be issued, and pki_decide
 * is the one function that applies it, for every protocol.
 *
 * A role has the fields, defaults and JSON of Vault 2.0.1. It permits nothing that the same role
 * forbids in Vault. A grant is a role with a project, described in fewer terms.
 *
 * A function that can refuse returns NULL, or a message for the user. Messages and results are in
 * the arena, and results may also point into arguments other than JSON. Functions without a json_t
 * can run on any thread. */
#pragma once
#include "base/arena.h"
#include "base/cert.h"
#include "wire/json/json.h"

enum {
    PKI_NAMES_MAX = 100,     /* of one certificate */
    PKI_ROLE_LIST_MAX = 256, /* items in each list of a role */
    PKI_GRANT_TTL_DAYS = 7,
    PKI_GRANT_MAX_TTL_DAYS = 90,
    PKI_MOUNT_TTL_DAYS = 32, /* Vault's default and maximum, for a mount that sets neither */
};

struct pki_role {
    struct cert_list allowed_domains, allowed_uri_sans;
    bool allow_bare_domains, allow_subdomains, allow_glob_domains, allow_wildcard_certificates;
    bool allow_any_name, allow_localhost, enforce_hostnames, allow_ip_sans, require_cn;
    bool use_csr_common_name, use_csr_sans;
    bool server_flag, client_flag, code_signing_flag, email_protection_flag;
    bool basic_constraints_valid_for_non_ca;
    struct cert_key key;
    int64_t signature_bits; /* 0 or 256, which both leave the digest to the CA's key */
    struct cert_list key_usage, ext_key_usage;
    int64_t ttl_s, max_ttl_s; /* 0 stands for the mount's */
    int64_t not_before_s;
    struct cert_list subject[CERT_SUBJECT_PARTS];

    /* Not in Vault, and in the JSON only if set. */
    struct span project, environment;
    struct cert_list allowed_ip_ranges; /* narrows allow_ip_sans, unless it is empty */
};

/* Reads the body of a write to Vault's roles/NAME, or what pki_role_write wrote. Missing fields get
 * their defaults. A field that is not enforced is refused unless its value has no effect. A role
 * with a project is refused unless a grant describes its names exactly. */
const char *pki_role_read(const json_t *fields, struct arena *arena, struct pki_role *out);
/* Writes an object with all fields that Vault returns. It is also the form to store. */
void pki_role_write(const struct pki_role *role, struct jsonw *w);

/* A grant permits the listed names and nothing else, with any key that is strong enough. */
struct pki_grant {
    struct span project, environment;
    struct cert_list names;   /* hosts, "*.example.com" (all below it), URIs, e-mail addresses */
    struct cert_list ips;     /* addresses and CIDR ranges */
    bool wildcards;           /* "*.example.com" also permits wildcard certificates */
    int64_t ttl_s, max_ttl_s; /* 0 stands for the default */
};
const char *pki_role_from_grant(const struct pki_grant *grant, struct arena *arena,
                                struct pki_role *out);
struct pki_grant pki_grant_from_role(const struct pki_role *role, struct arena *arena);

struct pki_request {
    /* The names beside the CSR, as Vault's API takes them. An item of CERT_DNS with an "@" counts
     * as an e-mail address, so alt_names needs no sorting. */
    struct cert_names names;
    bool exclude_cn_from_sans;
    const struct cert_names *csr; /* NULL if the server makes the key */
    struct cert_key key;          /* the CSR's, or the one to be made; ANY skips the check */
    int64_t ttl_s, until_s;       /* at most one; with neither, the role decides */

    int64_t now_s, issuer_until_s;
    int64_t mount_ttl_s, mount_max_ttl_s; /* 0 stands for PKI_MOUNT_TTL_DAYS */
};
/* Fills in all of a leaf's profile except its URLs. DNS names come out in lower case. The issuer's
 * name constraints are left to x509_sign_cert, which checks them as a client would. */
const char *pki_decide(const struct pki_role *role, const struct pki_request *request,
                       struct arena *arena, struct cert_profile *out);

/* Reads "ec", "rsa", "ed25519" or "any", with a size that may be 0 for the type's default. */
const char *pki_key_read(struct span type, int64_t bits, struct arena *arena, struct cert_key *out);
const char *pki_key_type_name(enum cert_key_type type);
