/* Builds a verb's REST request from its row, sends it, and prints the response. */
#include "cli/request.h"
#include <ctype.h>
#include <string.h>
#include "base/check.h"
#include "base/format.h"
#include "cli/message.h"
#include "cli/output.h"

/* ---- query parameters and fields ---- */

struct field {
    const char *name;
    const char *text; /* NULL if the field is omitted */
    enum { FIELD_STRING, FIELD_JSON, FIELD_WORDS, FIELD_ARGS } type;
    const char *const *args; /* for FIELD_ARGS; ends with NULL */
};

static void read_option(const struct options *o, struct span name, struct arena *arena,
                        struct field *f)
{
    char *dashed = arena_text(arena, name);
    for (char *at = dashed; (at = strchr(at, '_')) != NULL;)
        *at = '-';
    int i = verb_find_option(o->verb, dashed);
    CHECK(i >= 0 && o->verb->options[i]->type != OPTION_LIST);
    const struct cli_option *option = o->verb->options[i];
    const struct option_value *value = &o->values[i];
    if (option->type == OPTION_TEXT) {
        f->type = strstr(option->value, ",...") ? FIELD_WORDS : FIELD_STRING;
        f->text = value->given.items[0];
        return;
    }
    f->type = FIELD_JSON;
    if (option->type == OPTION_FLAG)
        f->text = value->number ? "true" : value->given.n && option->sends_zero ? "false" : NULL;
    else if (value->number || (value->given.n && option->sends_zero))
        f->text = arena_format(arena, "%lld", (long long)value->number);
}

/* Evaluates NAME[=SOURCE][|DEFAULT]. */
static struct field read_field(const struct options *o, struct span text, struct arena *arena)
{
    bool has_default = span_contains(text, SPAN("|"));
    struct span source = span_cut(&text, '|'), name = span_cut(&source, '=');
    struct field f = { .name = arena_text(arena, name) };
    if (!source.len) {
        read_option(o, name, arena, &f);
    } else if (span_starts(source, SPAN("--"))) {
        read_option(o, span_of(source.data + 2, source.len - 2), arena, &f);
    } else if (source.data[0] == '$') {
        f.args = &o->args[source.data[1] - '0'];
        f.text = *f.args;
        f.type = span_contains(source, SPAN("...")) ? FIELD_ARGS : FIELD_STRING;
    } else {
        f.text = arena_text(arena, source);
        f.type = isdigit(source.data[0]) ? FIELD_JSON : FIELD_STRING;
    }
    if (!f.text && has_default)
        f.text = arena_text(arena, text);
    return f;
}

static void write_field(const struct field *f, struct jsonw *w)
{
    jsonw_name(w, f->name);
    switch (f->type) {
    case FIELD_STRING:
        jsonw_text(w, span_text(f->text));
        break;
    case FIELD_JSON:
        jsonw_raw(w, span_text(f->text));
        break;
    case FIELD_WORDS:
        cli_words(w, f->text);
        break;
    case FIELD_ARGS:
        jsonw_array(w);
        for (const char *const *arg = f->args; *arg; arg++)
            jsonw_text(w, span_text(*arg));
        jsonw_array_end(w);
        break;
    }
}

/* ---- the request ---- */

static int add_id(const struct options *o, const char *arg, struct buf *path)
{
    int64_t id;
    const char *noun = o->of->name;
    if (!options_number(arg, &id) || id < 1)
        return cli_error(EXIT_USAGE, "%s %s: \"%s\" is not the number of a %s; see confman %s list",
                         noun, o->args[0], arg, noun, noun);
    buf_format(path, "%lld", (long long)id);
    return EXIT_DONE;
}

