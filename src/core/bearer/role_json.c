/* Converts a binary AppRole to JSON (role_json.h). */
#include "core/bearer/role_json.h"
#include "base/text.h"

static json_t *text_of(struct span s)
{
    return json_stringn_nocheck(s.len ? (const char *)s.data : "", s.len);
}

static json_int_t seconds_of(int64_t ms)
{
    return ms / 1000 + (ms % 1000 > 0);
}

json_t *bearer_role_to_json(const struct bearer_role *r)
{
    json_t *ids = json_object();
    for (const struct bearer_secret_id *id = r->ids; id < r->ids + r->n; id++) {
        char hash[2 * BEARER_HASH + 1] = "";
        hex_encode(span_of(id->hash, BEARER_HASH), hash);
        json_object_set_new(ids, hash,
                            json_pack("{sosIsIsI}", "secret_id_accessor", text_of(id->accessor),
                                      "created_ms", (json_int_t)id->created_ms, "expires_ms",
                                      (json_int_t)id->expires_ms, "secret_id_num_uses",
                                      (json_int_t)id->uses));
    }
    return json_pack("{sososbsIsIsIsI}", "role_id", text_of(r->role_id), "secret_ids", ids,
                     "as_user", 1, "token_ttl", seconds_of(r->token_ttl_ms), "token_max_ttl",
                     seconds_of(r->token_max_ttl_ms), "secret_id_ttl",
                     seconds_of(r->secret_id_ttl_ms), "secret_id_num_uses",
                     (json_int_t)r->secret_id_uses);
}
