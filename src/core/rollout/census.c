/* The census is the list of a rollout's clients, collected from all members. This file encodes it,
 * sorts the clients into client groups, and counts the groups.
 *
 * Client names are separate for each user. A service instance belongs to a client if it has the
 * client's name and instance, or was registered with its X-Confman-Client header, by the same user
 * or an administrator. The health of an instance that another user registered still counts if that
 * user can read one of the rollout's keys, or is among the reporters. Clients that cannot read the
 * keys are ignored.
 *
 * By default the reports of every reader are trusted, because applications usually have only read
 * permission, and labels are not authenticated. A wave waits for a client that polls regularly,
 * until it has missed three polls. */
#include "base/take.h"
#include "core/rollout/rollout_int.h"

enum { ERROR_MAX = 512, USER_SHIFT = 16, USER_MASK = 255 };

/* Encodes a client's error in the form "USER: ERROR", and returns the length of USER. The caller
 * sends that length along, so that the receiving member can split the text. */
static size_t put_error(const struct rollout_client *c, struct buf *out)
{
    uint8_t text[ERROR_MAX];
    size_t len = c->error.len ? c->user.len : 0;
    len = len < ROLLOUT_LABEL_MAX ? len : ROLLOUT_LABEL_MAX;
    if (!len) {
        buf_put_length_prefixed(out, c->error, ERROR_MAX);
        return 0;
    }
    size_t available = ERROR_MAX - len - 2,
           rest = c->error.len < available ? c->error.len : available;
    memcpy(text, c->user.data, len);
    text[len] = ':';
    text[len + 1] = ' ';
    memcpy(text + len + 2, c->error.data, rest);
    buf_put_length_prefixed(out, span_of(text, len + 2 + rest), ERROR_MAX);
    return len;
}

static void split_error(struct rollout_client *c)
{
    size_t len = c->flags >> USER_SHIFT & USER_MASK;
    c->flags &= ~((uint32_t)USER_MASK << USER_SHIFT);
    c->user = SPAN_NONE;
    if (len && len + 2 <= c->error.len) {
        c->user = span_of(c->error.data, len);
        c->error = span_from(c->error, len + 2);
    }
}

void rollout_encode_client_status(const struct rollout_client *c, struct buf *out)
{
    buf_put_length_prefixed(out, c->client, ROLLOUT_LABEL_MAX);
    buf_put_length_prefixed(out, c->instance, ROLLOUT_LABEL_MAX);
    buf_put_length_prefixed(out, c->host, ROLLOUT_LABEL_MAX);
    buf_put_length_prefixed(out, c->zone, ROLLOUT_LABEL_MAX);
    size_t user_len = put_error(c, out);
    buf_varint(out, c->place.bucket);
    buf_varint(out, c->place.waves);
    buf_varint(out, c->flags | user_len << USER_SHIFT);
    buf_whole(out, c->critical_ms);
    if (c->flags & ROLLOUT_HAS_PROCESS) {
        buf_varint(out, c->process);
        buf_whole(out, c->gone_ms);
    }
    if (c->flags & ROLLOUT_HAS_ENVIRONMENT)
        buf_varint(out, c->environment);
    if (c->flags & ROLLOUT_HAS_LIFETIME)
        buf_whole(out, c->lifetime_ms);
}

bool rollout_census_add_encoded_clients(struct rollout_census *c, struct span bytes,
                                        struct arena *arena)
{
    struct decoder t = { .rest = arena_copy(arena, bytes) };
    while (t.rest.len && !t.bad) {
        if (c->n == c->cap) {
            c->cap = c->cap ? 2 * c->cap : 16;
            struct rollout_client *more = arena_alloc(arena, c->cap * sizeof(*more));
            c->clients = c->n ? memcpy(more, c->clients, c->n * sizeof(*more)) : more;
        }
        struct rollout_client *x = &c->clients[c->n];
        x->client = decoder_read_length_prefixed(&t, ROLLOUT_LABEL_MAX);
        x->instance = decoder_read_length_prefixed(&t, ROLLOUT_LABEL_MAX);
        x->host = decoder_read_length_prefixed(&t, ROLLOUT_LABEL_MAX);
        x->zone = decoder_read_length_prefixed(&t, ROLLOUT_LABEL_MAX);
        x->error = decoder_read_length_prefixed(&t, ERROR_MAX);
        x->place.bucket = (uint32_t)decoder_read_varint(&t);
        x->place.waves = decoder_read_varint(&t);
        x->flags = (uint32_t)decoder_read_varint(&t);
        x->critical_ms = (int64_t)(decoder_read_varint(&t) & INT64_MAX);
        x->process = x->flags & ROLLOUT_HAS_PROCESS ? (uint32_t)decoder_read_varint(&t) : 0;
        x->gone_ms =
            x->flags & ROLLOUT_HAS_PROCESS ? (int64_t)(decoder_read_varint(&t) & INT64_MAX / 2) : 0;
        x->environment = x->flags & ROLLOUT_HAS_ENVIRONMENT ? (uint32_t)decoder_read_varint(&t) : 0;
        x->lifetime_ms =
            x->flags & ROLLOUT_HAS_LIFETIME ? (int64_t)(decoder_read_varint(&t) & INT64_MAX) : 0;
        split_error(x);
        c->n += !t.bad;
    }
    return !t.bad;
}

