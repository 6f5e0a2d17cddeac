/* Runs operator tasks. A task is a chain of steps. The current step is called whenever something
 * may have changed, until it selects the next step or ends the task. */
#include "node/replication/replication_int.h"
#include "io/tcp/tcp.h"

enum {
    RETRY_MS = 3000, /* how long a change is retried while another change is pending */
    /* How long a finished change waits for the other regions to adopt it. */
    ADOPTION_WAIT_MS = 3000,
};

typedef void task_step(struct region *r, struct region_task_run *t);

struct region_task_run {
    struct proposer proposer;
    struct arena arena;
    struct region_task task;
    task_step *step;   /* NULL once the task has ended */
    enum err proposed; /* the result of the task's last command */
    int64_t step_ms, not_before_ms, begun_ms;
    uint64_t epoch, origin, repairs, repaired; /* values when the task began */
    uint64_t refused, conflicts, exposed;      /* counters for a drill's report */
    struct span homes;
    struct region_result result;
    char detail[DETAIL_BYTES];
    region_task_callback *done; /* NULL if already called or cancelled */
    void *context;
};

#define EXPLAIN(t, ...) snprintf((t)->detail, sizeof((t)->detail), __VA_ARGS__)

static void end_task(struct region_task_run *t, enum err e)
{
    t->result.err = e;
    t->step = NULL;
}

static void set_step(struct region *r, struct region_task_run *t, task_step *step)
{
    t->step = step;
    t->step_ms = region_now_ms(r);
    region_schedule_work(r, 0);
}

static uint64_t epoch_of(const struct region *r)
{
    return region_active_table(r) ? region_active_table(r)->epoch : 0;
}

static void replied(struct waiter *waiter, const struct reply *reply)
{
    struct region_task_run *t = (struct region_task_run *)waiter;
    t->proposed = reply->err;
    region_schedule_work(t->proposer.room, 0);
}

static void propose(struct region *r, struct region_task_run *t, enum region_command_kind kind,
                    bool flag, task_step *next)
{
    struct region_command c = { .kind = (uint8_t)kind, .flag = flag };
    t->proposed = region_propose_command(r, &c, &t->proposer.waiter);
    set_step(r, t, next);
}

/* True until every prefix whose home region was removed has a new home that accepts writes. */
static bool awaits_new_home(const struct region *r)
{
    const struct region_table *table = region_active_table(r);
    for (size_t i = 0; table && i < table->n_rules; i++) {
        struct region_place place =
            region_get_key_placement(r->n->machine.regions, table->rules[i].prefix);
        if (place.may == REGION_MOVING ||
            (place.may == REGION_ELSEWHERE && region_find(table, place.home) < 0))
            return true;
    }
    return region_home_lease_state(r->n) == REGION_LEASE_AWAITED;
}

/* Waits until all regions have the table change, so that the operator's next command sees it in any
 * region. */
static void await_adoption(struct region *r, struct region_task_run *t)
{
    bool removes = t->task.change.kind == REGION_CHANGE_REMOVE;
    bool settled = r->state != FEED_JOINING && !(removes && awaits_new_home(r));
    for (size_t i = 0; region_active_table(r) && i < region_active_table(r)->n_regions; i++) {
        const struct remote *x = remote_region_find(r, region_active_table(r)->regions[i].name);
        if (region_is_reachable(r, x) && (x->epoch < epoch_of(r) || x->state == FEED_JOINING)) {
            EXPLAIN(t, "%s is still catching up", x->channel.name);
            settled = false;
        }
    }
    if (settled || region_now_ms(r) - t->step_ms > ADOPTION_WAIT_MS)
        end_task(t, ERR_OK);
}

/* ---- table changes ---- */

static task_step change_begin;

static enum err propose_change(struct region *r, const struct region_change *c, struct waiter *t)
{
    buf_reset(&r->scratch);
    region_change_encode(c, &r->scratch);
    struct region_command command = { .kind = REGION_DO_CHANGE, .bytes = buf_all(&r->scratch) };
    return region_propose_with_cluster_id(
        r, command, region_active_table(r) ? region_federation_id(r) : c->id, t);
}

/* True if every other region is reachable, and its connection shows that it has reached cluster
 * version 12. */
static bool others_can_upgrade(const struct region *r, const struct region_table *table)
{
    for (size_t i = 0; i < table->n_regions; i++) {
        const struct remote *x = remote_region_find(r, table->regions[i].name);
        if (!span_equal(table->regions[i].name, region_own_name(r)) &&
            !(remote_region_is_alive(r, x) && x->channel.up &&
              x->channel.version >= FEED_VERSION_UPGRADED))
            return false;
    }
    return true;
}

void region_propose_version_upgrade(struct region *r)
{
    const struct regions *regions = r->n->machine.regions;
    const struct region_table *next = regions_proposed_table(regions);
    if (regions_are_all_upgraded(regions) || r->n->machine.level < MACHINE_LEVEL_REGIONS ||
        !regions_is_first_in_group(regions, 1))
        return;
    bool ready = others_can_upgrade(r, region_active_table(r));
    if (ready && !next)
        propose_change(r, &(struct region_change){ .kind = REGION_CHANGE_UPGRADE }, NULL);
    /* Withdraw the proposed upgrade, because it would block other changes of the region table. */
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
        if (region_find(table, c->names[i]) >= 0)
            named |= UINT32_C(1) << region_find(table, c->names[i]);
    return c->n_names ? region_group_find(table, group)->regions == named : !c->force || group == 1;
}

