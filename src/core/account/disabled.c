/* Reads and writes the record that says whether a user is disabled. */
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/auth/auth.h"
#include "core/keys/keys.h"
#include "core/kv/kv.h"

struct disabled_user disabled_user_load(const struct kv *kv, struct span user)
{
    struct disabled_user d = { 0 };
    struct span prefix = keys_prefix(KEYS_DISABLED);
    uint8_t key[2 * AUTH_NAME_MAX];
    if (!user.len || user.len > AUTH_NAME_MAX || span_equal(user, AUTH_ROOT))
        return d;
    memcpy(key, prefix.data, prefix.len);
    memcpy(key + prefix.len, user.data, user.len);
    d.record = kv_get(kv, span_of(key, prefix.len + user.len), 0);
    if (!d.record)
        return d;
    struct span rest = kv_value(d.record);
    d.disabled = !span_is(span_cut(&rest, ' '), "enabled");
    if (!number_read(rest, &d.disabled_ms))
        d.disabled_ms = 0;
    return d;
}

void disabled_user_write(struct disabled_user d, struct buf *out)
{
    buf_format(out, "%s %lld", d.disabled ? "disabled" : "enabled", (long long)d.disabled_ms);
}
