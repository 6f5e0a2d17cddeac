/* segment: a named condition that flags use as {"$ref": NAME}.
 *
 * A segment is stored among the flags, as "confman/flag/<environment>/<name>/segment". No flag has
 * a slash in its name, so the two cannot collide. Whatever goes by a flag's key, such as
 * permissions, guards, drafts, history and quotas, therefore covers segments too.
 *
 * Its value is {"condition": RULE, "description": TEXT}. The condition uses no other segment.
 *
 * A *shared* segment is instead a field of "confman/flagset/<environment>", which belongs to no
 * project. If both kinds have a name, the shared one counts, so that a project cannot take over the
 * segment of other teams' flags. */
#pragma once
#include "core/flagset/part.h"
#include "wire/jdoc/jdoc.h"

#define SEGMENT_SUFFIX "/segment"

bool segment_name_is_valid(struct span name);
/* Converts between a segment's name and what its key has in the place of a flag's name. */
struct span segment_stored_name(struct span name, struct arena *arena);
/* Removes the suffix from *name. Returns false, and changes nothing, if it has none. */
bool segment_strip_suffix(struct span *name);

struct span segment_key(struct arena *arena, struct span environment, struct span name);
bool segment_key_split(struct span key, struct span *environment, struct span *name);
bool segment_is_key(struct span key);

/* Returns what is wrong with a definition that is about to be written, or NULL. */
const char *segment_validate(struct span definition, struct arena *arena);

/* Returns a few words such as "2 users plus plan = pro". `project` is its owner, or empty. */
const char *segment_audience(struct span definition, struct span project, struct arena *arena);
/* Applies the fields "users", "rules" and "description" of `change` to *definition, which is empty
 * for a new segment. Returns why that is not possible, or NULL. */
const char *segment_update(struct span *definition, const struct jdoc *change, struct span project,
                           struct arena *arena);

/* Calls `visit` with the name of each "$ref" in the JSON text. A name is valid during that call. */
void segment_visit_references(struct span json, struct alloc *alloc,
                              void (*visit)(void *context, struct span name), void *context);

/* ---- the segments of a set, by their index in flagset_shared ---- */

/* The shared segments come first. */
size_t flagset_count_shared(const struct flagset *s);
/* Returns the name and condition. Only the names in flagset_shared are valid before this call. */
const struct fval_member *flagset_segment(struct flagset *s, size_t i);
/* Does that for the segments of a flag, so that it can be compiled. */
void flagset_load_segments(struct flagset *s, struct span definition);
/* Returns the stored version of a segment that is not shared. */
const struct kv_version *flagset_segment_version(const struct flagset *s, size_t i);
/* True unless segment i is not shared and the reader of the part may not read it. `part` may be
 * NULL. */
bool flagset_part_has_segment(const struct flagset *s, const struct flagset_part *part, size_t i);