static bool in_force(const struct region *r, const struct region_change *c)
{
    const struct region_table *table = region_active_table(r);
    const struct region_rule *rule = region_get_prefix_rule(table, c->prefix);
    int place = region_find(table, c->name);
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
        return !regions_removal_reason(r->n->machine.regions);
    default:
        return true;
    }
}

static void change_withdrawn(struct region *r, struct region_task_run *t)
{
    (void)r;
    end_task(t, ERR_REGION_FOREIGN);
}

static void change_too_old(struct region *r, struct region_task_run *t)
{
    (void)r;
    EXPLAIN(t,
            "%.*s was not added: these regions need cluster version %d. Upgrade all its members, "
            "then add it again",
            SPAN_ARG(t->task.change.name), MACHINE_LEVEL_REGIONS);
    end_task(t, ERR_LEVEL);
}

/* Reports which region the change is waiting for. A new region that belongs to another federation,
 * has another name or is too old will never confirm, so that proposal is withdrawn. */
static void explain_awaited_region(struct region *r, struct region_task_run *t)
{
    const struct region_table *next = regions_proposed_table(r->n->machine.regions);
    uint32_t awaited = regions_pending_ack_mask(r->n->machine.regions);
    for (size_t i = 0; next && i < next->n_regions; i++) {
        const struct remote *x =
            awaited >> i & 1 ? remote_region_find(r, next->regions[i].name) : NULL;
        if (!x)
            continue;
        EXPLAIN(t, "the change waits for %s%s%s", x->channel.name, x->error[0] ? ": " : "",
                x->error);
        if (span_equal(x->name, t->task.change.name) && !x->listed_ms &&
            (x->refusal == FEED_REFUSED_FEDERATION || x->refusal == FEED_REFUSED_REGION ||
             x->refusal == FEED_REFUSED_VERSION)) {
            struct region_change withdraw = { .kind = REGION_CHANGE_WITHDRAW };
            t->proposed = propose_change(r, &withdraw, &t->proposer.waiter);
            set_step(r, t, x->refusal == FEED_REFUSED_VERSION ? change_too_old : change_withdrawn);
        }
    }
}

/* Returns an unreachable region that has to confirm the task's change, or NULL. */
static const struct remote *find_absent_confirmer(const struct region *r,
                                                  const struct region_task_run *t, uint32_t awaited,
                                                  const struct region_table *table)
{
    for (size_t i = 0; table && i < table->n_regions; i++) {
        const struct remote *x = remote_region_find(r, table->regions[i].name);
        bool heard = t->step == change_begin ? region_can_join_change(r, x, &t->task.change)
                                             : region_is_reachable(r, x);
        if (x && awaited >> i & 1 && !heard && !span_equal(x->name, t->task.change.name))
            return x;
    }
    return NULL;
}

/* Ends the task early if its proposed change is waiting for an unreachable region. */
static void report_stuck_proposal(struct region *r, struct region_task_run *t)
{
    const struct regions *regions = r->n->machine.regions;
    const struct remote *x = find_absent_confirmer(r, t, regions_pending_ack_mask(regions),
                                                   regions_proposed_table(regions));
    if (!x || region_now_ms(r) - t->step_ms < RETRY_MS)
        return;
    EXPLAIN(t, "the change waits for %s, which is away. It completes when %s is back%s",
            x->channel.name, x->channel.name,
            t->task.change.kind == REGION_CHANGE_WITHDRAW
                ? ""
                : ". To take it back, run: confman region withdraw");
    end_task(t, ERR_REGION_WAITING);
}

static bool is_target(const struct region *r, const struct region_change *c)
{
    return c->prefix.len && span_equal(region_active_table(r)->target.prefix, c->prefix);
}

/* Waits until the regions that share a prefix have received each other's last writes made under the
 * prefix's previous replication rule. */
static void change_switch(struct region *r, struct region_task_run *t)
{
    const struct remote *x = find_absent_confirmer(r, t, UINT32_MAX, region_active_table(r));
    if (is_target(r, &t->task.change)) {
        EXPLAIN(t, "the prefix cannot be written until all its regions have the same keys%s%s",
                x ? ", and the change waits for " : "", x ? x->channel.name : "");
        if (x && region_now_ms(r) - t->step_ms > RETRY_MS)
            end_task(t, ERR_REGION_WAITING);
    } else if (in_force(r, &t->task.change)) {
        set_step(r, t, await_adoption);
    } else {
        EXPLAIN(t, "the change was withdrawn");
        end_task(t, ERR_REGION_NOTHING);
    }
}

