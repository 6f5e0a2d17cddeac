/* Fuzzes the parsers of rollout data: the header with a client's labels, the plan, the state, the
 * census, gate responses, and pairs of old and new flag definitions. Input that a parser accepts
 * must survive encoding and parsing again, and the rollout engine must be able to run on it. */
#include "core/flagset/flagset.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void step(struct rollout *r, struct span clients, struct arena *arena)
{
    struct rollout_census census = { 0 };
    struct rollout_leader_state memory = { 0 };
    struct rollout_client_group_counts tallies[ROLLOUT_ALL_WAVES_MAX];
    struct rollout_inputs facts = { .census = &census, .now_ms = 1, .wall_ms = 1 };
    struct rollout_state next;
    rollout_census_add_encoded_clients(&census, clients, arena);
    rollout_census_sort_and_dedup(&census, arena);
    rollout_count_client_groups_per_wave(&r->plan, &r->state, &census, arena, tallies);
    for (int i = 0; i < 8 && r->state.phase < ROLLOUT_DONE; i++, facts.now_ms += 400000)
        if (rollout_compute_next_state(r, &memory, &facts, arena, &next))
            CHECK(rollout_state_decode(rollout_state_encode(&next, arena), arena, &r->state));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span rest = span_of(data, size), labels = SPAN_NONE;
    struct span first = span_cut(&rest, '\n'), second = span_cut(&rest, '\n');
    struct span header = span_cut(&rest, '\n');
    struct rollout r = { .id = 1 };
    struct alloc heap;
    struct arena arena;
    struct buf out;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    if (!rollout_parse_labels_header(header, &arena, &labels))
        CHECK(rollout_get_label(labels, SPAN("client")).len);
    rollout_time_is_within_allowed_hours(header, 1);
    rollout_gate_parse_response(&(struct rollout_gate){ ROLLOUT_QUERY, .max = SPAN("1") }, 200,
                                first, &arena);
    rollout_gate_parse_response(&(struct rollout_gate){ .kind = ROLLOUT_HOOK }, 200, first, &arena);
    flagset_build_conditional(first, second, SPAN("true"), &arena, &out);
    if (rollout_plan_decode(first, &arena, &r.plan)) {
        struct span text = rollout_plan_encode(&r.plan, &arena);
        CHECK(text.len > ROLLOUT_PLAN_BYTES_MAX || rollout_plan_decode(text, &arena, &r.plan));
        rollout_compute_client_bucket(&r.plan, labels, SPAN_NONE);
        if (rollout_state_decode(second, &arena, &r.state) && r.state.n_waves <= r.plan.n_waves)
            step(&r, rest, &arena);
    }
    buf_close(&out);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
