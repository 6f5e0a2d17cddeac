/* sharing: the rules for giving and ending shares (core/project/share.h), and for the references
 * that cross from one project to another. */
#pragma once
#include "core/config/config.h"
#include "core/project/share.h"

struct project_plan;
struct reference;

struct share_plan {
    struct kv_txn txn; /* has no operation if nothing changes */
    const char *detail, *warning;
};
/* Plans to give the share. Errors: ERR_PROJECT_NOT_FOUND, ERR_NOT_FOUND, ERR_PROJECT_CONFLICT. */
enum err sharing_plan_give(const struct config_callbacks *world, const struct kv *kv,
                           const struct share *s, struct arena *arena,
                           struct share_plan *out) MUST_CHECK;
/* Plans to end the share. Errors: ERR_NOT_FOUND, and ERR_PROJECT_CONFLICT if it is in use. */
enum err sharing_plan_end(const struct config_callbacks *world, const struct kv *kv,
                          const struct share *s, bool forced, struct arena *arena,
                          struct share_plan *out) MUST_CHECK;

/* Like project_plan_delete, but also refuses while flags use a segment that the project gives or
 * gets. Without the record of the share, nothing would withhold the segment from them. */
enum err sharing_plan_deletion(const struct config_callbacks *world, const struct kv *kv,
                               struct span project, struct arena *arena,
                               struct project_plan *out) MUST_CHECK;
/* True if the segment's owner has ended its share with the flag's project. */
bool sharing_withholds_segment(const struct kv *kv, struct span segment, struct span flag,
                               struct arena *arena);

/* Returns why a project with which this config is shared could not resolve its value, or NULL. */
const char *sharing_reference_error(const struct kv *kv, const struct change *x,
                                    struct arena *arena);

/* Judges a use of the secret `path` (with its folder) of the project `owner` by a config of
 * `reader`, as the environment reads it. Returns false if the secret is not shared with the reader.
 * Otherwise sets *why to what is wrong with the use, or to NULL. */
bool sharing_judge_secret_use(const struct kv *kv, const struct project *reader, struct span owner,
                              struct span path, struct span environment, struct arena *arena,
                              const char **why);
