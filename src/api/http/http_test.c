/* Tests path patterns, method lists, content types and error responses. */
#include "api/http/http.h"
#include "base/test.h"

static bool part_is(const char *form, const char *path, const char *expected)
{
    struct span part;
    struct http_path_pattern f = http_path_pattern_parse(form);
    return http_path_pattern_match(&f, span_text(path), &part) && span_is(part, expected);
}

static bool fits(const char *form, const char *path)
{
    struct span part;
    struct http_path_pattern f = http_path_pattern_parse(form);
    return http_path_pattern_match(&f, span_text(path), &part);
}

TEST(http_paths_with_a_variable_part)
{
    EXPECT(part_is("/v1/status", "/v1/status", "") && !fits("/v1/status", "/v1/status/"));
    EXPECT(part_is("/v1/config/{key}", "/v1/config/a/b%20c", "a/b%20c"));
    EXPECT(part_is("/v1/config/{key}", "/v1/config/", ""));
    EXPECT(!fits("/v1/config/{key}", "/v1/config"));
    EXPECT(part_is("/v1/flags/{name}:evaluate", "/v1/flags/new:evaluate", "new"));
    EXPECT(!fits("/v1/flags/{name}:evaluate", "/v1/flags/:evaluate"));
    EXPECT(!fits("/v1/flags/{name}:evaluate", "/v1/flags/evaluate"));
    EXPECT(!fits("/v1/flags/{name}:evaluate", "/v1/flags:evaluate"));
}

TEST(http_methods_of_a_list)
{
    EXPECT(http_method_in_list("GET, HEAD", SPAN("GET")) &&
           http_method_in_list("GET, HEAD", SPAN("HEAD")));
    EXPECT(!http_method_in_list("GET, HEAD", SPAN("HEA")) &&
           !http_method_in_list("GET, HEAD", SPAN("")));
    EXPECT(!http_method_in_list("GET, HEAD", SPAN("GET, HEAD")));
}

static struct http_request put_of(struct http_header *type, const char *value)
{
    *type = (struct http_header){ SPAN("content-type"), span_text(value) };
    return (struct http_request){
        .method = SPAN("PUT"), .headers = type, .header_count = 1, .body = SPAN("1")
    };
}

TEST(http_types_of_bodies)
{
    struct http_header type;
    struct http_request r = put_of(&type, "Application/JSON; charset=utf-8");
    EXPECT(http_body_is_json(&r) && !http_body_needs_no_cors_preflight(&r));
    r = put_of(&type, "application/x-www-form-urlencoded");
    EXPECT(http_body_is_json(&r) && http_body_needs_no_cors_preflight(&r));
    r.method = SPAN("POST");
    EXPECT(!http_body_is_json(&r));
    r.header_count = 0;
    EXPECT(http_body_is_json(&r) && http_body_needs_no_cors_preflight(&r));
}

static bool ends_with(struct span s, const char *end)
{
    size_t n = strlen(end);
    return s.len >= n && span_is(span_from(s, s.len - n), end);
}

TEST(http_problems)
{
    struct alloc alloc;
    struct arena arena;
    struct http_answer a;
    alloc_heap(&alloc);
    arena_open(&arena, &alloc);
    http_build_error_with_resource_version(ERR_PRECONDITION, "why", 7, &arena, &a);
    EXPECT(a.status == 412 && span_is(a.headers[0].value, "application/problem+json"));
    EXPECT(ends_with(a.body, "\"detail\":\"why\",\"version\":7}"));
    http_build_error(ERR_METHOD_NOT_ALLOWED, "GET, HEAD", &arena, &a);
    EXPECT(a.status == 405 && a.header_count == 2 && span_is(a.headers[1].value, "GET, HEAD"));
    arena_close(&arena);
}
