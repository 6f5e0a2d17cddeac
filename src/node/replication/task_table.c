/* The steps of an operator task that changes the region table. */
#include "node/replication/task.h"
#include "base/format.h"
#include "io/tcp/tcp.h"

/* True while some key prefix whose home region was removed has no new home that accepts writes. */
static bool awaits_new_home(const struct replication *r)
{
    const struct region_table *table = region_active_table(r);
    for (size_t i = 0; table && i < table->n_rules; i++) {
        struct region_key_placement place =
            region_get_key_placement(r->n->machine.regions, table->rules[i].prefix);
        if (place.may == REGION_MOVING ||
            (place.may == REGION_ELSEWHERE && region_find_index_by_name(table, place.home) < 0))
            return true;
    }
    return region_home_lease_state(r->n) == REGION_LEASE_AWAITED;
}

/* Waits until all regions have the table change, so that the operator's next command sees it in any
 * region. */
void region_task_await_all(struct replication *r, struct region_admin_task_run *t)
{
    bool removes = t->task.change.kind == REGION_CHANGE_REMOVE;
    bool settled = r->state != REGION_REPORTED_JOINING && !(removes && awaits_new_home(r));
    for (size_t i = 0; region_active_table(r) && i < region_active_table(r)->n_regions; i++) {
        const struct remote_region *x =
            remote_region_find(r, region_active_table(r)->regions[i].name);
        if (region_has_route(r, x) &&
            (x->epoch < region_current_table_epoch(r) || x->state == REGION_REPORTED_JOINING)) {
            EXPLAIN(t, "%s is still catching up", x->channel.name);
            settled = false;
        }
    }
    if (settled || region_now_ms(r) - t->step_ms > ADOPTION_WAIT_MS)
        region_task_finish(t, ERR_OK);
}

static enum err propose_change(struct replication *r, const struct region_change *c,
                               struct waiter *t)
{
    buf_reset(&r->scratch);
    region_change_encode(c, &r->scratch);
    struct region_command command = { .kind = REGION_DO_CHANGE, .bytes = buf_all(&r->scratch) };
    return region_propose_with_fingerprint(
        r, command, region_active_table(r) ? region_federation_id(r) : c->id, t);
}

/* True if every other region is reachable, and its connection shows that it has reached cluster
 * version 12. */
static bool others_can_upgrade(const struct replication *r, const struct region_table *table)
{
    for (size_t i = 0; i < table->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, table->regions[i].name);
        if (!span_equal(table->regions[i].name, region_own_name(r)) &&
            !(remote_region_is_alive(r, x) && x->channel.up &&
              x->channel.version >= REGION_PROTOCOL_VERSION_UPGRADED))
            return false;
    }
    return true;
}

void region_propose_table_upgrade(struct replication *r)
{
    const struct regions *regions = r->n->machine.regions;
    const struct region_table *next = regions_proposed_table(regions);
    if (regions_all_confirmed_version(regions) || !regions_self_is_coordinator(regions, 1))
        return;
    bool ready = others_can_upgrade(r, region_active_table(r));
    if (ready && !next)
        propose_change(r, &(struct region_change){ .kind = REGION_CHANGE_UPGRADE }, NULL);
    /* An upgrade of the region table is pending, but some region is no longer ready for it.
     * Withdraw the upgrade, because it blocks all other changes of the table. */
    else if (!ready && next && next->upgraded)
        propose_change(r, &(struct region_change){ .kind = REGION_CHANGE_WITHDRAW }, NULL);
}

static bool has_urls(const struct region_info *info, const struct region_change *c)
{
    bool same = info->n_urls == c->n_urls;
    for (size_t i = 0; same && i < c->n_urls; i++)
        same = span_equal(info->urls[i], c->urls[i]);
    return same;
}

