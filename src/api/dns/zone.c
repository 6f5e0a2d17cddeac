/* Sets up the served domains and dispatches each query by the labels of its name.
 *
 * A name in an unknown datacenter gets NXDOMAIN, and one outside the domains gets REFUSED if there
 * are no recursors. Consul answers both with SERVFAIL. Of two nodes whose names differ only in
 * case, the one in lower case is preferred.
 *
 * A lookup that needs another region gets SERVFAIL until this member has loaded that region's
 * catalog. A GeoDNS name returns instances with a warning if none passes in the chosen region, even
 * with --dns-only-passing. */
#include "api/dns/dns_int.h"
#include "base/check.h"
#include "base/text.h"
#include "wire/http/http.h"

/* ---- domains ---- */

static bool add_domain(struct dns_zone *z, struct span text)
{
    struct domain *d = &z->domains[z->n_domains];
    size_t len = 0;
    if (z->n_domains == ZONE_DOMAINS_MAX || !text.len ||
        !dns_append_labels(text, d->name, ZONE_DOMAIN_BYTES - 1, &len))
        return false;
    d->name[len] = 0;
    for (size_t i = 0; i < len; i++)
        d->name[i] = http_lower(d->name[i]);
    d->len = len + 1;
    for (size_t at = 0; d->name[at]; at += 1u + d->name[at])
        d->labels++;
    d->brief = !span_equal(span_of(d->name, d->len), span_of("\6consul", 8));
    z->n_domains++;
    return true;
}

struct dns_zone *dns_zone_open(struct alloc *alloc, const char *domains, const char *datacenter,
                               uint64_t seed, const char **why)
{
    struct dns_zone *z = mem_zero(alloc, sizeof(*z));
    struct span rest = span_text(domains), dc = span_text(datacenter);
    bool good = dc.len > 0 && dc.len <= DNS_LABEL_MAX && !memchr(dc.data, '.', dc.len);
    z->alloc = alloc;
    z->prng.state = seed;
    *why = "the datacenter is not a valid DNS label: it must have at most 63 bytes and no dot";
    if (good) {
        for (size_t i = 0; i < dc.len; i++)
            z->datacenter_text[i] = (char)http_lower(dc.data[i]);
        z->datacenter = span_of(z->datacenter_text, dc.len);
        *why = "give at most 16 domains, such as svc or a.example, of at most 119 bytes each";
    }
    while (good) {
        const uint8_t *comma = memchr(rest.data, ',', rest.len);
        size_t n = comma ? (size_t)(comma - rest.data) : rest.len;
        good = add_domain(z, span_of(rest.data, n));
        if (!comma)
            break;
        rest = span_from(rest, n + 1);
    }
    if (good)
        return z;
    dns_zone_close(z);
    return NULL;
}

void dns_zone_close(struct dns_zone *z)
{
    mem_free(z->alloc, z, sizeof(*z));
}

bool dns_zone_find_domain_of_query_name(struct dns_lookup *l)
{
    const struct dns_name *name = &l->name;
    l->domain = NULL;
    for (size_t i = 0; i < l->zone->n_domains; i++) {
        const struct domain *d = &l->zone->domains[i];
        if (name->n < d->labels || (l->domain && d->labels <= l->domain->labels))
            continue;
        size_t n = name->n - d->labels, at = name->at[n];
        if (name->len - at != d->len || memcmp(name->bytes + at, d->name, d->len) != 0)
            continue;
        l->domain = d;
        l->n = n;
    }
    return l->domain != NULL;
}

bool dns_zone_query_wants_type(const struct dns_lookup *l, enum dns_type type)
{
    return l->type == type || l->type == DNS_ANY;
}

/* ---- names ---- */

static bool label_is(const struct dns_lookup *l, size_t i, const char *text)
{
    return span_is(dns_name_label_at(&l->name, i), text);
}

