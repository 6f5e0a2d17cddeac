/* From an HTTP request to its route. */
#include "api/http/dry_run.h"
#include "api/vault/vault.h"
#include "base/number.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/policy/policy.h"

#define VAULT_RANDOM_FIELDS "bytes:i format:s=base64|hex source:s=platform|all"
#define VAULT_HASH_FIELDS "input:s algorithm:s format:s=hex|base64"
#define VAULT_MOUNT_FIELDS "type:s description:s config:o options:m"
#define VAULT_KV_FIELDS "max_versions:i cas_required:b delete_version_after:d"
#define VAULT_SECRET_ID_FIELDS "metadata:m cidr_list:c token_bound_cidrs:c num_uses:i ttl:d"
#define VAULT_CREATE_FIELDS                                                                        \
    "id:s policies:p meta:m no_parent:b no_default_policy:b renewable:b ttl:d lease>ttl "          \
    "explicit_max_ttl:d display_name:s num_uses:i period:d type:s=service|batch role_name:s"
#define VAULT_CIPHER_FIELDS                                                                        \
    "context:s associated_data:s reference:s batch_input:a partial_failure_response_code:i "       \
    "padding_scheme:s=oaep"
#define VAULT_SIGN_FIELDS                                                                          \
    "input:s context:s reference:s batch_input:a hash_algorithm:s algorithm>hash_algorithm "       \
    "prehashed:b signature_algorithm:s=pss|pkcs1v15 marshaling_algorithm:s=asn1|jws salt_length:s"
#define VAULT_CERT_FIELDS                                                                          \
    "common_name:s alt_names:l ip_sans:l uri_sans:l exclude_cn_from_sans:b "                       \
    "format:s=pem|der|pem_bundle"
#define VAULT_NEW_KEY_FIELDS                                                                       \
    " key_type:s=rsa|ec|ed25519 key_bits:i private_key_format:s=der|pem|pkcs8"
#define VAULT_SIGNER_FIELDS " ttl:d not_after:s issuer_ref:s=default"
#define VAULT_CA_FIELDS                                                                            \
    VAULT_CERT_FIELDS " country:l province:l locality:l street_address:l postal_code:l "           \
                      "organization:l ou:l signature_bits:s=0|256"
#define VAULT_CA_LIMIT_FIELDS " not_before_duration:d max_path_length:w permitted_dns_domains:l"
#define VAULT_ROOT_FIELDS                                                                          \
    VAULT_CA_FIELDS VAULT_NEW_KEY_FIELDS VAULT_CA_LIMIT_FIELDS " ttl:d not_after:s issuer_name:s"

