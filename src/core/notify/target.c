/* A target's record, its filters, and the hosts that it may have. */
#include "base/format.h"
#include "base/url.h"
#include "core/keys/keys.h"
#include "core/notify/notify.h"
#include "wire/json/json.h"

static bool is_letter_or_digit(uint8_t c)
{
    return (ascii_lower(c) >= 'a' && ascii_lower(c) <= 'z') || (c >= '0' && c <= '9');
}

bool notify_name_is_valid(struct span name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!is_letter_or_digit(name.data[i]) &&
            !(i && (name.data[i] == '-' || name.data[i] == '_')))
            return false;
    return name.len > 0 && name.len <= NOTIFY_NAME_MAX;
}

struct span notify_target_key(struct span project, struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_TARGET), project, SPAN("/"), name);
}

bool notify_has_target(const struct kv *kv, struct span project, struct arena *arena)
{
    struct span prefix = notify_target_key(project, SPAN_NONE, arena);
    return kv_has_keys(kv, prefix, kv_prefix_end(prefix, arena));
}

void notify_target_write(const struct notify_target *t, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "kind", t->kind);
    jsonw_put_text(&w, "host", t->host);
    jsonw_put_texts(&w, "environments", t->environments.items, t->environments.n);
    jsonw_put_texts(&w, "events", t->events.items, t->events.n);
    jsonw_put_text(&w, "created_by", t->created_by);
    jsonw_put_number(&w, "created_ms", t->created_ms);
    jsonw_put_text(&w, "sealed", t->sealed);
    jsonw_object_end(&w);
}

bool notify_read_filter(const struct jdoc *v, struct arena *arena, struct project_names *out)
{
    *out = (struct project_names){ NULL, 0 };
    if (!v)
        return true;
    if (v->type != JDOC_ARRAY || v->n > NOTIFY_FILTER_MAX)
        return false;
    struct span *items = ARENA_ARRAY(arena, struct span, v->n + 1);
    for (uint32_t i = 0; i < v->n; i++) {
        if (v->items[i].type != JDOC_STRING)
            return false;
        items[i] = arena_copy(arena, v->items[i].text);
    }
    *out = (struct project_names){ items, v->n };
    return true;
}

bool notify_target_read(const struct kv_version *record, struct arena *arena,
                        struct notify_target *out)
{
    struct jdoc *v;
    struct jdoc_fault fault;
    if (!record || jdoc_read(arena_copy(arena, kv_value(record)), arena, &v, &fault) != ERR_OK)
        return false;
    *out = (struct notify_target){
        .name = arena_copy(arena, span_from(kv_key(record), keys_prefix(KEYS_TARGET).len)),
        .kind = jdoc_get_text(v, "kind"),
        .host = jdoc_get_text(v, "host"),
        .sealed = jdoc_get_text(v, "sealed"),
        .created_by = jdoc_get_text(v, "created_by"),
        .created_ms = jdoc_get_uint(v, "created_ms", 0)
    };
    out->project = span_cut(&out->name, '/');
    return notify_name_is_valid(out->name) &&
           notify_read_filter(jdoc_get(v, "environments"), arena, &out->environments) &&
           notify_read_filter(jdoc_get(v, "events"), arena, &out->events);
}

bool notify_event_name_is_valid(struct span name)
{
    for (enum event_kind k = 0; k < EVENT_KINDS && !span_contains(name, SPAN(",")); k++)
        if (event_rows[k].told != EVENT_TOLD_NEVER && event_list_has(name, k))
            return true;
    return span_is(name, NOTIFY_DEFAULT_EVENTS);
}

bool notify_target_wants(const struct notify_target *t, const struct event *e)
{
    /* Projects have their own targets, so the cluster's get their events only if they ask. But
     * they get all problems, some of which only root can solve. */
    bool by_default = e->is_default && (span_equal(t->project, e->project) ||
                                        (!t->project.len && e->kind == EVENT_PROBLEM_FOUND));
    if (event_rows[e->kind].told == EVENT_TOLD_NEVER ||
        (t->environments.n && e->environment.len && !project_has(t->environments, e->environment)))
        return false;
    for (size_t i = 0; i < t->events.n; i++)
        if (span_is(t->events.items[i], NOTIFY_DEFAULT_EVENTS)
                ? by_default
                : event_list_has(t->events.items[i], e->kind))
            return true;
    return !t->events.n && by_default;
}

static bool ends_with(struct span lower_case, struct span end)
{
    for (size_t i = 1; i <= end.len; i++)
        if (i > lower_case.len ||
            lower_case.data[lower_case.len - i] != ascii_lower(end.data[end.len - i]))
            return false;
    return true;
}

static bool item_allows(struct span item, const struct notify_host *host)
{
    struct span name;
    uint16_t port = NOTIFY_HTTPS_PORT;
    if (span_is(item, "vendors"))
        return host->is_vendors;
    if (!url_parse_host(item, &name, &port) || port != host->port)
        return false;
    if (span_starts(name, SPAN("*.")))
        return name.len > 2 && host->name.len >= name.len &&
               ends_with(host->name, span_from(name, 1));
    return name.len == host->name.len && ends_with(host->name, name);
}

static struct span next_item(struct span *list)
{
    struct span item = span_cut(list, ',');
    while (item.len && item.data[0] == ' ')
        item = span_from(item, 1);
    return item;
}

bool notify_host_is_allowed(struct span list, const struct notify_host *host)
{
    while (list.len)
        if (item_allows(next_item(&list), host))
            return true;
    return false;
}

struct span notify_find_bad_host(struct span list)
{
    while (list.len) {
        struct span item = next_item(&list), name;
        uint16_t port;
        if (!url_parse_host(item, &name, &port))
            return item;
        name = span_from(name, span_starts(name, SPAN("*.")) ? 2 : 0);
        bool good = name.len > 0;
        for (size_t i = 0; i < name.len; i++)
            good = good && (is_letter_or_digit(name.data[i]) || strchr(".-_:", name.data[i]));
        if (item.len && !good)
            return item;
    }
    return SPAN_NONE;
}
