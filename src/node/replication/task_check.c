/* Validates an operator task against the region table, and explains any refusal. Every member has
 * the table, so a dry run needs neither the leader nor the region that would run the task. */
#include "core/region/state.h"
#include "node/replication/replication_int.h"

#define EXPLAIN(...) snprintf(detail, DETAIL_BYTES, __VA_ARGS__)

struct key_search {
    struct span prefix;
    char *detail;
};

static bool explain_existing_key(void *context, struct span key, const struct kv_version *v)
{
    const struct key_search *search = context;
    char *detail = search->detail;
    (void)v;
    if (span_starts(key, search->prefix))
        EXPLAIN("%.*s has the key %.*s; declare the type for another prefix",
                SPAN_ARG(search->prefix), SPAN_ARG(key));
    return false;
}

static bool explain_leased_key(void *context, struct span key, const struct kv_version *v)
{
    const struct key_search *search = context;
    char *detail = search->detail;
    if (!span_starts(key, search->prefix))
        return false;
    if (kv_lease(v))
        EXPLAIN("keys that regions share cannot have a lease, but %.*s has one. Delete such keys, "
                "or share a prefix that leaves them out",
                SPAN_ARG(key));
    return !kv_lease(v);
}

static void name_refused_key(struct replication *r, struct span prefix, enum err e, char *detail)
{
    if (e == ERR_REGION_TYPE_KEYS || e == ERR_REGION_LEASE)
        kv_scan(r->n->machine.kv, prefix, 0,
                e == ERR_REGION_LEASE ? explain_leased_key : explain_existing_key,
                &(struct key_search){ prefix, detail });
}

static const char *how_to_change(const struct region_table *table,
                                 const struct region_prefix_rule *rule)
{
    if (span_is(rule->prefix, "confman/"))
        return ", and keeps it";
    if (!table->upgraded)
        return ", and keeps it until all regions have cluster version 12";
    return ". Add regions by naming the whole list. Taking a region off it deletes that region's "
           "copy and needs --force, as does a switch between home and replicated or to all "
           "regions. To end the sharing: confman region unshare";
}

void region_explain_unshareable(struct replication *r, struct span prefix, enum err e, char *detail)
{
    const struct region_table *table = region_active_table(r);
    name_refused_key(r, prefix, e, detail);
    if (e == ERR_REGION_LAST_COPY && prefix.len)
        EXPLAIN("the new list needs a region that has the keys: add the new regions first");
    const struct region_prefix_rule *shared = table ? region_get_prefix_rule(table, prefix) : NULL;
    if (e == ERR_REGION_HOME && shared)
        EXPLAIN("the list must include the home region, %.*s. To leave it out, first run confman "
                "region home %.*s REGION",
                SPAN_ARG(region_get_prefix_home(r, shared)), SPAN_ARG(prefix));
    if (e == ERR_REGION_ABSENT && prefix.len &&
        !regions_local_region_removal_reason(r->n->machine.regions) &&
        !(shared && region_group_find(table, shared->group)->regions))
        EXPLAIN("this region is not in the list; run the command in one of the listed regions");
    if (e == ERR_LEVEL && prefix.len)
        EXPLAIN("a shared prefix can be changed once all regions have cluster version 12");
    for (size_t i = 0; e == ERR_REGION_INSIDE && table && i < table->n_rules; i++) {
        const struct region_prefix_rule *rule = &table->rules[i];
        if (span_starts(prefix, rule->prefix) || span_starts(rule->prefix, prefix)) {
            EXPLAIN("%.*s has the policy %s%s", SPAN_ARG(rule->prefix),
                    rule->kind == REGION_HOME ? "home" : region_merge_policy_name(rule->type),
                    how_to_change(table, rule));
            return;
        }
    }
}

bool region_holds_only_copy_of_shared_prefix(struct replication *r, struct span name, char *detail)
{
    const struct region_table *table = region_active_table(r);
    int at = region_find_index_by_name(table, name);
    uint32_t joining = 0;
    for (size_t i = 0; i < table->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, table->regions[i].name);
        joining |= (uint32_t)(region_has_route(r, x) && x->state == REGION_REPORTED_JOINING) << i;
    }
    const struct region_prefix_rule *rule =
        at < 0 || table->n_regions == 1
            ? NULL
            : region_find_prefix_losing_last_replica(table, UINT32_C(1) << at, joining);
    if (!rule)
        return false;
    EXPLAIN("%.*s has the only complete copy of %.*s. Add another region to its list with confman "
            "region share, or give its keys up with --force",
            SPAN_ARG(name), SPAN_ARG(rule->prefix));
    return true;
}

/* True if the region left the federation gracefully. Such a region has given up its prefixes for
 * good. */
