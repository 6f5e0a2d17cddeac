/* Automatic compaction: the leader discards history beyond the configured retention. It implements
 * etcd's periodic and revision modes (etcdserver/api/v3compactor).
 *
 * Every member samples the current revision over time, so that a new leader can continue at once. A
 * restarted process has no samples, so history may be kept too long but never too short. */
#include <stdio.h>
#include <stdlib.h>
#include "base/quantity.h"
#include "base/check.h"
#include "core/notify/notify.h"
#include "core/sink/sink.h"
#include "node/offline/offline.h"
#include "node/replica/replica_int.h"

enum {
    SAMPLES_MAX = 1024,
    HOUR_MS = 3600000,
    RETENTION_SAMPLES = 1000, /* samples per retention period */
    SAMPLE_MIN_MS = 1000,     /* minimum time between samples */
};

static const char *retention_of(const struct params *p)
{
    return p->auto_compaction_retention[0] ? p->auto_compaction_retention : "24h";
}

/* Sets the retention in `c`, which must be empty. Returns why the settings are invalid, or NULL. */
static const char *parse_retention(const struct params *p, struct compactor *c)
{
    const char *keep = retention_of(p), *why = NULL;
    char *end;
    long long number = strtoll(keep, &end, 10);
    bool whole = keep[0] && !*end && number >= 0, periodic;
    periodic = strcmp(p->auto_compaction_mode, "periodic") == 0;
    if (!periodic && strcmp(p->auto_compaction_mode, "revision") != 0)
        why = "auto-compaction-mode must be periodic or revision";
    else if (!periodic && !whole)
        why = "auto-compaction-retention must be a number of revisions";
    else if (!periodic)
        c->keep_revisions = number;
    else if (whole && number < INT32_MAX)
        c->keep_ms = number * HOUR_MS;
    else if (whole || !(quantity_parse_duration(span_text(keep), QUANTITY_MS, &c->keep_ms) ||
                        etcdflag_parse_duration(keep, &c->keep_ms)))
        why = "auto-compaction-retention must be a time like 30m, 12h or 7d, or a number of hours";
    return why;
}

bool compactor_check_settings(struct node *n, const struct params *p, char *why)
{
    const char *error = parse_retention(p, &(struct compactor){ .keep_ms = 0 });
    (void)n;
    return !error || param_reject(why, "%s", error);
}

/* The samples stay, because they are true under any retention. */
static const char *follow_retention(struct node *n)
{
    struct compactor *c = &n->state.replica->compactor;
    c->keep_ms = c->keep_revisions = c->next_ms = 0;
    const char *why = parse_retention(&n->params, c);
    if (c->keep_ms && !c->past)
        c->past = mem_zero(&n->alloc, SAMPLES_MAX * sizeof(*c->past));
    return why;
}

bool compactor_open(struct node *n)
{
    const char *why = follow_retention(n);
    return !why || slog_failure("auto-compaction", why);
}

void compactor_on_settings_changed(struct node *n, const struct params *before)
{
    /* Each call takes an extra sample, and too many would push out those about to expire. */
    bool same = strcmp(retention_of(before), retention_of(&n->params)) == 0 &&
                strcmp(before->auto_compaction_mode, n->params.auto_compaction_mode) == 0;
    const char *why = same ? NULL : follow_retention(n);
    CHECK(!why);
}

void compactor_close(struct node *n)
{
    if (n->state.replica->compactor.past)
        mem_free(&n->alloc, n->state.replica->compactor.past, SAMPLES_MAX * sizeof(struct past));
}

static void add_sample(struct compactor *c, int64_t now_ms, int64_t revision)
{
    CHECK(c->past);
    c->past[(c->first + c->n) % SAMPLES_MAX] = (struct past){ now_ms, revision };
    if (c->n < SAMPLES_MAX)
        c->n++;
    else
        c->first = (c->first + 1) % SAMPLES_MAX;
}

/* Returns the newest sampled revision that is older than the retention, or 0 if there is none. */
static int64_t pop_expired_samples(struct compactor *c, int64_t now_ms)
{
    int64_t found = 0;
    while (c->n && c->past[c->first].at_ms <= now_ms - c->keep_ms) {
        found = c->past[c->first].revision;
        c->first = (c->first + 1) % SAMPLES_MAX;
        c->n--;
    }
    return found;
}

