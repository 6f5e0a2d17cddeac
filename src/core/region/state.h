/* state: how core/machine drives a region's state, in the order of the log. */
#pragma once
#include "core/auth/auth.h"
#include "core/kv/kv.h"
#include "core/region/command.h"
#include "core/region/region.h"

#define REGION_OWN_RULE SPAN("confman/") /* users and roles belong to this rule, too */

struct region_state *region_open(struct alloc *alloc, struct kv *kv, struct auth *auth,
                                 struct regions **table);
void region_close(struct region_state *s); /* with its table; NULL will do */
/* Forgets what the last command gave out. */
void region_command_begin(struct region_state *s);

struct region_done {
    enum err err;    /* then nothing has changed */
    uint8_t outcome; /* of a record */
    bool began;      /* a transaction of the store is open: the caller ends it */
};
struct region_done region_execute(struct region_state *s, const struct region_command *c,
                                  int64_t now_ms, struct arena *arena);

/* ---- writes of this region ---- */

/* Of a transaction both branches count, so the verdict does not depend on its compares. */
void region_verdict(const struct region_state *s, const struct kv_op *op,
                    struct region_verdict *out);

/* Replaces operations on typed keys by their results, in the branches that will be taken, and adds
 * the changed parts to the verdict's ops and bytes. An error tells why one cannot be done. */
enum err region_plan_put(struct region_state *s, struct kv_put *put, struct region_verdict *v,
                         struct arena *arena) MUST_CHECK;
enum err region_plan_txn(struct region_state *s, struct kv_txn *txn, struct region_verdict *v,
                         struct arena *arena) MUST_CHECK;

struct region_about {
    int64_t time_ms;
    struct span author, request;
};
void region_write_begin(struct region_state *s, uint32_t group); /* after kv_begin */
/* After kv_end: makes the record, if shared keys are among the changes. */
void region_wrote(struct region_state *s, const struct kv_change *changes, size_t n,
                  const struct region_about *about, struct arena *arena);
/* Makes a record of the user or role, if it differs from its last one. */
void region_wrote_auth(struct region_state *s, enum region_space space, struct span name,
                       const struct region_about *about);

/* ---- checkpoint: docs/formats/disk.md ---- */

/* Appends all but tombstones, users and roles. Those follow in steps, as they are now. */
struct region_pin *region_save(struct region_state *s, struct buf *out);
bool region_save_entries(struct region_pin *p, size_t budget_bytes, struct buf *out); /* more */
void region_pin_close(struct region_pin *p);                              /* NULL will do */
enum err region_load(struct region_state *s, struct span *in) MUST_CHECK; /* into a new one */
enum err region_load_entries(struct region_state *s, struct span *in) MUST_CHECK;
