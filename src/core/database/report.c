/* Merges the members' lists of the instances that use a secret into a region's report.
 *
 * A report also lists the instances that are up to date. A member forgets its clients when it
 * restarts, and an instance that does not connect again would otherwise go unnoticed. */
#include "base/format.h"
#include "base/sort.h"
#include "core/database/database.h"

struct span rotation_report_key(struct span region, struct span rotation, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(ROTATION_REPORTS), region, SPAN("/"), rotation);
}

void holder_write(const struct holder *h, struct buf *out)
{
    buf_u8(out, (uint8_t)h->state);
    buf_sized(out, h->name);
    buf_sized(out, h->user);
    buf_whole(out, h->seen_ms);
}

static bool read_one(struct span *bytes, struct holder *out)
{
    uint8_t state = 0;
    bool ok = span_u8(bytes, &state) && state < HOLDER_STATES &&
              span_sized(bytes, SIZE_MAX, &out->name) && span_sized(bytes, SIZE_MAX, &out->user) &&
              span_whole(bytes, &out->seen_ms);
    out->state = ok ? (enum holder_state)state : HOLDER_NO_ANSWER;
    return ok;
}

bool holders_read(struct span bytes, struct arena *arena, struct holders *out)
{
    struct holder h;
    size_t n = 0;
    *out = (struct holders){ 0 };
    for (struct span rest = bytes; rest.len; n++)
        if (!read_one(&rest, &h))
            return false;
    out->items = ARENA_ARRAY(arena, struct holder, n + 1);
    while (out->n < n && read_one(&bytes, &out->items[out->n]))
        out->n++;
    return true;
}

const char *holder_state_text(enum holder_state state)
{
    static const char *const texts[HOLDER_STATES] = {
        [HOLDER_LEFT] = "has shut down",
        [HOLDER_RUNS] = "runs the version",
        [HOLDER_BEHIND] = "is behind",
        [HOLDER_SILENT] = "has acknowledged nothing",
        [HOLDER_NEEDS_RESTART] = "needs a restart",
        [HOLDER_FAILED] = "has failed",
        [HOLDER_OLD_SDK] = "uses an SDK before 0.4, whose acknowledgements prove nothing",
        [HOLDER_GONE] = "is disconnected",
        [HOLDER_NO_ANSWER] = "has not reported its instances",
        [HOLDER_STARTING] = "has started recently, and may not know all instances",
        [HOLDER_TOO_MANY] = "has too many instances to list",
        [HOLDER_ASKED] = "is checking which instances run the new version",
    };
    return texts[state];
}

static int compare_names(const struct holder *a, const struct holder *b)
{
    int c = span_compare(a->name, b->name);
    return c ? c : span_compare(a->user, b->user);
}

/* Of an instance's entries, the first is the worst one of its latest connection. */
static int compare(const void *x, const void *y)
{
    const struct holder *a = x, *b = y;
    int c = compare_names(a, b);
    if (!c)
        c = (a->seen_ms < b->seen_ms) - (a->seen_ms > b->seen_ms);
    return c ? c : (int)b->state - (int)a->state;
}

void rotation_report_write(int64_t published_ms, struct holders answers, struct span previous,
                           bool forgetful, struct arena *arena, struct buf *out)
{
    struct holders before = { 0 };
    int64_t before_ms = 0;
    if (forgetful && span_whole(&previous, &before_ms))
        holders_read(previous, arena, &before);
    struct holder *all = ARENA_ARRAY(arena, struct holder, answers.n + before.n + 1);
    size_t n = 0;
    for (size_t i = 0; i < answers.n; i++)
        all[n++] = answers.items[i];
    for (size_t i = 0; i < before.n; i++) {
        struct holder h = before.items[i];
        bool ran = h.state == HOLDER_RUNS && before_ms == published_ms;
        if (h.state < HOLDER_NO_ANSWER)
            all[n++] = (struct holder){ h.name, h.user, ran ? HOLDER_RUNS : HOLDER_GONE, 0 };
    }
    struct sort_entry *order = ARENA_ARRAY(arena, struct sort_entry, 2 * n + 1);
    for (size_t i = 0; i < n; i++)
        order[i].item = &all[i];
    sort_by_rank(order, n, compare, order + n);
    buf_whole(out, published_ms);
    /* Those that delay the retirement come first, so that a full report still has some. */
    for (int runs = 0; runs <= 1; runs++)
        for (size_t i = 0; i < n && out->len < ROTATION_REPORT_MAX; i++) {
            struct holder h = *(const struct holder *)order[i].item;
            h.seen_ms = 0;
            if ((!i || compare_names(order[i - 1].item, &h)) && h.state != HOLDER_LEFT &&
                runs == (h.state == HOLDER_RUNS))
                holder_write(&h, out);
        }
}

bool rotation_report_read(struct span report, int64_t published_ms, struct arena *arena,
                          struct holders *out)
{
    int64_t about_ms;
    if (!span_whole(&report, &about_ms) || about_ms != published_ms ||
        !holders_read(report, arena, out))
        return false;
    while (out->n && out->items[out->n - 1].state == HOLDER_RUNS)
        out->n--;
    return true;
}
