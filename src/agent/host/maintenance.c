/* The cluster owns the maintenance state of the node and its services. The agent's marks are a copy
 * of it, and are sent only if the cluster was restored, or has lost their node or service. */
#include <errno.h>
#include "agent/host/host_int.h"
#include "base/format.h"
#include "base/number.h"
#include "cli/user_file.h"
#include "wire/jdoc/jdoc.h"

struct agent_entry *maintenance_of(const struct agent *a, struct span service_id)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_entry *e = a->entries.items[i];
        if (e->is.kind == CONSUL_IS_MAINTENANCE && entry_belongs_to(e, service_id))
            return e;
    }
    return NULL;
}

bool maintenance_is_in_cluster(const struct agent *a)
{
    for (size_t i = 0; i < a->entries.n; i++)
        if (a->entries.items[i]->is.kind == CONSUL_IS_MAINTENANCE && !a->entries.items[i]->unsent)
            return true;
    return false;
}

static void copy_mark(struct agent *a, const struct jdoc *check)
{
    struct span service_id = jdoc_get_text(check, "ServiceID");
    struct span reason = jdoc_get_text(check, "Notes");
    const struct agent_entry *service = entry_get(a, CONSUL_IS_SERVICE, service_id);
    struct agent_entry *mark = maintenance_of(a, service_id);
    struct consul_definition d;
    if (!mark && ((service_id.len && !service) || a->entries.n >= CONSUL_DEFINITIONS_MAX))
        return;
    if (!mark || !span_equal(mark->is.check.notes, reason)) {
        struct span token = mark ? mark->is.token : service ? service->is.token : SPAN_NONE;
        consul_define_maintenance(service_id, reason, token, &a->sync.arena, &d);
        mark = entry_put(a, &d, false);
    }
    mark->unlisted = false;
    /* Under its new name, the service will be a new instance without the mark. */
    mark->unsent =
        service && !span_equal(jdoc_get_text(check, "ServiceName"), service->is.service.name);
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
        (void)number_digits(span_from(text, len + 1), &h.revision);
    return h;
}

bool maintenance_sees_restore(const struct agent *a, const struct http1_response *r)
{
    struct agent_history was = a->sync.history;
    struct agent_history now = parse_history(http1_response_header(r, CONSUL_HISTORY_HEADER));
    return was.cluster_id && now.cluster_id &&
           (now.cluster_id != was.cluster_id || (now.revision && now.revision < was.revision));
}

static const char *history_path(struct agent *a)
{
    return arena_format(&a->sync.arena, "%s.cluster", a->saved_path);
}

/* Returns true if the cluster was restored, which may have happened while the agent was down. */
static bool advance_history(struct agent *a, const struct http1_response *r)
{
    struct agent_history now = parse_history(http1_response_header(r, CONSUL_HISTORY_HEADER));
    struct span saved;
    if (!a->sync.history.cluster_id && a->saved_path &&
        agent_read_file(history_path(a), &a->sync.arena, &saved))
        a->sync.history = parse_history(saved);
    bool restored = maintenance_sees_restore(a, r);
    if (restored || now.revision || !a->sync.history.cluster_id)
        a->sync.history = now;
    return restored;
}

/* The file names a point at which the cluster had all marks. */
static void save_history(struct agent *a)
{
    if (!a->saved_path || !maintenance_is_in_cluster(a))
        return;
    for (size_t i = 0; i < a->entries.n; i++)
        if (a->entries.items[i]->is.kind == CONSUL_IS_MAINTENANCE && a->entries.items[i]->unsent)
            return;
    struct span text = arena_format_span(&a->sync.arena, "%llu/%llu",
                                         (unsigned long long)a->sync.history.cluster_id,
                                         (unsigned long long)a->sync.history.revision);
    const char *path = history_path(a);
    if (!cli_replace_file(path, text))
        AGENT_LOG("cannot write %s: %s", path, strerror(errno));
}

void maintenance_compare_node(struct agent *a, const struct http1_response *r,
                              const struct jdoc *checks)
{
    bool known = false, restored = advance_history(a, r);
    a->sync.marks_version++;
    for (uint32_t i = 0; i < checks->n; i++)
        known = known || span_is(jdoc_get_text(&checks->items[i], "CheckID"), CONSUL_HOST_CHECK);
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_entry *e = a->entries.items[i];
        if (e->is.kind != CONSUL_IS_MAINTENANCE)
            continue;
        e->unsent = e->unsent || !known || restored;
        e->unlisted = true;
    }
    for (uint32_t i = 0; i < checks->n; i++)
        if (is_mark(&checks->items[i]))
            copy_mark(a, &checks->items[i]);
    struct agent_entry *own = maintenance_of(a, SPAN_NONE);
    if (own && own->unlisted && !own->unsent)
        entry_free(own);
    save_history(a);
}

void maintenance_settle_services(struct agent *a, const struct jdoc *services)
{
    for (size_t i = a->entries.n; i-- > 0;) {
        struct agent_entry *e = a->entries.items[i];
        const struct agent_entry *service =
            e->unlisted && !e->unsent ? entry_get(a, CONSUL_IS_SERVICE, e->is.service_id) : NULL;
        if (!service || service->list_due)
            continue;
        if (!services || jdoc_member(services, service->is.id))
            entry_free(e);
        else
            e->unsent = true;
    }
    (void)entries_save(a);
}

void maintenance_compare_service(struct agent *a, struct span service_id, const struct jdoc *checks)
{
    struct agent_entry *mark = maintenance_of(a, service_id);
    const struct jdoc *listed =
        jdoc_member(checks, ARENA_JOIN(&a->sync.arena, SPAN("_service_maintenance:"), service_id));
    if (listed && is_mark(listed))
        copy_mark(a, listed);
    else if (mark && !mark->unsent)
        entry_free(mark);
    if (listed || mark)
        (void)entries_save(a);
}
