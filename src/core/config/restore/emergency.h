/* emergency: a change that an approver makes alone, and that a second person reviews afterwards.
 *
 * Its transaction also writes a draft that is published already, and a key below
 * "confman/emergency/PROJECT/" (core/project/review.h). The approval of that draft deletes the key.
 * While the key exists, the draft is listed as unreviewed, and is never deleted by retention. */
#pragma once
#include "core/config/config.h"

struct guard_iterator;

enum {
    EMERGENCIES_MAX = 100,         /* of one project, that await their review */
    EMERGENCY_BYTES_MAX = 8 << 20, /* of one, which is stored twice: also as its draft */
    EMERGENCY_REASON_MAX = DRAFT_TITLE_MAX,
};

/* Checks that the caller may make the planned changes in an emergency, and names their project. */
enum err emergency_check(const struct change_set *c, const struct kv *kv, struct arena *arena,
                         struct span *project, const char **why) MUST_CHECK;
/* Adds the draft and the key to c->txn, and sets c->emergency_draft. `list` has the changes. */
enum err emergency_add_record(struct change_set *c, struct span project, const struct jdoc *list,
                              const struct kv *kv, struct arena *arena) MUST_CHECK;
/* Returns why a rollback in an emergency must not change this value under its project's guard, or
 * NULL. The rollback returns to `revision`. */
const char *emergency_refusal(const struct guard_iterator *w, int64_t revision);

bool emergency_is_unreviewed(const struct kv *kv, struct span project, int64_t draft,
                             struct arena *arena);
/* Plans the approval or rejection of an unreviewed emergency's draft, apart from its event. */
void emergency_review(struct change_set *c, const struct draft *d, const struct kv *kv,
                      struct arena *arena);
/* Plans what the deletion of an unreviewed emergency's draft needs in addition. */
void emergency_delete(struct change_set *c, const struct draft *d, struct arena *arena);
/* Writes the field "unreviewed_emergencies", with the numbers of the drafts, if there are any. */
void emergency_write_unreviewed(struct jsonw *w, const struct kv *kv, struct span project,
                                struct arena *arena);
/* Writes the field "emergency" of a draft that records one. */
void emergency_write_json(struct jsonw *w, const struct kv *kv, struct span project, int64_t draft,
                          struct arena *arena);
/* Returns the project from the state key of an emergency's draft, or else an empty span. */
struct span emergency_project_of(const struct kv_version *state, struct arena *arena);