static uint8_t sort_digit(const struct rollout_client *x, int shift)
{
    return (uint8_t)(((uint64_t)x->place.bucket << 32 | x->process) >> shift);
}

/* True if the client record `b` makes the record `a` of the same process redundant. A subscription
 * supersedes a poll, a poll that fetched the new values supersedes an earlier poll, and an open
 * connection supersedes a closed one. */
static bool is_superseded(const struct rollout_client *a, const struct rollout_client *b)
{
    if (!(a->flags & ROLLOUT_HAS_PROCESS) || a->place.bucket != b->place.bucket ||
        a->process != b->process || a->environment != b->environment)
        return false;
    if (a->flags & ROLLOUT_POLLS)
        return !(b->flags & ROLLOUT_POLLS) || b->flags & ROLLOUT_ACKED ||
               a->flags & ROLLOUT_IS_SILENT ||
               !((a->flags ^ b->flags) & (ROLLOUT_ACKED | ROLLOUT_IS_SILENT));
    return a->flags & ROLLOUT_IS_GONE && !(a->flags & (ROLLOUT_FAILED | ROLLOUT_CRITICAL)) &&
           !(b->flags & (ROLLOUT_IS_GONE | ROLLOUT_POLLS));
}

/* Drops redundant records of the same process. A process can be reported by several members if it
 * has reconnected to another member, or polls through a load balancer. */
static void drop_superseded(struct rollout_census *c)
{
    size_t n = 0;
    for (size_t i = 0; i < c->n; i++) {
        if (n && is_superseded(&c->clients[i], &c->clients[n - 1])) {
            c->clients[n - 1].flags |= c->clients[i].flags & ROLLOUT_HAS_READ;
            continue;
        }
        while (n && is_superseded(&c->clients[n - 1], &c->clients[i]))
            c->clients[i].flags |= c->clients[--n].flags & ROLLOUT_HAS_READ;
        c->clients[n++] = c->clients[i];
    }
    c->n = n;
}

/* Sorts the clients with a radix sort, one byte per pass. */
void rollout_census_sort_and_dedup(struct rollout_census *c, struct arena *arena)
{
    struct rollout_client *other = arena_alloc(arena, (c->n + 1) * sizeof(*other));
    for (int shift = 0; shift < 64; shift += 8) {
        size_t starts[257] = { 0 };
        struct rollout_client *from = c->clients;
        for (size_t i = 0; i < c->n; i++)
            starts[sort_digit(&from[i], shift) + 1]++;
        for (size_t i = 1; i < 256; i++)
            starts[i] += starts[i - 1];
        for (size_t i = 0; i < c->n; i++)
            other[starts[sort_digit(&from[i], shift)]++] = from[i];
        c->clients = other;
        other = from;
    }
    drop_superseded(c);
    c->all = other;
    c->n_all = c->n;
    c->n = 0;
    for (size_t i = 0; i < c->n_all; i++) {
        other[i] = c->clients[i];
        other[i].application = rollout_application_id(other[i].client);
        if (!(other[i].flags & ROLLOUT_UNCOUNTED))
            c->clients[c->n++] = other[i];
    }
}

/* ---- client groups ---- */

bool rollout_client_takes_part_in_waves(const struct rollout_client *c)
{
    return (c->flags & (ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE)) == ROLLOUT_IS_UNIT;
}

