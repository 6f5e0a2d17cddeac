/* Tests the cache of parsed policies. */
#include "base/test.h"
#include "node/vault/vault_int.h"

static int parses;

static json_t *count_parse(struct span text, char *why)
{
    (void)text;
    why[0] = '\0';
    parses++;
    return json_array();
}

/* Simulates one request that uses one policy for each letter. Returns how many of the policies were
 * parsed instead of being found in the cache. */
static int run_pass(struct node *n, const char *letters)
{
    static char text[VAULT_CACHE_BYTES_MAX / 4];
    struct vault_work w = { .node = n, .pool = json_array() };
    parses = 0;
    for (; *letters; letters++) {
        text[0] = *letters;
        vault_parse_to_json_with_cache(&w, n->state.vault->policies, span_of(text, sizeof(text)),
                                       count_parse);
    }
    vault_free_autoreleased_json(&w);
    return parses;
}

TEST(vault_cache_keeps_the_policies_that_fit)
{
    static struct node n;
    static struct alloc heap;
    static struct vault_state s;
    alloc_heap(&heap);
    jsonr_use(&heap);
    s.records = json_object();
    s.policies = json_object();
    n.state.vault = &s;
    EXPECT(run_pass(&n, "abcdeabcde") == 5);
    EXPECT(run_pass(&n, "abcde") == 1 && json_object_size(s.policies) == 4);
    EXPECT(run_pass(&n, "x") == 1 && json_object_size(s.policies) == 1);
    EXPECT(run_pass(&n, "x") == 0);
    json_decref(s.records);
    json_decref(s.policies);
    EXPECT(heap.used == 0);
}
