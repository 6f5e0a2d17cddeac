/* Programs that follow three configs. They go to another member when theirs is lost, and now and
 * then for no reason. */
#include "rollout.h"

struct program programs[PROGRAMS];
static enum reaction reaction;
static bool running;

void program_acknowledge(struct program *p)
{
    bool fails = p->fails && p->has[0];
    if (world_us < p->down_until_us)
        return;
    p->runs = fails ? p->runs : p->seen;
    p->ran = p->ran || (p->has[0] && !fails);
    cable_say(&p->line, arena_format(&memory, "{\"type\":\"ack\",\"revision\":%lld%s}",
                                     (long long)p->seen, fails ? ",\"error\":\"no good\"" : ""));
}

void program_reboot(struct program *p)
{
    p->boots++;
    cable_close(&p->line);
}

void program_leave(struct program *p)
{
    cable_say(&p->line, "{\"type\":\"leave\"}");
    p->dead = true;
    world_run(world_us + 50 * MS);
    cable_close(&p->line);
}

static void restart(struct program *p)
{
    int down = 0;
    p->down_until_us = world_us + world_between(SECOND, 8 * SECOND);
    for (int i = 0; i < PROGRAMS; i++)
        down += programs[i].down_until_us > world_us;
    if (down > PROGRAMS / 4)
        violated("%d of %d programs restart at once", down, PROGRAMS);
}

static void take_changes(struct program *p, const struct jdoc *m)
{
    const struct jdoc *changes = jdoc_member(m, SPAN("changes"));
    bool had = p->has[0];
    for (uint32_t i = 0; i < changes->n; i++)
        p->has[span_at(&changes->items[i], "key").data[0] - 'a'] =
            span_is(span_at(&changes->items[i], "value"), "new");
    observe_told(p, number_at(m, "revision"));
    p->seen = number_at(m, "revision");
    if (!had && p->has[0] && reaction == RESTARTS)
        restart(p);
    program_acknowledge(p);
    p->dead = p->has[0] && reaction == CRASHES;
    if (p->dead)
        cable_close(&p->line);
}

static void on_message(struct cable *l, const struct jdoc *m)
{
    struct program *p = (struct program *)l;
    struct span type = span_at(m, "type");
    p->heard_us = world_us;
    if (span_is(type, "welcome"))
        cable_say(l, arena_format(&memory,
                                  "{\"type\":\"subscribe\",\"id\":1,\"prefix\":\"\","
                                  "\"revision\":%lld,\"runs\":%lld}",
                                  (long long)p->seen, (long long)p->runs));
    else if (span_is(type, "subscribed"))
        program_acknowledge(p);
    else if (span_is(type, "changes"))
        take_changes(p, m);
    else if (span_is(type, "compacted"))
        violated("%s has to read everything again", p->who);
}

/* Reads one config at an interval that is longer than the bake time. */
static void poll_config(void *context, uint64_t member)
{
    struct program *p = context;
    if (!running)
        return;
    bool waits = p->line.open;
    if (p->line.status) {
        p->has[0] = span_is(span_at(p->line.answer, "value"), "new");
        p->line.status = 0;
        world_call(world_us + 2 * BAKE_S * SECOND, poll_config, p, member);
        return;
    }
    if (!waits) {
        p->ran = p->ran || observed.in >> (p - programs) & 1;
        cable_open(&p->line, &hosts[member], "GET /v1/config/a", p->who, "");
    }
    world_call(world_us + 5 * MS, poll_config, p, member);
}

static bool is_subscribed(const struct program *p)
{
    return p->line.open && p->line.upgraded && world_us - p->heard_us > 100 * MS;
}

static void reboot_later(void *context, uint64_t unused)
{
    CHECK(!unused);
    if (running)
        program_reboot(context);
}

/* A worker is replaced after some seconds, or sooner if the new values crash it. A job is short,
 * and says that it has succeeded. */
static void end_if_due(struct program *p)
{
    bool crashes = reaction == RECYCLES_AND_LOOPS && p->has[0];
    int64_t life_us = crashes || reaction == FINISHES ? SECOND : 5 * SECOND;
    if (reaction < RECYCLES || !is_subscribed(p) || world_us - p->began_us < life_us)
        return;
    cable_say(&p->line,
              reaction == FINISHES ? "{\"type\":\"leave\",\"done\":true}" : "{\"type\":\"leave\"}");
    world_call(world_us + 50 * MS, reboot_later, p, 0);
}

/* The first of two labels with the same name counts. */
static const char *labels_of(const struct program *p)
{
    if (reaction < RECYCLES)
        return arena_format(&memory, "%s; boot_id=%d", p->who, p->boots);
    return arena_format(&memory, "shop; instance=%d.%d; boot_id=%d%s", (int)(p - programs),
                        p->boots, p->boots, strchr(p->who, ';'));
}

static void tick(void *context, uint64_t count)
{
    struct program *p = context;
    if (!running || p->dead)
        return;
    if (world_us - p->heard_us > 8 * SECOND || !world_below(200) || world_us < p->away_until_us)
        cable_close(&p->line);
    if (!p->line.open && world_us >= p->away_until_us) {
        p->heard_us = p->began_us = world_us;
        cable_open(&p->line, &hosts[world_below(MEMBERS)], "GET /v1/subscribe", labels_of(p), NULL);
    }
    if (reaction == CRASHES_IN_ORDER && p->ran && is_subscribed(p)) {
        cable_say(&p->line, "{\"type\":\"leave\"}"); /* as a shutdown hook does */
        p->dead = true;
        return;
    }
    end_if_due(p);
    if (reaction == LOOPS && p->has[0] && count % 5 == 0)
        program_reboot(p);
    if (count % 10 == 0)
        cable_say(&p->line, "{\"type\":\"ping\"}");
    if (p->runs < p->seen && !p->fails)
        program_acknowledge(p);
    world_call(world_us + world_between(100 * MS, 700 * MS), tick, p, count + 1);
}

void programs_begin(int64_t revision, enum reaction how)
{
    reaction = how;
    running = true;
    for (int i = 0; i < PROGRAMS; i++) {
        programs[i] = (struct program){
            .line = { .message = how == POLLS ? NULL : on_message },
            .who = arena_format(&memory, "shop; instance=i%d; host=h%u; zone=%c%s", i,
                                (unsigned)world_random(), "abb"[i % 3],
                                how == RESTARTS ? "; restarts" : ""),
            .seen = revision,
            .runs = revision,
            .fails = how == REPORTS_ERROR,
        };
        if (how == POLLS)
            poll_config(&programs[i], (uint64_t)i % MEMBERS);
        else
            tick(&programs[i], 1);
    }
}

void programs_end(void)
{
    running = false;
    for (int i = 0; i < PROGRAMS; i++)
        cable_close(&programs[i].line);
}
