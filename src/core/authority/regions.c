/* Regional issuers: their records, which of them are trusted, and when they may start signing. */
#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/authority/authority_int.h"

/* Returns a nonzero hash that is small enough for the record encoding. */
static int64_t hash_of(struct span bytes)
{
    return (int64_t)(hash_bytes(bytes, 0) >> 13 | 1);
}

/* ---- the record ---- */

static size_t count(struct codec *c, size_t *n, size_t max)
{
    int64_t v = (int64_t)*n;
    number(c, &v);
    c->bad |= (uint64_t)v > max;
    return *n = c->bad ? 0 : (size_t)v;
}

static void layout(struct codec *c, struct ca_region_record *r)
{
    format(c);
    number(c, &r->version);
    number(c, &r->lists_mark);
    number(c, &r->serials_mark);
    number(c, &r->epoch);
    number(c, &r->epoch_until_s);
    number(c, &r->done_epoch);
    for (size_t i = 0, n = count(c, &r->n_issuers, AUTHORITY_ISSUERS_MAX); i < n; i++) {
        number(c, &r->issuers[i].parent);
        text(c, &r->issuers[i].certificate);
        text(c, &r->issuers[i].key);
        text(c, &r->issuers[i].revocations);
        number(c, &r->issuers[i].from_s);
    }
    for (size_t i = 0, n = count(c, &r->n_known, AUTHORITY_KNOWN_MAX); i < n; i++)
        number(c, &r->known[i]);
    for (size_t i = 0, n = count(c, &r->n_revoked, AUTHORITY_REGION_REVOKED_MAX); i < n; i++)
        text(c, &r->revoked[i]);
}

bool ca_decode_region_record(struct span value, struct ca_region_record *out)
{
    struct codec c = { .in = value };
    struct ca_region_record r = { .name = out->name, .stored = true };
    layout(&c, &r);
    if (c.bad || c.in.len)
        return false;
    *out = r;
    return true;
}

void ca_encode_region_record(const struct ca_region_record *r, struct buf *out)
{
    struct ca_region_record copy = *r;
    layout(&(struct codec){ .out = out }, &copy);
}

/* ---- issuers ---- */

const struct ca_regional_issuer *ca_find_regional_issuer(const struct ca_region_record *r,
                                                         struct span shared)
{
    for (size_t i = 0; shared.len && i < r->n_issuers; i++)
        if (r->issuers[i].parent == hash_of(shared))
            return &r->issuers[i];
    return NULL;
}

void ca_add_regional_issuer(struct ca_region_record *r, struct span shared,
                            const struct ca_signer *own)
{
    CHECK(r->n_issuers < AUTHORITY_ISSUERS_MAX && !ca_find_regional_issuer(r, shared));
    r->issuers[r->n_issuers++] =
        (struct ca_regional_issuer){ hash_of(shared), own->issuer, own->issuer_key,
                                     own->revocations, 0 };
}

static bool others_know(const struct ca_region_records *all,
                        const struct ca_regional_issuer *issuer)
{
    int64_t mark = hash_of(issuer->certificate);
    for (const struct ca_region_record *r = all->items + 1; r < all->items + all->n; r++) {
        bool knows = false;
        for (size_t i = 0; i < r->n_known; i++)
            knows |= r->known[i] == mark;
        if (!knows)
            return false;
    }
    return true;
}

const struct ca_regional_issuer *ca_active_regional_issuer(const struct ca_state *a,
                                                           const struct ca_region_records *regions,
                                                           int64_t now_s)
{
    const struct ca_regional_issuer *own =
        regions->n ? ca_find_regional_issuer(regions->items, ca_active_signer(a)->issuer) : NULL;
    return own && own->from_s && now_s >= own->from_s && others_know(regions, own) ? own : NULL;
}

void ca_add_regional_issuers_to_trust_bundle(const struct ca_state *a,
                                             const struct ca_region_records *regions,
                                             struct arena *arena, struct ca_trust_bundle *trust)
{
    struct span issuers = SPAN_NONE, retired = SPAN_NONE;
    for (const struct ca_region_record *r = regions->items; r < regions->items + regions->n; r++) {
        const struct ca_regional_issuer *one = ca_find_regional_issuer(r, a->retired);
        if (one)
            retired = ca_concat_pem(retired, one->certificate, arena);
        for (size_t s = 0; s < ca_signer_count(a); s++) {
            one = ca_find_regional_issuer(r, a->signers[s].issuer);
            if (!one)
                continue;
            issuers = ca_concat_pem(issuers, one->certificate, arena);
            trust->revocations = ca_concat_pem(trust->revocations, one->revocations, arena);
        }
    }
    /* Regional issuers come first, because they sign most certificates. */
    trust->issuers = ca_concat_pem(issuers, trust->issuers, arena);
    trust->renewers = ca_concat_pem(ca_concat_pem(issuers, trust->renewers, arena), retired, arena);
    trust->version += regions->n ? regions->items->version : 0;
}

