/* Renders a parsed template. */
#include "wire/mustache/mustache.h"

struct frame {
    const struct frame *outer;
    json_t *value;
    size_t index, count; /* count is 0 outside a loop */
    struct span key;
};

struct renderer {
    const struct mustache_tag *tags;
    mustache_excuse *excuse;
    void *context;
    struct buf *out;
    size_t len_max, steps;
    struct mustache_fault *fault;
};

static bool fail(struct renderer *r, const struct mustache_tag *tag, const char *why)
{
    *r->fault = (struct mustache_fault){ .line = tag->line,
                                         .name = tag->kind == MUSTACHE_TEXT ? SPAN_NONE : tag->text,
                                         .why = why };
    return false;
}

static json_t *child(json_t *parent, struct span name)
{
    size_t index = 0;
    if (!json_is_array(parent))
        return json_object_getn(parent, (const char *)name.data, name.len);
    for (size_t i = 0; i < name.len; i++) {
        if (name.data[i] < '0' || name.data[i] > '9' || index > json_array_size(parent))
            return NULL;
        index = index * 10 + (size_t)(name.data[i] - '0');
    }
    return json_array_get(parent, index);
}

static json_t *loop_variable(const struct frame *f, struct span name)
{
    while (f && !f->count)
        f = f->outer;
    if (!f)
        return NULL;
    if (span_is(name, "@first"))
        return json_boolean(f->index == 0);
    if (span_is(name, "@last"))
        return json_boolean(f->index + 1 == f->count);
    if (span_is(name, "@index"))
        return json_integer((json_int_t)f->index);
    return span_is(name, "@key") && f->key.data ? jsonr_new_string(f->key) : NULL;
}

/* Returns a new reference, or NULL. Only the first part of a name is looked for in the enclosing
 * sections. */
static json_t *look_up(struct renderer *r, const struct frame *f, const struct mustache_tag *tag,
                       json_t **scope)
{
    *scope = NULL;
    r->steps += tag->n_parts;
    if (span_starts(tag->text, SPAN("@")))
        return loop_variable(f, tag->text);
    while (f && tag->n_parts && !child(f->value, tag->parts[0]))
        f = f->outer;
    json_t *value = *scope = f ? f->value : NULL;
    for (size_t i = 0; value && i < tag->n_parts; i++)
        value = child(value, tag->parts[i]);
    return json_incref(value);
}

/* Returns how often a section is rendered for this value. */
static size_t count_turns(const struct mustache_tag *tag, const json_t *value)
{
    if (json_is_array(value))
        return json_array_size(value);
    if (tag->each_member)
        return json_object_size(value);
    if (json_is_string(value))
        return json_string_length(value) > 0;
    if (json_is_number(value))
        return json_number_value(value) < 0 || json_number_value(value) > 0;
    return json_is_object(value) || json_is_true(value);
}

static bool render_tags(struct renderer *r, const struct frame *f, size_t from, size_t to);

static bool render_section(struct renderer *r, const struct frame *outer, size_t at, json_t *value)
{
    const struct mustache_tag *tag = &r->tags[at];
    size_t turns = count_turns(tag, value);
    void *member = tag->each_member ? json_object_iter(value) : NULL;
    if (tag->kind == MUSTACHE_INVERTED)
        return turns || render_tags(r, outer, at + 1, tag->end);
    for (size_t i = 0; i < turns; i++, r->steps++) {
        struct frame f = { .outer = outer, .value = value, .index = i };
        if (member) {
            f.key = span_of(json_object_iter_key(member), json_object_iter_key_len(member));
            f.value = json_object_iter_value(member);
            f.count = turns;
            member = json_object_iter_next(value, member);
        } else if (json_is_array(value)) {
            f.value = json_array_get(value, i);
            f.count = turns;
        } else if (json_is_true(value)) { /* so that {{.}} stays the item inside {{#@last}} */
            f.value = outer->value;
        }
        if (!render_tags(r, &f, at + 1, tag->end))
            return false;
    }
    return true;
}

static bool render_name(struct renderer *r, const struct frame *f, size_t at)
{
    const struct mustache_tag *tag = &r->tags[at];
    json_t *scope, *value = look_up(r, f, tag, &scope);
    bool good = true;
    if (tag->kind != MUSTACHE_VARIABLE)
        good = render_section(r, f, at, value);
    else if (value && !json_is_null(value))
        jsonr_append_as_plain_string_or_json(value, r->out);
    else if (!r->excuse || !r->excuse(r->context, scope, tag))
        good = fail(r, tag, "has no value; if it is optional, put it inside a section of its name");
    json_decref(value);
    return good;
}

static bool render_tags(struct renderer *r, const struct frame *f, size_t from, size_t to)
{
    for (size_t at = from; at < to; at = r->tags[at].end) {
        const struct mustache_tag *tag = &r->tags[at];
        if (tag->kind == MUSTACHE_TEXT)
            buf_span(r->out, tag->text);
        else if (!render_name(r, f, at))
            return false;
        if (r->out->len > r->len_max)
            return fail(r, &(struct mustache_tag){ .line = tag->line },
                        "the output is larger than 16 MiB");
        if (++r->steps > MUSTACHE_STEPS_MAX)
            return fail(r, tag, "is repeated too often; use fewer loops inside one another");
    }
    return true;
}

bool mustache_render(const struct mustache *template, json_t *data, mustache_excuse *excuse,
                     void *context, struct buf *out, struct mustache_fault *fault)
{
    struct renderer r = { .tags = template->tags,
                          .excuse = excuse,
                          .context = context,
                          .out = out,
                          .len_max = out->len + MUSTACHE_OUTPUT_MAX,
                          .fault = fault };
    return render_tags(&r, &(struct frame){ .value = data }, 0, template->n);
}
