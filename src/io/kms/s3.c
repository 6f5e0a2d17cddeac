/* Amazon S3 (API version 2006-03-01). Every URL here is canonical, as kms_aws_sign requires. */
#include "io/kms/s3.h"
#include <openssl/evp.h>
#include <stdlib.h>
#include <strings.h>
#include <time.h>
#include "base/url.h"
#include "io/kms/kms_int.h"
#include "wire/xml/xml.h"

enum {
    PART_BYTES = 8 << 20, /* S3 accepts 10,000 parts of at least 5 MiB */
    PART_TIMEOUT_MS = 300000,
    OTHER_TIMEOUT_MS = 30000,
    ABORT_TIMEOUT_MS = 2000,
    CREDENTIALS_KEPT_S = 240, /* AWS replaces temporary ones five minutes before they expire */
};

struct bucket {
    struct kms kms;
    struct kms_call call;
    const char *name;
    const char *endpoint;      /* from the URL, or NULL */
    const char *base;          /* the bucket's HTTP URL, without a final slash */
    const char *path, *folder; /* PREFIX as given, and with a final slash unless it is empty */
    struct aws_credentials who;
    time_t who_s;
    struct buf response;
    bool refused;  /* the last request was refused for good */
    bool stopping; /* no request is repeated */
};

/* ---- URLs ---- */

bool s3_is_url(const char *text)
{
    return strncasecmp(text, "s3://", 5) == 0;
}

static bool parse_query(struct bucket *b, struct span query)
{
    struct kms_call *c = &b->call;
    while (query.len) {
        struct span text = span_cut(&query, '&'), name = span_cut(&text, '=');
        char *value = arena_zero(&c->arena, text.len + 1);
        percent_decode(text, (uint8_t *)value);
        if (span_is(name, "endpoint"))
            b->endpoint = value;
        else if (span_is(name, "region"))
            c->region = value;
        else
            return kms_fail(c, "the URL's only parameters are endpoint and region; credentials "
                               "come from variables such as CONFMAN_BACKUP_ACCESS_KEY_ID");
    }
    return kms_is_name(c->region, "-_") || kms_fail(c, "the region must be a name like eu-west-1");
}

/* Other services than AWS get the bucket in the path, which needs no DNS entry for it. So does a
 * name with dots, which AWS's certificate does not cover. */
static bool find_base(struct bucket *b)
{
    struct kms_call *c = &b->call;
    const char *name = b->name;
    const char *given = kms_getenv(c, "AWS_ENDPOINT_URL", NULL);
    given = b->endpoint ? b->endpoint : kms_getenv(c, "AWS_ENDPOINT_URL_S3", given);
    if (given &&
        ((strncmp(given, "http://", 7) != 0 && !fetch_allows(given)) || strpbrk(given, "@?# ")))
        return kms_fail(c, "the endpoint must be https://HOST[:PORT] or http://HOST[:PORT]");
    if (given || strchr(name, '.'))
        b->base = kms_join_url(c, given ? given : kms_aws_default_endpoint(c, "s3"),
                               arena_format(&c->arena, "/%s", name));
    else
        b->base = kms_join_url(
            c, kms_aws_default_endpoint(c, arena_format(&c->arena, "%s.s3", name)), "");
    return true;
}

static bool parse_url(struct bucket *b, const char *url)
{
    struct kms_call *c = &b->call;
    struct url u;
    bool is_url = url_parse(span_text(url), &u) && s3_is_url(url) && !u.has_login;
    b->name = arena_text(&c->arena, u.hosts);
    b->path = arena_text(&c->arena, u.path);
    b->folder = u.path.len ? kms_join_url(c, b->path, "/") : "";
    const char *all = arena_format(&c->arena, "/%s", b->folder);
    if (!is_url || !kms_is_name(b->name, "._-"))
        return kms_fail(c, "the URL must have the form s3://BUCKET/PREFIX");
    if (strstr(all, "//") || strstr(all, "/./") || strstr(all, "/../") ||
        ascii_has_control_char(u.path))
        return kms_fail(c, "the prefix cannot contain //, /./, /../ or a control character");
    c->region = kms_getenv(c, "AWS_REGION", kms_getenv(c, "AWS_DEFAULT_REGION", "us-east-1"));
    return parse_query(b, u.query) && find_base(b);
}

