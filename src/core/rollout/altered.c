/* Writes the rule that tells whether a rollout alters a user's variant of a flag.
 *
 * The rule goes into another flag, which clients evaluate alone. So it spells out all that the
 * original takes from its surroundings: its name, its hash, its segments and its prerequisites. */
#include "core/flagset/segment.h"
#include "core/flagset/withheld.h"
#include "core/rollout/outcomes.h"

/* The places of the two definitions in the "if" of flagset_build_conditional. */
enum side { NEW_SIDE = 1, OLD_SIDE = 2 };

struct writer {
    const struct rollout_flag_access *access;
    struct arena *arena;
    struct buf *out;
    bool failed;
};

/* A flag whose definition comes from flagset_build_conditional. */
struct merged {
    struct span name;
    struct fval definition;
    const struct fval *sides;
};

static void write_text(struct writer *w, struct span text)
{
    jdoc_write_text(text, w->out);
}

static bool may_read(const struct writer *w, struct span key)
{
    return w->access->may_read(w->access->context, key);
}

/* Returns NULL if there is no such segment, or if the client may not read it. */
static const struct fval *find_segment(const struct writer *w, struct span name)
{
    struct flagset *set = w->access->set;
    long i = shared_rules_find(flagset_shared_rules(set), name);
    if (i < 0)
        return NULL;
    bool is_shared = (size_t)i < flagset_count_shared(set);
    bool readable = is_shared || may_read(w, kv_key(flagset_segment_version(set, (size_t)i)));
    for (size_t level = 0; is_shared && level < flagset_levels(set); level++) {
        struct span key = flagset_shared_key(w->arena, flagset_level(set, level));
        readable = readable && (!kv_get(w->access->kv, key, 0) || may_read(w, key));
    }
    return readable ? &flagset_segment(set, (size_t)i)->value : NULL;
}

static bool reads_flag_key(const struct fval_member *op)
{
    const struct fval *args = op->value.type == FVAL_LIST ? op->value.items : &op->value;
    uint32_t n = op->value.type == FVAL_LIST ? op->value.n : 1;
    if (span_is(op->name, "var"))
        return n && span_is(fval_span(args), "$flagd.flagKey");
    return span_is(op->name, "val") && n == 2 && span_is(fval_span(args), "$flagd") &&
           span_is(fval_span(&args[1]), "flagKey");
}

/* Writes the first three arguments of a "split" that hashes as the flag's "fractional" does. */
static void write_hash(struct writer *w, const struct merged *f)
{
    const struct fval *how = fval_find(&f->definition, SPAN("bucketing"));
    const struct fval *algorithm = fval_find(how, SPAN("algorithm"));
    const struct fval *seed = fval_find(how, SPAN("seed")), *salt = fval_find(how, SPAN("salt"));
    write_text(w, how ? fval_span(algorithm ? algorithm : how) : SPAN("flagd2"));
    buf_u8(w->out, ',');
    write_text(w, seed && seed->type == FVAL_TEXT ? fval_span(seed) : f->name);
    buf_u8(w->out, ',');
    write_text(w, salt && salt->type == FVAL_TEXT ? fval_span(salt) : SPAN(""));
}

static void write_rule(struct writer *w, const struct merged *f, const struct fval *v, int depth);

static void write_items(struct writer *w, const struct merged *f, const struct fval *list,
                        int depth)
{
    for (uint32_t i = 0; i < list->n; i++) {
        buf_text(w->out, i ? "," : "");
        write_rule(w, f, &list->items[i], depth + 1);
    }
    buf_u8(w->out, ']');
}

static void write_rule(struct writer *w, const struct merged *f, const struct fval *v, int depth)
{
    const struct fval_member *op = v && v->type == FVAL_OBJECT && v->n == 1 ? v->members : NULL;
    /* A random choice cannot be repeated when the outcome is tracked. */
    w->failed |= !v || depth > FLAG_DEPTH_MAX || w->out->len > FLAG_BYTES_MAX ||
                 (op && span_is(op->name, "random"));
    if (w->failed || !v)
        return;
    if (v->type == FVAL_LIST) {
        buf_u8(w->out, '[');
        write_items(w, f, v, depth);
    } else if (!op || span_is(op->name, "preserve")) {
        fval_write(v, w->out);
    } else if (span_is(op->name, "$ref")) {
        write_rule(w, f, find_segment(w, fval_span(&op->value)), depth + 1);
    } else if (reads_flag_key(op)) {
        write_text(w, f->name);
    } else if (span_is(op->name, "fractional") && op->value.type == FVAL_LIST && op->value.n) {
        buf_text(w->out, "{\"split\":[");
        write_hash(w, f);
        buf_u8(w->out, ',');
        write_items(w, f, &op->value, depth);
        buf_u8(w->out, '}');
    } else {
        buf_u8(w->out, '{');
        write_text(w, op->name);
        buf_u8(w->out, ':');
        write_rule(w, f, &op->value, depth + 1);
        buf_u8(w->out, '}');
    }
}

