/* Recovery at startup: loads the checkpoint into the state machine and the log into Raft. */
#include <stdio.h>
#include "io/process/process.h"
#include "node/replica/replica_int.h"

/* After loading more than this, free heap memory is returned to the system. */
enum { TRIM_HEAP_BYTES = 16 << 20 };

struct recovered {
    struct node *node;
    struct raft_start start;
    struct arena arena;
    /* The log is read on another thread while the checkpoint loads. That thread uses only the
     * fields below, and the term, vote and commit of `start`. */
    struct raft_loaded loaded;
    uint64_t index_next;
    VEC(struct raft_entry) entries;
    VEC(uint64_t) auth_indexes; /* of the commands about users and roles */
};

static enum err on_checkpoint_piece(void *context, struct span piece, uint32_t crc)
{
    struct recovered *r = context;
    return machine_load_summed(&r->node->machine, piece, crc);
}

static enum err on_checkpoint_end(void *context, uint64_t index, uint64_t term)
{
    struct recovered *r = context;
    struct machine *m = &r->node->machine;
    enum err e = machine_load_end(m);
    if (e == ERR_OK && (m->applied_index != index || m->applied_term != term))
        e = ERR_CORRUPT;
    r->start.snapshot_index = index;
    r->start.snapshot_term = term;
    return e;
}

static enum err on_entry(struct recovered *r, const struct log_record *record)
{
    if (record->index != r->index_next)
        return ERR_CORRUPT;
    struct raft_entry e = { r->index_next++, record->term, (enum raft_entry_type)record->entry_type,
                            raft_loaded_copy(&r->loaded, record->index, record->data) };
    VEC_PUSH(&r->entries, r->loaded.alloc, e);
    if (e.type == RAFT_COMMAND && machine_command_of_auth(e.data))
        VEC_PUSH(&r->auth_indexes, r->loaded.alloc, e.index);
    return ERR_OK;
}

static void on_truncate(struct recovered *r, uint64_t index)
{
    for (; r->entries.n && r->index_next > index; r->index_next--)
        r->entries.n--;
    while (r->auth_indexes.n && r->auth_indexes.items[r->auth_indexes.n - 1] >= index)
        r->auth_indexes.n--;
}

static enum err on_record(void *context, const struct log_record *record)
{
    struct recovered *r = context;
    switch (record->type) {
    case LOG_ENTRY:
        return on_entry(r, record);
    case LOG_HARD_STATE:
        r->start.term = record->term;
        r->start.vote = record->vote;
        return ERR_OK;
    case LOG_COMMIT:
        r->start.commit_index = record->index;
        r->start.commit_term = record->term;
        return ERR_OK;
    case LOG_TRUNCATE:
        on_truncate(r, record->index);
        return ERR_OK;
    }
    return ERR_CORRUPT;
}

static enum err load_members(struct recovered *r, struct raft_member *members, size_t count)
{
    struct span saved = machine_members_now(&r->node->machine);
    r->start.members = members;
    if (saved.len)
        return raft_members_decode(saved, members, &r->start.n_members);
    /* Without a checkpoint the membership comes from the log. Only a new data directory uses the
     * initial members. */
    r->start.n_members = storage_is_new(r->node->state.replica->storage) ? count : 0;
    return ERR_OK;
}

/* True if the command is part of a login and takes no access away. That covers the login itself,
 * and an auth update by the server that only creates the user or adds roles. */
static bool is_login_without_revocation(const struct request *q)
{
    if (q->type != REQUEST_AUTH_UPDATE || q->auth_revision != REQUEST_BY_NODE)
        return q->type == REQUEST_AUTHENTICATE;
    const struct auth_goal *g = q->goal;
    return !g->role.len && !g->exact && !g->n_roles_taken && !g->deletes_user;
}

static void scan_auth_entries(struct recovered *r)
{
    struct node *n = r->node;
    n->state.replica->auth_enabled_at_startup = auth_enabled(n->machine.auth);
    for (size_t i = 0; i < r->auth_indexes.n; i++) {
        const struct raft_entry *e =
            &r->entries.items[r->auth_indexes.items[i] - r->start.snapshot_index - 1];
        struct request q;
        n->state.replica->auth_index = e->index;
        bool readable = machine_command_read(e->data, &r->arena, &q) == ERR_OK;
        if (!readable || !is_login_without_revocation(&q))
            n->state.replica->auth_change_index = e->index;
        if (readable)
            n->state.replica->auth_enabled_at_startup =
                q.type == REQUEST_AUTH_ENABLE ||
                (n->state.replica->auth_enabled_at_startup && q.type != REQUEST_AUTH_DISABLE);
    }
}

