/* The rules of `confman doctor` about regions. */
#include "base/format.h"
#include "node/doctor/rules.h"

enum { REGION_LAG_MS_MAX = 10000 };

static bool region_is_away(const struct doctor_cluster *c, struct span name)
{
    for (size_t i = 0; i < c->n_region_alarms; i++)
        if (span_is(c->region_alarms[i].kind, "away") &&
            span_equal(c->region_alarms[i].region, name))
            return true;
    return false;
}

static bool blocks_writes(const struct doctor_cluster *c, struct span alarm)
{
    return span_is(alarm, "fenced") || span_is(alarm, "standby") || span_is(alarm, "clock_skew") ||
           span_is(alarm, "removed") || span_is(alarm, "home_away") ||
           (c->standby && span_is(alarm, "duplicate"));
}

static void check_regions(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    const struct doctor_member *leader = doctor_find_member(c, c->leader);
    for (size_t i = 0; i < c->n_region_alarms; i++) {
        const struct peer_region_alarm *a = &c->region_alarms[i];
        /* Report a recovering region as a warning instead of an error, because recovery finishes by
         * itself. The alarm has no field for the region's state, so recovery is recognized from the
         * alarm's text. */
        bool recovers =
            span_is(a->kind, "health") &&
            span_starts(a->text, ARENA_JOIN(r->arena, a->region, SPAN(" is recovering:")));
        struct doctor_finding *f =
            a->region.len
                ? doctor_add(r, DOCTOR_REGIONS, recovers ? DOCTOR_WARNING : DOCTOR_ERROR, NULL,
                             "Region %.*s needs attention", SPAN_ARG(a->region))
                : doctor_add(r, DOCTOR_REGIONS, DOCTOR_ERROR, NULL, "This region needs attention");
        f->action = arena_text(r->arena, a->text);
        f->since_ms = a->since_ms;
        f->subject = ARENA_JOIN(r->arena, a->kind, SPAN(" "), a->region);
        /* A region that is cut off also misses the home, but its own alarm gives the cause. */
        if (blocks_writes(c, a->kind) &&
            (!r->unwritable || (r->local_keys_writable && !span_is(a->kind, "home_away")))) {
            /* This alarm blocks writes to the keys that regions share. The alarm's text starts with
             * the cause, so use that text as the reason why writes fail. */
            r->unwritable = f->action;
            r->local_keys_writable = true;
        }
    }
    for (size_t i = 0; i < c->n_regions; i++) {
        const struct doctor_region *o = &c->regions[i];
        if (c->region_removed || region_is_away(c, o->name))
            continue;
        if (o->lag_ms > REGION_LAG_MS_MAX)
            doctor_about(o->name,
                         doctor_add(r, DOCTOR_REGIONS, DOCTOR_WARNING, NULL,
                                    "This region is %s behind region %.*s",
                                    doctor_format_duration(r, o->lag_ms), SPAN_ARG(o->name)))
                ->action = "Check the link between them: confman region status";
        if (o->overdue)
            doctor_about(o->name,
                         doctor_add(r, DOCTOR_REGIONS, DOCTOR_WARNING, NULL,
                                    "Region %.*s is more than 10 seconds behind this region",
                                    SPAN_ARG(o->name)))
                ->action = "It may serve old data. Check the link with confman region status "
                           "(column UNCONFIRMED), and run confman doctor in that region.";
    }
    if (c->n_regions && !(leader && leader->reported))
        doctor_add_gap(r, 1u << DOCTOR_REGIONS, NULL,
                       "only the leader knows all alarms, and it has not reported");
}

static void check_failover(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->stopped_home.len && !r->unwritable) {
        struct doctor_finding *f =
            doctor_add(r, DOCTOR_REGIONS, DOCTOR_ERROR, NULL,
                       "The home region %.*s accepts no writes", SPAN_ARG(c->stopped_home));
        f->action = "It is drained, or cut off from most regions. See confman region status. To "
                    "move its prefixes to the region TO: confman region failover TO";
        r->unwritable = f->title;
        r->local_keys_writable = true;
    }
    if (c->bare_majority)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_ADVICE, NULL, "Writes stop if one more region is lost")
            ->action = "A home region needs a majority of regions. If a region will not be back "
                       "soon, shut it down and run: confman region remove NAME --force";
    if (c->could_fence)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_ADVICE, NULL,
                   "A home region that is cut off keeps writing")
            ->action = "After a failover, its writes become conflicts. To stop them, upgrade all "
                       "regions and run: confman region failover-mode manual";
    if (c->failover_by_option)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_ADVICE, NULL,
                   "Only regions with --region-failover-seconds take over automatically")
            ->action =
            "Once such a region is the home, there may be none to replace it. To let any "
            "region take over, upgrade all regions and run: confman region failover-mode automatic";
    if (c->failover_inactive)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_WARNING, NULL, "Automatic failover cannot work")
            ->action =
            "It needs three regions that are not shards. Add a region, bring a removed one back "
            "with confman region recover, or run: confman region failover-mode manual";
}

static void check_shared_data(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->conflicts)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_WARNING, NULL, "%lld conflict%s between regions",
                   (long long)c->conflicts, c->conflicts == 1 ? "" : "s")
            ->action =
            "These writes were acknowledged, but may not be in effect. After a failover, run "
            "confman region recover. Restore or discard the rest: confman region conflicts";
    for (size_t i = 0; i < c->n_sole_prefixes; i++) {
        const struct doctor_sole_prefix *p = &c->sole_prefixes[i];
        doctor_about(p->prefix,
                     doctor_add(r, DOCTOR_REGIONS, p->removed.len ? DOCTOR_WARNING : DOCTOR_ADVICE,
                                NULL, "Only region %.*s holds %.*s", SPAN_ARG(p->holder),
                                SPAN_ARG(p->prefix)))
            ->action = p->removed.len
                           ? arena_format(r->arena,
                                          "%.*s had a copy, but was removed. Bring it back with "
                                          "confman region recover, "
                                          "or change the list with confman region share --force.",
                                          SPAN_ARG(p->removed))
                           : "If that region is lost, the writes since its last backup are lost "
                             "without an alarm. "
                             "Back it up often, or add a region with confman region share.";
    }
}

static void check_environments(struct doctor_report *r)
{
    const struct doctor_cluster *c = r->cluster;
    if (c->broken_ancestry.len)
        doctor_add(r, DOCTOR_REGIONS, DOCTOR_WARNING, NULL,
                   "The ancestors of environment %.*s form a cycle or are too many",
                   SPAN_ARG(c->broken_ancestry))
            ->action = "Two home regions may have set parents at the same time. See confman "
                       "environment list, and correct one with confman environment set";
}

void doctor_check_regions(struct doctor_report *r)
{
    check_regions(r);
    check_failover(r);
    check_shared_data(r);
    check_environments(r);
}