static void change_confirm(struct region *r, struct region_task_run *t)
{
    const struct regions *table = r->n->machine.regions;
    struct span by = SPAN_NONE;
    enum err refused = regions_last_proposal_rejection(table, &by);
    if (is_target(r, &t->task.change)) {
        set_step(r, t, change_switch);
    } else if (epoch_of(r) > t->epoch && in_force(r, &t->task.change)) {
        set_step(r, t, await_adoption);
    } else if (regions_proposed_table(table) || t->task.change.kind == REGION_CHANGE_REJOIN) {
        explain_awaited_region(r, t);
        if (t->step == change_confirm)
            report_stuck_proposal(r, t);
    } else if (refused != ERR_OK) {
        EXPLAIN(t, "%.*s has refused: %s", SPAN_ARG(by), err_native_text(refused));
        end_task(t, refused);
    } else if (epoch_of(r) > t->epoch) { /* another region's change came first */
        set_step(r, t, change_begin);
    } else {
        EXPLAIN(t, "the change was withdrawn");
        end_task(t, ERR_REGION_NOTHING);
    }
}

static bool is_a_home(const struct region *r)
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
static void explain_repeated_removal(struct region *r, struct region_task_run *t)
{
    const struct region_table *table = region_active_table(r);
    for (const struct region_ended *e = table->ended; e < table->ended + table->n_ended; e++)
        if (span_equal(e->name, t->task.change.name))
            EXPLAIN(t, "%.*s was removed earlier. Nothing was changed, because this is so already",
                    SPAN_ARG(e->name));
}

static void change_logged(struct region *r, struct region_task_run *t)
{
    enum err e = t->proposed;
    bool early = region_now_ms(r) - t->begun_ms < RETRY_MS;
    t->proposed = ERR_OK;
    if (e == ERR_OK && (t->task.change.kind != REGION_CHANGE_WITHDRAW ||
                        regions_pending_ack_mask(r->n->machine.regions))) {
        set_step(r, t, change_confirm);
    } else if (e == ERR_REGION_SELF && is_a_home(r) && !t->task.change.force) {
        end_task(t, ERR_REGION_HOME);
    } else if (e == ERR_REGION_SELF && !regions_is_drained(r->n->machine.regions)) {
        propose(r, t, REGION_DO_DRAIN, true, change_begin);
    } else if (e == ERR_REGION_SELF || (early && (e == ERR_REGION_PENDING || e == ERR_LEVEL))) {
        EXPLAIN(t, "%s; run the command again", err_native_text(e));
        t->not_before_ms = region_now_ms(r) + 2 * TICK_MS;
        set_step(r, t, change_begin);
    } else {
        if (e == ERR_REGION_UNKNOWN && t->task.change.kind == REGION_CHANGE_REMOVE)
            explain_repeated_removal(r, t);
        if (e == ERR_REGION_PENDING && t->task.change.kind == REGION_CHANGE_WITHDRAW)
            EXPLAIN(t, "another region has proposed this change; run the command there");
        region_explain_share_prefix_error(r, t->task.change.prefix, e, t->detail);
        end_task(t, e);
    }
}

static bool refuse_last_copy(struct region *r, struct region_task_run *t, struct span name)
{
    bool refused = !t->task.force && region_explain_if_last_replica(r, name, t->detail);
    if (refused)
        end_task(t, ERR_REGION_LAST_COPY);
    return refused;
}

/* Copies the removals from this region's pending table proposal into the forced removal that
 * replaces it. This lets several lost regions be removed one after another. */
static void keep_pending_removals(struct region *r, struct region_task_run *t)
{
    const struct region_table *table = region_active_table(r),
                              *next = regions_proposed_table(r->n->machine.regions);
    struct region_change *c = &t->task.change;
    struct span *names = ARENA_ARRAY(&t->arena, struct span, REGIONS_MAX);
    c->names = names;
    c->n_names = 0;
    if (!regions_pending_ack_mask(r->n->machine.regions) || span_equal(c->name, region_own_name(r)))
        return;
    for (const struct region_info *x = table->regions; x < table->regions + table->n_regions; x++)
        if (region_find(next, x->name) < 0 && !span_equal(x->name, c->name) &&
            !span_equal(x->name, region_own_name(r)))
            names[c->n_names++] = arena_copy(&t->arena, x->name);
}

/* True if the change decides which regions receive other regions' keys, or take over their role as
 * home region. */
static bool affects_other_regions(const struct region *r, const struct region_change *c)
{
    if (c->kind == REGION_CHANGE_REMOVE || c->kind == REGION_CHANGE_URLS)
        return !span_equal(c->name, region_own_name(r));
    return c->kind == REGION_CHANGE_ADD || c->kind == REGION_CHANGE_RULE ||
           c->kind == REGION_CHANGE_UNSHARE;
}

/* Ends the task if this region may not make the change. */
static bool refuse_change(struct region *r, struct region_task_run *t)
{
    const struct region_change *c = &t->task.change;
    const struct region_table *table = region_active_table(r);
    bool removes = c->kind == REGION_CHANGE_REMOVE;
    if (table && affects_other_regions(r, c) && region_auth_is_off_unlike_peers(r->sync, 1)) {
        end_task(t, ERR_REGION_AUTH_OFF);
    } else if (c->kind == REGION_CHANGE_UNSHARE && !table->upgraded) {
        region_explain_share_prefix_error(r, t->task.change.prefix, ERR_LEVEL, t->detail);
        end_task(t, ERR_LEVEL);
    } else if (region_explain_if_change_needs_force(r, c, t->detail)) {
        end_task(t, ERR_REGION_INSIDE);
    }
    return !t->step || (removes && refuse_last_copy(r, t, c->name));
}

