/* enroll_int: what the files of node/enroll share. */
#pragma once
#include "api/rest/admin/enroll.h"
#include "api/rest/rest.h"
#include "base/check.h"
#include "base/format.h"
#include "core/enroll/enroll.h"
#include "core/keys/keys.h"
#include "core/region/table/table.h"
#include "core/txn/txn.h"
#include "io/password/password.h"
#include "io/tls/tls.h"
#include "io/x509/x509.h"
#include "node/call/pipeline.h"
#include "node/audit/audit.h"
#include "node/enroll/enroll.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/replication/replication.h"
#include "node/secrets/secrets.h"

struct enroll {
    /* The read barrier that this member waits for after startup, before it updates its certificate
     * files to match the stored CA. */
    uint64_t barrier;
    /* True once this member has applied everything that was committed before it started. */
    bool current;
    int64_t ca_revision; /* revision of the CA record at the last check */
    int64_t check_ms;    /* when to next check whether renewal is due */
    int64_t logged_ms;   /* when a failure was last logged */
    bool failing;
    bool reload_failing; /* a listener cannot reload its certificate files */

    /* The membership change in progress for a machine that has run `confman join` and started its
     * server. Only one change runs at a time. */
    struct reconfigure *change;
    char change_peer[PEER_URL_MAX + 1];

    /* State of the region table changes that the leader starts by itself. Only one runs at a
     * time. */
    struct region_changes {
        struct region_admin_task_run *task;
        char name[REGION_NAME_MAX + 1]; /* the region that the region table change is for */
        bool adds;                      /* true if the region `name` is being added */
        size_t attempts;
        int64_t retry_ms;
        /* The result of the last region table change. A repeat of the same error is not logged
         * again. */
        enum err logged;
    } regions;

    struct password_reset {
        struct waiter waiter; /* must be first, so that a cast recovers this struct */
        struct node *node;
        char hash[PASSWORD_HASH_MAX]; /* the password hash that was proposed */
    } reset;
};

/* One REST request. */
struct enroll_call {
    struct call_request request;
    struct node *node;
    const struct enroll_request *args;
    struct call_resource resource;
    struct alloc wiping;
    struct arena arena; /* wiped when the call ends, because it holds keys */
    struct buf answer;
    struct jsonw w;
    const char *detail; /* detail text for an error response */
    bool waits;         /* a write is in progress */
    bool final_write;   /* send the response as soon as the pending write is applied */
    struct span token_id;
};

/* ---- enroll.c ---- */

int64_t enroll_now_s(const struct node *n);
struct span enroll_build_store_key(struct node *n, enum keys_prefix_id prefix, struct span name);
struct span enroll_build_store_key_for_member(struct node *n, uint64_t id);
struct kv_range_result enroll_list_kv_entries_with_prefix(struct node *n,
                                                          enum keys_prefix_id prefix);
/* The path of a file in --managed-tls-dir. */
const char *enroll_tls_file_path(struct node *n, const char *file);
/* Reads a file. The result is empty if it cannot be read. */
struct span enroll_read_file_at_path(const char *path, struct arena *arena);
/* Reads a file in --managed-tls-dir. The result is empty if the file cannot be read. */
struct span enroll_read_tls_file(struct node *n, const char *file, struct arena *arena);

/* ---- rest.c ---- */

/* Sets the error's detail and returns e. */
__attribute__((format(printf, 3, 4))) enum err enroll_refuse(struct enroll_call *c, enum err e,
                                                             const char *format, ...);
/* Commits t, and then sends the response that has been written to c->w. Returns ERR_OK. */
enum err enroll_commit_and_respond(struct enroll_call *c, const struct txn *t);

/* ---- ca.c ---- */

/* Reads the cluster CA from the store. Fails with ERR_CLUSTER_CA_NONE or ERR_CORRUPT. */
enum err enroll_read_ca(struct node *n, struct enroll_ca *out) MUST_CHECK;
struct span enroll_build_trusted_ca_bundle(const struct enroll_ca *ca, struct arena *arena);
/* Returns the chain certificates that a member sends after its own certificate in a TLS
 * handshake. */
