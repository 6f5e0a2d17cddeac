/* Fuzzes queries against a small catalog. Every response must be parseable and within its size
 * limit. */
#include "api/dns/dns.h"
#include "wire/dns/drive.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct dns_text text;
static uint8_t room[DNS_TCP_BYTES];

static void put(struct kv *kv, struct catalog *c, const char *key, const char *value)
{
    struct kv_put p = { .key = span_text(key), .value = span_text(value) };
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    CHECK(kv_put(kv, &p, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
    catalog_apply_kv_changes(c, kv, changes, n);
}

static struct dns_zone *open_fixture(struct alloc *heap, struct dns_zone_view *view)
{
    static const struct catalog_member members[] = { { SPAN("one"), SPAN("10.0.0.1"), 2380 } };
    const char *why;
    static struct kv *kv; /* never freed, because the catalog points into it */
    kv = kv_open(heap);
    struct catalog *c = catalog_open(heap);
    put(kv, c, "confman/service/default/web/10.0.0.5/a",
        "{\"name\":\"web\",\"port\":80,\"tags\":[\"v1.2\"],\"meta\":{\"k\":\"v\"}}");
    put(kv, c, "confman/service/default/web/10.0.0.5/b",
        "{\"name\":\"web\",\"port\":80,\"address\":\"fd00::1\"}");
    put(kv, c, "confman/service/default/named/10.0.0.5/c",
        "{\"name\":\"named\",\"port\":80,\"address\":\"web.service.consul\"}");
    catalog_set_members(c, members, 1);
    *view = (struct dns_zone_view){ .catalog = c, .revision = 9 };
    return dns_zone_open(heap, "consul,svc", "dc1", 1, &why);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct alloc heap;
    static struct dns_zone_view view;
    static struct dns_zone *zone;
    struct arena arena;
    struct dns_zone_outcome asked;
    if (!zone) {
        alloc_heap(&heap);
        zone = open_fixture(&heap, &view);
    }
    arena_open(&arena, &heap);
    view.arena = &arena;
    for (int udp = 0; udp < 2; udp++) {
        size_t most = udp ? 4096 : DNS_TCP_BYTES;
        size_t len =
            dns_zone_answer_query(zone, &view, span_of(data, size), udp, room, most, &asked);
        CHECK(len <= most);
        if (len)
            dns_format_response(&text, span_of(room, len));
    }
    arena_close(&arena);
    return 0;
}
