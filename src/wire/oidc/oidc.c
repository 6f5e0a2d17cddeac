/* Documents of the issuer. */
#include "wire/oidc/oidc_int.h"
#include "base/format.h"

json_t *oidc_parse_json_object(struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *v = NULL;
    if (jsonr_read(text, &v, why) != ERR_OK)
        return NULL;
    if (json_is_object(v))
        return v;
    json_decref(v);
    return NULL;
}

struct span oidc_copy_string_field(const json_t *object, const char *name, struct arena *arena)
{
    return arena_copy(arena, jsonr_get_text(object, name));
}

/* ---- what an issuer tells of itself ---- */

static bool lists_text(const json_t *list, const char *text)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (span_is(jsonr_string_to_span(json_array_get(list, i)), text))
            return true;
    return false;
}

enum err oidc_discovery_read(struct span text, struct arena *arena, struct oidc_discovery *out)
{
    json_t *v = oidc_parse_json_object(text);
    *out = (struct oidc_discovery){ .issuer = SPAN_NONE };
    if (!v)
        return ERR_BAD_REQUEST;
    out->issuer = oidc_copy_string_field(v, "issuer", arena);
    out->keys_url = oidc_copy_string_field(v, "jwks_uri", arena);
    out->login_url = oidc_copy_string_field(v, "authorization_endpoint", arena);
    out->token_url = oidc_copy_string_field(v, "token_endpoint", arena);
    out->info_url = oidc_copy_string_field(v, "userinfo_endpoint", arena);
    out->logout_url = oidc_copy_string_field(v, "end_session_endpoint", arena);
    out->device_url = oidc_copy_string_field(v, "device_authorization_endpoint", arena);
    const json_t *ways = json_object_get(v, "token_endpoint_auth_methods_supported");
    out->secret_in_head = ways && !lists_text(ways, "client_secret_post");
    out->is_entra = json_object_get(v, "cloud_instance_name") != NULL;
    out->is_google = span_starts(out->login_url, SPAN("https://accounts.google.com/"));
    json_decref(v);
    return out->issuer.len && out->keys_url.len ? ERR_OK : ERR_BAD_REQUEST;
}

static bool number(const json_t *object, const char *name, struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool ok = base64_decode(jsonr_get_text(object, name), true, &b) && b.len > 0;
    if (ok)
        *out = arena_copy(arena, buf_all(&b));
    buf_close(&b);
    return ok;
}

/* False: of another kind, or for another use. */
static bool read_key(const json_t *v, struct arena *arena, struct oidc_key *out)
{
    struct span use = jsonr_get_text(v, "use");
    *out = (struct oidc_key){ .id = oidc_copy_string_field(v, "kid", arena),
                              .alg = oidc_copy_string_field(v, "alg", arena),
                              .issuer = oidc_copy_string_field(v, "issuer", arena),
                              .type = oidc_copy_string_field(v, "kty", arena),
                              .curve = oidc_copy_string_field(v, "crv", arena) };
    if (span_is(out->alg, "Ed25519")) /* RFC 9864 */
        out->alg = SPAN("EdDSA");
    if (use.len && !span_is(use, "sig"))
        return false;
    if (span_is(out->type, "RSA"))
        return number(v, "n", arena, &out->first) && number(v, "e", arena, &out->second);
    if (span_is(out->type, "EC"))
        return number(v, "x", arena, &out->first) && number(v, "y", arena, &out->second);
    return span_is(out->type, "OKP") && number(v, "x", arena, &out->first);
}

enum err oidc_keys_read(struct span text, struct arena *arena, struct oidc_key **out, size_t *n)
{
    json_t *v = oidc_parse_json_object(text);
    const json_t *list = json_object_get(v, "keys");
    size_t count = json_array_size(list);
    bool ok = json_is_array(list) && count <= OIDC_KEYS_MAX;
    *out = ARENA_ARRAY(arena, struct oidc_key, ok ? count + 1 : 1);
    *n = 0;
    for (size_t i = 0; ok && i < count; i++)
        *n += read_key(json_array_get(list, i), arena, &(*out)[*n]);
    json_decref(v);
    return ok ? ERR_OK : ERR_BAD_REQUEST;
}

enum err oidc_answer_read(struct span text, struct arena *arena, struct oidc_answer *out)
{
    json_t *v = oidc_parse_json_object(text);
    *out = (struct oidc_answer){ .token = SPAN_NONE };
    if (!v)
        return ERR_BAD_REQUEST;
    out->token = oidc_copy_string_field(v, "id_token", arena);
    out->refresh = oidc_copy_string_field(v, "refresh_token", arena);
    out->access = oidc_copy_string_field(v, "access_token", arena);
    json_decref(v);
    return out->token.len ? ERR_OK : ERR_BAD_REQUEST;
}

struct span oidc_error_read(struct span text, struct arena *arena, struct span *told)
{
    json_t *v = oidc_parse_json_object(text);
    struct span code = v ? oidc_copy_string_field(v, "error", arena) : SPAN_NONE;
    struct span more = v ? oidc_copy_string_field(v, "error_description", arena) : SPAN_NONE;
    *told = ARENA_JOIN(arena, span_of(code.data, code.len < 100 ? code.len : 100),
                       span_text(more.len ? ": " : ""),
                       span_of(more.data, more.len < 198 ? more.len : 198));
    json_decref(v);
    return code;
}

static int64_t seconds(const json_t *object, const char *name, int64_t otherwise)
{
    double d = json_number_value(json_object_get(object, name));
    return d >= 1 && d < 1e6 ? (int64_t)d : otherwise;
}

enum err oidc_device_read(struct span text, struct arena *arena, struct oidc_device *out)
{
    json_t *v = oidc_parse_json_object(text);
    *out = (struct oidc_device){ .code = SPAN_NONE };
    if (!v)
        return ERR_BAD_REQUEST;
    out->code = oidc_copy_string_field(v, "device_code", arena);
    out->user_code = oidc_copy_string_field(v, "user_code", arena);
    out->url = oidc_copy_string_field(v, "verification_uri", arena);
    if (!out->url.len) /* Google follows a draft of RFC 8628. */
        out->url = oidc_copy_string_field(v, "verification_url", arena);
    out->whole_url = oidc_copy_string_field(v, "verification_uri_complete", arena);
    out->expires_s = seconds(v, "expires_in", 600);
    out->interval_s = seconds(v, "interval", 5); /* RFC 8628 3.2 */
    json_decref(v);
    return out->code.len && out->user_code.len && out->url.len ? ERR_OK : ERR_BAD_REQUEST;
}
