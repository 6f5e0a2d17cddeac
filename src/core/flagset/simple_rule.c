/* Translates simple rules such as "country in DE,AT and age < 18" into JSONLogic.
 *
 * It uses only operations that flagd's providers and the SDKs evaluate by themselves. Those convert
 * their operands: a missing attribute is 0, and true is 1. A comparison that would hold for such a
 * value gets guards, as {"and": [GUARD, ..., COMPARISON]}.
 *
 * web/flag_rules.js generates the same conditions, and a test compares the two. */
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "core/flagset/simple_rule_int.h"

static const char SYNTAX[] =
    "write it like 'country in DE,AT and age >= 18', with =, !=, in, not in, starts-with, "
    "ends-with, contains, <, <=, >, >= or segment NAME. Put a value with spaces or signs in double "
    "quotes. For \"or\", give several rules";

/* One comparison while it is translated. Each function returns what is wrong with it, or NULL. */
struct condition {
    struct arena *arena;
    struct span var; /* the JSONLogic that reads the attribute */
    const char *word;
    struct span value;
    struct buf *out;
};

/* ---- words ---- */

static struct span trimmed(struct span s)
{
    while (s.len && s.data[0] == ' ')
        s = span_from(s, 1);
    while (s.len && s.data[s.len - 1] == ' ')
        s.len--;
    return s;
}

static bool take(struct span *s, const char *word)
{
    bool found = span_starts(*s, span_text(word));
    *s = found ? trimmed(span_from(*s, strlen(word))) : *s;
    return found;
}

/* Returns the length of the double-quoted text that starts at `at`, or else 1. */
static size_t token_length(struct span s, size_t at)
{
    size_t end = at + 1;
    while (s.data[at] == '"' && end < s.len && s.data[end++] != '"')
        end += s.data[end - 1] == '\\' && end < s.len;
    return end - at;
}

/* Takes the text before the first separator outside of double quotes. After the last part,
 * s->data is NULL. */
static struct span cut(struct span *s, struct span separator)
{
    struct span part = span_of(s->data, 0);
    while (part.len < s->len && !span_starts(span_from(*s, part.len), separator))
        part.len += token_length(*s, part.len);
    *s = part.len < s->len ? span_from(*s, part.len + separator.len) : SPAN_NONE;
    return trimmed(part);
}

static size_t length_before(struct span s, const char *stops)
{
    size_t n = 0;
    while (n < s.len && !strchr(stops, s.data[n]))
        n++;
    return n;
}

static bool is_digits(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] < '0' || s.data[i] > '9')
            return false;
    return s.len > 0;
}

bool simple_rule_is_integer(struct span s)
{
    s = span_from(s, span_starts(s, SPAN("-")));
    return is_digits(s) && (s.len == 1 || s.data[0] != '0');
}

bool simple_rule_is_long(struct span s)
{
    struct span digits = span_from(s, span_starts(s, SPAN("-"))), most = SPAN("9007199254740991");
    return simple_rule_is_integer(s) &&
           (digits.len == most.len ? span_compare(digits, most) > 0 : digits.len > most.len);
}

bool simple_rule_has_two_forms(struct span s)
{
    return span_is(s, "true") || span_is(s, "false") ||
           (simple_rule_is_integer(s) && !simple_rule_is_long(s) && !span_is(s, "-0"));
}

bool simple_rule_is_ambiguous(struct span s)
{
    return is_digits(span_cut(&s, '.')) && is_digits(s);
}

static bool read_as(struct span s, enum fval_type type, struct arena *arena, struct fval *out)
{
    char why[FLAG_WHY_MAX];
    return fval_read(s, arena, out, why) == ERR_OK && out->type == type;
}

/* Returns a word or a double-quoted text as a JSON string, or else an empty span. */
static struct span text_of(struct span s, struct arena *arena)
{
    struct fval v;
    if (read_as(s, FVAL_TEXT, arena, &v))
        return flagset_json(&v, arena);
    return s.len && length_before(s, RULE_SIGNS) == s.len ? flagset_quote(s, arena) : SPAN_NONE;
}

static bool starts_with_year(struct span s)
{
    return s.len > 4 && is_digits(span_of(s.data, 4)) && s.data[4] == '-';
}

/* Appends JSON in which @ stands for the attribute, $ for `value`, and ' for a double quote. */
static void put_with(const struct condition *c, const char *json, struct span value)
{
    for (; *json; json++)
        if (*json == '@' || *json == '$')
            buf_span(c->out, *json == '@' ? c->var : value);
        else
            buf_u8(c->out, *json == '\'' ? '"' : (uint8_t)*json);
}

