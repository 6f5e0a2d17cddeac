/* Tests the targets, requests and response handling of health checks. */
#include "base/test.h"
#include "link/probe/probe_int.h"

TEST(probe_targets)
{
    struct probe_target t;
    EXPECT(probe_parse_target(PROBE_HTTP, SPAN("http://10.0.0.5:8080/health?a=b#c"), true, &t));
    EXPECT(span_is(t.host, "10.0.0.5") && t.port == 8080 && span_is(t.path, "/health?a=b"));
    EXPECT(!t.tls && span_is(t.authority, "10.0.0.5:8080"));
    EXPECT(probe_parse_target(PROBE_HTTP, SPAN("https://[::1]"), false, &t));
    EXPECT(t.tls && span_is(t.host, "::1") && t.port == 443 && span_is(t.path, "/"));
    EXPECT(probe_parse_target(PROBE_TCP, SPAN("[::1]:22"), false, &t) && span_is(t.host, "::1") &&
           t.port == 22);
    EXPECT(probe_parse_target(PROBE_GRPC, SPAN("a:9000/my.Service"), true, &t) && t.tls &&
           span_is(t.authority, "a:9000") && span_is(t.path, "my.Service"));
    EXPECT(probe_parse_target(PROBE_GRPC, SPAN("a:9000"), false, &t) && !t.path.len);
    EXPECT(probe_parse_target(PROBE_SCRIPT, SPAN("disk.sh"), false, &t) &&
           span_is(t.path, "disk.sh"));
    static const struct {
        enum probe_kind kind;
        const char *text;
    } bad[] = {
        { PROBE_HTTP, "" },
        { PROBE_HTTP, "http://" },
        { PROBE_HTTP, "http://a:0/" },
        { PROBE_HTTP, "http://a:b" },
        { PROBE_HTTP, "http://a:65536" },
        { PROBE_HTTP, "ftp://a/" },
        { PROBE_HTTP, "http://u@/" },
        { PROBE_HTTP, "http://a b/" },
        { PROBE_HTTP, "http://a/\r\nX: y" },
        { PROBE_HTTP, "http://[::1/" },
        { PROBE_TCP, "host" },
        { PROBE_UDP, "host:" },
        { PROBE_H2PING, "http://a:80" },
        { PROBE_SCRIPT, "../sh" },
        { PROBE_SCRIPT, "/bin/sh" },
        { PROBE_SCRIPT, ".." },
        { PROBE_SCRIPT, "" },
        { PROBE_ALIAS, "" },
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!probe_parse_target(bad[i].kind, span_text(bad[i].text), false, &t));
}

/* The state of one check, whose response is fed either in one piece or byte by byte. */
struct fixture {
    struct alloc heap;
    struct buf out, says;
    struct probe_redirect moved;
    struct probe_target target;
    struct probe_options words;
    enum probe_verdict verdict;
    bool judged;
};

static bool run_check(struct fixture *w, enum probe_kind kind, const char *target,
                      struct span answer, bool ended, size_t step)
{
    alloc_heap(&w->heap);
    buf_open(&w->out, &w->heap);
    buf_open(&w->says, &w->heap);
    if (!probe_parse_target(kind, span_text(target), false, &w->target))
        return false;
    struct probe_exchange *t = probe_exchange_open(&w->heap, &w->target, &w->words, &w->out);
    w->judged = false;
    for (size_t at = 0; at < answer.len && !w->judged; at += step) {
        size_t len = answer.len - at < step ? answer.len - at : step;
        w->judged = probe_exchange_receive(t, span_of(answer.data + at, len),
                                           ended && at + len == answer.len, &w->out);
    }
    w->verdict = PROBE_FAILS;
    if (w->judged)
        w->verdict = probe_exchange_get_result(t, &w->says, &w->moved);
    probe_exchange_close(t);
    return true;
}

static bool fixture_close(struct fixture *w)
{
    buf_close(&w->out);
    buf_close(&w->says);
    return w->heap.used == 0;
}

