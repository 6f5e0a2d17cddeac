/* Translates "matches". The pattern is rewritten with literals, classes, groups, repetitions and
 * anchors that mean the same for printable ASCII in Python, Go, Java, JavaScript and .NET. All but
 * Go backtrack, as the server does, so the pattern is sent only if its worst case is bounded. */
#include "core/flagrule/flagrule_int.h"
#include "base/format.h"
#include "base/text.h"

enum {
    SOURCE_BYTES_MAX = 1000,
    GROUP_DEPTH_MAX = 16,
    COUNT_MAX = 1000,     /* Go's limit for the n of x{n}, also for the product of nested ones */
    GROUP_COUNT_MAX = 16, /* PCRE2 copies a group that often. */
    UNROLLED_MAX = 2000,  /* Beyond that, core/pattern may have to assume a much higher cost. */
    UNBOUNDED = INT32_MAX,
    /* The SDK gives up at a text for which the server might need more steps than these. */
    CHEAP_STEPS = 25000,
    FRUGAL_STEPS = 2000,
};

struct characters {
    uint64_t bits[2];
};

enum node_type { NODE_SET, NODE_GROUP, NODE_START, NODE_END, NODE_BOUNDARY };

/* A sequence is linked backwards, because each item's cost depends on what follows it. */
struct node {
    const struct node *previous;
    enum node_type type;
    struct characters set;
    const struct branch *branches;
    uint32_t min, max;
};

struct branch {
    const struct branch *next;
    const struct node *last;
};

struct parser {
    struct arena *arena;
    struct span rest;
    struct buf out;
    bool refused;
    uint32_t loops;         /* groups that can repeat */
    uint32_t largest_count; /* of x{n} and x{n,m} */
    size_t largest_class, unrolled;
};

static void add_range(struct characters *s, uint32_t low, uint32_t high)
{
    for (uint32_t c = low < ' ' ? ' ' : low; c <= high && c <= '~'; c++)
        s->bits[c / 64] |= 1ULL << c % 64;
}

static bool has(struct characters s, uint32_t c)
{
    return s.bits[c / 64] >> c % 64 & 1;
}

static struct characters either(struct characters a, struct characters b)
{
    return (struct characters){ { a.bits[0] | b.bits[0], a.bits[1] | b.bits[1] } };
}

static bool overlap(struct characters a, struct characters b)
{
    return (a.bits[0] & b.bits[0]) || (a.bits[1] & b.bits[1]);
}

static struct characters complement(struct characters s)
{
    struct characters all = { { 0 } };
    add_range(&all, ' ', '~');
    return (struct characters){ { all.bits[0] ^ s.bits[0], all.bits[1] ^ s.bits[1] } };
}

/* ---- parsing and rewriting; the server has already accepted the pattern ---- */

static bool take(struct parser *p, const char *text)
{
    bool found = span_starts(p->rest, span_text(text));
    p->rest = span_from(p->rest, found ? strlen(text) : 0);
    return found;
}

static uint32_t take_code_point(struct parser *p)
{
    uint32_t c = 0;
    size_t n = p->rest.len ? utf8_decode(p->rest, &c) : 0;
    p->refused |= !n;
    p->rest = span_from(p->rest, n);
    return c;
}

static uint32_t take_hex(struct parser *p, size_t digits)
{
    uint64_t code = 0;
    struct span text;
    p->refused |= !span_take(&p->rest, digits, &text) || !hex_parse_u64(text, &code) ||
                  (code & 0xf800) == 0xd800;
    return (uint32_t)code;
}

