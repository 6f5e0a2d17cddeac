/* Writes the records for a service name: its passing and warning instances, in random order.
 *
 * Some answers differ from Consul's. An SRV target is always an "addr" name, and never the node's
 * name. A TXT query gets the metadata instead of A records. A service with both host names and IP
 * addresses never gets a CNAME. Empty answers and NXDOMAIN always have a TTL of 0.
 *
 * A prepared query selects its own instances, so --dns-only-passing does not apply to it, and its
 * DNS.TTL overrides --dns-service-ttl. */
#include "api/dns/dns_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/catalog/browse.h"
#include "core/prepared/prepared.h"
#include <strings.h>

/* Size of an A or AAAA record in the additional section, excluding the address itself. */
enum { ADDRESS_RECORD = 12 };

/* An iterator that visits each instance of a list once, in a random order. It uses a random start
 * and a stride that is coprime to the list's length.
 *
 * A fixed stride of 1 would be unfair, because unhealthy instances are skipped. Suppose A is
 * unhealthy and B follows it. B would come first whether the walk starts at A or at B, and so would
 * get twice the load. */
struct walk {
    const struct catalog_list *list;
    struct span tag; /* only instances with this tag are visited; empty for all */
    uint32_t at, step, left;
    enum catalog_status worst; /* the worst status to include */
    const struct prepared_query
        *query; /* visit only the instances that this prepared query selects; may be NULL */
    struct arena *scratch;                /* for evaluating the prepared query */
    struct map nodes;                     /* caches whether nodes have the metadata in `query` */
    const struct catalog_tags *last_miss; /* the last tag set that lacked the wanted tag */
};

/* True if `tag` is empty or the instance has it. *last_miss remembers the last tag set that lacked
 * the tag. Instances with equal tags point to the same set, so in a large service most of them are
 * rejected by comparing one pointer. */
static bool matches_tag(const struct catalog_instance *i, struct span tag,
                        const struct catalog_tags **last_miss)
{
    if (!tag.len || (i->tags != *last_miss && catalog_instance_has_tag(i, tag)))
        return true;
    *last_miss = i->tags;
    return false;
}

static void walk_open(struct dns_lookup *l, const struct catalog_service *s, struct span tag,
                      struct walk *out)
{
    static const uint32_t primes[] = { 1000003, 1000033, 1000037, 1000039, 1000081, 1000099,
                                       1000117, 1000121, 1000133, 1000151, 1000159, 1000171 };
    uint32_t n = s->instances.n, step = 1;
    uint64_t random = prng_next(&l->zone->prng);
    if (n > 2 && n % primes[random % 12] != 0)
        step = primes[random % 12] % n;
    *out = (struct walk){ .list = &s->instances,
                          .tag = tag,
                          .at = (uint32_t)((random >> 32) * n >> 32),
                          .step = step,
                          .left = n,
                          .worst = CATALOG_WARNING };
    l->zone->scanned += out->left;
}

static const struct catalog_instance *walk_next(struct walk *w)
{
    while (w->left > 0) {
        const struct catalog_instance *i = w->list->items[w->at];
        w->left--;
        w->at += w->step;
        w->at -= w->at >= w->list->n ? w->list->n : 0;
        if (matches_tag(i, w->tag, &w->last_miss) && catalog_instance_status(i) <= w->worst &&
            (!w->query || prepared_query_matches_instance(w->query, i, &w->nodes, w->scratch)))
            return i;
    }
    return NULL;
}

static size_t address_bytes(const struct catalog_address *a)
{
    return a->host == CATALOG_IPV4 ? 4 : a->host == CATALOG_IPV6 ? 16 : 0;
}

/* ---- removing duplicate addresses ---- */

static uint32_t clear_seen(struct dns_zone *z, uint32_t n)
{
    uint32_t slots = 16;
    while (slots < SEEN_SLOTS && slots < 2 * n)
        slots *= 2;
    memset(z->seen, 0, slots * sizeof(z->seen[0]));
    return slots;
}

/* Returns NULL if the response already contains `address`. Otherwise returns a free slot for it in
 * the hash set `seen`. There always is one, because the set is at most half full.
 *
 * Each used slot holds the offset of an address in the response. The byte before that offset is the
 * address's length. */
