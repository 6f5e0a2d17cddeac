/* Encodes the shared record of the certificate authority (CA) and advances its rotation. */
#include "core/authority/authority_int.h"
#include "base/text.h"

static void layout(struct codec *c, struct ca_state *a)
{
    int64_t n = (int64_t)a->n_revoked;
    format(c);
    text(c, &a->domain);
    number(c, &a->ttl_s);
    number(c, &a->version);
    number(c, &a->epoch);
    number(c, &a->step);
    number(c, &a->step_until_s);
    for (struct ca_signer *s = a->signers; s < a->signers + ca_signer_count(a); s++) {
        text(c, &s->root);
        text(c, &s->root_key);
        text(c, &s->issuer);
        text(c, &s->issuer_key);
        text(c, &s->revocations);
        number(c, &s->root_until_s);
        number(c, &s->issuer_until_s);
        c->bad |= !s->issuer.len;
    }
    text(c, &a->retired);
    number(c, &n);
    c->bad |= n > AUTHORITY_REVOKED_MAX || a->step > AUTHORITY_SWITCHED;
    for (a->n_revoked = 0; !c->bad && a->n_revoked < (size_t)n; a->n_revoked++) {
        text(c, &a->revoked[a->n_revoked]);
        number(c, &a->revoked_until_s[a->n_revoked]);
    }
}

bool ca_decode_state(struct span value, struct arena *arena, struct ca_state *out)
{
    struct codec c = { .in = value };
    *out =
        (struct ca_state){ .revoked = ARENA_ARRAY(arena, struct span, AUTHORITY_REVOKED_MAX),
                           .revoked_until_s = ARENA_ARRAY(arena, int64_t, AUTHORITY_REVOKED_MAX) };
    layout(&c, out);
    return !c.bad && !c.in.len;
}

void ca_encode_state(const struct ca_state *a, struct buf *out)
{
    struct ca_state copy = *a;
    layout(&(struct codec){ .out = out }, &copy);
}

static void join_layout(struct codec *c, struct ca_join_token *j)
{
    format(c);
    text(c, &j->service);
    number(c, &j->uses);
    number(c, &j->until_s);
    text(c, &j->last);
}

bool ca_decode_join_token(struct span value, struct ca_join_token *out)
{
    struct codec c = { .in = value };
    join_layout(&c, out);
    return !c.bad && !c.in.len;
}

void ca_encode_join_token(const struct ca_join_token *j, struct buf *out)
{
    struct ca_join_token copy = *j;
    join_layout(&(struct codec){ .out = out }, &copy);
}

/* ---- rotation steps ---- */

size_t ca_signer_count(const struct ca_state *a)
{
    return a->step == AUTHORITY_STEADY ? 1 : 2;
}

const struct ca_signer *ca_active_signer(const struct ca_state *a)
{
    return &a->signers[a->step == AUTHORITY_SWITCHED];
}

struct span ca_concat_pem(struct span first, struct span second, struct arena *arena)
{
    if (!first.len)
        return second;
    if (!second.len || span_equal(first, second))
        return first;
    uint8_t *out = arena_alloc(arena, first.len + second.len);
    memcpy(mempcpy(out, first.data, first.len), second.data, second.len);
    return span_of(out, first.len + second.len);
}

void ca_build_trust_bundle(const struct ca_state *a, struct arena *arena,
                           struct ca_trust_bundle *out)
{
    const struct ca_signer *old = a->signers, *new = old + ca_signer_count(a) - 1;
    out->version = a->version;
    out->roots = ca_concat_pem(old->root, new->root, arena);
    out->revocations = ca_concat_pem(old->revocations, new->revocations, arena);
    out->issuers = ca_concat_pem(old->issuer, new->issuer, arena);
    out->renewers = ca_concat_pem(out->issuers, a->retired, arena);
}

enum ca_rotation_task ca_next_rotation_task(const struct ca_state *a, int64_t now_s)
{
    const struct ca_signer *s = &a->signers[0];
    /* During a rotation, advance to the next step at the step's deadline. Advance earlier if the
     * old issuer has expired, because all certificates that it signed have then expired too. */
    if (a->step != AUTHORITY_STEADY)
        return now_s >= a->step_until_s || now_s >= s->issuer_until_s ? AUTHORITY_ADVANCE
                                                                      : AUTHORITY_WAIT;
    if (!s->root_key.len)
        return AUTHORITY_WAIT;
    if (s->root_until_s - now_s < AUTHORITY_ROOT_LEFT_S)
        return AUTHORITY_NEW_ROOT;
    return s->issuer_until_s - now_s < AUTHORITY_ISSUER_S / 2 ? AUTHORITY_NEW_ISSUER
                                                              : AUTHORITY_WAIT;
}

void ca_advance_rotation(struct ca_state *a, int64_t now_s, bool forced)
{
    a->epoch++;
    /* Never move the rotation step's deadline earlier: certificates that were already issued may
     * have a longer TTL than the current setting. */
    if (a->step_until_s < now_s + a->ttl_s)
        a->step_until_s = now_s + a->ttl_s;
    if (a->step++ < AUTHORITY_SWITCHED)
        return;
    a->step = AUTHORITY_STEADY;
    a->step_until_s = 0;
    a->retired = forced ? SPAN_NONE : a->signers[0].issuer;
    a->signers[0] = a->signers[1];
}

bool ca_is_serial_revoked(const struct ca_state *a, struct span serial)
{
    return span_list_contains(a->revoked, a->n_revoked, serial);
}

bool ca_revoke_serial(struct ca_state *a, struct span serial, int64_t now_s, bool evict_if_full)
{
    size_t kept = 0;
    /* Certificates stay on the revocation list after they expire. An expired one is removed only to
     * make room in a full list. The reason is that our clock may be wrong: if the certificate has
     * not really expired, removing it from the list makes it valid again. */
    evict_if_full =
        evict_if_full && a->n_revoked == AUTHORITY_REVOKED_MAX && !ca_is_serial_revoked(a, serial);
    for (size_t i = 0; i < a->n_revoked; i++)
        if (evict_if_full && a->revoked_until_s[i] <= now_s) {
            evict_if_full = false;
        } else if (!span_equal(a->revoked[i], serial)) {
            a->revoked[kept] = a->revoked[i];
            a->revoked_until_s[kept++] = a->revoked_until_s[i];
        }
    a->n_revoked = kept;
    if (kept == AUTHORITY_REVOKED_MAX)
        return false;
    a->revoked[kept] = serial;
    a->revoked_until_s[a->n_revoked++] = now_s + AUTHORITY_TTL_MAX_S + AUTHORITY_GRACE_S;
    return true;
}