static bool has_regions(const struct region_table *table, uint32_t group,
                        const struct region_change *c)
{
    uint32_t named = 0;
    for (size_t i = 0; i < c->n_names; i++)
        if (region_find_index_by_name(table, c->names[i]) >= 0)
            named |= UINT32_C(1) << region_find_index_by_name(table, c->names[i]);
    return c->n_names ? region_group_find(table, group)->regions == named : !c->force || group == 1;
}

static bool in_force(const struct replication *r, const struct region_change *c)
{
    const struct region_table *table = region_active_table(r);
    const struct region_prefix_rule *rule = region_get_prefix_rule(table, c->prefix);
    int place = region_find_index_by_name(table, c->name);
    switch (c->kind) {
    case REGION_CHANGE_ADD:
    case REGION_CHANGE_URLS:
        return place >= 0 && has_urls(&table->regions[place], c);
    case REGION_CHANGE_REMOVE:
        return place < 0;
    case REGION_CHANGE_RULE:
        return rule && rule->kind == c->rule_kind && rule->type == c->rule_type &&
               has_regions(table, rule->group, c);
    case REGION_CHANGE_UNSHARE:
        return !rule;
    case REGION_CHANGE_ACCEPT:
        return table->accepted_ms >= (int64_t)c->id;
    case REGION_CHANGE_REJOIN:
        return !regions_local_region_removal_reason(r->n->machine.regions);
    default:
        return true;
    }
}

static void change_withdrawn(struct replication *r, struct region_admin_task_run *t)
{
    (void)r;
    region_task_finish(t, ERR_REGION_FOREIGN);
}

static void change_too_old(struct replication *r, struct region_admin_task_run *t)
{
    (void)r;
    EXPLAIN(
        t,
        "%.*s was not added: its release is too old for these regions. Upgrade all its members, "
        "then add it again",
        SPAN_ARG(t->task.change.name));
    region_task_finish(t, ERR_LEVEL);
}

/* Reports which region has yet to confirm the table change. Withdraws the change if it adds a
 * region that can never confirm, because that region belongs to another federation, has a different
 * name, or runs too old a release. */
void region_task_explain_acks(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_table *next = regions_proposed_table(r->n->machine.regions);
    uint32_t awaited = regions_missing_table_acks(r->n->machine.regions);
    for (size_t i = 0; next && i < next->n_regions; i++) {
        const struct remote_region *x =
            awaited >> i & 1 ? remote_region_find(r, next->regions[i].name) : NULL;
        if (!x)
            continue;
        EXPLAIN(t, "the change waits for %s%s%s", x->channel.name, x->error[0] ? ": " : "",
                x->error);
        if (span_equal(x->name, t->task.change.name) && !x->listed_ms &&
            (x->refusal == REGION_REFUSED_FEDERATION || x->refusal == REGION_REFUSED_REGION ||
             x->refusal == REGION_REFUSED_VERSION)) {
            struct region_change withdraw = { .kind = REGION_CHANGE_WITHDRAW };
            t->proposed = propose_change(r, &withdraw, &t->proposer.waiter);
            region_task_schedule_next_step(
                r, t, x->refusal == REGION_REFUSED_VERSION ? change_too_old : change_withdrawn);
        }
    }
}

/* Returns an unreachable region that has to confirm the task's change, or NULL. */
static const struct remote_region *find_absent_confirmer(const struct replication *r,
                                                         const struct region_admin_task_run *t,
                                                         uint32_t awaited,
                                                         const struct region_table *table)
{
    for (size_t i = 0; table && i < table->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, table->regions[i].name);
        bool in_contact = t->step == region_admin_task_begin_table_change
                              ? region_is_reachable_for_table_change(r, x, &t->task.change)
                              : region_has_route(r, x);
        if (x && awaited >> i & 1 && !in_contact && !span_equal(x->name, t->task.change.name))
            return x;
    }
    return NULL;
}

