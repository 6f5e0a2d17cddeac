/* sync: keeps the registry's instances of one owner equal to a set that comes from another system.
 *
 * An instance belongs to the owner NAME if it has the tag "sync-NAME" and its ID starts with
 * "NAME:". No other instance is ever written. The registry is the only record of what an owner has
 * registered, so a process that starts on any host removes what went away while none was running.
 *
 * The instances have no heartbeats and no checks: they stay as they are while the source or this
 * process is away. Within a service, new instances are registered before old ones are removed.
 *
 * One further instance, of CATALOG_SYNC_SERVICE, stands for the sync itself. It gets heartbeats
 * only while the copy is current, and members count it in confman_syncs_down otherwise. */
#pragma once
#include "cli/options.h"
#include "wire/json/json.h"

#define SYNC_TAG_PREFIX "sync-"

struct sync;

/* `ns` may be NULL. Prints an error and returns NULL if `owner` is not a valid name. */
struct sync *sync_open(const struct options *o, const char *owner, const char *ns);
void sync_close(struct sync *s);

/* Replaces the set, and takes over the reference. Call it only with the source's complete state.
 *
 * `instances` is an array of bodies for POST /v1/register, with `service`, `id`, `host` and `port`,
 * and optionally `tags`, `metadata`, `zone` and `weights`. Of several with the same service and ID,
 * the last counts. */
void sync_set(struct sync *s, json_t *instances);

/* Reports that the source has just confirmed the set. Call it at least once a minute. */
void sync_confirm(struct sync *s);
/* Reports that the copy is out of date, and why. This holds until the next sync_confirm. */
void sync_warn(struct sync *s, const char *why);

enum sync_state {
    SYNC_EQUAL,
    SYNC_PARTIAL, /* the server refused some instances; they are tried again within a minute */
    SYNC_WAITING, /* there is no set yet, or the cluster does not answer */
    SYNC_DENIED,  /* the credential is invalid, so the command must end with EXIT_REFUSED */
};

/* Writes the services that changed, and once a minute compares all of them with the registry.
 * Reports failures and spaces its retries by itself. Call it after sync_set, and about once a
 * second; it returns at once if nothing is due. */
enum sync_state sync_step(struct sync *s);
/* Removes all of the owner's instances, and returns an exit status. */
int sync_clear(struct sync *s);

/* ---- the verbs of `confman sync` ---- */

int sync_run_kubernetes(const struct options *o, struct arena *arena);
int sync_run_consul(const struct options *o, struct arena *arena);
int sync_run_remove(const struct options *o, struct arena *arena);