/* ---- revoked serials ---- */

static bool has_revoked(const struct ca_region_record *r, struct span serial)
{
    return span_list_contains(r->revoked, r->n_revoked, serial);
}

bool ca_is_serial_revoked_in_any_region(const struct ca_state *a,
                                        const struct ca_region_records *regions, struct span serial)
{
    for (size_t i = 0; i < regions->n; i++)
        if (has_revoked(&regions->items[i], serial))
            return true;
    return ca_is_serial_revoked(a, serial);
}

bool ca_revoke_serial_in_region(struct ca_region_record *r, struct span serial)
{
    if (has_revoked(r, serial))
        return true;
    if (r->n_revoked == AUTHORITY_REGION_REVOKED_MAX)
        return false;
    r->revoked[r->n_revoked++] = serial;
    return true;
}

struct ca_serial_list ca_list_revoked_serials(const struct ca_state *a,
                                              const struct ca_region_records *regions,
                                              struct arena *arena)
{
    struct ca_serial_list out = {
        .items = ARENA_ARRAY(arena, struct span,
                             a->n_revoked + regions->n * AUTHORITY_REGION_REVOKED_MAX + 1)
    };
    for (; out.n < a->n_revoked; out.n++)
        out.items[out.n] = a->revoked[out.n];
    for (struct ca_region_records before = { regions->items, 0 }; before.n < regions->n;
         before.n++) {
        const struct ca_region_record *r = &regions->items[before.n];
        for (size_t i = 0; i < r->n_revoked; i++)
            if (!ca_is_serial_revoked_in_any_region(a, &before, r->revoked[i]))
                out.items[out.n++] = r->revoked[i];
    }
    for (size_t i = 0; i < out.n; i++)
        out.mark = (out.mark + hash_of(out.items[i])) % (INT64_MAX / 4096);
    return out;
}

/* ---- periodic updates by a region's leader ---- */

void ca_prune_obsolete_issuers_and_serials(const struct ca_state *ca, struct ca_region_record *own)
{
    const struct span shared[AUTHORITY_ISSUERS_MAX] = {
        ca->signers[0].issuer, ca->step == AUTHORITY_STEADY ? SPAN_NONE : ca->signers[1].issuer,
        ca->retired
    };
    const struct ca_region_record before = *own;
    own->n_issuers = own->n_revoked = 0;
    for (size_t i = 0; i < AUTHORITY_ISSUERS_MAX; i++) {
        const struct ca_regional_issuer *one = ca_find_regional_issuer(&before, shared[i]);
        if (one && !ca_find_regional_issuer(own, shared[i]))
            own->issuers[own->n_issuers++] = *one;
    }
    for (size_t i = 0; i < before.n_revoked; i++)
        if (!ca_is_serial_revoked(ca, before.revoked[i]))
            own->revoked[own->n_revoked++] = before.revoked[i];
}

static void note_issuers(const struct ca_state *a, struct ca_region_records *all, int64_t now_s)
{
    struct ca_region_record *own = all->items;
    int64_t mark = 0;
    own->n_known = 0;
    for (const struct ca_region_record *r = all->items; r < all->items + all->n; r++)
        for (size_t s = 0; s < ca_signer_count(a); s++) {
            const struct ca_regional_issuer *one = ca_find_regional_issuer(r, a->signers[s].issuer);
            if (!one || own->n_known == AUTHORITY_KNOWN_MAX)
                continue;
            own->known[own->n_known++] = hash_of(one->certificate);
            mark ^= hash_of(one->revocations);
        }
    /* Raise the version if the revocation lists have changed. The new version is at least the
     * current Unix time. That keeps it above all earlier versions, even if the region has lost the
     * record that stored the last one. */
    if (mark != own->lists_mark)
        own->version = own->version < now_s ? now_s : own->version + 1;
    own->lists_mark = mark;
}

bool ca_update_local_region_rotation_state(const struct ca_state *ca,
                                           struct ca_region_records *regions, int64_t now_s)
{
    struct ca_region_record *own = regions->items;
    CHECK(regions->n > 0);
    note_issuers(ca, regions, now_s);
    if (own->epoch != ca->epoch)
        own->epoch_until_s = now_s + ca->ttl_s;
    own->epoch = ca->epoch;
    int64_t until_s = own->epoch_until_s;
    for (struct ca_regional_issuer *i = own->issuers; i < own->issuers + own->n_issuers; i++) {
        if (!i->from_s && others_know(regions, i))
            i->from_s = now_s + ca->ttl_s;
        until_s = i->from_s > until_s ? i->from_s : until_s;
    }
    return own->done_epoch != ca->epoch && now_s >= until_s;
}

bool ca_rotation_is_waiting_for_region(const struct ca_state *a, const struct ca_region_record *r)
{
    return r->stored && a->step != AUTHORITY_STEADY && r->done_epoch < a->epoch;
}