static bool has_left(const struct region_table *table, struct span name)
{
    for (size_t i = table->n_ended; i-- > 0;)
        if (span_equal(table->ended[i].name, name))
            return table->ended[i].why == REGION_END_LEFT;
    return false;
}

struct span region_find_removed_holder(const struct region_table *table, uint32_t group)
{
    for (size_t i = 0; i < table->n_ended; i++) {
        struct span name = table->ended[i].name;
        if (table->ended[i].group == group && region_find_index_by_name(table, name) < 0 &&
            !has_left(table, name))
            return name;
    }
    return SPAN_NONE;
}

bool region_change_needs_force(struct replication *r, const struct region_change *c, char *detail)
{
    const struct region_table *table = region_active_table(r);
    if (!table || !table->upgraded || c->kind != REGION_CHANGE_RULE || c->force || !c->n_names)
        return false;
    const struct region_prefix_rule *rule = region_get_prefix_rule(table, c->prefix);
    struct span name =
        rule && rule->group > 1 ? region_find_removed_holder(table, rule->group) : SPAN_NONE;
    if (name.len)
        EXPLAIN("the removed region %.*s is still on the list of %.*s. Let it rejoin first, or "
                "take it off the list with --force",
                SPAN_ARG(name), SPAN_ARG(rule->prefix));
    return name.len > 0;
}

bool region_change_adds_and_removes(struct replication *r, const struct region_change *c,
                                    char *detail)
{
    const struct region_table *table = region_active_table(r);
    if (!table || !table->upgraded || c->kind != REGION_CHANGE_RULE)
        return false;
    const struct region_prefix_rule *rule = region_get_prefix_rule(table, c->prefix);
    uint32_t listed = rule ? region_group_find(table, rule->group)->regions : 0, named = 0;
    for (size_t i = 0; i < c->n_names; i++) {
        int at = region_find_index_by_name(table, c->names[i]);
        if (at < 0)
            return false;
        named |= UINT32_C(1) << at;
    }
    if (!(listed & ~named) || !(named & ~listed))
        return false;
    EXPLAIN("%.*s would delete its copy before %.*s has one: add the new regions first, then take "
            "the old ones off the list with --force",
            SPAN_ARG(table->regions[__builtin_ctz(listed & ~named)].name),
            SPAN_ARG(table->regions[__builtin_ctz(named & ~listed)].name));
    return true;
}

void region_format_unreachable_error(struct replication *r, const char *message_prefix,
                                     struct span name, char *detail)
{
    const struct remote_region *via = region_find_nearest_relay_region(r, name, 0);
    if (via)
        EXPLAIN("%s%.*s is reachable only through %s, which cannot relay this. "
                "Repair the direct link",
                message_prefix, SPAN_ARG(name), via->channel.name);
    else
        EXPLAIN("%s%.*s is away. Bring it back. If it is lost for good, run: "
                "confman region remove %.*s --force",
                message_prefix, SPAN_ARG(name), SPAN_ARG(name));
}

enum err region_check_repair_completed(struct replication *r, struct span only_region,
                                       const struct region_result *result, char *detail)
{
    const struct region_table *table = region_active_table(r);
    for (size_t i = 0; table && i < table->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, table->regions[i].name);
        if (!x || (only_region.len && !span_equal(only_region, x->name)))
            continue;
        if (!remote_region_is_alive(r, x)) {
            EXPLAIN("%s was not compared, because this region cannot reach it directly "
                    "(comparisons: %llu, entries repaired: %llu)",
                    x->channel.name, (unsigned long long)result->compared,
                    (unsigned long long)result->mended);
            return ERR_REGION_UNREACHABLE;
        }
        if (x->epoch != table->epoch) {
            EXPLAIN("%s was not compared, because it has another version of the region table",
                    x->channel.name);
            return ERR_REGION_WAITING;
        }
    }
    detail[0] = 0;
    return result->compared || !r->remotes.n ? ERR_OK : ERR_REGION_UNREACHABLE;
}

/* ---- dry runs ---- */

/* Checks that the named region is reachable. For a change of the region table (`c`), it is enough
 * to reach the region through a third one. If `c` is NULL, the direct link must work. */
static enum err check_reachable(struct replication *r, struct span name,
                                const struct region_change *c, char *detail)
{
    if (region_ms_since_heartbeat(r->n, name) <= REGION_AWAY_MS ||
        (c && region_is_reachable_for_table_change(r, remote_region_find(r, name), c)))
        return ERR_OK;
    region_format_unreachable_error(r, "", name, detail);
    return ERR_REGION_UNREACHABLE;
}

static enum err check_all_reachable(struct replication *r, const struct region_change *c,
                                    char *detail)
{
    const struct region_table *table = region_active_table(r);
    enum err e = ERR_OK;
    for (size_t i = 0; i < table->n_regions && e == ERR_OK; i++)
        e = check_reachable(r, table->regions[i].name, c, detail);
    return e;
}

