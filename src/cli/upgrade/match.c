/* Recognizes the keys and list items that an upgrade step concerns, in the formats of the releases
 * before it. */
#include <string.h>
#include "cli/upgrade/topics.h"
#include "core/bearer/bearer.h"

struct span match_any_key(struct span key, struct span value)
{
    (void)value;
    return key;
}

/* The key is NAMESPACE/SERVICE/HOST/ID. */
struct span match_link_local_instance(struct span key, struct span value)
{
    (void)value;
    bool found = span_contains(key, SPAN("/169.254.")) || span_contains(key, SPAN("/fe80:")) ||
                 span_contains(key, SPAN("/fe80%3A"));
    return found ? key : SPAN_NONE;
}

struct span match_env_reference(struct span key, struct span value)
{
    for (size_t i = 0; i < value.len; i++)
        if (span_starts(span_from(value, i), SPAN("${env:")) && (!i || value.data[i - 1] != '$'))
            return key;
    return SPAN_NONE;
}

static bool is_manifest_kind(struct span key)
{
    struct span end = SPAN("/kind");
    return key.len >= end.len && span_equal(span_from(key, key.len - end.len), end);
}

struct span match_config_map(struct span key, struct span value)
{
    return is_manifest_kind(key) && span_is(value, "ConfigMap") ? key : SPAN_NONE;
}

struct span match_kubernetes_secret(struct span key, struct span value)
{
    return is_manifest_kind(key) && span_is(value, "Secret") ? key : SPAN_NONE;
}

struct span match_text_schema(struct span key, struct span value)
{
    bool found =
        span_contains(value, SPAN("\"format\"")) || span_contains(value, SPAN("\"pattern"));
    return found ? key : SPAN_NONE;
}

struct span match_token_creator(struct span key, struct span value)
{
    struct bearer_token t;
    (void)key;
    bool found = bearer_token_read(value, &t) == ERR_OK && !span_is(t.user, "root") &&
                 span_is(t.path, BEARER_MADE);
    return found ? t.user : SPAN_NONE;
}

struct span match_restrictive_policy(struct span key, struct span value)
{
    return span_contains(value, SPAN("deny")) || span_contains(value, SPAN("{{")) ? key : SPAN_NONE;
}

const json_t *match_running_rollout(const json_t *rollout)
{
    const char *state = jsonr_get_string(rollout, "state");
    bool ended = strcmp(state, "done") == 0 || strcmp(state, "undone") == 0;
    return ended ? NULL : json_object_get(rollout, "id");
}

const json_t *match_member_user(const json_t *user)
{
    bool found = strcmp(jsonr_get_string(user, "name"), "confman-member") == 0;
    return found ? json_object_get(user, "name") : NULL;
}

const json_t *match_disabled_account(const json_t *account)
{
    return jsonr_get_bool(account, "disabled") ? json_object_get(account, "name") : NULL;
}

const json_t *match_rate_limit(const json_t *quota)
{
    const json_t *user = json_object_get(quota, "user");
    if (json_number_value(json_object_get(quota, "rate")) <= 0)
        return NULL;
    return user ? user : json_object_get(quota, "prefix");
}