const struct vault_route vault_routes[VAULT_OPS] = {
#define VAULT(NAME, methods, engine, path, access, handler, fields)                                \
    { VAULT_##NAME, VAULT_ENGINE_##engine, access, methods, path, fields },
#include "api/vault/path.def"
#undef VAULT
};

static const char *const methods[] = { "GET", "LIST", "HEAD", "POST", "PATCH", "DELETE", "" };

/* ---- routes ---- */

static bool is_one_of(struct span words, struct span word)
{
    while (words.len)
        if (span_equal(span_cut(&words, '|'), word))
            return true;
    return false;
}

/* Takes all of the path but a last segment, if the pattern wants one. */
static struct span take_many(struct span *path, bool leaves_one)
{
    size_t n = path->len;
    while (leaves_one && n && path->data[n - 1] != '/')
        n--;
    struct span taken = span_of(path->data, n - (leaves_one && n));
    *path = span_from(*path, n);
    return taken;
}

static bool fits(struct span pattern, struct span path, struct span found[3])
{
    for (size_t n = 0; pattern.len;) {
        struct span want = span_cut(&pattern, '/');
        bool many = span_is(want, "{*}") || span_is(want, "{+}");
        struct span part = many ? take_many(&path, pattern.len > 0) : span_cut(&path, '/');
        if (want.data[0] == '{') {
            found[n++] = part;
            if (!part.len && !span_is(want, "{*}") && !span_is(want, "{?}"))
                return false;
        } else if (!is_one_of(want, part)) {
            return false;
        } else if (want.len != part.len) {
            found[2] = part;
        }
    }
    return !path.len;
}

enum err vault_route_find(enum vault_engine engine, enum vault_method method, const char *path,
                          struct arena *arena, const struct vault_route **out,
                          struct vault_names *names)
{
    enum err e = ERR_NOT_FOUND;
    *out = NULL;
    for (const struct vault_route *r = vault_routes; r < vault_routes + VAULT_OPS; r++) {
        struct span found[3] = { 0 };
        if (r->engine != engine || !fits(span_text(r->path), span_text(path), found))
            continue;
        e = ERR_METHOD_NOT_ALLOWED;
        if (!http_method_in_list(r->methods, span_text(methods[method])))
            continue;
        char *name = arena_text(arena, found[0]);
        *names = (struct vault_names){ r->access & VAULT_FOLDS ? vault_lowercase(name) : name,
                                       arena_text(arena, found[1]), arena_text(arena, found[2]) };
        *out = r;
        return ERR_OK;
    }
    return e;
}

/* ---- requests ---- */

#define NATIVE "/v1/vault/"

bool vault_takes(struct span path)
{
    return span_starts(path, SPAN("/v1/auth/approle/role")) || span_starts(path, SPAN(NATIVE));
}

#define NO_SNAPSHOTS "loaded snapshots are not offered here: restore a backup to another server"

struct query_parser {
    struct vault_request *request;
    const char *why; /* the error message if parsing fails */
};

static bool cannot_meet_consistency(const struct vault_request *r, struct span level)
{
    return http_is_word(level, "global_quorum") || http_is_word(level, "bounded") ||
           (http_is_word(level, "home") && r->method < VAULT_POST);
}

static bool is_true(struct span value)
{
    return http_is_word(value, "true") || http_is_word(value, "t") || span_is(value, "1");
}

/* Returns the reason to refuse a query parameter that would be unsafe to ignore, or NULL. */
static const char *why_unsupported(enum vault_method method, struct span name)
{
    if (is_one_of(SPAN("read_snapshot_id|recover_snapshot_id"), name))
        return NO_SNAPSHOTS;
    /* Vault ignores these parameters, and so deletes versions that the caller meant to keep. */
    if (method == VAULT_DEL && is_one_of(SPAN("version|versions"), name))
        return "DELETE cannot select versions: POST them to MOUNT/delete/PATH";
    return NULL;
}

static enum err take_query(void *context, struct span name, struct span value)
{
    struct query_parser *q = context;
    struct vault_request *r = q->request;
    bool yes = is_true(value);
    if (span_is(name, "list") && yes && r->method == VAULT_GET)
        r->method = VAULT_LIST;
    /* Requests are linearizable within the region, which meets the other levels. */
    if (span_is(name, "consistency") && cannot_meet_consistency(r, value))
        return http_refuse(&q->why, ERR_BAD_REQUEST,
                           "this consistency is not offered by Vault's API: use /v1/secrets");
    if (span_is(name, "max_staleness_ms"))
        return http_refuse(&q->why, ERR_BAD_REQUEST,
                           "max_staleness_ms is not offered by Vault's API: use /v1/secrets");
    const char *why = value.len ? why_unsupported(r->method, name) : NULL;
    if (why)
        return http_refuse(&q->why, ERR_BAD_REQUEST, why);
    if (span_is(name, "confirm_deletions") && !number_read(value, &r->confirm_deletions))
        return http_refuse(&q->why, ERR_BAD_REQUEST,
                           "confirm_deletions must be the number of keys that may be deleted");
    if (span_is(name, "reason"))
        r->reason = value;
    r->help = r->help || (span_is(name, "help") && yes);
    return ERR_OK;
}

static struct span header(const struct http_request *http, const char *name)
{
    struct span value;
    return http_header_find(http, name, &value) ? value : SPAN("");
}

static enum err read_headers(const struct http_request *http, struct arena *arena,
                             struct vault_request *out, const char **detail)
{
    struct span ttl = header(http, "x-vault-wrap-ttl"), space = header(http, "x-vault-namespace");
    struct span type = header(http, "content-type");
    if (!out->reason.len)
        out->reason = header(http, "x-confman-reason");
    out->reason = utf8_truncate(out->reason, SECRET_REASON_MAX);
    if (!policy_parse_duration(ttl, &out->wrap_ttl_s)) {
        *detail = arena_format(arena,
                               "error parsing X-Vault-Wrap-TTL header: time: invalid "
                               "duration \"%.100s\"",
                               arena_text(arena, ttl));
        return ERR_BAD_REQUEST;
    }
    if (out->wrap_ttl_s && span_is(header(http, "x-vault-wrap-format"), "jwt"))
        return http_refuse(detail, ERR_BAD_REQUEST, "wrapping tokens as JWT are not offered here");
    if (header(http, "x-vault-recover-snapshot-id").len)
        return http_refuse(detail, ERR_BAD_REQUEST, NO_SNAPSHOTS);
    /* To ignore the header would let the tenants of different namespaces share their secrets. */
    if (space.len && !is_one_of(SPAN("/|root|root/"), space) &&
        !is_one_of(SPAN("sys/health|sys/seal-status|sys/leader"), span_text(out->path)))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "namespaces are not offered here: put the "
                           "namespace into the path of the mount, such as team-a/secret");
    if (out->method != VAULT_PATCH || span_starts(type, SPAN("application/merge-patch+json")))
        return ERR_OK;
    *detail = arena_format(arena,
                           "PATCH requires Content-Type of application/merge-patch+json, "
                           "provided %.100s",
                           arena_text(arena, type));
    return ERR_MEDIA_TYPE;
}