static int build_path(const struct options *o, struct cli_request *r)
{
    const char *at = o->verb->path;
    for (; *at && *at != '?'; at++) {
        char kind = *at;
        if (kind != '$' && kind != '#') {
            buf_u8(&r->path, (uint8_t)kind);
            continue;
        }
        const char *arg = o->args[*++at - '0'];
        bool keeps_slashes = at[1] == '*';
        at += keeps_slashes;
        if (kind == '$')
            path_add(&r->path, arg ? arg : "", keeps_slashes ? "/" : "");
        else if (add_id(o, arg, &r->path) != EXIT_DONE)
            return EXIT_USAGE;
    }
    for (struct span rest = span_text(at + (*at == '?')); rest.len;) {
        struct field f = read_field(o, span_cut(&rest, '&'), r->arena);
        path_query(&r->path, f.name, f.text);
    }
    return EXIT_DONE;
}

static void build_body(const struct options *o, struct cli_request *r)
{
    const char *at = o->verb->body + 1;
    struct jsonw w;
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    while (*at != '}') {
        size_t n = strcspn(at, ",}");
        struct field f = read_field(o, span_of(at, n), r->arena);
        if (f.text)
            write_field(&f, &w);
        at += n + strspn(at + n, ", ");
    }
    jsonw_object_end(&w);
    if (at[1] == '?' && span_is(buf_all(&r->body), "{}"))
        buf_reset(&r->body);
}

int request_open(const struct options *o, struct arena *arena, struct cli_request *r)
{
    r->arena = arena;
    buf_open(&r->path, &cli_heap);
    buf_open(&r->body, &cli_heap);
    int status = build_path(o, r);
    if (o->verb->body)
        build_body(o, r);
    return status == EXIT_DONE && o->verb->prepare ? o->verb->prepare(o, r) : status;
}

void request_close(struct cli_request *r)
{
    buf_close(&r->path);
    buf_close_wiped(&r->body); /* It may hold a secret. */
}

/* ---- the response ---- */

void print_template(const char *text, const json_t *object)
{
    for (struct span rest = span_text(text); rest.len;) {
        write_bytes(span_cut(&rest, '{'));
        struct span name = span_cut(&rest, '}');
        const json_t *v = json_object_getn(object, (const char *)name.data, name.len);
        if (json_is_integer(v))
            printf("%lld", json_integer_value(v));
        else if (json_string_length(v))
            write_name(jsonr_string_to_span(v));
    }
}

int request_list(const struct options *o, struct buf *path, json_t **out)
{
    if (!o->project)
        return door_ask(o, "GET", path, SPAN_NONE, out);
    int status = door_read(o, "GET", path, SPAN_NONE, out);
    json_t *items = json_is_array(*out) ? *out : json_object_get(*out, "items");
    for (size_t i = json_array_size(items); i > 0; i--)
        if (!o->verb->names.keeps(o, json_array_get(items, i - 1)))
            json_array_remove(items, i - 1);
    if (status == EXIT_DONE && o->json) {
        door_print(*out, false);
        putchar('\n');
        json_decref(*out);
        *out = NULL;
    }
    return status;
}

int request_send(const struct options *o, struct cli_request *r, json_t **out)
{
    const struct cli_verb *v = o->verb;
    struct options sender = *o;
    json_t *answer;
    sender.patient = o->patient || v->patient;
    int status = v->names.keeps
                     ? request_list(&sender, &r->path, &answer)
                     : door_ask(&sender, v->method, &r->path, buf_all(&r->body), &answer);
    if (status == EXIT_DONE && answer && v->print)
        v->print(answer);
    if (status == EXIT_DONE && !o->json && v->says) {
        print_template(v->says, answer);
        putchar('\n');
    }
    if (out)
        *out = answer;
    else
        json_decref(answer);
    return status;
}

int request_ask(const struct options *o, struct arena *arena, json_t **out)
{
    struct cli_request r;
    *out = NULL;
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = request_send(o, &r, out);
    request_close(&r);
    return status;
}

int request_read(const struct options *o, struct arena *arena, json_t **out)
{
    struct cli_request r;
    *out = NULL;
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE)
        status = door_read(o, o->verb->method, &r.path, buf_all(&r.body), out);
    request_close(&r);
    return status;
}

int request_run(const struct options *o, struct arena *arena)
{
    json_t *answer;
    int status = request_ask(o, arena, &answer);
    json_decref(answer);
    return status;
}
