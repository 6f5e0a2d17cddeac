/* Fuzzes Eureka requests. The input is a line "METHOD target", then the body. An accepted
 * registration is stored, and every response about it must be valid JSON and XML. */
#include "api/eureka/eureka.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"
#include "wire/xml/xml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct fixture {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct catalog *c;
};

static bool add(struct fixture *w, struct span id, const struct catalog_record *r)
{
    struct catalog_write_context x = { .catalog = w->c,
                                       .kv = w->kv,
                                       .ns = SPAN(CATALOG_NS),
                                       .agent = SPAN("10.0.0.5"),
                                       .now_ms = 1,
                                       .arena = &w->arena };
    const struct kv_change *changes;
    struct kv_txn_result result;
    struct txn plan;
    size_t n;
    if (catalog_build_overwrite_instance_txn(&x, id, r, &plan) != ERR_OK)
        return false; /* too large, or not UTF-8 */
    struct kv_txn txn = { .compares = plan.compares,
                          .n_compares = plan.n_compares,
                          .success = plan.ops,
                          .n_success = plan.n_ops };
    CHECK(kv_check_txn(&txn, &w->arena) == ERR_OK);
    kv_begin(w->kv, 1, SPAN_NONE);
    CHECK(kv_txn(w->kv, &txn, NULL, NULL, &w->arena, &result) == ERR_OK && result.succeeded);
    kv_end(w->kv, &changes, &n);
    catalog_apply_kv_changes(w->c, w->kv, changes, n);
    return true;
}

/* Checks that a list encoded in two steps, through a struct eureka_remainder, equals `whole`, the
 * same list encoded in one step. */
static void check_remainder(struct fixture *w, const struct eureka_call *c, struct span whole)
{
    struct eureka_remainder rest = { .after_bytes = 0 };
    struct eureka_view view = { .catalog = w->c, .kv = w->kv, .remainder = &rest };
    struct buf body;
    buf_open(&body, &w->heap);
    CHECK(eureka_build_read_response(c, &view, &w->arena, &body));
    CHECK(!rest.first || eureka_finish_application_list(c, &rest, SIZE_MAX, &body));
    CHECK(span_equal(buf_all(&body), whole));
    buf_close(&body);
}

static void check_response(struct fixture *w, struct eureka_call *c, enum eureka_op op, bool json)
{
    struct eureka_view view = { .catalog = w->c, .kv = w->kv };
    char why[XML_WHY_MAX];
    struct jdoc_fault fault;
    struct jdoc *doc;
    struct buf body, other;
    buf_open(&body, &w->heap);
    buf_open(&other, &w->heap);
    c->op = op;
    c->json = json;
    CHECK(eureka_build_read_response(c, &view, &w->arena, &body));
    check_remainder(w, c, buf_all(&body));
    if (json)
        CHECK(jdoc_read(buf_all(&body), &w->arena, &doc, &fault) == ERR_OK);
    else
        CHECK(xml_to_json(buf_all(&body), &other, why) == ERR_OK);
    buf_close(&body);
    buf_close(&other);
}

static void check_registration(struct fixture *w, struct eureka_call *c)
{
    struct catalog_record r;
    struct span id;
    if (eureka_info_to_catalog_record(&c->info, &w->arena, &r, &id) || !add(w, id, &r))
        return;
    c->id = eureka_instance_id(&c->info);
    CHECK(eureka_find_instance(w->c, eureka_namespace(c), c->app, c->id, SPAN_NONE, &w->arena, &r));
    for (int json = 0; json < 2; json++) {
        check_response(w, c, EUREKA_APPS, json);
        check_response(w, c, EUREKA_DELTA, json);
        check_response(w, c, EUREKA_APP, json);
        check_response(w, c, EUREKA_INSTANCE, json);
        c->compact = !c->compact;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct http_request r = { .body = SPAN_NONE };
    struct span s = span_of(data, size), line = s;
    const uint8_t *end = size ? memchr(data, '\n', size) : NULL;
    const char *detail;
    struct eureka_call call;
    struct fixture w;
    alloc_heap(&w.heap);
    arena_open(&w.arena, &w.heap);
    w.kv = kv_open(&w.heap);
    w.c = catalog_open(&w.heap);
    if (end) {
        line = span_of(data, (size_t)(end - data));
        r.body = span_from(s, line.len + 1);
    }
    const uint8_t *space = line.len ? memchr(line.data, ' ', line.len) : NULL;
    r.method = span_of(line.data, space ? (size_t)(space - line.data) : line.len);
    struct http_header type = { SPAN("content-type"), r.body.len && r.body.data[0] == '<'
                                                          ? SPAN("application/xml")
                                                          : SPAN("application/json") };
    r.headers = &type;
    r.header_count = 1;
    http_target(span_from(line, r.method.len + (space != NULL)), &r.path, &r.query);
    if (eureka_handles_path(r.path) &&
        eureka_parse_request(&r, &w.arena, &call, &detail) == ERR_OK && call.op == EUREKA_REGISTER)
        check_registration(&w, &call);
    catalog_close(w.c);
    kv_close(w.kv);
    arena_close(&w.arena);
    CHECK(w.heap.used == 0);
    return 0;
}
