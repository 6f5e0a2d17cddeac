/* Decides who may see an event. */
#include "core/event/event_int.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "core/rollout/client_error.h"

/* Members can list their project's keys, environments, metrics and shares, whose records no role
 * may read. They may also see which of its secrets a draft changes (secret_draft.h). */
static bool is_listed_for_reader(const struct event *e, struct span key,
                                 const struct event_reader *r)
{
    struct event subject;
    if (e->is_of_set)
        return event_subject_of_key(key, &subject) && subject.name_space.len &&
               r->is_member(r->context, subject.name_space);
    return (span_starts(key, keys_prefix(KEYS_ACCOUNT)) ||
            span_starts(key, keys_prefix(KEYS_ENV_OWN)) ||
            span_starts(key, keys_prefix(KEYS_METRIC)) ||
            span_starts(key, keys_prefix(KEYS_SHARE))) &&
           e->project.len && r->is_member(r->context, e->project);
}

static bool may_read_all(const struct event *e, struct event_keys keys,
                         const struct event_reader *r)
{
    for (size_t i = 0; i < keys.n; i++)
        if (!r->may_read(r->context, keys.items[i], SPAN_NONE) &&
            !is_listed_for_reader(e, keys.items[i], r))
            return false;
    return true;
}

bool event_show(struct event *e, const struct event_reader *r, struct arena *arena)
{
    if (r && (e->keys.n ? !may_read_all(e, e->keys, r)
                        : !(e->project.len && r->is_member(r->context, e->project)) &&
                              !r->may_read(r->context, keys_prefix(KEYS_AUDIT), SPAN_NONE)))
        return false;
    if (r && e->reason.len && !may_read_all(e, e->reason_keys, r))
        e->reason = SPAN_NONE;
    if (e->is_of_set)
        e->reason = client_error_redact_unless_authorized(e->reason, r ? r->may_read : NULL,
                                                          r ? r->context : NULL, arena);
    return true;
}

/* ---- notification targets ---- */

static bool allows_nothing(const void *context, struct span key, struct span end)
{
    (void)context, (void)key, (void)end;
    return false;
}

struct viewer {
    struct span project;
    struct auth_permissions permissions;
};

static bool viewer_may_read(const void *context, struct span key, struct span end)
{
    const struct viewer *v = context;
    for (size_t i = 0; i < v->permissions.n; i++) {
        const struct auth_permission *p = &v->permissions.items[i];
        if (p->range_end.len
                ? span_compare(p->key, key) <= 0 && span_compare(key, p->range_end) < 0 &&
                      span_compare(end, p->range_end) <= 0
                : !end.len && span_equal(p->key, key))
            return true;
    }
    return false;
}

static bool viewer_is_member(const void *context, struct span project)
{
    return span_equal(((const struct viewer *)context)->project, project);
}

bool event_show_to_project(struct event *e, const struct kv *kv, struct span project,
                           struct arena *arena)
{
    if (!project.len) {
        e->reason = client_error_redact_unless_authorized(e->reason, allows_nothing, NULL, arena);
        return true;
    }
    if (!span_equal(e->project, project))
        return false;
    if (event_first_of_kind(e->kind) == EVENT_ROTATION_DONE)
        return true;
    struct project_role role = { .project = project, .kind = PROJECT_VIEWER };
    struct viewer v = { project, project_derive(kv, project_role_name(role, arena), arena) };
    return event_show(e, &(struct event_reader){ viewer_may_read, viewer_is_member, &v }, arena);
}