static void put(const struct condition *c, const char *json)
{
    put_with(c, json, SPAN_NONE);
}

static bool is_word(const struct condition *c, const char *words)
{
    for (struct span rest = span_text(words); rest.len;)
        if (span_is(span_cut(&rest, ','), c->word))
            return true;
    return false;
}

static const char *refuse_ambiguous(const struct condition *c, struct span value)
{
    return arena_format(
        c->arena, "%.*s may be a number or a version; write 'number %.*s' or 'version %.*s'%s",
        SPAN_ARG(value), SPAN_ARG(value), SPAN_ARG(value),
        is_word(c, "<,<=,>,>=") ? "" : " after = or !=, or \"quote\" it as text");
}

static const char LONG_INTEGER[] =
    "integers above 2^53 are rounded; send such IDs as strings, and put them in double quotes here";
static const char DATE_ORDER[] =
    "compare a date with <, <=, > or >=, as in 'x >= DAY and x <= DAY', or \"quote\" it as text";

/* ---- text ---- */

#define IS_TEXT "{'starts_with':[@,'']}"

/* A value is listed with each form in which an application may send it, as in "42", 42. */
struct forms {
    struct span list;
    uint32_t n_values, n_numbers, n_booleans;
};

static const char *list_forms(const struct condition *c, struct forms *out)
{
    const char *refusal = NULL;
    struct buf b;
    buf_open(&b, c->arena->alloc);
    for (struct span rest = c->value; rest.data && !refusal; out->n_values++) {
        struct span item = cut(&rest, SPAN(",")), text = text_of(item, c->arena);
        bool both = simple_rule_has_two_forms(item), number = both && simple_rule_is_integer(item);
        if (!text.len || (rest.data && !is_word(c, "in,not in")))
            refusal = SYNTAX;
        else if (simple_rule_is_ambiguous(span_from(item, item.data[0] == '-')))
            refusal = refuse_ambiguous(c, item);
        else if (simple_rule_is_long(item))
            refusal = LONG_INTEGER;
        else if (starts_with_year(item) && length_before(item, "T") == 10 && item.data[7] == '-')
            refusal = DATE_ORDER;
        buf_format(&b, "%c%.*s", b.len ? ',' : '[', SPAN_ARG(text));
        if (both)
            buf_format(&b, ",%.*s", SPAN_ARG(item));
        out->n_numbers += number;
        out->n_booleans += both && !number;
    }
    buf_u8(&b, ']');
    out->list = arena_take(c->arena, &b);
    return refusal;
}

/* True if "==" may convert this JSON string to a number. */
static bool looks_numeric(struct span json)
{
    for (size_t i = 1; i + 1 < json.len; i++)
        if (!strchr(" +-.0123456789eE", json.data[i]))
            return false;
    return json.data[1] != 'e' && json.data[1] != 'E';
}

static const char *compare_equal(struct condition *c)
{
    struct forms f = { 0 };
    const char *refusal = list_forms(c, &f);
    if (refusal)
        return refusal;
    bool negated = is_word(c, "!=,not in");
    struct span only = span_of(f.list.data + 1, f.list.len - 2);
    if (negated && f.n_booleans == 1 && f.n_values == 1) { /* "yes" is neither true nor false. */
        put(c,
            span_is(c->value, "true") ? "{'in':[@,['false',false]]}" : "{'in':[@,['true',true]]}");
    } else if (negated) {
        put(c, f.n_numbers ? "{'and':[{'or':[" IS_TEXT ",{'<':[@,0]},{'<':[0,@,1]},{'>':[@,1]},"
                             "{'in':[@,[0,1]]}]},{'!':"
                           : "{'and':[" IS_TEXT ",{'!':");
        put_with(c, "{'in':[@,$]}}]}", f.list);
    } else {
        bool plain = is_word(c, "=") && !f.n_booleans && !f.n_numbers && !looks_numeric(only);
        put_with(c, plain ? "{'==':[@,$]}" : "{'in':[@,$]}", plain ? only : f.list);
    }
    return NULL;
}

static const char *compare_part(struct condition *c)
{
    struct span text = text_of(c->value, c->arena);
    if (is_word(c, "contains") && simple_rule_has_two_forms(c->value))
        /* "merge" keeps a number from being sought in text, which fails in flagd for Python. A bare
         * "or" would be taken for two rules. */
        put_with(c, "{'and':[{'or':[{'in':[$,{'merge':[@]}]},{'in':['$',@]}]}]}", c->value);
    else if (is_word(c, "contains"))
        put_with(c, "{'in':[$,@]}", text);
    else
        put_with(c, c->word[0] == 's' ? "{'starts_with':[@,$]}" : "{'ends_with':[@,$]}", text);
    return text.len ? NULL : SYNTAX;
}

