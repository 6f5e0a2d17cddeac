/* hcl: parses the subset of HCL version 1 that Vault policies use into JSON.
 *
 * It supports attributes, blocks with labels, strings, heredocs, numbers, booleans, lists, objects
 * and all three kinds of comments. A text that starts with a brace is parsed as JSON. Blocks with
 * the same name become a list, as in HCL's own JSON form: `path "a" { x = 1 }` is {"path": [{"a":
 * {"x": 1}}]}. Pure. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

enum { HCL_DEPTH_MAX = 32, HCL_WHY_MAX = JSONR_WHY_MAX };

/* Returns an object that the caller frees with json_decref. On error, returns NULL and writes the
 * line and reason to why (HCL_WHY_MAX bytes). */
json_t *hcl_parse_to_json(struct span text, char *why);

/* Like hcl_parse_to_json, but also records the positions of names and objects in `offsets`.
 *
 * Passing an arena enables more of HCL's syntax: escapes such as \x41, quotes inside "${}", and
 * removal of the indentation in <<- heredocs. Policies are parsed without an arena, because members
 * of every release must interpret them identically. */
json_t *hcl_parse_with_source_offsets(struct span text, json_t *offsets, struct arena *arena,
                                      char *why);
/* Finds the source line that defines the field `name` of `object`, for an error message. If `name`
 * is "", it finds the line of the object's opening brace. Returns an offset within that line, not
 * counting a byte order mark, or 0 if the line is unknown. */
size_t hcl_find_source_offset(const json_t *offsets, const json_t *object, const char *name);
