/* pki_int: what the files of node/pki share. */
#pragma once
#include "base/format.h"
#include "base/take.h"
#include "core/keys/keys.h"
#include "node/pki/pki.h"
#include "node/secrets/secrets.h"

/* A CRL's contents and number depend only on the revocations and on the period of this length. */
enum { PKI_CRL_PERIOD_S = 3600 };

struct cached_role {
    struct span name;
    int64_t revision;
    struct pki_role role;
    struct cached_role *next;
};

struct cached_ca {
    struct pki_ca ca; /* must be first, because a struct pki_ca is cast to this struct */
    struct x509_signer *signers[PKI_ISSUERS_MAX]; /* opened at their first use */
    struct cert_list crls;
    struct cached_role *roles;   /* those that have been used */
    struct pki_job *crl_job;     /* is signing them now */
    int64_t oldest_used_until_s; /* The oldest issuer has a certificate that lasts so long. */
    struct cached_ca *next;
};

struct pki {
    struct arena arena, crl_arena; /* of the cache */
    struct cached_ca *cas;
    bool is_cached;
    int64_t generation, period; /* of the cached CRLs */
    struct worker *pools[2];    /* indexed by `slow` */
    _Atomic bool stopped;
    struct buf swept; /* the key at which the scan for expired records resumes */
};

/* The worker's part of a call. While it runs, the core thread sets only is_closed and follower. */
struct pki_job {
    struct job job; /* must be first */
    struct call *call;
    struct call_request *request;
    const _Atomic bool *stopped;
    const char *(*run)(struct pki_job *j);
    struct alloc alloc;
    struct arena arena; /* wiped when the call ends */
    bool is_running;
    _Atomic bool is_closed;   /* The call has ended, so a job that has not started is skipped. */
    struct pki_job *follower; /* the next one that waits for the same job */
    const char *why;          /* what `run` has returned */
    int64_t basis;            /* identifies the state that the result was made from, or is 0 */
    int64_t role_revision;    /* likewise */
    struct x509_signer *signers[PKI_ISSUERS_MAX];
    struct span csr_text;
    const char *csr_fault;
    struct x509_csr csr;
    void *task; /* the other arguments and results of `run` */
};

#define PKI_FAIL(w, e, ...) ((w)->detail = arena_format(&(w)->request->call->arena, __VA_ARGS__), e)

/* These write the fields of *i to the buffer b, and read them from the decoder d. */
#define PKI_WRITE_TEXT(field) buf_sized(&b, i->field);
#define PKI_WRITE_TIME(field) buf_varint(&b, (uint64_t)i->field);
#define PKI_READ_TEXT(field) i->field = decoder_read_length_prefixed(&d, SIZE_MAX);
#define PKI_READ_TIME(field) i->field = (int64_t)(decoder_read_varint(&d) & PKI_TIME_MASK);
#define PKI_TIME_MASK ((UINT64_C(1) << 40) - 1) /* so that a damaged time cannot overflow */

static inline int64_t pki_now_s(const struct node *n)
{
    return loop_wall_ms(n->loop) / 1000;
}

/* ---- job.c ---- */

/* Begins an operation. Returns NULL if it has to wait for the job. */
struct pki_job *pki_get_job(struct pki_work *w);
/* Runs `run` on a worker, with the first n_signers signers of w->ca. */
enum err pki_start_job(struct pki_work *w, const char *(*run)(struct pki_job *j), bool slow,
                       size_t n_signers) MUST_CHECK;
/* Runs the request again after that of `running`. */
void pki_follow_job(struct pki_work *w, struct pki_job *running);
struct cert_profile pki_copy_profile(const struct cert_profile *p, struct arena *arena);
struct cert_list pki_copy_list(struct cert_list list, struct arena *arena);

/* ---- ca.c ---- */

/* Returns "PREFIX/STORE/REST". */
struct span pki_key(enum keys_prefix_id prefix, struct span store, struct span rest,
                    struct arena *arena);
void pki_encode_list(struct cert_list list, struct buf *out);
struct cert_list pki_decode_list(struct decoder *d);
void pki_put_ca(struct node *n, const struct pki_ca *ca, struct txn *t);
void pki_forget_crls(struct node *n);
void pki_forget_cas(struct node *n);
struct cached_ca *pki_cached(struct pki_work *w); /* w->ca must be from the cache */
/* Makes w->txn depend on the CA and its mount, and returns the revision of their last change. */
int64_t pki_require_ca(struct pki_work *w);
/* Fails unless the member is unsealed and w->ca has an issuer. */
enum err pki_check_can_sign(struct pki_work *w) MUST_CHECK;
enum err pki_hold_signer(struct pki_work *w, size_t issuer, struct x509_signer **out) MUST_CHECK;

/* ---- issue.c, records.c ---- */

/* These tell the audit log what the call is about. w->ca and `csr` may be NULL. */
void pki_audit_order(struct pki_work *w, const struct pki_order *o, const struct x509_csr *csr);
void pki_audit_record(struct pki_work *w, const struct pki_certificate *c, bool revokes);
bool pki_load_cached_role(struct pki_work *w, struct span name, struct pki_role *out);
enum err pki_put_certificate(struct pki_work *w, const struct pki_certificate *c) MUST_CHECK;
/* Returns the end of some unexpired certificate of the CA, or 0. It must have this issuer, unless
 * `issuer_id` is empty. */
int64_t pki_in_use_until_s(struct node *n, const struct pki_ca *ca, struct span issuer_id);
void pki_remove_expired(struct node *n);
