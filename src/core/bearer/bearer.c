#include "core/bearer/bearer.h"
#include <arpa/inet.h>
#include "base/check.h"
#include "base/number.h"
#include "base/text.h"

enum {
    TOKEN_FORMAT = 1,
    TOKEN_EXTENDED = 2,
    TOKEN_WITH_ORIGIN = 3,
    TOKEN_WITH_BOUNDS = 4,
    TOKEN_WITH_ROLES = 5, /* user_roles, followed by the token in one of the other formats */
    ROLE_FORMAT = 1,
    RENEWABLE = 1
};

static enum err take_format(struct span *in, uint8_t known)
{
    uint8_t format;
    if (!span_u8(in, &format) || !format)
        return ERR_CORRUPT;
    return format > known ? ERR_FORMAT : ERR_OK;
}

/* ---- tokens ---- */

int64_t bearer_sooner(int64_t a_ms, int64_t b_ms)
{
    return a_ms && (!b_ms || a_ms < b_ms) ? a_ms : b_ms;
}

void bearer_origin_write(const struct bearer_origin *o, struct buf *out)
{
    buf_u8(out, (uint8_t)o->kind);
    buf_sized(out, o->id);
    buf_sized(out, o->password);
    buf_whole(out, o->ends_ms);
}

bool bearer_origin_read(struct span *in, struct bearer_origin *out)
{
    uint8_t kind;
    if (!span_u8(in, &kind) || kind == BEARER_ORIGIN_UNKNOWN || kind >= BEARER_ORIGIN_KINDS)
        return false;
    out->kind = (enum bearer_origin_kind)kind;
    return span_sized(in, SIZE_MAX, &out->id) && span_sized(in, BEARER_HASH, &out->password) &&
           span_whole(in, &out->ends_ms);
}

static void write_extension(const struct bearer_token *t, struct buf *out)
{
    const struct span texts[] = { t->policies, t->networks, t->meta,  t->parent,
                                  t->role,     t->mount,    t->alias, t->alias_meta };
    buf_u8(out, (uint8_t)(t->chosen | t->within_user << 1 | t->batch << 2 | t->wrapping << 3));
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        buf_sized(out, texts[i]);
    buf_whole(out, t->period_ms);
    buf_whole(out, t->explicit_max_ms);
    buf_whole(out, t->uses);
}

static bool read_extension(struct span *in, struct bearer_token *t)
{
    struct span *texts[] = { &t->policies, &t->networks, &t->meta,  &t->parent,
                             &t->role,     &t->mount,    &t->alias, &t->alias_meta };
    uint8_t flags;
    if (!span_u8(in, &flags) || flags >> 4)
        return false;
    t->chosen = flags & 1;
    t->within_user = flags & 2;
    t->batch = flags & 4;
    t->wrapping = flags & 8;
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        if (!span_sized(in, SIZE_MAX, texts[i]))
            return false;
    return span_whole(in, &t->period_ms) && span_whole(in, &t->explicit_max_ms) &&
           span_whole(in, &t->uses);
}

void bearer_token_write(const struct bearer_token *t, struct buf *out)
{
    bool has_origin = t->origin.kind != BEARER_ORIGIN_UNKNOWN;
    uint8_t format = t->extended ? TOKEN_EXTENDED : TOKEN_FORMAT;
    bool has_bounds = t->unknown_names.len || t->creators.len;
    CHECK(t->extended || !(has_origin || has_bounds));
    if (has_origin)
        format = TOKEN_WITH_ORIGIN;
    if (t->user_roles.len) {
        buf_u8(out, TOKEN_WITH_ROLES);
        buf_sized(out, t->user_roles);
    }
    buf_u8(out, has_bounds ? TOKEN_WITH_BOUNDS : format);
    buf_u8(out, t->renewable ? RENEWABLE : 0);
    buf_sized(out, t->user);
    buf_sized(out, t->accessor);
    buf_sized(out, t->display);
    buf_sized(out, t->path);
    buf_whole(out, t->created_ms);
    buf_whole(out, t->expires_ms);
    buf_whole(out, t->ttl_ms);
    buf_whole(out, t->max_ms);
    if (t->extended)
        write_extension(t, out);
    if (has_bounds) {
        buf_sized(out, t->unknown_names);
        buf_sized(out, t->creators);
    }
    if (has_origin)
        bearer_origin_write(&t->origin, out);
}

/* Reads what follows the extension. After the bounds, the origin is optional. */
static bool read_tail(struct span *in, uint8_t format, struct bearer_token *t)
{
    if (format != TOKEN_WITH_BOUNDS)
        return format != TOKEN_WITH_ORIGIN || bearer_origin_read(in, &t->origin);
    return span_sized(in, SIZE_MAX, &t->unknown_names) && span_sized(in, SIZE_MAX, &t->creators) &&
           (t->unknown_names.len || t->creators.len) &&
           (!in->len || bearer_origin_read(in, &t->origin));
}