static uint16_t *find_free_slot(struct dns_lookup *l, uint32_t slots, struct span address)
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

static bool starts_ignoring_case(struct span s, struct span prefix)
{
    return s.len >= prefix.len &&
           strncasecmp((const char *)s.data, (const char *)prefix.data, prefix.len) == 0;
}

static bool has_string_with_prefix(struct span json, struct span prefix)
{
    for (size_t k = 0; k < json.len; k++)
        if (json.data[k] == '"' && starts_ignoring_case(span_from(json, k + 1), prefix))
            return true;
    return false;
}

/* True if the instance's address is the name that is being looked up. */
static bool points_to_itself(const struct dns_lookup *l, const struct catalog_instance *i)
{
    char buffer[DNS_NAME_MAX];
    struct catalog_record r;
    if (i->address.host != CATALOG_HOST_NAME || !i->record || l->zone->parsed == ZONE_TAGGED_MAX)
        return false;
    struct span name = dns_zone_join_labels(l, l->n + l->domain->labels, buffer);
    /* Search the raw record for the name first, which avoids parsing most records. */
    if (!has_string_with_prefix(kv_value(i->record), name))
        return false;
    l->zone->parsed++;
    catalog_read_instance_record(i, l->view->arena, &r);
    if (r.address.len && r.address.data[r.address.len - 1] == '.')
        r.address.len--;
    bool same = r.address.len == name.len && starts_ignoring_case(r.address, name);
    arena_reset(l->view->arena);
    return same;
}

/* The address that a response gives for an instance. */
struct target {
    const struct catalog_address *address;
    /* The instance or node that has this address. If the address is a host name, the name is read
     * from its stored record. */
    const struct catalog_instance *named;
};

/* Returns the address to report for an instance. If that is the queried name itself, a CNAME would
 * loop, so the node's address is used instead, as in Consul. */
static struct target find_target(const struct dns_lookup *l, const struct catalog_instance *i)
{
    if (!points_to_itself(l, i))
        return (struct target){ &i->address, i };
    return (struct target){ &i->agent->address, i->agent->itself ? i->agent->itself : i };
}

static bool wants_address(const struct dns_lookup *l, const struct catalog_address *a)
{
    return (a->host == CATALOG_IPV4 && dns_zone_query_wants_type(l, DNS_A)) ||
           (a->host == CATALOG_IPV6 && dns_zone_query_wants_type(l, DNS_AAAA));
}

/* Writes an address unless the response has it already. Returns false if it does not fit. */
static bool put_new_address(struct dns_lookup *l, uint32_t slots, const struct catalog_address *a)
{
    struct span bytes = span_of(a->bytes, address_bytes(a));
    uint16_t *place = wants_address(l, a) ? find_free_slot(l, slots, bytes) : NULL;
    if (!place)
        return true;
    *place = (uint16_t)dns_put_record(l->answer, l->owner,
                                      a->host == CATALOG_IPV4 ? DNS_A : DNS_AAAA, bytes);
    return *place != 0;
}

/* True if the node's record must be searched for tagged addresses. The map `searched` remembers the
 * large records, so that each of them is searched only once. Small records are simply searched
 * every time, so that ordinary queries allocate no memory for the map. */
static bool must_search_node(struct map *searched, const struct catalog_instance *node)
{
    enum { LARGE_RECORD_BYTES = 2048 };
    if (map_get(searched, (uintptr_t)node))
        return false;
    if (node->record && node->record->value_size > LARGE_RECORD_BYTES)
        map_set(searched, (uintptr_t)node, searched);
    return true;
}

/* Finds an instance's tagged address. An instance that uses its node's address inherits the node's
 * tagged addresses. */
static bool find_tagged_address(const struct dns_lookup *l, const struct catalog_instance *i,
                                const struct catalog_address *primary, struct map *searched,
                                struct catalog_address *out)
{
    return dns_zone_find_other_family(l, i, primary, out) ||
           (i->agent->itself && dns_zone_ip_addresses_equal(primary, &i->agent->address) &&
            must_search_node(searched, i->agent->itself) &&
            dns_zone_find_other_family(l, i->agent->itself, primary, out));
}