struct span dns_zone_join_labels(const struct dns_lookup *l, size_t n_labels,
                                 char out[DNS_NAME_MAX])
{
    size_t len = 0;
    for (size_t i = 0; i < n_labels; i++) {
        struct span label = dns_name_label_at(&l->name, i);
        if (i)
            out[len++] = '.';
        memcpy(out + len, label.data, label.len);
        len += label.len;
    }
    return span_of(out, len);
}

bool dns_zone_client_may_read_node_record(const struct dns_lookup *l, const struct catalog_agent *a)
{
    const struct dns_zone_view *v = l->view;
    if (!v->may || v->may(v->context, NULL))
        return true;
    for (uint32_t i = 0; i < a->instances.n; i++)
        if (a->instances.items[i]->service && v->may(v->context, a->instances.items[i]->service))
            return true;
    return false;
}

bool dns_zone_client_may_see_host_address(const struct dns_lookup *l, const struct catalog_agent *a)
{
    return a->member || dns_zone_client_may_read_node_record(l, a);
}

static enum dns_code lookup_node(struct dns_lookup *l, size_t n)
{
    char text[DNS_NAME_MAX];
    const struct catalog_agent *a = catalog_find_node_ignoring_case(
        l->catalog, SPAN(CATALOG_NS), dns_zone_join_labels(l, n, text));
    /* Our copy of another region's catalog lacks some of its nodes, so an unknown node there may
     * still exist. Answer SERVFAIL for it instead of NXDOMAIN. */
    bool remote = l->catalog != l->view->catalog;
    if (!a || !dns_zone_client_may_see_host_address(l, a) || (remote && !a->itself))
        return remote ? DNS_SERVFAIL : DNS_NXDOMAIN;
    dns_zone_put_node_records(l, a);
    return DNS_OK;
}

static enum dns_code lookup_address(struct dns_lookup *l, size_t n)
{
    struct catalog_address a = { .host = CATALOG_IPV4 };
    struct span label = dns_name_label_at(&l->name, n - 1);
    if (n != 1 || (label.len != 8 && label.len != 32) || !hex_decode(label, a.bytes))
        return DNS_NXDOMAIN;
    a.host = label.len == 8 ? CATALOG_IPV4 : CATALOG_IPV6;
    l->answer->ttl_s = l->view->settings.node_ttl_s;
    dns_zone_put_address_record(l, l->owner, &a);
    l->answer->ttl_s = 0;
    return DNS_OK;
}

static const struct kind {
    const char *label;
    enum dns_code (*look)(struct dns_lookup *l, size_t n);
} kinds[] = { { "service", dns_zone_lookup_service },
              { "query", dns_zone_lookup_prepared_query },
              { "node", lookup_node },
              { "addr", lookup_address } };

static const struct kind *kind_of(const struct dns_lookup *l, size_t i)
{
    static const struct kind geo = { "geo", dns_zone_lookup_service_with_geodns };
    if (l->view->geo && !l->pinned && label_is(l, i, geo.label))
        return &geo;
    for (size_t k = 0; k < sizeof(kinds) / sizeof(kinds[0]); k++)
        if (label_is(l, i, kinds[k].label))
            return &kinds[k];
    return NULL;
}

static bool is_srv_name(const struct dns_lookup *l, size_t n)
{
    return n >= 2 && dns_name_label_at(&l->name, n - 1).data[0] == '_';
}

static bool is_other_region(const struct dns_zone_view *v, struct span name)
{
    return v->is_other_region && v->is_other_region(v->context, name);
}

/* True if this member has no catalog for the region that DNS label `i` names. The caller must check
 * separately that the label is another region's name. `is_mirrored` is true if the member has a
 * catalog under that name.
 *
 * A label that is also a keyword, such as "service", is normally read as the keyword and not as a
 * region name. The exception is a label that is also the configured name of the local datacenter
 * (`alias`). */
static bool lacks_catalog(const struct dns_lookup *l, size_t i, bool is_mirrored, bool alias)
{
    return l->view->regions_loading || (!is_mirrored && (alias || !kind_of(l, i)));
}

/* Looks up a name whose first `n` labels end in "NAMESPACE.ns", as "web.service.dev.ns" does. The
 * names above the services get empty answers, or resolvers would not ask for those below. */
