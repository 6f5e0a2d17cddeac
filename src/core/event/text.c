/* The table of events, and the text that is made from it. */
#include "core/event/event.h"
#include "base/format.h"
#include "base/text.h"
#include "wire/json/json.h"

const struct event_row event_rows[EVENT_KINDS] = {
#define EVENT(NAME, kind, action, told, page, sentence)                                            \
    { kind, action, EVENT_TOLD_##told, page, sentence },
#include "core/event/event.def"
#undef EVENT
};

/* ---- names ---- */

/* The rows of one kind are adjacent. */
enum event_kind event_first_of_kind(enum event_kind kind)
{
    while (kind > 0 && strcmp(event_rows[kind - 1].kind, event_rows[kind].kind) == 0)
        kind--;
    return kind;
}

struct span event_type(enum event_kind kind, struct arena *arena)
{
    const struct event_row *row = &event_rows[kind];
    char *text = arena_text(
        arena, ARENA_JOIN(arena, span_text(row->kind), SPAN("."), span_text(row->action)));
    for (char *space = text; (space = strchr(space, ' ')) != NULL;)
        *space = '_';
    return span_text(text);
}

/* An underscore can stand for a space. */
static bool is_name(struct span given, const char *name)
{
    size_t i = 0;
    while (i < given.len && name[i] &&
           (given.data[i] == (uint8_t)name[i] || (given.data[i] == '_' && name[i] == ' ')))
        i++;
    return i == given.len && !name[i];
}

bool event_list_has(struct span list, enum event_kind kind)
{
    const struct event_row *row = &event_rows[kind];
    while (list.len) {
        struct span item = span_cut(&list, ','), action = item, noun = span_cut(&action, '.');
        bool is_whole = noun.len == item.len;
        if (is_name(noun, row->kind) && (is_whole || is_name(action, row->action)))
            return true;
        /* Users know segments as a part of flags, and a project's accounts as its keys. */
        if ((span_is(item, "flag") && strcmp(row->kind, "segment") == 0) ||
            (span_is(item, "key") && strcmp(row->kind, "service account") == 0))
            return true;
    }
    return false;
}

bool event_list_is_valid(struct span list)
{
    while (list.len) {
        struct span item = span_cut(&list, ',');
        enum event_kind kind = 0;
        while (kind < EVENT_KINDS && !event_list_has(item, kind))
            kind++;
        if (kind == EVENT_KINDS)
            return false;
    }
    return true;
}

const char *event_kind_names(struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    for (enum event_kind kind = 0; kind < EVENT_KINDS; kind++)
        if (event_first_of_kind(kind) == kind)
            buf_format(&b, "%s%s", kind ? ", " : "", event_rows[kind].kind);
    return arena_take_text(arena, &b);
}

/* ---- templates ---- */

/* The path is NAMESPACE/SERVICE/HOST/ID. A whole host has no service. */
static struct span describe_instance(struct span path, struct arena *arena)
{
    span_cut(&path, '/');
    struct span service = span_cut(&path, '/'), host = span_cut(&path, '/');
    return service.len ? ARENA_JOIN(arena, SPAN("instance "), path, SPAN(" of service "), service)
                       : ARENA_JOIN(arena, SPAN("host "), host);
}

/* The event belongs to a reader, so only its key tells the object's kind and owner. */
static struct span describe_shared(const struct event *e, struct arena *arena)
{
    struct event own;
    if (!event_subject_of_key(e->key, &own))
        return e->object;
    return ARENA_JOIN(arena, span_text(event_rows[own.kind].kind), SPAN(" "), e->object,
                      SPAN(" of project "), own.project);
}

static struct span field_of(const struct event *e, struct span name, struct arena *arena)
{
    if (span_is(name, "shared"))
        return describe_shared(e, arena);
    if (span_is(name, "instance"))
        return describe_instance(e->object, arena);
    if (span_is(name, "number"))
        return arena_format_span(arena, "%lld", (long long)e->number);
    return span_is(name, "object")        ? e->object
           : span_is(name, "environment") ? e->environment
           : span_is(name, "namespace")   ? e->name_space
           : span_is(name, "project")     ? e->project
           : span_is(name, "actor")       ? e->actor
                                          : e->details;
}

static struct span fill(const char *start, const char *template, const struct event *e, bool is_url,
                        struct arena *arena)
{
    struct buf b;
    size_t part = 0; /* where the part in brackets begins */
    bool is_empty = false;
    buf_open(&b, arena->alloc);
    buf_text(&b, start);
    for (const char *at = template; *at && *at != '|'; at++) {
        if (*at == '{') {
            const char *end = strchr(at, '}');
            struct span value = field_of(e, span_of(at + 1, (size_t)(end - at - 1)), arena);
            is_empty = !value.len;
            if (is_url)
                percent_encode(value, "", &b);
            else
                buf_span(&b, value);
            at = end;
        } else if (*at == '[') {
            part = b.len;
        } else if (*at == ']') {
            b.len = is_empty ? part : b.len;
        } else {
            buf_u8(&b, (uint8_t)*at);
        }
    }
    return arena_take(arena, &b);
}

struct span event_sentence(const struct event *e, struct arena *arena)
{
    return fill("", event_rows[e->kind].sentence, e, false, arena);
}

struct span event_page(const struct event *e, struct arena *arena)
{
    const char *page = event_rows[e->kind].page, *bar = strchr(page, '|');
    return fill("#/", bar && !e->project.len ? bar + 1 : page, e, true, arena);
}

void event_write_json(struct jsonw *w, const struct event *e, struct arena *arena)
{
    jsonw_put_text(w, "type", event_type(e->kind, arena));
    jsonw_put_string(w, "kind", event_rows[e->kind].kind);
    jsonw_put_string(w, "action", event_rows[e->kind].action);
    jsonw_put_time(w, "time", e->at_ms);
    jsonw_put_number_if_set(w, "revision", e->revision);
    jsonw_put_text_if_set(w, "project", e->project);
    jsonw_put_text_if_set(w, "environment", e->environment);
    jsonw_put_text_if_set(w, "namespace", e->name_space);
    jsonw_put_text_if_set(w, "name", e->object);
    jsonw_put_text_if_set(w, "by", e->actor);
    jsonw_put_text_if_set(w, "reason", e->reason);
    jsonw_put_text_if_set(w, "about", e->details);
    jsonw_put_text(w, "sentence", event_sentence(e, arena));
    jsonw_put_text(w, "page", event_page(e, arena));
}
