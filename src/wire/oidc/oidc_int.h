/* oidc_int: what the files of this folder share. */
#pragma once
#include "base/buf.h"
#include "wire/json/json.h"
#include "wire/oidc/oidc.h"

json_t *oidc_object(struct span text); /* NULL: it is no JSON object */
/* A member that is a text, copied; none: empty. */
struct span oidc_member(const json_t *object, const char *name, struct arena *arena);

/* Cuts up to a byte off the front, at its first place or its last; false: it is not there. */
bool oidc_cut(struct span *rest, uint8_t at, bool last, struct span *front);

static inline int oidc_at_most(struct span text, size_t max) /* for %.*s */
{
    return (int)(text.len < max ? text.len : max);
}
