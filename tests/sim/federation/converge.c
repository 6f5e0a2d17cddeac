/* After healing, every region applies the new writes of all others, all members hold the same
 * shared keys, and no alarm remains. */
#include "federation.h"
#include "node/host/host.h"

enum { WAIT_S = 90 };

/* Repeats a test, which returns NULL or what is wrong, until it passes. */
static bool eventually(const char *property, const char *(*find_fault)(void))
{
    const char *fault;
    for (int64_t end_us = world_us + WAIT_S * SECOND; (fault = find_fault()) != NULL;) {
        if (world_us > end_us) {
            report(property, "%d s after healing, %s", WAIT_S, fault);
            return false;
        }
        run_for(2 * SECOND, 2 * SECOND);
    }
    return true;
}

/* ---- new writes ---- */

static const char *find_refused_write(void)
{
    for (int r = 0; r < 2 * REGIONS; r++) {
        const char *line = FORMAT("PUT /v1/%s/last%d", r < REGIONS ? "keys/shared" : "config", r);
        struct response a =
            ask_once((struct query){ r % REGIONS, .line = line, .body = "{\"value\":\"last\"}" });
        if (!succeeded(&a))
            return FORMAT("%s refuses %s: %s", region_names[r % REGIONS], line, a.body);
    }
    return NULL;
}

static const char *find_missing_write(void)
{
    for (int i = 0; i < n_nodes; i++)
        for (int r = 0; r < 2 * REGIONS; r++) {
            const char *key =
                FORMAT("%s/last%d", r < REGIONS ? "shared" : "confman/config/default", r);
            if (!hosts[i].node->machine.kv || !kv_get(hosts[i].node->machine.kv, span_text(key), 0))
                return FORMAT("%s has not applied %s, written in %s", hosts[i].name, key,
                              region_names[r % REGIONS]);
        }
    return NULL;
}

/* ---- equal keys ---- */

/* Finds a key of a that b does not have with the same value and version. */
static const char *find_difference(const struct host *a, const struct host *b, struct span prefix)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &memory) };
    struct kv_range_result found;
    CHECK(kv_range(a->node->machine.kv, &range, &memory, &found) == ERR_OK);
    for (size_t i = 0; i < found.n; i++) {
        const struct kv_version *v = found.items[i];
        const struct kv_version *other = kv_get(b->node->machine.kv, kv_key(v), 0);
        if (!other || !span_equal(kv_value(v), kv_value(other)) ||
            kv_get_cumulative_version_number(v) != kv_get_cumulative_version_number(other))
            return FORMAT("%s and %s differ in %s: versions %lld and %lld", a->name, b->name,
                          arena_text(&memory, kv_key(v)),
                          (long long)kv_get_cumulative_version_number(v),
                          other ? (long long)kv_get_cumulative_version_number(other) : 0);
    }
    return NULL;
}

static const char *find_different_key(void)
{
    static const char *const prefixes[] = { "shared/", "confman/config/", "confman/secret/",
                                            "confman/seal", "confman/transit/" };
    const char *fault = NULL;
    for (size_t p = 0; p < sizeof(prefixes) / sizeof(*prefixes); p++)
        for (int i = 0; i < n_nodes && !fault; i++)
            fault = find_difference(&hosts[i], &hosts[(i + 1) % n_nodes], span_text(prefixes[p]));
    return fault;
}

/* ---- alarms ---- */

static const char *find_alarm(void)
{
    for (int r = 0; r < REGIONS; r++) {
        struct response status = ask((struct query){ r, .line = "GET /v1/regions" });
        const struct jdoc *alarms = jdoc_get(status.json, "alarms");
        if (!alarms)
            return FORMAT("%s has no status: %s", region_names[r], status.body);
        /* `lost` stays after an expulsion; the workloads check what was lost. */
        for (const struct jdoc *a = alarms->items; a < alarms->items + alarms->n; a++)
            if (!span_is(jdoc_get_text(a, "kind"), "lost"))
                return FORMAT("%s has the alarm %s: %s", region_names[r], text_at(a, "kind"),
                              text_at(a, "text"));
    }
    return NULL;
}

bool check_convergence(void)
{
    bool equal = eventually("stall", find_refused_write) &&
                 eventually("stall", find_missing_write) &&
                 eventually("divergence", find_different_key);
    (void)eventually("alarm", find_alarm);
    return equal;
}
