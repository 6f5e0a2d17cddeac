/* Fuzzes Consul request parsing. The input is a line "METHOD target", then the body. A request must
 * either be rejected with a status and a text, or yield a valid call. Filters are run on a sample
 * element. */
#include "api/consul/consul_int.h"
#include "base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char element[] =
    "{\"Node\":{\"Node\":\"n\",\"Meta\":{}},\"Service\":{\"ID\":\"web\",\"Service\":\"web\","
    "\"Tags\":[\"a\"],\"Port\":80,\"Meta\":{\"k\":\"v\"}},\"Checks\":[{\"Status\":\"passing\"}]}";

/* True if the check has an ID, and either a TTL or an interval. */
static bool is_complete(const struct catalog_check *check)
{
    return check->id.len && (check->ttl_ms > 0 || check->interval_ms > 0);
}

static void check_registration(const struct consul_call *c)
{
    const struct catalog_record *r = &c->record;
    CHECK(r->name.len && r->name.len <= CATALOG_NAME_MAX && c->id.len);
    CHECK(r->n_checks <= CATALOG_CHECKS_MAX && r->n_meta <= CATALOG_META_MAX && r->passing > 0);
    for (size_t i = 0; i < r->n_checks; i++)
        CHECK(is_complete(&r->checks[i]));
}

static void check_call(const struct consul_call *c, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    CHECK(c->op < CONSUL_OPS && c->kind != CONSUL_ABSENT && c->name_space.len);
    CHECK(c->wait_ms > 0 && c->wait_ms <= CONSUL_WAIT_MAX_MS && c->n_tags <= CONSUL_TAGS_MAX);
    if (c->op == CONSUL_SERVICE_REGISTER)
        check_registration(c);
    if (c->op == CONSUL_CHECK_REGISTER)
        CHECK(is_complete(&c->check));
    CHECK(c->n_ops <= COORDINATE_OPS_MAX);
    for (size_t i = 0; i < c->n_ops; i++)
        CHECK(c->ops[i].verb < COORDINATE_VERBS && c->ops[i].value.len <= CONSUL_VALUE_MAX);
    if (c->definition.len)
        CHECK(jdoc_read(c->definition, arena, &doc, &fault) == ERR_OK);
    if (!c->filter)
        return;
    CHECK(jdoc_read(span_text(element), arena, &doc, &fault) == ERR_OK);
    struct consul_filter_state run;
    consul_filter_state_init(&run, arena->alloc);
    (void)consul_filter_matches(c->filter, doc, &run);
    consul_filter_state_free(&run);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct http_request r = { .body = SPAN_NONE };
    struct span s = span_of(data, size), line = s;
    const uint8_t *end = size ? memchr(data, '\n', size) : NULL;
    struct consul_call call;
    struct http_answer refusal;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    if (end) {
        line = span_of(data, (size_t)(end - data));
        r.body = span_from(s, line.len + 1);
    }
    const uint8_t *space = line.len ? memchr(line.data, ' ', line.len) : NULL;
    r.method = span_of(line.data, space ? (size_t)(space - line.data) : line.len);
    http_target(span_from(line, r.method.len + (space != NULL)), &r.path, &r.query);
    if (consul_parse_request(&r, &arena, &call, &refusal))
        check_call(&call, &arena);
    else
        CHECK(refusal.status >= 300 && refusal.status < 600 && refusal.body.len);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
