/* Maintains the roster, the list of client processes that have a rollout's new values. Comparing it
 * with the currently known clients (the census) shows which processes have restarted, disconnected,
 * shut down or disappeared. The roster is replicated and does not record which member a client is
 * connected to. So it survives a change of leader and a client's move to another member.
 *
 * A restart is counted when a new process replaces one in the same client group (unit). A
 * disconnection is counted only if a member reports that the connection ended. A member that has
 * restarted cannot report its earlier connections. */
#include "base/crc.h"
#include "base/format.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"

enum {
    NAME_BYTES_MAX = 80,
    /* A client counts as disconnected after this long. A shorter absence is treated as a move to
     * another member. */
    DISCONNECTED_MS = 500,
};

/* ---- stored form: each process is an array of eight numbers and its name ---- */

enum { NUMBERS = 8 };

static bool read_process(const struct jdoc *list, struct rollout_process *p)
{
    int64_t v[NUMBERS];
    if (list->type != JDOC_ARRAY || list->n <= NUMBERS || list->items[NUMBERS].type != JDOC_STRING)
        return false;
    for (size_t i = 0; i < NUMBERS; i++)
        if (!rollout_parse_int_in_range(&list->items[i], 0, i < 6 ? UINT32_MAX : INT64_MAX, &v[i]))
            return false;
    *p = (struct rollout_process){ (uint32_t)v[0], (uint32_t)v[1], (uint32_t)v[2],
                                   (uint32_t)v[3], (uint32_t)v[4], (uint32_t)v[5],
                                   v[6],           v[7],           list->items[NUMBERS].text };
    return true;
}

struct rollout_tracked_processes rollout_read_tracked_processes_json(const struct jdoc *parent,
                                                                     struct arena *arena)
{
    const struct jdoc *o = jdoc_get(parent, "roster"),
                      *list = rollout_get_json_list_field(o, "processes");
    struct rollout_tracked_processes r = {
        .region = jdoc_get_text(o, "region"),
        .grown_ms = rollout_get_json_number_field(o, "grown_ms"),
        .restarts = (uint32_t)rollout_get_json_number_field(o, "restarts"),
        .disconnects = (uint32_t)rollout_get_json_number_field(o, "disconnects"),
        .rebakes = (uint32_t)rollout_get_json_number_field(o, "rebakes"),
        .partial = jdoc_get_bool(o, "partial"),
        .populated = jdoc_get_bool(o, "populated"),
        .vacated = jdoc_get_bool(o, "vacated"),
        .trial = rollout_trial_read(o, arena),
    };
    if (!list->n || list->n > ROLLOUT_ROSTER_MAX)
        return r;
    struct rollout_process *all = ARENA_ARRAY(arena, struct rollout_process, list->n);
    for (uint32_t i = 0; i < list->n; i++)
        if (read_process(&list->items[i], &all[r.n]) &&
            (!r.n || all[r.n - 1].bucket <= all[r.n].bucket))
            r.n++;
    r.items = all;
    return r;
}

