/* Version comparison operators: flagd's sem_ver, and those for flags imported from other
 * systems. */
#include "core/flag/flag_int.h"

struct version {
    double part[3];
    int parts; /* how many of them were written */
    struct span pre;
};

static bool is_digits(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] < '0' || s.data[i] > '9')
            return false;
    return s.len > 0;
}

/* SemVer rules 9 and 10: dot-separated identifiers of letters, digits and dashes. Numbers have no
 * leading zero, except in build metadata. */
static bool are_identifiers(struct span s, bool build)
{
    for (bool more = true; more;) {
        const uint8_t *dot = s.len ? memchr(s.data, '.', s.len) : NULL;
        struct span one = span_of(s.data, dot ? (size_t)(dot - s.data) : s.len);
        for (size_t i = 0; i < one.len; i++) {
            uint8_t c = one.data[i], low = c | 0x20;
            if ((c < '0' || c > '9') && (low < 'a' || low > 'z') && c != '-')
                return false;
        }
        if (!one.len || (!build && one.len > 1 && one.data[0] == '0' && is_digits(one)))
            return false;
        more = dot != NULL;
        s = span_from(s, one.len + more);
    }
    return true;
}

/* Reads one to three dot-separated numbers. Returns how many, or 0 if the text is invalid. */
static int read_numbers(struct span *s, double out[3])
{
    int parts = 0;
    for (bool more = true; more; parts++) {
        size_t n = 0;
        for (; n < s->len && s->data[n] >= '0' && s->data[n] <= '9'; n++)
            out[parts] = out[parts] * 10 + (s->data[n] - '0');
        if (!n || n > 15 || (n > 1 && s->data[0] == '0'))
            return 0;
        *s = span_from(*s, n);
        more = parts < 2 && s->len && s->data[0] == '.';
        *s = span_from(*s, more);
    }
    return parts;
}

/* Parses a version as flagd does (golang.org/x/mod/semver): 1 and 1.2 are valid, 01.2 is not, and
 * 1.2-rc is valid only if the parameter `brief` is set. */
static bool read_version(struct span s, bool brief, struct version *out)
{
    *out = (struct version){ .pre = SPAN_NONE };
    int parts = out->parts = read_numbers(&s, out->part);
    if (!parts || !s.len)
        return parts > 0;
    const uint8_t *plus = memchr(s.data, '+', s.len);
    if ((parts < 3 && !brief) ||
        (plus && !are_identifiers(span_from(s, (size_t)(plus - s.data) + 1), true)))
        return false;
    if (plus)
        s.len = (size_t)(plus - s.data); /* build metadata is ignored (SemVer rule 10) */
    if (!s.len)
        return true;
    out->pre = span_from(s, 1);
    return s.data[0] == '-' && are_identifiers(out->pre, false);
}

/* SemVer rule 11: identifiers are compared in order, numbers sort before text, and a shorter list
 * sorts first. A version without a prerelease sorts last. */
static int compare_pre(struct span a, struct span b)
{
    if (!a.len || !b.len)
        return (a.len == 0) - (b.len == 0);
    while (a.len && b.len) {
        const uint8_t *ea = memchr(a.data, '.', a.len), *eb = memchr(b.data, '.', b.len);
        struct span x = span_of(a.data, ea ? (size_t)(ea - a.data) : a.len);
        struct span y = span_of(b.data, eb ? (size_t)(eb - b.data) : b.len);
        bool nx = is_digits(x), ny = is_digits(y);
        int c = nx != ny               ? (ny ? 1 : -1)
                : nx && x.len != y.len ? (x.len > y.len ? 1 : -1)
                                       : span_compare(x, y);
        if (c)
            return c;
        a = span_from(a, x.len + (ea != NULL));
        b = span_from(b, y.len + (eb != NULL));
    }
    return (a.len > 0) - (b.len > 0);
}

static int compare_versions(const struct version *a, const struct version *b)
{
    for (int i = 0; i < 3; i++)
        if (a->part[i] != b->part[i])
            return a->part[i] < b->part[i] ? -1 : 1;
    return compare_pre(a->pre, b->pre);
}

static bool apply_operator(int order, struct span op, struct fval *out)
{
    static const struct {
        const char *name;
        bool below, same, above;
    } ops[] = {
        { "=", false, true, false }, { "!=", true, false, true }, { "<", true, false, false },
        { "<=", true, true, false }, { ">", false, false, true }, { ">=", false, true, true },
    };
    for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++)
        if (span_is(op, ops[i].name)) {
            *out = fval_bool(order < 0 ? ops[i].below : order ? ops[i].above : ops[i].same);
            return true;
        }
    return false;
}

static struct span without_v(struct span s)
{
    return span_from(s, s.len && (s.data[0] == 'v' || s.data[0] == 'V'));
}

