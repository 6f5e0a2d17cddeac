/* Proposes journal entries for membership changes and restores. */
#include "node/replica/cluster_events.h"
#include <stdio.h>
#include "node/replica/replica_int.h"

static void propose_event(struct node *n, struct request *r)
{
    r->type = REQUEST_TELL;
    if (replica_propose(n, r, NULL, 0) != ERR_OK)
        slog(SLOG_WARN,
             "dropped a timeline event: there is no leader, or this member is overloaded", "%s",
             "");
}

void cluster_record_member_change_event(struct node *n, const struct request *r, uint64_t member,
                                        struct span name)
{
    char id[20];
    struct request event = { .author = r->author };
    snprintf(id, sizeof(id), "%llx", (unsigned long long)member);
    event.tell.name = name.len ? name : span_text(id);
    event.tell.more = name.len ? span_text(id) : SPAN_NONE;
    if (r->member.peer_url.len) /* a new member has no name yet, so record its URL */
        event.tell.more = r->member.peer_url;
    if (r->type == REQUEST_MEMBER_ADD)
        event.tell.what = JOURNAL_MEMBER_ADD;
    else if (r->type == REQUEST_MEMBER_REMOVE)
        event.tell.what = JOURNAL_MEMBER_REMOVE;
    else if (r->type == REQUEST_MEMBER_PROMOTE)
        event.tell.what = JOURNAL_MEMBER_PROMOTE;
    else if (r->type == REQUEST_MEMBER_UPDATE)
        event.tell.what = JOURNAL_MEMBER_UPDATE;
    if (event.tell.what)
        propose_event(n, &event);
}

/* On the leader, adds a "restore" event to the journal if the cluster was restored from a backup. A
 * restored cluster is recognized by its cluster id, which differs from the one in the journal. If
 * two successive leaders propose the event, it is recorded only once. */
void cluster_add_journal_event_if_restored(struct node *n)
{
    char revision[48];
    uint64_t id = n->header.cluster_id;
    struct request event = { .tell = { .what = JOURNAL_RESTORE, .cluster = id } };
    if (!replica_is_caught_up_leader(n) || journal_get_cluster_id(n->machine.journal) == id)
        return;
    /* The restore has skipped revisions, so this is not the backup's. */
    snprintf(revision, sizeof(revision), "continues at revision %lld",
             (long long)kv_revision(n->machine.kv));
    event.tell.more = span_text(revision);
    propose_event(n, &event);
}
