/* digest: checks that all members derive the same state from the same log.
 *
 * The state machine keeps a rolling digest of every command and its reply. Once a second the leader
 * sends its applied index and digest to every member. A member that had another digest at that
 * index raises the CORRUPT alarm for itself. The check never blocks: a lagging member compares when
 * it reaches the index, and a member that is far ahead skips the comparison. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

struct node;
struct peer_digest;

enum { DIGESTS_KEPT = 4096 }; /* length of the history in entries; a power of two */

struct digests {
    uint32_t kept[DIGESTS_KEPT]; /* ring, by log index */
    uint64_t first, newest;      /* range of indexes in kept; empty if first > newest */
    uint64_t told_index; /* log index of a leader's digest that we have yet to apply; 0 if none */
    uint32_t told;
};

enum digest_verdict { DIGEST_SAME, DIGEST_DIFFERS, DIGEST_LATER, DIGEST_TOO_OLD };

/* Records the digest after this index. A gap in the indexes discards the history. Returns true if
 * the leader had sent a different digest for this index. */
bool digest_record(struct digests *d, uint64_t index, uint32_t digest);
/* Compares the leader's digest with ours. After DIGEST_LATER, digest_record returns the result once
 * the index is reached. */
enum digest_verdict digest_compare(struct digests *d, uint64_t index, uint32_t digest);

void digest_on_entry_applied(struct node *n); /* called after an entry or a checkpoint is applied */
void digest_on_leader_frame(struct node *n, uint64_t from, const struct peer_digest *m);
void digest_broadcast(struct node *n); /* on the leader, sends the digest to all members */
