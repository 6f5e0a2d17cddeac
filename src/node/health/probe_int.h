/* probe_int: the state of one running health check, shared by the probe files. */
#pragma once
#include "node/health/health_int.h"
#include "node/resolver/resolver.h"

/* The addresses that belong to the checked instance. */
struct probe_owner {
    /* Address of the host that registered the instance, or of the instance's Consul node. */
    struct catalog_address home;
    /* The address in the instance's registration, or `home` if it gives none. */
    struct catalog_address registered;
    /* The host names of the instance's node (`home_name`) and of the instance itself (`name`). Each
     * is empty unless the address was registered as a host name. */
    struct span home_name, name;
    /* True if the address of the instance's node may be probed even if it is special, such as
     * loopback or link-local. */
    bool trusts_home;
    bool is_local; /* true if the instance was registered from this member's host */
    /* True if the instance's Consul node is identified by a name, not by its IP address.
     * Registering such a node again can change the node's address (the field `home`). */
    bool is_named;
};

struct probe {
    struct checker_run run; /* must be first, because the callbacks cast it to the probe */
    struct node *node;
    struct probe *next, *prev;
    uint64_t check_hash;               /* this probe's key in the map probes_by_check */
    struct catalog_probe_report found; /* the result; its spans live in the arena */
    struct catalog_record record;
    struct probe_owner owner;
    struct tcp_address address;
    /* The address to probe, if the root user chose it; otherwise all zeros. The check's output may
     * quote the responses from this address. */
    struct catalog_address root_choice;
    struct loop_timer timer;
    struct loop_timer lookup; /* polls for the address of a redirect's host */
    struct dial *dial;        /* NULL if not connected */
    bool resolving;           /* the first lookup of the target's host name is running */
    bool hides_certificate;   /* The target's responses must not be quoted. */
};

/* Copies the addresses of the instance and its node to p->owner, so that they stay valid if the
 * instance changes during the probe. */
void probe_copy_instance_addresses(struct probe *p, const struct catalog_instance *i);
/* Resolves the run's target and stores the result in p->address. Also sets the option status_only
 * if the check's output must not quote responses from that address. Returns NULL, or the reason why
 * the target cannot be probed. Sets p->resolving if that reason is temporary. */
const char *probe_resolve_target(struct probe *p);
/* True if `*a`, the address that a health check wants to probe, belongs to the checked instance.
 * `name` is the host name that resolved to `*a`, or empty if the check gave an IP address. An
 * address such as 127.0.0.1 stands for the instance's host, so `*a` is then replaced with that
 * host's address. */
bool probe_target_belongs_to_instance(const struct probe_owner *owner, struct span name,
                                      struct catalog_address *a);

/* Starts the check's script. Returns NULL, or the reason why it cannot run. */
const char *probe_start_health_check_script(struct probe *p, const struct catalog_instance *i);
