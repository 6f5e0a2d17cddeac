/* project_leaver: changes a member, and deals with the keys that a leaver has seen. */
#pragma once
#include "cli/request.h"

extern const struct cli_option opt_rotate_keys;

/* Sends the verb's request. The verb has the options --rotate-keys and --grace. */
int cli_change_member(const struct options *o, struct arena *arena);