static enum dns_code lookup_in_namespace(struct dns_lookup *l, size_t n)
{
    if (n == 1)
        return DNS_OK;
    bool labeled = n > 2 && label_is(l, n - 3, "service");
    size_t service = n - 2 - labeled;
    if (!service)
        return DNS_OK;
    if (!labeled && !l->domain->brief)
        return DNS_NXDOMAIN;
    l->ns = dns_name_label_at(&l->name, n - 2);
    enum dns_code code = dns_zone_lookup_service(l, service);
    l->ns = SPAN(CATALOG_NS);
    return code;
}

/* Looks up the first `n` labels of the queried name, such as "web.service.dc1". The last of them
 * may name a datacenter, and must do so if `needs_datacenter` is set. */
static enum dns_code below(struct dns_lookup *l, size_t n, bool needs_datacenter)
{
    const struct dns_zone_view *v = l->view;
    struct span last = dns_name_label_at(&l->name, n - 1);
    const struct catalog_region *other = catalog_find_region(v->regions, last);
    bool alias = span_equal(last, l->zone->datacenter);
    l->pinned = other || alias || span_equal(last, v->datacenter);
    /* Answer SERVFAIL if the query names another region, and this member does not have that
     * region's catalog yet. The same name may also be configured as the local datacenter's name. It
     * then still means the other region. */
    if (lacks_catalog(l, n - 1, other, alias) && is_other_region(v, last))
        return DNS_SERVFAIL;
    l->catalog = other ? other->catalog : v->catalog;
    if (needs_datacenter && !l->pinned)
        return DNS_NXDOMAIN;
    /* For a name such as "dc1.consul", return an empty answer. NXDOMAIN would tell resolvers that
     * no name below it exists. */
    if (l->pinned && --n == 0)
        return DNS_OK;
    const struct kind *kind = kind_of(l, n - 1);
    if (kind && n > 1)
        return kind->look(l, n - 1);
    enum dns_code code = DNS_NXDOMAIN;
    if (l->domain->brief || is_srv_name(l, n))
        code = dns_zone_lookup_service(l, n);
    if (code == DNS_NXDOMAIN && label_is(l, n - 1, "ns")) /* It can also be a service's name. */
        return lookup_in_namespace(l, n);
    bool between = kind || (n == 1 && dns_name_label_at(&l->name, 0).data[0] == '_');
    return code == DNS_NXDOMAIN && between ? DNS_OK : code;
}

static enum dns_code lookup_apex(struct dns_lookup *l)
{
    if (dns_zone_query_wants_type(l, DNS_SOA))
        dns_zone_put_soa(l);
    if (dns_zone_query_wants_type(l, DNS_NS))
        dns_zone_put_ns_records(l, DNS_ANSWERS);
    else if (l->type == DNS_SOA)
        dns_zone_put_ns_records(l, DNS_AUTHORITIES);
    return DNS_OK;
}

enum dns_code dns_zone_lookup(struct dns_lookup *l)
{
    size_t n = l->n;
    l->ns = SPAN(CATALOG_NS);
    if (!n)
        return lookup_apex(l);
    /* A final label "dc" may be the keyword in NAME.DATACENTER.dc, or the name of a service or
     * region. Look it up as a name first, and as the keyword only if that gives NXDOMAIN. */
    bool ends_in_dc = label_is(l, n - 1, "dc");
    enum dns_code code = below(l, n, false);
    if (code != DNS_NXDOMAIN || !ends_in_dc)
        return code;
    return n == 1 ? DNS_OK : below(l, n - 1, true);
}

/* ---- messages ---- */

