/* mesh: a node's xDS server and certificate authority (docs/services/mesh.md).
 *
 * Both serve from this member's applied state, so clients get their configuration and renew their
 * certificates without a quorum. */
#pragma once
#include "base/buf.h"

struct call;
struct mesh_name;
struct node;
struct origin;
struct secrets_verify_counts;
struct subsystem;

extern const struct subsystem mesh_subsystem;
void mesh_handle_rest(struct call *call); /* /v1/mesh */

/* Used to verify a backup: tests whether the mesh CA's private keys can be decrypted, and counts
 * the results in `counts`. */
void mesh_verify_ca_keys_can_be_decrypted(struct node *n, struct secrets_verify_counts *counts);
/* True if this node can decrypt the private keys in a value of KEYS_MESH_ROOT. */
bool mesh_can_decrypt_ca_private_keys(struct node *n, struct span stored_ca);

void mesh_handle_xds_request(struct call *call, struct span message);
/* Validates a mesh certificate (PEM) as a credential. Returns its expiry in Unix milliseconds, or 0
 * if it is invalid. Adds the user name and the serial number to `peer`, unless that is NULL. */
int64_t mesh_authenticate_certificate(struct node *n, struct span certificate, struct origin *peer);
bool mesh_serial_is_revoked(struct node *n, struct span serial);
/* True if the service has an instance in any region. If `tag` is not empty, the instance must have
 * that tag. Also returns true while the regions' catalogs are still loading. */
bool mesh_is_service_registered(struct node *n, const struct mesh_name *name, struct span tag);
/* Appends the JSON field "mesh":{...} and a comma to a message for a service's subscribers. The
 * field is written only if the service has a traffic config or the mesh has a CA. Pass
 * include_caller_rules if the subscriber is allowed to read the service's caller rules. */
void mesh_append_service_settings_json(struct node *n, const struct mesh_name *service,
                                       bool include_caller_rules, struct buf *out);
