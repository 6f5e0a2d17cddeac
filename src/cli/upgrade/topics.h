/* topics: the upgrade steps, grouped by what a cluster must have for them to apply. */
#pragma once
#include "wire/json/json.h"

enum { TOPIC_PREFIXES_MAX = 4, TOPIC_STEPS_MAX = 10 };

/* A topic applies if the cluster has a matching key or list item. One that has neither `prefixes`
 * nor `path` applies to every cluster. */
struct topic {
    const char *release; /* the release that brought the change */
    const char *name;    /* the finding's `check` */
    const char *title;
    /* True if a match proves that the user must act. Otherwise the cluster only uses the feature,
     * and the steps depend on programs or settings that cannot be seen from here. */
    bool certain;

    const char *prefixes[TOPIC_PREFIXES_MAX];
    /* Returns the name to report for a key, given without its prefix, or an empty span if it does
     * not match. If this is NULL, all keys match, and none is named. */
    struct span (*match_key)(struct span key, struct span value);

    const char *path, *list; /* a REST request, and the array in its response */
    /* Returns the name to report for an item, or NULL if it does not match. If this is NULL, all
     * items match, and none is named. */
    const json_t *(*match_item)(const json_t *item);

    const char *steps[TOPIC_STEPS_MAX];
};

/* Sorted by release, newest first. Ends with an empty row. */
extern const struct topic upgrade_topics[];

/* ---- match.c ---- */

struct span match_any_key(struct span key, struct span value);
struct span match_link_local_instance(struct span key, struct span value);
struct span match_env_reference(struct span key, struct span value);
struct span match_config_map(struct span key, struct span value);
struct span match_kubernetes_secret(struct span key, struct span value);
struct span match_text_schema(struct span key, struct span value);
struct span match_token_creator(struct span key, struct span value);
struct span match_restrictive_policy(struct span key, struct span value);
const json_t *match_running_rollout(const json_t *rollout);
const json_t *match_member_user(const json_t *user);
const json_t *match_disabled_account(const json_t *account);
const json_t *match_rate_limit(const json_t *quota);
