/* Writes the records for a service name: its passing and warning instances, in random order. */
#include "api/dns/dns_int.h"
#include "base/format.h"
#include "base/hash.h"

enum { ADDRESS_RECORD = 12 }; /* size of an additional record without its address */

/* Visits a list of instances from a random start, with a stride coprime to its length. Each
 * instance is visited once, and the instance that follows an unhealthy one varies between
 * responses, which spreads the load evenly. */
struct walk {
    const struct catalog_list *list;
    struct span tag; /* only instances with this tag are visited; empty for all */
    uint32_t at, step, left;
    enum catalog_status worst; /* the worst status to include */
};

static void walk_open(struct lookup *l, const struct catalog_service *s, struct span tag,
                      struct walk *out)
{
    static const uint32_t primes[] = { 1000003, 1000033, 1000037, 1000039, 1000081, 1000099,
                                       1000117, 1000121, 1000133, 1000151, 1000159, 1000171 };
    uint32_t n = s->instances.n, step = 1;
    uint64_t random = prng_next(&l->zone->prng);
    if (n > 2 && n % primes[random % 12] != 0)
        step = primes[random % 12] % n;
    *out = (struct walk){ &s->instances,
                          tag,
                          (uint32_t)((random >> 32) * n >> 32),
                          step,
                          n < ZONE_SCAN_MAX ? n : ZONE_SCAN_MAX,
                          CATALOG_WARNING };
}

static const struct catalog_instance *walk_next(struct walk *w)
{
    while (w->left > 0) {
        const struct catalog_instance *i = w->list->items[w->at];
        w->left--;
        w->at += w->step;
        w->at -= w->at >= w->list->n ? w->list->n : 0;
        if (catalog_instance_status(i) <= w->worst && (!w->tag.len || catalog_has_tag(i, w->tag)))
            return i;
    }
    return NULL;
}

static size_t address_bytes(const struct catalog_address *a)
{
    return a->host == CATALOG_IPV4 ? 4 : a->host == CATALOG_IPV6 ? 16 : 0;
}

/* ---- removing duplicate addresses ---- */

static uint32_t clear_seen(struct zone *z, uint32_t n)
{
    uint32_t slots = 16;
    while (slots < SEEN_SLOTS && slots < 2 * n)
        slots *= 2;
    memset(z->seen, 0, slots * sizeof(z->seen[0]));
    return slots;
}

/* Returns the hash set slot in which to store the address's offset in the response, or NULL if the
 * response already contains the address. At most half of the slots are used. In the response, a
 * record's data is preceded by its length. */
static uint16_t *find_free_slot(struct lookup *l, uint32_t slots, struct span address)
{
    uint16_t *seen = l->zone->seen;
    size_t at = hash_bytes(address, 0) & (slots - 1);
    for (; seen[at]; at = (at + 1) & (slots - 1))
        if (l->answer->data[seen[at] - 1] == address.len &&
            memcmp(l->answer->data + seen[at], address.data, address.len) == 0)
            return NULL;
    return &seen[at];
}

/* ---- records ---- */

static bool wants_address(const struct lookup *l, const struct catalog_address *a)
{
    return (a->host == CATALOG_IPV4 && zone_query_wants_type(l, DNS_A)) ||
           (a->host == CATALOG_IPV6 && zone_query_wants_type(l, DNS_AAAA));
}

/* Writes A and AAAA records. If no instance has an IP address, sets *other to an instance with a
 * host name. */
static void put_addresses(struct lookup *l, struct walk *w, const struct catalog_instance **other)
{
    const struct catalog_instance *i;
    uint32_t slots = clear_seen(l->zone, w->left);
    bool any = false;
    while (!l->answer->cut && (i = walk_next(w)) != NULL) {
        const struct catalog_address *a = &i->address;
        any = any || a->host != CATALOG_HOST_NAME;
        if (a->host == CATALOG_HOST_NAME)
            *other = i;
        if (!wants_address(l, a))
            continue;
        struct span bytes = span_of(a->bytes, address_bytes(a));
        uint16_t *place = find_free_slot(l, slots, bytes);
        if (place)
            *place = (uint16_t)dns_put_record(l->answer, l->owner,
                                              a->host == CATALOG_IPV4 ? DNS_A : DNS_AAAA, bytes);
    }
    if (any)
        *other = NULL;
}

/* Returns the instance's registered host name in wire format, or an empty span if it is not a valid
 * name. */
static struct span host_name(const struct lookup *l, const struct catalog_instance *i,
                             uint8_t out[DNS_NAME_MAX])
{
    struct catalog_record r;
    size_t len = 0;
    catalog_read_instance(i, l->view->arena, &r);
    if (r.address.len && r.address.data[r.address.len - 1] == '.')
        r.address.len--;
    bool good = r.address.len && dns_append_labels(r.address, out, DNS_NAME_MAX - 1, &len);
    arena_reset(l->view->arena);
    if (!good)
        return SPAN_NONE;
    out[len] = 0;
    return span_of(out, len + 1);
}