TEST(probe_http_url_forms)
{
    static const struct {
        const char *target, *line;
    } table[] = {
        { "http://a?x=1", "GET /?x=1 HTTP/1.1\r\nHost: a\r\n" },
        { "http://a:81?x=/y#z", "GET /?x=/y HTTP/1.1\r\nHost: a:81\r\n" },
        { "HTTP://a:/b c/\xc3\xa4%20", "GET /b%20c/%C3%A4%20 HTTP/1.1\r\n" },
        { "http://a/{b}?|", "GET /%7Bb%7D?| HTTP/1.1\r\n" },
        { "http://:81", "GET / HTTP/1.1\r\nHost: :81\r\n" },
        { "http://u:%70@a/@", "GET /@ HTTP/1.1\r\nHost: a\r\nAuthorization: Basic dTpw\r\n" },
        { "http://u@a", "GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Basic dTo=\r\n" },
        { "http://a#z?x=1", "GET / HTTP/1.1\r\nHost: a\r\n" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct fixture w = { .judged = false };
        EXPECT(run_check(&w, PROBE_HTTP, table[i].target, SPAN_NONE, false, 1));
        EXPECT(span_starts(buf_all(&w.out), span_text(table[i].line)));
        EXPECT(fixture_close(&w));
    }
}

TEST(probe_http_answers)
{
    static const struct {
        const char *answer, *says;
        enum probe_verdict verdict;
        bool ended;
    } table[] = {
        { "HTTP/1.1 200 OK\r\nA: b\r\n\r\nfine", "200 OK Output: fine", PROBE_PASSES, true },
        { "HTTP/1.1 200 OK\r\ncontent-LENGTH: 4\r\n\r\nfine", "200 OK Output: fine", PROBE_PASSES,
          false },
        { "HTTP/1.1  204 OK\r\n\r\n", "204 OK Output: ", PROBE_PASSES, false },
        { "HTTP/1.0 204 \r\n\r\n", "204  Output: ", PROBE_PASSES, false },
        { "HTTP/1.1 429 Slow\r\nContent-Length: 0\r\n\r\n", "429 Slow Output: ", PROBE_WARNS,
          false },
        { "HTTP/1.1 302 Found\r\nLocation: http://b/\r\nContent-Length: 0\r\n\r\n",
          "302 Found Output: ", PROBE_FAILS, false },
        { "HTTP/1.1 200 OK\r\ntransfer-Encoding: Chunked\r\n\r\n3\r\nabc\r\nA;x\r\n0123456789\r\n"
          "0\r\n\r\n",
          "200 OK Output: abc0123456789", PROBE_PASSES, false },
        { "HTTP/1.1 100 Continue\r\nContent-Length: 0\r\n\r\nHTTP/1.1 103 Early Hints\r\n"
          "Link: </a>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nfine",
          "200 OK Output: fine", PROBE_PASSES, false },
        { "HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 503 Down\r\n\r\n", "503 Down Output: ", PROBE_FAILS,
          true },
        { "HTTP/1.1 103 Hints\r\n\r\n", "103 Hints Output: the headers are incomplete", PROBE_FAILS,
          true },
        { "HTTP/1.1 200 OK\r\nA: b\r\n", "200 OK Output: the headers are incomplete", PROBE_FAILS,
          true },
        { "HTTP/1.1 101 Up\r\n\r\nHTTP/1.1 200 OK", "101 Up Output: HTTP/1.1 200 OK", PROBE_FAILS,
          true },
        { "HTTP/1.1 200 OK\nContent-Length: 4\n\nfine", "200 OK Output: fine", PROBE_PASSES,
          false },
        { "HTTP/1.1 200 OK\r\nnot a header\r\nContent-Length: 4\r\n\r\nfine", "200 OK Output: fine",
          PROBE_PASSES, false },
        { "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nfine", "200 OK Output: fine", PROBE_PASSES,
          true },
        { "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nfi\r\n9\r\nne",
          "200 OK Output: fine", PROBE_PASSES, true },
        { "SSH-2.0-x\r\n", "the response is not HTTP", PROBE_FAILS, true },
        { "HTTP/1.1 2000 OK\r\n\r\n", "the response is not HTTP", PROBE_FAILS, true },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++)
        for (size_t step = 1; step < 200; step += 198) {
            struct fixture w = { .judged = false };
            EXPECT(run_check(&w, PROBE_HTTP, "http://a/", span_text(table[i].answer),
                             table[i].ended, step));
            EXPECT(w.judged && w.verdict == table[i].verdict);
            EXPECT(span_is(buf_all(&w.says), table[i].says));
            EXPECT(fixture_close(&w));
        }
}

TEST(probe_http_requests)
{
    const struct span headers[] = { SPAN("X-A: 1"), SPAN("host: b"), SPAN("Content-Length: 7") };
    struct fixture w = {
        .words = { .method = SPAN("POST"), .body = SPAN("{}"), .headers = headers, .n_headers = 3 }
    };
    EXPECT(!probe_validate_options(&w.words));
    EXPECT(run_check(&w, PROBE_HTTP, "http://a/x", SPAN_NONE, false, 1));
    EXPECT(span_is(buf_all(&w.out),
                   "POST /x HTTP/1.1\r\nUser-Agent: Consul Health Check\r\n"
                   "Accept: text/plain, text/*, */*\r\nX-A: 1\r\nhost: b\r\nContent-Length: 2\r\n"
                   "Connection: close\r\n\r\n{}"));
    EXPECT(fixture_close(&w));
    w.words.body = SPAN_NONE;
    EXPECT(run_check(&w, PROBE_HTTP, "http://a/x", SPAN_NONE, false, 1));
    const struct span length = SPAN("\r\nContent-Length: 0\r\n");
    EXPECT(memmem(w.out.data, w.out.len, length.data, length.len));
    EXPECT(fixture_close(&w));
    static const char *const bad[] = { "a", ": b", "a b: c", "a: b\r\nc: d", "a: \x01" };
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        struct span one = span_text(bad[i]);
        EXPECT(probe_validate_options(&(struct probe_options){ .headers = &one, .n_headers = 1 }));
    }
    EXPECT(probe_validate_options(&(struct probe_options){ .method = SPAN("GET /") }));
}

