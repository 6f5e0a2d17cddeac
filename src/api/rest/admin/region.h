/* region: the REST API's support for regions. It covers the routes under /v1/regions and
 * /v1/conflicts, consistency levels, session tokens, and the choice of which requests go to a home
 * region. This module does no I/O. */
#pragma once
#include "api/rest/rest.h"
#include "core/region/region.h"
#include "core/region/table/table.h"

/* ---- /v1/regions, /v1/conflicts ---- */

enum region_verb {
    REGIONS_HEALTH, /* requires no authentication */
    REGIONS_EXPLAIN,
    REGIONS_STATUS,
    REGIONS_CONFLICTS,
    REGIONS_CONFLICT,
    REGIONS_RESTORE,
    REGIONS_DISCARD,
    REGIONS_WHAT_IF_LOST, /* this verb and the following ones require root */
    REGIONS_ADD,
    REGIONS_REMOVE,
    REGIONS_DRAIN,
    REGIONS_DRILL,
    REGIONS_REPAIR,
    REGIONS_REJOIN,
    REGIONS_SHARE,
    REGIONS_UNSHARE,
    REGIONS_HOME,
    REGIONS_WITHDRAW,
    REGIONS_ACCEPT_CLOCK,
    REGIONS_RESTAMP,
    REGIONS_FAILOVER_MODE,
    REGIONS_MARK,
    REGIONS_FAILOVER, /* this verb and the next are sequences of other requests */
    REGIONS_RECOVER,
};

enum {
    /* Default of ?wait_ms=, the time to wait for other regions to confirm a change. */
    REGIONS_WAIT_MS = 30000,
    REGIONS_WAIT_MAX_MS = 600000,
    REGIONS_DRILL_S = 10,
    REGIONS_DRILL_MAX_S = 300,
    REGIONS_FAILOVER_S = 60,
    REGIONS_FAILOVER_MIN_S = 3, /* a region counts as away after that long */
    REGIONS_FAILOVER_MAX_S = 31536000,
    /* Maximum number of unreplicated writes that the what-if-lost report lists. */
    REGIONS_WRITES_MAX = 100000,
};

enum conflict_policy { POLICY_NONE, POLICY_FIRST_WRITER, POLICY_HOME, POLICY_SIBLINGS };

/* Which regions' conflicts a request is about. HERE is this region. ANY (?region=any) is the first
 * region that has the conflict. ALL (?region=*) is every region. */
enum conflict_scope { CONFLICTS_HERE, CONFLICTS_ANY, CONFLICTS_ALL };