bool rollout_next_client_group(const struct rollout_state *s, const struct rollout_census *c,
                               size_t *cursor, struct rollout_client_group *out)
{
    *out = (struct rollout_client_group){ .first = NULL };
    for (; *cursor < (c->part ? c->n_part : c->n); ++*cursor) {
        const struct rollout_client *x = c->part ? c->part[*cursor].item : &c->clients[*cursor];
        if (out->first && x->place.bucket != out->place.bucket)
            break;
        if (!rollout_client_takes_part_in_waves(x))
            continue;
        bool in = rollout_first_wave_for_client(s, x->place) > 0;
        out->first = out->first ? out->first : x;
        out->place =
            (struct rollout_client_bucket){ x->place.bucket, out->place.waves | x->place.waves };
        out->in = out->in || in;
        out->speaks = out->speaks || !(x->flags & ROLLOUT_IS_SILENT);
        out->subscribes = out->subscribes || !(x->flags & ROLLOUT_POLLS);
        if (x->flags & ROLLOUT_FAILED)
            out->failed = x;
        else if (in && !(x->flags & (ROLLOUT_ACKED | ROLLOUT_IS_SILENT)))
            out->pending = x;
    }
    return out->first != NULL;
}

static bool unit_is_running(const struct rollout_client_group *u)
{
    return u->in && u->speaks && !u->pending && !u->failed;
}

/* Adds one client's error and health to the counts. This is done for every client that has the new
 * values, not only those in the current wave. */
static void count_client(const struct rollout_client *x, struct rollout_counts *k)
{
    bool unit = x->flags & ROLLOUT_IS_UNIT;
    if (x->flags & ROLLOUT_FAILED) {
        k->failed += !unit || !k->a_failed || k->a_failed->place.bucket != x->place.bucket;
        k->a_failed = x;
    }
    if ((x->flags & (ROLLOUT_NEEDS_RESTART | ROLLOUT_IS_GONE)) == ROLLOUT_NEEDS_RESTART &&
        !(x->flags & ROLLOUT_UNGUARDED)) {
        k->needs_restart +=
            !unit || !k->a_needs_restart || k->a_needs_restart->place.bucket != x->place.bucket;
        k->a_needs_restart = x;
    }
    k->unnamed += !unit && !(x->flags & (ROLLOUT_IS_GONE | ROLLOUT_UNGUARDED));
    k->registered += (x->flags & ROLLOUT_REGISTERED) != 0;
    k->health_unknown += (x->flags & ROLLOUT_HEALTH_UNKNOWN) != 0;
    if (x->flags & ROLLOUT_CRITICAL &&
        (!k->a_critical || x->critical_ms > k->a_critical->critical_ms))
        k->a_critical = x;
}

/* Counts the client groups that have shut down completely since clients were last added to the
 * wave. left[1] counts the groups that had the new values, and left[0] the rest. */
static void count_left_units(const struct rollout_state *s, const struct rollout_census *c,
                             int64_t left[2])
{
    for (size_t i = 0; i < c->n;) {
        struct rollout_client_bucket place = c->clients[i].place;
        bool lately = false, connected = false;
        for (; i < c->n && c->clients[i].place.bucket == place.bucket; i++) {
            lately = lately || c->clients[i].flags & ROLLOUT_LEFT_LATELY;
            connected = connected || rollout_client_takes_part_in_waves(&c->clients[i]);
        }
        left[rollout_first_wave_for_client(s, place) > 0] += lately && !connected;
    }
}

/* Counts the client groups that have disconnected. The count is exact if s->roster tracks every
 * process. Otherwise it is estimated from the drop in the number of connected groups. That estimate
 * is too low if new groups have connected meanwhile. For clients without a boot_id, only that drop
 * counts. */
static void count_away(const struct rollout_state *s, const struct rollout_census *c,
                       struct rollout_counts *k)
{
    int64_t left[2] = { 0, 0 }, unsure = 0;
    int64_t lost = rollout_count_lost_clients(&s->roster, c, k, &unsure);
    count_left_units(s, c, left);
    int64_t fewer = s->units - (k->in - k->polling) - left[1];
    int64_t fewer_others = s->others - (k->units - k->in - k->others_polling) - left[0];
    bool complete = s->roster.grown_ms && !s->roster.partial;
    if (complete && fewer > lost + unsure)
        fewer = lost + unsure;
    k->away = lost > fewer ? lost : fewer;
    k->others_away = fewer_others > 0 ? fewer_others : 0;
}

void rollout_state_set_client_group_counts(struct rollout_state *s,
                                           const struct rollout_counts *counts)
{
    s->units = counts->in - counts->polling;
    s->others = counts->units - counts->in - counts->others_polling;
}

static bool is_untried(const struct rollout_state *s, const struct rollout_census *c,
                       const struct rollout_counts *k)
{
    if (!k->wave_silent || !k->polling || k->away || k->failed || k->looping)
        return false;
    for (size_t i = 0; i < c->n; i++)
        if (c->clients[i].flags & ROLLOUT_HAS_READ &&
            c->clients[i].place.waves >> (s->n_waves - 1) & 1)
            return false;
    return true;
}

