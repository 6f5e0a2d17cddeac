/* Parses the InstanceInfo of a registration, in JSON or XML. */
#include "api/eureka/eureka_int.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"
#include "wire/text/text.h"
#include "wire/xml/xml.h"

const char *const eureka_text_names[EUREKA_TEXTS] = {
    [EUREKA_ID] = "instanceId",
    [EUREKA_HOST] = "hostName",
    [EUREKA_APP_NAME] = "app",
    [EUREKA_IP] = "ipAddr",
    [EUREKA_SID] = "sid",
    [EUREKA_GROUP] = "appGroupName",
    [EUREKA_HOME] = "homePageUrl",
    [EUREKA_STATUS_PAGE] = "statusPageUrl",
    [EUREKA_HEALTH] = "healthCheckUrl",
    [EUREKA_SECURE_HEALTH] = "secureHealthCheckUrl",
    [EUREKA_VIP_NAME] = "vipAddress",
    [EUREKA_SVIP_NAME] = "secureVipAddress",
    [EUREKA_COORDINATES] = "isCoordinatingDiscoveryServer",
    [EUREKA_ASG] = "asgName",
};

struct info_reader {
    struct arena *arena;
    struct eureka_info *info;
    const char **detail;
};

static enum err field_error(struct info_reader *r, const char *name, const char *why)
{
    *r->detail = arena_format(r->arena, "%s %s", name, why);
    return ERR_BAD_REQUEST;
}

/* Returns a string, number or boolean as text, because clients may send numbers and booleans with
 * or without quotes. Null gives an empty text. Returns false for an array or object. */
static bool text_of(const struct jdoc *v, struct span *out)
{
    *out = SPAN_NONE;
    if (v->type == JDOC_STRING || v->type == JDOC_NUMBER)
        *out = v->text;
    else if (v->type == JDOC_BOOL)
        *out = v->truth ? SPAN("true") : SPAN("false");
    return v->type != JDOC_ARRAY && v->type != JDOC_OBJECT;
}

static bool number_of(const struct jdoc *v, int64_t max, int64_t *out)
{
    struct span s;
    int64_t n = 0;
    if (!text_of(v, &s))
        return false;
    for (size_t i = 0; i < s.len; i++) {
        if (s.data[i] < '0' || s.data[i] > '9' || n > (INT64_MAX - 9) / 10)
            return false;
        n = n * 10 + (s.data[i] - '0');
    }
    *out = s.len ? n : *out;
    return n <= max;
}

/* Reads {"$": 8080, "@enabled": "true"}, or a plain number. */
static bool read_port(const struct jdoc *v, uint16_t *port, bool *on)
{
    int64_t n = *port;
    struct span enabled = SPAN_NONE;
    const struct jdoc *number = v, *enabled_field = NULL;
    if (v->type == JDOC_OBJECT) {
        number = jdoc_get(v, "$");
        enabled_field = jdoc_get(v, "@enabled");
    }
    if ((number && !number_of(number, UINT16_MAX, &n)) ||
        (enabled_field && !text_of(enabled_field, &enabled)))
        return false;
    *port = (uint16_t)n;
    if (enabled.len)
        *on = http_is_word(enabled, "true");
    return true;
}

/* Reads an object of strings, skipping the "@class" field that Java clients add. */
static bool read_pairs(struct info_reader *r, const struct jdoc *v, const struct catalog_pair **out,
                       size_t *n)
{
    if (v->type != JDOC_OBJECT)
        return v->type == JDOC_NULL || (v->type == JDOC_STRING && !v->text.len);
    struct catalog_pair *pairs = ARENA_ARRAY(r->arena, struct catalog_pair, v->n + 1);
    for (uint32_t i = 0; i < v->n; i++) {
        if (span_is(v->items[i].name, "@class"))
            continue;
        pairs[*n].name = v->items[i].name;
        if (!v->items[i].name.len || v->items[i].name.len > EUREKA_META_NAME_MAX ||
            !text_of(&v->items[i], &pairs[*n].value))
            return false;
        ++*n;
    }
    *out = pairs;
    return *n <= EUREKA_META_MAX;
}

static enum err read_lease(struct info_reader *r, const struct jdoc *v)
{
    const struct jdoc *renew = jdoc_get(v, "renewalIntervalInSecs");
    const struct jdoc *ttl = jdoc_get(v, "durationInSecs");
    if ((renew && !number_of(renew, EUREKA_TTL_MAX_S, &r->info->renew_s)) ||
        (ttl && !number_of(ttl, EUREKA_TTL_MAX_S, &r->info->ttl_s)))
        return field_error(r, "leaseInfo", "must have numbers of seconds up to 86400");
    if (r->info->ttl_s < 1) /* use the default lease duration, as Eureka does */
        r->info->ttl_s = EUREKA_TTL_S;
    return ERR_OK;
}

static enum err read_data_center(struct info_reader *r, const struct jdoc *v)
{
    const struct jdoc *name = jdoc_get(v, "name"), *meta = jdoc_get(v, "metadata");
    struct span text = SPAN_NONE;
    bool scalar = !name || text_of(name, &text);
    r->info->center = eureka_parse_data_center(text);
    if (!scalar || (text.len && !r->info->center.len))
        return field_error(r, "dataCenterInfo", "must have a name: MyOwn, Netflix or Amazon");
    if (meta && !read_pairs(r, meta, &r->info->center_meta, &r->info->n_center_meta))
        return field_error(r, "dataCenterInfo",
                           "must have metadata of strings, with names of 1 to 999 bytes");
    return ERR_OK;
}

