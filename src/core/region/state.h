/* state: the functions that core/machine calls, in log order, to update the replication state. */
#pragma once
#include "core/auth/auth.h"
#include "core/kv/kv.h"
#include "core/region/command.h"
#include "core/region/region.h"

/* confman's own prefix; users and roles replicate like it. */
#define REGION_OWN_RULE SPAN("confman/")

struct region_state *region_state_open(struct alloc *alloc, struct kv *kv, struct auth *auth,
                                       struct regions **table);
void region_state_close(struct region_state *s); /* also closes its table; s may be NULL */
/* Releases the output of the previous command. */
void region_command_begin(struct region_state *s);

/* Enables the rules that members below MACHINE_LEVEL_RECOVERY lack. The entries that a comparison
 * overwrites are kept, and so are conflicts when the region leaves. A lost transfer of a bounded
 * counter's share is a conflict. A repair also compares types and versions. REGION_DO_GOSSIP and
 * REGION_DO_ENTRY use `number`, and REGION_DO_ORIGIN uses `chain` and lists the records that may
 * be in both histories. A restored region trusts its own records. Call before each
 * region_execute_command. */
void region_set_recovery_rules(struct region_state *s, bool enabled);
/* Enables the rules that members below MACHINE_LEVEL_REVOCATIONS lack. A conflict with the reason
 * "revoked" names the region that revoked, instead of the home that enforced it. A region that
 * leaves keeps its service accounts and logouts. Call before each region_execute_command. */
void region_set_revocation_rules(struct region_state *s, bool enabled);
/* Enables the rules that members below MACHINE_LEVEL_CASCADE lack. The deletion of a Vault mount or
 * AppRole revokes what another home wrote below it. The deletion of a secret's version is a
 * revocation too. Call before each command that may write shared keys. */
void region_set_cascade_rules(struct region_state *s, bool enabled);
/* Enables the rules that members below MACHINE_LEVEL_VAULT_MERGE lack. Narrowing a Vault role is a
 * revocation (restriction.h), a revoked Vault policy leaves its last text, and the bookkeeping keys
 * of the mount table get no conflicts. Call before each command that may write shared keys. */
void region_set_vault_rules(struct region_state *s, bool enabled);
/* Enables the rules that members below MACHINE_LEVEL_REWINDS lack. A home that wrote after its disk
 * was rolled back renumbers those writes, and one that may have lost writes starts an era (era.h).
 * A discarded deletion is a conflict if the value may come back. Tombstones are held while a region
 * is removed (extra.c). The chain hashes of unconfirmed own records are kept, and a missing one
 * counts as a fork (beat.c). Call before each command that may write shared keys. */
void region_set_rewind_rules(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 18, which docs/internals/invariants.md lists. Call before
 * each command that may write shared keys. */
void region_set_failover_rules(struct region_state *s, bool enabled);
/* The same for cluster version 20: eras survive every change of a prefix's rule, and a mount's
 * lowered TTLs follow the mount. */
void region_set_era_rules(struct region_state *s, bool enabled);
/* The same for cluster version 21: a conflict omits a secret's destroyed versions, and the notes on
 * resolved conflicts get no conflicts. */
void region_set_conflict_rules(struct region_state *s, bool enabled);

/* Returns the user whose deletion the last command learned of by a comparison, or an empty span.
 * If the user was created again, the comparison shows no other trace of the deletion. */
struct span region_deleted_user(const struct region_state *s);

struct region_done {
    enum err err;    /* on error, nothing has changed */
    uint8_t outcome; /* enum region_outcome, if the command was a record */
    bool began;      /* a store transaction is open, and the caller must end it */
};
struct region_done region_execute_command(struct region_state *s, const struct region_command *c,
                                          int64_t now_ms, struct arena *arena);
/* Returns the error that executing a RULE or UNSHARE change would, and changes nothing. */
struct region_change;
enum err region_check_rule_change(struct region_state *s, const struct region_change *c,
                                  struct arena *arena) MUST_CHECK;

/* ---- local writes ---- */

/* Checks whether this region may execute op. Both branches of a transaction are checked, so the
 * result does not depend on its compares. */
void region_verdict(const struct region_state *s, const struct kv_op *op,
                    struct region_verdict *out);

/* Replaces operations on CRDT keys with puts of the merged values, in the transaction branches that
 * will run, and adds the size of the changes to v->ops and v->bytes. Returns an error if an
 * operation is invalid. */
enum err region_resolve_crdt_put(struct region_state *s, struct kv_put *put,
                                 struct region_verdict *v, struct arena *arena) MUST_CHECK;
enum err region_resolve_crdt_txn(struct region_state *s, struct kv_txn *txn,
                                 struct region_verdict *v, struct arena *arena) MUST_CHECK;

struct region_write_info {
    int64_t time_ms;
    struct span author, request;
};
void region_write_begin(struct region_state *s, uint32_t group); /* call after kv_begin */
/* Call after kv_end. Writes a replication record if any of the changed keys is shared with other
 * regions. */
void region_write_end(struct region_state *s, const struct kv_change *changes, size_t n,
                      const struct region_write_info *info, struct arena *arena);
/* Writes a record for the user or role if it differs from its last replicated state. */
void region_replicate_auth_change(struct region_state *s, enum region_space space, struct span name,
                                  const struct region_write_info *info);

/* ---- checkpoint: docs/internals/formats/disk.md ---- */

/* Appends the replication state except tombstones, users and roles. Returns a pinned snapshot, from
 * which region_save_entries writes the omitted items in steps. */
struct region_pin *region_state_save(struct region_state *s, struct buf *out);
/* Returns true if entries remain. */
bool region_save_entries(struct region_pin *p, size_t budget_bytes, struct buf *out);
void region_pin_close(struct region_pin *p);                                    /* p may be NULL */
enum err region_state_load(struct region_state *s, struct span *in) MUST_CHECK; /* s must be new */
enum err region_load_entries(struct region_state *s, struct span *in) MUST_CHECK;