struct region_rest_request {
    enum region_verb verb;
    struct span name; /* a region name or a conflict id */
    /* The region whose prefixes REGIONS_FAILOVER moves, or whose side REGIONS_RECOVER keeps. */
    struct span from;
    /* The key prefix to share, to move to another home region, or to filter conflicts by. */
    struct span prefix;
    struct span *list; /* Peer addresses for REGIONS_ADD, or region names for REGIONS_SHARE. */
    size_t n_list;
    uint8_t kind;                 /* enum region_kind; used by REGIONS_SHARE */
    uint8_t type;                 /* enum region_merge_policy; used by REGIONS_SHARE */
    struct span webhook;          /* conflict webhook URL; used by REGIONS_SHARE */
    struct span address, service; /* used by REGIONS_EXPLAIN */
    bool force, dry_run;
    bool shard;      /* used by REGIONS_MARK */
    bool has_policy; /* if false, `kind` and `type` are the defaults for a new prefix */
    enum region_failover_mode failover_mode;
    /* For REGIONS_RESTORE: a precondition, or 0 for none. It is the timestamp (HLC) of the newest
     * write that the caller knows. The restore is refused if the key has changed since. */
    int64_t unchanged_since;
    int64_t limit, wait_ms, drill_s, failover_s;
    struct span after; /* when listing conflicts, the id at which the page starts */
    /* When listing conflicts, the resolution policy to preview. For POLICY_HOME, the `name` field
     * is the home region. */
    enum conflict_policy preview;
    enum conflict_scope scope;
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

static inline bool consistency_needs_read_index(enum consistency level)
{
    return level >= CONSISTENCY_LINEARIZABLE && level != CONSISTENCY_BOUNDED;
}

/* Parses a consistency level, ignoring case. The level "bounded" requires that the request has
 * max_staleness_ms. Returns ERR_CONSISTENCY on failure. */
enum err consistency_parse_level(struct span level_name, bool has_max_staleness,
                                 uint8_t *level) MUST_CHECK;

/* Removes the first parameter with this name from a query. Returns false if there is none. */
bool query_remove_param(struct span *query, const char *name, struct arena *arena,
                        struct span *value);
/* Removes every parameter with this name from a query. */
void query_remove_params_by_name(struct span *query, struct span name, struct arena *arena);

/* ---- session tokens (docs/operate/consistency.md) ---- */

#define SESSION_HEADER "x-confman-session"
#define REGION_HEADER "x-confman-region"
enum { SESSION_BYTES_MAX = 16 << 10 }; /* maximum total size of the session tokens in a request */

/* The replication position that a client has seen in one replication group, and the region that
 * issued the token. */
struct session_token {
    struct span region;
    uint64_t revision, epoch;
    uint32_t group;
    struct version_vector seen;
};

struct session_tokens {
    struct session_token *items; /* at most one token per replication group */
    size_t n;
};

/* Parses comma-separated tokens into the session. Returns ERR_SESSION_TOKEN on failure. */
enum err session_parse_consistency_tokens(struct span text, struct arena *arena,
                                          struct session_tokens *s) MUST_CHECK;
/* Adds a copy of the token, merging it with the session's token for the same replication group.
 * Returns false if the session would exceed the maximum number of groups or of version vector
 * entries. */
bool session_merge_consistency_token(struct session_tokens *s, const struct session_token *t,
                                     struct arena *arena);
struct span session_encode_consistency_tokens(const struct session_tokens *s, struct arena *arena);

/* ---- home regions ---- */

/* True if the route accesses data owned by the home region, such as configs, flags, secrets or
 * users. */
bool rest_route_accesses_home_region_data(const struct rest_call *c);
/* True if the route accesses plain key-value keys (/v1/keys). c->request then holds those keys. */
bool rest_is_raw_kv_request(const struct rest_call *c);
/* True if the write has a version precondition on a key that several regions can write. The version
 * of such a key includes a hash of its value. The member that receives the write checks that hash
 * against its own copy of the key, so it must first catch up with the leader. */
bool rest_conditional_write_needs_read_index(const struct rest_call *c);
/* True if the request writes only flags, and every new definition switches its flag off. */
bool rest_request_only_disables_flags(const struct rest_call *c, struct arena *arena);
/* True for exports and imports, which a degraded region rejects to shed load. Config lists are not
 * rejected, because applications depend on them; this function reduces their page size in `c`
 * instead. */
bool rest_sheds_when_degraded(struct rest_call *c);
/* True if the request changes state. POSTs that only evaluate or validate do not. */
bool rest_request_modifies_state(const struct rest_call *c, const struct http_request *http);
/* Translates a draft's "revision" and "published_revision" in `a`, a response from the home region,
 * to this region's revision numbers. A client may send the revision back as ?revision=, which is
 * compared with local numbers. Responses without a draft are left unchanged.
 *
 * If this region lacks that version of the draft, "revision" becomes 0, which ?revision=
 * rejects. */
void rest_localize_draft_revision(const struct rest_call *c, const struct kv *kv,
                                  struct arena *arena, struct http_answer *a);
/* Prepares a request for forwarding to the home region. Revision numbers differ between regions, so
 * each revision in `http` is replaced by an equivalent version number or timestamp. If there is no
 * equivalent, returns ERR_PRECONDITION or ERR_REGION_ELSEWHERE and sets *detail. */
enum err rest_translate_revisions(const struct rest_call *c, const struct machine *m,
                                  struct arena *arena, struct http_request *http,
                                  const char **detail) MUST_CHECK;
