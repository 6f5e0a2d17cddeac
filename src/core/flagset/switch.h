/* Recognizes a flag that looks switched off, but is not. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

#define FLAG_STILL_ON_WARNING                                                                      \
    "a flag with \"enabled\": false or \"kill\": true serves its default variant, which is on "    \
    "here; to switch it off, use confman flag disable"

/* True if the flag is killed, but serves a default variant that means "on" and is not its off
 * variant. */
bool flagset_is_killed_but_on(struct span definition, struct arena *arena);
