/* Adds regions that have used a join token to the region table. Also keeps this region's addresses
 * in the table equal to those of its members.
 *
 * A proposed change to the table blocks all other changes to it until every region has confirmed.
 * So the leader proposes a new region only once that region's first member responds, and withdraws
 * a proposal that does not complete. Each step is derived from the stored state, so a new leader
 * can continue the work. */
#include <stdio.h>
#include "node/enroll/enroll_int.h"
#include "base/text.h"
#include "node/registry/registry.h"

enum { CHANGE_TIMEOUT_MS = 15000, RETRY_MS = 3000 };

/* ---- validating requests ---- */

static bool lists_address(const struct region_info *region, struct span peer)
{
    return span_list_contains(region->urls, region->n_urls, peer);
}

enum err enroll_check_region_can_be_added(struct enroll_call *c, struct span name, struct span peer)
{
    const struct regions *regions = c->node->machine.regions;
    const struct region_table *t = regions_current_table(regions);
    if (!t)
        return ERR_OK;
    if (regions_local_region_removal_reason(regions))
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "this region was removed; create the token in another region");
    if (region_find_index_by_name(t, name) >= 0)
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "there is already a region named %.*s; choose another name, or if it "
                             "is gone for good, run confman region remove %.*s --force",
                             SPAN_ARG(name), SPAN_ARG(name));
    if (t->n_regions == REGIONS_MAX)
        return enroll_refuse(c, ERR_JOIN_CONFLICT, "there are %d regions, which is the limit",
                             REGIONS_MAX);
    for (const struct region_info *x = t->regions; x < t->regions + t->n_regions; x++)
        if (lists_address(x, peer))
            return enroll_refuse(c, ERR_JOIN_CONFLICT,
                                 "region %.*s already has the address %.*s; choose another",
                                 SPAN_ARG(x->name), SPAN_ARG(peer));
    return ERR_OK;
}

enum err enroll_check_region_token(struct enroll_call *c)
{
    const struct enroll_request *r = c->args;
    struct span own = regions_local_name(c->node->machine.regions);
    if (node_is_copy(c->node))
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "this cluster is a test copy, which admits no regions; restore the "
                             "backup without --copy");
    if (!own.len && !r->this_region.len)
        return enroll_refuse(c, ERR_BAD_REQUEST,
                             "this cluster is not a region yet; give it a name with --this-region "
                             "NAME");
    if (own.len && r->this_region.len && !span_equal(own, r->this_region))
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "this cluster is already the region %.*s; leave out --this-region",
                             SPAN_ARG(own));
    return enroll_check_region_can_be_added(c, r->region, SPAN_NONE);
}

/* ---- changing the table ---- */

static void on_change_done(void *context, const struct region_result *result)
{
    struct node *n = context;
    struct region_changes *s = &n->state.enroll->regions;
    const char *why = result->detail[0] ? result->detail : err_native_text(result->err);
    s->task = NULL;
    if (result->err != ERR_OK)
        s->retry_ms = loop_now_ms(n->loop) + RETRY_MS;
    if (result->err != ERR_OK && result->err != s->logged)
        slog(SLOG_WARN, "a change of the region table has failed, and is tried again",
             "region=%s error=%s", s->name, slog_quote(why));
    s->logged = result->err;
}

static void start_change(struct node *n, struct region_change change)
{
    struct region_changes *s = &n->state.enroll->regions;
    struct region_admin_task task = { .kind = REGION_TASK_CHANGE,
                                      .change = change,
                                      .timeout_ms = CHANGE_TIMEOUT_MS };
    CHECK(!s->task);
    snprintf(s->name, sizeof(s->name), "%.*s", SPAN_ARG(change.name));
    s->adds = change.kind == REGION_CHANGE_ADD;
    s->attempts++;
    s->task = region_task_start(n, &task, on_change_done, n);
}

/* ---- new regions ---- */

bool enroll_decode_pending_region_join(const struct kv_version *v, struct enroll_pending_join *out)
{
    return enroll_decode_pending_join(kv_value(v), out) && out->region.len;
}

bool enroll_is_region_add_pending(const struct node *n, struct span peer_address)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    const struct region_table *next = regions_proposed_table(n->machine.regions);
    if (!t || !next || !regions_missing_table_acks(n->machine.regions))
        return false;
    for (const struct region_info *x = next->regions; x < next->regions + next->n_regions; x++)
        if (lists_address(x, peer_address) && region_find_index_by_name(t, x->name) < 0)
            return true;
    return false;
}

static bool delete_pending_join(struct node *n, const struct kv_version *v)
{
    struct txn t = { .arena = &n->turn };
    txn_require_mod_revision(&t, kv_key(v), v->mod_revision);
    txn_delete(&t, kv_key(v), SPAN_NONE);
    if (replica_propose_txn(n, &t) != ERR_OK)
        return false;
    node_schedule_immediate_loop_iteration(n);
    return true;
}

static void end_pending_join(struct node *n, const struct kv_version *v, bool added)
{
    if (!delete_pending_join(n, v))
        return;
    slog(added ? SLOG_INFO : SLOG_ERROR,
         added ? "added a region that joined with a token"
               : "a region that joined with a token is not added, because its name is taken",
         "peer=%s", slog_quote(arena_text(&n->turn, enroll_get_pending_join_peer_address(v))));
}

