/* enroll: the server's side of `confman init` and `confman join`: the cluster CA, join tokens, the
 * admission of new members, and the renewal of this member's certificate.
 *
 * The CA's private key is in the store, encrypted by the seal, so each member can renew its own
 * certificate. `confman join` only stores a pending join, a record that allows the machine to
 * become a member. The membership changes when the new server first connects. See
 * docs/internals/formats/enrollment.md. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct call;
struct node;
struct secrets_verify_counts;
struct subsystem;

extern const struct subsystem enroll_subsystem;

void enroll_handle_rest(struct call *call);
/* Used to verify a backup: tests whether the cluster CA's private key can be decrypted, and counts
 * the result in `counts`. */
void enroll_verify_ca_key_can_be_decrypted(struct node *n, struct secrets_verify_counts *counts);
/* Tests whether the stored cluster CA can issue certificates that TLS accepts. Returns the reason
 * if it cannot, and otherwise NULL. Also returns NULL if there is no CA or its key cannot be
 * decrypted. */
const char *enroll_validate_stored_ca(struct node *n);
/* True if this member is unsealed, but none of the stored encryption keys can decrypt the cluster
 * CA's private key. */
bool enroll_ca_key_is_lost(struct node *n);
/* Returns when the managed certificate that this member has reported expires, or 0. */
int64_t enroll_member_cert_expiry_s(struct node *n, uint64_t member);
