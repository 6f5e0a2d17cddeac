/* VIP addresses: the names under which Eureka clients can look up an instance, in addition to its
 * application's name. */
#include "api/eureka/eureka_int.h"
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

bool eureka_index_rules_out_vip(const struct catalog_instance *i, struct span vip)
{
    return !i->record ||
           (i->has_only_service_name ? !eureka_equal_ignoring_case(vip, i->service->key)
                                     : vip.len > kv_value(i->record).len);
}

bool eureka_instance_has_vip(const struct catalog_instance *i, struct span vip, struct arena *arena)
{
    struct eureka_info info;
    struct span record = ascii_lower_copy(kv_value(i->record), arena);
    vip = ascii_lower_copy(vip, arena);
    bool escaped = json_may_escape(vip) && memchr(record.data, '\\', record.len);
    if (!escaped && !memmem(record.data, record.len, vip.data, vip.len))
        return false;
    eureka_info_from_instance(i, arena, &info);
    return eureka_vip_list_contains(ascii_lower_copy(info.texts[EUREKA_VIP_NAME], arena), vip) ||
           eureka_vip_list_contains(ascii_lower_copy(info.texts[EUREKA_SVIP_NAME], arena), vip);
}

bool eureka_service_has_vip(const struct catalog_service *s, struct span vip, struct alloc *alloc)
{
    struct arena scratch;
    bool has = false;
    arena_open(&scratch, alloc);
    for (uint32_t k = 0; k < s->instances.n && !has; k++) {
        const struct catalog_instance *i = s->instances.items[k];
        has = !eureka_index_rules_out_vip(i, vip) && eureka_instance_has_vip(i, vip, &scratch);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return has;
}
