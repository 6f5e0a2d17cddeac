/* How far each target has been served, and the history that is kept for it. */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/keys/keys.h"
#include "core/notify/notify.h"
#include "wire/json/json.h"

struct span notify_progress_key(const struct notify_target *t, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_NOTIFIED), t->project, SPAN("/"), t->name);
}

void notify_progress_write(const struct notify_target *t, const struct notify_progress *p,
                           struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_number(&w, "created_ms", t->created_ms);
    jsonw_put_number(&w, "position", p->position);
    jsonw_put_number_if_set(&w, "waiting", p->waiting);
    jsonw_put_number_if_set(&w, "success_ms", p->success_ms);
    jsonw_put_number_if_set(&w, "failure_ms", p->failure_ms);
    jsonw_put_number_if_set(&w, "loss_ms", p->loss_ms);
    jsonw_put_number_if_set(&w, "lost", p->lost);
    jsonw_put_bool_if_set(&w, "tell", p->tell);
    jsonw_put_bool_if_set(&w, "failing", p->failing);
    jsonw_put_text_if_set(&w, "error", span_text(p->error));
    jsonw_object_end(&w);
}

static struct notify_progress read_progress(const struct kv *kv, const struct notify_target *t,
                                            struct arena *arena)
{
    const struct kv_version *record = kv_get(kv, notify_progress_key(t, arena), 0);
    struct jdoc *v;
    struct jdoc_fault fault;
    if (!record || jdoc_read(kv_value(record), arena, &v, &fault) != ERR_OK ||
        jdoc_get_uint(v, "created_ms", 0) != t->created_ms)
        return (struct notify_progress){ .position = 0 };
    int64_t position = jdoc_get_uint(v, "position", 0);
    struct notify_progress p = { .position = position < record->mod_revision ? position : 0,
                                 .waiting = jdoc_get_uint(v, "waiting", 0) & INT32_MAX,
                                 .success_ms = jdoc_get_uint(v, "success_ms", 0),
                                 .failure_ms = jdoc_get_uint(v, "failure_ms", 0),
                                 .loss_ms = jdoc_get_uint(v, "loss_ms", 0),
                                 .lost = jdoc_get_uint(v, "lost", 0) & INT32_MAX,
                                 .tell = jdoc_get_bool(v, "tell"),
                                 .failing = jdoc_get_bool(v, "failing") };
    struct span error = utf8_truncate(jdoc_get_text(v, "error"), sizeof(p.error) - 1);
    if (error.len)
        memcpy(p.error, error.data, error.len);
    return p;
}

int64_t notify_common_position(const struct kv *kv)
{
    const struct kv_version *v = kv_get(kv, SPAN(NOTIFY_POSITION_KEY), 0);
    int64_t position;
    if (!v || !number_read(kv_value(v), &position) || position < 0 || position >= v->mod_revision)
        return 0;
    /* The write of the position needs no later write to pass over it. */
    return position + 1 == v->mod_revision ? v->mod_revision : position;
}

bool notify_status_read(const struct kv *kv, const struct kv_version *record, struct arena *arena,
                        struct notify_status *out)
{
    struct notify_progress *p = &out->progress;
    if (!notify_target_read(record, arena, &out->target))
        return false;
    *p = read_progress(kv, &out->target, arena);
    int64_t common = p->waiting ? 0 : notify_common_position(kv);
    if (p->position < common)
        p->position = common;
    if (p->position < kv_create_revision(record))
        p->position = kv_create_revision(record);
    return true;
}

struct kv_range_result notify_list_records(const struct kv *kv, struct span prefix,
                                           struct arena *arena)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, arena) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &range, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

struct notify_statuses notify_list(const struct kv *kv, struct span prefix, struct arena *arena)
{
    struct kv_range_result records = notify_list_records(kv, prefix, arena);
    struct notify_statuses all = { ARENA_ARRAY(arena, struct notify_status, records.n + 1), 0 };
    for (size_t i = 0; i < records.n; i++)
        all.n += notify_status_read(kv, records.items[i], arena, &all.items[all.n]);
    return all;
}

/* The time limit spares a target that is not behind, because the leader advances its position as
 * soon as compaction asks for that. */
static bool holds(const struct kv *kv, const struct notify_progress *p,
                  const struct sink_lag_limits *limits, int64_t now_ms)
{
    struct kv_cursor next = { .revision = p->position + 1 };
    const struct kv_version *oldest;
    if (p->position < kv_compact_revision(kv))
        return false;
    if (!p->waiting)
        return true;
    return kv_revision(kv) - p->position <= limits->revisions && kv_past(kv, &next, &oldest, 1) &&
           now_ms - kv_updated_ms(oldest) <= limits->ms;
}

int64_t notify_max_compactable_revision(const struct kv *kv, const struct sink_lag_limits *limits,
                                        int64_t now_ms, struct arena *arena)
{
    struct notify_statuses all = notify_list(kv, keys_prefix(KEYS_TARGET), arena);
    int64_t held = INT64_MAX;
    for (size_t i = 0; i < all.n; i++) {
        const struct notify_progress *p = &all.items[i].progress;
        if (p->position < held && holds(kv, p, limits, now_ms))
            held = p->position;
    }
    return held;
}
