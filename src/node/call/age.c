/* Read consistency of a call: reports the age of this member's state and enforces the caller's
 * staleness limit. */
#include <stdio.h>
#include "api/rest/admin/region.h"
#include "node/call/call_int.h"

struct span call_format_staleness_ms(struct node *n)
{
    struct serve *s = n->state.serve;
    int64_t age = replica_staleness_ms(n);
    if (age != s->age_ms || !s->age_len) {
        s->age_len = (size_t)snprintf(s->age, sizeof(s->age), "%lld", (long long)age);
        s->age_ms = age;
    }
    return span_of(s->age, s->age_len);
}

inline size_t call_build_consistency_headers(struct call *call, struct http_header *out)
{
    if (call->read_point) {
        memcpy(out, call->read_point->headers, call->read_point->n_headers * sizeof(*out));
        return call->read_point->n_headers;
    }
    if (call->regional)
        return call->node->subsystems.hooks->regions->headers(call, out);
    if (call->reports_age)
        *out =
            (struct http_header){ SPAN("x-confman-age-ms"), call_format_staleness_ms(call->node) };
    return call->reports_age;
}

void call_save_read_point(struct call *call)
{
    if (call->read_point)
        return;
    struct read_point *p = ARENA_NEW(&call->arena, struct read_point);
    p->revision = kv_revision(call->node->machine.kv);
    p->n_headers = call_build_consistency_headers(call, p->headers);
    for (size_t i = 0; i < p->n_headers; i++)
        p->headers[i].value = arena_copy(&call->arena, p->headers[i].value);
    call->read_point = p;
}

enum err call_parse_consistency(struct call *call, const struct http_request *head)
{
    struct span word;
    enum err e = http_header_find(head, "consistency", &word)
                     ? consistency_parse_level(word, call->bounded, &call->consistency)
                     : ERR_OK;
    return e == ERR_OK ? call->node->subsystems.hooks->regions->head(call, head) : e;
}

bool call_consistency_needs_read_index(const struct call *call)
{
    return consistency_needs_read_index(call->consistency) ||
           (call->rest && consistency_needs_read_index(call->rest->consistency));
}

bool call_resume_token_is_foreign(const struct call *call, struct span token_region)
{
    return token_region.len &&
           !span_equal(token_region, regions_local_name(call->node->machine.regions));
}

struct span call_send_region_name_as_sse_id_prefix(struct call *call, struct span event)
{
    struct span id = SPAN("id: "), self = regions_local_name(call->node->machine.regions);
    char head[sizeof("id: :") + REGION_NAME_MAX];
    if (!rest_is_event_stream(call->rest) || !self.len || !span_starts(event, id))
        return event;
    snprintf(head, sizeof(head), "id: %.*s:", (int)self.len, (const char *)self.data);
    call_write_text(call, span_text(head));
    return span_from(event, id.len);
}

bool call_is_within_max_staleness(struct call *call)
{
    return replica_staleness_ms(call->node) <= call->staleness_ms;
}

enum err call_apply_read_consistency_level(struct call *call, struct request *r)
{
    /* The client's consistency options apply only to reads. Reads of secrets ignore them and are
     * always linearizable. */
    bool reads = !request_writes(r) && !(call->rest && call->rest->secret);
    if (call->consistency && reads)
        r->serializable = call->consistency == CONSISTENCY_SERIALIZABLE &&
                          !call_consistency_needs_read_index(call);
    if (call->bounded && reads) {
        r->serializable =
            !call_consistency_needs_read_index(call) && call_is_within_max_staleness(call);
        call->waiter.needs_leader = true;
    }
    call->reports_age = reads && (r->serializable || call->bounded);
    return call->bounded && reads && !r->serializable && !replica_leader_id(call->node)
               ? ERR_NO_LEADER
               : ERR_OK;
}