/* True if the change cannot be proposed, because a region that has to confirm it is unreachable.
 * The task ends unless that region responds within RETRY_MS. */
static bool awaits_absent_region(struct region *r, struct region_task_run *t)
{
    const struct region_change *c = &t->task.change;
    const struct remote *x = find_absent_confirmer(r, t, UINT32_MAX, region_active_table(r));
    int64_t waited_ms = region_now_ms(r) - t->begun_ms;
    if (!x || (c->force && c->kind == REGION_CHANGE_REMOVE) || c->kind == REGION_CHANGE_WITHDRAW ||
        c->kind == REGION_CHANGE_REJOIN || c->kind == REGION_CHANGE_URLS ||
        regions_removal_reason(r->n->machine.regions))
        return false;
    region_explain_unreachable(r, "nothing was changed: every region must confirm this, and ",
                               x->name, t->detail);
    if (waited_ms >= RETRY_MS || waited_ms >= t->task.timeout_ms)
        end_task(t, ERR_REGION_UNREACHABLE);
    return true;
}

/* Describes for the operator what a cluster loses and gains by being added as a region. */
static void describe_add(struct region *r, struct region_task_run *t,
                         const struct region_table *next)
{
    struct span name = t->task.change.name;
    buf_reset(&r->scratch);
    buf_format(&r->scratch,
               "Joining replaces these in %.*s: the password and roles of the user root, if these "
               "regions have one, and the keys that encrypt secrets. Its Vault tokens are revoked, "
               "if it has cluster version 13. Its other data stays. It gets "
               "the users and roles of these regions, and a copy of",
               SPAN_ARG(name));
    for (size_t i = 0; i < next->n_rules; i++)
        if (region_in_group(next, name, next->rules[i].group))
            buf_format(&r->scratch, " %.*s", SPAN_ARG(next->rules[i].prefix));
    t->result.notice = arena_copy(&t->arena, buf_all(&r->scratch));
}

/* Describes the effect of adding the region. In a dry run, also ends the task and returns true. */
static bool preview_add(struct region *r, struct region_task_run *t)
{
    struct region_table next;
    enum err e = regions_dry_run_add(r->n->machine.regions, &t->task.change, &t->arena, &next);
    if (e == ERR_OK)
        describe_add(r, t, &next);
    if (!t->task.dry_run)
        return false;
    if (e == ERR_OK)
        EXPLAIN(t, "Nothing was changed, and the cluster was not contacted. It will refuse to join "
                   "if it has keys below shared prefixes, users other than root or another seal "
                   "key, or if only it has authentication off");
    end_task(t, e);
    return true;
}

static void change_begin(struct region *r, struct region_task_run *t)
{
    struct region_change *c = &t->task.change;
    if (refuse_change(r, t) || awaits_absent_region(r, t) ||
        (c->kind == REGION_CHANGE_ADD && preview_add(r, t)))
        return;
    if (t->task.dry_run) {
        EXPLAIN(t, "Nothing was changed. This would only set the name or the addresses of %.*s",
                SPAN_ARG(c->name));
        end_task(t, region_name_is_valid(c->name) ? ERR_OK : ERR_REGION_NAME);
        return;
    }
    if (c->kind == REGION_CHANGE_REMOVE && c->force)
        keep_pending_removals(r, t);
    t->epoch = epoch_of(r);
    t->task.change.upgraded =
        t->task.change.kind == REGION_CHANGE_FOUND && r->n->machine.level >= MACHINE_LEVEL_REGIONS;
    t->proposed = propose_change(r, &t->task.change, &t->proposer.waiter);
    set_step(r, t, change_logged);
}

static void fill_own_urls(struct region *r, struct region_task_run *t)
{
    const struct cluster *cluster = replica_cluster(r->n);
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

static void change_check(struct region *r, struct region_task_run *t)
{
    struct region_change *c = &t->task.change;
    struct tcp_address a;
    if (c->kind == REGION_CHANGE_FOUND && !region_conn_has_listener(r->n)) {
        end_task(t, ERR_REGION_NO_ADDRESS);
        return;
    }
    if (c->kind == REGION_CHANGE_FOUND)
        c->id = loop_random() | 1;
    if (!c->n_urls && (c->kind == REGION_CHANGE_FOUND ||
                       (c->kind == REGION_CHANGE_URLS && span_equal(c->name, region_own_name(r)))))
        fill_own_urls(r, t);
    set_step(r, t, change_begin);
    for (size_t i = 0; i < c->n_urls; i++)
        if (tcp_parse(arena_text(&t->arena, c->urls[i]), &a, NULL) != ERR_OK || !a.host[0] ||
            strcmp(a.host, "0.0.0.0") == 0 || strcmp(a.host, "::") == 0) {
            EXPLAIN(t, "other regions cannot call \"%.*s\": give host:port", SPAN_ARG(c->urls[i]));
            end_task(t, ERR_REGION_URLS);
        }
}

/* ---- draining, rejoining, clocks ---- */

static void drain_wait(struct region *r, struct region_task_run *t)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        uint64_t missing = remote_region_count_unacked_records(r, r->remotes.items[i]->name);
        if (missing) {
            EXPLAIN(t, "%s has yet to confirm %llu records", r->remotes.items[i]->channel.name,
                    (unsigned long long)missing);
            return;
        }
    }
    if (is_a_home(r))
        EXPLAIN(t, "this region is still a home: move it with confman region home PREFIX REGION");
    end_task(t, ERR_OK);
}

