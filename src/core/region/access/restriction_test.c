#include "core/region/access/restriction.h"
#include <stdio.h>
#include "base/test.h"
#include "base/format.h"
#include "wire/json/json.h"

/* A test case: one home region changed a record from `before` to `after`, while another wrote
 * `other`. `wanted` is the expected result of the merge. Each record is a JSON object without its
 * braces, in which single quotes stand for double quotes. */
struct merge {
    const char *before, *after, *other, *wanted;
};

static struct region_entry entry_of(const char *key, const char *members, struct arena *arena)
{
    char *text = arena_format(arena, "{%s}", members);
    for (char *c = text; *c; c++)
        *c = *c == '\'' ? '"' : *c;
    return (struct region_entry){ .key = span_text(key),
                                  .there = THERE_VALUE,
                                  .value = span_text(text) };
}

static struct region_state state = { .features.failover = true };

static bool violates(const struct region_entry *e, struct span restriction)
{
    struct acl_restriction_checker check = { .entry = e };
    bool violated = acl_restriction_is_violated_by_entry(&state, &check, restriction);
    acl_restriction_checker_clear_cache(&check);
    return violated;
}

static bool merges_at(const char *key, const struct merge *m)
{
    static struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    jsonr_use(&heap);
    state.alloc = &heap;
    arena_open(&arena, &heap);
    struct region_entry before = entry_of(key, m->before, &arena),
                        after = entry_of(key, m->after, &arena);
    struct region_entry e = entry_of(key, m->other, &arena);
    struct span restriction = acl_encode_restriction_made_by_write(&state, &before, &after, &arena);
    bool violated = violates(&e, restriction);
    bool changed = acl_restriction_apply_to_entry(&state, &e, restriction, &arena);
    bool good = span_equal(e.value, entry_of(key, m->wanted, &arena).value) &&
                changed == (strcmp(m->other, m->wanted) != 0) && violated == changed &&
                !violates(&e, restriction) && !violates(&after, restriction);
    arena_close(&arena);
    return good && !heap.used;
}

static bool merges(const char *before, const char *after, const char *other, const char *wanted)
{
    return merges_at("confman/vault/data/m/role/r",
                     &(struct merge){ before, after, other, wanted });
}

/* Merges the change from `before` to `after` into a concurrent copy of the record that still holds
 * `before`. Returns true if the change wins, so that the result is `after`. */
static bool wins(const char *before, const char *after)
{
    return merges(before, after, before, after);
}

static bool loses(const char *before, const char *after)
{
    return merges(before, after, before, before);
}

#define ALLOWED(items) "'allowed_policies':[" items "]"
#define GLOBS ",'allowed_policies_glob':['x*']"
#define DENIED(items) "'disallowed_policies':[" items "]"

TEST(region_restriction_policies_of_token_roles)
{
    EXPECT(merges(ALLOWED("'a','b'"), ALLOWED("'a'"), ALLOWED("'a','b','c'"), ALLOWED("'a','c'")));
    EXPECT(merges(ALLOWED("'a','b'"), ALLOWED("'a'"), ALLOWED("'b'"), ALLOWED("'default'")));
    EXPECT(merges(ALLOWED("'a'"), ALLOWED("'b'"), ALLOWED("'a'"), ALLOWED("'default'")));
    EXPECT(merges("", ALLOWED("'a'"), "", ALLOWED("'default'")));
    EXPECT(wins(ALLOWED("'a'") GLOBS, ALLOWED("") GLOBS));
    EXPECT(loses(ALLOWED("'a'"), ALLOWED("'a','b'") GLOBS));
    EXPECT(merges("", DENIED("'a'"), DENIED("'b'"), DENIED("'b','a'")));
    EXPECT(loses(DENIED("'a'"), DENIED("")));
}

#define CIDRS(items) "'token_bound_cidrs':[" items "]"
#define AUDIENCES(items) "'bound_audiences':[" items "]"
#define NAMES(items) "'bound_service_account_names':[" items "]"

