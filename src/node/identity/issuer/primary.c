/* The issuer that oidc-issuer names, whose settings can change while the member runs.
 *
 * Its place in identity.issuers is never freed, because calls and requests to the issuer may refer
 * to it. identity.oidc points to it only while there is an issuer. */
#include <stdio.h>
#include "io/charset/charset.h"
#include "node/identity/oidc_int.h"

enum { SECRET_MAX = 4096, SECRET_FILE_BYTES_MAX = 256 << 10 };

/* Reads the client secret from the first line of the file, which should be readable only by its
 * owner. */
static bool read_secret(const char *path, struct buf *out)
{
    FILE *f = fopen(path, "re");
    struct buf bytes;
    struct arena arena;
    struct span text;
    buf_open(&bytes, out->alloc);
    arena_open(&arena, out->alloc);
    for (int c; f && bytes.len < SECRET_FILE_BYTES_MAX && (c = getc(f)) != EOF;)
        buf_u8(&bytes, (uint8_t)c);
    if (f)
        fclose(f);
    /* A secret that is not text is used as it is. */
    if (charset_decode(buf_all(&bytes), NULL, &arena, &text))
        text = buf_all(&bytes);
    struct span rest = text;
    buf_span(out, span_cut(&rest, '\n'));
    if (text.len)
        mem_wipe((void *)(uintptr_t)text.data, text.len);
    buf_close_wiped(&bytes);
    arena_close(&arena);
    return out->len > 0 && out->len <= SECRET_MAX;
}

static struct oidc_settings settings_of(const struct params *p)
{
    return (struct oidc_settings){
        "",          p->oidc_issuer,  p->oidc_audience, p->oidc_client_id, p->oidc_user_claim,
        p->oidc_map, p->oidc_tenants, p->oidc_ca_file,  p->oidc_require,   p->oidc_groups_claim
    };
}

static const char *find_error(struct node *n, const struct params *p)
{
    struct oidc_settings is = settings_of(p);
    struct oidc_rule rules[OIDC_RULES_MAX];
    size_t n_rules;
    if (!p->oidc_issuer[0])
        return p->oidc_require[0] ? "oidc-require needs oidc-issuer; in oidc-issuers-file, set "
                                    "\"require\" instead"
                                  : NULL;
    if (oidc_issuer_index(n, span_text(p->oidc_issuer)))
        return "oidc-issuer is also named in oidc-issuers-file; remove it from one of them";
    return oidc_validate_settings(&is, rules, &n_rules);
}

bool oidc_check_settings(struct node *n, const struct params *p, char *why)
{
    const char *error = find_error(n, p);
    return !error || param_reject(why, "%s", error);
}

static void configure(struct node *n)
{
    const struct params *p = &n->params;
    struct identity *all = n->state.identity;
    struct oidc *o = all->issuers[0] ? all->issuers[0] : oidc_open_issuer(n, 0);
    if (!o->revision++)
        o->job.fetch.ca_file = p->oidc_ca_file;
    o->is = settings_of(p);
    snprintf(o->audiences, sizeof(o->audiences), "%s,%s", p->oidc_audience, p->oidc_client_id);
    all->oidc = p->oidc_issuer[0] ? o : NULL;
    if (!all->oidc || !oidc_parse_role_mappings(span_text(p->oidc_map), o->rules, &o->n_rules))
        o->n_rules = 0;
}

/* A member with a client secret accepts no stored issuer but its own, so the secret is read now. */
const char *oidc_open_primary(struct node *n)
{
    const char *error = find_error(n, &n->params);
    if (error || !n->params.oidc_issuer[0])
        return error;
    configure(n);
    const char *path = n->params.oidc_client_secret_file;
    if (path[0] && !read_secret(path, &n->state.identity->oidc->secret))
        return "oidc-client-secret-file cannot be read, is empty or too long";
    return oidc_prepare_requests(&n->state.identity->oidc->is);
}

#define DIFFERS(field) (strcmp(a->field, b->field) != 0)

/* The tenants count, because they decide whether the discovery document is accepted. */
static bool clients_differ(const struct params *a, const struct params *b)
{
    return DIFFERS(oidc_issuer) || DIFFERS(oidc_client_id) || DIFFERS(oidc_tenants);
}

bool oidc_token_settings_differ(const struct params *a, const struct params *b)
{
    return clients_differ(a, b) || DIFFERS(oidc_audience) || DIFFERS(oidc_user_claim) ||
           DIFFERS(oidc_map) || DIFFERS(oidc_require) || DIFFERS(oidc_groups_claim);
}

static void forget_issuer(struct oidc *o)
{
    o->client_epoch++;
    o->discovery = (struct oidc_discovery){ .issuer = SPAN_NONE };
    o->keys_ms = o->fault_ms = o->quiet_ms = 0;
    o->due = false;
    oidc_withdraw_keys(o);
    oidc_restart_fetching(o);
}

void oidc_on_settings_changed(struct node *n, const struct params *before)
{
    struct identity *all = n->state.identity;
    bool judges_anew = oidc_token_settings_differ(before, &n->params);
    if (judges_anew)
        configure(n);
    if (clients_differ(before, &n->params))
        forget_issuer(all->issuers[0]);
    else if (all->oidc && all->oidc->discovery.issuer.len)
        oidc_adapt_scopes(all->oidc);
    if (judges_anew || before->oidc_role_ttl != n->params.oidc_role_ttl) {
        token_cache_clear(&all->logins.seen);
        all->logins.generation++;
        all->expiry_scan_ms = 0;
    }
}

bool oidc_key_is_primary_or_withdrawn(const struct node *n, uint64_t fingerprint)
{
    const struct oidc *o = n->state.identity->oidc;
    for (size_t i = 0; o && i < o->keys.n; i++)
        if (o->keys.items[i].fingerprint == fingerprint)
            return true;
    return oidc_signing_key_was_removed_by_issuer(n, fingerprint);
}
