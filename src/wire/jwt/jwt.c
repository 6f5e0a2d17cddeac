#include "wire/jwt/jwt.h"
#include <stdio.h>
#include "base/check.h"
#include "base/text.h"
#include "wire/json/json.h"

/* Cuts at the next '.'; false: there is none. */
static bool cut(struct span *rest, struct span *part)
{
    const uint8_t *dot = rest->len ? memchr(rest->data, '.', rest->len) : NULL;
    if (!dot)
        return false;
    *part = span_of(rest->data, (size_t)(dot - rest->data));
    *rest = span_from(*rest, part->len + 1);
    return true;
}

static bool decode(struct span text, struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool ok = base64_decode(text, true, &b);
    if (ok)
        *out = arena_copy(arena, buf_all(&b));
    buf_close(&b);
    return ok;
}

static json_t *read_object(struct span text)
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

static bool copy_text(const json_t *object, const char *name, struct arena *arena, struct span *out)
{
    const json_t *v = json_object_get(object, name);
    if (!json_is_string(v))
        return false;
    *out = arena_copy(arena, jsonr_string_to_span(v));
    return true;
}

enum err jwt_split(struct span text, struct arena *arena, struct jwt_parts *out)
{
    struct span rest = text, head, claims, json;
    *out = (struct jwt_parts){ .alg = SPAN_NONE };
    if (text.len > JWT_BYTES_MAX || !cut(&rest, &head) || !cut(&rest, &claims))
        return ERR_BAD_REQUEST;
    out->content = span_of(text.data, head.len + 1 + claims.len);
    if (!decode(head, arena, &json) || !decode(claims, arena, &out->claims) ||
        !decode(rest, arena, &out->signature))
        return ERR_BAD_REQUEST;
    json_t *header = read_object(json);
    if (!header)
        return ERR_BAD_REQUEST;
    bool ok = copy_text(header, "alg", arena, &out->alg) && !json_object_get(header, "crit");
    if (span_is(out->alg, "Ed25519")) /* what EdDSA is called since RFC 9864 */
        out->alg = SPAN("EdDSA");
    (void)copy_text(header, "typ", arena, &out->type);
    if (json_object_get(header, "kid"))
        ok = copy_text(header, "kid", arena, &out->kid) && out->kid.len && ok;
    json_decref(header);
    return ok ? ERR_OK : ERR_BAD_REQUEST;
}

/* A number, whole or not (etcd reads it as a double); false: it is there and none that fits. */
static bool take_number(const json_t *object, const char *name, int64_t *out)
{
    static const double most = 9007199254740992; /* 2^53: up to here a double is exact */
    const json_t *v = json_object_get(object, name);
    *out = 0;
    if (!v)
        return true;
    if (json_is_real(v) && json_real_value(v) >= 0 && json_real_value(v) < most)
        *out = (int64_t)json_real_value(v);
    else if (json_is_integer(v) && json_integer_value(v) >= 0)
        *out = json_integer_value(v);
    else
        return false;
    return true;
}

static bool take_id(const json_t *object, const char *name, uint64_t *out)
{
    const json_t *v = json_object_get(object, name);
    return !v || (json_is_string(v) && hex_parse_u64(jsonr_string_to_span(v), out));
}

enum err jwt_claims_read(struct span text, struct arena *arena, struct jwt_claims *out)
{
    int64_t revision;
    *out = (struct jwt_claims){ .user = SPAN_NONE };
    json_t *claims = read_object(text);
    if (!claims)
        return ERR_BAD_REQUEST;
    bool ok = copy_text(claims, "username", arena, &out->user) &&
              json_object_get(claims, "revision") && take_number(claims, "revision", &revision) &&
              take_number(claims, "exp", &out->expires_s) &&
              take_number(claims, "nbf", &out->not_before_s) &&
              take_id(claims, "confman_cluster", &out->cluster) &&
              take_id(claims, "confman_password", &out->password_id);
    out->revision = ok ? (uint64_t)revision : 0;
    /* A token that ended in 1970 has ended: 0 would say that it never does. */
    if (ok && json_object_get(claims, "exp") && out->expires_s == 0)
        out->expires_s = 1;
    json_decref(claims);
    return ok ? ERR_OK : ERR_BAD_REQUEST;
}

static int64_t time_claim(struct span text, const char *name)
{
    int64_t out = 0;
    json_t *claims = read_object(text);
    bool ok = claims && take_number(claims, name, &out);
    json_decref(claims);
    return ok ? out : 0;
}

int64_t jwt_expires_s(struct span text)
{
    return time_claim(text, "exp");
}

int64_t jwt_issued_s(struct span text)
{
    return time_claim(text, "iat");
}

static void write_object(struct buf *json, struct buf *out)
{
    base64_encode(buf_all(json), true, out);
    buf_reset(json);
}

static void put_id(struct jsonw *w, const char *name, uint64_t id)
{
    char text[17];
    snprintf(text, sizeof(text), "%016llx", (unsigned long long)id);
    if (id)
        jsonw_put_string(w, name, text);
}

void jwt_write(const char *alg, const struct jwt_claims *c, struct buf *out)
{
    struct buf json;
    struct jsonw w;
    CHECK(c->user.len > 0 && c->expires_s > 0);
    buf_open(&json, out->alloc);
    jsonw_open(&w, &json);
    jsonw_object(&w);
    jsonw_put_string(&w, "alg", alg);
    jsonw_put_text(&w, "typ", SPAN("JWT"));
    jsonw_object_end(&w);
    write_object(&json, out);
    buf_u8(out, '.');
    jsonw_open(&w, &json);
    jsonw_object(&w);
    jsonw_put_number(&w, "exp", c->expires_s);
    jsonw_put_number(&w, "revision", (int64_t)c->revision);
    jsonw_put_text(&w, "username", c->user);
    put_id(&w, "confman_cluster", c->cluster);
    put_id(&w, "confman_password", c->password_id);
    put_id(&w, "jti", c->id);
    jsonw_object_end(&w);
    write_object(&json, out);
    buf_close(&json);
}

void jwt_write_signature(struct span signature, struct buf *out)
{
    buf_u8(out, '.');
    base64_encode(signature, true, out);
}
