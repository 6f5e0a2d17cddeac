/* directory_int: what the files of this folder share. */
#pragma once
#include "api/rest/directory/directory.h"
#include "base/format.h"
#include "base/sort.h"
#include "base/text.h"
#include "core/project/plan.h"

#define DIRECTORY_PUSH(d, list, item) VEC_PUSH(list, (d)->arena.alloc, item)

/* Selects the object with this name, or all whose names start with it. */
struct object_selector {
    const struct object_kind *kind;
    struct span name;
    bool is_prefix;
};

/* ---- object.c ---- */

void directory_add(struct directory *d, struct directory_objects *list,
                   const struct object_kind *kind, struct span name);
void directory_sort_array(void *items, size_t n, size_t size, sort_compare_fn *compare,
                          struct arena *arena);
void directory_sort(struct directory *d, struct directory_objects *list);
struct managed_object *directory_find(const struct directory_objects *list,
                                      const struct object_kind *kind, struct span name);
bool directory_selects(struct object_selector s, struct span name);
bool directory_selects_any(struct object_selector s, const struct directory_objects *list);
/* No name in the sorted list may be a prefix of another. */
bool directory_has_prefix_of(const struct directory_objects *prefixes,
                             const struct object_kind *kind, struct span name);
/* Finds the object that a store key holds. Returns false if it holds none. */
bool directory_object_of_key(struct span key, struct managed_object *out);
/* Returns the object's name in the record of its directory. */
struct span directory_recorded_key(const struct managed_object *x, struct arena *arena);
/* Refuses the directory with a message that concerns the object `x`, which may be NULL. */
__attribute__((format(printf, 4, 5))) void directory_fail(struct directory *d, enum err e,
                                                          const struct managed_object *x,
                                                          const char *format, ...);

/* ---- kinds.c ---- */

/* Returns the normal form of a config's value and type, as the REST API has them. */
struct span directory_normalize_config(const struct jdoc *value, struct span type,
                                       struct arena *arena);
struct span directory_encode_quota(const struct limit_rule *rule, bool with_zeros,
                                   struct arena *arena);
struct span directory_encode_project(const struct project *p, struct arena *arena);
const char *directory_url_path(const struct object_kind *kind, struct span name,
                               struct arena *arena);
/* Parses a PUT request with the route's own parser. If it is invalid, returns NULL and sets
 * *error. */
const struct rest_call *directory_parse_put(const char *path, struct span body, struct arena *arena,
                                            struct directory_error *error);

/* ---- role.c ---- */

struct span directory_normalize_role(const struct jdoc *value, struct arena *arena,
                                     struct directory_error *error);
struct span directory_encode_role(struct auth_permissions role, struct arena *arena);

/* ---- stored.c ---- */

/* Refuses the directory unless the caller may read all selected objects. */
bool directory_may_read(struct directory *d, struct object_selector s);
/* Adds the next names below an owned prefix to d->absent. Returns true if more follow. */
bool directory_list(struct directory *d, struct object_selector s);
/* Returns the normal form of a stored object, in d->scratch. It is empty if there is none. */
struct span directory_load(struct directory *d, const struct managed_object *x);
/* True for the roles and the guard of a project, which no directory manages. */
bool directory_is_derived(const struct directory *d, const struct object_kind *kind,
                          struct span name);

/* ---- request.c ---- */

/* Reads what the request defines and owns, and confines that to its project. */
bool directory_read_request(struct directory *d);
/* Refuses an object that is outside the directory's project. */
void directory_check_bounds(struct directory *d, const struct managed_object *x);

/* ---- compare.c ---- */

void directory_add_write(struct directory *d, struct change x);

/* ---- flags.c ---- */

/* Says that a flag stays off, although its file has it on. */
void directory_warn_of_switch(struct directory *d, const struct managed_object *flag);

/* ---- projects.c ---- */

/* Adds the compares that keep valid what the changes of projects were planned from. */
void directory_guard_projects(const struct directory *d, struct change_set *c);

/* ---- review.c ---- */

struct span directory_digest_text(uint64_t digest, struct arena *arena);

/* ---- stages ---- */

/* The following functions are stages of the comparison. They return true if they have more to do,
 * and may keep their place in d->at. */
bool directory_plan_projects(struct directory *d);       /* projects.c */
bool directory_plan_steps(struct directory *d);          /* steps.c */
bool directory_warn_of_idle_owns(struct directory *d);   /* owns.c */
bool directory_check_prerequisites(struct directory *d); /* flags.c */
bool directory_check_whole(struct directory *d);         /* review.c */
bool directory_check_conflicts(struct directory *d);
bool directory_check_record(struct directory *d);
bool directory_explain_changes(struct directory *d);
