/* The keys of locks; see lock.h. */
#include "core/lock/lock.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/keys/keys.h"

void lock_queue_range(struct span queue, struct arena *arena, struct kv_range *out)
{
    out->key = ARENA_JOIN(arena, queue, SPAN("/\0"));
    out->range_end = ARENA_JOIN(arena, queue, SPAN("0"));
}

const struct kv_version *lock_find_key(const struct kv *kv, struct span queue, int64_t before,
                                       struct arena *arena)
{
    struct kv_range r = { .limit = 1, .target = KV_BY_CREATE };
    struct kv_range_result found;
    lock_queue_range(queue, arena, &r);
    r.order = before ? KV_ORDER_DESCEND : KV_ORDER_ASCEND;
    r.max_create = before ? before - 1 : 0;
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    return found.n ? found.items[0] : NULL;
}

bool lock_word_is_valid(struct span text, size_t min, size_t max)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        bool is_letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (!is_letter && (c < '0' || c > '9') && c != '.' && c != '_' && c != '-')
            return false;
    }
    return text.len >= min && text.len <= max;
}

struct span lock_folder(struct lock_name name, struct arena *arena)
{
    struct span folder = keys_prefix(KEYS_LOCK);
    if (name.project.len)
        folder = ARENA_JOIN(arena, folder, name.project, SPAN("/"));
    if (name.project.len && name.environment.len)
        folder = ARENA_JOIN(arena, folder, name.environment, SPAN("/"));
    return folder;
}

struct span lock_queue(struct lock_name name, struct arena *arena)
{
    return ARENA_JOIN(arena, lock_folder(name, arena), name.name);
}

/* Takes "PROJECT/ENVIRONMENT/NAME" and the byte `end` from the start of the text. */
static bool cut_name(struct span *text, uint8_t end, struct lock_name *out)
{
    out->project = span_cut(text, '/');
    out->environment = span_cut(text, '/');
    out->name = span_cut(text, end);
    return out->project.len && out->environment.len &&
           lock_word_is_valid(out->name, 1, LOCK_NAME_MAX);
}

bool lock_split_key(struct span key, struct lock_name *name, struct span *id)
{
    if (!span_starts(key, keys_prefix(KEYS_LOCK)))
        return false;
    *id = span_from(key, keys_prefix(KEYS_LOCK).len);
    return cut_name(id, '/', name);
}

struct span lock_fence_format(struct lock_fence fence, struct arena *arena)
{
    return arena_format_span(arena, "%.*s/%.*s/%.*s:%lld", SPAN_ARG(fence.lock.project),
                             SPAN_ARG(fence.lock.environment), SPAN_ARG(fence.lock.name),
                             (long long)fence.token);
}

bool lock_fence_parse(struct span text, struct lock_fence *out)
{
    return cut_name(&text, ':', &out->lock) && number_read(text, &out->token) && out->token > 0;
}

int64_t lock_period_due_ms(int64_t last_ms, int64_t period_ms, int64_t now_ms)
{
    if (now_ms < last_ms + period_ms * 3 / 4)
        return 0;
    return last_ms + period_ms > now_ms ? last_ms + period_ms : now_ms;
}

int64_t lock_period_ttl_s(int64_t period_ms)
{
    return period_ms * 5 / 4 / 1000 + 1;
}

struct span lock_run_encode(struct lock_run run, struct arena *arena)
{
    return arena_format_span(arena, "%lld %.*s", (long long)run.due_ms, SPAN_ARG(run.id));
}

struct lock_run lock_run_decode(const struct kv_version *record)
{
    struct lock_run run = { .id = record ? kv_value(record) : SPAN_NONE };
    bool is_valid =
        record && number_read(span_cut(&run.id, ' '), &run.due_ms) && run.due_ms < INT64_MAX / 2;
    return is_valid ? run : (struct lock_run){ 0 };
}