EAGER(sem_ver)
{
    struct version v, w;
    (void)f;
    *out = (struct fval){ .type = FVAL_NULL };
    if (n != 3)
        return true;
    struct span left = run_text(r, &a[0]), op = fval_span(&a[1]), right = run_text(r, &a[2]);
    if (!left.data || !right.data || !run_charge_parsing(r, left.len + right.len))
        return false;
    if (!read_version(without_v(left), false, &v) || !read_version(without_v(right), false, &w) ||
        apply_operator(compare_versions(&v, &w), op, out))
        return true;
    bool major = v.part[0] == w.part[0];
    if (span_is(op, "^"))
        *out = fval_bool(major);
    else if (span_is(op, "~"))
        *out = fval_bool(major && v.part[1] == w.part[1]);
    return true;
}

const char *flag_semver_rule_validation_error(const struct rule *rule)
{
    struct version version;
    struct fval unused;
    if (rule->n != 3)
        return "needs three arguments: a version, an operator and a version";
    struct span op = fval_span(&rule->args[1].value);
    if (rule_is_literal(&rule->args[1]) && !apply_operator(0, op, &unused) && !span_is(op, "^") &&
        !span_is(op, "~"))
        return "the operator must be =, !=, <, <=, >, >=, ^ or ~";
    for (uint32_t i = 0; i < 3; i += 2) {
        const struct fval *v = &rule->args[i].value;
        if (v->type == FVAL_TEXT && !read_version(without_v(fval_span(v)), false, &version))
            return "a version is not a semantic version such as 1.2.3";
    }
    return NULL;
}

bool flag_version_sort_key(struct span style, struct span text, struct buf *out)
{
    struct version v;
    bool is_flagd = span_is(style, "flagd");
    if (!read_version(is_flagd ? without_v(text) : text, !is_flagd, &v) ||
        (span_is(style, "strict") && v.parts < 3))
        return false;
    buf_format(out, "%015.0f%015.0f%015.0f%s", v.part[0], v.part[1], v.part[2],
               v.pre.len ? "" : "~");
    for (struct span rest = v.pre; rest.len;) {
        const uint8_t *dot = memchr(rest.data, '.', rest.len);
        struct span one = span_of(rest.data, dot ? (size_t)(dot - rest.data) : rest.len);
        if (is_digits(one))
            buf_format(out, " #%04zu", one.len);
        else
            buf_text(out, " $");
        buf_span(out, one);
        rest = span_from(rest, one.len + (dot != NULL));
    }
    return true;
}

/* ---- version comparison of other flag systems ---- */

/* GrowthBook compares versions as strings. It splits at dots and dashes, left-pads numbers with
 * spaces to five characters, and appends "~" to a three-part version (one without a prerelease). */
static struct span growthbook_pad(struct run *r, struct span s)
{
    enum { PLACES = 5 };
    if (!s.len)
        s = SPAN("0");
    s = span_from(s, s.data[0] == 'v');
    const uint8_t *plus = s.len ? memchr(s.data, '+', s.len) : NULL;
    s.len = plus ? (size_t)(plus - s.data) : s.len;
    uint8_t *text = run_alloc(r, (s.len + 1) * (PLACES + 1) + 2), *at = text;
    int parts = 0;
    for (bool more = text != NULL; more; parts++) {
        size_t n = 0;
        while (n < s.len && s.data[n] != '.' && s.data[n] != '-')
            n++;
        struct span part = span_of(s.data, n);
        for (size_t i = n; i < PLACES && is_digits(part); i++)
            *at++ = ' ';
        if (n)
            memcpy(at, part.data, n);
        at += n;
        more = n < s.len;
        if (more)
            *at++ = '-';
        s = span_from(s, n + more);
    }
    if (text && parts == 3) {
        memcpy(at, "-~", 2);
        at += 2;
    }
    return text ? span_of(text, (size_t)(at - text)) : SPAN_NONE;
}

/* Compares two versions by the rules of another flag service. The arguments are "launchdarkly",
 * "growthbook" or "strict", a version, a comparison such as ">=", and a second version. Imported
 * flags use this extension, which other flagd evaluators do not support. */
EAGER(version)
{
    struct version v, w;
    (void)f;
    *out = fval_bool(false);
    if (n == 4 && !run_charge_parsing(r, fval_span(&a[1]).len + fval_span(&a[3]).len))
        return false;
    bool strict = span_is(fval_span(&a[0]), "strict");
    if (strict || span_is(fval_span(&a[0]), "launchdarkly")) {
        if (n == 4 && read_version(fval_span(&a[1]), true, &v) &&
            read_version(fval_span(&a[3]), true, &w) && (!strict || v.parts + w.parts == 6))
            (void)apply_operator(compare_versions(&v, &w), fval_span(&a[2]), out);
        return true;
    }
    if (n != 4 || !span_is(fval_span(&a[0]), "growthbook"))
        return run_fail(r, "Invalid Arguments");
    struct span left = growthbook_pad(r, run_text(r, &a[1])),
                right = growthbook_pad(r, run_text(r, &a[3]));
    if (!left.data || !right.data)
        return false;
    (void)apply_operator(span_compare(left, right), fval_span(&a[2]), out);
    return true;
}
