/* Fuzzes policies. Any accepted policy must be safe to evaluate, and "deny" must exclude all other
 * capabilities. */
#include "core/policy/policy.h"
#include "base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char *variable(void *context, struct span name)
{
    (void)context;
    return name.len % 2 ? NULL : "a";
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const uint64_t random[2 * POLICY_PASSWORD_MAX] = { 7, 5, 3 };
    char why[POLICY_WHY_MAX];
    struct alloc heap;
    struct arena arena;
    struct buf password;
    struct policy_match m = { .arena = &arena, .path = SPAN("a/b"), .variable = variable };
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    buf_open(&password, &heap);
    json_t *acl = policy_parse_acl(span_of(data, size), why),
           *body = json_pack("{s[si]}", "a", "b", 1);
    json_t *positions = policy_parse_password_policy(span_of(data, size), why);
    policy_find_matching_rules(&m, acl);
    CHECK(!(m.capabilities & POLICY_DENY) || m.capabilities == POLICY_DENY);
    CHECK((policy_allows_parameters(&m, body) && policy_allows_response_wrapping_ttl(&m, 0)) ||
          m.rules);
    policy_generate_password(positions, random, &password);
    CHECK(password.len >= json_array_size(positions));
    json_decref(acl);
    json_decref(body);
    json_decref(positions);
    buf_close(&password);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
