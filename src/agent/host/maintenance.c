/* Tracks the maintenance mode of the node and its services. The cluster owns that state, and the
 * agent keeps a copy in entries called marks. The agent writes its copy back only if the cluster
 * was restored from a backup, or has lost the node or service.
 *
 * A member without a quorum accepts a change provisionally, and members on the other side of a
 * partition do not see it. The agent keeps such a change until a member with a quorum shows it, and
 * resends it to any member that still shows the earlier state.
 *
 * A restore can also turn on a maintenance that had ended. The agent turns it off again only if it
 * has seen that same maintenance before, because an unknown one may have been set after the
 * restore.
 *
 * A write that got no response may be applied late. For example, "enable" times out, a client sends
 * "disable", and then the cluster applies "enable". The agent remembers unanswered writes, and
 * undoes such a change.
 *
 * Both repairs can override an operator's change from the same period, which the agent cannot tell
 * from the write that it expects. */
#include <errno.h>
#include "agent/host/host_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "cli/user_file.h"
#include "wire/jdoc/jdoc.h"

enum { LATE_WRITE_MS = 60000 };

struct agent_registration *maintenance_find_registration(const struct agent *a,
                                                         struct span service_id)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        if (e->is.kind == CONSUL_IS_MAINTENANCE &&
            agent_registration_belongs_to_service(e, service_id))
            return e;
    }
    return NULL;
}

bool maintenance_is_on_anywhere(const struct agent *a)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        if (e->is.kind == CONSUL_IS_MAINTENANCE && !e->gone && (!e->unsent || e->is.provisional))
            return true;
    }
    return false;
}

/* Hashes a maintenance reason. An empty reason and the default text both hash to 0, because members
 * report the default text when no reason was given. */
static uint64_t hash_reason(struct span reason)
{
    bool none = !reason.len || span_starts(reason, SPAN("Maintenance mode is enabled for this "));
    return none ? 0 : hash_bytes(reason, 0);
}

static struct late_write *add_late_write(struct agent *a, const struct consul_definition *d,
                                         bool on)
{
    struct late_write *all = a->sync.late_writes, *oldest = all;
    for (struct late_write *w = all; w < all + AGENT_LATE_WRITES_MAX; w++)
        if (w->until_ms < oldest->until_ms)
            oldest = w;
    *oldest =
        (struct late_write){ .service_hash = hash_bytes(d->service_id, 0),
                             .reason_hash = hash_reason(d->check.notes),
                             .until_ms = loop_now_ms(a->loop) + LATE_WRITE_MS + 2 * a->compare_ms,
                             .on = on };
    return oldest;
}

void maintenance_record_request_outcome(struct agent *a, const struct consul_definition *d,
                                        bool enable, bool accepted, bool outcome_unknown)
{
    struct late_write *all = a->sync.late_writes;
    uint64_t service_hash = hash_bytes(d->service_id, 0);
    for (struct late_write *w = all; w < all + AGENT_LATE_WRITES_MAX; w++)
        if (accepted && w->service_hash == service_hash)
            w->reversed = w->on != enable;
    if (outcome_unknown)
        (void)add_late_write(a, d, enable);
}

void maintenance_mark_provisional_end(struct agent *a, struct span service_id, struct span token)
{
    struct agent_registration *mark = maintenance_find_registration(a, service_id);
    if (!mark)
        return;
    struct late_write *w = add_late_write(a, &mark->is, true);
    w->reversed = w->only_if_renamed = true;
    agent_registration_remove(mark);
    mark->is.provisional = true;
    mark->is.token = arena_copy(&mark->arena, token);
    mark->unsent = mark->unlisted = false;
}

/* True if the agent should stop retrying an "enable maintenance" request that got 404.
 *
 * A 404 has two possible causes: the member does not know the service yet, or the ACL token may not
 * read it. Retrying helps only with the first, which is ruled out once all of these hold:
 * - the request was refused before;
 * - the agent has synced with a member that has a quorum;
 * - the service's registration has been sent. */
static bool is_not_found_final(const struct agent_registration *mark)
{
    const struct agent *a = mark->agent;
    const struct agent_registration *service =
        agent_registration_get(a, CONSUL_IS_SERVICE, mark->is.service_id);
    return mark->complained && !a->sync.unconfirmed && !a->sync.lacks_quorum &&
           !(service && service->unsent);
}

bool maintenance_handle_resend_response(struct agent_registration *mark,
                                        const struct http1_response *r)
{
    struct agent *a = mark->agent;
    if (!r)
        return false;
    bool done = r->status == 200 || (r->status == 404 && mark->gone);
    if (!done && r->status != 403 && !(r->status == 404 && is_not_found_final(mark)))
        return false;
    if (!done) {
        a->metrics.refusals++;
        AGENT_LOG("dropping the provisional change of \"%.*s\": the cluster refuses its token",
                  SPAN_ARG(mark->is.id));
    }
    a->sync.marks_version++;
    mark->is.provisional = agent_response_is_provisional(r);
    if (r->status != 200 || (mark->gone && !mark->is.provisional))
        agent_registration_free(mark);
    (void)agent_save_registrations(a);
    return true;
}