/* An unrecognized status counts as UNKNOWN, as in InstanceStatus.toEnum. */
static void read_status(struct info_reader *r, const struct jdoc *v)
{
    bool own = span_is(v->name, "status");
    bool over = span_is(v->name, "overriddenstatus") || span_is(v->name, "overriddenStatus");
    enum eureka_status *to = own ? &r->info->status : &r->info->overridden;
    struct span text;
    if ((own || over) && text_of(v, &text) && text.len && !eureka_parse_status(text, to))
        *to = EUREKA_UNKNOWN;
}

static enum err read_others(struct info_reader *r, const struct jdoc *v)
{
    struct eureka_info *info = r->info;
    if (span_is(v->name, "port") && !read_port(v, &info->port, &info->port_on))
        return field_error(r, "port", "must be a number from 0 to 65535");
    if (span_is(v->name, "securePort") && !read_port(v, &info->secure_port, &info->secure_on))
        return field_error(r, "securePort", "must be a number from 0 to 65535");
    if (span_is(v->name, "countryId") && !number_of(v, INT32_MAX, &info->country))
        return field_error(r, "countryId", "must be a number");
    if (span_is(v->name, "lastDirtyTimestamp") && !number_of(v, INT64_MAX, &info->dirty_ms))
        return field_error(r, "lastDirtyTimestamp", "must be a number of milliseconds");
    if (span_is(v->name, "leaseInfo") && v->type == JDOC_OBJECT)
        return read_lease(r, v);
    if (span_is(v->name, "dataCenterInfo") && v->type == JDOC_OBJECT)
        return read_data_center(r, v);
    if (span_is(v->name, "metadata") && !read_pairs(r, v, &info->meta, &info->n_meta))
        return field_error(r, "metadata",
                           "must be an object of up to 256 strings, with names of 1 to 999 bytes");
    read_status(r, v);
    return ERR_OK;
}

static enum err read_field(struct info_reader *r, const struct jdoc *v)
{
    for (int i = 0; i < EUREKA_TEXTS; i++)
        if (span_is(v->name, eureka_text_names[i]))
            return text_of(v, &r->info->texts[i])
                       ? ERR_OK
                       : field_error(r, eureka_text_names[i], "must be a string");
    return read_others(r, v);
}

/* Returns Eureka's own error text for a missing required field, or NULL. */
static const char *missing_field_error(const struct eureka_info *info, bool center)
{
    return !info->texts[EUREKA_HOST].len       ? "Missing hostname"
           : !info->texts[EUREKA_IP].len       ? "Missing ip address"
           : !info->texts[EUREKA_APP_NAME].len ? "Missing appName"
           : !center                           ? "Missing dataCenterInfo"
           : !info->center.len                 ? "Missing dataCenterInfo Name"
                                               : NULL;
}

static enum err read_document(const struct http_request *http, struct arena *arena,
                              struct jdoc **out, const char **detail)
{
    struct span type = SPAN_NONE, text = http->body;
    struct jdoc_fault error;
    char why[XML_WHY_MAX];
    struct buf json;
    (void)http_header_find(http, "content-type", &type);
    enum err e = ERR_OK;
    *detail = "the body must be application/json or application/xml";
    if (http_find_text(type, "xml", NULL)) {
        buf_open(&json, arena->alloc);
        e = xml_to_json(text, &json, why);
        text = arena_take(arena, &json);
        if (e == ERR_BAD_REQUEST)
            *detail = arena_text(arena, span_text(why));
    } else if (!http_body_is_json(http)) {
        return ERR_MEDIA_TYPE;
    }
    if (e != ERR_OK)
        return e;
    e = jdoc_read(text_without_mark(text), arena, out, &error);
    *detail = e == ERR_BODY_NOT_JSON ? error.why : NULL;
    return e;
}

enum err eureka_parse_instance_info(const struct http_request *http, struct arena *arena,
                                    struct eureka_info *out, const char **detail)
{
    struct info_reader r = { .arena = arena, .info = out, .detail = detail };
    struct jdoc *doc = NULL;
    *out = (struct eureka_info){ .status = EUREKA_UP,
                                 .overridden = EUREKA_UNKNOWN,
                                 /* These defaults come from Eureka's class InstanceInfo
                                  * (DEFAULT_PORT and others). */
                                 .port = 7001,
                                 .secure_port = 7002,
                                 .port_on = true,
                                 .country = 1,
                                 .renew_s = EUREKA_RENEW_S,
                                 .ttl_s = EUREKA_TTL_S };
    enum err e = read_document(http, arena, &doc, detail);
    if (e != ERR_OK)
        return e;
    const struct jdoc *v = jdoc_get(doc, "instance");
    *detail = "the body must be {\"instance\": {...}}";
    if (!jdoc_is(v, JDOC_OBJECT))
        return ERR_BAD_REQUEST;
    for (uint32_t i = 0; i < v->n && e == ERR_OK; i++)
        e = read_field(&r, &v->items[i]);
    if (e != ERR_OK)
        return e;
    *detail = missing_field_error(out, jdoc_is(jdoc_get(v, "dataCenterInfo"), JDOC_OBJECT));
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}
