/* journal: a history of changes to things other than keys: users, roles, members, alarms, quotas,
 * and cluster restores.
 *
 * Each change adds an entry with the time, actor, action and subject, but never a secret. The
 * journal is replicated state. The command that makes a change also writes its entry, so all
 * members have the same entries in the same order. The newest JOURNAL_LINES_MAX entries are kept,
 * except those that are more than JOURNAL_DAYS_MAX days older than the newest one. This module does
 * no I/O and reads no clock: times come from the commands. */
#pragma once
#include <stdint.h>
#include "base/alloc.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    JOURNAL_LINES_MAX = 10000,
    JOURNAL_DAYS_MAX = 400,
    JOURNAL_TEXT_MAX = 256, /* bytes per text field; longer texts are truncated */
};

enum journal_what {
#define JOURNAL(number, NAME, kind, action, page, sentence) JOURNAL_##NAME = number,
#include "core/journal/journal.def"
#undef JOURNAL
    JOURNAL_WHAT_END
};

struct journal_entry {
    uint8_t what;  /* the kind of change (enum journal_what) */
    int64_t at_ms; /* Unix time, by the clock of the member that received the request */
    /* The store's revision at the time of the change. It orders the entry among the changes to
     * keys. */
    int64_t revision;
    struct span who;  /* the actor; empty if unauthenticated or the cluster itself */
    struct span name; /* the user, role, member or other object that was changed */
    struct span more; /* what was granted, revoked or set; may be empty */
};

struct journal;
struct journal *journal_open(struct alloc *alloc);
void journal_close(struct journal *j);

void journal_add(struct journal *j, const struct journal_entry *entry);
size_t journal_count(const struct journal *j);
/* Returns journal entry i, where 0 is the oldest. Its spans are valid until the next
 * journal_add. */
struct journal_entry journal_get_entry(const struct journal *j, size_t i);

/* Records who requested the next membership change. The Raft entry that makes the change does not
 * name a user, so the journal takes the name from here. */
void journal_set_membership_change_requester(struct journal *j, int64_t at_ms, struct span author);
struct span journal_get_membership_change_requester(const struct journal *j, int64_t *at_ms);

/* Returns the id of the cluster that this state belongs to, or 0 if it is not recorded yet. */
uint64_t journal_get_cluster_id(const struct journal *j);
void journal_set_cluster_id(struct journal *j, uint64_t cluster);

/* These functions encode the journal for a checkpoint, and load it from one
 * (docs/internals/formats/disk.md). Loading requires an empty journal, and returns ERR_CORRUPT for
 * bad input. */
void journal_save(const struct journal *j, struct buf *out);
enum err journal_load(struct journal *j, struct span *in) MUST_CHECK;