static void init_bucket(struct bucket *b, const struct s3 *s)
{
    *b = (struct bucket){ .kms = { .stop = s->stop } };
    kms_open_call(&b->call, &b->kms);
    b->call.is_backup = true;
    buf_open(&b->response, &b->call.heap);
}

/* The caller must call close_bucket, also after a failure. */
static bool open_bucket(struct bucket *b, const struct s3 *s)
{
    init_bucket(b, s);
    return fetch_load() ? kms_fail(&b->call, "%s", fetch_load()) : parse_url(b, s->url);
}

static bool close_bucket(struct bucket *b, struct s3 *s, bool result)
{
    memcpy(s->why, b->kms.why, sizeof(s->why));
    s->refused = b->refused;
    buf_close(&b->response);
    return kms_close_call(&b->call, result);
}

/* Returns a URL relative to the bucket's. */
static const char *object_url(struct bucket *b, const char *name)
{
    struct buf url;
    buf_open(&url, &b->call.heap);
    buf_u8(&url, '/');
    percent_encode(span_text(name ? b->folder : b->path), "~/", &url);
    percent_encode(span_text(name ? name : ""), "~", &url);
    return arena_take_text(&b->call.arena, &url);
}

/* ---- requests ---- */

/* The signature covers the body, so the service rejects one that was damaged on the way. Buckets
 * with Object Lock also want MD5. */
static bool sign_and_send(struct bucket *b, struct fetch *f)
{
    struct kms_call *c = &b->call;
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    if (time(NULL) - b->who_s > CREDENTIALS_KEPT_S) {
        c->n_secrets = 0; /* those of the earlier credentials */
        if (!kms_aws_find_credentials(c, &b->who))
            return false;
        b->who_s = time(NULL);
    }
    f->url = arena_format(&c->arena, "%s%s", b->base, f->url);
    if (f->bytes.data)
        f->headers[f->n_headers++] = "Content-Type: application/octet-stream";
    if (f->bytes.len && EVP_Digest(f->bytes.data, f->bytes.len, hash, &len, EVP_md5(), NULL) == 1)
        f->headers[f->n_headers++] =
            arena_format(&c->arena, "Content-MD5: %s", kms_base64(c, span_of(hash, len), false));
    kms_aws_sign(c, &b->who, "s3", f);
    f->plain_anywhere = true; /* only if the endpoint says so */
    f->body = &b->response;
    f->bytes_max = PART_BYTES;
    f->timeout_ms = f->timeout_ms ? f->timeout_ms : OTHER_TIMEOUT_MS;
    f->retry_ms = b->stopping ? 0 : 2 * f->timeout_ms; /* so that a timeout is repeated too */
    return kms_send(c, "S3", f);
}

/* Sends a request with a URL relative to the bucket's. The response goes to b->response. If it says
 * that the bucket is in another region, this request and all later ones go there. */
static bool send_request(struct bucket *b, struct fetch *f)
{
    struct kms_call *c = &b->call;
    struct fetch unsent = *f;
    bool good = sign_and_send(b, f);
    const char *region = f->region[0] ? f->region : kms_field(c, "Error.Region");
    if (!good && f->status >= 300 && kms_is_name(region, "-_") && strcmp(region, c->region) != 0) {
        c->region = arena_text(&c->arena, span_text(region));
        *f = unsent;
        good = find_base(b) && sign_and_send(b, f);
    }
    b->refused = f->status / 100 == 4 && !fetch_retry_policy(f, 0).temporary;
    return good;
}

/* Returns the next element with this name and moves *xml past it, or returns an empty span. A
 * listing cannot be converted as a whole, because it repeats elements. */