void maintenance_on_reregistration(struct agent *a, struct span service_id)
{
    for (size_t i = 0; i < AGENT_LATE_WRITES_MAX; i++)
        if (a->sync.late_writes[i].service_hash == hash_bytes(service_id, 0))
            a->sync.late_writes[i].only_if_renamed = false;
}

/* True if a maintenance change in the catalog must be undone, because it looks like the late effect
 * of a request that timed out. For example: "enable" times out, the client sends "disable", and
 * then the cluster applies "enable".
 *
 * This guess can be wrong, because an operator may have made the same change on purpose. So the
 * timed-out request is forgotten after one match. If the operator repeats the change, it then stays
 * in effect. */
static bool take_late_write(struct agent *a, struct span service_id, bool on, struct span reason,
                            bool renamed)
{
    for (size_t i = 0; i < AGENT_LATE_WRITES_MAX; i++) {
        struct late_write *w = &a->sync.late_writes[i];
        if (!w->reversed || w->on != on || w->until_ms <= loop_now_ms(a->loop) ||
            w->service_hash != hash_bytes(service_id, 0) || (w->only_if_renamed && !renamed) ||
            (on && w->reason_hash != hash_reason(reason)))
            continue;
        *w = (struct late_write){ 0 };
        struct span name = service_id.len ? service_id : a->node;
        AGENT_LOG(
            "turning maintenance of \"%.*s\" %s again: an earlier write may have arrived late",
            SPAN_ARG(name), on ? "off" : "on");
        return true;
    }
    return false;
}

/* Called when the agent has a record (`mark`) that maintenance mode is on, but the cluster shows it
 * as off. Normally this means that the maintenance has ended, and `mark` is freed. It is kept in
 * two cases:
 * - The last change was accepted without a quorum. `mark` is then kept until the agent has read
 *   from a member that has a quorum.
 * - The cause is an old "disable" request that timed out and was applied late. The agent then sends
 *   "enable" again. */
static void free_or_resend(struct agent_registration *mark)
{
    if (mark->is.provisional && mark->agent->sync.unconfirmed)
        mark->unsent = !mark->gone;
    else if (!mark->gone &&
             take_late_write(mark->agent, mark->is.service_id, false, SPAN_NONE, false))
        mark->unsent = true;
    else
        agent_registration_free(mark);
}

/* Adds the hash of a maintenance check to `seen_marks`, evicting the oldest if the array is full.
 * Returns true if the hash was already there. */
static bool remember_mark(struct agent_sync *s, uint64_t hash)
{
    for (size_t i = 0; i < s->n_seen_marks; i++)
        if (s->seen_marks[i] == hash)
            return true;
    if (s->n_seen_marks == AGENT_SEEN_MARKS_MAX)
        memmove(s->seen_marks, s->seen_marks + 1, --s->n_seen_marks * sizeof(*s->seen_marks));
    s->seen_marks[s->n_seen_marks++] = hash;
    return false;
}

/* A restore from a backup can bring back a maintenance mode that has since been ended or changed.
 * Returns true if `check`, a maintenance check in the catalog, came back that way. The agent then
 * turns maintenance off again, or resends the newer reason for it.
 *
 * Each call also records a hash of `check`, so that the check can be recognized after a later
 * restore. */
static bool replace_restored_mark(struct agent *a, const struct jdoc *check, struct span token)
{
    struct span id = jdoc_get_text(check, "CheckID"), reason = jdoc_get_text(check, "Notes");
    uint64_t revision = (uint64_t)jdoc_get_uint(check, "ModifyIndex", 0);
    if (!remember_mark(&a->sync, hash_bytes(reason, hash_bytes(id, revision))) || !a->sync.restored)
        return false;
    struct agent_registration *mark =
        agent_registration_get_even_if_removed(a, CONSUL_IS_MAINTENANCE, id);
    if (!mark) {
        struct consul_definition d;
        consul_build_maintenance_definition(jdoc_get_text(check, "ServiceID"), reason, token,
                                            &a->sync.arena, &d);
        mark = agent_registration_put(a, &d, false);
        agent_registration_remove(mark);
        AGENT_LOG("ending \"%.*s\" again: a restore has brought it back", SPAN_ARG(id));
    }
    mark->unlisted = false;
    return mark->gone || (mark->unsent && !span_equal(mark->is.check.notes, reason));
}

