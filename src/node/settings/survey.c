/* Asks all members for their settings. The member that has the request authorizes it, and the
 * others trust that. A member that gives no report is named, and never skipped. */
#include "base/format.h"
#include "node/replica/replica.h"
#include "node/settings/settings_int.h"

static void take_report(struct settings_survey *s, struct surveyed_member *m, struct span report)
{
    bool all_answered = true, any_behind = false;
    m->report = settings_parse_report(report, s->arena);
    m->awaited = false;
    m->behind = m->report && jdoc_get_uint(m->report, "revision", 0) < s->revision;
    m->error = !m->report  ? "its answer is malformed"
               : m->behind ? "it has not received the newest settings yet"
                           : NULL;
    for (m = s->members; m < s->members + s->n_members; m++) {
        all_answered = all_answered && !m->awaited;
        any_behind = any_behind || m->behind;
    }
    if (any_behind || all_answered)
        loop_timer_set(s->node->loop, &s->timer,
                       loop_now_ms(s->node->loop) + (any_behind ? s->pause_ms : 0));
}

static void ask(struct settings_survey *s, struct surveyed_member *m)
{
    struct node *n = s->node;
    struct peer_frame f = { .type = PEER_SETTINGS_ASK, .settings_ask.id = s->id };
    m->behind = false;
    if (m->id == n->header.member_id) {
        take_report(s, m, settings_report(n, s->changes, &n->turn));
        return;
    }
    if (s->changes)
        f.settings_ask.changes = jdoc_serialize(s->changes, &n->turn);
    m->awaited = peers_send(n, m->id, &f);
    if (!m->awaited)
        m->error = "it cannot be reached";
}

/* Asks the members that are behind again, and ends the survey if there is nobody to wait for. */
static void go_on(void *context)
{
    struct settings_survey *s = context;
    struct loop *loop = s->node->loop;
    bool waits = false, in_time = loop_now_ms(loop) < s->until_ms;
    loop_timer_set(loop, &s->timer, s->until_ms);
    s->pause_ms *= s->pause_ms < SETTINGS_PAUSE_MS ? 2 : 1;
    for (struct surveyed_member *m = s->members; in_time && m < s->members + s->n_members; m++) {
        if (m->behind)
            ask(s, m);
        waits = waits || m->awaited || m->behind;
    }
    if (waits)
        return;
    settings_survey_stop(s);
    s->done(s->context);
}

void settings_survey_start(struct settings_survey *s)
{
    struct node *n = s->node;
    s->id = loop_random() >> 1 | 1; /* A late answer from before a restart matches no new survey. */
    s->next = n->state.settings->surveys;
    n->state.settings->surveys = s;
    s->n_members = replica_members(n)->n;
    for (size_t i = 0; i < s->n_members; i++) {
        const struct member *m = &replica_members(n)->members[i];
        struct span name = m->id == n->header.member_id ? span_text(n->params.name)
                           : m->info.name.len           ? m->info.name
                                                        : m->info.peer_url;
        s->members[i] = (struct surveyed_member){ .id = m->id,
                                                  .name = arena_text(s->arena, name),
                                                  .error = "it did not answer in time",
                                                  .behind = true };
    }
    s->until_ms = loop_now_ms(n->loop) + SETTINGS_WAIT_MS;
    s->pause_ms = 2;
    s->timer = (struct loop_timer){ .callback = go_on, .context = s };
    loop_timer_set(n->loop, &s->timer, loop_now_ms(n->loop));
}

void settings_survey_stop(struct settings_survey *s)
{
    if (!s->id)
        return;
    struct settings_survey **link = &s->node->state.settings->surveys;
    while (*link != s)
        link = &(*link)->next;
    *link = s->next;
    s->id = 0;
    loop_timer_clear(s->node->loop, &s->timer);
}

static void answer(struct node *n, uint64_t to, const struct peer_settings_ask *asked)
{
    struct peer_frame f = { .type = PEER_SETTINGS, .settings.id = asked->id };
    struct jdoc *changes;
    struct jdoc_fault fault;
    bool checks = asked->changes.len &&
                  jdoc_read(asked->changes, &n->turn, &changes, &fault) == ERR_OK &&
                  changes->type == JDOC_OBJECT;
    f.settings.report = settings_report(n, checks ? changes : NULL, &n->turn);
    peers_send(n, to, &f);
}

bool settings_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_SETTINGS_ASK)
        answer(n, from, &f->settings_ask);
    if (f->type != PEER_SETTINGS)
        return f->type == PEER_SETTINGS_ASK;
    for (struct settings_survey *s = n->state.settings->surveys; s; s = s->next)
        for (size_t i = 0; s->id == f->settings.id && i < s->n_members; i++)
            if (s->members[i].id == from && s->members[i].awaited)
                take_report(s, &s->members[i], f->settings.report);
    return true;
}