static void drain_begin(struct region *r, struct region_task_run *t)
{
    if (!refuse_last_copy(r, t, region_own_name(r)))
        propose(r, t, REGION_DO_DRAIN, true, drain_wait);
}

static const struct channel *find_split_channel(const struct region *r, struct span region)
{
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct channel *c = r->channels.items[i];
        if (c->word_err == ERR_REGION_SPLIT && (!region.len || span_is(region, c->name)))
            return c;
    }
    return NULL;
}

/* True if this region may have been removed without knowing it: every other region is either
 * unreachable or has a newer region table. */
static bool may_be_removed(const struct region *r)
{
    const struct region_table *table = region_active_table(r);
    for (size_t i = 0; i < table->n_regions; i++) {
        const struct remote *x = remote_region_find(r, table->regions[i].name);
        if (remote_region_is_alive(r, x) && x->epoch <= table->epoch)
            return false;
    }
    return table->n_regions > 1;
}

static void rejoin_propose(struct region *r, struct region_task_run *t)
{
    t->task.change = (struct region_change){ .kind = REGION_CHANGE_REJOIN };
    if (regions_removal_reason(r->n->machine.regions))
        set_step(r, t, change_begin);
    else if (regions_is_drained(r->n->machine.regions))
        propose(r, t, REGION_DO_DRAIN, false, await_adoption);
    else if (may_be_removed(r))
        EXPLAIN(t, "no other region is heard, so this one cannot tell whether it was removed. "
                   "Check the network, then run the command again");
    else
        set_step(r, t, await_adoption);
}

static void rejoin_begin(struct region *r, struct region_task_run *t)
{
    const struct channel *c = find_split_channel(r, t->task.region);
    if (t->task.region.len && !c && !remote_region_find(r, t->task.region)) {
        end_task(t, ERR_REGION_UNKNOWN);
        return;
    }
    if (c && r->sync_proposer.waiter.waiting)
        return; /* that command may drop tombstones */
    if (c && region_sync_would_lose_deletions(r->sync, buf_all(&c->word))) {
        EXPLAIN(t, "this region no longer remembers all that it deleted or revoked since the "
                   "split, so a rejoin would undo that. Keep this side instead, or export its "
                   "data and add it to the other side with empty disks");
        end_task(t, ERR_REGION_SPLIT);
        return;
    }
    if (t->task.region.len)
        region_sync_allow_catch_up_from(r->sync, t->task.region);
    if (c) {
        struct region_command word = { .kind = REGION_DO_GOSSIP,
                                       .flag = true,
                                       .bytes = buf_all(&c->word) };
        t->proposed = region_propose_with_cluster_id(r, word, c->federation, &t->proposer.waiter);
    }
    set_step(r, t, rejoin_propose);
}

static void takeover_wait(struct region *r, struct region_task_run *t)
{
    if (r->term && !regions_writer_id_change_reason(r->n->machine.regions))
        set_step(r, t, rejoin_propose);
    else
        explain_awaited_region(r, t);
}

static task_step begin_task;

/* A cluster on standby (standby.c) must take over as its region before it runs any task. A forced
 * removal of another region triggers the takeover, because the takeover may be waiting for that
 * very region. */
static void begin_on_standby(struct region *r, struct region_task_run *t)
{
    bool rejoins = t->task.kind == REGION_TASK_REJOIN && t->task.force;
    bool removes = t->task.change.kind == REGION_CHANGE_REMOVE && t->task.change.force &&
                   span_equal(t->task.change.name, standby_region_blocking_takeover(r)) &&
                   !remote_region_is_alive(r, remote_region_find(r, t->task.change.name));
    if (!rejoins && standby_get_fault_code(r) == FEED_DUPLICATE) {
        end_task(t, ERR_REGION_STANDBY);
    } else if (rejoins || removes) {
        t->proposed = standby_take_over(r, &t->proposer.waiter);
        set_step(r, t, rejoins ? takeover_wait : begin_task);
    } else {
        EXPLAIN(t, "%s", err_native_text(ERR_REGION_STANDBY));
    }
}

static void accept_begin(struct region *r, struct region_task_run *t)
{
    int64_t held_ms = receivers_max_future_timestamp_ms(r);
    int64_t own_ms = region_hlc_ms(region_last_hlc(r->n->machine.region));
    int64_t ms = held_ms > own_ms ? held_ms : own_ms;
    if (!region_skew_wait_ms(r->n->machine.region, region_hlc(ms), loop_wall_ms(r->n->loop))) {
        EXPLAIN(t, "no record here is ahead of the clock; if an alarm says so, run this in the "
                   "region that it names");
        end_task(t, ERR_REGION_THERE);
        return;
    }
    t->task.change = (struct region_change){ .kind = REGION_CHANGE_ACCEPT,
                                             .id = (uint64_t)ms + REGION_AHEAD_MS };
    set_step(r, t, change_begin);
}

