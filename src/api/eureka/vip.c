/* VIP addresses: the names under which Eureka clients can look up an instance, in addition to its
 * application's name. */
#include "api/eureka/eureka_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"

bool eureka_next_vip(struct span *list, struct span *vip)
{
    if (!list->len)
        return false;
    const uint8_t *comma = memchr(list->data, ',', list->len);
    size_t len = comma ? (size_t)(comma - list->data) : list->len;
    *vip = http_trim(span_of(list->data, len));
    *list = span_from(*list, comma ? len + 1 : len);
    return true;
}

bool eureka_vip_list_contains(struct span list, struct span vip)
{
    for (struct span one; eureka_next_vip(&list, &one);)
        if (span_equal(one, vip))
            return true;
    return false;
}

static bool json_may_escape(struct span vip)
{
    for (size_t k = 0; k < vip.len; k++)
        if (vip.data[k] <= ' ' || vip.data[k] >= 0x7f || strchr("\\\"/<>&", vip.data[k]))
            return true;
    return false;
}

bool eureka_instance_might_have_vip(const struct catalog_instance *i, struct span vip)
{
    struct span record = kv_value(i->record);
    return !vip.len || json_may_escape(vip) ||
           memmem(record.data, record.len, vip.data, vip.len) != NULL;
}

/* ---- VIP lookups for ownership checks; they ignore case, as Java clients do ---- */

bool eureka_instance_certainly_lacks_vip(const struct catalog_instance *i, struct span vip)
{
    return !i->record ||
           (i->has_only_service_name ? !eureka_equal_ignoring_case(vip, i->service->key)
                                     : vip.len > kv_value(i->record).len);
}

/* Searches an unparsed record for a VIP address. False means that the record does not have it; true
 * means that it may. Both arguments must be in lower case. */
static bool record_might_have_vip(struct span record, struct span vip)
{
    return (json_may_escape(vip) && memchr(record.data, '\\', record.len)) ||
           memmem(record.data, record.len, vip.data, vip.len);
}

bool eureka_instance_has_vip(const struct catalog_instance *i, struct span vip, struct arena *arena)
{
    struct eureka_info info;
    struct span record = ascii_lower_copy(kv_value(i->record), arena);
    vip = ascii_lower_copy(vip, arena);
    if (!record_might_have_vip(record, vip))
        return false;
    eureka_info_from_instance(i, arena, &info);
    return eureka_vip_list_contains(ascii_lower_copy(info.texts[EUREKA_VIP_NAME], arena), vip) ||
           eureka_vip_list_contains(ascii_lower_copy(info.texts[EUREKA_SVIP_NAME], arena), vip);
}

void eureka_vip_set_add(struct eureka_vip_set *set, struct span vip, struct arena *arena)
{
    _Static_assert(EUREKA_VIP_SET_MAX <= 64, "a mask has one bit for each address");
    CHECK(set->n < EUREKA_VIP_SET_MAX);
    size_t k = set->n++;
    set->names[k] = vip;
    set->lower_case[k] = ascii_lower_copy(vip, arena);
    set->by_hash[(uint8_t)hash_bytes(set->lower_case[k], 0)] |= UINT64_C(1) << k;
}

/* Returns the mask of the VIP addresses that instance `i` has, as eureka_instance_has_vip decides
 * it. Only the addresses in the mask `wanted` are tested. */
static uint64_t vips_of_instance(const struct catalog_instance *i, const struct eureka_vip_set *set,
                                 uint64_t wanted, struct arena *arena)
{
    /* For more VIP addresses than this, parsing the record once is faster than searching its text
     * for each address. */
    enum { SEARCHES_MAX = 8 };
    struct span record = ascii_lower_copy(kv_value(i->record), arena);
    bool parse = __builtin_popcountll(wanted) > SEARCHES_MAX;
    for (uint64_t m = wanted; m && !parse; m &= m - 1)
        parse = record_might_have_vip(record, set->lower_case[__builtin_ctzll(m)]);
    if (!parse)
        return 0;
    struct eureka_info info;
    uint64_t found = 0;
    eureka_info_from_instance(i, arena, &info);
    struct span list =
        ARENA_JOIN(arena, info.texts[EUREKA_VIP_NAME], SPAN(","), info.texts[EUREKA_SVIP_NAME]);
    for (struct span rest = ascii_lower_copy(list, arena), vip; eureka_next_vip(&rest, &vip);) {
        for (uint64_t m = set->by_hash[(uint8_t)hash_bytes(vip, 0)] & wanted & ~found; m;
             m &= m - 1) {
            int k = __builtin_ctzll(m);
            if (span_equal(vip, set->lower_case[k]) && record_might_have_vip(record, vip))
                found |= UINT64_C(1) << k;
        }
    }
    return found;
}

uint64_t eureka_find_vips_of_service(const struct catalog_service *s,
                                     const struct eureka_vip_set *set, struct alloc *alloc,
                                     int64_t oldest[EUREKA_VIP_SET_MAX])
{
    struct arena scratch;
    uint64_t found = 0;
    arena_open(&scratch, alloc);
    for (uint32_t at = 0; s && set->n && at < s->instances.n; at++) {
        const struct catalog_instance *i = s->instances.items[at];
        uint64_t wanted = 0;
        for (size_t k = 0; k < set->n; k++)
            if (!eureka_instance_certainly_lacks_vip(i, set->names[k]) &&
                (!(found >> k & 1) || i->record->mod_revision < oldest[k]))
                wanted |= UINT64_C(1) << k;
        uint64_t has = wanted ? vips_of_instance(i, set, wanted, &scratch) : 0;
        for (uint64_t m = has; m; m &= m - 1)
            oldest[__builtin_ctzll(m)] = i->record->mod_revision;
        found |= has;
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return found;
}