struct rollout_counts rollout_count_client_groups_by_status(const struct rollout_state *s,
                                                            const struct rollout_census *c)
{
    struct rollout_counts k = { 0 };
    struct rollout_client_group u;
    int64_t speaking = 0;
    for (size_t i = 0; i < c->n; i++)
        count_client(&c->clients[i], &k);
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);) {
        bool of_newest = u.in && u.place.waves >> (s->n_waves - 1) & 1;
        k.units++;
        k.in += u.in;
        k.running += unit_is_running(&u);
        k.silent += u.in && !u.speaks;
        k.pending += u.pending != NULL;
        k.a_pending = u.pending ? u.pending : k.a_pending;
        k.polling += u.in && !u.subscribes;
        k.others_polling += !u.in && !u.subscribes;
        k.newest += of_newest;
        k.intact += of_newest && !rollout_group_has_early_exit(&s->roster, u.place.bucket);
        speaking += of_newest && u.speaks;
    }
    k.wave_silent = k.newest && !speaking;
    count_away(s, c, &k);
    rollout_count_suspects(s, c, &k);
    if (!k.suspects) /* Every process that has ended has a successor. */
        k.intact = k.newest;
    k.intact += rollout_count_passed_units(&s->roster);
    k.wave_untried = is_untried(s, c, &k);
    return k;
}

static void add_to_tally(struct rollout_client_group_counts *t,
                         const struct rollout_client_group *u)
{
    t->units++;
    t->in += u->in;
    t->running += unit_is_running(u);
    t->failed += u->failed != NULL;
}

/* Returns the state once `n_waves` waves have reached all their clients. */
static struct rollout_state forecast(const struct rollout_plan *p, const struct rollout_state *s,
                                     const struct rollout_census *c, size_t n_waves,
                                     struct arena *arena)
{
    struct rollout_state end = *s;
    if (end.n_waves)
        end.bounds[end.n_waves - 1] = end.final_goal ? end.final_goal : end.goal;
    for (; end.n_waves < n_waves; end.n_waves++)
        end.bounds[end.n_waves] = rollout_select_next_wave_clients(p, &end, c, arena);
    return end;
}

size_t rollout_list_canaries(const struct rollout_plan *p, const struct rollout_state *s,
                             const struct rollout_census *c, struct arena *arena,
                             const struct rollout_client **out, size_t max)
{
    struct rollout_state end = forecast(p, s, c, p->n_waves > 0, arena);
    struct rollout_client_group u;
    size_t n = 0;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);)
        if (rollout_first_wave_for_client(&end, u.place) == 1 && n++ < max)
            out[n - 1] = u.first;
    return n;
}

void rollout_count_client_groups_per_wave(
    const struct rollout_plan *p, const struct rollout_state *s, const struct rollout_census *c,
    struct arena *arena, struct rollout_client_group_counts out[ROLLOUT_ALL_WAVES_MAX])
{
    struct rollout_state end = forecast(p, s, c, p->n_waves, arena);
    struct rollout_client_group u;
    memset(out, 0, ROLLOUT_ALL_WAVES_MAX * sizeof(*out));
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);) {
        size_t wave = rollout_first_wave_for_client(&end, u.place);
        if (wave)
            add_to_tally(&out[wave - 1], &u);
    }
}

static bool is_smaller(const struct rollout_client_group_counts *a,
                       const struct rollout_client_group_counts *b)
{
    return a->units != b->units ? a->units < b->units : span_compare(a->name, b->name) < 0;
}

size_t rollout_count_client_groups_per_zone(const struct rollout_state *s,
                                            const struct rollout_census *c,
                                            struct rollout_client_group_counts *out, size_t max)
{
    struct rollout_client_group u;
    size_t n = 0;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);) {
        size_t i = 0;
        if (!u.first->zone.len)
            continue;
        while (i < n && !span_equal(out[i].name, u.first->zone))
            i++;
        if (i == max)
            return max + 1;
        if (i == n)
            out[n++] = (struct rollout_client_group_counts){ .name = u.first->zone };
        add_to_tally(&out[i], &u);
    }
    for (size_t i = 1; i < n; i++) {
        struct rollout_client_group_counts t = out[i];
        size_t k = i;
        for (; k && is_smaller(&t, &out[k - 1]); k--)
            out[k] = out[k - 1];
        out[k] = t;
    }
    return n;
}
