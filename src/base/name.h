/* name: the rules for the name of a new object in confman's own API. They catch typing errors that
 * nobody can see afterwards. Objects that exist keep their names, so only a creation may ask. */
#pragma once
#include "base/span.h"

/* Each returns what is wrong with the name, as a sentence for the user, or NULL. */
const char *name_error(struct span name);
/* For a name whose parts are separated by slashes. */
const char *name_path_error(struct span path);

/* Returns the byte that stands for `c` in the name of an environment variable. */
static inline uint8_t name_variable_byte(uint8_t c)
{
    if (c >= 'a' && c <= 'z')
        return (uint8_t)(c - 'a' + 'A');
    return (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ? c : '_';
}
