#include "base/test.h"
#include "core/catalog/catalog.h"

/* Tests TTL timers and incremental iteration, with a simulated clock. */
struct fixture {
    struct alloc heap;
    struct kv *kv;
    struct catalog *c;
    struct arena arena;
};

static void setup(struct fixture *w)
{
    alloc_heap(&w->heap);
    w->kv = kv_open(&w->heap);
    w->c = catalog_open(&w->heap);
    arena_open(&w->arena, &w->heap);
}

static int teardown(struct fixture *w)
{
    catalog_close(w->c);
    kv_close(w->kv);
    arena_close(&w->arena);
    return w->heap.used == 0;
}

static const struct catalog_instance *add(struct fixture *w, const char *id, int ttl_ms)
{
    char key[100], value[200];
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    snprintf(key, sizeof(key), "confman/service/default/web/10.0.0.%c/%s", id[0], id);
    snprintf(value, sizeof(value), "{\"checks\":[{\"id\":\"none\"},{\"id\":\"a\",\"ttl_ms\":%d}]}",
             ttl_ms);
    struct kv_put p = { .key = span_text(key), .value = span_text(value) };
    kv_begin(w->kv, 1, SPAN_NONE);
    if (kv_put(w->kv, &p, &result) != ERR_OK)
        return NULL;
    kv_end(w->kv, &changes, &n);
    catalog_apply_kv_changes(w->c, w->kv, changes, n);
    struct catalog_key_parts place;
    return catalog_parse_key(p.key, CATALOG_SERVICES, &place)
               ? catalog_find_instance_by_key(w->c, &place)
               : NULL;
}

/* Returns an instance whose TTL has expired at now_ms, and cancels its timer. */
static const struct catalog_instance *expired_at(struct fixture *w, int64_t now_ms)
{
    catalog_set_monotonic_clock(w->c, now_ms);
    struct catalog_check_timer *t = catalog_find_expired_ttl_timer(w->c);
    if (t)
        catalog_timer_cancel(w->c, t);
    return t ? t->instance : NULL;
}

TEST(catalog_ttl_runs_out)
{
    struct fixture w;
    setup(&w);
    catalog_set_monotonic_clock(w.c, 1000);
    const struct catalog_instance *one = add(&w, "1", 100), *two = add(&w, "2", 300);
    EXPECT(one && one->ttl && one->ttl->at == 1 && !one->ttl->next && one->ttls == 2);
    EXPECT(catalog_next_ttl_expiry(w.c) == 1100 && !expired_at(&w, 1099));
    catalog_on_heartbeat(w.c, one, 1, 0, 1);
    catalog_on_heartbeat(w.c, one, 0, 0, 1); /* check 0 has no TTL */
    EXPECT(!expired_at(&w, 1198) && expired_at(&w, 1199) == one && !expired_at(&w, 1250));
    /* An old heartbeat is ignored; a new heartbeat restarts the TTL. */
    catalog_on_heartbeat(w.c, one, 1, 500, 1);
    EXPECT(!expired_at(&w, 1299) && expired_at(&w, 1300) == two && !expired_at(&w, 9000));
    catalog_on_heartbeat(w.c, one, 1, 0, 1);
    EXPECT(!expired_at(&w, 9099) && expired_at(&w, 9100) == one);
    /* Writing the record also restarts the TTL. */
    add(&w, "1", 50);
    EXPECT(!expired_at(&w, 9149) && expired_at(&w, 9150) == one);
    /* After a restart no heartbeats are known. */
    catalog_begin_rebuild(w.c);
    while (catalog_rebuild_step(w.c, w.kv, 10))
        ;
    catalog_set_default_last_heartbeat_time(w.c, 9140);
    EXPECT(!expired_at(&w, 9189) && expired_at(&w, 9190)->ttl->ttl_ms == 50);
    EXPECT(teardown(&w));
}

TEST(catalog_ttls_of_many_in_order)
{
    struct fixture w;
    setup(&w);
    catalog_set_monotonic_clock(w.c, 1);
    char id[16];
    for (int i = 0; i < 1500; i++) {
        snprintf(id, sizeof(id), "%d", i);
        add(&w, id, 1 + i * 7919 % 1500);
    }
    int64_t last = 0;
    int found = 0, looks = 0;
    for (int64_t now = 1; now < 1600; looks++) {
        catalog_set_monotonic_clock(w.c, now);
        struct catalog_check_timer *t = catalog_find_expired_ttl_timer(w.c);
        if (t) {
            EXPECT(t->due_ms >= last);
            last = t->due_ms;
            catalog_timer_cancel(w.c, t);
            found++;
        } else if (catalog_next_ttl_expiry(w.c) > now) {
            now++;
        }
    }
    EXPECT(found == 1500 && looks >= 1500 && catalog_next_ttl_expiry(w.c) == INT64_MAX);
    EXPECT(teardown(&w));
}

static void count(void *context, const struct catalog_instance *i)
{
    *(int *)context += (int)catalog_instance_id(i).len;
}

TEST(catalog_each_once)
{
    struct fixture w;
    struct buf cursor;
    char id[16];
    int sum = 0, seen = 0, steps = 1;
    setup(&w);
    buf_open(&cursor, &w.heap);
    EXPECT(!catalog_visit_instances(w.c, &cursor, 7, count, &seen));
    for (int i = 1; i < 300; i++) {
        snprintf(id, sizeof(id), "%d", i);
        add(&w, id, 100);
        sum += (int)strlen(id);
    }
    while (catalog_visit_instances(w.c, &cursor, 7, count, &seen))
        steps++;
    EXPECT(seen == sum && steps == 299 / 7 + 1);
    buf_close(&cursor);
    EXPECT(teardown(&w));
}
