/* The replica subsystem: its life cycle, accessors, overload checks and metrics. */
#include "node/replica/replica_int.h"
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "base/check.h"
#include "core/keys/keys.h"
#include "core/region/table/table.h"
#include "node/replica/flush.h"
#include "node/replica/peer/peers.h"
#include "node/replica/reconfigure.h"

/* ---- accessors ---- */

bool replica_is_in_config_home_region(const struct node *n)
{
    const struct regions *r = n->machine.regions;
    return !r || region_get_key_placement(r, keys_prefix(KEYS_CONFIG)).may == REGION_WRITABLE;
}

bool replica_is_home_region_leader(const struct node *n)
{
    return replica_is_leader(n) && replica_is_in_config_home_region(n);
}

bool replica_is_leader(const struct node *n)
{
    return n->state.replica->update.role == RAFT_LEADER;
}

uint64_t replica_leader_id(const struct node *n)
{
    return n->state.replica->update.leader;
}

bool replica_is_caught_up_leader(const struct node *n)
{
    return n->state.replica->counting && machine_supports(&n->machine, FEATURE_FLOOR);
}

const struct cluster *replica_members(const struct node *n)
{
    return &n->state.replica->cluster;
}

uint64_t replica_commit_index(const struct node *n)
{
    return n->state.replica->update.commit_index;
}

uint64_t replica_last_index(const struct node *n)
{
    return raft_last_index(n->state.replica->raft);
}

bool replica_get_follower_progress(const struct node *n, uint64_t id, struct raft_progress *out)
{
    return raft_progress(n->state.replica->raft, id, out);
}

bool replica_store_is_nearly_full(const struct node *n)
{
    int64_t limit = replica_store_bytes_max(n), quota = n->params.quota_backend_bytes;
    struct kv_stats stats;
    kv_stats(n->machine.kv, &stats);
    return (int64_t)stats.used_bytes > (quota && quota < limit ? quota : limit) / 4 * 3;
}

uint64_t replica_last_index_at_startup(const struct node *n)
{
    return n->state.replica->ready_index;
}

bool replica_auth_was_enabled_at_startup(const struct node *n)
{
    return n->state.replica->auth_enabled_at_startup;
}

int64_t replica_store_bytes_max(const struct node *n)
{
    int64_t set = n->params.store_bytes_max;
    return set ? set : n->state.replica->default_store_bytes_max;
}

struct storage *replica_storage(const struct node *n)
{
    return n->state.replica->storage;
}

struct worker *replica_checkpoint_thread(const struct node *n)
{
    return n->state.replica->writer;
}

void replica_set_region_hooks(struct node *n, const struct replica_region_hooks *hooks)
{
    CHECK(!hooks || !n->state.replica->regions);
    n->state.replica->regions = hooks;
}

const char *replica_peer_url(const struct node *n)
{
    return n->state.replica->peer_url;
}

const char *replica_client_url(const struct node *n)
{
    return n->state.replica->client_url;
}

void replica_set_client_url(struct node *n, const char *url)
{
    struct replica *r = n->state.replica;
    CHECK(strlen(url) < sizeof(r->client_url));
    snprintf(r->client_url, sizeof(r->client_url), "%s", url);
}

/* ---- overload ---- */

bool replica_has_unapplied_proposals(const struct node *n)
{
    return proposal_queue_count(&n->state.replica->awaited) != 0;
}

bool replica_has_overdue_proposal(struct node *n)
{
    struct replica *r = n->state.replica;
    const struct awaited *first = proposal_queue_peek(&r->awaited);
    int64_t since = INT64_MAX, bound = n->params.pending_wait_ms;
    if (!bound)
        return false;
    if (first)
        since = first->proposal.since_ms;
    if (r->submitted.n && r->submitted.items[0].since_ms < since)
        since = r->submitted.items[0].since_ms;
    return since != INT64_MAX && loop_now_ms(n->loop) - since > bound;
}

