/* hcl: the part of HCL version 1 that Vault's policies are written in, read as JSON.
 *
 * Attributes, blocks with labels, strings, heredocs, numbers, truth values, lists, objects and all
 * three kinds of comments. A text that begins with a brace is JSON. Blocks of one name become a
 * list, as in HCL's own JSON form: `path "a" { x = 1 }` is {"path": [{"a": {"x": 1}}]}. Pure. */
#pragma once
#include "wire/json/json.h"

enum { HCL_DEPTH_MAX = 32, HCL_WHY_MAX = JSONR_WHY_MAX };

/* An object for json_decref, or NULL: why (HCL_WHY_MAX bytes) tells the line and the reason. */
json_t *hcl_read(struct span text, char *why);
