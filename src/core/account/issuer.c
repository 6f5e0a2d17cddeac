/* Reads, checks and writes the records of issuers. */
#include "core/account/issuer.h"
#include <stddef.h>
#include "base/check.h"
#include "base/format.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "wire/json/json.h"

static const struct field {
    const char *name;
    size_t offset, bytes_max;
    bool is_word; /* It goes into a URL, a header or a token's claim. */
} fields[] = {
    { "url", offsetof(struct issuer, url), ISSUER_URL_BYTES_MAX, true },
    { "audience", offsetof(struct issuer, audience), ISSUER_URL_BYTES_MAX, true },
    { "ca", offsetof(struct issuer, ca), ISSUER_TEXT_BYTES_MAX, false },
    { "keys_url", offsetof(struct issuer, keys_url), ISSUER_URL_BYTES_MAX, true },
    { "token", offsetof(struct issuer, token), ISSUER_TEXT_BYTES_MAX, true },
    { "keys", offsetof(struct issuer, keys), ISSUER_TEXT_BYTES_MAX, false },
};
enum { FIELDS = sizeof(fields) / sizeof(*fields) };

bool issuer_name_is_valid(struct span name)
{
    return name.len <= ISSUER_NAME_BYTES_MAX && account_name_good(name);
}

struct span issuer_store_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_ISSUER), name);
}

static bool is_word(struct span text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~')
            return false;
    return true;
}

static const char *read_field(const char *name, const json_t *value, struct arena *arena,
                              struct issuer *out)
{
    const struct field *f = fields;
    while (f < fields + FIELDS && strcmp(f->name, name) != 0)
        f++;
    if (f == fields + FIELDS)
        return arena_format(
            arena, "unknown field %.100s; the fields are url, audience, ca, keys_url, token, keys",
            name);
    struct span text = jsonr_string_to_span(value);
    if (!text.len || text.len > f->bytes_max || (f->is_word && !is_word(text)))
        return arena_format(arena, "%s must be a string of 1 to %zu bytes%s", name, f->bytes_max,
                            f->is_word ? " of printable ASCII, without spaces" : "");
    text = arena_copy(arena, text);
    memcpy((char *)out + f->offset, &text, sizeof(text));
    return NULL;
}

static bool has_user(struct span url)
{
    span_cut(&url, '/');
    span_cut(&url, '/');
    return span_contains(span_cut(&url, '/'), SPAN("@"));
}

static const char *check(const struct issuer *i)
{
    if (!issuer_name_is_valid(i->name))
        return "an issuer's name has 1 to 32 letters, digits and hyphens";
    if (!i->url.len)
        return "url is missing; it is the claim iss of the issuer's tokens";
    if (has_user(i->url) || has_user(i->keys_url))
        return "a URL must not contain a user or a password, because every user can see it";
    if (span_contains(i->audience, SPAN(",")))
        return "an issuer has one audience, without a comma";
    if (i->keys.len && (i->ca.len || i->keys_url.len || i->token.len))
        return "fixed keys are not fetched, so give no CA, token or URL for them";
    return NULL;
}

const char *issuer_parse(struct span name, struct span json, struct arena *arena,
                         struct issuer *out)
{
    char syntax[JSONR_WHY_MAX];
    const char *why = NULL, *field;
    json_t *object = NULL, *value;
    *out = (struct issuer){ .name = arena_copy(arena, name),
                            .audience = SPAN(ISSUER_AUDIENCE_DEFAULT) };
    if (jsonr_read(json, &object, syntax) != ERR_OK || !json_is_object(object))
        why = "the body must be a JSON object";
    json_object_foreach(object, field, value)
    {
        why = why ? why : read_field(field, value, arena, out);
    }
    json_decref(object);
    return why ? why : check(out);
}

bool issuer_parse_record(const struct kv_version *record, struct arena *arena, struct issuer *out)
{
    return record && !issuer_parse(span_from(kv_key(record), keys_prefix(KEYS_ISSUER).len),
                                   kv_value(record), arena, out);
}

void issuer_write(const struct issuer *i, struct buf *out)
{
    struct jsonw w;
    struct span text;
    jsonw_open(&w, out);
    jsonw_object(&w);
    for (const struct field *f = fields; f < fields + FIELDS; f++) {
        memcpy(&text, (const char *)i + f->offset, sizeof(text));
        jsonw_put_text_if_set(&w, f->name, text);
    }
    jsonw_object_end(&w);
}

struct kv_range_result issuer_list(const struct kv *kv, struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(KEYS_ISSUER),
                            .range_end = keys_prefix_end(KEYS_ISSUER) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

struct span issuer_project_audience(const struct issuer *i, struct span project,
                                    struct arena *arena)
{
    return ARENA_JOIN(arena, i->audience, SPAN("/"), project);
}