/* Writes a CNAME. If its target is in one of our domains, adds the target's records too, because
 * stub resolvers do not follow CNAMEs. */
static void put_cname(struct lookup *l, const struct catalog_instance *i)
{
    uint8_t bytes[DNS_NAME_MAX];
    struct span name = host_name(l, i, bytes);
    struct dns_ref target = { span_of(name.data, name.len ? name.len - 1 : 0), 0 };
    size_t place = name.len ? dns_put_name_record(l->answer, l->owner, DNS_CNAME, target) : 0;
    if (!place || l->type == DNS_CNAME || ++l->cnames > ZONE_CNAMES_MAX)
        return;
    struct lookup further = *l;
    dns_split_name(name, &further.name);
    further.owner = dns_ref_to_name(place, name);
    if (zone_find_domain(&further) && further.n)
        (void)zone_lookup(&further); /* A missing target does not change the response code. */
}

/* Writes an SRV record only if the address record of its target will also fit. */
static size_t put_srv(struct lookup *l, const struct catalog_instance *i, size_t reserved)
{
    uint8_t bytes[TARGET_BYTES];
    struct span target = i->address.host == CATALOG_HOST_NAME
                             ? host_name(l, i, bytes)
                             : zone_build_address_name(l->domain, &i->address, bytes);
    struct dns_srv srv = { 1, catalog_instance_weight(i), i->port };
    struct dns_answer *a = l->answer;
    if (!target.len)
        return 0;
    a->most -= reserved;
    size_t place = dns_put_srv(a, l->owner, srv, target);
    a->most += reserved;
    return place;
}

static void put_srv_records(struct lookup *l, struct walk *w)
{
    const struct catalog_instance *i;
    struct dns_answer *a = l->answer;
    uint8_t bytes[TARGET_BYTES];
    size_t n = 0, reserved = 0, hosts = 0;
    while (n < SRV_MAX && !a->cut && (i = walk_next(w)) != NULL) {
        if (i->address.host == CATALOG_HOST_NAME && hosts++ >= ZONE_HOSTS_MAX)
            continue;
        size_t len = address_bytes(&i->address), more = len ? ADDRESS_RECORD + len : 0;
        size_t place = put_srv(l, i, reserved + more);
        if (!place || !len)
            continue;
        l->zone->srv[n].instance = i;
        l->zone->srv[n++].target = place + DNS_SRV_TARGET;
        reserved += more;
    }
    if (!n)
        return;
    uint32_t slots = clear_seen(l->zone, (uint32_t)n);
    dns_section(a, DNS_ADDITIONALS);
    for (size_t k = 0; k < n; k++) {
        const struct catalog_address *address = &l->zone->srv[k].instance->address;
        struct span data = span_of(address->bytes, address_bytes(address));
        uint16_t *place = find_free_slot(l, slots, data);
        struct span target = zone_build_address_name(l->domain, address, bytes);
        if (place)
            *place =
                (uint16_t)dns_put_record(a, dns_ref_to_name(l->zone->srv[k].target, target),
                                         address->host == CATALOG_IPV4 ? DNS_A : DNS_AAAA, data);
    }
}

/* Writes metadata as "name=value" TXT records (RFC 1464), without duplicates. */
static void put_txt_records(struct lookup *l, struct walk *w)
{
    const struct catalog_instance *i;
    struct arena *arena = l->view->arena;
    struct span told[ZONE_TEXTS_MAX * 4];
    size_t n = 0;
    for (int looked = 0; looked < ZONE_TEXTS_MAX && (i = walk_next(w)) != NULL; looked++) {
        struct catalog_record r;
        catalog_read_instance(i, arena, &r);
        for (size_t k = 0; k < r.n_meta && n < sizeof(told) / sizeof(told[0]); k++) {
            struct span text = ARENA_JOIN(arena, r.meta[k].name, SPAN("="), r.meta[k].value);
            size_t same = 0;
            while (same < n && !span_equal(told[same], text))
                same++;
            if (same < n)
                continue;
            told[n++] = text;
            dns_put_txt_record(l->answer, l->owner, told[same]);
        }
    }
    arena_reset(arena);
}

/* ---- names ---- */

/* True if tag is a dotted suffix of one of the service's tags. Such a name must not get NXDOMAIN:
 * for a tag "v1.2", resolvers first query "2.web.service". */
static bool is_tag_suffix(const struct catalog_service *s, struct span tag)
{
    for (uint32_t i = 0; i < s->instances.n; i++)
        for (uint32_t k = 0; k < s->instances.items[i]->tags->n; k++) {
            struct span t = s->instances.items[i]->tags->items[k];
            size_t behind = t.len > tag.len ? t.len - tag.len : 0;
            bool same = behind && t.data[behind - 1] == '.';
            for (size_t j = 0; same && j < tag.len; j++)
                same = (t.data[behind + j] | 0x20) == (tag.data[j] | 0x20);
            if (same)
                return true;
        }
    return false;
}