/* Turns maintenance mode off again if a client has turned it off but the catalog still shows it as
 * on. Returns true if it queued a "disable" request. This happens in two cases:
 * - An "enable" request timed out, and the cluster applied it after the client's "disable".
 * - The client's "disable" was accepted without a quorum, and the catalog does not show it yet. */
static bool end_late_mark(struct agent *a, const struct jdoc *check, struct span token,
                          bool renamed)
{
    struct span service_id = jdoc_get_text(check, "ServiceID");
    struct span reason = jdoc_get_text(check, "Notes");
    struct agent_registration *mark = agent_registration_get_even_if_removed(
        a, CONSUL_IS_MAINTENANCE, jdoc_get_text(check, "CheckID"));
    if (!mark && take_late_write(a, service_id, true, reason, renamed)) {
        struct consul_definition d;
        consul_build_maintenance_definition(service_id, reason, token, &a->sync.arena, &d);
        mark = agent_registration_put(a, &d, false);
        agent_registration_remove(mark);
    }
    if (!mark || !mark->gone || (mark->complained && !mark->transient && !mark->is.provisional) ||
        hash_reason(mark->is.check.notes) != hash_reason(reason))
        return false;
    mark->unsent = true;
    mark->unlisted = false;
    return true;
}

static void copy_mark(struct agent *a, const struct jdoc *check)
{
    struct span service_id = jdoc_get_text(check, "ServiceID");
    struct span reason = jdoc_get_text(check, "Notes");
    const struct agent_registration *service =
        agent_registration_get(a, CONSUL_IS_SERVICE, service_id);
    struct agent_registration *mark = maintenance_find_registration(a, service_id);
    struct consul_definition d;
    if (!mark && ((service_id.len && !service) || a->entries.n >= CONSUL_DEFINITIONS_MAX))
        return;
    struct span token = mark ? mark->is.token : service ? service->is.token : SPAN_NONE;
    bool renamed =
        service && !span_equal(jdoc_get_text(check, "ServiceName"), service->is.service.name);
    if (replace_restored_mark(a, check, token) || end_late_mark(a, check, token, renamed))
        return;
    bool provisional = mark && mark->is.provisional && a->sync.unconfirmed;
    if (!mark || !span_equal(mark->is.check.notes, reason)) {
        consul_build_maintenance_definition(service_id, reason, token, &a->sync.arena, &d);
        mark = agent_registration_put(a, &d, false);
    }
    mark->unlisted = false;
    mark->unsent = false;
    mark->is.provisional = provisional;
}

static bool is_mark(const struct jdoc *check)
{
    return span_is(jdoc_get_text(check, "Type"), "maintenance");
}

static struct agent_history parse_history(struct span text)
{
    struct agent_history h = { 0 };
    size_t len = number_digits(text, &h.cluster_id);
    if (len < text.len)
        len += 1 + number_digits(span_from(text, len + 1), &h.revision);
    if (len < text.len && text.data[len] == '/')
        (void)number_digits(span_from(text, len + 1), &h.applied_revision);
    return h;
}

struct agent_history agent_parse_history_header(const struct http1_response *response)
{
    return parse_history(http1_response_header(response, CONSUL_HISTORY_HEADER));
}

bool agent_detect_restore(const struct agent *a, const struct http1_response *response)
{
    struct agent_history was = a->sync.history;
    struct agent_history now = agent_parse_history_header(response);
    return was.cluster_id && now.cluster_id &&
           (now.cluster_id != was.cluster_id || (now.revision && now.revision < was.revision));
}

static const char *history_path(struct agent *a)
{
    return arena_format(&a->sync.arena, "%s.cluster", a->saved_path);
}

/* Loads the file that save_history wrote. Its format is "CLUSTER_ID/REVISION HASH HASH ...", with
 * one hash for each maintenance that the agent has seen. */
static void load_history(struct agent *a)
{
    struct span saved;
    uint64_t hash;
    if (!a->saved_path || !agent_read_file(history_path(a), &a->sync.arena, &saved))
        return;
    a->sync.history = parse_history(saved);
    for (size_t i = 0; i < saved.len; i++)
        if (saved.data[i] == ' ' && number_digits(span_from(saved, i + 1), &hash))
            (void)remember_mark(&a->sync, hash);
}

/* Records the cluster ID and revision from the response `r`. Returns true if the cluster was
 * restored from a backup, as shown by a new ID or a lower revision than before. After the agent
 * restarts, the previous values come from disk. */
static bool advance_history(struct agent *a, const struct http1_response *r)
{
    struct agent_history now = agent_parse_history_header(r);
    if (!a->sync.history.cluster_id)
        load_history(a);
    bool restored = agent_detect_restore(a, r);
    /* Clear `unconfirmed` if the responding member has a quorum. A member reports a revision only
     * after it has obtained a read index, so a nonzero revision proves a quorum. */
    if (now.revision)
        a->sync.unconfirmed = false;
    if (restored || now.revision || !a->sync.history.cluster_id)
        a->sync.history = now;
    return restored;
}

