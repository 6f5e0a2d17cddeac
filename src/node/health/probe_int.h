/* probe_int: the state of one running health check, shared by the probe files. */
#pragma once
#include "io/dial/dial.h"
#include "link/probe/probe.h"
#include "node/health/health_int.h"
#include "node/resolver/resolver.h"

struct script;

struct probe {
    struct node *node;
    struct probe *next, *prev;
    struct catalog_report found; /* the result; its spans live in the arena */
    struct catalog_record record;
    const struct catalog_check *check;
    struct probe_target target;
    struct probe_options words;
    struct tcp_address address;
    struct arena arena;
    struct loop_timer timer;
    struct dial *dial;           /* NULL if not connected */
    struct probe_exchange *talk; /* NULL before the protocol exchange starts */
    struct script *script;       /* NULL unless a script is running */
    unsigned moves;              /* redirects followed so far */
    bool resolving;              /* the first lookup of the target's host name is running */
};

/* Reports the result and frees the probe. `output` is the error or the response text. `no_response`
 * is true if the target did not respond at all. */
void probe_finish(struct probe *p, enum catalog_status status, bool no_response,
                  struct span output);

/* Sets p->address to the address to probe. Returns NULL, or the reason why the target is not
 * allowed. */
const char *probe_resolve_target(struct probe *p, const struct catalog_instance *i);
/* Resolves a check's host to one of the instance's own addresses. `agent` is the address of the
 * host that registered the instance, and `registered` is the address given in the registration.
 * Returns false if `host` is neither. */
bool probe_match_instance_address(const struct catalog_address *agent,
                                  const struct catalog_address *registered,
                                  struct span registered_text, struct span host,
                                  struct catalog_address *out);

/* Starts the check's script. Returns NULL, or the reason why it cannot run. */
const char *probe_start_script(struct probe *p, const struct catalog_instance *i);
void probe_kill_script(struct probe *p); /* kills the script and frees its state */