/* Ends the task early if its proposed change is waiting for an unreachable region. */
static void report_stuck_proposal(struct replication *r, struct region_admin_task_run *t)
{
    const struct regions *regions = r->n->machine.regions;
    const struct remote_region *x = find_absent_confirmer(r, t, regions_missing_table_acks(regions),
                                                          regions_proposed_table(regions));
    if (!x || region_now_ms(r) - t->step_ms < RETRY_MS)
        return;
    const char *name = x->channel.name;
    bool expels = t->task.change.kind == REGION_CHANGE_REMOVE && t->task.change.force;
    EXPLAIN(
        t, "the change waits for %s, which is away. It completes when %s is back%s%s", name, name,
        expels ? arena_format(&t->arena, ", or after: confman region remove %s --force", name) : "",
        t->task.change.kind == REGION_CHANGE_WITHDRAW
            ? ""
            : ". To take it back, run: confman region withdraw");
    region_task_finish(t, ERR_REGION_WAITING);
}

static bool is_target(const struct replication *r, const struct region_change *c)
{
    return c->prefix.len && span_equal(region_active_table(r)->target.prefix, c->prefix);
}

/* After a prefix rule has changed, waits until the regions that share the prefix have exchanged all
 * writes made under the old rule. */
static void change_switch(struct replication *r, struct region_admin_task_run *t)
{
    const struct remote_region *x = find_absent_confirmer(r, t, UINT32_MAX, region_active_table(r));
    if (is_target(r, &t->task.change)) {
        EXPLAIN(t, "the prefix cannot be written until all its regions have the same keys%s%s",
                x ? ", and the change waits for " : "", x ? x->channel.name : "");
        if (x && region_now_ms(r) - t->step_ms > RETRY_MS)
            region_task_finish(t, ERR_REGION_WAITING);
    } else if (in_force(r, &t->task.change)) {
        region_task_schedule_next_step(r, t, region_task_await_all);
    } else {
        EXPLAIN(t, "the change was withdrawn");
        region_task_finish(t, ERR_REGION_NOTHING);
    }
}

/* Handles a table change that `region` refused because it has not finished copying a prefix. A
 * small prefix is copied within moments, so the change is retried for RETRY_MS before the task
 * fails. */
static void await_copy(struct replication *r, struct region_admin_task_run *t, struct span region)
{
    EXPLAIN(t, "nothing was changed: %.*s has not finished copying a prefix; try again",
            SPAN_ARG(region));
    t->not_before_ms = region_now_ms(r) + 2 * TICK_MS;
    if (region_now_ms(r) - t->begun_ms < RETRY_MS)
        region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
    else
        region_task_finish(t, ERR_REGION_JOINING);
}

static void change_confirm(struct replication *r, struct region_admin_task_run *t)
{
    const struct regions *table = r->n->machine.regions;
    struct span by = SPAN_NONE;
    enum err refused = regions_table_rejection(table, &by);
    if (is_target(r, &t->task.change)) {
        region_task_schedule_next_step(r, t, change_switch);
    } else if (region_current_table_epoch(r) > t->epoch && in_force(r, &t->task.change)) {
        bool founded = t->task.change.kind == REGION_CHANGE_FOUND;
        region_task_schedule_next_step(
            r, t, founded ? region_task_store_default_failover : region_task_await_all);
    } else if (regions_proposed_table(table) || t->task.change.kind == REGION_CHANGE_REJOIN) {
        region_task_explain_acks(r, t);
        if (t->step == change_confirm)
            report_stuck_proposal(r, t);
    } else if (refused == ERR_REGION_JOINING) {
        await_copy(r, t, by);
    } else if (refused != ERR_OK) {
        EXPLAIN(t, "%.*s has refused: %s", SPAN_ARG(by), err_native_text(refused));
        region_task_finish(t, refused);
    } else if (region_current_table_epoch(r) >
               t->epoch) { /* another region changed the table first */
        region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
    } else {
        EXPLAIN(t, "the change was withdrawn");
        region_task_finish(t, ERR_REGION_NOTHING);
    }
}

