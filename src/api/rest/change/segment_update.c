/* Implements the operation "update" of POST /v1/txn for segments. As with flags (flag_switch.c),
 * each attempt reads the current definition and writes it back changed. */
#include "api/rest/change/change.h"
#include "base/format.h"
#include "core/config/change/segments.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

bool segment_is_update(const struct jdoc *item)
{
    return span_is(jdoc_get_text(item, "op"), "update") &&
           span_is(jdoc_get_text(item, "kind"), "segment");
}

static enum err update(const struct rest_call *call, const struct kv *kv, const struct jdoc *item,
                       struct arena *arena, struct span *definition, const char **detail)
{
    struct span environment = jdoc_get_text(item, "environment"), name = jdoc_get_text(item, "key");
    struct span project = project_name_of(name);
    struct segment_scope scope;
    segment_scope_open(&scope, kv, environment.len ? environment : call->change->environment,
                       arena);
    struct effective_segment old = segment_scope_find(&scope, name);
    bool exists = old.version && !old.shared;
    enum err e =
        exists ? config_authorize_read(call->world, kv_key(old.version), SPAN_NONE) : ERR_OK;
    if (e != ERR_OK)
        return e;
    *definition = exists ? kv_value(old.version) : SPAN_NONE;
    project = project.len && project_exists(kv, project) ? project : SPAN_NONE;
    const char *refusal = segment_update(definition, item, project, arena);
    return refusal ? http_refuse(detail, ERR_BAD_REQUEST, refusal) : ERR_OK;
}

enum err segment_append_update(const struct rest_call *call, const struct kv *kv,
                               const struct jdoc *item, struct arena *arena, struct buf *b,
                               const char **detail)
{
    static const char *const fields[] = { "op",          "kind",        "key",
                                          "environment", "if_version",  "users",
                                          "rules",       "description", NULL };
    enum { FIRST_KEPT = 1, END_KEPT = 5 };
    struct span definition = SPAN("{\"condition\":false}");
    enum err e = kv ? update(call, kv, item, arena, &definition, detail)
                    : change_members(item, fields, arena, detail);
    buf_text(b, b->len ? ",{\"value\":" : "[{\"value\":");
    buf_span(b, definition);
    for (size_t i = FIRST_KEPT; i < END_KEPT; i++)
        if (jdoc_get(item, fields[i])) {
            buf_format(b, ",\"%s\":", fields[i]);
            jdoc_write(jdoc_get(item, fields[i]), b);
        }
    buf_u8(b, '}');
    return e;
}