static enum err read_disk(struct recovered *r, char *why)
{
    struct node *n = r->node;
    struct storage_reader reader = { r,   on_checkpoint_piece, on_checkpoint_end, on_record, NULL,
                                     NULL };
    alloc_heap(&n->state.replica->loaded_log_heap);
    r->loaded.alloc = &n->state.replica->loaded_log_heap;
    r->index_next = storage_newest_checkpoint_index(n->state.replica->storage) + 1;
    /* An array grows in the heap of the thread that began it, and only this thread's is trimmed. */
    VEC_RESERVE(&r->entries, r->loaded.alloc, 1);
    reader.checkpoint_thread = thread_open(&n->alloc, n->loop, "confman-load", THREAD_NORMAL);
    reader.log_thread = thread_open(&n->alloc, n->loop, "confman-load", THREAD_NORMAL);
    enum err e = storage_recover(n->state.replica->storage, &reader, why);
    thread_close(reader.log_thread);
    thread_close(reader.checkpoint_thread);
    n->state.replica->log_bytes_read = r->loaded.bytes;
    uint64_t dropped = storage_dropped_log_bytes(n->state.replica->storage);
    if (dropped)
        slog(SLOG_WARN,
             "dropped an incomplete write at the end of the log; this is normal after a crash, "
             "but after a clean stop it means that the disk has lost data",
             "dropped_bytes=%llu", (unsigned long long)dropped);
    return e;
}

bool recovery_load_data_dir(struct node *n, struct raft_member *members, size_t count)
{
    char why[STORAGE_WHY_MAX];
    struct recovered r = { .node = n };
    arena_open(&r.arena, &n->alloc);
    int64_t start_us = loop_clock_us();
    enum err e = read_disk(&r, why);
    if (e == ERR_OK) {
        e = load_members(&r, members, count);
        snprintf(why, sizeof(why), "the checkpoint's membership: %s", err_text(e));
    }
    r.start.n_entries = r.entries.n;
    bool fits = e == ERR_OK && restored_data_dir_matches_command_line(n, &r.start);
    if (fits) {
        r.start.self = n->header.member_id;
        r.start.entries = r.entries.items;
        r.start.loaded = &r.loaded;
        r.start.random = loop_random();
        r.start.keep_bytes = (uint64_t)n->params.raft_keep_bytes;
        r.start.lease_ms = n->params.leader_lease_ms;
        r.start.heartbeat_ms = (uint32_t)n->params.heartbeat_interval_ms;
        r.start.election_ms = (uint32_t)n->params.election_timeout_ms;
        slog(SLOG_INFO, "recovered the state from disk",
             "checkpoint_index=%llu log_entries=%zu revision=%lld took_ms=%lld",
             (unsigned long long)r.start.snapshot_index, r.entries.n,
             (long long)kv_revision(n->machine.kv),
             (long long)((loop_clock_us() - start_us) / 1000));
        scan_auth_entries(&r);
        n->state.replica->records_last = r.start.snapshot_index + r.entries.n;
        struct raft_event event = { .type = RAFT_START, .start = &r.start };
        e = proposer_step_raft_and_update(n, &event);
        n->state.replica->ready_index = raft_last_index(n->state.replica->raft);
        n->state.replica->stored_commit = n->state.replica->update.commit_index;
        digest_on_entry_applied(n);
        snprintf(why, sizeof(why), "the log does not fit the checkpoint: %s", err_text(e));
    }
    VEC_CLOSE(&r.entries, r.loaded.alloc);
    VEC_CLOSE(&r.auth_indexes, r.loaded.alloc);
    raft_loaded_close(&r.loaded);
    arena_close(&r.arena);
    if (n->state.replica->log_bytes_read + n->mem.store->used > TRIM_HEAP_BYTES)
        process_return_memory();
    if (e != ERR_OK)
        slog(SLOG_ERROR, "the data directory cannot be used", "error=%s", slog_quote(why));
    return fits && e == ERR_OK;
}