/* Returns how many addresses of a service the response may hold; UINT32_MAX means all.
 *
 * musl before 1.2.4 cannot retry over TCP, and takes only 512 bytes. So an answer over UDP has as
 * many addresses as fit into those, and is not marked as truncated. That also applies with EDNS,
 * because a resolver that got more would pass none on to such a client. Resolvers offer at most
 * RESOLVER_OFFER_MAX bytes. A client that offers more, as HAProxy does, wants every address. */
static uint32_t address_limit(const struct dns_lookup *l)
{
    enum { RESOLVER_OFFER_MAX = 4096, OPT_BYTES = 11 };
    const struct dns_response *a = l->answer;
    if (l->view->settings.answer_limit)
        return l->view->settings.answer_limit;
    if (!l->zone->udp || a->section != DNS_ANSWERS || a->question->offered > RESOLVER_OFFER_MAX)
        return UINT32_MAX;
    size_t most = a->most < DNS_UDP_BYTES - OPT_BYTES ? a->most : DNS_UDP_BYTES - OPT_BYTES;
    size_t each = ADDRESS_RECORD + l->owner.labels.len + (l->type == DNS_A ? 4 : 16);
    return most >= a->len + each ? (uint32_t)((most - a->len) / each) : 1;
}

/* Writes A and AAAA records. If no instance has an IP address, sets *other to an instance with a
 * host name. */
static void put_addresses(struct dns_lookup *l, struct walk *w,
                          const struct catalog_instance **other)
{
    const struct catalog_instance *i;
    struct dns_response *a = l->answer;
    struct catalog_address tagged;
    uint32_t slots = clear_seen(l->zone, 2 * w->left), limit = address_limit(l);
    const uint16_t *count = &a->counts[a->section], before = *count;
    size_t len = a->len;
    bool any = false, fits = true;
    struct map searched;
    map_open(&searched, l->zone->alloc);
    while (fits && (uint32_t)(*count - before) < limit && (i = walk_next(w)) != NULL) {
        struct target t = find_target(l, i);
        if (t.address->host == CATALOG_HOST_NAME) {
            *other = t.named;
            continue;
        }
        any = true;
        fits = put_new_address(l, slots, t.address);
        if (fits && (uint32_t)(*count - before) < limit &&
            find_tagged_address(l, i, t.address, &searched, &tagged))
            fits = put_new_address(l, slots, &tagged);
    }
    map_close(&searched);
    /* In the additional section, send all of a name's addresses or none (RFC 2181 9). */
    if (!fits && a->section == DNS_ADDITIONALS)
        dns_truncate_last_records(a, len, (uint16_t)(*count - before));
    if (any)
        *other = NULL;
}

/* Writes an SRV record, but only if `reserved` bytes stay free after it for the targets' address
 * records. Returns 0 if no record was written. */
static size_t put_srv(struct dns_lookup *l, const struct catalog_instance *i, struct target t,
                      size_t reserved)
{
    uint8_t bytes[TARGET_BYTES];
    struct span target = t.address->host == CATALOG_HOST_NAME
                             ? dns_zone_encode_instance_host_name(l, t.named, bytes)
                             : dns_zone_build_host_name_for_ip(l, t.address, bytes);
    struct dns_srv srv = { 1, catalog_instance_weight(i), i->port };
    struct dns_response *a = l->answer;
    if (!target.len)
        return 0;
    a->most -= reserved;
    size_t place = dns_put_srv(a, l->owner, srv, target);
    a->most += reserved;
    return place;
}

/* Adds address records for the SRV targets that lie in this server's own domains. `targets` holds
 * the offsets of the target host names in the response. The names must be uncompressed, because
 * each one's length is derived from the length of its SRV record. */
static void put_target_addresses(const struct dns_lookup *l, const size_t *targets, size_t n)
{
    const uint8_t *data = l->answer->data;
    struct span names[ZONE_HOSTS_MAX];
    for (size_t k = 0; k < n && l->zone->scanned < ZONE_SCAN_MAX; k++) {
        const uint8_t *length = data + targets[k] - DNS_SRV_TARGET - 2;
        names[k] =
            span_of(data + targets[k], (size_t)(length[0] << 8 | length[1]) - DNS_SRV_TARGET);
        size_t same = 0;
        while (!span_equal(names[same], names[k]))
            same++;
        struct dns_lookup further = *l;
        further.type = DNS_ANY;
        further.owner = dns_ref_to_name(targets[k], names[k]);
        dns_split_name(names[k], &further.name);
        if (same == k && dns_zone_find_domain_of_query_name(&further) && further.n)
            (void)dns_zone_lookup(&further);
    }
}