static bool has_tag(const struct catalog_service *s, struct span tag)
{
    bool has = false;
    for (uint32_t i = 0; !has && i < s->instances.n; i++)
        has = catalog_has_tag(s->instances.items[i], tag);
    return has;
}

/* Splits "tag.of.web" or "_web._tag" into name and tag. *tag may point into out. */
static void split(const struct lookup *l, size_t n, struct span *name, struct span *tag,
                  char out[DNS_NAME_MAX])
{
    struct span first = dns_name_label_at(&l->name, 0), last = dns_name_label_at(&l->name, n - 1);
    *name = last;
    *tag = SPAN_NONE;
    if (n == 2 && first.data[0] == '_' && last.data[0] == '_') {
        *name = span_from(first, 1);
        *tag = span_is(last, "_tcp") ? SPAN_NONE : span_from(last, 1);
        return;
    }
    *tag = zone_join_labels(l, n - 1, out);
}

static void put_records(struct lookup *l, const struct catalog_service *s, struct span tag,
                        enum catalog_status worst)
{
    const struct catalog_instance *other = NULL;
    struct walk w;
    walk_open(l, s, tag, &w);
    w.worst = worst;
    if (l->type == DNS_SRV) {
        put_srv_records(l, &w);
    } else if (l->type == DNS_TXT) {
        put_txt_records(l, &w);
    } else if (zone_query_wants_type(l, DNS_A) || l->type == DNS_AAAA || l->type == DNS_CNAME) {
        put_addresses(l, &w, &other);
        if (other)
            put_cname(l, other);
    }
}

enum dns_code zone_lookup_service(struct lookup *l, size_t n)
{
    char room[DNS_NAME_MAX];
    struct span name, tag;
    /* "_tcp.service" has names below it, so it gets an empty answer instead of NXDOMAIN. */
    if (n == 1 && dns_name_label_at(&l->name, 0).data[0] == '_')
        return DNS_OK;
    split(l, n, &name, &tag, room);
    const struct catalog_region *other = catalog_find_failover_region(
        l->catalog, l->pinned ? NULL : l->view->regions, SPAN(CATALOG_NS), name, &tag, tag.len > 0);
    const struct catalog_service *s =
        catalog_service(other ? other->catalog : l->catalog, SPAN(CATALOG_NS), name);
    if (!s || (l->view->may && !l->view->may(l->view->context, s)))
        return DNS_NXDOMAIN;
    l->answer->ttl_s = l->view->regions && l->view->regions->degraded ? ZONE_GEO_SHORT_TTL_S : 0;
    put_records(l, s, tag, CATALOG_WARNING);
    l->answer->ttl_s = 0;
    if (l->answer->counts[DNS_ANSWERS] || !tag.len || has_tag(s, tag) || is_tag_suffix(s, tag))
        return DNS_OK;
    return DNS_NXDOMAIN;
}

/* Finds the regions for the client subnet if the query has one, otherwise for the sender (RFC 7871
 * 7.2.1). */
static struct geo_answer locate(struct lookup *l)
{
    uint8_t address[16];
    unsigned front;
    if (!dns_get_client_subnet(l->answer->question, address, &front))
        return geo_find_regions(l->view->geo, l->view->from);
    struct geo_answer found = geo_find_regions(l->view->geo, address);
    l->answer->scope = (uint8_t)(found.bits - front);
    return found;
}

enum dns_code zone_lookup_geo(struct lookup *l, size_t n)
{
    char room[DNS_NAME_MAX];
    struct catalog_region_query wish = { .here = l->view->catalog, .regions = l->view->regions };
    if (!wish.regions)
        return DNS_SERVFAIL;
    if (n == 1 && dns_name_label_at(&l->name, 0).data[0] == '_')
        return DNS_OK;
    split(l, n, &wish.service, &wish.tag, room);
    struct geo_answer found = locate(l);
    struct catalog_choice c = catalog_choose_region(&wish, found.regions, found.n);
    if (!c.service || (l->view->may && !l->view->may(l->view->context, c.service)))
        return DNS_NXDOMAIN;
    bool calm = !wish.regions->unsettled && c.fit == CATALOG_FIT;
    l->answer->ttl_s = calm ? ZONE_GEO_TTL_S : ZONE_GEO_SHORT_TTL_S;
    /* A failing instance is better than no answer, because the checks themselves may be broken. */
    put_records(l, c.service, wish.tag,
                c.fit == CATALOG_FIT_FAILING ? CATALOG_MAINTENANCE : CATALOG_WARNING);
    l->answer->ttl_s = 0;
    return DNS_OK;
}
