/* Decides a request for a certificate by a role. */
#include "base/format.h"
#include "base/lifetime.h"
#include "core/bearer/bearer.h"
#include "core/pki/pki_int.h"
#include "core/policy/policy.h"

struct decision {
    const struct pki_role *role;
    struct arena *arena;
    struct cert_names *out;
    struct span *names[CERT_NAME_TYPES]; /* the items of `out` */
};

/* ---- which names a role permits; the names are well formed ---- */

static bool is_wildcard(struct span host)
{
    return span_starts(host, SPAN("*."));
}

static bool is_below(struct span host, struct span domain)
{
    return host.len > domain.len && host.data[host.len - domain.len - 1] == '.' &&
           span_equal(span_from(host, host.len - domain.len), domain);
}

static bool matches(struct decision *d, struct span pattern, struct span name)
{
    return policy_glob_matches(arena_text(d->arena, pattern), arena_text(d->arena, name));
}

static bool is_local(const struct pki_role *r, struct span host, struct span local)
{
    return span_equal(span_from(host, is_wildcard(host) ? 2 : 0), local) ||
           (r->allow_subdomains && is_below(host, local));
}

/* `name` is a host, an e-mail address or free text. As in Vault, the case of letters is ignored
 * except for localhost and for a subdomain other than "*". */
static bool permits_domain(struct decision *d, struct span name)
{
    const struct pki_role *r = d->role;
    struct span host = name;
    if (span_contains(name, SPAN("@")))
        span_cut(&host, '@');
    if (is_wildcard(host) && !r->allow_wildcard_certificates)
        return false;
    if (r->allow_any_name || (r->allow_localhost && (is_local(r, host, SPAN("localhost")) ||
                                                     is_local(r, host, SPAN("localdomain")))))
        return true;
    struct span whole = ascii_lower_copy(name, d->arena);
    for (size_t i = 0; i < r->allowed_domains.n; i++) {
        struct span domain = r->allowed_domains.items[i],
                    lower = ascii_lower_copy(domain, d->arena);
        bool is_bare =
            span_equal(whole, lower) || span_equal(span_from(whole, name.len - host.len), lower);
        bool is_sub = is_below(host, domain) ||
                      (is_wildcard(whole) && span_equal(span_from(whole, 2), lower));
        if ((r->allow_bare_domains && is_bare) || (r->allow_subdomains && is_sub) ||
            (r->allow_glob_domains && span_contains(lower, SPAN("*")) && matches(d, lower, whole)))
            return true;
    }
    return false;
}

static bool permits(struct decision *d, enum cert_name_type type, struct span name)
{
    const struct pki_role *r = d->role;
    if (type == CERT_EMAIL && r->project.len) /* a grant's domains do not include their mailboxes */
        return span_list_contains(r->allowed_domains.items, r->allowed_domains.n,
                                  ascii_lower_copy(name, d->arena));
    if (type == CERT_DNS || type == CERT_EMAIL)
        return permits_domain(d, name);
    if (type == CERT_IP && (!r->allow_ip_sans || !r->allowed_ip_ranges.n))
        return r->allow_ip_sans;
    struct cert_list list = type == CERT_IP ? r->allowed_ip_ranges : r->allowed_uri_sans;
    for (size_t i = 0; i < list.n; i++)
        if (type == CERT_IP ? bearer_networks_have(list.items[i], name)
                            : matches(d, list.items[i], name))
            return true;
    return false;
}

/* ---- names ---- */

static const char *refuse_name(struct decision *d, const char *noun, struct span name)
{
    const struct pki_role *r = d->role;
    const char *text = pki_quote(name, d->arena);
    if (!r->project.len)
        return arena_format(d->arena, "%s %s not allowed by this role", noun, text);
    bool needs_option = is_wildcard(name) && !r->allow_wildcard_certificates;
    return arena_format(d->arena,
                        "the %s %s is not allowed for project %.*s in %.*s; ask root to allow it "
                        "with `confman pki allow%s`",
                        noun, text, SPAN_ARG(r->project), SPAN_ARG(r->environment),
                        needs_option ? " --wildcards" : "");
}