static void advance_pending_join(struct node *n, const struct kv_version *v,
                                 const struct enroll_pending_join *a)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    const struct region_table *next = regions_proposed_table(n->machine.regions);
    const struct region_changes *s = &n->state.enroll->regions;
    struct span peer = enroll_get_pending_join_peer_address(v);
    int at = t ? region_find_index_by_name(t, a->region) : -1;
    if (at >= 0) {
        end_pending_join(n, v, lists_address(&t->regions[at], peer));
        return;
    }
    bool answers = region_ping_address(n, peer);
    if (s->task || loop_now_ms(n->loop) < s->retry_ms)
        return;
    if (next && region_find_index_by_name(next, a->region) >= 0 &&
        regions_missing_table_acks(n->machine.regions))
        start_change(n, (struct region_change){ REGION_CHANGE_WITHDRAW, .name = a->region });
    else if (answers && !t)
        start_change(n, (struct region_change){ REGION_CHANGE_FOUND, .name = a->founder });
    else if (answers && !next && !registry_is_first_publishing(n))
        start_change(n, (struct region_change){ REGION_CHANGE_ADD, .name = a->region, .urls = &peer,
                                                .n_urls = 1 });
}

/* Stops adding a region, because its pending join record `v` was revoked or has expired. Any
 * proposal to add the region is withdrawn first, and the record is deleted last. If the leader
 * changes in between, the new leader needs the record to know what to withdraw. */
static void abandon_pending_join(struct node *n, const struct kv_version *v,
                                 const struct enroll_pending_join *a)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    const struct region_changes *s = &n->state.enroll->regions;
    struct span peer = enroll_get_pending_join_peer_address(v);
    int at = t ? region_find_index_by_name(t, a->region) : -1;
    if (s->task) {
        if (s->adds && span_is(a->region, s->name))
            region_task_stop_before_next_step(n, s->task);
    } else if (enroll_is_region_add_pending(n, peer)) {
        if (loop_now_ms(n->loop) >= s->retry_ms)
            start_change(n, (struct region_change){ REGION_CHANGE_WITHDRAW, .name = a->region });
    } else if (delete_pending_join(n, v) && at >= 0 && lists_address(&t->regions[at], peer)) {
        slog(SLOG_WARN,
             "a region was added before its token was revoked or expired; to take it out, run "
             "confman region remove",
             "region=%.*s", SPAN_ARG(a->region));
    }
}

/* Adds the regions that have joined with a token. Each attempt starts with a different region, so
 * that a region that keeps failing does not block the others. */
static void add_admitted_regions(struct node *n)
{
    struct kv_range_result found = enroll_list_kv_entries_with_prefix(n, KEYS_CLUSTER_JOIN);
    size_t first = n->state.enroll->regions.attempts;
    struct enroll_pending_join a;
    for (size_t i = 0; i < found.n; i++) {
        const struct kv_version *v = found.items[(first + i) % found.n];
        if (!enroll_decode_pending_region_join(v, &a))
            continue;
        if (enroll_decode_unexpired_pending_join(n, v, &a))
            advance_pending_join(n, v, &a);
        else if (!a.until_s || replica_clock_is_trusted(n))
            abandon_pending_join(n, v, &a);
    }
}

/* ---- this region's addresses ---- */

static bool all_regions_are_connected(struct node *n)
{
    struct region_status status;
    region_status(n, &n->turn, &status);
    for (const struct region_overview *x = status.regions; x < status.regions + status.n_regions;
         x++)
        if (!x->self && (!x->connected || x->silent_ms > REGION_AWAY_MS))
            return false;
    return true;
}

/* Updates this region's address list in the region table to match the addresses of its members. If
 * none of the listed addresses belongs to a member, the list stays unchanged. The operator must
 * have chosen such a list on purpose, for example to use a proxy. */
static void update_addresses(struct node *n, const struct region_table *t)
{
    const struct cluster *cluster = replica_members(n);
    struct span urls[REGION_URLS_MAX];
    struct region_change c = { REGION_CHANGE_URLS, .name = regions_local_name(n->machine.regions),
                               .urls = urls };
    int at = region_find_index_by_name(t, c.name);
    size_t listed = 0;
    for (; at >= 0 && c.n_urls < cluster->n && c.n_urls < REGION_URLS_MAX; c.n_urls++) {
        urls[c.n_urls] = cluster->members[c.n_urls].info.peer_url;
        listed += lists_address(&t->regions[at], urls[c.n_urls]);
    }
    if (listed && (listed < c.n_urls || listed < t->regions[at].n_urls) &&
        all_regions_are_connected(n))
        start_change(n, c);
}

void enroll_update_status(struct node *n)
{
    const struct region_changes *s = &n->state.enroll->regions;
    if (!replica_is_caught_up_leader(n) || !kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0))
        return;
    add_admitted_regions(n);
    const struct region_table *t = regions_current_table(n->machine.regions);
    if (!t || !n->params.managed_tls_dir[0])
        return;
    enroll_announce_signing_ca_to_regions(n);
    if (!s->task && loop_now_ms(n->loop) >= s->retry_ms &&
        !regions_proposed_table(n->machine.regions))
        update_addresses(n, t);
}
