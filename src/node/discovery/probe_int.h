/* probe_int: one check that this member makes, as its files share it. */
#pragma once
#include "io/dial/dial.h"
#include "link/probe/probe.h"
#include "node/discovery/discovery_int.h"

struct script;

struct probe {
    struct node *node;
    struct probe *next, *prev;
    struct catalog_found found; /* its spans live in the arena */
    struct catalog_record record;
    const struct catalog_check *check;
    struct probe_target target;
    struct probe_words words;
    struct tcp_address address;
    struct arena arena;
    struct loop_timer timer;
    struct dial *dial;       /* NULL: there is no connection */
    struct probe_talk *talk; /* NULL: it has not begun */
    struct script *script;   /* NULL: none runs */
    unsigned moves;          /* redirections that were followed */
    bool resolving;          /* the first lookup of the target's host name is running */
};

/* Ends the probe, and tells. says: why, or what was answered. */
void probe_finish(struct probe *p, enum catalog_status status, bool silent, struct span says);

/* probe_where.c: the address that may be asked. NULL; else why there is none. */
const char *probe_where(struct probe *p, const struct catalog_instance *i);
/* Loopback, link-local, multicast, unspecified, and IPv4 addresses in disguise. */
bool probe_is_special(const struct catalog_address *a);
/* An instance's own address, as a check's host calls it. home: of the host that registered it;
 * told: what it registered. False: it is another one. */
bool probe_own_address(const struct catalog_address *home, const struct catalog_address *told,
                       struct span told_text, struct span host, struct catalog_address *out);

/* probe_script.c: NULL; else why it does not run. */
const char *script_begin(struct probe *p, const struct catalog_instance *i);
void script_end(struct probe *p); /* whatever it does */
