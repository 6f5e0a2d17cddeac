/* Fuzzes replication between regions. Two regions join a federation and run anti-entropy while
 * their messages are corrupted, and nothing may crash or leak. Every three input bytes select a
 * message, an offset in it, and the bits to flip there. */
#include "base/check.h"
#include "core/machine/machine.h"
#include "core/region/repair/sync.h"
#include "core/region/table/table.h"
#include "wire/json/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { ROUNDS = 20, ROUND_MS = 300 };

static struct side {
    struct machine machine;
    struct region_sync *sync;
    struct anti_entropy_server *source;
    struct buf log, question;
    struct span name;
} sides[2];
static struct alloc heap;
static struct arena arena;
static struct span input;
static uint8_t messages;

/* Returns a possibly corrupted copy of the buffer's contents, and empties the buffer. */
static struct span damaged(struct buf *b)
{
    messages = (uint8_t)(messages + (b->len > 0));
    for (size_t i = 0; b->len && i + 3 <= input.len; i += 3)
        if (input.data[i] == messages)
            b->data[input.data[i + 1] % b->len] ^= input.data[i + 2];
    struct span out = arena_copy(&arena, buf_all(b));
    buf_reset(b);
    return out;
}

static void apply(struct side *s, struct request r)
{
    const struct kv_change *changes;
    struct reply reply;
    struct buf b;
    size_t n;
    buf_open(&b, &heap);
    machine_command(&r, 1000, 1, &b);
    (void)!machine_apply(&s->machine, s->machine.applied_index + 1, 1, buf_all(&b), 0, &arena,
                         &reply, &changes, &n);
    buf_close(&b);
}

static void command(struct side *s, uint8_t kind, struct buf *b)
{
    struct region_command c = { .kind = kind,
                                .cluster = (uint64_t)s->name.data[0] << 56,
                                .bytes = damaged(b) };
    apply(s, (struct request){ .type = REQUEST_REGION, .region = c });
}

static bool propose(void *side, const struct region_command *c)
{
    region_command_encode(c, &((struct side *)side)->log);
    return true;
}

static void send_request(void *side, struct span region, struct span question)
{
    (void)region;
    buf_reset(&((struct side *)side)->question);
    buf_span(&((struct side *)side)->question, question);
}

static bool chain(void *side, uint32_t group, uint64_t origin, uint64_t number, uint64_t *out)
{
    (void)side, (void)group, (void)origin, (void)number;
    *out = 0;
    return false;
}

static void exchange_messages(struct side *from, struct side *to, int64_t now_ms, struct buf *b)
{
    struct request r = { .type = REQUEST_REGION };
    if (from->machine.regions) {
        regions_gossip_encode(from->machine.regions, to->name, b);
        command(to, REGION_DO_GOSSIP, b);
    }
    region_encode_heartbeat(from->machine.region, to->name, b);
    (void)!region_sync_on_heartbeat(to->sync, from->name, damaged(b), now_ms);
    for (int i = 0; i < 8 && region_sync_run_leader_tasks(from->sync, now_ms, 1000); i++)
        ;
    for (struct span log = damaged(&from->log); region_command_decode(&log, &r.region);) {
        apply(from, r);
        region_sync_on_proposal_finished(from->sync);
    }
    if (from->question.len)
        anti_entropy_server_on_request(to->source, damaged(&from->question), now_ms);
    while (anti_entropy_continue_reply(to->source, now_ms, b))
        ;
    region_sync_on_anti_entropy_reply(from->sync, to->name, damaged(b));
}

static void reload(struct side *s, struct buf *b)
{
    struct machine_save *save = machine_save_open(&s->machine, &heap);
    struct machine copy;
    machine_open(&copy, &heap);
    while (machine_save_step(save, 200, b) && machine_load(&copy, damaged(b)) == ERR_OK)
        ;
    buf_reset(b);
    machine_save_close(save);
    machine_close(&copy);
}

/* Writes one key of each CRDT type. The operations may be corrupted too. */
static void write_typed(struct buf *b)
{
    static const char *const operations[REGION_TYPES] = { "",
                                                          "{\"add\":1}",
                                                          "{\"add\":2}",
                                                          "{\"add\":[\"x\"],\"remove\":[]}",
                                                          "{\"value\":1,\"replaces\":[\"1\"]}",
                                                          "x",
                                                          "1",
                                                          "-1" };
    for (uint8_t type = 1; type < (uint8_t)REGION_TYPES; type++) {
        struct span key = span_of(&type, 1);
        region_change_encode(&(struct region_change){ .kind = REGION_CHANGE_RULE,
                                                      .prefix = key,
                                                      .rule_kind = REGION_REPLICATED,
                                                      .rule_type = type },
                             b);
        command(sides, REGION_DO_CHANGE, b);
        buf_text(b, operations[type]);
        apply(sides,
              (struct request){ .type = REQUEST_PUT, .put = { .key = key, .value = damaged(b) } });
        apply(sides,
              (struct request){ .type = REQUEST_PUT, .put = { .key = key, .value = input } });
    }
}

static void play(struct buf *b)
{
    struct region_conflict conflict;
    struct request put = { .type = REQUEST_PUT, .put.key = SPAN("confman/config/e/k") };
    apply(sides, put);
    apply(sides, (struct request){ .type = REQUEST_USER_ADD, .auth.user = SPAN("u") });
    apply(sides, (struct request){ .type = REQUEST_ROLE_ADD, .auth.role = SPAN("r") });
    for (uint8_t i = 0; i < 2; i++) {
        region_change_encode(&(struct region_change){ .kind = REGION_CHANGE_FOUND + i,
                                                      .id = 1,
                                                      .name = sides[i].name,
                                                      .urls = &SPAN("x"),
                                                      .n_urls = 1 },
                             b);
        command(sides, REGION_DO_CHANGE, b);
        if (i == 0)
            write_typed(b);
    }
    apply(sides, put);
    for (int i = 0; i < 2 * ROUNDS; i++)
        exchange_messages(&sides[i % 2], &sides[1 - i % 2], (int64_t)i * ROUND_MS, b);
    CHECK(input.len || kv_get(sides[1].machine.kv, put.put.key, 0));
    reload(&sides[1], b);
    (void)!region_conflict_decode(input, &arena, &conflict);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf b;
    input = span_of(data, size);
    messages = 0;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&b, &heap);
    for (struct side *s = sides; s < sides + 2; s++) {
        s->name = s == sides ? SPAN("a") : SPAN("b");
        machine_open(&s->machine, &heap);
        buf_open(&s->log, &heap);
        buf_open(&s->question, &heap);
        s->sync = region_sync_open(&heap, &s->machine.region,
                                   &(struct region_io){ s, propose, send_request, chain },
                                   &(struct region_settings){ 0 });
        s->source = anti_entropy_server_open(s->sync, s == sides ? SPAN("b") : SPAN("a"));
        region_sync_on_leadership_change(s->sync, true);
        apply(s, (struct request){ .type = REQUEST_LEVEL, .level = MACHINE_LEVEL });
    }
    play(&b);
    for (struct side *s = sides; s < sides + 2; s++) {
        anti_entropy_server_close(s->source);
        region_sync_close(s->sync);
        machine_close(&s->machine);
        buf_close(&s->log);
        buf_close(&s->question);
    }
    buf_close(&b);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