TEST(region_restriction_never_leaves_a_list_that_allows_everything)
{
    EXPECT(wins("", CIDRS("'a'")) && wins(CIDRS("'a'"), CIDRS("'b'")));
    EXPECT(loses(CIDRS("'a'"), CIDRS("")) && loses(CIDRS("'a'"), CIDRS("'a','b'")));
    EXPECT(merges(CIDRS("'a','b'"), CIDRS("'a'"), CIDRS(""), CIDRS("'a'")));
    EXPECT(merges(CIDRS("'a','b'"), CIDRS("'a'"), CIDRS("'b'"), CIDRS("'0.0.0.0/32'")));
    EXPECT(merges(AUDIENCES("'a'"), AUDIENCES(""), AUDIENCES("'a'"), AUDIENCES("'(none)'")));
    EXPECT(merges(NAMES("'*'"), NAMES("'a'"), NAMES("'*','b'"), NAMES("'b','a'")));
    EXPECT(merges(NAMES("'a','b'"), NAMES("'a'"), NAMES("'b'"), NAMES("")));
}

#define CLAIMS(members) "'bound_claims':{" members "}"

TEST(region_restriction_claims)
{
    EXPECT(merges("", CLAIMS("'a':1"), CLAIMS("'b':2"), CLAIMS("'b':2,'a':1")));
    EXPECT(
        merges(CLAIMS("'a':[1,2]"), CLAIMS("'a':1"), CLAIMS("'a':[1,2,3]"), CLAIMS("'a':[1,3]")));
    EXPECT(merges(CLAIMS("'a':[1,2]"), CLAIMS("'a':1"), CLAIMS("'a':2"), CLAIMS("'a':[]")));
    EXPECT(loses(CLAIMS("'a':1,'b':2"), CLAIMS("'a':[1,2]")));
    EXPECT(wins("'bound_claims_type':'glob'", "'bound_claims_type':'string'"));
}

TEST(region_restriction_compares_claims_by_value)
{
    EXPECT(merges(CLAIMS("'a':[{'x':1,'y':[2]},0.0,1]"), CLAIMS("'a':[1]"),
                  CLAIMS("'a':[{'y':[2],'x':1},-0.0,1,'1']"), CLAIMS("'a':[1,'1']")));
}

/* Merging two very long lists must be fast. A quadratic algorithm would make this test take many
 * minutes. */
TEST(region_restriction_long_lists)
{
    enum { ITEMS = 50000 };
    static char lists[2][ITEMS * 8 + 32];
    for (int k = 0; k < 2; k++) {
        size_t len = (size_t)sprintf(lists[k], "'bound_claims':{'a':[0");
        for (int i = 1; i < ITEMS; i++)
            len += (size_t)sprintf(lists[k] + len, ",%d", k * ITEMS + i);
        sprintf(lists[k] + len, "]}");
    }
    EXPECT(wins(lists[0], lists[1]));
}

TEST(region_restriction_single_values)
{
    EXPECT(wins("", "'token_max_ttl':60") && loses("'token_max_ttl':60", "'token_max_ttl':0"));
    EXPECT(merges("", "'token_num_uses':5", "'token_num_uses':3", "'token_num_uses':3"));
    EXPECT(wins("'token_ttl':60", "'token_ttl':30") && loses("", "'token_ttl':30"));
    EXPECT(loses("'token_ttl':60", "'token_ttl':0"));
    EXPECT(wins("'token_period':60", "'token_period':0") && loses("", "'token_period':60"));
    EXPECT(wins("", "'clock_skew_leeway':-1") && loses("", "'clock_skew_leeway':90"));
    EXPECT(wins("", "'renewable':false") && loses("", "'orphan':true"));
    EXPECT(wins("'as_user':true", "") && wins("'bind_secret_id':false", "'bind_secret_id':true"));
    EXPECT(wins("", "'bound_subject':'a'") && loses("'bound_subject':'a'", "'bound_subject':''"));
    EXPECT(merges("'role_id':'a'", "'role_id':'b'", "'role_id':'c'", "'role_id':'c'"));
    EXPECT(merges("'secret_ids':{'a':2}", "'secret_ids':{}", "'secret_ids':{'a':1}",
                  "'secret_ids':{}"));
}