bool region_is_home_of_any_prefix(const struct replication *r)
{
    const struct region_table *table = region_active_table(r);
    for (size_t i = 0; i < table->n_rules; i++)
        if (table->rules[i].kind == REGION_HOME &&
            span_equal(region_get_prefix_home(r, &table->rules[i]), region_own_name(r)))
            return true;
    return false;
}

/* Tells the operator if the region was already removed. A removal can complete after the command
 * has timed out, so operators may repeat it. */
static void explain_repeated_removal(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_table *table = region_active_table(r);
    for (const struct region_retired_writer *e = table->ended; e < table->ended + table->n_ended;
         e++)
        if (span_equal(e->name, t->task.change.name))
            EXPLAIN(t, "%.*s was removed earlier. Nothing was changed, because this is so already",
                    SPAN_ARG(e->name));
}

void region_task_on_table_result(struct replication *r, struct region_admin_task_run *t)
{
    enum err e = t->proposed;
    bool early = region_now_ms(r) - t->begun_ms < RETRY_MS;
    t->proposed = ERR_OK;
    if (e == ERR_OK && (t->task.change.kind != REGION_CHANGE_WITHDRAW ||
                        regions_missing_table_acks(r->n->machine.regions))) {
        region_task_schedule_next_step(r, t, change_confirm);
    } else if (e == ERR_REGION_JOINING) {
        await_copy(r, t, region_own_name(r));
    } else if (e == ERR_REGION_SELF && region_is_home_of_any_prefix(r) && !t->task.change.force) {
        region_task_finish(t, ERR_REGION_HOME);
    } else if (e == ERR_REGION_SELF &&
               regions_local_drain_mode(r->n->machine.regions) != REGION_DRAIN_ALL) {
        region_task_propose_command(r, t, REGION_DO_DRAIN, true,
                                    region_admin_task_begin_table_change);
    } else if (e == ERR_REGION_SELF || (early && (e == ERR_REGION_PENDING || e == ERR_LEVEL))) {
        EXPLAIN(t, "%s; run the command again", err_native_text(e));
        t->not_before_ms = region_now_ms(r) + 2 * TICK_MS;
        region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
    } else {
        if (e == ERR_REGION_UNKNOWN && t->task.change.kind == REGION_CHANGE_REMOVE)
            explain_repeated_removal(r, t);
        if (e == ERR_REGION_PENDING && t->task.change.kind == REGION_CHANGE_WITHDRAW)
            EXPLAIN(t, "another region has proposed this change; run the command there");
        region_explain_unshareable(r, t->task.change.prefix, e, t->detail);
        region_task_finish(t, e);
    }
}

bool region_task_fail_on_data_loss(struct replication *r, struct region_admin_task_run *t,
                                   struct span region_name)
{
    bool refused =
        !t->task.force && region_holds_only_copy_of_shared_prefix(r, region_name, t->detail);
    if (refused)
        region_task_finish(t, ERR_REGION_LAST_COPY);
    return refused;
}

/* A forced removal replaces any pending change of the region table. If that change was a removal
 * too, this function adds its regions to the forced removal.
 *
 * For example, suppose that regions A and B are both lost. The removal of A stays pending, because
 * B cannot confirm it. A later forced removal of B must then remove both. */
static void keep_pending_removals(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_table *table = region_active_table(r),
                              *next = regions_proposed_table(r->n->machine.regions);
    struct region_change *c = &t->task.change;
    struct span *names = ARENA_ARRAY(&t->arena, struct span, REGIONS_MAX);
    c->names = names;
    c->n_names = 0;
    if (!regions_missing_table_acks(r->n->machine.regions) ||
        span_equal(c->name, region_own_name(r)))
        return;
    for (const struct region_info *x = table->regions; x < table->regions + table->n_regions; x++)
        if (region_find_index_by_name(next, x->name) < 0 && !span_equal(x->name, c->name) &&
            !span_equal(x->name, region_own_name(r)))
            names[c->n_names++] = arena_copy(&t->arena, x->name);
}

