/* Tests the validation of mesh configs and the matching of paths in caller rules. */
#include "core/mesh/mesh.h"
#include "base/test.h"

/* True if the first error contains `words` or, if `words` is "", the config is valid. Single quotes
 * in `json` stand for double quotes. */
static bool error_contains(const char *key, const char *json, const char *words)
{
    struct alloc heap;
    struct arena arena;
    struct mesh_config_parser r = { .arena = &arena };
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    char *text = arena_text(&arena, span_text(json));
    for (char *c = text; (c = strchr(c, '\'')) != NULL;)
        *c = '"';
    bool good = mesh_validate_config(&r, span_text(key), span_text(text), false);
    bool so = words[0] ? !good && strstr((const char *)r.first.data, words) : good;
    arena_close(&arena);
    return so;
}

TEST(mesh_traffic_faults)
{
    static char large[MESH_CONFIG_MAX + 2];
    static const char *const cases[][2] = {
        { "{'routes':[{'path':'/a'},{'path':'/a*'},{'headers':{'X':'*'}}]}", "" },
        { "{'routes':[{'path':'/a*'},{'path':'/ab'}]}", "/routes/1: is never reached" },
        { "{'routes':[{'path':'/a*b'}]}", "must be a path" },
        { "{'routes':[{'to':{'c':50,'a/C':50}}]}", "twice" },
        { "{'routes':[{'to':{'c':50,'d':60}}]}", "add up to 110" },
        { "{'routes':[{'to':{'c':99.5}}]}", "integer" },
        { "{'routes':[{'headers':{'x':'a\\nb'}}]}", "control characters" },
        { "{'protocol':'tcp','routes':[{'timeout_ms':5}]}", "tcp" },
        { "{'subsets':{'v':{'tag':'${x}'}}}", "references" },
        { "{'subsets':{'v':{}}}", "needs the tag" },
        { "{'eject':{'max_percent':100}}", "0 to 99" },
        { "{'pick':'random'}", "one of least, round, hash" },
        { "[]", "must be an object" },
        { "", "must be JSON" },
        { large, "at most" },
    };
    memset(large, ' ', sizeof(large) - 1);
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        EXPECT(error_contains(MESH_TRAFFIC "a/b", cases[i][0], cases[i][1]));
    EXPECT(error_contains(MESH_TRAFFIC "a/*", "{}", "the key") && error_contains("other", "{", ""));
}

TEST(mesh_callers_faults)
{
    EXPECT(error_contains(MESH_CALLERS "*", "{'allow':[{'from':['*','a/*','Web']}],'try':[]}", ""));
    EXPECT(error_contains(MESH_CALLERS "a/*", "{'deny':[]}", "unknown field"));
    EXPECT(error_contains(MESH_CALLERS "a/b", "{'allow':[{}]}", "needs the callers"));
    EXPECT(error_contains(MESH_CALLERS "a/b", "{'allow':[{'from':['we*']}]}", "must be SERVICE"));
    EXPECT(error_contains(MESH_CALLERS "a/b", "{'allow':[{'from':['*'],'paths':[]}]}", "1 to 256"));
    EXPECT(error_contains(MESH_CALLERS "a/b", "{'allow':[{'from':['*'],'methods':['get']}]}",
                          "upper case"));
}

TEST(mesh_paths_do_not_escape_a_rule)
{
    static const char *const refused[] = { "/v1",        "/v1/../a",  "/v1/%2E%2e/a", "/v1/..;x/a",
                                           "/v1/..%2fa", "/v1/..\\a", "/a?/v1/",      "" };
    struct mesh_name web = { SPAN("a"), SPAN("web") };
    struct mesh_rule rule = { .from = &web, .n_from = 1, .paths = &SPAN("/v1/*"), .n_paths = 1 };
    struct mesh_rules rules = { true, &rule, 1 };
    int by;
    EXPECT(mesh_rules_allow_request(&rules, web, SPAN("GET"), SPAN("/v1/a..b?to=//x"), &by) &&
           by == 0);
    for (size_t i = 0; i < sizeof(refused) / sizeof(*refused); i++)
        EXPECT(!mesh_rules_allow_request(&rules, web, SPAN("GET"), span_text(refused[i]), &by));
}