static enum dns_code look(struct dns_lookup *l, const struct dns_question *q)
{
    if (q->class != DNS_IN && q->class != DNS_ANY)
        return DNS_REFUSED;
    dns_split_name(q->name, &l->name);
    bool ours = dns_zone_find_domain_of_query_name(l);
    bool transfer = q->type == DNS_AXFR || q->type == DNS_IXFR;
    if (ours && transfer)
        return DNS_NOTIMP;
    if (l->view->closed)
        return DNS_REFUSED;
    enum dns_code code = DNS_SERVFAIL;
    if (l->view->catalog)
        code = ours ? dns_zone_lookup(l) : dns_zone_lookup_reverse(l);
    /* Forward names outside the served domains to a recursor. Do not forward a PTR query before the
     * catalog is loaded, because its address may be in the catalog. */
    bool foreign = !ours && (l->view->catalog ? code == DNS_REFUSED : q->type != DNS_PTR);
    if (foreign && !transfer && q->class == DNS_IN)
        l->zone->forward =
            (struct dns_zone_forward){ .name_at = DNS_QUESTION_AT, .name_len = q->name.len };
    return code;
}

/* Finishes the response. The TC (truncated) flag is set only over UDP. A TCP client has no way to
 * get a larger response, and resolvers would discard a response with that flag. */
static size_t finish(struct dns_response *a, enum dns_code code, bool udp,
                     struct dns_zone_outcome *outcome)
{
    outcome->code = code;
    outcome->cut = a->cut;
    a->cut = a->cut && udp;
    return dns_finish_response(a, code);
}

size_t dns_zone_answer_query(struct dns_zone *z, const struct dns_zone_view *view,
                             struct span message, bool udp, uint8_t *buffer, size_t most,
                             struct dns_zone_outcome *outcome)
{
    struct dns_question q;
    struct dns_response a;
    struct dns_lookup l;
    if (!dns_parse_query(message, &q))
        return 0;
    dns_begin_response(&a, &q, buffer, udp && q.offered < most ? q.offered : most);
    enum dns_code code = q.code;
    a.recursion = view->recursion && !view->closed;
    z->scanned = z->parsed = 0;
    z->udp = udp;
    z->query = z->failed_over = false;
    z->forward = outcome->forward = (struct dns_zone_forward){ 0 };
    if (code == DNS_OK) {
        l.zone = z;
        l.view = view;
        l.answer = &a;
        l.type = q.type;
        l.owner = DNS_QUESTION_NAME;
        l.cnames = 0;
        l.domain = NULL;
        code = look(&l, &q);
        a.authoritative = code == DNS_OK || code == DNS_NXDOMAIN;
        if (a.authoritative && !a.counts[DNS_ANSWERS] && !a.cut && l.domain)
            dns_zone_put_soa(&l);
    }
    outcome->query = z->query;
    outcome->failed_over = z->failed_over;
    if (z->forward.name_len && a.recursion && q.recursive)
        outcome->forward = (struct dns_zone_forward){ z->forward.name_at, z->forward.name_len,
                                                      a.len, a.counts[DNS_ANSWERS], a.scope };
    return finish(&a, code, udp, outcome);
}

size_t dns_zone_merge_recursor_reply(const struct dns_zone_settings *settings, struct span message,
                                     struct span reply, bool udp, uint8_t *buffer, size_t most,
                                     struct dns_zone_outcome *outcome)
{
    const struct dns_zone_forward *f = &outcome->forward;
    struct dns_question q;
    struct dns_response a;
    CHECK(dns_parse_query(message, &q) && f->name_len);
    dns_begin_response(&a, &q, buffer, udp && q.offered < most ? q.offered : most);
    a.recursion = true;
    a.authoritative = reply.len && f->cnames;
    /* Answer SERVFAIL if no recursor replied, even if we already have a CNAME record for the
     * answer. Sending the CNAME alone would tell clients that its target has no addresses. */
    if (!reply.len)
        return finish(&a, DNS_SERVFAIL, udp, outcome);
    if (!f->cnames)
        return finish(&a, dns_copy_recursor_reply(&a, reply), udp, outcome);
    a.len = f->len;
    a.counts[DNS_ANSWERS] = f->cnames;
    a.scope = f->scope;
    dns_copy_addresses_from_recursor_reply(&a, reply, f->name_at, settings->answer_limit);
    return finish(&a, DNS_OK, udp, outcome);
}