static struct span cut_element(struct bucket *b, struct span *xml, const char *name)
{
    struct arena *a = &b->call.arena;
    struct span open = arena_format_span(a, "<%s>", name),
                end = arena_format_span(a, "</%s>", name);
    const uint8_t *from = xml->len ? memmem(xml->data, xml->len, open.data, open.len) : NULL;
    if (!from)
        return SPAN_NONE;
    struct span rest = span_from(*xml, (size_t)(from - xml->data));
    const uint8_t *to = memmem(rest.data, rest.len, end.data, end.len);
    if (!to)
        return SPAN_NONE;
    size_t len = (size_t)(to - from) + end.len;
    *xml = span_from(rest, len);
    return span_of(from, len);
}

/* Returns the text of the first element with this name, or "". */
static const char *find_text(struct bucket *b, struct span xml, const char *name)
{
    struct span element = cut_element(b, &xml, name);
    if (!element.len)
        return "";
    kms_parse_response(&b->call, element);
    return kms_field(&b->call, name);
}

static const char *response_field(struct bucket *b, const char *name)
{
    return find_text(b, buf_all(&b->response), name);
}

bool s3_validate(struct s3 *s)
{
    struct bucket b;
    init_bucket(&b, s);
    return close_bucket(&b, s, parse_url(&b, s->url));
}

bool s3_delete(struct s3 *s, const char *name)
{
    struct bucket b;
    bool good = open_bucket(&b, s) && send_request(&b, &(struct fetch){ .url = object_url(&b, name),
                                                                        .method = "DELETE" });
    return close_bucket(&b, s, good);
}

/* ---- listing ---- */

/* Visits one page. *token is the page's continuation token, and becomes NULL after the last. */
static bool list_page(struct bucket *b, const char *start, const char **token, s3_visitor *visit,
                      void *context)
{
    struct kms_call *c = &b->call;
    const char *from = *token, *prefix = arena_format(&c->arena, "%s%s", b->folder, start);
    struct fetch f = { .url =
                           arena_format(&c->arena, "/?%s%s%sdelimiter=%%2F&list-type=2&prefix=%s",
                                        from[0] ? "continuation-token=" : "", kms_escape(c, from),
                                        from[0] ? "&" : "", kms_escape(c, prefix)) };
    if (!send_request(b, &f))
        return false;
    if (!span_contains(buf_all(&b->response), SPAN("</ListBucketResult>")))
        return kms_fail(c, "the endpoint returned no list of objects; is it an S3 service?");
    for (struct span xml = buf_all(&b->response), one;
         (one = cut_element(b, &xml, "Contents")).len;) {
        const char *key = find_text(b, one, "Key");
        if (span_starts(span_text(key), span_text(prefix)))
            visit(context, key + strlen(b->folder), strtoull(find_text(b, one, "Size"), NULL, 10));
    }
    bool more = strcmp(response_field(b, "IsTruncated"), "true") == 0;
    *token = more ? response_field(b, "NextContinuationToken") : NULL;
    return !more || ((*token)[0] && strcmp(*token, from) != 0) ||
           kms_fail(c, "S3 returned only a part of the list; it must support ListObjectsV2");
}

static bool list_all(struct bucket *b, const char *start, s3_visitor *visit, void *context)
{
    bool good = true;
    for (const char *token = ""; good && token;)
        good = list_page(b, start, &token, visit, context);
    return good;
}

bool s3_list(struct s3 *s, const char *start, s3_visitor *visit, void *context)
{
    struct bucket b;
    bool good = open_bucket(&b, s) && list_all(&b, start, visit, context);
    return close_bucket(&b, s, good);
}

/* ---- versions ---- */

/* Appends all pages of the list of versions. */
static bool list_versions(struct bucket *b, const char *prefix, struct buf *out)
{
    struct kms_call *c = &b->call;
    struct fetch f = { .url = arena_format(&c->arena, "/?prefix=%s&versions=", prefix) };
    for (const char *url = f.url; send_request(b, &f); url = f.url) {
        buf_span(out, buf_all(&b->response));
        if (strcmp(response_field(b, "IsTruncated"), "true") != 0)
            return true;
        f = (struct fetch){ .url = arena_format(
                                &c->arena,
                                "/?key-marker=%s&prefix=%s&version-id-marker=%s&versions=",
                                kms_escape(c, response_field(b, "NextKeyMarker")), prefix,
                                kms_escape(c, response_field(b, "NextVersionIdMarker"))) };
        if (strcmp(f.url, url) == 0)
            return kms_fail(c, "S3 returned only a part of the list of versions");
    }
    return false;
}

