/* pattern: the regular expressions of schemas and flags. They are those of ECMA-262 with the flag
 * u, and pcre2 runs them. Compiling and matching are bounded in steps, depth and memory. Patterns
 * and texts must be valid UTF-8. */
#pragma once
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>
#include <stdbool.h>
#include "base/arena.h"

enum {
    PATTERN_BYTES_MAX = 4096,
    PATTERN_MEMORY_MAX = 8 << 20, /* for compiling one pattern */
    PATTERN_STEPS_MAX = 1000000,
};

struct pattern;
struct pattern_memory {
    struct arena *arena;
    const size_t *used; /* bytes of what the arena stands in */
    size_t limit;
};
/* The context lives in the arena, as does what is compiled with it: nothing is given back. */
pcre2_general_context *pattern_context(struct pattern_memory *m);
/* NULL: *why says so; *too_large: it is not the pattern's fault. The text is not copied. */
struct pattern *pattern_compile(struct span pattern, pcre2_general_context *context,
                                struct arena *arena, struct alloc *scratch, const char **why,
                                bool *too_large);
/* Returns the size of the compiled code. */
size_t pattern_bytes(const struct pattern *pattern);
/* Adds its work to *steps. It sets *stopped and returns false beyond PATTERN_STEPS_MAX. */
bool pattern_match(const struct pattern *pattern, struct span text, pcre2_match_data *data,
                   pcre2_match_context *context, struct alloc *scratch, uint64_t *steps,
                   bool *stopped);
