/* policy_int: what the readers of both kinds of policies share. */
#pragma once
#include "core/policy/policy.h"

/* Formats why; false. */
__attribute__((format(printf, 2, 3))) bool policy_refuse(char *why, const char *format, ...);
/* The text as JSON. keys: the names that may stand at its top, as in policy_keys_known. */
json_t *policy_parse(struct span text, const char *keys, char *why);
/* keys: names with a blank between them. */
bool policy_keys_known(json_t *object, const char *keys, char *why);
/* Appends [label, body] for each labelled block, whichever way HCL or JSON nests them. */
bool policy_blocks(json_t *blocks, json_t *out, char *why);
