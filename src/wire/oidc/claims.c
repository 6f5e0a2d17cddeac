/* Parses the rules that map claims to roles, and extracts the claims of an OIDC token. */
#include "base/number.h"
#include "wire/oidc/oidc_int.h"

enum { NAME_MAX_BYTES = 128 };

/* ---- rules ---- */

bool oidc_split_at_byte(struct span *rest, uint8_t at, bool at_last_occurrence, struct span *front)
{
    const uint8_t *place = rest->len == 0       ? NULL
                           : at_last_occurrence ? memrchr(rest->data, at, rest->len)
                                                : memchr(rest->data, at, rest->len);
    if (!place)
        return false;
    *front = span_of(rest->data, (size_t)(place - rest->data));
    *rest = span_from(*rest, front->len + 1);
    return true;
}

/* Removes and returns the part of *rest before its first unescaped comma, or else all of it. */
static struct span cut_entry(struct span *rest)
{
    size_t i = 0;
    while (i < rest->len && (rest->data[i] != ',' || (i && rest->data[i - 1] == '\\')))
        i++;
    struct span front = span_of(rest->data, i);
    *rest = i < rest->len ? span_from(*rest, i + 1) : SPAN_NONE;
    return front;
}

/* Splits "claim=value". */
static bool split_condition(struct span text, struct span *claim, struct span *value)
{
    *claim = SPAN_NONE;
    *value = text;
    return oidc_split_at_byte(value, '=', false, claim) && claim->len &&
           claim->len < NAME_MAX_BYTES && value->len;
}

/* Removes one mapping from the front of *text. */
static bool cut_rule(struct span *text, struct oidc_rule *r)
{
    struct span entry = cut_entry(text), first = entry, last, claim, value;
    for (; span_starts(*text, SPAN("and,")); entry = cut_entry(text)) {
        if (!split_condition(entry, &claim, &value))
            return false;
        *text = span_from(*text, strlen("and,"));
    }
    bool single = entry.data == first.data;
    if (!oidc_split_at_byte(&entry, ':', true, &last) || !split_condition(last, &claim, &value))
        return false;
    first = single ? last : first;
    const uint8_t *end = first.data + first.len;
    r->also = span_of(end, (size_t)(last.data + last.len - end));
    r->role = entry;
    return split_condition(first, &r->claim, &r->value) && r->role.len;
}

bool oidc_parse_role_mappings(struct span text, struct oidc_rule rules[OIDC_RULES_MAX], size_t *n)
{
    for (*n = 0; text.len; ++*n)
        if (*n == OIDC_RULES_MAX || !cut_rule(&text, &rules[*n]))
            return false;
    return true;
}

bool oidc_requirements_are_valid(struct span text)
{
    struct span claim, value;
    for (size_t n = 0; text.len; n++)
        if (n == OIDC_RULES_MAX || !split_condition(cut_entry(&text), &claim, &value))
            return false;
    return true;
}

/* ---- claims ---- */

/* Looks up a claim by a dotted path. A name can itself contain dots, as in
 * "https://x.example/groups", so the literal name is tried first. */
static const json_t *find_claim(const json_t *claims, struct span name)
{
    char text[NAME_MAX_BYTES];
    struct span front;
    if (name.len >= sizeof(text))
        return NULL;
    memcpy(text, name.data, name.len);
    text[name.len] = 0;
    const json_t *v = json_object_get(claims, text);
    for (size_t i = 0; i < name.len && !v; i++) {
        if (name.data[i] != '.')
            continue;
        front = span_of(name.data, i);
        text[i] = 0;
        const json_t *inner = json_object_get(claims, text);
        text[i] = '.';
        v = json_is_object(inner) ? find_claim(inner, span_from(name, front.len + 1)) : NULL;
    }
    return v;
}

/* True if `text` equals a rule's `value`, in which "\," stands for a comma. */
static bool is_value(struct span text, struct span value)
{
    size_t at = 0;
    for (size_t i = 0; i < value.len; i++, at++) {
        i += value.data[i] == '\\' && i + 1 < value.len && value.data[i + 1] == ',';
        if (at == text.len || text.data[at] != value.data[i])
            return false;
    }
    return at == text.len;
}

static bool claim_matches(const json_t *v, struct span value)
{
    bool any = span_is(value, "*");
    if (json_is_string(v))
        return json_string_length(v) > 0 && (any || is_value(jsonr_string_to_span(v), value));
    for (size_t i = 0; i < json_array_size(v); i++) {
        const json_t *one = json_array_get(v, i);
        if (json_is_string(one) && (any || is_value(jsonr_string_to_span(one), value)))
            return true;
    }
    return false;
}