bool replica_is_overloaded(struct node *n, bool urgent)
{
    struct replica *r = n->state.replica;
    size_t pending = proposal_queue_count(&r->awaited) + r->submitted.n + r->turns.held.n;
    size_t forwarded = r->forward.asks.n - r->forward.asks_head;
    size_t bytes = r->commands.len + r->records.len + r->turns.held_bytes;
    size_t more = urgent ? PENDING_RESERVE : 0;
    bool is = pending >= (size_t)n->params.pending_max + more ||
              forwarded >= FORWARD_PENDING_MAX + more ||
              bytes >= RAFT_UNCOMMITTED_BYTES_MAX / (urgent ? 1 : 2) ||
              (!urgent && replica_has_overdue_proposal(n));
    n->metrics.requests_overloaded += is;
    return is;
}

/* ---- the subsystem ---- */

static bool on_iteration(struct node *n)
{
    bool more = upkeep_step(n);
    proposer_process_pending(n);
    cluster_version_try_raise(n);
    replica_request_periodic_read_index(n);
    member_health_ensure_clock_check(n);
    reconfigure_advance_membership_changes(n);
    cluster_propose_member_details(n);
    peers_flush(n);
    return more;
}

void replica_flush_peer_frames_and_wake_loop(struct node *n)
{
    peers_flush(n);
    if (n->state.replica->has_new_work)
        node_schedule_immediate_loop_iteration(n);
}

void replica_finish_checkpoint_install(struct node *n)
{
    while (transfer_has_received_checkpoint(n)) {
        thread_drain(n->state.replica->writer);
        thread_drain(n->state.replica->disk);
    }
}

static void finish_checkpoint_readers(struct node *n)
{
    while (transfer_has_pending_jobs(n) || n->subsystems.readers->busy(n)) {
        thread_drain(n->state.replica->writer);
        thread_drain(n->state.replica->disk);
    }
}

static void shut_down(struct node *n)
{
    peers_close(n);
    thread_drain(n->state.replica->disk);
    finish_checkpoint_readers(n);
    upkeep_write_final_checkpoint(n);
    /* Finish the backups that were waiting for a checkpoint, using the one just written. */
    finish_checkpoint_readers(n);
    thread_close(n->state.replica->disk);
    thread_close(n->state.replica->writer);
    proposer_fail_all(n);
}

/* Allocator for Raft's in-memory log entries. It uses the store's allocator, but keeps the bytes
 * out of the store's usage count. They must not count towards the store's limits, because deleting
 * keys and compacting would not free them. */
static void *resize_log_memory(struct alloc *self, void *ptr, size_t size_old, size_t size_new)
{
    struct alloc *store = ((struct log_memory *)self)->store;
    store->used += size_old;
    void *out = mem_resize(store, ptr, size_old, size_new);
    store->used -= size_new;
    self->used += size_new - size_old;
    return out;
}

static bool open_subsystem(struct node *n)
{
    struct replica *r = n->state.replica = mem_zero(&n->alloc, sizeof(*r));
    r->prng.state = loop_random();
    buf_open(&r->commands, &n->alloc);
    buf_open(&r->records, &n->alloc);
    r->disk_job.node = n;
    buf_open(&r->disk_job.records, &n->alloc);
    forward_open(n);
    write_turns_open(n);
    transfer_open(n);
    machine_open(&n->machine, n->mem.store);
    n->machine.long_keys = LONG_KEYS;
    r->long_step = LONG_STEP;
    r->log_memory = (struct log_memory){ { .resize = resize_log_memory }, n->mem.store };
    r->raft = raft_open(&r->log_memory.alloc);
    r->default_store_bytes_max = sysconf(_SC_PHYS_PAGES) / 4 * 3 * sysconf(_SC_PAGESIZE);
    return compactor_open(n);
}

static void close_subsystem(struct node *n)
{
    struct replica *r = n->state.replica;
    upkeep_close(n);
    compactor_close(n);
    transfer_close(n);
    storage_close(r->storage);
    machine_close(&n->machine);
    raft_close(r->raft);
    buf_close(&r->commands);
    buf_close(&r->records);
    buf_close(&r->disk_job.records);
    proposal_queue_close(&r->awaited, &n->alloc);
    forward_close(n);
    write_turns_close(n);
    VEC_CLOSE(&r->command_ends, &n->alloc);
    VEC_CLOSE(&r->submitted, &n->alloc);
    VEC_CLOSE(&r->renewals, &n->alloc);
    mem_free(&n->alloc, r, sizeof(*r));
    n->state.replica = NULL;
}