static enum err check_removal(struct replication *r, struct span name, char *detail)
{
    const struct region_table *table = region_active_table(r);
    enum err e =
        check_all_reachable(r, &(struct region_change){ .kind = REGION_CHANGE_REMOVE }, detail);
    if (e != ERR_OK)
        return e;
    if (region_holds_only_copy_of_shared_prefix(r, name, detail))
        return ERR_REGION_LAST_COPY;
    for (const struct region_prefix_rule *x = table->rules; x < table->rules + table->n_rules; x++)
        if (x->kind == REGION_HOME && span_equal(region_get_prefix_home(r, x), name))
            return ERR_REGION_HOME;
    return ERR_OK;
}

static enum err check_rule(struct replication *r, const struct region_change *c, bool here,
                           char *detail)
{
    if (region_change_needs_force(r, c, detail))
        return ERR_REGION_INSIDE;
    if (region_change_adds_and_removes(r, c, detail))
        return ERR_REGION_LAST_COPY;
    enum err e = here ? check_all_reachable(r, c, detail) : ERR_OK;
    if (e != ERR_OK)
        return e;
    e = region_validate_prefix_rule_change(r->n->machine.region, c, &r->n->turn);
    if (!here && (e == ERR_REGION_ABSENT || e == ERR_REGION_HOME || e == ERR_REGION_JOINING))
        /* These errors only mean that the task cannot run in this region. Ignore them, because the
         * task is going to run in another region anyway. */
        return ERR_OK;
    region_explain_unshareable(r, c->prefix, e, detail);
    return e;
}

static enum err check_change(struct replication *r, const struct region_change *c, bool here,
                             char *detail)
{
    if (c->kind == REGION_CHANGE_RULE || c->kind == REGION_CHANGE_UNSHARE)
        return check_rule(r, c, here, detail);
    if (c->kind == REGION_CHANGE_REMOVE && !c->force)
        return check_removal(r, c->name, detail);
    if (c->kind == REGION_CHANGE_WITHDRAW && !regions_proposed_table(r->n->machine.regions) &&
        !region_active_table(r)->target.prefix.len)
        return ERR_REGION_NOTHING;
    return ERR_OK;
}

static enum err check_home(struct replication *r, const struct region_admin_task *task, bool here,
                           char *detail)
{
    const struct region_table *table = region_active_table(r);
    const struct region_prefix_rule *rule = region_get_prefix_rule(table, task->prefix);
    if (!rule || rule->kind != REGION_HOME)
        return ERR_REGION_RULE;
    if (!region_is_in_replication_group(table, task->region, rule->group)) {
        EXPLAIN("%.*s is not one of the regions that share %.*s", SPAN_ARG(task->region),
                SPAN_ARG(rule->prefix));
        return ERR_REGION_ABSENT;
    }
    struct region_home_status home = regions_get_home_region_status(r->n->machine.regions, rule);
    if (span_equal(home.region, task->region) && !home.handed.len)
        return ERR_REGION_THERE;
    struct region_change move = { .prefix = rule->prefix };
    return here ? check_reachable(r, task->region, &move, detail) : ERR_OK;
}

static enum err check_failover_mode(struct replication *r, const struct region_admin_task *task)
{
    bool known =
        !task->region.len || region_find_index_by_name(region_active_table(r), task->region) >= 0;
    return known ? ERR_OK : ERR_REGION_UNKNOWN;
}

static enum err check_task(struct replication *r, const struct region_admin_task *task, bool here,
                           char *detail)
{
    if (task->kind == REGION_TASK_CHANGE)
        return check_change(r, &task->change, here, detail);
    if (task->kind == REGION_TASK_FAILOVER_MODE)
        return check_failover_mode(r, task);
    if (task->kind == REGION_TASK_HOME)
        return check_home(r, task, here, detail);
    if (task->kind == REGION_TASK_DRAIN && !task->force)
        return region_holds_only_copy_of_shared_prefix(r, task->region, detail)
                   ? ERR_REGION_LAST_COPY
                   : ERR_OK;
    if (task->kind == REGION_TASK_DRILL && here)
        return check_all_reachable(r, NULL, detail);
    if (task->kind != REGION_TASK_REPAIR || !task->region.len)
        return ERR_OK;
    return remote_region_find(r, task->region) ? check_reachable(r, task->region, NULL, detail)
                                               : ERR_REGION_UNKNOWN;
}

enum err region_task_validate(struct node *n, const struct region_admin_task *task, bool is_local,
                              struct arena *arena, const char **detail)
{
    struct replication *r = n->state.region;
    char *text = ARENA_ARRAY(arena, char, DETAIL_BYTES);
    text[0] = 0;
    enum err e = region_active_table(r) ? check_task(r, task, is_local, text) : ERR_OK;
    *detail = text[0] ? text : NULL;
    return e;
}
