/* review: the two ways in which a change of a reviewed environment needs no approval first.
 *
 * In an emergency, an approver writes alone, and a second person reviews the change afterwards.
 * Until then it has a key below "confman/emergency/PROJECT/". The permission on that prefix is the
 * permission to make and to review emergency changes.
 *
 * With Git as the review, only one CI key writes the environments of `git_review`, and only root
 * manages that key. These environments are always in `review` too. */
#pragma once
#include "core/project/project.h"

struct deriver;

/* Sets the fields emergencies, git_review and git_key, after the others. Returns why it cannot. */
const char *project_parse_review(const struct jdoc *object, struct arena *arena, struct project *p);
/* Writes those that differ from their defaults, so that release 0.4 gets no field it ignores. */
void project_write_review(struct jsonw *w, const struct project *p);

/* True for the environments of `git_review`, their ancestors and descendants, and "default". */
bool project_git_governs(const struct kv *kv, const struct project *p, struct span environment,
                         struct arena *arena);
/* Returns the user of the key that writes them, or an empty span if there are none. */
struct span project_git_user(const struct project *p, struct arena *arena);
bool project_is_git_user(const struct kv *kv, struct span project, struct span user,
                         struct arena *arena);
/* Returns why the record `p` cannot newly name its key for Git, or NULL. */
const char *project_git_key_error(const struct kv *kv, const struct auth *auth,
                                  const struct project *p, struct arena *arena);

struct span project_emergencies_prefix(struct span project, struct arena *arena);

void derive_review(struct deriver *d, enum project_role_kind kind, struct project_scope scope);
