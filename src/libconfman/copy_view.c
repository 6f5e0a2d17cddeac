/* Keeps a client's local copy of configs up to date if it was opened with the option `resolve`,
 * which replaces references by their values. The copy is first loaded with a list request. After
 * that, the server pushes the resolved values as "views" (docs/configs/push.md).
 *
 * The server cannot push views if it is sealed, or if the configs are too large. The client then
 * subscribes to the whole environment, and reloads the copy after each change. */
#include <stdio.h>
#include "base/text.h"
#include "libconfman/confman_int.h"

bool resolved_view_is_usable_for_local_copy(const struct confman_copy *copy)
{
    return copy->resolves && copy->wants[OF_CONFIGS] && !copy->too_large && !copy->sealed_retry_ms;
}

void resolved_view_append_fields(const struct confman_copy *copy, struct buf *out)
{
    buf_text(out, ",\"resolve\":true,\"prefix\":");
    jdoc_write_text(span_text(copy->prefix), out);
    if (copy->follows_secrets || copy->named_secrets)
        buf_text(out, ",\"secrets\":true");
    if (copy->digest[0]) {
        buf_text(out, ",\"digest\":");
        jdoc_write_text(span_text(copy->digest), out);
    }
}

bool copy_is_mid_txn(const struct confman_copy *copy)
{
    int64_t needed = copy->by_views ? copy->received_at : copy->held_until;
    return copy->wants[OF_CONFIGS] && copy->wants[OF_FLAGS] &&
           (copy->seen[OF_CONFIGS] < needed || copy->seen[OF_FLAGS] < needed);
}

static void start_full_view(struct confman_copy *copy)
{
    copy_ask_end(copy);
    copy->view = VIEW_FULL;
    copy->no_store = false;
}

bool resolved_view_receive_config_changes(struct confman_copy *copy, const struct told *t,
                                          struct arena *arena)
{
    bool full = jdoc_get_bool(t->root, "full");
    struct told_change *changes = ARENA_ARRAY(arena, struct told_change, t->changes->n + 1);
    for (uint32_t i = 0; i < t->changes->n; i++)
        if (!decode_change(&t->changes->items[i], arena, &changes[i]) || changes[i].flag)
            return false;
    if (!t->revision || (!full && !copy->subscribed[OF_CONFIGS] && !copy->digest[0]))
        return false;
    /* The update is older than our copy, so either the member lags or the cluster was restored from
     * a backup. Reload the copy to find out which. */
    if (t->revision < copy->seen[OF_CONFIGS] || t->revision < copy->received_at) {
        follow_reload(copy);
        return true;
    }
    if (full)
        start_full_view(copy);
    else if (copy->view == VIEW_NONE)
        copy->view = VIEW_CHANGES;
    for (uint32_t i = 0; i < t->changes->n; i++) {
        copy_gather(copy, &changes[i].item);
        copy->no_store |= changes[i].item.secret;
    }
    const struct jdoc *field = jdoc_get_typed(t->root, "digest", JDOC_STRING);
    struct span digest = field && field->text.len <= DIGEST_MAX ? field->text : SPAN("");
    snprintf(copy->digest, sizeof(copy->digest), "%.*s", SPAN_ARG(digest));
    copy->secret_changed |= copy->secret_announced;
    copy->secret_announced = false;
    copy->seen[OF_CONFIGS] = copy->received_at = t->revision;
    copy->subscribed[OF_CONFIGS] = true;
    return true;
}

void resolved_view_reload_after_error(struct confman_copy *copy, const struct told *t)
{
    struct confman_error error;
    const struct jdoc *field = jdoc_member(t->root, SPAN("code"));
    struct span code = jdoc_is(field, JDOC_STRING) ? field->text : SPAN_NONE;
    copy->too_large = span_is(code, err_code(ERR_VIEW_TOO_LARGE));
    follow_reload(copy);
    if (copy->too_large || span_is(code, err_code(ERR_SEALED)) ||
        span_is(code, err_code(ERR_AUDIT_FAILING)) || span_is(code, err_code(ERR_ROTATION_PAUSED)))
        return;
    error_set(&error, CONFMAN_UNAVAILABLE, "%.*s", SPAN_ARG(utf8_truncate(t->detail, 200)));
    /* This is a refusal and not an outage, so a program must not start with the empty copy. */
    if (span_is(code, err_code(ERR_UNKNOWN_ENVIRONMENT))) {
        error.code = CONFMAN_INVALID;
        error.http = 400;
        snprintf(error.reason, sizeof(error.reason), "%s", err_code(ERR_UNKNOWN_ENVIRONMENT));
    }
    copy_failed(copy, &error);
    /* If the member has no leader, reloading the configs from it would fail too. So subscribe again
     * instead, at another endpoint if possible, and resume from the last revision that the
     * application has seen. */
    if (span_is(code, err_code(ERR_NO_LEADER))) {
        copy->phase = COPY_FOLLOW;
        copy->seen[OF_CONFIGS] = copy->shown[OF_CONFIGS];
        fallback_next_endpoint(copy->client);
    }
}

bool resolved_view_on_oversized(struct confman *c, struct span line)
{
    if (!span_starts(line, SPAN("data: {\"type\":\"view\",")))
        return false;
    struct span id = span_from(line, sizeof("data: {\"type\":\"view\",") - 1);
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next) {
        char own[32];
        snprintf(own, sizeof(own), "\"id\":%lld,", (long long)(copy->id * OF_KINDS + OF_CONFIGS));
        if (copy->watching && span_starts(id, span_text(own))) {
            copy->too_large = true;
            follow_reload(copy);
        }
    }
    return true;
}