static void restamp_wait(struct region *r, struct region_task_run *t)
{
    const struct regions *table = r->n->machine.regions;
    const struct region_state *s = r->n->machine.region;
    if (regions_local_writer_id(table) == t->origin || regions_writer_id_change_reason(table)) {
        explain_awaited_region(r, t);
    } else if (region_skew_wait_ms(s, region_last_hlc(s),
                                   loop_wall_ms(r->n->loop) + REGION_AHEAD_MS)) {
        EXPLAIN(t, "the writes still have future timestamps, because some region did not report "
                   "what it has applied. Run this again when all regions are up");
        end_task(t, ERR_REGION_PENDING);
    } else {
        set_step(r, t, await_adoption);
    }
}

/* Returns a region whose clock is so far behind ours that it would hold back records stamped with
 * our current time, or NULL. */
static const struct remote *find_slower_clock(const struct region *r)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote *x = r->remotes.items[i];
        if (remote_region_is_alive(r, x) && x->channel.up &&
            clock_skew_to_peer_ms(r, &x->channel) < -REGION_AHEAD_MS)
            return x;
    }
    return NULL;
}

static void restamp_begin(struct region *r, struct region_task_run *t)
{
    /* Wait for a fresh heartbeat from each reachable region, to learn what it has applied. */
    for (size_t i = 0; i < r->remotes.n; i++)
        if (remote_region_is_alive(r, r->remotes.items[i]) &&
            r->remotes.items[i]->heard_ms <= t->step_ms)
            return;
    t->origin = regions_local_writer_id(r->n->machine.regions);
    const struct remote *slower = find_slower_clock(r);
    if (slower)
        EXPLAIN(t, "the clock here is still ahead of the clock in %s: correct the wrong one first",
                slower->channel.name);
    if (slower || clock_skew_blocks_writes(r))
        end_task(t, ERR_REGION_CLOCK_SKEW);
    else if (region_skew_wait_ms(r->n->machine.region, region_sync_max_replicated_hlc(r->sync),
                                 loop_wall_ms(r->n->loop)))
        end_task(t, ERR_REGION_STAMPS_APPLIED);
    else
        propose(r, t, REGION_DO_RESTAMP, false, restamp_wait);
}

/* ---- homes ---- */

static void home_wait(struct region *r, struct region_task_run *t)
{
    const struct region_rule *rule = region_get_prefix_rule(region_active_table(r), t->task.prefix);
    if (!rule) {
        end_task(t, ERR_REGION_RULE);
        return;
    }
    struct region_home home = regions_get_home(r->n->machine.regions, rule);
    if (span_equal(home.region, t->task.region) && !home.handed.len)
        end_task(t, ERR_OK);
    else
        EXPLAIN(t, "%.*s has not taken the home yet", SPAN_ARG(t->task.region));
}

static void home_begin(struct region *r, struct region_task_run *t)
{
    bool here = span_equal(t->task.region, region_own_name(r));
    struct region_move m = { REGION_MOVE_HAND, t->task.prefix, t->task.region };
    const struct remote *x = remote_region_find(r, t->task.region);
    const struct region_rule *rule = region_get_prefix_rule(region_active_table(r), t->task.prefix);
    if (!rule || region_find(region_active_table(r), t->task.region) < 0) {
        end_task(t, x || here ? ERR_REGION_RULE : ERR_REGION_UNKNOWN);
        return;
    }
    if (!region_in_group(region_active_table(r), t->task.region, rule->group)) {
        EXPLAIN(t, "%.*s is not one of the regions that share %.*s", SPAN_ARG(t->task.region),
                SPAN_ARG(rule->prefix));
        end_task(t, ERR_REGION_ABSENT);
        return;
    }
    /* Refuse to move the home to an unreachable or drained region, since no region could write
     * afterwards. */
    bool reached = region_can_join_change(r, x, &(struct region_change){ .prefix = rule->prefix });
    if (!here && (!reached || x->state == FEED_DRAINED)) {
        if (!reached)
            region_explain_unreachable(r, "", t->task.region, t->detail);
        end_task(t, reached ? ERR_REGION_DRAINED : ERR_REGION_UNREACHABLE);
        return;
    }
    if (!here && region_peer_lacks_auth(r, x->name)) {
        end_task(t, ERR_REGION_AUTH_OFF);
        return;
    }
    if (here && t->task.force && home_lease_lacks_quorum(r)) {
        EXPLAIN(t, "nothing was changed: with automatic failover a home needs a majority of "
                   "regions. If the others are lost, remove each with: confman region remove NAME "
                   "--force");
        /* Fail only after RETRY_MS, because the other regions may be reconnecting. */
        if (region_now_ms(r) - t->begun_ms >= RETRY_MS)
            end_task(t, ERR_REGION_FENCED);
        return;
    }
    if (here && t->task.force)
        m = (struct region_move){ .kind = REGION_MOVE_FORCE, .prefix = t->task.prefix };
    t->proposed = region_propose_home_move(r, &m, &t->proposer.waiter);
    set_step(r, t, home_wait);
}

/* ---- repairs ---- */

static const struct remote *find_differing_region(const struct region *r, struct span only)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote *x = r->remotes.items[i];
        if ((!only.len || span_equal(only, x->name)) && remote_region_is_alive(r, x) &&
            region_sync_get_peer_status(r->sync, x->name).differs)
            return x;
    }
    return NULL;
}