static bool read_merged(struct writer *w, struct span name, struct span text, struct merged *out)
{
    char why[FLAG_WHY_MAX];
    const struct fval *sides = NULL;
    *out = (struct merged){ .name = name };
    if (fval_read(text, w->arena, &out->definition, why) == ERR_OK)
        sides = fval_find(fval_find(&out->definition, SPAN("targeting")), SPAN("if"));
    w->failed |= !sides || sides->type != FVAL_LIST || sides->n != 3 ||
                 flagset_find_withheld(w->access->set, name, text).len;
    out->sides = sides && !w->failed ? sides->items : NULL;
    return out->sides != NULL;
}

/* Writes the name of the side's variant, or `otherwise` where it leaves the choice to the default
 * variant. */
static void write_side(struct writer *w, const struct merged *f, enum side side,
                       struct span otherwise)
{
    buf_text(w->out, "{\"cat\":[{\"??\":[");
    write_rule(w, f, &f->sides[side], 0);
    buf_u8(w->out, ',');
    write_text(w, otherwise);
    buf_text(w->out, "]}]}");
}

/* The result is empty if the flag leaves the value to the application. */
static struct span default_variant(const struct merged *f)
{
    const struct fval *name = fval_find(&f->definition, SPAN("defaultVariant"));
    return name && name->type == FVAL_TEXT ? fval_span(name) : SPAN("");
}

static void write_prerequisites(struct writer *w, const struct merged *f, int depth);

static void write_served_variant(struct writer *w, struct span name, int depth)
{
    struct flagset *set = w->access->set;
    const struct kv_version *stored = flagset_find(set, name, NULL);
    struct span served = flagset_definition(set, name);
    struct merged f;
    struct buf text;
    buf_open(&text, w->arena->alloc);
    w->failed |=
        !may_read(w,
                  stored ? kv_key(stored) : flagset_key(w->arena, flagset_level(set, 0), name)) ||
        (stored && flagset_build_conditional(served, served, SPAN("true"), w->arena, &text));
    struct span merged = arena_take(w->arena, &text);
    if (!stored || !read_merged(w, name, merged, &f)) {
        buf_text(w->out, "null");
        return;
    }
    buf_text(w->out, "{\"if\":[{\"and\":[true");
    write_prerequisites(w, &f, depth);
    buf_text(w->out, "]},");
    write_side(w, &f, NEW_SIDE, default_variant(&f));
    buf_u8(w->out, ',');
    write_text(w, default_variant(&f));
    buf_text(w->out, "]}");
}

/* Writes a test for each prerequisite, each after a comma. */
static void write_prerequisites(struct writer *w, const struct merged *f, int depth)
{
    const struct fval *needs = fval_find(&f->definition, SPAN("prerequisites"));
    for (uint32_t i = 0; needs && needs->type == FVAL_LIST && i < needs->n; i++) {
        const struct fval *flag = fval_find(&needs->items[i], SPAN("flag"));
        const struct fval *variant = fval_find(&needs->items[i], SPAN("variant"));
        w->failed |= depth >= FLAG_CHAIN_MAX || w->out->len > FLAG_BYTES_MAX;
        if (w->failed || !flag || !variant)
            return;
        buf_text(w->out, ",{\"===\":[");
        write_served_variant(w, fval_span(flag), depth + 1);
        buf_u8(w->out, ',');
        fval_write(variant, w->out);
        buf_text(w->out, "]}");
    }
}

/* Where a flag gives no value, as when it is disabled, an application is taken to use false.
 * Otherwise, enabling a flag for a few users would count as a change for all. */
static struct span fallback_variant(const struct merged *f)
{
    const struct fval *variants = fval_find(&f->definition, SPAN("variants"));
    struct span name = default_variant(f);
    for (uint32_t i = 0; variants && variants->type == FVAL_OBJECT && i < variants->n; i++)
        if (!name.len && variants->members[i].value.type == FVAL_FALSE)
            name = variants->members[i].name;
    return name;
}

bool rollout_write_altered_rule(const struct rollout_flag_access *access, struct span name,
                                struct span mixed, struct arena *arena, struct buf *out)
{
    struct writer w = { access, arena, out, false };
    struct merged f;
    if (!read_merged(&w, name, mixed, &f))
        return false;
    buf_text(out, "{\"and\":[true");
    write_prerequisites(&w, &f, 0);
    buf_text(out, ",{\"!==\":[");
    write_side(&w, &f, NEW_SIDE, fallback_variant(&f));
    buf_u8(out, ',');
    write_side(&w, &f, OLD_SIDE, fallback_variant(&f));
    buf_text(out, "]}]}");
    return !w.failed;
}
