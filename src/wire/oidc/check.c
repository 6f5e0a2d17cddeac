/* Validates the claims of an OIDC token, and explains why a token is rejected. */
#include "base/check.h"
#include "base/text.h"
#include "wire/oidc/oidc_int.h"

enum { LOGOUT_AGE_S = 300 }; /* lifetime of a logout token that has no "exp" */

static bool list_contains(struct span list, struct span word)
{
    while (list.len) {
        struct span one;
        if (!oidc_split_at_byte(&list, ',', false, &one)) {
            one = list;
            list = SPAN_NONE;
        }
        if (word.len && span_equal(one, word))
            return true;
    }
    return false;
}

/* True if the token's issuer equals `wanted`. For a multi-tenant provider, `wanted` may contain
 * "{tenantid}", which stands for the tenant that the token names. */
static bool is_issuer(const struct oidc_claims *c, struct span wanted)
{
    static const struct span hole = { (const uint8_t *)"{tenantid}", 10 };
    const uint8_t *at = memmem(wanted.data, wanted.len, hole.data, hole.len);
    if (!at)
        return span_equal(c->issuer, wanted);
    struct span front = span_of(wanted.data, (size_t)(at - wanted.data));
    struct span back = span_from(wanted, front.len + hole.len);
    size_t len = front.len + c->tenant.len + back.len;
    return c->tenant.len && c->issuer.len == len && span_starts(c->issuer, front) &&
           span_equal(span_of(c->issuer.data + front.len, c->tenant.len), c->tenant) &&
           span_equal(span_from(c->issuer, front.len + c->tenant.len), back);
}

static bool has_our_audience(const struct oidc_claims *c, struct span audiences)
{
    for (size_t i = 0; i < c->n_audiences; i++)
        if (list_contains(audiences, c->audiences[i]))
            return true;
    return false;
}

static bool user_is_valid(const struct oidc_claims *c)
{
    for (size_t i = 0; i < c->user.len; i++)
        if (c->user.data[i] < 0x20 || c->user.data[i] == 0x7f)
            return false;
    return c->user.len && c->user.len <= OIDC_USER_MAX && !c->email_unproven;
}

bool oidc_is_login_token_type(struct span type)
{
    static const char suffix[] = "+jwt", access[] = "at+jwt", media[] = "application/";
    char text[32] = "";
    if (type.len >= sizeof(text))
        return false;
    for (size_t i = 0; i < type.len; i++) /* media types are case-insensitive */
        text[i] = (char)ascii_lower(type.data[i]);
    const char *name =
        strncmp(text, media, sizeof(media) - 1) == 0 ? text + sizeof(media) - 1 : text;
    size_t len = strlen(name), tail = sizeof(suffix) - 1;
    bool named = len >= tail && strcmp(name + len - tail, suffix) == 0;
    return !named || strcmp(name, access) == 0;
}

/* Runs the checks that are common to all kinds of tokens. */
static enum oidc_fault check_common(const struct oidc_claims *c,
                                    const struct oidc_expected_claims *w)
{
    if (!is_issuer(c, w->issuer) || (w->signer.len && !is_issuer(c, w->signer)))
        return OIDC_ISSUER;
    if (w->tenants.len && !list_contains(w->tenants, c->tenant))
        return OIDC_TENANT;
    if (!has_our_audience(c, w->audiences))
        return OIDC_AUDIENCE;
    if (!c->has_expiry || c->expires_s <= w->now_s - OIDC_SKEW_S)
        return OIDC_EXPIRED;
    if (c->not_before_s > w->now_s + OIDC_SKEW_S || c->issued_s > w->now_s + OIDC_SKEW_S)
        return OIDC_EARLY;
    return OIDC_FINE;
}

enum oidc_fault oidc_validate_claims(const struct oidc_claims *c,
                                     const struct oidc_expected_claims *w)
{
    enum oidc_fault f = is_issuer(c, w->issuer) && c->event ? OIDC_KIND : check_common(c, w);
    if (f != OIDC_FINE)
        return f;
    /* If confman started this login, the token must contain the nonce that confman sent. If it
     * names an authorized party (azp), that must be one of our audiences (OIDC Core 3.1.3.7). */
    if (w->nonce.len && (!span_equal(c->nonce, w->nonce) ||
                         (c->party.len && !list_contains(w->audiences, c->party))))
        return OIDC_NONCE;
    if (c->unmet.len)
        return OIDC_CLAIM;
    return user_is_valid(c) ? OIDC_FINE : OIDC_USER;
}

