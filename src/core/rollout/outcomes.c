/* Sorts users into a rollout's two groups, and finds its stored outcomes. */
#include "core/rollout/outcomes.h"
#include "core/flag/flag.h"
#include "core/rollout/rollout_int.h"

/* ---- the stored tallies ---- */

struct span rollout_outcomes_key(struct span region, int64_t id, struct arena *arena)
{
    return arena_format_span(arena, "%.*s%.*s/%016lld", SPAN_ARG(keys_prefix(KEYS_OUTCOME)),
                             SPAN_ARG(region), (long long)id);
}

struct outcome_tally *rollout_load_other_outcomes(const struct kv *kv, int64_t id,
                                                  struct span except, struct arena *arena)
{
    struct span prefix = keys_prefix(KEYS_OUTCOME);
    struct kv_range next = { .key = prefix,
                             .range_end = keys_prefix_end(KEYS_OUTCOME),
                             .limit = 1 };
    struct kv_range_result found;
    struct outcome_tally *sum = outcome_tally_open(arena->alloc);
    while (kv_range(kv, &next, arena, &found) == ERR_OK && found.n) {
        struct span first = kv_key(found.items[0]), rest = span_from(first, prefix.len);
        struct span region = span_cut(&rest, '/'), key = rollout_outcomes_key(region, id, arena);
        if (first.len == prefix.len + region.len) { /* a stray key, which names no region */
            next.key = ARENA_JOIN(arena, first, span_of("", 1));
            continue;
        }
        const struct kv_version *v = span_equal(key, except) ? NULL : kv_get(kv, key, 0);
        struct outcome_tally *t = v ? outcome_decode(kv_value(v), arena->alloc) : NULL;
        if (t)
            outcome_merge(sum, t);
        outcome_tally_close(t);
        next.key = ARENA_JOIN(arena, prefix, region, SPAN("0")); /* "0" follows "/" */
    }
    return sum;
}

struct outcome_tally *rollout_load_outcomes(const struct kv *kv, int64_t id, struct arena *arena)
{
    return rollout_load_other_outcomes(kv, id, SPAN_NONE, arena);
}

/* ---- the groups ---- */

/* The description is the value of a definition's "bucketing". It has a seed only for the hashes
 * that use one in a wave's rule, and a salt only for the hash that has one. */
struct span rollout_flag_hash(struct span key, struct span mixed, struct arena *arena)
{
    const struct jdoc *definition = rollout_parse_json_object(mixed, arena);
    const struct jdoc *how = jdoc_get(definition, "bucketing");
    const struct jdoc *seed = jdoc_get_typed(how, "seed", JDOC_STRING);
    struct span algorithm = jdoc_is(how, JDOC_STRING) ? how->text : jdoc_get_text(how, "algorithm");
    struct span environment, name;
    struct buf b;
    struct jsonw w;
    rollout_parse_key_environment_and_name(key, &environment, &name);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "algorithm", how ? algorithm : SPAN("flagd2"));
    if (how && !span_starts(algorithm, SPAN("flagd")))
        jsonw_put_text(&w, "seed", seed ? seed->text : name);
    if (span_is(algorithm, "launchdarkly"))
        jsonw_put_text_if_set(&w, "salt", jdoc_get_text(how, "salt"));
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

/* Two hashes have only 1,000 values, so a wave's share is in effect rounded up. */
static int64_t effective_share(int64_t share, struct span hash, struct arena *arena)
{
    struct span algorithm = jdoc_get_text(rollout_parse_json_object(hash, arena), "algorithm");
    bool coarse = span_is(algorithm, "growthbook1") || span_is(algorithm, "flipt");
    int64_t step = coarse ? ROLLOUT_SHARE_SCALE / 1000 : 1;
    return (share + step - 1) / step * step;
}

struct span rollout_build_watch_flag(const struct rollout_plan *p, size_t n_waves, struct span hash,
                                     struct span altered, struct arena *arena)
{
    int64_t share = rollout_wave_comparison(p, n_waves).share;
    struct buf b;
    long long control = effective_share(share, hash, arena);
    buf_open(&b, arena->alloc);
    buf_format(&b,
               "{\"state\":\"ENABLED\",\"variants\":{\"new\":\"new\",\"control\":\"control\","
               "\"none\":\"none\"},\"defaultVariant\":\"none\",\"bucketing\":%.*s,"
               "\"targeting\":{\"if\":[{\"!\":[{\"var\":\"targetingKey\"}]},\"none\",",
               SPAN_ARG(hash));
    for (const struct rollout_wave *w = p->waves; w < p->waves + n_waves; w++)
        if (w->flags && w->where) {
            rollout_write_wave_rule(p, &(struct rollout_wave){ .where = w->where }, &b);
            buf_text(&b, ",\"none\",");
        }
    buf_format(&b, "{\"!\":[{\"or\":[%.*s]}]},\"none\",", SPAN_ARG(altered));
    buf_text(&b, "{\"fractional\":[{\"cat\":[");
    jdoc_write_text(p->seed, &b);
    buf_format(
        &b, ",{\"var\":\"targetingKey\"}]},[\"new\",%lld],[\"none\",%lld],[\"control\",%lld]]}]}}",
        (long long)share, ROLLOUT_SHARE_SCALE - share - control, control);
    return arena_take(arena, &b);
}

size_t rollout_reporter_hosts(const struct rollout *r, struct span labels, struct span region,
                              struct arena *arena, struct outcome_host out[ROLLOUT_REPORTER_HOSTS])
{
    struct span both[ROLLOUT_REPORTER_HOSTS] = { rollout_labels_of_runner(labels, arena), labels };
    size_t n = 0;
    for (size_t i = 0; i < ROLLOUT_REPORTER_HOSTS; i++) {
        struct rollout_client_bucket b = rollout_compute_client_bucket(&r->plan, both[i], region);
        if (!both[i].len || (n && out[0].bucket == b.bucket))
            continue;
        out[n++] = (struct outcome_host){
            b.bucket, rollout_application_id(rollout_get_label(both[i], SPAN("client"))), b.waves,
            rollout_first_wave_for_client(&r->state, b) > 0
        };
    }
    return n;
}