/* Erases the listing's elements of one kind. `locked` collects the names that were refused. Their
 * delete markers stay, because the objects would otherwise reappear. */
static bool erase_all(struct bucket *b, struct span xml, const char *kind, s3_filter *is_due,
                      void *context, json_t *locked)
{
    struct kms_call *c = &b->call;
    for (struct span one; (one = cut_element(b, &xml, kind)).len;) {
        const char *key = find_text(b, one, "Key"), *version = find_text(b, one, "VersionId");
        if (!span_starts(span_text(key), span_text(b->folder)) || json_object_get(locked, key) ||
            !is_due(context, key + strlen(b->folder)))
            continue;
        struct fetch f = { .url = arena_format(&c->arena, "%s?versionId=%s",
                                               object_url(b, key + strlen(b->folder)),
                                               kms_escape(c, version)),
                           .method = "DELETE" };
        if (!send_request(b, &f) && !b->refused)
            return false;
        if (b->refused)
            json_object_set(locked, key, json_true());
    }
    return true;
}

bool s3_erase_versions(struct s3 *s, const char *start, s3_filter *is_due, void *context)
{
    struct bucket b;
    struct buf all;
    if (!open_bucket(&b, s) || !send_request(&b, &(struct fetch){ .url = "/?object-lock=" }) ||
        strcmp(response_field(&b, "ObjectLockEnabled"), "Enabled") != 0)
        return close_bucket(&b, s, true);
    json_t *locked = json_object();
    buf_open(&all, &b.call.heap);
    const char *prefix = kms_escape(&b.call, arena_format(&b.call.arena, "%s%s", b.folder, start));
    bool good = list_versions(&b, prefix, &all) &&
                erase_all(&b, buf_all(&all), "Version", is_due, context, locked) &&
                erase_all(&b, buf_all(&all), "DeleteMarker", is_due, context, locked) &&
                !json_object_size(locked);
    json_decref(locked);
    buf_close(&all);
    return close_bucket(&b, s, good);
}

/* ---- reading ---- */

static bool get_range(struct bucket *b, unsigned long long at, size_t len, struct fetch *f)
{
    *f = (struct fetch){ .url = object_url(b, NULL),
                         .headers = { arena_format(&b->call.arena, "Range: bytes=%llu-%llu", at,
                                                   at + len - 1) },
                         .n_headers = 1,
                         .timeout_ms = PART_TIMEOUT_MS };
    return send_request(b, f);
}

bool s3_get(struct s3 *s, s3_consumer *consume, void *context)
{
    struct bucket b;
    bool good = open_bucket(&b, s), more = true;
    for (unsigned long long at = 0; good && more; at += PART_BYTES) {
        struct fetch f;
        good = get_range(&b, at, PART_BYTES, &f) && consume(context, buf_all(&b.response));
        more = f.status == 206 && b.response.len == PART_BYTES;
        good = good || f.status == 416; /* the object ended with the previous part */
    }
    return close_bucket(&b, s, good);
}

bool s3_get_start(struct s3 *s, size_t len, s3_consumer *consume, void *context)
{
    struct bucket b;
    struct fetch f = { 0 };
    bool good =
        open_bucket(&b, s) && get_range(&b, 0, len, &f) && consume(context, buf_all(&b.response));
    return close_bucket(&b, s, good || f.status == 416);
}

/* ---- writing ---- */

struct upload {
    const char *name;
    uint64_t sent_bytes;
    bool is_listed; /* the bucket has the object, with all bytes that were sent */
    s3_producer *produce;
    void *context;
    struct buf pending;
    bool last; /* `pending` has all the remaining bytes */
};