static void repair_wait(struct region *r, struct region_task_run *t)
{
    struct region_sync_status s = region_sync_status(r->sync);
    t->result.compared = s.repairs - t->repairs;
    t->result.mended = region_get_stats(r->n->machine.region).repaired - t->repaired;
    const struct remote *x = find_differing_region(r, t->task.region);
    if (x)
        EXPLAIN(t, "%s still has other data; run confman region repair there", x->channel.name);
    else if (s.repairing)
        EXPLAIN(t, "the comparison goes on");
    if (!r->term)
        end_task(t, ERR_LEADER_CHANGED);
    else if (!s.repairing && x)
        end_task(t, ERR_REGION_WAITING);
    else if (!s.repairing) {
        enum err e = region_validate_repair_request(r, t->task.region, &t->result, t->detail);
        if (e != ERR_REGION_WAITING)
            end_task(t, e);
    }
}

static void repair_begin(struct region *r, struct region_task_run *t)
{
    const struct remote *x = remote_region_find(r, t->task.region);
    if (t->task.region.len && !remote_region_is_alive(r, x)) {
        end_task(t, x ? ERR_REGION_UNREACHABLE : ERR_REGION_UNKNOWN);
        return;
    }
    t->repairs = region_sync_status(r->sync).repairs;
    t->repaired = region_get_stats(r->n->machine.region).repaired;
    region_sync_schedule_repair(r->sync, t->task.region);
    r->sync_due = true;
    set_step(r, t, repair_wait);
}

/* ---- drills: cutting this region off on purpose ---- */

static uint64_t count_own_records(const struct region *r)
{
    uint64_t count = 0;
    for (size_t i = 0; i < region_active_table(r)->n_groups; i++)
        count += region_last_applied(r, region_active_table(r)->groups[i].id,
                                     regions_local_writer_id(r->n->machine.regions));
    return count;
}

static void list_homes(const struct region *r, const char *label, bool own, struct buf *out)
{
    enum { SHOWN = 3, PREFIX_SHOWN = 40 };
    const struct region_table *table = region_active_table(r);
    size_t count = 0;
    for (const struct region_rule *x = table->rules; x < table->rules + table->n_rules; x++)
        if (x->kind == REGION_HOME && region_in_group(table, region_own_name(r), x->group) &&
            span_equal(region_get_prefix_home(r, x), region_own_name(r)) == own && count++ < SHOWN)
            buf_format(out, "%s %.*s", count == 1 ? label : "",
                       x->prefix.len < PREFIX_SHOWN ? (int)x->prefix.len : PREFIX_SHOWN,
                       (const char *)x->prefix.data);
    if (count > SHOWN)
        buf_format(out, " and %zu more", count - SHOWN);
}

/* Returns the first region whose data here is more than `ms` stale, or NULL. */
static const struct remote *find_stale_region(const struct region *r, int64_t ms)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote *x = r->remotes.items[i];
        for (size_t k = 0; k < region_active_table(r)->n_groups; k++) {
            uint32_t group = region_active_table(r)->groups[k].id;
            if (region_in_group(region_active_table(r), x->name, group) &&
                region_in_group(region_active_table(r), region_own_name(r), group) &&
                region_staleness_ms(r->n, x->name, group) > ms)
                return x;
        }
    }
    return NULL;
}

static void drill_report(struct region *r, struct region_task_run *t)
{
    const struct remote *x = find_stale_region(r, region_now_ms(r) - t->step_ms);
    if (x) {
        EXPLAIN(t, "the drill is over, but writes of %s are still missing", x->channel.name);
        return;
    }
    char outcome[64] = "was removed by the other regions meanwhile";
    if (!regions_removal_reason(r->n->machine.regions))
        snprintf(outcome, sizeof(outcome), "caught up in %.1f s",
                 (double)(region_now_ms(r) - t->step_ms) / 1000);
    EXPLAIN(t,
            "%.*s was cut off for %lld s and %s. Writes that only it had: %llu; "
            "requests that it refused: %llu; new conflicts: %llu%.*s",
            SPAN_ARG(region_own_name(r)), (long long)t->task.drill_ms / 1000, outcome,
            (unsigned long long)t->exposed,
            (unsigned long long)(region_count_refused_requests(r) + r->refused_by_followers -
                                 t->refused),
            (unsigned long long)(region_get_stats(r->n->machine.region).conflicts - t->conflicts),
            SPAN_ARG(t->homes));
    slog(SLOG_INFO, "the drill is over", "report=%s", slog_quote(t->detail));
    end_task(t, ERR_OK);
}

static void drill_wait(struct region *r, struct region_task_run *t)
{
    if (r->term && region_now_ms(r) < r->drill_until_ms)
        return;
    r->drill_until_ms = r->heartbeat_ms = 0;
    t->exposed = count_own_records(r) - t->exposed;
    if (r->term)
        set_step(r, t, drill_report);
    else
        end_task(t, ERR_LEADER_CHANGED);
}