/* Like claim_matches, but also accepts a boolean or a whole number. A mapping with a single claim
 * does not, because entries that matched nothing in release 0.3 would begin to grant roles. */
static bool condition_holds(const json_t *v, struct span value)
{
    int64_t number;
    if (json_is_boolean(v))
        return span_is(value, json_is_true(v) ? "true" : "false");
    if (json_is_integer(v))
        return number_read(value, &number) && number == json_integer_value(v);
    return claim_matches(v, value);
}

/* Reads an optional time claim, which may have a fraction. Returns false if it is present but not a
 * number from 0 to 2^53, the range in which a double is exact. */
static bool parse_time(const json_t *claims, const char *name, int64_t *out)
{
    static const double most = 9007199254740992;
    const json_t *v = json_object_get(claims, name);
    double d = json_number_value(v);
    *out = 0;
    if (!v)
        return true;
    if (!json_is_number(v) || !(d >= 0 && d < most))
        return false;
    *out = (int64_t)d;
    return true;
}

static bool parse_audiences(const json_t *v, struct arena *arena, struct oidc_claims *out)
{
    size_t n = json_is_string(v) ? 1 : json_array_size(v);
    if (n > OIDC_AUDIENCES_MAX)
        return false;
    out->audiences = ARENA_ARRAY(arena, struct span, n + 1);
    out->n_audiences = n;
    for (size_t i = 0; i < n; i++)
        out->audiences[i] =
            arena_copy(arena, jsonr_string_to_span(json_is_string(v) ? v : json_array_get(v, i)));
    return true;
}

/* The two sources of claims: the OIDC token, and the response of the userinfo endpoint. The token
 * takes precedence. */
struct sources {
    const json_t *token, *info;
};

static const json_t *find_in_sources(const struct sources *s, struct span name, const json_t **by)
{
    const json_t *v = find_claim(s->token, name);
    *by = v ? s->token : s->info;
    return v || !s->info ? v : find_claim(s->info, name);
}

/* True if the claim is true, 1, "true" or "1". Some issuers encode booleans as strings or
 * numbers. */
static bool is_true(const json_t *v)
{
    struct span text = jsonr_string_to_span(v);
    return json_is_true(v) || json_integer_value(v) == 1 || span_is(text, "true") ||
           span_is(text, "1");
}

static void extract_user(const struct sources *s, struct span name, struct arena *arena,
                         struct oidc_claims *out)
{
    const json_t *by;
    out->user_claim = name;
    out->user = arena_copy(arena, jsonr_string_to_span(find_in_sources(s, name, &by)));
    /* xms_edov is Azure AD's optional equivalent of email_verified. */
    out->email_unproven = span_is(name, "email") && out->user.len &&
                          !is_true(json_object_get(by, "email_verified")) &&
                          !is_true(json_object_get(by, "xms_edov"));
    out->lacks = !out->user.len;
}

/* Matches a rule with several conditions. One claim with another value is enough to decide it. */
static void match_conditions(const struct sources *s, const struct oidc_rule *rule, size_t i,
                             struct oidc_claims *out)
{
    struct span claim = rule->claim, value = rule->value, rest = span_from(rule->also, 1);
    bool missing = false, differs = false, all_from_info = true, info_differs = false;
    do {
        const json_t *by, *of = find_in_sources(s, claim, &by);
        bool other = of && !condition_holds(of, value);
        missing |= !of;
        differs |= other;
        all_from_info &= of && by == s->info;
        info_differs |= other && by == s->info;
        cut_entry(&rest); /* "and" */
    } while (split_condition(cut_entry(&rest), &claim, &value));
    out->there[i] = differs || !missing;
    out->from_userinfo[i] = all_from_info || info_differs;
    out->matched[i] = !differs && !missing;
    out->lacks |= !out->there[i];
}

static void match_rules(const struct sources *s, const struct oidc_rule *rules, size_t n,
                        struct arena *arena, struct oidc_claims *out)
{
    const json_t *by;
    out->matched = ARENA_ARRAY(arena, bool, n + 1);
    out->from_userinfo = ARENA_ARRAY(arena, bool, n + 1);
    out->there = ARENA_ARRAY(arena, bool, n + 1);
    for (size_t i = 0; i < n; i++) {
        if (rules[i].also.len) {
            match_conditions(s, &rules[i], i, out);
            continue;
        }
        const json_t *of = find_in_sources(s, rules[i].claim, &by);
        out->there[i] = of != NULL;
        out->from_userinfo[i] = of && by == s->info;
        out->matched[i] = claim_matches(of, rules[i].value);
        out->lacks = out->lacks || !of;
    }
}

