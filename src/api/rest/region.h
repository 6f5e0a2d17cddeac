/* region: what the doors ask about regions: the routes below /v1/regions and /v1/conflicts,
 * consistency levels, session tokens, and which requests belong to a home. Pure. */
#pragma once
#include "api/rest/rest.h"
#include "core/region/region.h"
#include "core/region/table.h"

/* ---- /v1/regions, /v1/conflicts ---- */

enum region_verb {
    REGIONS_HEALTH, /* needs no login */
    REGIONS_EXPLAIN,
    REGIONS_STATUS,
    REGIONS_CONFLICTS,
    REGIONS_CONFLICT,
    REGIONS_RESTORE,
    REGIONS_DISCARD,
    REGIONS_WHAT_IF_LOST, /* this verb and the following ones are for root */
    REGIONS_ADD,
    REGIONS_REMOVE,
    REGIONS_DRAIN,
    REGIONS_DRILL,
    REGIONS_REPAIR,
    REGIONS_REJOIN,
    REGIONS_SHARE,
    REGIONS_HOME,
    REGIONS_WITHDRAW,
    REGIONS_ACCEPT_CLOCK,
    REGIONS_RESTAMP,
};

enum {
    REGIONS_WAIT_MS = 30000, /* for other regions to confirm a change, unless ?wait_ms= says */
    REGIONS_WAIT_MAX_MS = 600000,
    REGIONS_DRILL_S = 10,
    REGIONS_DRILL_MAX_S = 300,
    REGIONS_WRITES_MAX = 100000, /* that what-if-lost lists */
};

enum conflict_policy { POLICY_NONE, POLICY_FIRST_WRITER, POLICY_HOME, POLICY_SIBLINGS };

struct region_ask {
    enum region_verb verb;
    struct span name;   /* of a region, or the id of a conflict */
    struct span prefix; /* SHARE, HOME; CONFLICTS: of the keys to list */
    struct span *list;  /* ADD: peer addresses; SHARE: names of regions */
    size_t n_list;
    uint8_t kind;                 /* SHARE: enum region_kind */
    uint8_t type;                 /* SHARE: enum region_type */
    struct span webhook;          /* SHARE */
    struct span address, service; /* EXPLAIN */
    bool force;
    int64_t limit, wait_ms, drill_s;
    struct span after;            /* CONFLICTS: the id that the page begins with */
    enum conflict_policy preview; /* CONFLICTS; with POLICY_HOME, name is the home */
};

/* ---- consistency ---- */

enum consistency {
    CONSISTENCY_DEFAULT,
    CONSISTENCY_SERIALIZABLE,
    CONSISTENCY_LINEARIZABLE,
    CONSISTENCY_SESSION,
    CONSISTENCY_BOUNDED,
    CONSISTENCY_HOME,
    CONSISTENCY_GLOBAL,
};

/* Reads the name of a level, in any letter case. has_bound: max_staleness_ms came with it.
 * ERR_CONSISTENCY. */
enum err consistency_read(struct span word, bool has_bound, uint8_t *level) MUST_CHECK;

/* Removes the first parameter of that name from a query. False: there is none. */
bool query_take(struct span *query, const char *name, struct arena *arena, struct span *value);

/* ---- session tokens (docs/regions.md) ---- */

#define SESSION_HEADER "x-confman-session"
#define REGION_HEADER "x-confman-region"
enum { SESSION_BYTES_MAX = 16 << 10 }; /* of all tokens of a request */

/* How far a client has seen one group, and who said so. */
struct session_token {
    struct span region;
    uint64_t revision, epoch;
    uint32_t group;
    struct region_vector seen;
};

struct session {
    struct session_token *items; /* at most one a group */
    size_t n;
};

/* Adds comma-separated tokens. ERR_SESSION_TOKEN. */
enum err session_read(struct span text, struct arena *arena, struct session *s) MUST_CHECK;
/* Adds a copy of the token, merged with the session's token of that group. False: there would be
 * more groups or origins than a federation can have. */
bool session_add(struct session *s, const struct session_token *t, struct arena *arena);
struct span session_text(const struct session *s, struct arena *arena);

/* ---- homes ---- */

/* Whether the route reads or writes configs, flags, secrets, users or the like, which all have one
 * home. */
bool rest_uses_home(const struct rest_call *c);
bool rest_uses_keys(const struct rest_call *c); /* plain keys, which its request names */
/* Whether a degraded region refuses it. A list gets short pages instead: programs need it. */
bool rest_sheds(struct rest_call *c);
/* Whether the request changes something, unlike the POSTs that only evaluate or validate. */
bool rest_modifies(const struct rest_call *c, const struct http_request *http);
/* Rewrites revisions of this region in a request as versions or times, which the home shares.
 * ERR_PRECONDITION, ERR_REGION_ELSEWHERE: that is not possible, and *detail says why. */
enum err rest_for_home(const struct rest_call *c, const struct kv *kv, struct arena *arena,
                       struct http_request *http, const char **detail) MUST_CHECK;