/* Returns the name as a certificate has it, or nothing if it is malformed. */
static struct span canonical(enum cert_name_type type, struct span name, struct arena *arena)
{
    if (type == CERT_IP)
        return pki_canonical_ip(name, arena);
    if (type == CERT_DNS)
        return pki_is_host(name) ? ascii_lower_copy(name, arena) : SPAN_NONE;
    return (type == CERT_EMAIL ? pki_is_email(name) : pki_is_uri(name)) ? name : SPAN_NONE;
}

/* Checks a name, and makes it an alternative name if `add` is true. */
static const char *take_name(struct decision *d, enum cert_name_type type, struct span name,
                             bool add)
{
    static const struct {
        const char *noun, *form;
    } words[CERT_NAME_TYPES] = {
        { "name", "letters, digits and hyphens between dots, with xn-- for other letters, no "
                  "final dot, and \"*\" only as the first label" },
        { "e-mail address", "the form name@example.com" },
        { "IP address", "the form 10.0.0.1 or fd00::1" },
        { "URI", "the form scheme://host/path, without a login, escapes or a fragment" },
    };
    struct span plain = canonical(type, name, d->arena);
    if (!plain.len)
        return arena_format(d->arena, "the %s %s is malformed; use %s", words[type].noun,
                            pki_quote(name, d->arena), words[type].form);
    if (!permits(d, type, type == CERT_IP || d->role->project.len ? plain : name))
        return refuse_name(d, words[type].noun, name);
    if (add && !span_list_contains(d->names[type], d->out->of[type].n, plain))
        d->names[type][d->out->of[type].n++] = plain;
    return NULL;
}

/* Old clients take the common name for a host, so it is checked even if it is no alternative
 * name. */
static const char *take_common_name(struct decision *d, struct span name, bool add)
{
    const struct pki_role *r = d->role;
    d->out->common_name = name;
    if (!name.len)
        return r->require_cn ? "the role requires a common name; set common_name, or put one in "
                               "the CSR"
                             : NULL;
    if (span_contains(name, SPAN("@")))
        return take_name(d, CERT_EMAIL, name, add);
    if (r->project.len && pki_canonical_ip(name, d->arena).len)
        return take_name(d, CERT_IP, name, add);
    if (r->enforce_hostnames || !pki_is_free_text(name))
        return take_name(d, CERT_DNS, name, add);
    if (!pki_is_common_name(name))
        return arena_format(d->arena,
                            "the common name %s is malformed; use shorter text, without \"*\", "
                            "control characters or empty parts between dots",
                            pki_quote(name, d->arena));
    return permits_domain(d, name) ? NULL : refuse_name(d, "common name", name);
}

static enum cert_name_type sort_name(enum cert_name_type type, struct span name)
{
    return type == CERT_DNS && span_contains(name, SPAN("@")) ? CERT_EMAIL : type;
}

/* Vault drops such names silently, and returns a certificate that lacks them. */
static const char *find_dropped_name(struct decision *d, const struct cert_names *beside)
{
    for (enum cert_name_type t = 0; t < CERT_NAME_TYPES; t++)
        for (size_t i = 0; i < beside->of[t].n; i++) {
            struct span name = beside->of[t].items[i];
            enum cert_name_type type = sort_name(t, name);
            if (!span_list_contains(d->names[type], d->out->of[type].n,
                                    canonical(type, name, d->arena)))
                return arena_format(d->arena,
                                    "the name %s is not in the CSR, from which the role takes its "
                                    "names (use_csr_sans); put it in the CSR",
                                    pki_quote(name, d->arena));
        }
    return NULL;
}

/* A CSR with a malformed name is refused even if the role does not use its names. */
static const char *find_malformed_name(struct decision *d, const struct cert_names *csr)
{
    for (enum cert_name_type t = 0; t < CERT_NAME_TYPES; t++)
        for (size_t i = 0; i < csr->of[t].n; i++)
            if (!canonical(t, csr->of[t].items[i], d->arena).len)
                return take_name(d, t, csr->of[t].items[i], false);
    return NULL;
}

static size_t count_names(const struct cert_names *names)
{
    return names->of[CERT_DNS].n + names->of[CERT_EMAIL].n + names->of[CERT_IP].n +
           names->of[CERT_URI].n;
}