/* True if `actual` has one of the values that the requirements list for `claim`. */
static bool has_listed_value(struct span requirements, struct span claim, const json_t *actual)
{
    struct span name, value;
    while (split_condition(cut_entry(&requirements), &name, &value))
        if (span_equal(name, claim) && condition_holds(actual, value))
            return true;
    return false;
}

void oidc_match_requirements(struct span json, struct span info, struct span requirements,
                             struct oidc_claims *c)
{
    if (!requirements.len)
        return;
    json_t *token = oidc_parse_json_object(json);
    json_t *more = info.len ? oidc_parse_json_object(info) : NULL;
    bool same = c->subject.len && span_equal(jsonr_get_text(more, "sub"), c->subject);
    struct sources s = { token, same ? more : NULL };
    struct span rest = requirements, claim, value;
    while (split_condition(cut_entry(&rest), &claim, &value)) {
        const json_t *by, *actual = find_in_sources(&s, claim, &by);
        c->lacks |= !actual;
        if (!c->unmet.len && !has_listed_value(requirements, claim, actual))
            c->unmet = claim;
    }
    json_decref(token);
    json_decref(more);
}

struct oidc_groups oidc_parse_groups(struct span json, struct span info, struct span claim,
                                     struct arena *arena)
{
    json_t *token = oidc_parse_json_object(json);
    json_t *more = info.len ? oidc_parse_json_object(info) : NULL;
    struct span subject = jsonr_get_text(token, "sub");
    bool same = subject.len && span_equal(jsonr_get_text(more, "sub"), subject);
    struct sources s = { token, same ? more : NULL };
    const json_t *by, *v = find_in_sources(&s, claim, &by);
    size_t n = json_is_string(v) ? 1 : json_array_size(v);
    struct oidc_groups groups = { ARENA_ARRAY(arena, struct span, n + 1), 0, v, v && by != token };
    for (size_t i = 0; i < n; i++) {
        struct span name = jsonr_string_to_span(json_is_string(v) ? v : json_array_get(v, i));
        if (name.len)
            groups.items[groups.n++] = arena_copy(arena, name);
    }
    json_decref(token);
    json_decref(more);
    return groups;
}

#define LOGOUT_EVENT "http://schemas.openid.net/event/backchannel-logout"

enum err oidc_parse_claims(struct span json, struct span info, struct span user_claim,
                           const struct oidc_rule *rules, size_t n_rules, struct arena *arena,
                           struct oidc_claims *out)
{
    *out = (struct oidc_claims){ .issuer = SPAN_NONE };
    json_t *v = oidc_parse_json_object(json),
           *more = info.len ? oidc_parse_json_object(info) : NULL;
    if (!v) {
        json_decref(more);
        return ERR_BAD_REQUEST;
    }
    out->issuer = oidc_copy_string_field(v, "iss", arena);
    out->tenant = oidc_copy_string_field(v, "tid", arena);
    out->nonce = oidc_copy_string_field(v, "nonce", arena);
    out->party = oidc_copy_string_field(v, "azp", arena);
    out->subject = oidc_copy_string_field(v, "sub", arena);
    out->session = oidc_copy_string_field(v, "sid", arena);
    out->has_expiry = json_object_get(v, "exp") != NULL;
    bool same = out->subject.len && span_equal(jsonr_get_text(more, "sub"), out->subject);
    struct sources s = { v, same ? more : NULL };
    extract_user(&s, user_claim, arena, out);
    match_rules(&s, rules, n_rules, arena, out);
    /* The claim "events" marks a security event token (RFC 8417), such as a logout token. */
    const json_t *events = json_object_get(v, "events");
    out->event = events != NULL;
    out->logout = json_is_object(json_object_get(events, LOGOUT_EVENT));
    bool ok = parse_time(v, "exp", &out->expires_s) && parse_time(v, "nbf", &out->not_before_s) &&
              parse_time(v, "iat", &out->issued_s) &&
              parse_audiences(json_object_get(v, "aud"), arena, out);
    json_decref(v);
    json_decref(more);
    return ok ? ERR_OK : ERR_BAD_REQUEST;
}