static void drill_begin(struct region *r, struct region_task_run *t)
{
    if (region_now_ms(r) < r->drill_until_ms || find_stale_region(r, REGION_AWAY_MS)) {
        EXPLAIN(t, "a drill begins only while all regions are heard and no other one runs");
        end_task(t, ERR_REGION_UNREACHABLE);
        return;
    }
    buf_reset(&r->scratch);
    list_homes(r, "; it could not write", false, &r->scratch);
    list_homes(r, "; the other regions could not write", true, &r->scratch);
    t->homes = arena_copy(&t->arena, buf_all(&r->scratch));
    t->exposed = count_own_records(r);
    t->refused = region_count_refused_requests(r) + r->refused_by_followers;
    t->conflicts = region_get_stats(r->n->machine.region).conflicts;
    r->drill_until_ms = region_now_ms(r) + t->task.drill_ms;
    r->heartbeat_ms = 0;
    slog(SLOG_WARN, "a drill cuts this region off", "ms=%lld", (long long)t->task.drill_ms);
    set_step(r, t, drill_wait);
}

/* ---- running tasks ---- */

static void begin_task(struct region *r, struct region_task_run *t)
{
    static task_step *const first[] = {
        [REGION_TASK_CHANGE] = change_check,       [REGION_TASK_DRAIN] = drain_begin,
        [REGION_TASK_HOME] = home_begin,           [REGION_TASK_REPAIR] = repair_begin,
        [REGION_TASK_ACCEPT_CLOCK] = accept_begin, [REGION_TASK_RESTAMP] = restamp_begin,
        [REGION_TASK_REJOIN] = rejoin_begin,       [REGION_TASK_DRILL] = drill_begin,
    };
    bool founds = t->task.kind == REGION_TASK_CHANGE && t->task.change.kind == REGION_CHANGE_FOUND;
    if (founds || (r->term && region_active_table(r)))
        set_step(r, t, first[t->task.kind]);
    else if (!region_active_table(r))
        end_task(t, ERR_REGION_NONE);
    else if (!replica_is_leader(r->n))
        end_task(t, ERR_NO_LEADER);
    else if (standby_mode_is_on(r) && replica_is_established_leader(r->n))
        begin_on_standby(r, t);
}

struct region_task_run *region_admin_task_start(struct node *n, const struct region_task *task,
                                                region_task_callback *done, void *context)
{
    static const struct waiter_ops ops = { .replied = replied };
    struct region *r = n->state.region;
    struct region_task_run *t = mem_alloc(&n->alloc, sizeof(*t));
    *t = (struct region_task_run){ .proposer = { { .ops = &ops }, r },
                                   .task = *task,
                                   .begun_ms = region_now_ms(r),
                                   .done = done,
                                   .context = context };
    arena_open(&t->arena, &n->alloc);
    t->task.prefix = arena_copy(&t->arena, task->prefix);
    t->task.region = arena_copy(&t->arena, task->region);
    t->task.change = (struct region_change){ 0 };
    set_step(r, t, begin_task);
    if (task->kind == REGION_TASK_CHANGE) {
        buf_reset(&r->scratch);
        region_change_encode(&task->change, &r->scratch);
        struct span copy = arena_copy(&t->arena, buf_all(&r->scratch));
        if (region_change_decode(copy, &t->arena, &t->task.change) != ERR_OK)
            end_task(t, ERR_BAD_REQUEST);
    }
    VEC_PUSH(&r->tasks, &n->alloc, t);
    return t;
}

void region_admin_task_cancel(struct node *n, struct region_task_run *t)
{
    t->done = NULL;
    region_schedule_work(n->state.region, 0);
}

static void stop_task(struct region *r, struct region_task_run *t)
{
    (void)r;
    end_task(t, ERR_OK);
}

void region_admin_task_stop(struct node *n, struct region_task_run *t)
{
    if (t->step)
        set_step(n->state.region, t, stop_task);
}

static void advance(struct region *r, struct region_task_run *t)
{
    task_step *step = t->step;
    bool late = region_now_ms(r) - t->begun_ms >= t->task.timeout_ms || r->n->state.stopping;
    if (t->proposed != ERR_OK && step != change_logged) {
        end_task(t, t->proposed);
    } else if (region_now_ms(r) >= t->not_before_ms) {
        t->detail[0] = 0;
        step(r, t);
    }
    if (late && t->step == step) /* only a step that is waiting can time out */
        end_task(t, step == await_adoption ? ERR_OK : ERR_REGION_WAITING);
}

static void task_free(struct region *r, struct region_task_run *t)
{
    arena_close(&t->arena);
    mem_free(&r->n->alloc, t, sizeof(*t));
}

void region_admin_tasks_advance(struct region *r)
{
    for (size_t i = r->tasks.n; i-- > 0;) {
        struct region_task_run *t = r->tasks.items[i];
        if (t->step && !t->proposer.waiter.waiting)
            advance(r, t);
        if (t->step)
            continue;
        CHECK(!t->proposer.waiter.waiting);
        r->tasks.items[i] = r->tasks.items[--r->tasks.n];
        t->result.detail = t->detail;
        t->result.epoch = epoch_of(r);
        if (t->done)
            t->done(t->context, &t->result);
        task_free(r, t);
    }
}

void region_admin_tasks_close(struct region *r)
{
    for (size_t i = 0; i < r->tasks.n; i++)
        task_free(r, r->tasks.items[i]);
    VEC_CLOSE(&r->tasks, &r->n->alloc);
}