static const char *decide_names(struct decision *d, const struct pki_request *q)
{
    bool from_csr = q->csr && d->role->use_csr_sans;
    const struct cert_names *asked = from_csr ? q->csr : &q->names;
    struct span common = q->csr && d->role->use_csr_common_name && q->csr->common_name.len
                             ? q->csr->common_name
                             : q->names.common_name;
    if (count_names(asked) > PKI_NAMES_MAX)
        return arena_format(d->arena,
                            "a certificate has at most %d alternative names; ask for fewer",
                            PKI_NAMES_MAX);
    if (!count_names(asked) && !common.len)
        return "the request has no name; ask for at least one";
    for (int t = 0; t < CERT_NAME_TYPES; t++)
        d->out->of[t].items = d->names[t] =
            ARENA_ARRAY(d->arena, struct span, count_names(asked) + 1);
    const char *why = take_common_name(d, common, !q->exclude_cn_from_sans);
    for (enum cert_name_type t = 0; t < CERT_NAME_TYPES; t++)
        for (size_t i = 0; !why && i < asked->of[t].n; i++) {
            struct span name = asked->of[t].items[i];
            why = take_name(d, from_csr ? t : sort_name(t, name), name, true);
        }
    if (why || !q->csr)
        return why;
    return from_csr ? find_dropped_name(d, &q->names) : find_malformed_name(d, q->csr);
}

/* ---- the key and the lifetime ---- */

static const char *check_key(struct cert_key wanted, struct cert_key key, struct arena *arena)
{
    if (key.type && wanted.type && key.type != wanted.type)
        return arena_format(arena, "the role requires keys of type %s, but this one is %s",
                            pki_key_type_name(wanted.type), pki_key_type_name(key.type));
    bool has_size = key.type == CERT_KEY_RSA || (key.type == CERT_KEY_EC && wanted.bits < 2048);
    if (has_size && key.bits < wanted.bits)
        return arena_format(arena, "the role requires a key of at least %d bits, but this has %d",
                            wanted.bits, key.bits);
    return NULL;
}

/* Keeps the two largest units. */
static int64_t round_down(int64_t s)
{
    return s - s % (s >= 86400 ? 3600 : s >= 3600 ? 60 : 1);
}

static int64_t first_set(int64_t role_s, int64_t mount_s)
{
    return role_s ? role_s : mount_s ? mount_s : (int64_t)PKI_MOUNT_TTL_DAYS * 86400;
}

static const char *decide_lifetime(const struct pki_role *r, const struct pki_request *q,
                                   struct arena *arena, struct cert_profile *out)
{
    int64_t most = first_set(r->max_ttl_s, q->mount_max_ttl_s), ttl = q->ttl_s;
    if (q->ttl_s && q->until_s)
        return "give either ttl or not_after";
    if (ttl < 0 || (q->until_s && q->until_s <= q->now_s))
        return "the certificate would already have expired; ask for a later end";
    if (q->until_s)
        ttl = q->until_s - q->now_s;
    if (ttl > most)
        return arena_format(arena, "the lifetime %s is too long; ask for at most %s",
                            lifetime_format(ttl).text, lifetime_format(most).text);
    if (!ttl && (ttl = first_set(r->ttl_s, q->mount_ttl_s)) > most)
        ttl = most;
    if (q->issuer_until_s <= q->now_s)
        return "the CA has expired; root must replace it";
    int64_t left = q->issuer_until_s - q->now_s;
    if (ttl > left && r->project.len && !q->ttl_s && !q->until_s)
        ttl =
            left; /* A grant's renewals go on for as long as the CA lasts. Vault's roles refuse. */
    if (ttl > left)
        return arena_format(arena,
                            "a certificate for %s would outlive its CA, which expires in %s; ask "
                            "for a shorter lifetime, or have root replace the CA",
                            lifetime_format(ttl).text, lifetime_format(round_down(left)).text);
    out->from_s = q->now_s - (r->not_before_s ? r->not_before_s : PKI_BACKDATE_S);
    out->until_s = q->now_s + ttl;
    return NULL;
}

const char *pki_decide(const struct pki_role *role, const struct pki_request *request,
                       struct arena *arena, struct cert_profile *out)
{
    struct decision d = { .role = role, .arena = arena, .out = &out->names };
    *out = (struct cert_profile){ .marks_not_ca = role->basic_constraints_valid_for_non_ca };
    memcpy(out->subject, role->subject, sizeof(out->subject));
    const char *why = decide_names(&d, request);
    why = why ? why : check_key(role->key, request->key, arena);
    why = why ? why : decide_lifetime(role, request, arena, out);
    return why ? why : pki_read_usages(role, arena, out);
}