/* Returns with more than a part pending, or with the rest of the object. */
static bool fill(struct upload *u)
{
    while (!u->last && u->pending.len <= PART_BYTES)
        if (!u->produce(u->context, &u->pending, &u->last))
            return false;
    return true;
}

/* Sends one part. All but the last have the same size, as Cloudflare R2 requires. */
static bool put_part(struct bucket *b, struct upload *u, const char *url, struct fetch *f)
{
    size_t len = u->pending.len < PART_BYTES ? u->pending.len : PART_BYTES;
    *f = (struct fetch){ .url = url,
                         .method = "PUT",
                         .bytes = span_of(u->pending.data, len),
                         .timeout_ms = PART_TIMEOUT_MS };
    bool good = send_request(b, f);
    buf_consume(&u->pending, len);
    u->sent_bytes += len;
    return good;
}

static void note_listed(void *context, const char *name, uint64_t size_bytes)
{
    struct upload *u = context;
    u->is_listed |= strcmp(name, u->name) == 0 && size_bytes == u->sent_bytes;
}

static bool put_parts(struct bucket *b, struct upload *u, const char *url, const char *id)
{
    struct arena *a = &b->call.arena;
    struct fetch f;
    struct buf xml;
    bool good = true;
    buf_open(&xml, &b->call.heap);
    buf_text(&xml, "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
    for (int part = 1; good && u->pending.len; part++) {
        good = put_part(b, u, arena_format(a, "%s?partNumber=%d&uploadId=%s", url, part, id), &f) &&
               fill(u);
        buf_format(&xml, "<Part><PartNumber>%d</PartNumber><ETag>", part);
        xml_write_text(span_text(f.etag), &xml);
        buf_text(&xml, "</ETag></Part>");
    }
    buf_text(&xml, "</CompleteMultipartUpload>");
    f = (struct fetch){ .url = arena_format(a, "%s?uploadId=%s", url, id),
                        .bytes = arena_take(a, &xml),
                        .timeout_ms = PART_TIMEOUT_MS };
    good = good && send_request(b, &f);
    /* If the response to a successful attempt was lost, its repeat finds the upload gone. */
    if (f.status == 404)
        return list_all(b, u->name, note_listed, u) && u->is_listed;
    /* S3 sends the status 200 before it knows the result of this request. */
    return good &&
           (span_contains(buf_all(&b->response), SPAN("</CompleteMultipartUploadResult>")) ||
            kms_fail(&b->call, "S3 did not complete the upload: %s", response_field(b, "Code")));
}

static bool put_multipart(struct bucket *b, struct upload *u, const char *url)
{
    struct kms_call *c = &b->call;
    struct fetch f = { .url = arena_format(&c->arena, "%s?uploads=", url), .bytes = SPAN("") };
    if (!send_request(b, &f))
        return false;
    const char *id = kms_escape(c, response_field(b, "UploadId"));
    if (!id[0])
        return kms_fail(c, "S3 returned no ID for the upload");
    if (put_parts(b, u, url, id))
        return true;
    /* Abandoned parts cost money, so they are removed even if the caller is stopping. */
    struct kms failed = b->kms;
    b->stopping = b->kms.stop && atomic_load(b->kms.stop);
    b->kms.stop = b->stopping ? NULL : b->kms.stop;
    b->who_s = time(NULL);
    f = (struct fetch){ .url = arena_format(&c->arena, "%s?uploadId=%s", url, id),
                        .method = "DELETE",
                        .timeout_ms = ABORT_TIMEOUT_MS };
    (void)send_request(b, &f);
    b->kms = failed;
    return false;
}

bool s3_put(struct s3 *s, const char *name, s3_producer *produce, void *context)
{
    struct bucket b;
    struct fetch f;
    struct upload u = { .name = name, .produce = produce, .context = context };
    bool good = open_bucket(&b, s);
    buf_open(&u.pending, &b.call.heap);
    good = good && fill(&u) &&
           (u.pending.len > PART_BYTES ? put_multipart(&b, &u, object_url(&b, name))
                                       : put_part(&b, &u, object_url(&b, name), &f));
    buf_close(&u.pending);
    return close_bucket(&b, s, good);
}
