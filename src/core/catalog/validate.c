/* Validates a registration against the catalog's limits. */
#include "core/catalog/catalog_int.h"

static bool is_valid_meta_name(struct span name)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
              c == '-' || c == '_'))
            return false;
    }
    return name.len > 0;
}

static const char *meta_error(const struct catalog_record *r)
{
    if (r->n_meta > CATALOG_META_MAX)
        return "metadata has at most 64 pairs";
    for (size_t i = 0; i < r->n_meta; i++) {
        if (!is_valid_meta_name(r->meta[i].name))
            return "metadata keys may contain only letters, digits, - and _";
        if (r->meta[i].name.len > CATALOG_META_NAME_MAX)
            return "a metadata key can have at most 128 bytes";
        if (r->meta[i].value.len > CATALOG_META_VALUE_MAX)
            return "a metadata value can have at most 512 bytes";
    }
    return NULL;
}

static const char *checks_error(const struct catalog_record *r)
{
    if (r->n_checks > CATALOG_CHECKS_MAX)
        return "an instance has at most 32 checks";
    for (size_t i = 0; i < r->n_checks; i++) {
        const struct catalog_check *c = &r->checks[i];
        if (!c->id.len || c->id.len > CATALOG_ID_MAX)
            return "the ID of a check has 1 to 1024 bytes";
        if (c->ttl_ms < 0 || c->hide_after_ms < 0 || c->interval_ms < 0 || c->timeout_ms < 0)
            return "a check has a negative duration";
        for (size_t k = 0; k < i; k++)
            if (span_equal(r->checks[k].id, c->id))
                return "two checks have the same ID";
    }
    return NULL;
}

const char *catalog_validate_record(const struct catalog_record *r, struct span id)
{
    const char *why = checks_error(r);
    if (!why)
        why = meta_error(r);
    if (!id.len)
        return why;
    if (!r->name.len || r->name.len > CATALOG_NAME_MAX)
        return "the name of a service has 1 to 256 bytes";
    if (id.len > CATALOG_ID_MAX)
        return "the ID of an instance has at most 1024 bytes";
    if (!r->passing)
        return "the weight of a passing instance is at least 1";
    return why;
}