static enum err read_token(struct span in, struct bearer_token *out)
{
    uint8_t flags;
    uint8_t format = in.len ? in.data[0] : 0;
    *out = (struct bearer_token){ .extended = format >= TOKEN_EXTENDED };
    enum err e = take_format(&in, TOKEN_WITH_BOUNDS);
    if (e != ERR_OK)
        return e;
    bool good = span_u8(&in, &flags) && flags <= RENEWABLE && span_sized(&in, 1024, &out->user) &&
                span_sized(&in, BEARER_ID_MAX, &out->accessor) &&
                span_sized(&in, 2048, &out->display) && span_sized(&in, 2048, &out->path) &&
                span_whole(&in, &out->created_ms) && span_whole(&in, &out->expires_ms) &&
                span_whole(&in, &out->ttl_ms) && span_whole(&in, &out->max_ms) &&
                (!out->extended || read_extension(&in, out)) && read_tail(&in, format, out) &&
                !in.len;
    out->renewable = good && flags & RENEWABLE;
    return good ? ERR_OK : ERR_CORRUPT;
}

enum err bearer_token_read(struct span in, struct bearer_token *out)
{
    struct span roles = SPAN_NONE;
    if (in.len && in.data[0] == TOKEN_WITH_ROLES) {
        in = span_from(in, 1);
        if (!span_sized(&in, SIZE_MAX, &roles) || !roles.len)
            in = SPAN_NONE; /* corrupt */
    }
    enum err e = read_token(in, out);
    out->user_roles = roles;
    return e;
}

static struct span joined(struct span a, struct span b, struct arena *arena)
{
    uint8_t *p = arena_alloc(arena, a.len + b.len);
    memcpy(p, a.data, a.len);
    memcpy(p + a.len, b.data, b.len);
    return span_of(p, a.len + b.len);
}

static bool has_parent(const struct bearer_token *t)
{
    return !t->extended && span_starts(t->path, SPAN(BEARER_MADE "/")) &&
           t->path.len == sizeof(BEARER_MADE) + 2 * BEARER_HASH;
}

struct span bearer_parent(const struct bearer_token *t, struct arena *arena)
{
    return has_parent(t)
               ? joined(SPAN(BEARER_TOKENS), span_from(t->path, sizeof(BEARER_MADE)), arena)
               : t->parent;
}

struct span bearer_path(const struct bearer_token *t)
{
    return has_parent(t) ? SPAN(BEARER_MADE) : t->path;
}

struct span bearer_path_below(struct span parent, struct arena *arena)
{
    CHECK(span_starts(parent, SPAN(BEARER_TOKENS)));
    return joined(SPAN(BEARER_MADE "/"), span_from(parent, sizeof(BEARER_TOKENS) - 1), arena);
}

int64_t bearer_renewed(const struct bearer_token *t, int64_t ttl_ms, int64_t now_ms)
{
    int64_t most = (int64_t)BEARER_TTL_DEFAULT_S * 1000;
    if (most < t->ttl_ms)
        most = t->ttl_ms;
    int64_t until = now_ms + (ttl_ms <= 0 ? t->ttl_ms : ttl_ms < most ? ttl_ms : most);
    return t->max_ms && until > t->max_ms ? t->max_ms : until;
}

bool bearer_text(struct span text, struct span *hashed, uint64_t *index)
{
    size_t dot = text.len;
    int64_t number;
    if (!span_starts(text, SPAN(BEARER_PREFIX)) || text.len > BEARER_TEXT_MAX)
        return false;
    while (dot > sizeof(BEARER_PREFIX) && text.data[dot - 1] != '.')
        dot--;
    *index = 0;
    if (dot <= sizeof(BEARER_PREFIX) || !number_read(span_from(text, dot), &number))
        return false;
    *index = (uint64_t)number;
    *hashed = span_of(text.data, dot - 1);
    return true;
}

struct span bearer_cubbyhole(struct span token_key, struct arena *arena)
{
    struct span hash = span_from(token_key, sizeof(BEARER_TOKENS) - 1);
    return joined(joined(SPAN(BEARER_CUBBYHOLES), hash, arena), SPAN("/"), arena);
}

/* ---- networks ---- */

struct block {
    uint8_t bytes[16];
    int64_t bits, width;
};

static bool read_block(struct span text, struct block *out)
{
    char address[INET6_ADDRSTRLEN] = "";
    struct span bits = text, host = span_cut(&bits, '/');
    if (!host.len || host.len >= sizeof(address))
        return false;
    memcpy(address, host.data, host.len);
    out->bits = out->width = strchr(address, ':') ? 128 : 32;
    return inet_pton(out->width == 32 ? AF_INET : AF_INET6, address, out->bytes) == 1 &&
           (host.len == text.len || (number_read(bits, &out->bits) && out->bits <= out->width));
}

bool bearer_networks_have(struct span networks, struct span inner)
{
    struct block in, out;
    if (!read_block(inner, &in))
        return false;
    while (networks.len) {
        if (!read_block(span_cut(&networks, ','), &out) || out.width != in.width ||
            out.bits > in.bits)
            continue;
        size_t whole = (size_t)out.bits / 8, rest = (size_t)out.bits % 8;
        if (memcmp(in.bytes, out.bytes, whole) == 0 &&
            (!rest || (in.bytes[whole] ^ out.bytes[whole]) >> (8 - rest) == 0))
            return true;
    }
    return false;
}