/* Unknown fields of a body are refused later, but the body of a DELETE is never parsed. */
static bool wants_dry_run(const struct http_request *http, enum vault_method method,
                          struct arena *arena)
{
    return http_wants_dry_run(http, arena) ||
           (method == VAULT_DEL && (span_contains(http->body, SPAN("\"dry_run\"")) ||
                                    http_body_wants_dry_run(http->body, arena)));
}

enum err vault_request_read(const struct http_request *http, bool native, struct arena *arena,
                            struct vault_request *out, const char **detail)
{
    struct span path, method = span_is(http->method, "PUT") ? SPAN("POST") : http->method;
    struct span root =
        native && span_starts(http->path, SPAN(NATIVE)) ? SPAN(NATIVE) : SPAN("/v1/");
    *out = (struct vault_request){ .native = native };
    while (out->method < VAULT_OTHER && !span_is(method, methods[out->method]))
        out->method++;
    if (!span_starts(http->path, root))
        return http_refuse(detail, ERR_NOT_FOUND, "");
    struct query_parser q = { out, "a percent escape in the URL is not valid" };
    enum err e = http_query_each(http->query, arena, take_query, &q);
    if (e != ERR_OK || http_decode(span_from(http->path, root.len), false, arena, &path) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST, q.why);
    /* One spelling for each path, so that no other spelling escapes a policy. */
    out->path = arena_text(arena, path);
    if (path.len > VAULT_PATH_MAX || strlen(out->path) != path.len || strstr(out->path, "//"))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "a path has at most 2048 bytes, no NUL and no empty segment");
    out->folder = path.len && out->path[path.len - 1] == '/';
    if (out->folder)
        out->path[path.len - 1] = 0;
    if (out->method >= VAULT_POST && wants_dry_run(http, out->method, arena))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "dry_run is not offered here; only sys/import takes it, in its body");
    return read_headers(http, arena, out, detail);
}
