/* Fuzzes the translation of Consul's ACL rules. The first byte holds Consul's settings. The
 * permissions must be sorted, disjoint, and inside the keys that the Consul API uses. */
#include "api/consul/acl.h"
#include "base/check.h"
#include "core/keys/keys.h"
#include "wire/json/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { INPUT_MAX = 8192 };

static void check_permissions(const struct consul_acl *a)
{
    struct span before = SPAN_NONE;
    for (size_t i = 0; i < a->permissions.n; i++) {
        const struct auth_permission *p = &a->permissions.items[i];
        int row = keys_find_reserved_prefix(p->key);
        CHECK(row == KEYS_EVENT || row == KEYS_HEALTH || row == KEYS_KV || row == KEYS_QUERY ||
              row == KEYS_MAINTENANCE || row == KEYS_SERVICE || row == KEYS_SESSION ||
              row == KEYS_SESSION_NODE);
        CHECK(span_compare(before, p->key) <= 0);
        before = p->range_end.len ? p->range_end : p->key;
        CHECK(span_compare(p->key, before) <= 0);
        CHECK(span_compare(before, keys_prefix_end((enum keys_prefix_id)row)) <= 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    const struct span services[] = { SPAN("web"), SPAN("Web") };
    struct arena arena;
    if (!size || size > INPUT_MAX)
        return 0;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    struct consul_acl a = { .arena = &arena,
                            .allows_by_default = data[0] & 1,
                            .key_list_policy = data[0] & 2,
                            .services = services,
                            .n_services = 2 };
    if (!consul_acl_add_policy(&a, span_of(data + 1, size - 1), data[0] & 4, "policy p")) {
        consul_acl_translate_to_permissions(&a);
        check_permissions(&a);
    }
    consul_acl_close(&a);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
