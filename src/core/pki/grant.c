/* Converts between a project's grant and its role. The role permits each listed name as a bare
 * domain, and each "*.domain" as a glob. */
#include "base/format.h"
#include "core/pki/pki_int.h"

enum { DAY_S = 86400, LIFETIME_S_MAX = 20 * 366 * DAY_S };

/* A URI may end in a slash and a star, for all paths below it. */
static bool is_uri_pattern(struct span name)
{
    bool below = name.len > 2 && span_is(span_from(name, name.len - 2), "/*");
    return pki_is_uri(span_of(name.data, name.len - below));
}

const char *pki_check_grant(const struct pki_role *r, struct arena *arena)
{
    struct cert_list hosts = r->allowed_domains, uris = r->allowed_uri_sans;
    if (!r->project.len || !r->environment.len)
        return "a grant needs a project and an environment";
    if (!r->allow_bare_domains || !r->allow_glob_domains || r->allow_subdomains ||
        r->allow_any_name || r->allow_localhost || !r->enforce_hostnames ||
        r->allow_ip_sans != (r->allowed_ip_ranges.n > 0))
        return "a role with a project is a grant, which permits only its listed names; change it "
               "with `confman pki allow`";
    if (!hosts.n && !uris.n && !r->allow_ip_sans)
        return "a grant needs at least one name or IP range";
    for (size_t i = 0; i < hosts.n + uris.n; i++) {
        struct span name = i < hosts.n ? hosts.items[i] : uris.items[i - hosts.n];
        if (pki_canonical_ip(name, arena).len)
            return arena_format(arena, "%s is an IP address; list it among the IP ranges",
                                pki_quote(name, arena));
        if (i < hosts.n ? !pki_is_host(name) && !pki_is_email(name) : !is_uri_pattern(name))
            return arena_format(arena,
                                "%s is not a name for a grant; use shop.example.com, "
                                "*.example.com or a URI, in ASCII and without a final dot",
                                pki_quote(name, arena));
    }
    return NULL;
}

const char *pki_role_from_grant(const struct pki_grant *g, struct arena *arena,
                                struct pki_role *out)
{
    if (g->names.n > PKI_ROLE_LIST_MAX || g->ips.n > PKI_ROLE_LIST_MAX)
        return arena_format(arena, "a grant has at most %d names and as many IP ranges",
                            PKI_ROLE_LIST_MAX);
    if (g->ttl_s < 0 || g->max_ttl_s < 0 || g->max_ttl_s > LIFETIME_S_MAX)
        return "a grant's lifetimes must be from 1 second to 20 years";
    struct span *hosts = ARENA_ARRAY(arena, struct span, g->names.n);
    struct span *uris = ARENA_ARRAY(arena, struct span, g->names.n);
    struct pki_role r = pki_default_role();
    for (size_t i = 0; i < g->names.n; i++) {
        struct span name = g->names.items[i];
        if (span_contains(name, SPAN("://")) || span_starts(name, SPAN("urn:")))
            uris[r.allowed_uri_sans.n++] = name;
        else
            hosts[r.allowed_domains.n++] = ascii_lower_copy(name, arena);
    }
    r.allowed_domains.items = hosts;
    r.allowed_uri_sans.items = uris;
    r.project = g->project;
    r.environment = g->environment;
    r.allow_bare_domains = r.allow_glob_domains = true;
    r.allow_localhost = r.require_cn = false;
    r.basic_constraints_valid_for_non_ca = true;
    r.allow_wildcard_certificates = g->wildcards;
    r.allow_ip_sans = g->ips.n > 0;
    r.allowed_ip_ranges = g->ips;
    r.max_ttl_s = g->max_ttl_s ? g->max_ttl_s : (int64_t)PKI_GRANT_MAX_TTL_DAYS * DAY_S;
    r.ttl_s = g->ttl_s ? g->ttl_s : (int64_t)PKI_GRANT_TTL_DAYS * DAY_S;
    if (!g->ttl_s && r.ttl_s > r.max_ttl_s)
        r.ttl_s = r.max_ttl_s;
    *out = r;
    return r.project.len ? pki_check_role(out, arena) : pki_check_grant(out, arena);
}

struct pki_grant pki_grant_from_role(const struct pki_role *r, struct arena *arena)
{
    struct cert_list hosts = r->allowed_domains, uris = r->allowed_uri_sans;
    struct span *names = ARENA_ARRAY(arena, struct span, hosts.n + uris.n);
    for (size_t i = 0; i < hosts.n + uris.n; i++)
        names[i] = i < hosts.n ? hosts.items[i] : uris.items[i - hosts.n];
    return (struct pki_grant){ .project = r->project,
                               .environment = r->environment,
                               .names = { names, hosts.n + uris.n },
                               .ips = r->allowed_ip_ranges,
                               .wildcards = r->allow_wildcard_certificates,
                               .ttl_s = r->ttl_s,
                               .max_ttl_s = r->max_ttl_s };
}
