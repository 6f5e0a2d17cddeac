/* Serves the embedded files of the web UI. */
#include "node/call/rest/page.h"
#include "node/call/call_int.h"
#include "base/check.h"

struct page_file {
    const char *name, *type, *tag;
    const uint8_t *plain, *gzip;
    size_t plain_len, gzip_len; /* gzip_len is 0 if the file is already compressed */
};
#include "node/call/rest/page_files.h"

#define ROOT "/ui/"
/* Allows scripts, styles and requests from this server only, with nothing inline and no framing.
 * Trusted Types prevent text from becoming markup by accident. */
#define POLICY                                                                                     \
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "                    \
    "connect-src 'self'; base-uri 'none'; form-action 'none'; "                                    \
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

static void add_header(struct http_answer *out, const char *name, const char *value)
{
    CHECK(out->header_count < sizeof(out->headers) / sizeof(out->headers[0]));
    out->headers[out->header_count++] = (struct http_header){ span_text(name), span_text(value) };
}

static const struct page_file *find_file(struct span name)
{
    for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++)
        if (span_is(name, files[i].name))
            return &files[i];
    return NULL;
}

/* The index refers to all other files under a versioned path, where they are immutable. A browser
 * thus revalidates only the index, and never mixes files of two versions. */
static void serve_file(const struct page_file *f, bool fixed, const struct http_request *r,
                       struct http_answer *out)
{
    struct span have;
    bool same = http_header_find(r, "if-none-match", &have) && span_is(have, f->tag);
    bool gzip = f->gzip_len && http_header_lists(r, "accept-encoding", "gzip");
    *out = (struct http_answer){ .status = same ? 304 : 200 };
    if (!same)
        out->body = gzip ? span_of(f->gzip, f->gzip_len) : span_of(f->plain, f->plain_len);
    add_header(out, "etag", f->tag);
    add_header(out, "cache-control", fixed ? "public, max-age=31536000, immutable" : "no-cache");
    add_header(out, "vary", "accept-encoding");
    add_header(out, "content-security-policy", POLICY);
    if (same)
        return;
    add_header(out, "content-type", f->type);
    add_header(out, "referrer-policy", "no-referrer");
    add_header(out, "cross-origin-opener-policy", "same-origin");
    if (gzip)
        add_header(out, "content-encoding", "gzip");
}

bool web_ui_respond(struct node *n, const struct http_request *r, struct arena *arena,
                    struct http_answer *out)
{
    struct span root = SPAN(ROOT);
    bool reads = span_is(r->method, "GET") || span_is(r->method, "HEAD");
    if (reads && span_is(r->path, "/")) {
        *out = (struct http_answer){ .status = 302 };
        add_header(out, "location", ROOT);
        return true;
    }
    bool bare = span_is(r->path, "/ui");
    if (!bare && !span_starts(r->path, root))
        return false;
    if (!reads) {
        http_build_error(ERR_METHOD_NOT_ALLOWED, "GET, HEAD", arena, out);
        return true;
    }
    struct span name = bare ? SPAN_NONE : span_from(r->path, root.len);
    bool fixed = span_starts(name, SPAN(PAGE_VERSION "/"));
    if (fixed)
        name = span_from(name, sizeof(PAGE_VERSION));
    const struct page_file *f = find_file(name.len || fixed ? name : SPAN("index.html"));
    if (bare) {
        *out = (struct http_answer){ .status = 308 };
        add_header(out, "location", ROOT);
    } else if (!f) {
        http_build_error(ERR_NOT_FOUND, "the web UI has no such file", arena, out);
    } else {
        n->metrics.page_files++;
        serve_file(f, fixed, r, out);
    }
    return true;
}
