/* policy_int: parsing helpers shared by ACL policies and password policies. */
#pragma once
#include "core/policy/policy.h"

/* Formats an error message into why, and returns false. */
__attribute__((format(printf, 2, 3))) bool policy_set_error(char *why, const char *format, ...);
/* Parses HCL or JSON. `known_fields` is a space-separated list of the allowed top-level names. */
json_t *policy_parse_hcl_or_json(struct span text, const char *known_fields, char *why);
/* True if every field of the object is in `known_fields`, a space-separated list. */
bool policy_has_only_known_fields(json_t *object, const char *known_fields, char *why);
/* Appends [label, body] to out for each labelled block, however HCL or JSON nests the blocks. */
bool policy_collect_hcl_blocks(json_t *blocks, json_t *out, char *why);
