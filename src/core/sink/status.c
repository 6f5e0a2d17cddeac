/* Reads the status keys of sinks, and derives their lag and how far compaction may go. */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/keys/keys.h"
#include "core/sink/sink.h"

enum { LAG_LOOK_MAX = 1024 };

struct span sink_build_store_key(struct span sink_name, const char *suffix, struct arena *arena)
{
    return span_text(arena_format(arena, FEED_SINKS "%s%s", arena_text(arena, sink_name), suffix));
}

/* Computes a sink's lag. Writes to the sinks' own status keys do not count, or an idle sink would
 * never catch up. */
static void measure_lag(const struct kv *kv, int64_t now_ms, struct sink_status *s)
{
    struct kv_cursor at = { .revision = s->revision + 1 };
    const struct kv_version *writes[LAG_LOOK_MAX];
    int64_t since_ms = s->reported_ms;
    s->lost = !s->revision || s->revision < kv_compact_revision(kv);
    if (!s->lost) {
        size_t n = kv_past(kv, &at, writes, LAG_LOOK_MAX), i = 0;
        while (i < n && i + 1 < LAG_LOOK_MAX &&
               span_starts(kv_key(writes[i]), keys_prefix(KEYS_SINK)))
            i++;
        if (i == n)
            return;
        since_ms = kv_updated_ms(writes[i]);
    }
    s->lag_revisions = kv_revision(kv) - s->revision;
    s->lag_ms = now_ms > since_ms ? now_ms - since_ms : 0;
}

/* Returns the state to show for a sink. Just after a new process takes over the sink, `reported`
 * still comes from the old process. An old "running" is shown as "starting", because the new
 * process has not checked the target yet. An old failure stays visible until the new process
 * reports recovery. */
static struct span state_of(struct span reported, const struct kv_version *status,
                            const struct kv_version *runner)
{
    if (!runner)
        return SPAN("stopped");
    bool inherited = runner->mod_revision > status->mod_revision;
    return inherited && span_is(reported, "running") ? SPAN("starting") : reported;
}

static int64_t count_of(const struct jdoc *report, const char *name)
{
    const struct jdoc *v = jdoc_get_typed(report, name, JDOC_NUMBER);
    int64_t count;
    return v && number_read(v->text, &count) && count > 0 ? count : 0;
}

static bool read_status(const struct kv *kv, const struct kv_version *v, struct arena *arena,
                        struct sink_status *out)
{
    struct span name = span_from(kv_key(v), keys_prefix(KEYS_SINK).len), end = SPAN(FEED_STATUS);
    struct jdoc *report;
    struct jdoc_fault error;
    if (name.len <= end.len || !span_equal(span_from(name, name.len - end.len), end))
        return false;
    name.len -= end.len;
    if (!feed_sink_name_is_valid(name) || v->value_size > SINK_STATUS_BYTES_MAX ||
        jdoc_read(kv_value(v), arena, &report, &error) != ERR_OK || report->type != JDOC_OBJECT)
        return false;
    const struct jdoc *revision = jdoc_member(report, SPAN("revision"));
    const struct jdoc *state = jdoc_member(report, SPAN("state"));
    const struct kv_version *runner = kv_get(kv, sink_build_store_key(name, FEED_RUNNER, arena), 0);
    if (!jdoc_is(revision, JDOC_NUMBER) || !jdoc_is(state, JDOC_STRING))
        return false;
    *out = (struct sink_status){ .name = name,
                                 .state = state_of(state->text, v, runner),
                                 .runner = runner ? kv_value(runner) : SPAN_NONE,
                                 .report = report,
                                 .repaired = count_of(report, "repaired"),
                                 .extra = count_of(report, "extra"),
                                 .unchecked = count_of(report, "unchecked") > 0,
                                 .reported_ms = kv_updated_ms(v) };
    return number_read(revision->text, &out->revision);
}

size_t sink_list_statuses(const struct kv *kv, int64_t now_ms, struct arena *arena,
                          struct sink_status out[SINKS_MAX])
{
    const struct kv_range all = { .key = keys_prefix(KEYS_SINK),
                                  .range_end = keys_prefix_end(KEYS_SINK),
                                  .limit = 2 * (int64_t)SINKS_MAX };
    struct kv_range_result found;
    size_t n = 0;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < found.n && n < SINKS_MAX; i++)
        if (read_status(kv, found.items[i], arena, &out[n]))
            measure_lag(kv, now_ms, &out[n++]);
    return n;
}

int64_t sink_max_compactable_revision(const struct kv *kv, const struct sink_lag_limits *bounds,
                                      int64_t now_ms, struct arena *arena)
{
    struct sink_status all[SINKS_MAX];
    int64_t held = INT64_MAX;
    for (size_t i = sink_list_statuses(kv, now_ms, arena, all); i-- > 0;) {
        const struct sink_status *s = &all[i];
        if (!s->lost && s->lag_revisions <= bounds->revisions && s->lag_ms <= bounds->ms &&
            s->revision < held)
            held = s->revision;
    }
    return held;
}
