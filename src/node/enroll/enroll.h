/* enroll: the server's side of `confman init` and `confman join`: the cluster CA, join tokens, the
 * admission of new members, and the renewal of this member's certificate.
 *
 * The CA's key is in the store, encrypted by the seal, so each member signs its own renewals. A
 * join only records an admission; the membership changes when the new server first connects. See
 * docs/internals/formats/enrollment.md. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct call;
struct node;
struct secrets_tally;
struct subsystem;

extern const struct subsystem enroll_subsystem;

void enroll_handle_rest(struct call *call);
/* Decrypts the CA's key in a state that was loaded from a backup. */
void enroll_verify_ca_key(struct node *n, struct secrets_tally *tally);
/* Returns why TLS rejects the certificates of the stored CA. Returns NULL if it accepts them, or
 * if there is no CA whose key can be decrypted. */
const char *enroll_validate_stored_ca(struct node *n);
/* True if the seal is open, but no stored key decrypts the CA's key. */
bool enroll_ca_key_is_lost(struct node *n);
/* Returns when the managed certificate that this member has reported expires, or 0. */
int64_t enroll_member_cert_expiry_s(struct node *n, uint64_t member);