TEST(region_restriction_replaced_settings_need_version_18)
{
    EXPECT(wins("'jwks_url':'a'", "'jwks_url':'b'") && wins("'default_role':'a'", ""));
    EXPECT(merges("'jwks_url':'a'", "'jwks_url':'b'", "'jwks_url':'c'", "'jwks_url':'c'"));
    EXPECT(loses("", "'path_suffix':''") && wins("", "'token_type':'service'"));
    state.features.failover = false;
    EXPECT(loses("", "'token_type':'service'") && wins("", "'pem_keys':['a']"));
    state.features.failover = true;
}

#define PATHS(rules) "'path':{" rules "}"
#define RULE(pattern, capabilities) "'" pattern "':[{'capabilities':[" capabilities "]}]"
#define READ_A RULE("a", "'read'")
#define WRITE_A RULE("a", "'read','update'")
#define DENY_A RULE("a", "'deny'")
#define READ_ALL RULE("*", "'read'")
#define POLICY_MERGES(before, after, other, wanted)                                                \
    merges_at("confman/policy/p",                                                                  \
              &(struct merge){ PATHS(before), PATHS(after), PATHS(other), PATHS(wanted) })

TEST(region_restriction_policies)
{
    EXPECT(POLICY_MERGES(WRITE_A, READ_A, WRITE_A "," READ_ALL, READ_A "," READ_ALL));
    EXPECT(POLICY_MERGES(READ_A, WRITE_A, READ_A, READ_A));
    EXPECT(POLICY_MERGES(READ_A, "", READ_A "," READ_ALL, DENY_A "," READ_ALL));
    EXPECT(POLICY_MERGES(READ_A, "", READ_ALL, READ_ALL));
    EXPECT(POLICY_MERGES(READ_ALL, READ_ALL "," DENY_A, READ_ALL, READ_ALL "," DENY_A));
    EXPECT(POLICY_MERGES(DENY_A, READ_A, DENY_A, DENY_A));
    EXPECT(POLICY_MERGES(READ_A, "'a':{'capabilities':['read'],'max_wrapping_ttl':9}", READ_A,
                         DENY_A));
    EXPECT(POLICY_MERGES(READ_A, "'/a':{'capabilities':['read'],'comment':'x'}", WRITE_A, WRITE_A));
}

TEST(region_restriction_check_parses_a_policy_once)
{
    static struct alloc heap;
    alloc_heap(&heap);
    jsonr_use(&heap);
    struct span removal = SPAN("{\"a\":null}");
    struct region_entry e = { .key = SPAN("confman/policy/p"),
                              .there = THERE_VALUE,
                              .value = SPAN("path \"a\" { policy = \"read\" }") };
    struct acl_restriction_checker check = { .entry = &e };
    EXPECT(acl_restriction_is_violated_by_entry(&state, &check, removal));
    e.value = SPAN("path \"b\" { policy = \"read\" }");
    EXPECT(acl_restriction_is_violated_by_entry(&state, &check, removal));
    acl_restriction_checker_clear_cache(&check);
    EXPECT(!acl_restriction_is_violated_by_entry(&state, &check, removal));
    acl_restriction_checker_clear_cache(&check);
    EXPECT(!heap.used);
}

TEST(region_restriction_ignores_other_keys_and_broken_records)
{
    const char *two = "'secret_id_num_uses':2";
    EXPECT(merges_at("confman/vault/secret-id/m/r/h",
                     &(struct merge){ two, "'secret_id_num_uses':1", two, two }));
    EXPECT(merges("", "'renewable':false", "]", "]") && loses("]", "'renewable':false"));
    EXPECT(merges("'secret_ids':{'a':1}", "'secret_ids':7", "'secret_ids':3", "'secret_ids':3"));
}
