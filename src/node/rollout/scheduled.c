/* Starts the rollout of a scheduled draft. It has the default plan or that of its guards, so no
 * setting of the user needs a check. Its gates are first queried by the first wave. */
#include "node/rollout/rollout_int.h"

struct scheduled_rollout {
    struct node *node;
    struct client_census *census;
    bool is_counted;
};

static void on_counted(void *context)
{
    struct scheduled_rollout *s = context;
    s->is_counted = true;
    node_schedule_immediate_loop_iteration(s->node);
}

bool rollout_scheduled_is_counting(const struct scheduled_rollout *s)
{
    return s && !s->is_counted;
}

void rollout_scheduled_close(struct scheduled_rollout *s)
{
    if (s)
        client_census_close(&s->census);
}

static const char *build_request(struct scheduled_rollout *s, struct rollout_start *start,
                                 struct arena *arena, struct request *out)
{
    struct node *n = s->node;
    struct rollout *r = &start->rollout;
    const char *why;
    if (rollout_plan_build_waves_from_request(&r->plan, client_census_get_clients(s->census),
                                              rollout_list_region_names(n, arena), arena,
                                              &why) != ERR_OK)
        return why;
    r->author = out->author;
    r->started_ms = loop_wall_ms(n->loop);
    rollout_enter_phase(&r->state, ROLLOUT_WAITING,
                        (struct rollout_event){ .at_ms = r->started_ms,
                                                .by = r->author.len ? r->author : SPAN("anonymous"),
                                                .what = SPAN("started") });
    out->type = REQUEST_TXN;
    out->auth_revision = REQUEST_BY_NODE;
    why = rollout_build_start_txn(start, n->machine.kv, arena, &out->txn);
    enum err e = why ? ERR_OK : request_check(out, arena);
    return e == ERR_OK ? why : err_native_text(e);
}

void rollout_scheduled_prepare(struct node *n, struct scheduled_rollout **s, struct change_set *c,
                               struct arena *arena, struct request *request,
                               struct change_outcome *out)
{
    static const struct jdoc default_plan = { .type = JDOC_OBJECT };
    struct rollout_start *start = ARENA_NEW(arena, struct rollout_start);
    struct draft_request *asked = c->draft;
    *start =
        (struct rollout_start){ c, &default_plan, .draft = asked->id, .draft_edit = asked->edit };
    rollout_validate_start_request(start, n->machine.kv, arena, out);
    c->draft = asked;
    if (out->kind != OUTCOME_WRITES)
        return;
    if (!*s) {
        *s = ARENA_NEW(arena, struct scheduled_rollout);
        (*s)->node = n;
        (*s)->census = client_census_open(n, 0, rollout_plan_encode(&start->rollout.plan, arena),
                                          on_counted, *s);
        return;
    }
    out->detail = build_request(*s, start, arena, request);
    if (out->detail)
        out->kind = OUTCOME_REFUSED;
}
