/* mesh: the xDS server and the certificate authority of a node (docs/mesh.md).
 *
 * Both answer from this member's applied state, so clients get their configuration and renew their
 * certificates without a quorum. */
#pragma once
#include "base/buf.h"

struct call;
struct mesh_name;
struct node;
struct part;

extern const struct part mesh_part;

void mesh_xds_message(struct call *call, struct span message);
/* Until when the certificate (PEM) is a login, in ms since 1970; 0: it is none. Appends the user's
 * name unless user is NULL. */
int64_t mesh_login(struct node *n, struct span certificate, struct buf *user);
/* Whether the service has an instance in any region; with that tag, unless it is empty. */
bool mesh_registered(struct node *n, const struct mesh_name *name, struct span tag);
/* For subscribers to a service: appends "mesh":{...} and a comma, unless the mesh has nothing on
 * it. rules: they may read who may call it. */
void mesh_describe(struct node *n, const struct mesh_name *of, bool rules, struct buf *out);