/* ---- numbers and versions ---- */

static bool holds(const struct condition *c, double a, double b)
{
    return is_word(c, a < b ? "<,<=,!=" : a > b ? ">,>=,!=" : "=,<=,>=");
}

/* Null, "" and false count as 0, and true as 1, but their text has no digit. Only a value that
 * counts as 0 or 1 is converted to text, because the SDKs ask the server for that of a fraction. */
static const char *compare_numbers(struct condition *c)
{
    struct fval v;
    if (!read_as(c->value, FVAL_NUMBER, c->arena, &v))
        return "the value is not a number";
    if (v.number >= 0x1p53 || v.number <= -0x1p53)
        return LONG_INTEGER;
    /* A bare comparison with 17.4 is what simple_rule_fix.c takes for a guessed type. */
    bool fraction = v.number > 0 && v.number != (double)(int64_t)v.number;
    bool zero = fraction || holds(c, 0, v.number), one = holds(c, 1, v.number);
    put(c, zero || one ? "{'and':[" : "");
    put(c, zero ? "{'or':[{'<':[@,0]},{'>':[@,0]},{'in':['0',{'cat':[@]}]}]}," : "");
    put(c, one ? "{'or':[{'<':[@,1]},{'>':[@,1]},{'in':['1',{'cat':[@]}]}]}," : "");
    if (is_word(c, "!=")) /* "!=" would hold for text that is no number. */
        put_with(c, "{'or':[{'<':[@,$]},{'>':[@,$]}]}", c->value);
    else
        put_with(c, arena_format(c->arena, "{'%s':[@,$]}", is_word(c, "=") ? "==" : c->word),
                 c->value);
    put(c, zero || one ? "]}" : "");
    return NULL;
}

/* A version that looks like a number is stored with three parts, so that its type is evident. */
static const char *compare_versions(struct condition *c)
{
    const char *padding = is_digits(c->value)                  ? ".0.0"
                          : simple_rule_is_ambiguous(c->value) ? ".0"
                                                               : "";
    struct span text = text_of(ARENA_JOIN(c->arena, c->value, span_text(padding)), c->arena);
    struct span json = arena_format_span(c->arena, "{\"sem_ver\":[%.*s,\"%s\",%.*s]}",
                                         SPAN_ARG(c->var), c->word, SPAN_ARG(text));
    char why[FLAG_WHY_MAX];
    struct fval rule;
    buf_span(c->out, json);
    if (read_as(json, FVAL_OBJECT, c->arena, &rule) && !span_starts(c->value, SPAN("\"")) &&
        rule_validate(&rule, BUCKET_FLAGD2, c->arena, why) == ERR_OK)
        return NULL;
    return "compare with a number such as 18, a version such as 2.1.0, or a date such as "
           "2030-01-31 or 2030-01-31T12:00:00Z, without quotes";
}

/* ---- dates and times ---- */

/* Returns the time as the shortest ISO 8601 text, which sorts before all longer ones. */
static struct span time_text(int64_t ms, struct arena *arena)
{
    static const int64_t ms_in_2000_years = 5 * INT64_C(146097) * 86400000;
    char text[RFC3339_BYTES];
    rfc3339_format(ms < 0 ? ms + ms_in_2000_years : ms, text);
    text[0] = (char)(ms < 0 ? text[0] - 2 : text[0]);
    return arena_format_span(arena, "%.*s", ms % 60000 ? 19 : ms % 86400000 ? 16 : 10, text);
}

/* Appends a condition that holds if `test` does for one of the values, which commas separate.
 * It avoids "or", because that spoils the comparison around it in flagd's library for Node. */
static void put_any(const struct condition *c, const char *test, const char *values)
{
    put(c, "{'if':[");
    for (struct span rest = span_text(values); rest.len; put(c, rest.len ? ",true," : "]},"))
        put_with(c, test, span_cut(&rest, ','));
}

/* Appends a branch of "if" that gives the bound for times with one of these endings. The bound has
 * a space in place of its T if the attribute does. */
static void put_bound(const struct condition *c, const char *endings, int64_t ms)
{
    struct span text = time_text(ms, c->arena);
    put_any(c, "{'ends_with':[@,'$']}", endings);
    if (text.len > 10) {
        put_with(c, "{'if':[{'starts_with':[@,'$ ']},'$ ", span_of(text.data, 10));
        put_with(c, "$',", span_from(text, 11));
    }
    put_with(c, text.len > 10 ? "'$']}," : "'$',", text);
}