static void put_srv_records(struct dns_lookup *l, struct walk *w)
{
    const struct catalog_instance *i;
    struct dns_response *a = l->answer;
    uint8_t bytes[TARGET_BYTES];
    size_t n = 0, reserved = 0, hosts = 0, targets[ZONE_HOSTS_MAX], n_targets = 0;
    while (n < SRV_MAX && !a->cut && (i = walk_next(w)) != NULL) {
        if (i->address.host == CATALOG_HOST_NAME && hosts++ >= ZONE_HOSTS_MAX)
            continue;
        struct target t = find_target(l, i);
        size_t len = address_bytes(t.address), more = len ? ADDRESS_RECORD + len : 0;
        size_t place = put_srv(l, i, t, reserved + more);
        if (place && !len)
            targets[n_targets++] = place + DNS_SRV_TARGET;
        if (!place || !len)
            continue;
        l->zone->srv[n].address = t.address;
        l->zone->srv[n++].target = place + DNS_SRV_TARGET;
        reserved += more;
    }
    if (!n && !n_targets)
        return;
    uint32_t slots = clear_seen(l->zone, (uint32_t)n);
    dns_begin_section(a, DNS_ADDITIONALS);
    for (size_t k = 0; k < n; k++) {
        const struct catalog_address *address = l->zone->srv[k].address;
        struct span data = span_of(address->bytes, address_bytes(address));
        uint16_t *place = find_free_slot(l, slots, data);
        struct span target = dns_zone_build_host_name_for_ip(l, address, bytes);
        if (place)
            *place =
                (uint16_t)dns_put_record(a, dns_ref_to_name(l->zone->srv[k].target, target),
                                         address->host == CATALOG_IPV4 ? DNS_A : DNS_AAAA, data);
    }
    put_target_addresses(l, targets, n_targets);
}

/* Writes metadata as "name=value" TXT records (RFC 1464), without duplicates. */
static void put_txt_records(struct dns_lookup *l, struct walk *w)
{
    const struct catalog_instance *i;
    struct arena *arena = l->view->arena;
    struct span texts[ZONE_TEXT_PAIRS_MAX];
    size_t n = 0;
    for (int looked = 0; looked < ZONE_TEXTS_MAX && (i = walk_next(w)) != NULL; looked++) {
        struct catalog_record r;
        catalog_read_instance_record(i, arena, &r);
        for (size_t k = 0; k < r.n_meta && n < sizeof(texts) / sizeof(texts[0]); k++) {
            struct span text = ARENA_JOIN(arena, r.meta[k].name, SPAN("="), r.meta[k].value);
            size_t same = 0;
            while (same < n && !span_equal(texts[same], text))
                same++;
            if (same < n)
                continue;
            texts[n++] = text;
            dns_put_txt_record(l->answer, l->owner, texts[same]);
        }
    }
    arena_reset(arena);
}

/* ---- names ---- */

/* True if one of the service's tags ends in a dot followed by `tag`, as the tag "v1.2" ends in
 * ".2".
 *
 * Such a partial tag must not get NXDOMAIN. To resolve "v1.2.web.service", a resolver with QNAME
 * minimization first queries "2.web.service", and it would give up after NXDOMAIN. */
static bool is_tag_suffix(const struct catalog_service *s, struct span tag)
{
    const struct catalog_tags *tags = NULL;
    for (uint32_t i = 0; i < s->instances.n; i++) {
        if (s->instances.items[i]->tags == tags)
            continue;
        tags = s->instances.items[i]->tags;
        for (uint32_t k = 0; k < tags->n; k++) {
            struct span t = tags->items[k];
            size_t behind = t.len > tag.len ? t.len - tag.len : 0;
            bool same = behind && t.data[behind - 1] == '.';
            for (size_t j = 0; same && j < tag.len; j++)
                same = (t.data[behind + j] | 0x20) == (tag.data[j] | 0x20);
            if (same)
                return true;
        }
    }
    return false;
}

static bool has_tag(const struct catalog_service *s, struct span tag)
{
    const struct catalog_tags *last_miss = NULL;
    bool has = false;
    for (uint32_t i = 0; !has && i < s->instances.n; i++)
        has = matches_tag(s->instances.items[i], tag, &last_miss);
    return has;
}