/* ---- AppRoles ---- */

void bearer_role_write(const struct bearer_role *r, struct buf *out)
{
    CHECK(r->n <= BEARER_SECRET_IDS_MAX && r->role_id.len <= BEARER_ROLE_ID_MAX);
    buf_u8(out, ROLE_FORMAT);
    buf_sized(out, r->role_id);
    buf_whole(out, r->created_ms);
    buf_whole(out, r->token_ttl_ms);
    buf_whole(out, r->token_max_ttl_ms);
    buf_whole(out, r->secret_id_ttl_ms);
    buf_whole(out, r->secret_id_uses);
    buf_whole(out, (int64_t)r->n);
    for (size_t i = 0; i < r->n; i++) {
        buf_put(out, r->ids[i].hash, BEARER_HASH);
        buf_sized(out, r->ids[i].accessor);
        buf_whole(out, r->ids[i].created_ms);
        buf_whole(out, r->ids[i].expires_ms);
        buf_whole(out, r->ids[i].uses);
    }
}

static bool read_id(struct span *in, struct bearer_secret_id *out)
{
    struct span hash;
    if (!span_take(in, BEARER_HASH, &hash) || !span_sized(in, BEARER_ID_MAX, &out->accessor) ||
        !span_whole(in, &out->created_ms) || !span_whole(in, &out->expires_ms) ||
        !span_whole(in, &out->uses))
        return false;
    memcpy(out->hash, hash.data, BEARER_HASH);
    return true;
}

enum err bearer_role_read(struct span in, struct bearer_role *out)
{
    int64_t n;
    *out = (struct bearer_role){ 0 };
    enum err e = take_format(&in, ROLE_FORMAT);
    if (e != ERR_OK)
        return e;
    if (!span_sized(&in, BEARER_ROLE_ID_MAX, &out->role_id) || !span_whole(&in, &out->created_ms) ||
        !span_whole(&in, &out->token_ttl_ms) || !span_whole(&in, &out->token_max_ttl_ms) ||
        !span_whole(&in, &out->secret_id_ttl_ms) || !span_whole(&in, &out->secret_id_uses) ||
        !span_whole(&in, &n) || n > BEARER_SECRET_IDS_MAX)
        return ERR_CORRUPT;
    for (; out->n < (size_t)n; out->n++)
        if (!read_id(&in, &out->ids[out->n]))
            return ERR_CORRUPT;
    return in.len ? ERR_CORRUPT : ERR_OK;
}

bool bearer_role_prune(struct bearer_role *r, int64_t now_ms)
{
    size_t kept = 0, before = r->n;
    for (size_t i = 0; i < r->n; i++)
        if (!r->ids[i].expires_ms || r->ids[i].expires_ms > now_ms)
            r->ids[kept++] = r->ids[i];
    r->n = kept;
    return kept != before;
}

struct bearer_secret_id *bearer_find(struct bearer_role *r, const uint8_t hash[BEARER_HASH])
{
    for (size_t i = 0; i < r->n; i++)
        if (memcmp(r->ids[i].hash, hash, BEARER_HASH) == 0)
            return &r->ids[i];
    return NULL;
}

/* ---- keys ---- */

static const char digits[] = "0123456789abcdef";

static struct span hash_key(struct span root, const uint8_t hash[BEARER_HASH], struct arena *arena)
{
    const size_t head = root.len;
    uint8_t *p = arena_alloc(arena, head + 2 * BEARER_HASH);
    memcpy(p, root.data, head);
    hex_encode(span_of(hash, BEARER_HASH), p + head);
    return span_of(p, head + 2 * BEARER_HASH);
}

struct span bearer_token_key(const uint8_t hash[BEARER_HASH], struct arena *arena)
{
    return hash_key(SPAN(BEARER_TOKENS), hash, arena);
}

struct span bearer_revoked_key(const uint8_t hash[BEARER_HASH], struct arena *arena)
{
    return hash_key(SPAN(BEARER_REVOKED), hash, arena);
}

bool bearer_revoked_hash(struct span key, uint8_t hash[BEARER_HASH])
{
    struct span hex = span_from(key, sizeof(BEARER_REVOKED) - 1);
    if (!span_starts(key, SPAN(BEARER_REVOKED)) || hex.len != 2 * BEARER_HASH)
        return false;
    memset(hash, 0, BEARER_HASH);
    for (size_t i = 0; i < hex.len; i++) {
        const char *at = hex.data[i] ? strchr(digits, hex.data[i]) : NULL;
        if (!at)
            return false;
        hash[i / 2] = (uint8_t)(hash[i / 2] << 4 | (at - digits));
    }
    return true;
}

bool bearer_name_good(struct span name)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        bool letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
        if (!letter && c != '.' && c != '-' && c != '_')
            return false;
    }
    return name.len && name.len <= BEARER_NAME_MAX;
}