/* flagd has no operation on times, but times with the same offset sort as text. So the bound is
 * written once for each offset in use, and last for a date without a time. A time in another form
 * gets a bound that it cannot meet: every time sorts after '' and before ':'. */
static void put_time_comparison(const struct condition *c, int64_t ms)
{
    static const int16_t offset_minutes[] = {
        -720, -660, -600, -570, -540, -480, -420, -360, -300, -240, -210, -180, -150,
        -120, -60,  60,   120,  180,  210,  240,  270,  300,  330,  345,  360,  390,
        420,  480,  525,  540,  570,  600,  630,  660,  720,  765,  780,  825,  840,
    };
    struct span utc = time_text(ms, c->arena), unmet = span_text(c->word[0] == '<' ? "" : ":");
    const char *t = (const char *)utc.data;
    /* A digit comes first, there is a month, and a time has both a separator and a colon. */
    put(c, "{'and':[" IS_TEXT ",{'>':[@,'0']},{'<':[@,':']},");
    put_any(c, "{'in':['$',@]}", "-0,-1");
    put(c, "{'===':[{'in':[':',@]},{'if':[{'in':['T',@]},true,{'in':[' ',@]}]}]},");
    put_with(c, "{'$':[@,{'if':[{'in':[':',@]},{'if':[", span_text(unmet.len ? ">=" : "<"));
    if (utc.len == 19) /* 12:00Z is before 12:00:01, but would sort after it. */
        put(c, arena_format(c->arena, "{'in':[@,['%.16sZ','%.10s %.5sZ']]},':',", t, t, t + 11));
    put_bound(c, "Z,+00:00,-00:00,+0000,+00", ms);
    for (size_t i = 0; i < sizeof(offset_minutes) / sizeof(offset_minutes[0]); i++) {
        int offset = offset_minutes[i], size = offset < 0 ? -offset : offset, m = size % 60;
        const char *h = arena_format(c->arena, "%c%02d", offset < 0 ? '-' : '+', size / 60);
        put_bound(c, arena_format(c->arena, "%s:%02d,%s%02d,%s", h, m, h, m, m ? "" : h),
                  ms + offset * INT64_C(60000));
    }
    put_any(c, "{'in':['$',@]}", /* another offset, or an hour of one digit */
            "+,-00:,-01:,-02:,-03:,-04:,-05:,-06:,-07:,-08:,-09:,-10:,-11:,-12:,"
            " 0:, 1:, 2:, 3:, 4:, 5:, 6:, 7:, 8:, 9:");
    put_with(c, "'$',", unmet);
    put_bound(c, "0,1,2,3,4,5,6,7,8,9", ms); /* A time without an offset is in UTC. */
    put_with(c, "'$']},", unmet);
    put_with(c, "'$']}]}]}", utc);
}

/* A date stands for its whole day in UTC, and a time for its whole second. */
static const char *compare_times(struct condition *c)
{
    struct span s = c->value;
    bool day = s.len == 10;
    int64_t ms;
    if (day)
        s = ARENA_JOIN(c->arena, s, SPAN("T00:00:00Z"));
    else if (s.len > 16 && s.data[16] != ':')
        s = ARENA_JOIN(c->arena, span_of(s.data, 16), SPAN(":00"), span_from(s, 16));
    if (!flag_rule_time_read(s, &ms) || span_contains(s, SPAN(".")) || s.data[0] == '0' ||
        span_starts(s, SPAN("9999")))
        return "write a date like 2030-01-31, or a time with its offset like 2030-01-31T12:00:00Z";
    if (!is_word(c, "<,<=,>,>="))
        return DATE_ORDER;
    put_time_comparison(c, ms + (!is_word(c, ">,<=") ? 0 : day ? 86400000 : 1000));
    return NULL;
}

/* ---- rules ---- */

/* The type comes from the rule's own word for it, or else from the value. */
static const char *compare(struct condition *c)
{
    struct fval v;
    if (is_word(c, "starts-with,ends-with,contains"))
        return compare_part(c);
    if (is_word(c, "in,not in"))
        return compare_equal(c);
    if (take(&c->value, "number "))
        return compare_numbers(c);
    if (take(&c->value, "version "))
        return compare_versions(c);
    if (take(&c->value, "date "))
        return compare_times(c);
    if (is_word(c, "=,!="))
        return compare_equal(c);
    if (simple_rule_is_ambiguous(c->value))
        return refuse_ambiguous(c, c->value);
    if (read_as(c->value, FVAL_NUMBER, c->arena, &v))
        return compare_numbers(c);
    return starts_with_year(c->value) ? compare_times(c) : compare_versions(c);
}