static void measure_cluster(struct node *n, struct gauges *g)
{
    g->peers_connected = (double)peers_connected_count(n);
    g->has_leader = n->state.replica->update.leader != 0;
    g->is_leader = n->state.replica->update.role == RAFT_LEADER;
    g->is_learner = cluster_is_learner(n);
    g->members = (double)n->state.replica->cluster.n;
    g->proposals_pending = (double)(proposal_queue_count(&n->state.replica->awaited) +
                                    n->state.replica->submitted.n + n->state.replica->turns.held.n);
    g->asks_pending =
        (double)(n->state.replica->forward.asks.n - n->state.replica->forward.asks_head);
    g->raft_term = (double)n->state.replica->update.term;
    g->raft_commit_index = (double)n->state.replica->update.commit_index;
    g->proposals_committed = g->raft_commit_index;
    g->proposals_applied = (double)n->machine.applied_index;
    g->raft_last_index = (double)raft_last_index(n->state.replica->raft);
    g->raft_last_term =
        (double)raft_term_at(n->state.replica->raft, raft_last_index(n->state.replica->raft));
    g->raft_lag_max = (double)cluster_max_follower_lag(n);
}

static void measure_store(struct node *n, struct gauges *g)
{
    struct kv_stats stats;
    const struct kv *kv = n->machine.kv;
    int64_t quota = n->params.quota_backend_bytes;
    kv_stats(kv, &stats);
    g->quota_backend_bytes = (double)(quota ? quota : replica_store_bytes_max(n));
    g->db_bytes = (double)stats.used_bytes;
    g->db_used_bytes = (double)stats.used_bytes;
    g->store_live_bytes = (double)stats.live_bytes;
    g->keys_total = (double)stats.keys;
    g->current_revision = (double)kv_revision(kv);
    g->compact_revision = (double)kv_compact_revision(kv);
    g->history_kept_revision = (double)kv_oldest_retained_revision(kv);
    g->store_versions = (double)stats.versions;
    g->store_compaction_pending = (double)stats.pending;
}

static void measure(struct node *n, struct gauges *g)
{
    const struct machine *m = &n->machine;
    measure_cluster(n, g);
    g->nospace = store_space_is_exhausted(n) || replica_is_out_of_disk_or_memory(n);
    g->reserve_used_bytes = (double)n->state.replica->space.reserve_used_bytes;
    g->log_bytes_left = (double)store_space_log_bytes_left(n);
    g->stalled = replica_is_stalled(n) || n->state.replica->age.cannot_commit;
    g->lag_entries = (double)replica_count_unapplied_entries(n);
    g->clock_suspect = member_health_clock_is_suspect(n);
    g->disk_free_bytes = (double)storage_available_disk_bytes(n->state.replica->storage);
    if (n->subsystems.loading)
        return;
    measure_store(n, g);
    g->raft_applied_index = (double)m->applied_index;
    g->auth_enabled = auth_enabled(m->auth);
    g->auth_revision = (double)auth_revision(m->auth);
    g->auth_bytes = (double)auth_size_bytes(m->auth);
    g->shares = (double)kv_count(m->kv, keys_prefix(KEYS_SHARE), keys_prefix_end(KEYS_SHARE));
    g->projects = (double)kv_count(m->kv, keys_prefix(KEYS_PROJECT), keys_prefix_end(KEYS_PROJECT));
    g->leases = (double)lease_count(m->lease);
    g->quotas = (double)limit_count(m->limit);
    g->corrupt = alarm_any(&m->alarms, ALARM_CORRUPT);
    g->level = m->level;
    g->level_held = replica_version_is_held(n);
}

const struct subsystem replica_subsystem = { .name = "replica",
                                             .open = open_subsystem,
                                             .end = shut_down,
                                             .close = close_subsystem,
                                             .check_settings = compactor_check_settings,
                                             .settings = compactor_on_settings_changed,
                                             .runs_while_loading = true,
                                             .iteration = on_iteration,
                                             .tick = upkeep_tick,
                                             .measure = measure };
