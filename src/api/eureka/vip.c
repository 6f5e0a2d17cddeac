/* VIP addresses: the names, beside its application's, under which clients look an instance up. */
#include "api/eureka/eureka_int.h"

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

bool eureka_lists_vip(struct span list, struct span vip)
{
    for (struct span one; eureka_next_vip(&list, &one);)
        if (span_equal(one, vip))
            return true;
    return false;
}

bool eureka_may_have_vip(const struct catalog_instance *i, struct span vip)
{
    struct span record = kv_value(i->record);
    for (size_t k = 0; k < vip.len; k++)
        if (vip.data[k] <= ' ' || vip.data[k] >= 0x7f || strchr("\\\"/<>&", vip.data[k]))
            return true; /* JSON may escape this character */
    return !vip.len || memmem(record.data, record.len, vip.data, vip.len) != NULL;
}

bool eureka_service_has_vip(const struct catalog_service *s, struct span vip, struct alloc *alloc)
{
    struct eureka_info info;
    struct arena scratch;
    bool has = false;
    arena_open(&scratch, alloc);
    for (uint32_t k = 0; k < s->instances.n && !has; k++) {
        const struct catalog_instance *i = s->instances.items[k];
        if (!i->record || !eureka_may_have_vip(i, vip))
            continue;
        eureka_info(i, &scratch, &info);
        has = eureka_lists_vip(info.texts[EUREKA_VIP_NAME], vip) ||
              eureka_lists_vip(info.texts[EUREKA_SVIP_NAME], vip);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return has;
}
