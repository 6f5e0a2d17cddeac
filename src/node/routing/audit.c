/* Extends a search of the audit log to the other regions.
 *
 * They are asked one after the other, each for its own members. Each authorizes the caller itself.
 * A region that gives no result is named, and never skipped. */
#include "api/rest/access/audit.h"
#include "base/format.h"
#include "node/audit/audit.h"
#include "node/routing/routing_int.h"

struct audit_survey {
    struct work work;
    struct session_tokens session; /* the caller's, which the other regions must not replace */
    size_t n, n_asked;
    struct span names[REGIONS_MAX + 1];
    struct audit_found results[REGIONS_MAX + 1]; /* This region's is the first. */
};

/* A record names its member only by ID, which says little in another region. */
static struct audit_found label(const struct audit_found *found, struct span region,
                                struct arena *arena)
{
    struct audit_missing *missing = ARENA_ARRAY(arena, struct audit_missing, found->n_missing);
    struct audit_found out = *found;
    struct buf b;
    buf_open(&b, arena->alloc);
    for (struct span rest = found->lines; rest.len;) {
        struct span line = span_cut(&rest, '\n');
        line.len = (size_t)((const uint8_t *)memrchr(line.data, '}', line.len) - line.data);
        buf_span(&b, line);
        buf_format(&b, ",\"region\":\"%.*s\"}\n", SPAN_ARG(region));
    }
    for (size_t i = 0; i < found->n_missing; i++)
        missing[i] = (struct audit_missing){ region, arena_copy(arena, found->missing[i].member),
                                             arena_copy(arena, found->missing[i].error) };
    out.lines = arena_take(arena, &b);
    out.last = arena_copy(arena, found->last);
    out.missing = missing;
    return out;
}

static struct audit_found read_page(const json_t *page, struct span region, struct arena *arena)
{
    const json_t *gaps = json_object_get(page, "missing"), *item;
    struct audit_missing *missing = ARENA_ARRAY(arena, struct audit_missing, json_array_size(gaps));
    struct buf b;
    size_t i;
    buf_open(&b, arena->alloc);
    json_array_foreach(json_object_get(page, "items"), i, item)
    {
        jsonr_write_lossless(item, &b);
        buf_u8(&b, '\n');
    }
    json_array_foreach(gaps, i, item)
    {
        missing[i] =
            (struct audit_missing){ region, arena_copy(arena, jsonr_get_text(item, "member")),
                                    arena_copy(arena, jsonr_get_text(item, "error")) };
    }
    return (struct audit_found){ .lines = arena_take(arena, &b),
                                 .last = arena_copy(arena, jsonr_get_text(page, "next_until")),
                                 .missing = missing,
                                 .n_missing = json_array_size(gaps) };
}

static struct audit_found read_answer(const struct routing_call_state *x, struct span region)
{
    struct arena *arena = &x->call->arena;
    struct audit_missing *missing = ARENA_NEW(arena, struct audit_missing);
    struct audit_found out = { .missing = missing, .n_missing = 1, .refusal = ERR_UNHEALTHY };
    char why[JSONR_WHY_MAX];
    json_t *page = NULL;
    *missing = (struct audit_missing){ .region = region, .error = SPAN("it cannot be reached") };
    if (!x->answer)
        return out;
    if (jsonr_parse_file_contents(x->answer->body, true, &page, why) != ERR_OK) {
        missing->error = SPAN("its answer cannot be read");
        return out;
    }
    if (x->answer->status == 200)
        out = read_page(page, region, arena);
    else
        missing->error = arena_copy(arena, jsonr_get_text(page, "detail"));
    json_decref(page);
    return out;
}

static void respond(struct call *call, const struct audit_found *found)
{
    struct node *n = call->node;
    struct http_answer a;
    if (found->refusal == ERR_AUDIT_OFF || found->refusal == ERR_AUDIT_STREAM) {
        call_end(call, found->refusal);
        return;
    }
    rest_respond_audit(
        call->rest->audit, found,
        arena_format_span(&n->turn, "%016llx", (unsigned long long)n->header.member_id),
        replica_members(n)->n, &n->turn, &a);
    call_answer_http(call, &a);
}

static void ask_next(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct audit_survey *s = (struct audit_survey *)call->work;
    const struct audit_query *q = call->rest->audit;
    if (s->n_asked)
        s->results[s->n_asked] = read_answer(x, s->names[s->n_asked]);
    if (++s->n_asked < s->n) {
        struct span region = s->names[s->n_asked];
        forward_get(call, region,
                    arena_format(&call->arena,
                                 "/v1/audit?%.*s%sformat=json&partial=true&region=%.*s",
                                 SPAN_ARG(q->raw), q->raw.len ? "&" : "", SPAN_ARG(region)),
                    ask_next);
        return;
    }
    struct audit_found all = audit_merge(s->results, s->n, q->limit, &call->arena);
    x->session = s->session;
    x->answerer = SPAN_NONE;
    call_pop_work_item(call, &s->work);
    respond(call, &all);
}

void regions_extend_audit_search(struct call *call, const struct audit_found *found)
{
    static const struct work_ops surveying = { 0 };
    const struct regions *regions = call->node->machine.regions;
    const struct region_table *t = regions_current_table(regions);
    const struct audit_query *q = call->rest->audit;
    struct audit_survey *s = ARENA_NEW(&call->arena, struct audit_survey);
    s->names[s->n++] = t ? arena_copy(&call->arena, regions_local_name(regions)) : SPAN_NONE;
    for (size_t i = 0; t && !q->local && i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        if (!span_equal(name, s->names[0]) && (!q->region.len || span_equal(name, q->region)))
            s->names[s->n++] = arena_copy(&call->arena, name);
    }
    if (!found && (!t || s->n == 1)) {
        call_refuse_http(call, ERR_NOT_FOUND, "no region has that name; see confman region status");
        return;
    }
    if (!t) {
        respond(call, found);
        return;
    }
    struct routing_call_state *x = routing_get_call_state(call);
    s->results[0] = found ? label(found, s->names[0], &call->arena)
                          : (struct audit_found){ .refusal = ERR_UNHEALTHY };
    s->session = x->session;
    x->reads = true;
    x->groups = 0;
    call_push_work_item(call, &s->work, &surveying);
    ask_next(x);
}
