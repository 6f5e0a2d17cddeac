/* oidc_int: declarations shared by the files of wire/oidc. */
#pragma once
#include "base/buf.h"
#include "wire/json/json.h"
#include "wire/oidc/oidc.h"

json_t *oidc_parse_json_object(struct span text); /* Parses a JSON object, or returns NULL. */
/* Returns a copy of a string field, or an empty span. */
struct span oidc_copy_string_field(const json_t *object, const char *name, struct arena *arena);

/* Splits *rest at the first (or last) occurrence of a byte, and stores the part before it in
 * *front. Returns false if the byte does not occur. */
bool oidc_split_at_byte(struct span *rest, uint8_t separator, bool at_last_occurrence,
                        struct span *front);

/* Returns the text's length, limited to `max`, as an int for printf's "%.*s". */
static inline int oidc_clamp_length(struct span text, size_t max)
{
    return (int)(text.len < max ? text.len : max);
}