/* True if the change to the region table affects the data of other regions. It does if it changes
 * where their keys are replicated, or which region would take over from them as the home region. */
static bool affects_other_regions(const struct replication *r, const struct region_change *c)
{
    if (c->kind == REGION_CHANGE_REMOVE || c->kind == REGION_CHANGE_URLS)
        return !span_equal(c->name, region_own_name(r));
    return c->kind == REGION_CHANGE_ADD || c->kind == REGION_CHANGE_RULE ||
           c->kind == REGION_CHANGE_UNSHARE;
}

/* Ends the task if this region may not make the change. */
static bool refuse_change(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_change *c = &t->task.change;
    const struct region_table *table = region_active_table(r);
    bool removes = c->kind == REGION_CHANGE_REMOVE;
    if (table && affects_other_regions(r, c) && region_auth_is_disabled_only_locally(r->sync, 1)) {
        region_task_finish(t, ERR_REGION_AUTH_OFF);
    } else if (removes && span_equal(c->name, region_own_name(r)) && !replica_is_leader(r->n)) {
        /* Only the leader may propose the removal of its own region. If a follower proposed it, the
         * leader would not know that a removal is in flight, and could wrongly end the drain and
         * resume writes. */
        region_task_finish(t, ERR_LEADER_CHANGED);
    } else if (c->kind == REGION_CHANGE_UNSHARE && !table->upgraded) {
        region_explain_unshareable(r, t->task.change.prefix, ERR_LEVEL, t->detail);
        region_task_finish(t, ERR_LEVEL);
    } else if (region_change_needs_force(r, c, t->detail)) {
        region_task_finish(t, ERR_REGION_INSIDE);
    } else if (region_change_adds_and_removes(r, c, t->detail)) {
        region_task_finish(t, ERR_REGION_LAST_COPY);
    }
    return !t->step || (removes && region_task_fail_on_data_loss(r, t, c->name));
}

/* True if the region table change cannot be proposed yet, because a region that must confirm it is
 * unreachable. If that region is still unreachable after RETRY_MS, fails the task with
 * ERR_REGION_UNREACHABLE. */
static bool awaits_absent_region(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_change *c = &t->task.change;
    const struct remote_region *x = find_absent_confirmer(r, t, UINT32_MAX, region_active_table(r));
    int64_t waited_ms = region_now_ms(r) - t->begun_ms;
    if (!x || (c->force && c->kind == REGION_CHANGE_REMOVE) || c->kind == REGION_CHANGE_WITHDRAW ||
        c->kind == REGION_CHANGE_REJOIN || c->kind == REGION_CHANGE_URLS ||
        regions_local_region_removal_reason(r->n->machine.regions))
        return false;
    region_format_unreachable_error(r, "nothing was changed: every region must confirm this, and ",
                                    x->name, t->detail);
    if (waited_ms >= RETRY_MS || waited_ms >= t->task.timeout_ms)
        region_task_finish(t, ERR_REGION_UNREACHABLE);
    return true;
}

/* Describes for the operator what a cluster loses and gains by being added as a region. */
static void describe_add(struct replication *r, struct region_admin_task_run *t,
                         const struct region_table *next)
{
    struct span name = t->task.change.name;
    buf_reset(&r->scratch);
    buf_format(&r->scratch,
               "Joining replaces these in %.*s: the password and roles of the user root, if these "
               "regions have one, and the keys that encrypt secrets. Its Vault tokens are revoked, "
               "if it has cluster version 13 or later. Its other data stays. It gets "
               "the users and roles of these regions, and a copy of",
               SPAN_ARG(name));
    for (size_t i = 0; i < next->n_rules; i++)
        if (region_is_in_replication_group(next, name, next->rules[i].group))
            buf_format(&r->scratch, " %.*s", SPAN_ARG(next->rules[i].prefix));
    t->result.notice = arena_copy(&t->arena, buf_all(&r->scratch));
}