static bool parse_segment(struct span s, struct span project, struct arena *arena, struct buf *out)
{
    bool negated = take(&s, "not ");
    if (!take(&s, "segment "))
        return false;
    struct span name = text_of(s, arena), prefix = ARENA_JOIN(arena, project, SPAN("."));
    if (!name.len)
        return false;
    if (project.len && s.data[0] != '"' && !span_starts(s, prefix))
        name = text_of(ARENA_JOIN(arena, prefix, s), arena);
    buf_format(out, negated ? "{\"!\":{\"$ref\":%.*s}}" : "{\"$ref\":%.*s}", SPAN_ARG(name));
    return true;
}

static const char *parse_condition(struct span s, struct span project, struct arena *arena,
                                   struct buf *out)
{
    /* A word comes before the words that it starts with. */
    static const char *const words[] = { "!=", "<=",     ">=",          "<",         ">",       "=",
                                         "in", "not in", "starts-with", "ends-with", "contains" };
    if (parse_segment(s, project, arena, out))
        return NULL;
    size_t len = span_starts(s, SPAN("\"")) ? token_length(s, 0) : length_before(s, " !=<>");
    struct span name = text_of(span_of(s.data, len), arena);
    s = trimmed(span_from(s, len));
    s = span_from(s, span_starts(s, SPAN("==")));
    for (size_t i = 0; name.len > 2 && i < sizeof(words) / sizeof(words[0]); i++)
        if (take(&s, arena_format(arena, words[i][0] >= 'a' ? "%s " : "%s", words[i])))
            return compare(&(struct condition){
                arena, ARENA_JOIN(arena, SPAN("{\"var\":"), name, SPAN("}")), words[i], s, out });
    return SYNTAX;
}

const char *flagset_parse_rule(struct span text, struct span project, struct arena *arena,
                               struct buf *out)
{
    const char *refusal = NULL;
    struct buf b;
    size_t n = 0;
    buf_open(&b, arena->alloc);
    for (struct span rest = text; rest.data && !refusal;) {
        buf_text(&b, n++ ? "," : "");
        refusal = parse_condition(cut(&rest, SPAN(" and ")), project, arena, &b);
        if (out->len + b.len > FLAG_BYTES_MAX)
            refusal = "the rules exceed the 256 KiB of a definition; use fewer";
    }
    struct span json = arena_take(arena, &b);
    buf_span(out, n > 1 ? ARENA_JOIN(arena, SPAN("{\"and\":["), json, SPAN("]}")) : json);
    return refusal ? arena_format(arena, "\"%.*s\" is not a rule: %s",
                                  SPAN_ARG(utf8_truncate(text, 100)), refusal)
                   : NULL;
}

const char *flagset_parse_rules(const struct jdoc *texts, struct span project, struct arena *arena,
                                struct span *out)
{
    const char *refusal = NULL;
    struct buf b;
    if (!jdoc_is(texts, JDOC_ARRAY) || !texts->n)
        return "rules must be a list of at least one string";
    buf_open(&b, arena->alloc);
    buf_text(&b, texts->n > 1 ? "{\"or\":[" : "");
    for (uint32_t i = 0; i < texts->n && !refusal; i++) {
        buf_text(&b, i ? "," : "");
        refusal = texts->items[i].type != JDOC_STRING || !texts->items[i].text.len
                      ? "each rule must be a string that is not empty"
                      : flagset_parse_rule(texts->items[i].text, project, arena, &b);
    }
    buf_text(&b, texts->n > 1 ? "]}" : "");
    *out = arena_take(arena, &b);
    return refusal;
}

/* ---- lists of users ---- */

void flagset_write_users(const struct fval *users, struct buf *out)
{
    buf_u8(out, '[');
    for (uint32_t i = 0; users->type == FVAL_LIST && i < users->n; i++) {
        struct span id = fval_span(&users->items[i]);
        buf_text(out, i ? "," : "");
        fval_write(&users->items[i], out);
        if (simple_rule_is_integer(id) && simple_rule_has_two_forms(id))
            buf_format(out, ",%.*s", SPAN_ARG(id));
    }
    buf_u8(out, ']');
}

struct span flagset_user_list(struct span json, struct arena *arena)
{
    struct fval users;
    struct buf b;
    if (!read_as(json, FVAL_LIST, arena, &users))
        return json; /* It is too large, which the definition's validation reports. */
    buf_open(&b, arena->alloc);
    flagset_write_users(&users, &b);
    return arena_take(arena, &b);
}
