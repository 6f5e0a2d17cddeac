/* Validates paths and parses responses of an external Vault or OpenBao; see provider.h. */
#include "link/provider/provider.h"
#include "wire/jdoc/jdoc.h"

/* Rejects "." and "..", because permissions are granted by prefix and a path must not escape its
 * prefix. Also rejects auth/token/, with or without a Vault namespace before it, because
 * auth/token/lookup-self would reveal our own Vault token. */
const char *secret_provider_validate_path(struct span path)
{
    for (size_t from = 0, i = 0; i <= path.len; i++) {
        if (i < path.len && path.data[i] != '/')
            continue;
        struct span rest = span_from(path, from), part = span_of(rest.data, i - from);
        if (!part.len || span_is(part, ".") || span_is(part, ".."))
            return "has a path with an empty part, \".\" or \"..\"";
        if (span_starts(rest, SPAN("auth/token/")) ||
            (!from && (span_is(part, "auth") || span_is(part, "sys"))))
            return "names auth/ or sys/, which references may not read";
        from = i + 1;
    }
    return NULL;
}

static struct span data_of(const struct jdoc *answer, struct arena *arena)
{
    const struct jdoc *data = jdoc_get_typed(answer, "data", JDOC_OBJECT);
    if (jdoc_get_typed(jdoc_get_typed(data, "metadata", JDOC_OBJECT), "version", JDOC_NUMBER) &&
        data->n == 2)
        data = jdoc_get_typed(data, "data", JDOC_OBJECT);
    if (!data)
        return SPAN_NONE;
    return jdoc_serialize(data, arena);
}

bool secret_provider_parse_response(struct span body, struct arena *arena,
                                    struct provider_response *out)
{
    struct jdoc *answer;
    struct jdoc_fault error;
    if (jdoc_read(body, arena, &answer, &error) != ERR_OK || answer->type != JDOC_OBJECT)
        return false;
    const struct jdoc *auth = jdoc_get_typed(answer, "auth", JDOC_OBJECT),
                      *lease = auth ? auth : answer;
    const struct jdoc *id = jdoc_get_typed(lease, "lease_id", JDOC_STRING);
    const struct jdoc *seconds = jdoc_get_typed(lease, "lease_duration", JDOC_NUMBER);
    const struct jdoc *renewable = jdoc_get_typed(lease, "renewable", JDOC_BOOL);
    *out = (struct provider_response){ .data = data_of(answer, arena),
                                       .lease_id = id ? id->text : SPAN_NONE,
                                       .renewable = renewable && renewable->truth };
    if (seconds && !jdoc_decimal_count(jdoc_decimal(seconds->text), &out->lease_s))
        return false;
    if (out->lease_s > PROVIDER_LEASE_MAX_S)
        out->lease_s = PROVIDER_LEASE_MAX_S;
    return out->lease_id.len <= PROVIDER_LEASE_ID_MAX;
}