static bool is_alphanumeric(uint32_t c)
{
    return (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
}

static struct characters named_class(uint32_t letter)
{
    struct characters s = { { 0 } };
    for (uint32_t c = ' '; c <= '~'; c++)
        if ((letter | 0x20) == 'd'   ? c >= '0' && c <= '9'
            : (letter | 0x20) == 'w' ? is_alphanumeric(c) || c == '_'
                                     : c == ' ')
            add_range(&s, c, c);
    return letter & 0x20 ? s : complement(s);
}

/* Reads a character or an escape, and adds it to the set. Returns the character, or UNBOUNDED for a
 * class such as \d. */
static uint32_t take_member(struct parser *p, struct characters *set)
{
    enum { SPACES_BYTES = 100 }; /* what core/pattern makes of \s */
    static const char controls[] = "tnvfr";
    bool escaped = take(p, "\\");
    uint32_t c = take_code_point(p);
    if (escaped && c < 128 && is_alphanumeric(c)) {
        const char *control = strchr(controls, (int)c);
        if (strchr("dDwWsS", (int)c)) {
            *set = either(*set, named_class(c));
            if ((c | 0x20) == 's' && p->largest_class < SPACES_BYTES)
                p->largest_class = SPACES_BYTES;
            return UNBOUNDED;
        }
        p->refused |= !control && c != 'x' && c != 'u';
        c = control ? '\t' + (uint32_t)(control - controls) : take_hex(p, c == 'x' ? 2 : 4);
    }
    add_range(set, c, c);
    return c;
}

static struct characters take_class(struct parser *p)
{
    struct characters set = { { 0 } };
    size_t before = p->rest.len;
    p->refused |= span_starts(p->rest, SPAN("]")); /* PCRE2 ignores a repetition after []. */
    bool negated = take(p, "^");
    while (!p->refused && !take(p, "]")) {
        p->refused |= span_starts(p->rest, SPAN("[:"));
        uint32_t low = take_member(p, &set);
        if (span_starts(p->rest, SPAN("-]")) || !take(p, "-"))
            continue;
        uint32_t high = take_member(p, &set);
        p->refused |= low == UNBOUNDED || high == UNBOUNDED;
        add_range(&set, low, high);
    }
    if (before - p->rest.len > p->largest_class)
        p->largest_class = before - p->rest.len;
    return negated ? complement(set) : set;
}

static void write_character(uint32_t c, struct buf *out)
{
    buf_format(out, is_alphanumeric(c) ? "%c" : "\\x%02x", c);
}

static void write_set(struct characters set, struct buf *out)
{
    int count = __builtin_popcountll(set.bits[0]) + __builtin_popcountll(set.bits[1]);
    if (!count || count == '~' - ' ' + 1) {
        buf_text(out, count ? "." : "\\x00");
        return;
    }
    buf_text(out, count > 1 ? "[" : "");
    for (uint32_t low = ' ', high; low <= '~'; low = high + 1) {
        for (high = low; has(set, high) && has(set, high + 1);)
            high++;
        if (has(set, low))
            write_character(low, out);
        if (high > low) {
            buf_u8(out, '-');
            write_character(high, out);
        }
    }
    buf_text(out, count > 1 ? "]" : "");
}

static uint32_t take_count(struct parser *p)
{
    uint64_t count;
    size_t digits = number_digits(p->rest, &count);
    p->rest = span_from(p->rest, digits);
    p->refused |= !digits || count > COUNT_MAX;
    if (!p->refused && count > p->largest_count)
        p->largest_count = (uint32_t)count;
    return (uint32_t)count;
}

static void take_repetition(struct parser *p, struct node *x)
{
    struct span start = p->rest;
    x->min = x->max = 1;
    if (take(p, "{")) {
        x->min = x->max = take_count(p);
        if (take(p, ","))
            x->max = span_starts(p->rest, SPAN("}")) ? UNBOUNDED : take_count(p);
        p->refused |= !take(p, "}");
        buf_format(&p->out, x->max == UNBOUNDED ? "{%u,}" : "{%u,%u}", x->min, x->max);
    } else if (take(p, "?") || take(p, "*") || take(p, "+")) {
        x->min = start.data[0] == '+';
        x->max = start.data[0] == '?' ? 1 : UNBOUNDED;
        buf_u8(&p->out, start.data[0]);
    } else {
        return;
    }
    if (take(p, "?"))
        buf_u8(&p->out, '?');
    p->refused |= x->type != NODE_SET && x->type != NODE_GROUP;
}

static const struct branch *take_branches(struct parser *p, int depth);

static void take_group(struct parser *p, struct node *x, int depth)
{
    uint32_t loops = p->loops;
    size_t unrolled = p->unrolled;
    take(p, "?:");
    p->refused |= span_starts(p->rest, SPAN("?")) || depth == GROUP_DEPTH_MAX;
    buf_text(&p->out, "(?:");
    x->type = NODE_GROUP;
    x->branches = p->refused ? NULL : take_branches(p, depth + 1);
    p->refused |= !take(p, ")");
    buf_u8(&p->out, ')');
    take_repetition(p, x);
    if (x->max < 2)
        return;
    uint32_t copies = x->max == UNBOUNDED ? x->min + 1 : x->max;
    p->refused |=
        p->loops++ != loops || copies > GROUP_COUNT_MAX || copies * p->largest_count > COUNT_MAX;
    p->unrolled += (p->unrolled - unrolled) * copies;
}

static const struct node *take_item(struct parser *p, const struct node *previous, int depth)
{
    struct node *x = ARENA_NEW(p->arena, struct node);
    struct span start = p->rest;
    x->previous = previous;
    p->refused |= ++p->unrolled > UNROLLED_MAX || memchr("*+?{}]", start.data[0], 6);
    if (take(p, "(")) {
        take_group(p, x, depth);
        return x;
    }
    if (take(p, "^") || take(p, "$") || take(p, "\\b")) {
        x->type = start.data[0] == '^'   ? NODE_START
                  : start.data[0] == '$' ? NODE_END
                                         : NODE_BOUNDARY;
        buf_put(&p->out, start.data, start.len - p->rest.len);
    } else {
        if (take(p, "."))
            x->set = complement(x->set);
        else if (take(p, "["))
            x->set = take_class(p);
        else
            take_member(p, &x->set);
        write_set(x->set, &p->out);
    }
    take_repetition(p, x);
    return x;
}

static const struct branch *take_branches(struct parser *p, int depth)
{
    struct branch *b = ARENA_NEW(p->arena, struct branch);
    while (!p->refused && p->rest.len && p->rest.data[0] != ')') {
        if (!take(p, "|")) {
            b->last = take_item(p, b->last, depth);
            continue;
        }
        struct branch *next = ARENA_NEW(p->arena, struct branch);
        next->next = b;
        b = next;
        buf_u8(&p->out, '|');
    }
    return b;
}

/* ---- the worst case ---- */

/* What it takes to match the rest of a pattern at one position, counted in items that are tried. */
struct cost {
    double most;             /* for any text */
    double least;            /* if the next character is not in `first` */
    struct characters first; /* what the rest can read first */
    bool succeeds;           /* The rest matches any text. */
};

static double smaller(double a, double b)
{
    return a < b ? a : b;
}

/* If two ways begin with different characters, all but one of them fail at once. */
static struct cost choice(struct cost a, struct cost b)
{
    double larger = a.most > b.most ? a.most : b.most;
    return (struct cost){ .most = overlap(a.first, b.first) ? a.most + b.most
                                                            : larger + a.least + b.least,
                          .least = a.least + b.least,
                          .first = either(a.first, b.first) };
}

static struct cost cost_of_set(const struct node *x, struct cost rest, double length)
{
    double most = smaller(x->max, length), ways = most > x->min ? most - x->min + 1 : 1;
    double each = overlap(x->set, rest.first) ? rest.most : rest.least;
    return (struct cost){ .most = 1 + x->min + rest.most + (rest.succeeds ? 0 : (ways - 1) * each),
                          .least = 1 + (x->min ? 0 : rest.least),
                          .first = x->min ? x->set : either(x->set, rest.first),
                          .succeeds = rest.succeeds && !x->min };
}

static struct cost cost_of_branches(const struct branch *b, struct cost rest, double length);

static struct cost cost_of_group(const struct node *x, struct cost rest, double length)
{
    struct cost c = rest;
    for (uint32_t i = x->min; i < x->max && i <= length + x->min && c.most < 1e12; i++)
        c = choice(cost_of_branches(x->branches, c, length), rest);
    for (uint32_t i = 0; i < x->min; i++)
        c = cost_of_branches(x->branches, c, length);
    return c;
}

static struct cost cost_of_branches(const struct branch *b, struct cost rest, double length)
{
    struct cost all = { .most = 0 };
    rest.most++; /* for the end of the branch */
    rest.least++;
    for (; b; b = b->next) {
        struct cost c = rest;
        for (const struct node *x = b->last; x; x = x->previous)
            c = x->type == NODE_SET     ? cost_of_set(x, c, length)
                : x->type == NODE_GROUP ? cost_of_group(x, c, length)
                                        : (struct cost){ c.most + 1, c.least + 1, c.first, false };
        c.most++; /* for its beginning */
        c.least++;
        all = all.most > 0 ? choice(all, c) : c;
    }
    return all;
}

static bool is_anchored(const struct branch *b)
{
    for (; b; b = b->next) {
        const struct node *x = b->last;
        while (x && x->previous)
            x = x->previous;
        if (!x || x->type != NODE_START)
            return false;
    }
    return true;
}

/* Returns the most steps that core/pattern charges for a text of this length. It starts again with
 * a higher limit when one is reached, and charges more for a large class or count. */
static double most_steps(const struct parser *p, const struct branch *pattern, double length)
{
    enum { ITEMS_PER_STEP = 3, CLASS_BYTES_PER_STEP = 128 };
    struct cost c = cost_of_branches(pattern, (struct cost){ .succeeds = true }, length);
    double items = c.most * (is_anchored(pattern) ? 1 : length + 1);
    double read = (2 + smaller(p->largest_count, length)) * (double)(2 + p->largest_class);
    return 32 + length * (double)(CLASS_BYTES_PER_STEP + p->largest_class) / CLASS_BYTES_PER_STEP +
           items * (1.0 / ITEMS_PER_STEP + read / CLASS_BYTES_PER_STEP);
}

const struct expr *translate_matches(struct translation *t, const struct rule *rule)
{
    enum { LENGTH_MIN = 64, LOOP_LENGTH_MAX = 256 }; /* Java recurses for each repetition. */
    enum { LOOP_WORK = 8 }; /* most_steps visits the items of a loop for each repetition. */
    struct arena *a = t->arena;
    struct parser p = { .arena = a, .rest = fval_span(&rule->args[1].value) };
    const struct expr *text = translate(t, &rule->args[0]);
    if (p.rest.len > SOURCE_BYTES_MAX)
        return &expr_remote;
    buf_open(&p.out, a->alloc);
    const struct branch *pattern = take_branches(&p, 0);
    const struct expr *source = expr_string(a, arena_take(a, &p.out));
    *t->work += p.unrolled * (p.loops ? LOOP_WORK : 1);
    if (p.refused || p.rest.len || p.unrolled > UNROLLED_MAX)
        return &expr_remote;
    int length = p.loops ? LOOP_LENGTH_MAX : CONTEXT_STRING_CHARS;
    double steps, wanted = t->frugal ? FRUGAL_STEPS : CHEAP_STEPS;
    while ((steps = most_steps(&p, pattern, length)) * t->times > wanted && length > LENGTH_MIN)
        length = length > LOOP_LENGTH_MAX ? LOOP_LENGTH_MAX : length / 2;
    if (!(steps < FLAG_STEPS_MAX / 2))
        return &expr_remote;
    t->steps += t->times * steps;
    const struct expr *e = expr_call(a, "matches", TYPE_BOOLEAN, EXPRS(text, source));
    if (length == CONTEXT_STRING_CHARS && text->bytes <= CONTEXT_STRING_BYTES)
        return e;
    const struct expr *too_long = expr_string(a, span_text(arena_format(a, "^.{%d}.", length)));
    return expr_if(
        a, EXPRS(expr_call(a, "matches", TYPE_BOOLEAN, EXPRS(expr_repeatable(text), too_long)),
                 &expr_unusual, e));
}
