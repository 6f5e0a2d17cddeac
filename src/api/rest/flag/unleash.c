/* Unleash's frontend API: its context as attributes, and a flag's result as a toggle. */
#include "api/rest/flag/public.h"
#include "base/format.h"
#include "base/text.h"
#include "base/vec.h"
#include "wire/json/json.h"

/* `flag import` puts the variants of an Unleash flag into a second flag with this suffix. */
#define VARIANTS ".variant"

/* ---- the context ---- */

struct attributes {
    struct arena *arena;
    VEC(struct fval_member) list; /* The last of repeated names counts. */
};

static struct fval text_value(struct span text)
{
    return (struct fval){ FVAL_TEXT, .n = (uint32_t)text.len, .text = text.data };
}

static void add(struct attributes *a, struct span name, struct fval value)
{
    struct fval_member m = { .name = name, .value = value };
    VEC_PUSH(&a->list, a->arena->alloc, m);
    if (span_is(name, "userId"))
        add(a, SPAN("targetingKey"), value);
}

static enum err add_parameter(void *context, struct span name, struct span value)
{
    struct attributes *a = context;
    struct span open = SPAN("properties[");
    if (span_starts(name, open) && name.data[name.len - 1] == ']')
        name = span_of(name.data + open.len, name.len - open.len - 1);
    add(a, arena_copy(a->arena, name), text_value(arena_copy(a->arena, value)));
    return utf8_valid(name) && utf8_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
}

static void add_members(struct attributes *a, const struct fval *object)
{
    for (uint32_t i = 0; object && object->type == FVAL_OBJECT && i < object->n; i++)
        add(a, object->members[i].name, object->members[i].value);
}

bool unleash_read_context(const struct public_request *r, const struct fval *posted,
                          struct arena *arena, struct fval *out)
{
    struct attributes a = { .arena = arena };
    add(&a, SPAN("remoteAddress"), text_value(r->address));
    enum err e = http_query_each(r->http->query, arena, add_parameter, &a);
    add_members(&a, fval_find(posted, SPAN("properties")));
    add_members(&a, posted);
    struct fval_member *members = ARENA_ARRAY(arena, struct fval_member, a.list.n);
    memcpy(members, a.list.items, a.list.n * sizeof(*members));
    *out = fval_make_object(members, (uint32_t)a.list.n, arena);
    VEC_CLOSE(&a.list, arena->alloc);
    return e == ERR_OK;
}

/* As with Unleash's default stickiness, a percentage takes the session if there is no user. The
 * session is only a fallback, so that no list of users can match it. */
static struct flag_result evaluate(struct public_request *r, struct span name, struct arena *arena)
{
    struct flag_result result = { .reason = FLAG_FAILED };
    const struct fval *values = r->context.values, *session = fval_find(values, SPAN("sessionId"));
    (void)flagset_evaluate_named(r->set, name, &r->context, &result);
    if (result.error != FLAG_NO_TARGETING_KEY || !session)
        return result;
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    struct fval_member *members = ARENA_ARRAY(&scratch, struct fval_member, values->n + 1);
    memcpy(members, values->members, values->n * sizeof(*members));
    members[values->n] = (struct fval_member){ .name = SPAN("targetingKey"), .value = *session };
    struct fval with_key = { FVAL_OBJECT, .n = values->n + 1, .members = members };
    struct flag_context context = r->context;
    context.values = &with_key;
    (void)flagset_evaluate_named(r->set, name, &context, &result);
    arena_close(&scratch);
    return result;
}

/* ---- toggles ---- */

static bool is_enabled(const struct flag_result *result)
{
    if (result->reason == FLAG_FAILED || !result->value.len || span_is(result->value, "false"))
        return false;
    return span_is(result->value, "true") ||
           (result->reason != FLAG_DISABLED && !span_is(result->variant, "off"));
}

/* A payload's value is always a string. */
static void write_payload(struct jsonw *w, struct span json)
{
    bool is_text = json.data[0] == '"', is_json = json.data[0] == '{' || json.data[0] == '[';
    jsonw_put_object(w, "payload");
    jsonw_put_string(w, "type", is_text ? "string" : is_json ? "json" : "number");
    if (is_text)
        jsonw_put_raw(w, "value", json);
    else
        jsonw_put_text(w, "value", json);
    jsonw_object_end(w);
}

/* Returns the variant object that an imported flag gives, or an empty span. */
static struct span imported_variant(struct public_request *r, struct span name, struct arena *arena)
{
    char why[FLAG_WHY_MAX];
    struct fval object;
    name = ARENA_JOIN(arena, name, SPAN(VARIANTS));
    if (!flagset_public_has(r->flags, name))
        return SPAN_NONE;
    struct span json = evaluate(r, name, arena).value;
    bool fits = json.len && fval_read(json, arena, &object, why) == ERR_OK &&
                fval_find(&object, SPAN("name")) && fval_find(&object, SPAN("enabled"));
    return fits ? json : SPAN_NONE;
}

static void write_toggle(struct jsonw *w, struct span name, const struct flag_result *result,
                         struct span imported)
{
    bool has_variant = !span_is(result->value, "true");
    jsonw_object(w);
    jsonw_put_text(w, "name", name);
    jsonw_put_bool(w, "enabled", true);
    jsonw_put_bool(w, "impressionData", false);
    if (imported.len) {
        jsonw_put_raw(w, "variant", imported);
    } else {
        jsonw_put_object(w, "variant");
        jsonw_put_text(w, "name", has_variant ? result->variant : SPAN("disabled"));
        jsonw_put_bool(w, "enabled", has_variant);
        jsonw_put_bool(w, "feature_enabled", true);
        if (has_variant)
            write_payload(w, result->value);
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}

static bool holds_variants_of_another(const struct public_request *r, struct span name)
{
    size_t suffix = sizeof(VARIANTS) - 1;
    return name.len > suffix && span_is(span_from(name, name.len - suffix), VARIANTS) &&
           flagset_public_has(r->flags, span_of(name.data, name.len - suffix));
}

void unleash_write_toggle(struct public_request *r, struct span name, struct arena *arena,
                          struct jsonw *w)
{
    if (holds_variants_of_another(r, name))
        return;
    struct flag_result result = evaluate(r, name, arena);
    if (!is_enabled(&result))
        return;
    struct span imported = imported_variant(r, name, arena);
    write_toggle(w, name, &result, imported);
    /* Code that was written for Unleash knows the name without the project's prefix. */
    struct span short_name = span_from(name, r->prefix.len);
    if (!span_starts(short_name, r->prefix))
        write_toggle(w, short_name, &result, imported);
}