/* Describes the effect of adding the region. In a dry run, also ends the task and returns true. */
static bool preview_add(struct replication *r, struct region_admin_task_run *t)
{
    struct region_table next;
    enum err e =
        regions_dry_run_add_region(r->n->machine.regions, &t->task.change, &t->arena, &next);
    if (e == ERR_OK)
        describe_add(r, t, &next);
    if (!t->task.dry_run)
        return false;
    if (e == ERR_OK)
        EXPLAIN(t, "Nothing was changed, and the cluster was not contacted. It will refuse to join "
                   "if it has keys below shared prefixes, users other than root or another seal "
                   "key, or if only it has authentication off");
    region_task_finish(t, e);
    return true;
}

void region_admin_task_begin_table_change(struct replication *r, struct region_admin_task_run *t)
{
    struct region_change *c = &t->task.change;
    if (refuse_change(r, t) || awaits_absent_region(r, t) ||
        (c->kind == REGION_CHANGE_ADD && preview_add(r, t)))
        return;
    if (t->task.dry_run) {
        EXPLAIN(t, "Nothing was changed. This would only set the name or the addresses of %.*s",
                SPAN_ARG(c->name));
        region_task_finish(t, region_name_is_valid(c->name) ? ERR_OK : ERR_REGION_NAME);
        return;
    }
    if (c->kind == REGION_CHANGE_REMOVE && c->force)
        keep_pending_removals(r, t);
    t->epoch = region_current_table_epoch(r);
    t->task.change.upgraded = t->task.change.kind == REGION_CHANGE_FOUND;
    t->proposed = propose_change(r, &t->task.change, &t->proposer.waiter);
    region_task_schedule_next_step(r, t, region_task_on_table_result);
}

static void fill_own_urls(struct replication *r, struct region_admin_task_run *t)
{
    const struct cluster *cluster = replica_members(r->n);
    struct span *urls = ARENA_ARRAY(&t->arena, struct span, REGION_URLS_MAX);
    size_t count = 0;
    for (size_t i = 0; i < cluster->n && count < REGION_URLS_MAX; i++) {
        const struct member *m = &cluster->members[i];
        bool self = m->id == r->n->header.member_id;
        urls[count++] =
            arena_copy(&t->arena, self ? span_text(replica_peer_url(r->n)) : m->info.peer_url);
    }
    t->task.change.urls = urls;
    t->task.change.n_urls = count;
}

void region_admin_task_prepare_table_change(struct replication *r, struct region_admin_task_run *t)
{
    struct region_change *c = &t->task.change;
    struct tcp_address a;
    if (c->kind == REGION_CHANGE_FOUND && !region_conn_has_local_peer_listener(r->n)) {
        region_task_finish(t, ERR_REGION_NO_ADDRESS);
        return;
    }
    if (c->kind == REGION_CHANGE_FOUND)
        c->id = loop_random() | 1;
    if (!c->n_urls && (c->kind == REGION_CHANGE_FOUND ||
                       (c->kind == REGION_CHANGE_URLS && span_equal(c->name, region_own_name(r)))))
        fill_own_urls(r, t);
    region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
    for (size_t i = 0; i < c->n_urls; i++)
        if (tcp_parse(arena_text(&t->arena, c->urls[i]), &a, NULL) != ERR_OK || !a.host[0] ||
            strcmp(a.host, "0.0.0.0") == 0 || strcmp(a.host, "::") == 0) {
            EXPLAIN(t, "other regions cannot connect to \"%.*s\": give host:port",
                    SPAN_ARG(c->urls[i]));
            region_task_finish(t, ERR_REGION_URLS);
        }
}