static bool is_visible(const struct dns_lookup *l, const struct catalog_service *s)
{
    return s && (!l->view->may || l->view->may(l->view->context, s));
}

/* Returns the catalog number `i` of those in which a service is searched, or NULL after the
 * last. */
static const struct catalog *searched_catalog(const struct dns_lookup *l, size_t i)
{
    const struct catalog_regions *others = l->pinned ? NULL : l->view->regions;
    return !i ? l->catalog : others && i <= others->n ? others->items[i - 1].catalog : NULL;
}

/* True if the client may see a service of this name that has the tag, whatever its health. */
static bool exists(const struct dns_lookup *l, struct span name, struct span tag)
{
    const struct catalog *c;
    for (size_t i = 0; (c = searched_catalog(l, i)) != NULL; i++) {
        const struct catalog_service *s = catalog_find_service(c, l->ns, name);
        if (is_visible(l, s) && has_tag(s, tag))
            return true;
    }
    return false;
}

static bool has_underscore(const struct dns_lookup *l, size_t label)
{
    return dns_name_label_at(&l->name, label).data[0] == '_';
}

/* Splits "tag.of.web" or "_web._tag" into name and tag, which may point into `out`. Both can have
 * dots. The shortest name that exists with its tag is chosen, or else the last label. */
static void split(const struct dns_lookup *l, size_t n, struct span *name, struct span *tag,
                  char out[DNS_NAME_MAX])
{
    struct span last = dns_name_label_at(&l->name, n - 1);
    *name = last;
    *tag = SPAN_NONE;
    if (n == 1)
        return;
    struct span all = dns_zone_join_labels(l, n, out);
    *tag = span_of(all.data, all.len - last.len - 1);
    if (has_underscore(l, 0) && has_underscore(l, n - 1)) {
        *name = span_from(*tag, 1);
        *tag = span_is(last, "_tcp") ? SPAN_NONE : span_from(last, 1);
        return;
    }
    for (size_t at = all.len + 1; n--;) {
        at -= dns_name_label_at(&l->name, n).len + 1;
        struct span longer = span_from(all, at), rest = span_of(all.data, at ? at - 1 : 0);
        if (exists(l, longer, rest)) {
            *name = longer;
            *tag = rest;
            return;
        }
    }
}

/* True if the first `n` labels are the end of a longer name: of a service "a.b" for "b" or
 * "b._tcp", or of its tag "v1.2" for "2.a.b". */
static bool has_names_below(const struct dns_lookup *l, size_t n)
{
    char text[1 + DNS_NAME_MAX] = ".";
    struct span all = dns_zone_join_labels(l, n - (n > 1 && has_underscore(l, n - 1)), text + 1);
    const struct catalog *c;
    for (size_t i = 0; (c = searched_catalog(l, i)) != NULL; i++) {
        if (catalog_has_service_with_ending(c, l->ns, span_of(text, 1 + all.len), l->view->may,
                                            l->view->context))
            return true;
        for (size_t dot = 1; dot < all.len; dot++) {
            const struct catalog_service *s =
                all.data[dot] == '.' ? catalog_find_service(c, l->ns, span_from(all, dot + 1))
                                     : NULL;
            if (is_visible(l, s) && is_tag_suffix(s, span_of(all.data, dot)))
                return true;
        }
    }
    return false;
}

static void put_walked_records(struct dns_lookup *l, struct walk *w)
{
    const struct catalog_instance *other = NULL;
    if (l->type == DNS_SRV) {
        put_srv_records(l, w);
    } else if (l->type == DNS_TXT) {
        put_txt_records(l, w);
    } else if (dns_zone_query_wants_type(l, DNS_A) || l->type == DNS_AAAA || l->type == DNS_CNAME) {
        put_addresses(l, w, &other);
        if (other)
            dns_zone_put_cname(l, other);
    }
}

static void put_records(struct dns_lookup *l, const struct catalog_service *s, struct span tag,
                        enum catalog_status worst)
{
    struct walk w;
    walk_open(l, s, tag, &w);
    w.worst = worst;
    put_walked_records(l, &w);
}