struct span enroll_ca_chain(const struct enroll_ca *ca);
/* Signs a member's certificate for a list of hosts. Fails with ERR_SEALED or ERR_CORRUPT, or with
 * ERR_BAD_REQUEST if the CSR or a host is invalid. The arena must be one that is wiped. */
enum err enroll_issue_member_cert(struct node *n, const struct enroll_ca *ca, struct span csr,
                                  const char *hosts, struct arena *arena,
                                  struct span *out) MUST_CHECK;
/* Refuses the request if TLS would reject a certificate that the stored CA issues for this host. */
enum err enroll_check_ca_permits_host(struct enroll_call *c, const struct enroll_ca *ca,
                                      const char *host) MUST_CHECK;
/* Tells the other regions which CA has signed this region's certificates, if that has changed. */
void enroll_announce_signing_ca_to_regions(struct node *n);
enum err enroll_write_trust_bundle_json(struct enroll_call *c);
enum err enroll_write_cert_status_json(struct enroll_call *c);
enum err enroll_create_ca(struct enroll_call *c);
enum err enroll_rotate_ca(struct enroll_call *c);
enum err enroll_finish_ca_rotation(struct enroll_call *c);

/* ---- token.c ---- */

enum err enroll_list_join_tokens(struct enroll_call *c);
enum err enroll_create_join_token(struct enroll_call *c);
enum err enroll_revoke_join_token(struct enroll_call *c);
/* Finds the record of the request's join token, and sets c->token_id. Does not check whether the
 * token has any uses left. */
enum err enroll_verify_join_token(struct enroll_call *c,
                                  struct enroll_stored_token *out) MUST_CHECK;

/* ---- join.c ---- */

/* Decodes a pending join, the record that allows a machine to become a member after `confman join`.
 * Returns false if v is NULL, damaged or expired. */
bool enroll_decode_unexpired_pending_join(const struct node *n, const struct kv_version *v,
                                          struct enroll_pending_join *out);
struct span enroll_get_pending_join_peer_address(const struct kv_version *pending_join);
enum err enroll_handle_join(struct enroll_call *c);
/* Called when a new server at `peer_url` asks to join. Returns NULL if that server has not used a
 * join token, or is already a member. Otherwise tries to start adding the server, and returns a
 * message for it to log. The message may be a refusal, or may refer the server to the leader. */
const char *enroll_start_membership_change_for_join(struct node *n, struct span peer_url);

/* ---- region.c ---- */

/* Validates the names in a request to create a join token for a new region. */
enum err enroll_check_region_token(struct enroll_call *c) MUST_CHECK;
/* Fails if a region with this name and address cannot be added to the region table. The address may
 * be empty. */
enum err enroll_check_region_can_be_added(struct enroll_call *c, struct span name,
                                          struct span peer) MUST_CHECK;
/* Decodes the stored pending join of a new region, even if it has expired. Returns false if the
 * record is malformed, or if it is the pending join of a new member of this cluster. */
bool enroll_decode_pending_region_join(const struct kv_version *v, struct enroll_pending_join *out);
/* True while this region has a pending proposal to add a region with this address to the region
 * table. */
bool enroll_is_region_add_pending(const struct node *n, struct span peer_address);
/* Called on each tick. On the leader, adds newly joined regions to the region table, and keeps this
 * region's addresses and CA status up to date. */
void enroll_update_status(struct node *n);

/* ---- renew.c ---- */

/* Appends the hosts of a list of addresses to a list of hosts. Both are separated by commas. */
void enroll_append_hosts_from_addresses(struct span addresses, struct arena *arena,
                                        struct buf *out);
/* The hosts that this member's certificate must have, separated by commas. */
const char *enroll_list_hosts_required_in_own_cert(struct node *n, struct arena *arena);
/* Brings the files in --managed-tls-dir up to date, if a check is due. */
void enroll_renew_cert_if_due(struct node *n);

/* ---- root.c ---- */

void enroll_reset_root_password_if_requested(struct node *n);
