/* The rule of `confman doctor` about the targets of notifications. */
#include "node/doctor/targets.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/notify/notify.h"

static void report(struct doctor_report *r, const struct notify_status *s)
{
    const struct notify_target *t = &s->target;
    const char *owner = t->project.len
                            ? arena_format(r->arena, "project %.*s", SPAN_ARG(t->project))
                            : "the cluster";
    struct doctor_finding *f = doctor_add(r, DOCTOR_NOTIFICATIONS, DOCTOR_WARNING, NULL,
                                          "Notifications of %s do not reach the target %.*s: %s",
                                          owner, SPAN_ARG(t->name), s->progress.error);
    f->subject = notify_target_key(t->project, t->name, r->arena);
    f->workload = t->project.len > 0;
    f->action =
        arena_format(r->arena, "Repair or remove it. To try it: confman %s notify test %.*s%s%.*s",
                     f->workload ? "project" : "cluster", SPAN_ARG(t->project),
                     f->workload ? " " : "", SPAN_ARG(t->name));
}

void doctor_check_targets(struct node *n, struct doctor_reader reader, struct doctor_report *r)
{
    struct notify_statuses all = notify_list(n->machine.kv, keys_prefix(KEYS_TARGET), r->arena);
    size_t failing = 0;
    for (size_t i = 0; i < all.n && !node_is_copy(n); i++) {
        const struct notify_target *t = &all.items[i].target;
        struct span needed = t->project.len ? project_record_key(t->project, r->arena)
                                            : notify_target_key(t->project, t->name, r->arena);
        if (all.items[i].progress.failing && reader.may_read(reader.context, needed, SPAN_NONE) &&
            failing++ < DOCTOR_TARGETS_NAMED_MAX)
            report(r, &all.items[i]);
    }
    if (failing <= DOCTOR_TARGETS_NAMED_MAX)
        return;
    struct doctor_finding *f = doctor_add(r, DOCTOR_NOTIFICATIONS, DOCTOR_WARNING, NULL,
                                          "Notifications do not reach %zu more targets",
                                          failing - DOCTOR_TARGETS_NAMED_MAX);
    f->action = "Check that the leader can reach them";
    f->workload = f->untold = true;
    r->unnamed |= 1u << DOCTOR_NOTIFICATIONS;
}
