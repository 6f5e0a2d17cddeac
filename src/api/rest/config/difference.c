/* Writes the diff of two values, and the kind and name of a key, as JSON. */
#include "api/rest/change/change.h"
#include "core/config/change/segments.h"
#include "core/diff/diff.h"

/* Parses the old or new value of a change. Returns NULL if the JSON parser rejects it. */
static const struct jdoc *tree_of(const struct change_side *s, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault error;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    config_write_value_as_json(&w, s->value, s->type);
    struct span text = arena_take(arena, &b);
    return jdoc_read(text, arena, &v, &error) == ERR_OK ? v : NULL;
}

static void op_write(struct jsonw *w, const struct diff_op *o)
{
    static const char *const names[] = {
        [DIFF_ADD] = "add", [DIFF_REMOVE] = "remove", [DIFF_REPLACE] = "replace"
    };
    jsonw_object(w);
    jsonw_put_string(w, "op", names[o->kind]);
    jsonw_put_text(w, "path", o->path);
    if (o->from) {
        jsonw_name(w, "from");
        config_write_jdoc_as_json(w, o->from);
    }
    if (o->to) {
        jsonw_name(w, "to");
        config_write_jdoc_as_json(w, o->to);
    }
    jsonw_object_end(w);
}

static void json_diff(struct jsonw *w, const struct jdoc *from, const struct jdoc *to,
                      struct diff_budget *budget, struct arena *arena)
{
    struct diff d;
    diff_json(from, to, budget, arena, &d);
    jsonw_put_array(w, "diff");
    for (size_t i = 0; i < d.n; i++)
        op_write(w, &d.ops[i]);
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "truncated", d.more);
}

static bool has_lines(struct span s)
{
    return s.len && memchr(s.data, '\n', s.len) != NULL;
}

void change_encode_diff_json(struct jsonw *w, const struct change_side *from,
                             const struct change_side *to, struct diff_budget *budget,
                             struct arena *arena)
{
    if (!from->there || !to->there)
        return; /* a created or deleted value needs no diff */
    bool lines = config_value_is_text(from->value, from->type) &&
                 config_value_is_text(to->value, to->type) &&
                 (has_lines(from->value) || has_lines(to->value));
    if (lines) {
        struct buf b;
        buf_open(&b, w->out->alloc);
        diff_text(from->value, to->value, budget, arena, &b);
        jsonw_put_text(w, "text", buf_all(&b));
        buf_close(&b);
        return;
    }
    /* Parsed JSON is many times larger than its text, so use a temporary arena instead of the
     * request's arena. */
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    const struct jdoc *a = tree_of(from, &scratch), *b = tree_of(to, &scratch);
    if (a && b)
        json_diff(w, a, b, budget, &scratch);
    arena_close(&scratch);
}

/* ---- names ---- */

static const struct {
    enum keys_prefix_id keys;
    const char *kind;
} kinds[] = { { KEYS_FLAGSET, "flagset" },
              { KEYS_SCHEMA, "schema" },
              { KEYS_ENV, "environment" },
              { KEYS_SECRET, "secret" } };

void change_encode_key_json_fields(struct jsonw *w, struct span key)
{
    struct change_subject s = change_subject_of(key);
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        if (span_starts(key, keys_prefix(kinds[i].keys))) {
            s.kind = kinds[i].kind;
            s.name = span_from(key, keys_prefix(kinds[i].keys).len);
        }
    jsonw_put_string(w, "kind", s.kind);
    jsonw_put_text_if_set(w, "environment", s.environment);
    jsonw_put_text(w, "key", s.name);
}