enum oidc_fault oidc_validate_logout_claims(const struct oidc_claims *c,
                                            const struct oidc_expected_claims *w)
{
    struct oidc_claims ends = *c;
    if (!ends.has_expiry && ends.issued_s) { /* older providers omit "exp" */
        ends.has_expiry = true;
        ends.expires_s = ends.issued_s + LOGOUT_AGE_S;
    }
    enum oidc_fault f = check_common(&ends, w);
    bool good = c->logout && !c->nonce.len && (c->subject.len || c->session.len);
    return f != OIDC_FINE ? f : good ? OIDC_FINE : OIDC_KIND;
}

const char *oidc_validation_error_name(enum oidc_fault f)
{
    static const char *const names[] = {
        [OIDC_FINE] = "none",         [OIDC_ISSUER] = "issuer",   [OIDC_TENANT] = "tenant",
        [OIDC_AUDIENCE] = "audience", [OIDC_EXPIRED] = "expired", [OIDC_EARLY] = "clock",
        [OIDC_NONCE] = "nonce",       [OIDC_USER] = "user",       [OIDC_KIND] = "kind",
        [OIDC_FORM] = "form",         [OIDC_CLIENT] = "client",   [OIDC_SIGNATURE] = "signature",
        [OIDC_CODE] = "code",         [OIDC_DENIED] = "denied",   [OIDC_CLAIM] = "claim",
    };
    CHECK(f < OIDC_FAULTS);
    return names[f];
}

static void explain_user(struct buf *b, const struct oidc_claims *c)
{
    int n = oidc_clamp_length(c->user_claim, 100);
    const char *name = (const char *)c->user_claim.data;
    if (c->email_unproven)
        buf_text(b, "its email is not marked as verified (email_verified)");
    else if (!c->user.len)
        buf_format(b, "it has no claim %.*s, which oidc-user-claim requires", n, name);
    else
        buf_format(b, "its claim %.*s is longer than %d bytes, or has control characters", n, name,
                   OIDC_USER_MAX);
}

static void explain_audience(struct buf *b, const struct oidc_claims *c,
                             const struct oidc_expected_claims *w)
{
    struct span first = c->n_audiences ? c->audiences[0] : SPAN_NONE;
    struct span ours = w->audiences;
    while (ours.len && ours.data[0] == ',')
        ours = span_from(ours, 1);
    buf_format(b, "it was issued for the audience \"%.*s\"%s, not for %.*s",
               oidc_clamp_length(first, 100), (const char *)first.data,
               c->n_audiences > 1 ? " and others" : "", oidc_clamp_length(ours, 150),
               (const char *)ours.data);
}

static void explain_time(struct buf *b, const struct oidc_claims *c,
                         const struct oidc_expected_claims *w, bool early)
{
    int64_t from = c->issued_s > c->not_before_s ? c->issued_s : c->not_before_s;
    if (early)
        buf_format(b,
                   "it is not valid for another %lld s: the clocks of this server and of the "
                   "issuer differ",
                   (long long)(from - w->now_s));
    else if (c->has_expiry)
        buf_format(b, "it expired %lld s ago, by this server's clock",
                   (long long)(w->now_s - c->expires_s));
    else
        buf_text(b, "it has no expiry time");
}

static void explain_error(struct buf *b, enum oidc_fault f, const struct oidc_claims *c,
                          const struct oidc_expected_claims *w)
{
    if (f == OIDC_ISSUER && w->signer.len && is_issuer(c, w->issuer))
        buf_text(b, "its signing key belongs to another tenant");
    else if (f == OIDC_ISSUER)
        buf_format(b, "it is from the issuer \"%.*s\", not from %.*s",
                   oidc_clamp_length(c->issuer, 150), (const char *)c->issuer.data,
                   oidc_clamp_length(w->issuer, 150), (const char *)w->issuer.data);
    else if (f == OIDC_TENANT)
        buf_format(b, "it is from the tenant \"%.*s\", which oidc-tenants does not list",
                   oidc_clamp_length(c->tenant, 100), (const char *)c->tenant.data);
    else if (f == OIDC_AUDIENCE)
        explain_audience(b, c, w);
    else if (f == OIDC_EXPIRED || f == OIDC_EARLY)
        explain_time(b, c, w, f == OIDC_EARLY);
    else if (f == OIDC_NONCE)
        buf_text(b, "its nonce does not match this login");
    else if (f == OIDC_USER)
        explain_user(b, c);
    else if (f == OIDC_CLAIM)
        buf_format(b,
                   "its claim %.*s is missing or does not have a value that this server requires",
                   oidc_clamp_length(c->unmet, 128), (const char *)c->unmet.data);
    else
        buf_text(b, "its type cannot be used to log in");
}

const char *oidc_validation_error_text(enum oidc_fault f, const struct oidc_claims *c,
                                       const struct oidc_expected_claims *w, struct arena *arena)
{
    struct buf b;
    CHECK(f > OIDC_FINE && f <= OIDC_KIND);
    buf_open(&b, arena->alloc);
    explain_error(&b, f, c, w);
    return arena_take_text(arena, &b);
}