/* Most locations are the examples of RFC 3986 5.4. */
TEST(probe_redirect_locations)
{
    static const struct {
        /* A row without `authority` is a redirect that must not be followed. */
        const char *location, *authority, *path;
    } table[] = {
        { "g", "a", "/b/c/g" },
        { "./g/", "a", "/b/c/g/" },
        { "/g?y/..", "a", "/g?y/.." },
        { "?y", "a", "/b/c/d?y" },
        { "#s", "a", "/b/c/d?q" },
        { "..", "a", "/b/" },
        { ".", "a", "/b/c/" },
        { "../../../g#s", "a", "/g" },
        { "g/h:i", "a", "/b/c/g/h:i" },
        { "//g", "g", "/" },
        { "https://[::1]:81/x/../y", "[::1]:81", "/y" },
        { "ftp://a/", NULL, NULL },
        { "/\rX: y", NULL, NULL },
    };
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct probe_redirect r = { .location = span_text(table[i].location) };
        struct probe_options options = { .n_headers = 0 };
        struct probe_target t;
        EXPECT(probe_parse_target(PROBE_HTTP, SPAN("http://a/b/c/d?q"), false, &t));
        EXPECT(probe_follow_redirect(&r, &arena, &t, &options) == (table[i].authority != NULL));
        EXPECT(!table[i].authority ||
               (span_is(t.authority, table[i].authority) && span_is(t.path, table[i].path)));
    }
    arena_close(&arena);
}

TEST(probe_redirect_keeps_credentials_from_other_hosts)
{
    const struct span headers[] = { SPAN("Authorization: x"), SPAN("Host: h"), SPAN("X-A: 1") };
    struct probe_options o = {
        .method = SPAN("POST"), .body = SPAN("{}"), .headers = headers, .n_headers = 3
    };
    struct probe_target t;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    EXPECT(probe_parse_target(PROBE_HTTP, SPAN("http://u:p@a/"), false, &t));
    EXPECT(probe_follow_redirect(&(struct probe_redirect){ SPAN("/x"), true }, &arena, &t, &o));
    EXPECT(t.user.len && o.n_headers == 3 && span_is(o.method, "POST") && o.body.len);
    EXPECT(probe_follow_redirect(&(struct probe_redirect){ SPAN("//b"), false }, &arena, &t, &o));
    EXPECT(!t.user.len && o.n_headers == 1 && !o.method.len && !o.body.len);
    arena_close(&arena);
}

TEST(probe_pings)
{
    static const uint8_t good[] = { 0, 0, 0, 4, 0, 0,   0,   0,   0,   0,   0,   8,   6,
                                    1, 0, 0, 0, 0, 'c', 'o', 'n', 'f', 'm', 'a', 'n', '?' },
                         gone[] = { 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 8, 7,
                                    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0 };
    for (size_t step = 1; step < 40; step += 38) {
        struct fixture w = { .judged = false };
        EXPECT(run_check(&w, PROBE_H2PING, "a:80", span_of(good, sizeof(good)), false, step));
        EXPECT(w.judged && w.verdict == PROBE_PASSES && fixture_close(&w));
        EXPECT(run_check(&w, PROBE_H2PING, "a:80", span_of(gone, sizeof(gone)), false, step));
        EXPECT(w.judged && w.verdict == PROBE_FAILS && fixture_close(&w));
        EXPECT(run_check(&w, PROBE_H2PING, "a:80", SPAN("HTTP/1.1 400 Bad\r\n\r\n"), false, step));
        EXPECT(w.judged && w.verdict == PROBE_FAILS && fixture_close(&w));
    }
}