static bool has_instance(const struct catalog_service *s, struct span tag,
                         enum catalog_status worst)
{
    const struct catalog_tags *last_miss = NULL;
    for (uint32_t k = 0; s && k < s->instances.n; k++) {
        const struct catalog_instance *i = s->instances.items[k];
        if (matches_tag(i, tag, &last_miss) && catalog_instance_status(i) <= worst)
            return true;
    }
    return false;
}

/* Finds the service, failing over to other regions if necessary. The regions are preferred in this
 * order:
 * - the nearest one that has an instance with the tag and a status no worse than `worst`;
 * - one that has only unhealthy instances with the tag, which avoids NXDOMAIN;
 * - the queried region.
 *
 * Returns NULL if none of these has the service. */
static const struct catalog_service *find_service(const struct dns_lookup *l, struct span name,
                                                  struct span tag, enum catalog_status worst)
{
    const struct catalog_regions *regions = l->pinned ? NULL : l->view->regions;
    const struct catalog_service *here = catalog_find_service(l->catalog, l->ns, name);
    if (!regions || has_instance(here, tag, worst))
        return here;
    const struct catalog_service *fallback = here;
    for (size_t i = 0; i < regions->n; i++) {
        const struct catalog_service *s =
            catalog_find_service(regions->items[i].catalog, l->ns, name);
        if (has_instance(s, tag, worst))
            return s;
        if (has_instance(s, tag, CATALOG_MAINTENANCE))
            fallback = s;
    }
    return fallback;
}

/* Returns the response code for a service name that was not found, normally NXDOMAIN. A name such
 * as "_tcp.service" gets an empty answer instead, because NXDOMAIN would tell resolvers that
 * "_web._tcp.service" does not exist either. */
static enum dns_code missing_service(const struct dns_lookup *l, size_t n)
{
    return (n == 1 && has_underscore(l, 0)) || has_names_below(l, n) ? DNS_OK : DNS_NXDOMAIN;
}

enum dns_code dns_zone_lookup_service(struct dns_lookup *l, size_t n_labels)
{
    const struct dns_zone_settings *settings = &l->view->settings;
    enum catalog_status worst = settings->only_passing ? CATALOG_PASSING : CATALOG_WARNING;
    char buffer[DNS_NAME_MAX];
    struct span name, tag;
    split(l, n_labels, &name, &tag, buffer);
    if (l->catalog != l->view->catalog && span_is(name, CATALOG_MEMBERS))
        /* The query asks for another region's "consul" service, which lists that region's cluster
         * members. This region does not know them, so answer SERVFAIL. */
        return DNS_SERVFAIL;
    const struct catalog_service *s = find_service(l, name, tag, worst);
    bool visible = is_visible(l, s);
    if (l->view->regions_loading && !l->pinned && !(visible && has_instance(s, tag, worst)))
        return DNS_SERVFAIL;
    if (!visible)
        return missing_service(l, n_labels);
    bool degraded = l->view->regions && l->view->regions->degraded;
    l->answer->ttl_s = degraded ? ZONE_GEO_SHORT_TTL_S : settings->service_ttl_s;
    put_records(l, s, tag, worst);
    l->answer->ttl_s = 0;
    if (l->answer->counts[DNS_ANSWERS] || !tag.len || has_tag(s, tag) || is_tag_suffix(s, tag) ||
        has_names_below(l, n_labels))
        return DNS_OK;
    return DNS_NXDOMAIN;
}

/* ---- prepared queries ---- */

/* Executes a prepared query. If it finds no instances, the result is NXDOMAIN, as in Consul. */
static enum dns_code execute_query(struct dns_lookup *l, const struct prepared_query *q,
                                   struct arena *scratch)
{
    const struct dns_zone_view *v = l->view;
    struct prepared_result found = prepared_query_choose_region(q, v->catalog, v->regions, scratch);
    struct walk w;
    l->zone->query = true;
    l->zone->scanned += found.scanned;
    if (!is_visible(l, found.service))
        return v->regions_loading ? DNS_SERVFAIL : DNS_NXDOMAIN;
    l->zone->failed_over |= found.region != NULL;
    walk_open(l, found.service, SPAN_NONE, &w);
    w.query = q;
    w.scratch = scratch;
    l->answer->ttl_s = q->ttl.len ? q->ttl_s : v->settings.service_ttl_s;
    map_open(&w.nodes, scratch->alloc);
    put_walked_records(l, &w);
    map_close(&w.nodes);
    l->answer->ttl_s = 0;
    return DNS_OK;
}