void rollout_write_tracked_processes_json(struct jsonw *w,
                                          const struct rollout_tracked_processes *r,
                                          bool omit_stable_processes)
{
    if (!r->grown_ms)
        return;
    jsonw_put_object(w, "roster");
    jsonw_put_text_if_set(w, "region", r->region);
    jsonw_put_number(w, "grown_ms", r->grown_ms);
    jsonw_put_number_if_set(w, "restarts", r->restarts);
    jsonw_put_number_if_set(w, "disconnects", r->disconnects);
    jsonw_put_number_if_set(w, "rebakes", r->rebakes);
    rollout_write_json_field_if_true(w, "partial", r->partial);
    rollout_write_json_field_if_true(w, "populated", r->populated);
    rollout_write_json_field_if_true(w, "vacated", r->vacated);
    rollout_trial_write(w, &r->trial);
    jsonw_put_array(w, "processes");
    for (size_t i = 0; i < r->n; i++) {
        const struct rollout_process *p = &r->items[i];
        const int64_t v[NUMBERS] = { p->bucket, p->id,          p->flags,        p->restarts,
                                     p->streak, p->disconnects, p->restarted_ms, p->left_ms };
        if (omit_stable_processes && !p->restarts && !p->disconnects &&
            !rollout_process_ended_early(p))
            continue;
        jsonw_array(w);
        for (size_t k = 0; k < NUMBERS; k++)
            jsonw_number(w, v[k]);
        jsonw_text(w, p->name);
        jsonw_array_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

/* ---- finding a process in the census ---- */

/* What the members report about one process. A process that has reconnected elsewhere is reported
 * by several members. */
struct sighting {
    const struct rollout_client *connected;
    const struct rollout_client *gone; /* the latest record of an ended connection */
};

static struct sighting find_in_census(const struct rollout_census *c,
                                      const struct rollout_process *p)
{
    struct sighting s = { NULL, NULL };
    size_t low = 0;
    for (size_t high = c->n; low < high;) {
        size_t middle = (low + high) / 2;
        const struct rollout_client *x = &c->clients[middle];
        if (x->place.bucket != p->bucket ? x->place.bucket < p->bucket : x->process < p->id)
            low = middle + 1;
        else
            high = middle;
    }
    for (; low < c->n; low++) {
        const struct rollout_client *x = &c->clients[low];
        if (x->place.bucket != p->bucket || x->process != p->id)
            break;
        if (x->flags & ROLLOUT_POLLS)
            continue;
        if (!(x->flags & ROLLOUT_IS_GONE))
            s.connected = x;
        else if (!s.gone || x->gone_ms < s.gone->gone_ms)
            s.gone = x;
    }
    return s;
}

const struct rollout_client *rollout_find_ended_process(const struct rollout_census *c,
                                                        uint32_t bucket, uint32_t process)
{
    struct sighting s =
        find_in_census(c, &(struct rollout_process){ .bucket = bucket, .id = process });
    return s.connected ? NULL : s.gone;
}

bool rollout_process_has_ended(const struct rollout_process *p, const struct rollout_census *c)
{
    return p->left_ms || !(p->flags & ROLLOUT_LACKS_BOOT_ID || find_in_census(c, p).connected);
}

/* Returns the index of the first process whose label hash is at least `bucket`. The list is sorted
 * by that hash, so this finds where a client group's processes start. */
static size_t first_of_unit(const struct rollout_tracked_processes *r, uint32_t bucket)
{
    size_t low = 0;
    for (size_t high = r->n; low < high;) {
        size_t middle = (low + high) / 2;
        if (r->items[middle].bucket < bucket)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

const struct rollout_process *
rollout_find_tracked_process(const struct rollout_tracked_processes *r,
                             const struct rollout_client *c)
{
    for (size_t i = first_of_unit(r, c->place.bucket);
         i < r->n && r->items[i].bucket == c->place.bucket; i++)
        if (r->items[i].id == c->process)
            return &r->items[i];
    return NULL;
}

bool rollout_group_has_early_exit(const struct rollout_tracked_processes *r, uint32_t bucket)
{
    for (size_t i = first_of_unit(r, bucket); i < r->n && r->items[i].bucket == bucket; i++)
        if (rollout_process_ended_early(&r->items[i]))
            return true;
    return false;
}

uint32_t rollout_compute_client_process_id(struct span user, struct span client,
                                           struct span instance, struct span labels)
{
    struct span parts[] = { user, client, instance, rollout_get_label(labels, SPAN("boot_id")) };
    uint32_t id = 0;
    for (size_t i = 0; i < sizeof(parts) / sizeof(*parts); i++)
        id = crc32c(id + 1, parts[i].data, parts[i].len);
    return id;
}

bool rollout_tracks_client_process(const struct rollout_set *s, uint32_t id)
{
    for (size_t i = 0; i < s->n; i++) {
        const struct rollout_tracked_processes *r = &s->items[i]->state.roster;
        for (size_t k = 0; k < r->n; k++)
            if (r->items[k].id == id && !r->items[k].left_ms &&
                !(r->items[k].flags & ROLLOUT_WAS_CRITICAL))
                return true;
    }
    return false;
}

/* ---- updating ---- */

struct update {
    struct rollout_tracked_processes *roster;
    struct rollout_process *items; /* a writable copy with room for ROLLOUT_ROSTER_MAX */
    const struct rollout_state *state;
    const struct rollout_inputs *f;
    struct arena *arena;
    bool changed;
    bool soon; /* the values took effect so recently that an exit may be due to the new values */
};

static struct update begin_update(struct rollout_state *s, const struct rollout_inputs *f,
                                  struct arena *arena)
{
    struct rollout_process *items = ARENA_ARRAY(arena, struct rollout_process, ROLLOUT_ROSTER_MAX);
    CHECK(s->roster.n <= ROLLOUT_ROSTER_MAX);
    if (s->roster.n)
        memcpy(items, s->roster.items, s->roster.n * sizeof(*items));
    s->roster.items = items;
    struct rollout_trial *t = &s->roster.trial;
    struct rollout_application *applications =
        ARENA_ARRAY(arena, struct rollout_application, ROLLOUT_ROSTER_MAX);
    if (t->n)
        memcpy(applications, t->applications, t->n * sizeof(*applications));
    t->applications = applications;
    return (struct update){ &s->roster, items, s, f, arena, false, true };
}

static void remove_at(struct update *u, size_t i)
{
    CHECK(i < u->roster->n);
    memmove(u->items + i, u->items + i + 1, (--u->roster->n - i) * sizeof(*u->items));
    u->changed = true;
}

/* True if the process's exit says nothing about the new values: it had to restart, or it has no
 * boot_id and may be a recurring job. */
static bool was_meant_to_end(const struct rollout_process *p)
{
    const uint32_t job = ROLLOUT_JOINED_LATER | ROLLOUT_LACKS_BOOT_ID;
    return p->flags & ROLLOUT_RESTART_ASKED ||
           (!p->left_ms && (p->flags & (job | ROLLOUT_WAS_HEALTHY)) == job);
}

/* Returns true if `c`, the last record of `p`, shows a normal exit. */
static bool note_exit(struct update *u, struct rollout_process *p, const struct rollout_client *c)
{
    if (p->flags & ROLLOUT_WAS_CRITICAL || !rollout_exit_is_normal(&u->roster->trial, c)) {
        p->flags &= ~(uint32_t)ROLLOUT_PASSED;
        return false;
    }
    p->flags |= ROLLOUT_ENDED_NORMALLY | (c->flags & ROLLOUT_ACKED ? ROLLOUT_PASSED : 0U);
    return true;
}

/* Some exits of an application with a habit are early by chance, and would never let a wave end. */
static bool exit_restarts_bake(const struct update *u, const struct rollout_process *p,
                               bool announced)
{
    const struct rollout_application *a =
        rollout_find_application(&u->roster->trial, rollout_application_id(p->name));
    return !a || !a->habit_ms[announced];
}

/* The process `successor` takes over the entry. */
static void count_restart(struct update *u, struct rollout_process *p, uint32_t successor)
{
    const struct rollout_client *last = rollout_find_ended_process(u->f->census, p->bucket, p->id);
    bool normal = last ? note_exit(u, p, last) : p->flags & ROLLOUT_ENDED_NORMALLY;
    bool announced = p->left_ms || (last && last->flags & ROLLOUT_LEFT);
    bool recent = u->f->wall_ms - p->restarted_ms < ROLLOUT_CRASH_LOOP_MS;
    bool meant = was_meant_to_end(p);
    if (p->flags & ROLLOUT_RESTART_ASKED) {
        u->roster->rebakes++;
        p->restarted_ms = u->f->wall_ms;
    }
    p->id = successor;
    p->left_ms = 0;
    p->flags &= ROLLOUT_WAS_HEALTHY | ROLLOUT_ON_TRIAL | ROLLOUT_LACKS_BOOT_ID |
                (meant || normal ? ROLLOUT_JOINED_LATER : 0U) | (normal ? ROLLOUT_PASSED : 0U);
    p->streak = normal ? 0 : p->streak;
    u->changed = true;
    if (meant || normal)
        return;
    p->streak = recent ? p->streak + 1 : 1;
    p->restarts++;
    p->restarted_ms = u->f->wall_ms;
    u->roster->restarts++;
    /* Start the wave's observation period over, unless the process is in a crash loop. The plan may
     * tolerate a few failing clients (errors_max), and their endless restarts must not keep the
     * wave from finishing. */
    u->roster->rebakes +=
        p->streak <= ROLLOUT_CRASH_LOOP_RESTARTS && exit_restarts_bake(u, p, announced);
}

static void note_restart_request(struct rollout_process *p, const struct rollout_client *c)
{
    if (c->flags & ROLLOUT_ACKED)
        p->flags &= ~(uint32_t)ROLLOUT_RESTART_ASKED;
    else if (c->flags & ROLLOUT_NEEDS_RESTART)
        p->flags |= ROLLOUT_RESTART_ASKED;
}

static void on_connected(struct update *u, struct rollout_process *p,
                         const struct rollout_client *c)
{
    /* Without a boot_id label, a new process can have the identity of the one that shut down. */
    if (p->left_ms && !(c->flags & ROLLOUT_HAS_BOOT_ID))
        count_restart(u, p, p->id);
    p->left_ms = 0;
    note_restart_request(p, c);
    p->flags &= ~(uint32_t)(ROLLOUT_WAS_DISCONNECTED | ROLLOUT_WAS_CRITICAL |
                            ROLLOUT_LACKS_BOOT_ID | ROLLOUT_ENDED_NORMALLY);
    p->flags |= c->flags & ROLLOUT_HAS_BOOT_ID ? 0U : ROLLOUT_LACKS_BOOT_ID;
    p->flags |= c->flags & ROLLOUT_HEALTHY ? ROLLOUT_WAS_HEALTHY : 0U;
    p->flags |= c->flags & ROLLOUT_CRITICAL ? ROLLOUT_WAS_CRITICAL : 0U;
}

/* Records that the tracked process `p` has shut down or lost its connection. `elapsed_ms` is the
 * time since the previous census.
 *
 * A connection that had already ended before that census does not count as a disconnect. It only
 * shows that the client has moved to another member. */
static void on_gone(struct update *u, struct rollout_process *p, const struct rollout_client *c,
                    int64_t elapsed_ms)
{
    if (p->left_ms)
        return;
    note_restart_request(p, c);
    if (note_exit(u, p, c)) {
        p->left_ms = u->f->wall_ms;
        p->flags &= ~(uint32_t)ROLLOUT_WAS_DISCONNECTED;
        u->roster->vacated |= !(p->flags & ROLLOUT_PASSED);
    } else if (c->flags & ROLLOUT_LEFT && !(p->flags & ROLLOUT_WAS_CRITICAL)) {
        p->left_ms = u->f->wall_ms;
        p->flags &= ~(uint32_t)(ROLLOUT_WAS_DISCONNECTED | (u->soon ? 0 : ROLLOUT_ON_TRIAL));
        u->roster->vacated = true;
        /* A successor on another host must also show that it can run for a whole bake time. */
        u->roster->rebakes += p->flags & ROLLOUT_ON_TRIAL && exit_restarts_bake(u, p, true);
    } else if (!(p->flags & ROLLOUT_WAS_DISCONNECTED) && !u->f->census->silent.len &&
               c->gone_ms >= DISCONNECTED_MS && c->gone_ms < elapsed_ms + 2 * DISCONNECTED_MS) {
        p->flags |= ROLLOUT_WAS_DISCONNECTED;
        p->disconnects++;
        u->roster->disconnects++;
    }
}

/* A restarted client can have two entries, because its new process can connect before the server
 * notices that the old connection has closed. Looks for such a successor of the process at index
 * `at`, in the same client group. If there is one, merges the two entries and counts a restart. */
static void merge_with_successor(struct update *u, size_t at)
{
    struct rollout_process *p = &u->items[at];
    for (size_t i = first_of_unit(u->roster, p->bucket);
         i < u->roster->n && u->items[i].bucket == p->bucket; i++) {
        if (!(u->items[i].flags & ROLLOUT_JOINED_LATER) ||
            !find_in_census(u->f->census, &u->items[i]).connected)
            continue;
        count_restart(u, p, u->items[i].id);
        remove_at(u, i);
        return;
    }
}

static bool is_tracked(const struct update *u, const struct rollout_client *c)
{
    return rollout_client_takes_part_in_waves(c) && !(c->flags & ROLLOUT_POLLS) &&
           rollout_first_wave_for_client(u->state, c->place);
}

static void add(struct update *u, const struct rollout_client *c, uint32_t flags)
{
    struct rollout_tracked_processes *r = u->roster;
    if (r->n == ROLLOUT_ROSTER_MAX) {
        u->changed = u->changed || !r->partial;
        r->partial = true;
        return;
    }
    size_t at = first_of_unit(r, c->place.bucket);
    struct span name = arena_format_span(u->arena, "%.*s (%.*s)", SPAN_ARG(c->client),
                                         SPAN_ARG(c->host.len ? c->host : c->instance));
    memmove(u->items + at + 1, u->items + at, (r->n++ - at) * sizeof(*u->items));
    u->items[at] = (struct rollout_process){ .bucket = c->place.bucket,
                                             .id = c->process,
                                             .flags = flags,
                                             .name = utf8_truncate(name, NAME_BYTES_MAX) };
    if (c->flags & ROLLOUT_IS_GONE)
        on_gone(u, &u->items[at], c, 0);
    else
        on_connected(u, &u->items[at], c);
    u->changed = true;
}

/* Handles a client process that the rollout does not track yet. If a tracked process of the same
 * client group has disappeared, this one counts as a restart of that process. Otherwise it counts
 * as new. */
static void on_unknown(struct update *u, const struct rollout_client *c, bool any_absent)
{
    bool undecided = false;
    for (size_t i = first_of_unit(u->roster, c->place.bucket);
         any_absent && i < u->roster->n && u->items[i].bucket == c->place.bucket; i++) {
        struct rollout_process *p = &u->items[i];
        struct sighting s = find_in_census(u->f->census, p);
        if (s.connected)
            continue;
        undecided = u->f->census->silent.len && !s.gone && !p->left_ms;
        if (undecided)
            continue; /* `p` may still be connected to a member that did not report its clients */
        count_restart(u, p, c->process);
        on_connected(u, p, c);
        return;
    }
    /* Do not track a client that sends no acknowledgements. It may be a periodic job, whose
     * repeated starts and exits would look like a crash loop. */
    if (!undecided && !(c->flags & ROLLOUT_IS_SILENT))
        add(u, c, ROLLOUT_JOINED_LATER);
}

/* True if `c` got the new values and ended since the previous census, which did not show it. */
static bool is_short_lived(const struct update *u, const struct rollout_client *c,
                           int64_t elapsed_ms)
{
    const uint32_t needed = ROLLOUT_IS_GONE | ROLLOUT_HAS_BOOT_ID | ROLLOUT_DELIVERED;
    struct rollout_process self = { .bucket = c->place.bucket, .id = c->process };
    return (c->flags & (needed | ROLLOUT_IS_SILENT)) == needed && c->gone_ms < elapsed_ms &&
           !rollout_find_tracked_process(u->roster, c) &&
           !find_in_census(u->f->census, &self).connected;
}

/* Counts the short-lived process `c` as a restart of one that has ended in its client group. */
static bool succeed_ended_process(struct update *u, const struct rollout_client *c)
{
    for (size_t i = first_of_unit(u->roster, c->place.bucket);
         i < u->roster->n && u->items[i].bucket == c->place.bucket; i++) {
        struct rollout_process *p = &u->items[i];
        struct sighting s = find_in_census(u->f->census, p);
        if (s.connected || (s.gone && s.gone->gone_ms <= c->gone_ms))
            continue;
        count_restart(u, p, c->process);
        return true;
    }
    return false;
}

/* In a fast crash loop, no census finds the process connected. One restart is counted for each
 * client group, because the replaced process would otherwise look short-lived too. */
static void count_short_lived(struct update *u, int64_t elapsed_ms)
{
    const struct rollout_census *census = u->f->census;
    const struct rollout_client *counted = NULL;
    if (census->silent.len)
        return;
    for (size_t i = 0; i < census->n; i++) {
        const struct rollout_client *c = &census->clients[i];
        if ((!counted || counted->place.bucket != c->place.bucket) &&
            is_short_lived(u, c, elapsed_ms) && succeed_ended_process(u, c))
            counted = c;
    }
}

/* A new process normally counts as a restart of a process that has left the same client group.
 * Returns true if `p` shut down too long ago for that. */
static bool has_left_for_good(const struct rollout_process *p, const struct rollout_plan *plan,
                              int64_t wall_ms)
{
    return p->left_ms &&
           wall_ms - p->left_ms > (p->restarts ? ROLLOUT_CRASH_LOOP_MS : plan->away_s * 1000);
}

/* Returns when the new values last took effect in the wave. A process that needs a restart applies
 * them only when somebody restarts it, which may be hours after the wave grew. */
static int64_t last_applied_ms(const struct rollout_tracked_processes *r, int64_t wall_ms)
{
    int64_t last = r->grown_ms;
    for (const struct rollout_process *p = r->items; p < r->items + r->n; p++) {
        int64_t at = p->flags & ROLLOUT_RESTART_ASKED ? wall_ms : p->restarted_ms;
        if (p->flags & ROLLOUT_ON_TRIAL && at > last)
            last = at;
    }
    return last;
}

bool rollout_update_tracked_processes(const struct rollout_plan *plan, struct rollout_state *s,
                                      const struct rollout_inputs *inputs, int64_t elapsed_ms,
                                      struct arena *arena)
{
    if (!s->roster.grown_ms)
        return false;
    if (!span_equal(s->roster.region, inputs->region)) { /* the home region has changed */
        s->roster = (struct rollout_tracked_processes){ .n = 0 };
        return true;
    }
    struct update u = begin_update(s, inputs, arena);
    size_t absent = 0;
    u.soon = inputs->wall_ms - last_applied_ms(u.roster, inputs->wall_ms) <
             plan->bake_s * 1000 + ROLLOUT_CRASH_LOOP_MS;
    u.changed |= rollout_trial_add_applications(s, inputs->census);
    u.changed |= rollout_learn_habits(&u.roster->trial, inputs->census, arena);
    u.changed |= u.soon && rollout_trial_count_others_ended(s, inputs->census, inputs->wall_ms);
    count_short_lived(&u, elapsed_ms);
    for (size_t i = u.roster->n; i-- > 0;) {
        struct rollout_process *p = &u.items[i], before = *p;
        struct sighting seen = find_in_census(inputs->census, p);
        if (seen.connected)
            on_connected(&u, p, seen.connected);
        else if (seen.gone)
            on_gone(&u, p, seen.gone, elapsed_ms);
        absent += !seen.connected;
        /* A process that does not return from its restart may be unable to start with the new
         * values, so it stays on trial as a suspect. */
        bool for_good = has_left_for_good(p, plan, inputs->wall_ms);
        if (for_good)
            p->flags &= ~(uint32_t)ROLLOUT_RESTART_ASKED;
        u.changed = u.changed || p->flags != before.flags || p->left_ms != before.left_ms;
        if (for_good && !(p->flags & ROLLOUT_ON_TRIAL) && !rollout_is_only_to_pass(u.roster, p))
            remove_at(&u, i);
        else if (p->flags & ROLLOUT_WAS_DISCONNECTED)
            merge_with_successor(&u, i);
    }
    for (size_t i = 0; i < inputs->census->n; i++) {
        const struct rollout_client *c = &inputs->census->clients[i];
        if (is_tracked(&u, c) && !rollout_find_tracked_process(u.roster, c))
            on_unknown(&u, c, absent > 0);
    }
    return u.changed;
}

/* Returns the flags of a process that the current wave has reached. A client that sends no
 * acknowledgements is not on trial, because it may be a job. */
static uint32_t trial_flags(const struct rollout_client *c)
{
    if (c->flags & ROLLOUT_IS_SILENT)
        return 0;
    return ROLLOUT_ON_TRIAL | (c->flags & ROLLOUT_RESTARTS ? ROLLOUT_RESTART_ASKED : 0U);
}

/* Adds the processes of the current wave. Outside the home region, the leader sees the wave only
 * after its clients do, so some may have ended already. */
static void add_newest(struct update *u, int64_t grown_ms)
{
    for (size_t i = 0; i < u->f->census->n; i++) {
        const struct rollout_client *c = &u->f->census->clients[i];
        if (rollout_first_wave_for_client(u->state, c->place) != u->state->n_waves ||
            rollout_find_tracked_process(u->roster, c))
            continue;
        bool ended = c->flags & ROLLOUT_LEFT && c->gone_ms < u->f->wall_ms - grown_ms;
        if (is_tracked(u, c) || (ended && trial_flags(c)))
            add(u, c, trial_flags(c));
    }
}

/* Rebuilds the list of tracked processes after more clients have been given the new values. If not
 * all processes fit, those of the newest wave have priority.
 *
 * Processes that have vanished are dropped. They no longer matter, because the gates have since
 * passed or were skipped. */
void rollout_start_tracking_processes(struct rollout_state *s, const struct rollout_inputs *inputs,
                                      int64_t grown_ms, struct arena *arena)
{
    struct update u = begin_update(s, inputs, arena);
    if (s->n_waves && u.roster->trial.wave != s->n_waves) {
        rollout_trial_begin(s, grown_ms);
        for (size_t i = 0; i < u.roster->n; i++)
            u.items[i].flags &= ~(uint32_t)(ROLLOUT_ON_TRIAL | ROLLOUT_PASSED);
    }
    for (size_t i = u.roster->n; i-- > 0;) {
        struct rollout_process *p = &u.items[i];
        bool clean = !p->restarts && !p->disconnects && !(p->flags & ROLLOUT_ON_TRIAL);
        p->flags &= ~(uint32_t)ROLLOUT_JOINED_LATER;
        if (find_in_census(inputs->census, p).connected ? clean : !p->left_ms)
            remove_at(&u, i);
    }
    u.roster->region = inputs->region;
    u.roster->grown_ms = inputs->wall_ms;
    u.roster->partial = u.roster->vacated = false;
    if (s->n_waves)
        add_newest(&u, grown_ms);
    for (size_t i = 0; i < inputs->census->n; i++) {
        const struct rollout_client *c = &inputs->census->clients[i];
        if (is_tracked(&u, c) && !rollout_find_tracked_process(u.roster, c))
            add(&u, c, 0);
    }
    rollout_trial_recount(s, inputs->census);
    rollout_trial_add_applications(s, inputs->census);
    rollout_learn_habits(&u.roster->trial, inputs->census, arena);
}

/* ---- counting ---- */

static void count_unit_once(int64_t *count, const struct rollout_process **last,
                            const struct rollout_process *p)
{
    *count += !*last || (*last)->bucket != p->bucket;
    *last = p;
}

/* True if a client process was once a healthy service instance, but is now missing from the service
 * registry. This applies only after the process has restarted or has acknowledged the new values.
 * Until then it is treated as still starting, and a separate timeout covers it. */
static bool lacks_registration(const struct rollout_process *p, const struct rollout_client *c)
{
    return p->flags & ROLLOUT_WAS_HEALTHY &&
           !(c->flags & (ROLLOUT_HEALTHY | ROLLOUT_REGISTERED | ROLLOUT_HEALTH_UNKNOWN)) &&
           (p->restarts || c->flags & ROLLOUT_ACKED);
}

/* True if the process is expected to keep running, so that its exit would suggest a problem with
 * the new values. A process that appeared during the wave may be just a one-off job. It counts only
 * once it has been seen as a healthy service instance. */
static bool is_expected_to_stay(const struct rollout_process *p)
{
    return !p->left_ms && (!(p->flags & ROLLOUT_JOINED_LATER) || p->flags & ROLLOUT_WAS_HEALTHY);
}

int64_t rollout_count_lost_clients(const struct rollout_tracked_processes *r,
                                   const struct rollout_census *c, struct rollout_counts *counts,
                                   int64_t *unsure)
{
    int64_t lost = 0;
    const struct rollout_process *an_unsure = NULL;
    for (size_t i = 0; i < r->n; i++) {
        const struct rollout_process *p = &r->items[i];
        struct sighting s = find_in_census(c, p);
        if (p->streak >= ROLLOUT_CRASH_LOOP_RESTARTS)
            count_unit_once(&counts->looping, &counts->a_looping, p);
        else if (!s.connected && !p->left_ms && p->flags & ROLLOUT_LACKS_BOOT_ID)
            count_unit_once(unsure, &an_unsure, p);
        else if (!s.connected && is_expected_to_stay(p))
            count_unit_once(&lost, &counts->a_lost, p);
        else if (s.connected && lacks_registration(p, s.connected))
            count_unit_once(&counts->unregistered, &counts->a_unregistered, p);
    }
    return lost;
}
