/* Finds dry_run in the query, the headers and the body of a request. */
#include "api/http/dry_run.h"
#include "wire/jdoc/jdoc.h"

static enum err note_dry_run(void *context, struct span name, struct span value)
{
    bool *wanted = context;
    *wanted |= (span_is(name, "dry_run") || span_is(name, "dry-run")) &&
               !http_is_word(value, "false") && !span_is(value, "0");
    return ERR_OK;
}

bool http_strip_dry_run_prefix(struct span *path)
{
    bool found = span_starts(*path, SPAN(DRY_RUN_PREFIX "/"));
    if (found)
        *path = span_from(*path, sizeof(DRY_RUN_PREFIX) - 1);
    return found;
}

bool http_wants_dry_run(const struct http_request *http, struct arena *arena)
{
    bool wanted = false;
    for (size_t i = 0; i < http->header_count; i++)
        note_dry_run(&wanted, http->headers[i].name, http->headers[i].value);
    /* The query cannot be decoded beyond a malformed percent escape. To be safe, treat such a query
     * as a request for a dry run if it contains "dry" anywhere. */
    if (http_query_each(http->query, arena, note_dry_run, &wanted) != ERR_OK)
        return wanted || memmem(http->query.data, http->query.len, "dry", 3);
    return wanted;
}

bool http_body_wants_dry_run(struct span body, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    /* Parse the body only if it may contain the name "dry_run", either literally or spelled with
     * Unicode escapes. Each substring search is preceded by a memchr for one of its bytes, which is
     * much faster. */
    bool possible =
        body.len &&
        ((memchr(body.data, '_', body.len) && span_contains(body, SPAN("\"dry_run\""))) ||
         (memchr(body.data, '\\', body.len) && span_contains(body, SPAN("\\u00"))));
    if (!possible || jdoc_read(body, arena, &doc, &error) != ERR_OK)
        return false;
    const struct jdoc *field = jdoc_get(doc, "dry_run");
    return field && (field->type != JDOC_BOOL || field->truth);
}