enum dns_code dns_zone_lookup_prepared_query(struct dns_lookup *l, size_t n_labels)
{
    char buffer[DNS_NAME_MAX];
    struct span name = dns_zone_join_labels(l, n_labels, buffer),
                first = dns_name_label_at(&l->name, 0);
    /* Use separate arenas, because the view's arena is reset while records are written. */
    struct arena arena, scratch;
    struct prepared_query q;
    enum dns_code code;
    bool here = l->catalog == l->view->catalog;
    bool is_protocol = span_is(name, "_tcp") || span_is(name, "_udp");
    if (n_labels >= 2 && first.data[0] == '_' &&
        dns_name_label_at(&l->name, n_labels - 1).data[0] == '_')
        /* The name has the form _NAME._PROTOCOL (RFC 2782), so extract NAME. */
        name = span_from(dns_zone_join_labels(l, n_labels - 1, buffer), 1);
    arena_open(&arena, l->zone->alloc);
    arena_open(&scratch, l->zone->alloc);
    if (here && l->view->kv && !is_protocol &&
        prepared_query_resolve(l->view->kv, name, &arena, &q))
        code = execute_query(l, &q, &scratch);
    /* No prepared query has this name. In a domain where the label "service" is optional, "X.query"
     * can also mean tag X of a service named "query". */
    else if (l->domain->brief)
        code = is_protocol ? DNS_OK : dns_zone_lookup_service(l, n_labels + 1);
    /* If the name asks for another region's prepared query, answer SERVFAIL, because we do not know
     * that region's queries. */
    else
        code = !here ? DNS_SERVFAIL : n_labels == 1 && has_underscore(l, 0) ? DNS_OK : DNS_NXDOMAIN;
    arena_close(&scratch);
    arena_close(&arena);
    return code;
}

/* ---- GeoDNS ---- */

/* Finds the GeoDNS regions for the query's EDNS Client Subnet or, if it has none, for the sender's
 * address (RFC 7871 7.2.1). */
static struct geo_answer locate(struct dns_lookup *l)
{
    uint8_t address[16];
    unsigned front;
    if (!dns_get_client_subnet(l->answer->question, address, &front))
        return geo_find_regions(l->view->geo, l->view->from);
    struct geo_answer found = geo_find_regions(l->view->geo, address);
    l->answer->scope = (uint8_t)(found.bits - front);
    return found;
}

enum dns_code dns_zone_lookup_service_with_geodns(struct dns_lookup *l, size_t n_labels)
{
    char buffer[DNS_NAME_MAX];
    struct catalog_region_query wish = { .here = l->view->catalog, .regions = l->view->regions };
    if (!wish.regions)
        return DNS_SERVFAIL;
    split(l, n_labels, &wish.service, &wish.tag, buffer);
    struct geo_answer found = locate(l);
    struct catalog_region_choice c = catalog_choose_region(&wish, found.regions, found.n);
    bool visible = is_visible(l, c.service);
    if (l->view->regions_loading && !(visible && c.fit < CATALOG_FIT_FAILING))
        return DNS_SERVFAIL;
    if (!visible)
        return missing_service(l, n_labels);
    bool calm = !wish.regions->unsettled && c.fit == CATALOG_FIT;
    l->answer->ttl_s = calm ? ZONE_GEO_TTL_S : ZONE_GEO_SHORT_TTL_S;
    /* If the chosen region has only failing instances, return them anyway. That is better than an
     * empty answer, because the health checks themselves may be broken. */
    enum catalog_status worst = c.fit == CATALOG_FIT_FAILING ? CATALOG_CRITICAL : CATALOG_WARNING;
    if (c.fit >= CATALOG_FIT_FAILING && !has_instance(c.service, wish.tag, CATALOG_CRITICAL))
        worst = CATALOG_MAINTENANCE;
    if (l->view->settings.only_passing && has_instance(c.service, wish.tag, CATALOG_PASSING))
        worst = CATALOG_PASSING;
    put_records(l, c.service, wish.tag, worst);
    l->answer->ttl_s = 0;
    return DNS_OK;
}