/* True if the agent's maintenance state may still differ from the cluster's. There are two cases:
 * - The agent has a maintenance change that it has not sent yet.
 * - The cluster was restored from a backup, and the agent has not yet read all of its services from
 *   the catalog again. */
static bool has_pending_marks(const struct agent *a)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        if (e->is.kind == CONSUL_IS_MAINTENANCE ? e->unsent : e->list_due && a->sync.restored)
            return true;
    }
    return false;
}

/* Saves the cluster's ID and revision to disk, so that a restarted agent can detect that the
 * cluster was restored from a backup. The saved revision must include all of the agent's
 * maintenance changes, so nothing is saved while any of them is pending. */
static void save_history(struct agent *a)
{
    if (!a->saved_path || !(a->sync.n_seen_marks || maintenance_is_on_anywhere(a)) ||
        has_pending_marks(a))
        return;
    struct buf text;
    buf_open(&text, &cli_heap);
    buf_format(&text, "%llu/%llu", (unsigned long long)a->sync.history.cluster_id,
               (unsigned long long)a->sync.history.revision);
    for (size_t i = 0; i < a->sync.n_seen_marks; i++)
        buf_format(&text, " %llu", (unsigned long long)a->sync.seen_marks[i]);
    const char *path = history_path(a);
    if (!cli_replace_file(path, arena_take(&a->sync.arena, &text)))
        AGENT_LOG("cannot write %s: %s", path, strerror(errno));
}

/* If the catalog no longer lists a maintenance mode, that mode has ended. This function frees the
 * agent's entry for it, if the entry is one of these:
 * - the node's own maintenance, which the agent has already sent;
 * - any maintenance that the agent was about to turn off.
 *
 * An entry is kept if a provisional or delayed write may explain why the catalog lacks it. */
static void free_ended_marks(struct agent *a)
{
    for (size_t i = a->entries.n; i-- > 0;) {
        struct agent_registration *e = a->entries.items[i];
        /* Keep the entry if the service's maintenance mode was last changed without a quorum, even
         * if the catalog's response does not list the entry. Its absence proves nothing: the
         * agent's ACL token may lack permission to read the service. */
        if (e->is.provisional && agent_registration_get(a, CONSUL_IS_SERVICE, e->is.service_id))
            continue;
        if (e->unlisted && (e->gone || (!e->is.service_id.len && !e->unsent)))
            free_or_resend(e);
    }
}

void maintenance_reconcile_with_catalog(struct agent *a,
                                        const struct http1_response *node_health_response,
                                        const struct jdoc *checks)
{
    bool known = false, restored = advance_history(a, node_health_response);
    a->sync.restored = restored || (a->sync.restored && (a->sync.paused || has_pending_marks(a)));
    a->sync.marks_version++;
    for (uint32_t i = 0; i < checks->n; i++)
        known = known || span_is(jdoc_get_text(&checks->items[i], "CheckID"), CONSUL_HOST_CHECK);
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        if (e->is.kind != CONSUL_IS_MAINTENANCE)
            continue;
        e->unsent = e->unsent || !known || restored || (e->is.provisional && !e->gone);
        e->unlisted = true;
    }
    for (uint32_t i = 0; i < checks->n; i++)
        if (is_mark(&checks->items[i]))
            copy_mark(a, &checks->items[i]);
    free_ended_marks(a);
    save_history(a);
}

void maintenance_end_or_resend(struct agent *a, const struct jdoc *catalog_services)
{
    for (size_t i = a->entries.n; i-- > 0;) {
        struct agent_registration *e = a->entries.items[i];
        const struct agent_registration *service =
            e->unlisted && !e->unsent
                ? agent_registration_get(a, CONSUL_IS_SERVICE, e->is.service_id)
                : NULL;
        if (!service || service->list_due)
            continue;
        if (!catalog_services || jdoc_member(catalog_services, service->is.id))
            free_or_resend(e);
        else
            e->unsent = true;
    }
    (void)agent_save_registrations(a);
}

void maintenance_reconcile_service(struct agent *a, struct span service_id,
                                   const struct jdoc *checks)
{
    struct span id = ARENA_JOIN(&a->sync.arena, SPAN("_service_maintenance:"), service_id);
    struct agent_registration *mark =
        agent_registration_get_even_if_removed(a, CONSUL_IS_MAINTENANCE, id);
    const struct jdoc *listed = jdoc_member(checks, id);
    if (listed && is_mark(listed))
        copy_mark(a, listed);
    else if (mark && !mark->unsent)
        free_or_resend(mark);
    if (listed || mark)
        (void)agent_save_registrations(a);
}
