/* Keeps tokens and certificates revoked even if the replication record that revoked them is
 * discarded.
 *
 * Each revoked token or certificate has a key in a denylist, which every region may write. The
 * key's value is "EXPIRY", the time at which the key is no longer needed. For a scheduled
 * revocation it is "EXPIRY START", where START is when the revocation takes effect.
 *
 * Anti-entropy normally undoes the writes of a discarded record. It leaves a denylist key in place,
 * however, and this region writes the key again when anti-entropy ends. */
#include "base/number.h"
#include "base/text.h"
#include "core/region/state_int.h"

bool region_is_denylist_key(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_REVOKED)) ||
           span_starts(key, keys_prefix(KEYS_MESH_REVOKED)) ||
           span_starts(key, keys_prefix(KEYS_PKI_REVOKED));
}

bool denylist_is_stricter(struct span losing_value, struct span current, int64_t now_ms)
{
    int64_t until_ms;
    if (!number_read(span_cut(&losing_value, ' '), &until_ms) || until_ms <= now_ms)
        return false;
    bool immediate = !losing_value.len;
    return !current.len || (immediate && memchr(current.data, ' ', current.len));
}

bool denylist_local_revocation_is_stricter(const struct region_state *s,
                                           const struct region_entry *local,
                                           const struct region_entry *remote)
{
    /* Pass 0 as the current time, so that the revocation of a token or certificate is kept even if
     * it seems to have expired. Only the home region may delete expired revocations, after checking
     * its clock. */
    return s->features.denylists && local->fate == FATE_REVIEW && local->space == REGION_KEY &&
           region_is_denylist_key(local->key) &&
           denylist_is_stricter(local->value, remote->value, 0);
}

struct discarded {
    struct region_state *state;
    VEC(struct region_entry) entries;
};

static bool collect_discarded(void *context, struct span key, const struct kv_version *v)
{
    struct discarded *d = context;
    if (!region_is_denylist_key(key))
        return false;
    struct region_entry e = region_entry_from_kv_version(d->state, v);
    if (e.fate == FATE_REVIEW)
        VEC_PUSH(&d->entries, d->state->alloc, e);
    return true;
}

static void rereplicate_list(struct region_state *s, enum keys_prefix_id list)
{
    struct discarded d = { .state = s };
    kv_scan(s->kv, keys_prefix(list), 0, collect_discarded, &d);
    for (size_t i = 0; i < d.entries.n; i++) {
        struct region_entry *e = &d.entries.items[i];
        region_entry_set_stamp(s, AUTH_GROUP, region_next_hlc(s), e);
        struct region_op op = region_build_replication_op_for_entry(e);
        region_store_replicated_entry(s, AUTH_GROUP, e);
        region_write_replication_record(
            s, AUTH_GROUP, e->hlc, &op, 1,
            &(struct region_write_info){ .time_ms = e->time_ms, .author = e->author });
    }
    VEC_CLOSE(&d.entries, s->alloc);
}

void denylist_resend(struct region_state *s)
{
    if (!s->features.denylists)
        return;
    rereplicate_list(s, KEYS_MESH_REVOKED);
    rereplicate_list(s, KEYS_PKI_REVOKED);
    rereplicate_list(s, KEYS_REVOKED);
}