static int64_t target_revision(struct compactor *c, int64_t now_ms, int64_t revision)
{
    if (c->keep_ms) {
        int64_t step = c->keep_ms / RETENTION_SAMPLES;
        c->next_ms = now_ms + (step > SAMPLE_MIN_MS ? step : 0);
        add_sample(c, now_ms, revision);
        return pop_expired_samples(c, now_ms);
    }
    /* Each compaction costs a log entry, so wait until the history exceeds the retention by 10%. */
    int64_t over = revision - c->keep_revisions;
    return over - c->asked > c->keep_revisions / 10 ? over : 0;
}

const struct request *compactor_add_retention(const struct node *n, const struct request *r,
                                              struct request *out)
{
    CHECK(r->type == REQUEST_COMPACT);
    *out = *r;
    out->compact.keep_versions = n->params.history_keep;
    out->compact.keep_days = replica_clock_is_trusted(n) ? n->params.history_keep_days : 0;
    return out;
}

/* Lowers the compaction revision so that the slowest sink (an exporter of changes) or target of
 * notifications keeps the history that it still needs, within the sink-hold limits. A nearly full
 * store does not wait for them, because they must never cause writes to be refused. */
static int64_t held_by_sinks(struct node *n, int64_t revision)
{
    int64_t hold_ms = replica_clock_is_trusted(n) ? n->params.sink_hold_s * 1000 : INT64_MAX;
    const struct sink_lag_limits bounds = { n->params.sink_hold_revisions, hold_ms };
    if (replica_store_is_nearly_full(n))
        return revision;
    int64_t held =
        sink_max_compactable_revision(n->machine.kv, &bounds, loop_wall_ms(n->loop), &n->turn);
    n->metrics.sink_holds += held < revision;
    revision = held < revision ? held : revision;
    if (node_is_copy(n))
        return revision;
    held = notify_max_compactable_revision(n->machine.kv, &bounds, loop_wall_ms(n->loop), &n->turn);
    return held < revision ? held : revision;
}

int64_t replica_wanted_compaction(const struct node *n)
{
    int64_t done = kv_compact_revision(n->machine.kv), wanted = n->state.replica->compactor.wanted;
    return wanted > done ? wanted : done;
}

/* The default applies only to a cluster that has had it from its start, also after a restore.
 * Clients of older or imported data may rely on reading old revisions. */
bool replica_compacts_automatically(const struct node *n)
{
    if (!n->params.auto_compaction_retention[0])
        return machine_began_with(&n->machine, FEATURE_0_5) && !n->machine.was_imported;
    return n->state.replica->compactor.keep_ms || n->state.replica->compactor.keep_revisions;
}

static bool propose_compaction(struct node *n, int64_t revision)
{
    struct request r = { .type = REQUEST_COMPACT,
                         .author = SPAN("compactor"),
                         .auth_revision = REQUEST_BY_NODE,
                         .compact = { .revision = revision } };
    return replica_propose(n, &r, NULL, 0) == ERR_OK;
}

/* The limits do not count the deletions that the last compaction had to keep. So where they matter,
 * they are freed as soon as there is a later revision. */
static void free_held_deletions(struct node *n)
{
    int64_t next = kv_compact_revision(n->machine.kv) + 1;
    if (replica_is_leader(n) && next <= kv_revision(n->machine.kv) &&
        store_is_full_of_tombstones(n) && propose_compaction(n, next))
        slog(SLOG_INFO, "compacting one more revision to free deleted keys", "revision=%lld",
             (long long)next);
}

void compactor_tick(struct node *n)
{
    if (transfer_is_loading_snapshot(n))
        return;
    free_held_deletions(n);
    struct compactor *c = &n->state.replica->compactor;
    int64_t now = loop_now_ms(n->loop), done = kv_compact_revision(n->machine.kv);
    if (!replica_compacts_automatically(n) || now < c->next_ms)
        return;
    if (c->asked < done)
        c->asked = done;
    int64_t revision = target_revision(c, now, kv_revision(n->machine.kv));
    /* A longer retention may be among the entries that a new leader has yet to apply. */
    if (revision <= c->asked || !replica_is_caught_up_leader(n))
        return;
    c->wanted = revision;
    revision = held_by_sinks(n, revision);
    if (revision <= c->asked)
        return;
    if (!propose_compaction(n, revision))
        return; /* a later compaction will cover this one */
    c->asked = revision;
    n->metrics.auto_compactions++;
    slog(SLOG_INFO, "compacting", "revision=%lld mode=%s retention=%s", (long long)revision,
         slog_quote(n->params.auto_compaction_mode), slog_quote(retention_of(&n->params)));
}
