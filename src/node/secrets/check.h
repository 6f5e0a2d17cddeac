/* check: finds seal settings that do not work, and encryption keys that were deleted. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

struct node;

/* Returns the seal key's ID and the seal's stored settings in base64, for a joining machine. */
struct span seal_encode_for_join(struct node *n);
/* Tries to unseal with this node's settings, given the output of
 * seal_encode_for_join. Returns the reason for a failure, or NULL. May block on
 * a transit server or KMS. */
const char *seal_test_unseal_before_joining_cluster(struct node *n, struct span seal_info);
/* True if the node is sealed, and is trying to get the key from a transit server or a KMS. */
bool seal_is_waiting_for_transit_or_kms(struct node *n);
/* Returns "kms" or "transit" if only that service can open the seal, or else NULL. */
const char *seal_type_without_recovery_key(struct node *n);
/* True if the seal is a key file, and no operator has confirmed a copy of the current key. */
bool seal_key_lacks_copy(struct node *n);

/* True if the namespace has encrypted secrets, but its encryption keys are missing. */
bool secrets_namespace_lacks_keyring(struct node *n, struct span name);
/* Returns the store key of the first missing key ring whose namespace still has encrypted secrets,
 * or an empty span. */
struct span secrets_find_missing_keyring(struct node *n);
/* True if this node can decrypt `value`, a secret or key ring that is about to be stored under
 * `key`. If a secret is already stored there, only the versions that `value` adds are checked.
 * Always true if `key` holds neither a secret nor a key ring. */
bool secrets_can_decrypt_record(struct node *n, struct span key, struct span value);
