/* Configs and secrets as what a program takes: variables and files. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include "agent/run/files.h"
#include "agent/run/template.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/name.h"
#include "base/text.h"
#include "base/vec.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/process/process.h"
#include "libconfman/changed_keys.h"

enum { NAME_MAX_BYTES = 256, VARIABLE_MAX = 128 << 10 /* execve(2): MAX_ARG_STRLEN */ };

extern char **environ;

void rendered_open(struct rendered_output *r)
{
    *r = (struct rendered_output){ .snapshot = NULL };
    buf_open(&r->variables, &cli_heap);
    buf_open(&r->files, &cli_heap);
    buf_open(&r->inputs, &cli_heap);
    buf_open(&r->expanded, &cli_heap);
}

void rendered_close(struct rendered_output *r)
{
    buf_close_wiped(&r->variables);
    buf_close_wiped(&r->files);
    buf_close_wiped(&r->inputs);
    buf_close_wiped(&r->expanded);
    confman_answer_free(r->snapshot);
    r->snapshot = NULL;
}

bool rendered_same(const struct rendered_output *a, const struct rendered_output *b)
{
    return span_equal(buf_all(&a->variables), buf_all(&b->variables)) &&
           span_equal(buf_all(&a->files), buf_all(&b->files)) &&
           span_equal(buf_all(&a->expanded), buf_all(&b->expanded));
}

/* Returns the next "NAME=value", with its NUL. */
static struct span next_variable(struct span *rest)
{
    struct span variable = span_of(rest->data, strlen((const char *)rest->data) + 1);
    *rest = span_from(*rest, variable.len);
    return variable;
}

/* Returns the variables from the one that starts with "NAME=" on, or an empty span. */
static struct span seek_variable(struct span variables, struct span start)
{
    while (variables.len && !span_starts(variables, start))
        next_variable(&variables);
    return variables;
}

/* Skips the variables with which both lists begin. */
static void skip_common(struct span *a, struct span *b)
{
    enum { BLOCK = 256 };
    size_t n = 0, most = a->len < b->len ? a->len : b->len;
    while (n + BLOCK <= most && memcmp(a->data + n, b->data + n, BLOCK) == 0)
        n += BLOCK;
    while (n < most && a->data[n] == b->data[n])
        n++;
    while (n && a->data[n - 1])
        n--;
    if (n) {
        *a = span_from(*a, n);
        *b = span_from(*b, n);
    }
}

static bool is_named_by(const struct option_list *list, struct span name)
{
    for (int i = 0; i < list->n; i++) {
        const char *equals = strrchr(list->items[i], '=');
        if (equals && span_is(name, equals + 1))
            return true;
    }
    return false;
}

/* Lists the variables of `these` that `others` lack, or also those that have another value. With
 * `named`, only those that its options name. */
static void list_missing(const struct options *named, struct span these, struct span others,
                         bool by_value, struct buf *out)
{
    enum { LIST_BYTES = 256 };
    struct span rest = others; /* Both have the same order, so the match is usually its first. */
    for (skip_common(&these, &rest); these.len && out->len < LIST_BYTES;
         skip_common(&these, &rest)) {
        struct span variable = next_variable(&these);
        struct span name = span_of(variable.data, strcspn((const char *)variable.data, "="));
        struct span start = span_of(name.data, name.len + 1);
        bool counts = !named || is_named_by(option_list(named, "map"), name) ||
                      is_named_by(option_list(named, "secret"), name);
        struct span match = span_starts(rest, start) ? rest
                            : counts                 ? seek_variable(others, start)
                                                     : SPAN_NONE;
        if (counts && !span_starts(match, by_value ? variable : start))
            buf_format(out, "%s%.*s", out->len ? ", " : "", SPAN_ARG(name));
        if (match.len) {
            next_variable(&match);
            rest = match;
        }
    }
}

void list_stale_variables(const struct options *o, bool has_files, struct span before,
                          struct span after, struct buf *out)
{
    if (span_equal(before, after))
        return;
    list_missing(has_files ? o : NULL, after, before, true, out);
    list_missing(has_files ? o : NULL, before, after, false, out);
}

/* What stands behind "KEY=", or NULL. */
static const char *given(const struct option_list *list, const char *key)
{
    size_t n = strlen(key);
    for (int i = 0; i < list->n; i++)
        if (strncmp(list->items[i], key, n) == 0 && list->items[i][n] == '=')
            return list->items[i] + n + 1;
    return NULL;
}

/* DB_HOST of db-host, as shells have names. */
static void usual_name(const char *key, char *out)
{
    size_t n = 0;
    if (isdigit((unsigned char)key[0]))
        out[n++] = '_';
    for (; *key && n < NAME_MAX_BYTES - 1; key++)
        out[n++] = (char)name_variable_byte((uint8_t)*key);
    out[n] = 0;
}

static bool is_name(const char *text)
{
    bool good = text[0] && !isdigit((unsigned char)text[0]);
    for (; *text && good; text++)
        good = isalnum((unsigned char)*text) || *text == '_';
    return good;
}

static const char *find_variable(const struct rendered_output *r, const char *name, size_t len)
{
    const char *at = (const char *)r->variables.data;
    for (size_t i = 0; i < r->n_variables; i++, at += strlen(at) + 1)
        if (strncmp(at, name, len) == 0 && at[len] == '=')
            return at;
    return NULL;
}

static int add_variable(struct rendered_output *r, const char *name, const char *what,
                        struct span value)
{
    size_t len = strlen(name);
    if (!is_name(name))
        return cli_error(EXIT_USAGE,
                         "run: \"%s\" of %s: no name of a variable can have this form; choose "
                         "another with --map",
                         name, what);
    if ((value.len && memchr(value.data, 0, value.len)) || value.len + len + 2 > VARIABLE_MAX)
        return cli_error(EXIT_USAGE,
                         "run: %s cannot be a variable because it has a zero byte or is too "
                         "long: use --file, or leave it out with --map KEY=",
                         what);
    buf_text(&r->variables, name);
    buf_u8(&r->variables, '=');
    buf_span(&r->variables, value);
    buf_u8(&r->variables, 0);
    r->n_variables++;
    return EXIT_DONE;
}

static int by_name(const void *a, const void *b)
{
    const char *x = *(const char *const *)a, *y = *(const char *const *)b;
    size_t n = strcspn(x, "="), k = strcspn(y, "=");
    int order = memcmp(x, y, n < k ? n : k);
    return order ? order : (n > k) - (n < k);
}

static int check_names(const struct rendered_output *r)
{
    const char **all = mem_alloc(&cli_heap, (r->n_variables + 1) * sizeof(*all));
    const char *at = (const char *)r->variables.data;
    int status = EXIT_DONE;
    for (size_t i = 0; i < r->n_variables; i++, at += strlen(at) + 1)
        all[i] = at;
    qsort(all, r->n_variables, sizeof(*all), by_name);
    for (size_t i = 1; i < r->n_variables && status == EXIT_DONE; i++)
        if (by_name(&all[i - 1], &all[i]) == 0)
            status = cli_error(EXIT_USAGE,
                               "run: two configs would both be the variable %.*s: give one "
                               "another name with --map",
                               (int)strcspn(all[i], "="), all[i]);
    mem_free(&cli_heap, all, (r->n_variables + 1) * sizeof(*all));
    return status;
}

/* A broken reference is never passed as text: the program would use it as an address, or as a
 * password that anybody can guess. The reason names the reference, which may be in another
 * config. */
static int check_resolved(const struct confman_config *k, struct rendered_output *r)
{
    if (!k->unresolved)
        return EXIT_DONE;
    if (k->secret && !k->value_size) /* it comes from the cache file */
        return cli_error(EXIT_UNREACHABLE,
                         "run: %s contains a secret, which is not in the cache file; "
                         "--cache-key-file keeps secrets for when no server answers",
                         k->key);
    r->unavailable = k->sealed;
    if (k->sealed)
        return cli_error(EXIT_REFUSED, "run: %s refers to a secret and cannot be resolved: %s",
                         k->key, k->unresolved);
    return cli_error(EXIT_REFUSED,
                     "run: %s cannot be resolved: %s; correct that, or "
                     "leave the config out with --map %s=",
                     k->key, k->unresolved, k->key);
}

/* The hashes of several configs are sums, so that one config can be taken out again. */
static uint64_t hash_config(const struct confman_config *k)
{
    return hash_bytes(span_text(k->key), k->secret
                                             ? k->template_hash
                                             : hash_bytes(span_of(k->value, k->value_size), 0));
}

static void add_hashes(const struct confman_config *k, struct rendered_output *out)
{
    struct span key = span_text(k->key), value = span_of(k->value, k->value_size);
    uint64_t hash = hash_bytes(key, (uint64_t)k->revision);
    out->templates_hash += hash_bytes(k->template_hash ? SPAN("") : value, hash + k->template_hash);
    out->values_hash += hash_bytes(value, hash_bytes(key, 0));
}

void rendered_hash_configs(const struct confman_list *list, struct rendered_output *out)
{
    for (size_t i = 0; i < list->count; i++)
        add_hashes(list->configs[i], out);
}

/* The configs that are being rendered. */
struct rendering {
    const struct options *o;
    const struct templates *templates;
    struct confman *client;
    struct rendered_output *out;
};

static int add_config_file(const struct confman_config *k, const char *path,
                           struct rendered_output *r)
{
    files_add(&r->files, path, k->secret ? KIND_SECRET : KIND_PLAIN,
              span_of(k->value, k->value_size));
    return k->secret && !process_in_memory(path) ? files_refuse_disk(path) : EXIT_DONE;
}

static int add_usual_variable(const struct confman_config *k, const char *short_key,
                              struct rendered_output *r)
{
    char usual[NAME_MAX_BYTES];
    usual_name(short_key, usual);
    if (env_var_can_inject_code(usual))
        return cli_error(EXIT_DONE,
                         "run: %s is left out because %s can decide which code a program runs; "
                         "--map %s=%s allows it",
                         k->key, usual, k->key, usual);
    return usual[0] ? add_variable(r, usual, k->key, span_of(k->value, k->value_size)) : EXIT_DONE;
}

/* A config that goes into a file or a template is also a variable only if --map says so. */
static int render_config(const struct rendering *g, const struct confman_config *k)
{
    struct rendered_output *r = g->out;
    const char *short_key = k->key + strlen(option_text_or(g->o, "prefix", ""));
    const char *name = given(option_list(g->o, "map"), k->key);
    struct template_input input = { .root = ROOT_CONFIG,
                                    .name = span_text(short_key + (short_key[0] == '/')),
                                    .value = span_of(k->value, k->value_size),
                                    .json = k->type != CONFMAN_STRING && k->type != CONFMAN_BYTES,
                                    .secret = k->secret };
    const char *file = given(option_list(g->o, "file"), k->key);
    bool omitted = name && !name[0];
    bool templated = !omitted && templates_use(g->templates, &input);
    if (!file && !templated && (name ? omitted : !g->o->command))
        return EXIT_DONE;
    int status = check_resolved(k, r);
    r->has_secrets |= k->secret;
    r->staged |= k->staged;
    r->configs_hash += hash_config(k);
    if (status == EXIT_DONE && file)
        status = add_config_file(k, file, r);
    if (status == EXIT_DONE && templated)
        template_input_add(&r->inputs, &input);
    if (status != EXIT_DONE || omitted)
        return status;
    if (name)
        return add_variable(r, name, k->key, input.value);
    return file || templated ? EXIT_DONE : add_usual_variable(k, short_key, r);
}

/* ---- all configs, as pieces that can be replaced one by one ---- */

enum { VARIABLES, FILES, INPUTS, BUFFERS };

/* What one config adds to the output. */
struct piece {
    char *key;
    size_t ends[BUFFERS];
    uint64_t configs_hash, templates_hash, values_hash;
    bool secret, staged;
};

struct renderer {
    const struct options *o;
    const struct templates *templates;
    struct confman_copy *copy;
    struct part *mark;        /* the copy's configs that the pieces were made of */
    VEC(struct piece) pieces; /* in the order of their keys */
    struct buf buffers[BUFFERS];
    struct rendered_output one; /* the config that is being rendered */
    uint64_t configs_hash, templates_hash, values_hash;
    size_t n_variables, n_secret, n_staged;
    bool complete;      /* The pieces are those of all configs. */
    bool names_checked; /* No two variables have the same name. */
};

struct renderer *renderer_open(const struct options *o, const struct templates *templates)
{
    struct renderer *r = mem_zero(&cli_heap, sizeof(*r));
    r->o = o;
    r->templates = templates;
    rendered_open(&r->one);
    for (int i = 0; i < BUFFERS; i++)
        buf_open(&r->buffers[i], &cli_heap);
    return r;
}

static size_t start_of(const struct renderer *r, size_t at, int buffer)
{
    return at ? r->pieces.items[at - 1].ends[buffer] : 0;
}

/* Returns true if the key is at *at, and otherwise where it belongs. */
static bool find_piece(const struct renderer *r, const char *key, size_t *at)
{
    size_t end = r->pieces.n;
    for (*at = 0; *at < end;) {
        size_t middle = (*at + end) / 2;
        if (strcmp(r->pieces.items[middle].key, key) < 0)
            *at = middle + 1;
        else
            end = middle;
    }
    return *at < r->pieces.n && strcmp(r->pieces.items[*at].key, key) == 0;
}

/* `sign` is 1 to add the piece to the totals, and -1 to take it out. */
static void count_piece(struct renderer *r, size_t at, uint64_t sign)
{
    const struct piece *p = &r->pieces.items[at];
    r->configs_hash += sign * p->configs_hash;
    r->templates_hash += sign * p->templates_hash;
    r->values_hash += sign * p->values_hash;
    r->n_variables += sign * (p->ends[VARIABLES] > start_of(r, at, VARIABLES));
    r->n_secret += sign * p->secret;
    r->n_staged += sign * p->staged;
}

static void replace_bytes(struct renderer *r, size_t at, int buffer, struct span bytes)
{
    struct buf *b = &r->buffers[buffer];
    size_t start = start_of(r, at, buffer), end = r->pieces.items[at].ends[buffer];
    size_t growth = bytes.len - (end - start); /* It wraps around if the piece shrinks. */
    buf_room(b, bytes.len);
    if (growth)
        memmove(b->data + start + bytes.len, b->data + end, b->len - end);
    if (bytes.len)
        memcpy(b->data + start, bytes.data, bytes.len);
    b->len += growth;
    for (size_t i = at; growth && i < r->pieces.n; i++)
        r->pieces.items[i].ends[buffer] += growth;
}

static void insert_empty_piece(struct renderer *r, size_t at, const char *key)
{
    struct piece p = { .key = strdup(key) };
    CHECK(p.key);
    for (int i = 0; i < BUFFERS; i++)
        p.ends[i] = start_of(r, at, i);
    VEC_PUSH(&r->pieces, &cli_heap, p);
    memmove(r->pieces.items + at + 1, r->pieces.items + at, (r->pieces.n - 1 - at) * sizeof(p));
    r->pieces.items[at] = p;
}

/* Renders one config in the place of its earlier piece. `k` is NULL if the config is gone. */
static int put_config(struct renderer *r, const char *key, const struct confman_config *k)
{
    struct rendered_output *one = &r->one;
    struct buf *made[BUFFERS] = { &one->variables, &one->files, &one->inputs };
    struct rendering g = { .o = r->o, .templates = r->templates, .out = one };
    size_t at;
    one->configs_hash = one->templates_hash = one->values_hash = 0;
    one->has_secrets = one->staged = false;
    int status = k ? render_config(&g, k) : EXIT_DONE;
    if (k)
        add_hashes(k, one);
    if (!find_piece(r, key, &at))
        insert_empty_piece(r, at, key);
    size_t n_variables = r->n_variables;
    count_piece(r, at, (uint64_t)-1);
    for (int i = 0; i < BUFFERS; i++) {
        replace_bytes(r, at, i, buf_all(made[i]));
        if (made[i]->len)
            explicit_bzero(made[i]->data, made[i]->len);
        buf_reset(made[i]);
    }
    struct piece *p = &r->pieces.items[at];
    p->configs_hash = one->configs_hash;
    p->templates_hash = one->templates_hash;
    p->values_hash = one->values_hash;
    p->secret = one->has_secrets;
    p->staged = one->staged;
    count_piece(r, at, 1);
    r->names_checked &= r->n_variables <= n_variables;
    if (!k) {
        free(p->key);
        memmove(p, p + 1, (--r->pieces.n - at) * sizeof(*p));
    }
    return status;
}

static void remove_pieces(struct renderer *r)
{
    for (; r->pieces.n; free(r->pieces.items[--r->pieces.n].key))
        count_piece(r, r->pieces.n - 1, (uint64_t)-1);
    for (int i = 0; i < BUFFERS; i++) {
        buf_close_wiped(&r->buffers[i]);
        buf_open(&r->buffers[i], &cli_heap);
    }
}

void renderer_close(struct renderer *r)
{
    copy_drop_mark(r->copy, &r->mark);
    remove_pieces(r);
    VEC_CLOSE(&r->pieces, &cli_heap);
    rendered_close(&r->one);
    mem_free(&cli_heap, r, sizeof(*r));
}

int renderer_put_all(struct renderer *r, const struct confman_list *list)
{
    int status = EXIT_DONE;
    remove_pieces(r);
    for (size_t i = 0; i < list->count && status == EXIT_DONE; i++)
        status = put_config(r, list->configs[i]->key, list->configs[i]);
    r->complete = status == EXIT_DONE;
    return status;
}

/* Renders the config with this key again, or all of them if it is NULL. */
static int read_configs(struct renderer *r, const char *key)
{
    struct confman_list *list;
    enum confman_code code = copy_list_at_mark(r->mark, key, &list);
    if (code != CONFMAN_OK)
        return cli_error(EXIT_UNREACHABLE, "run: %s", confman_code_name(code));
    bool exists = key && list->count && strcmp(list->configs[0]->key, key) == 0;
    int status =
        key ? put_config(r, key, exists ? list->configs[0] : NULL) : renderer_put_all(r, list);
    confman_list_free(list);
    return status;
}

int renderer_follow(struct renderer *r, struct confman_copy *copy, bool *unavailable)
{
    enum { PIECES_MAX = 100 }; /* Replacing a piece moves all that follow it. */
    struct buf keys;
    buf_open(&keys, &cli_heap);
    bool partial = copy_list_changed_keys(copy, &r->mark, PIECES_MAX, &keys) && r->complete;
    r->copy = copy;
    r->one.unavailable = false;
    int status = partial ? EXIT_DONE : read_configs(r, NULL);
    for (struct span rest = buf_all(&keys); partial && status == EXIT_DONE && rest.len;)
        status = read_configs(r, (const char *)span_cut(&rest, 0).data);
    r->complete = status == EXIT_DONE;
    *unavailable = r->one.unavailable;
    buf_close(&keys);
    return status;
}

/* A file of a config that is gone goes too: else the next start reads the old value. */
static void miss(const struct renderer *r, const char *option, struct buf *files)
{
    const struct option_list *options = option_list(r->o, option);
    for (int i = 0; i < options->n; i++) {
        const char *path = strchr(options->items[i], '=') + 1;
        char *key = strndup(options->items[i], (size_t)(path - options->items[i]) - 1);
        size_t at;
        CHECK(key);
        if (!find_piece(r, key, &at)) {
            cli_error(EXIT_DONE, "run: no config is called %s%s", key,
                      files ? ", so its file is not written" : "");
            if (files)
                files_add(files, path, KIND_REMOVED, SPAN_NONE);
        }
        free(key);
    }
}

/* ---- secrets ---- */

static int take_member(const char *body, size_t size, const char *spec, const char *member,
                       size_t member_len, const char *to, const struct rendering *g)
{
    struct rendered_output *r = g->out;
    char why[JSONR_WHY_MAX], name[NAME_MAX_BYTES];
    json_t *json = NULL;
    const json_t *v = NULL;
    if (member_len < sizeof(name) &&
        jsonr_read_lossless(span_of(body, size), &json, why) == ERR_OK) {
        memcpy(name, member, member_len);
        name[member_len] = 0;
        v = json_object_get(json_object_get(json, "data"), name);
    }
    if (json_is_null(v)) /* the text "null" must not become a password */
        v = NULL;
    struct buf text;
    buf_open(&text, &cli_heap);
    if (v)
        jsonr_append_as_plain_string_or_json(v, &text);
    struct template_input input = { ROOT_SECRET, span_text(to), buf_all(&text), .secret = true };
    int status = EXIT_DONE;
    if (!v)
        status = cli_error(EXIT_REFUSED,
                           "run: the JSON object in the secret of \"%s\" has no such member, "
                           "or it is null; confman secret get shows its fields",
                           spec);
    else if (strchr(to, '/'))
        files_add(&r->files, to, KIND_SECRET, buf_all(&text));
    else if (templates_use(g->templates, &input))
        template_input_add(&r->inputs, &input);
    else
        status = add_variable(r, to, spec, buf_all(&text));
    if (text.cap)
        explicit_bzero(text.data, text.cap);
    buf_close(&text);
    json_decref(json);
    return status;
}

/* PATH#NAME=VARIABLE or PATH#NAME=/FILE */
static int render_secret(const struct rendering *g, const char *spec)
{
    const char *hash = strrchr(spec, '#'), *equals = hash ? strchr(hash, '=') : NULL;
    struct confman_answer *answer = NULL;
    struct confman_error e;
    struct buf path;
    if (!equals || hash == spec || equals == hash + 1 || !equals[1])
        return cli_error(EXIT_USAGE, "run: --secret wants PATH#NAME=VARIABLE, not \"%s\"", spec);
    if (strchr(equals, '/') && !process_in_memory(equals + 1))
        return files_refuse_disk(equals + 1);
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/secrets/");
    percent_encode(span_of(spec, (size_t)(hash - spec)), "/", &path);
    buf_text(&path, "?reason=confman%20run&namespace=");
    path_add(&path, option_text_or(g->o, "namespace", "secret"), "/");
    buf_u8(&path, 0);
    enum confman_code code =
        confman_request(g->client, "GET", (const char *)path.data, NULL, 0, 1, &answer, &e);
    buf_close(&path);
    g->out->unavailable =
        code != CONFMAN_OK && (code == CONFMAN_BUSY || !strcmp(e.reason, "sealed"));
    if (code != CONFMAN_OK)
        return cli_error(code == CONFMAN_UNAVAILABLE ? EXIT_UNREACHABLE : EXIT_REFUSED,
                         "run: secret %.*s: %s", (int)(hash - spec), spec, e.text);
    int status = take_member(answer->body, answer->body_size, spec, hash + 1,
                             (size_t)(equals - hash) - 1, equals + 1, g);
    confman_answer_free(answer);
    return status;
}

int renderer_finish(struct renderer *r, struct confman *c, struct rendered_output *out)
{
    const struct option_list *secrets = option_list(r->o, "secret");
    struct rendering g = { .o = r->o, .templates = r->templates, .client = c, .out = out };
    int status = EXIT_DONE;
    miss(r, "file", &out->files);
    miss(r, "map", NULL);
    buf_span(&out->variables, buf_all(&r->buffers[VARIABLES]));
    buf_span(&out->files, buf_all(&r->buffers[FILES]));
    buf_span(&out->inputs, buf_all(&r->buffers[INPUTS]));
    out->n_variables = r->n_variables;
    out->configs_hash = r->configs_hash;
    out->templates_hash = r->templates_hash;
    out->values_hash = r->values_hash;
    out->staged = r->n_staged > 0;
    out->has_secrets = r->n_secret > 0 || secrets->n > 0;
    for (int i = 0; i < secrets->n && status == EXIT_DONE; i++)
        status = render_secret(&g, secrets->items[i]);
    if (status == EXIT_DONE && !r->names_checked)
        status = check_names(out);
    r->names_checked = status == EXIT_DONE;
    return status;
}

const char *const *secret_names(const struct options *o, struct arena *arena)
{
    const struct option_list *specs = option_list(o, "secret");
    const char **names = ARENA_ARRAY(arena, const char *, (size_t)specs->n + 1);
    struct span name_space = span_text(option_text_or(o, "namespace", "secret"));
    size_t n = 0;
    for (int i = 0; i < specs->n; i++) {
        const char *spec = specs->items[i], *hash = strrchr(spec, '#');
        if (!hash || hash == spec) /* render_secret refuses it */
            continue;
        const char *name =
            arena_format(arena, "%.*s/%.*s", SPAN_ARG(name_space), (int)(hash - spec), spec);
        size_t k = 0;
        while (k < n && strcmp(names[k], name) != 0)
            k++;
        names[k] = name;
        n += k == n;
    }
    names[n] = NULL;
    return names;
}

/* ---- to the program ---- */

char **rendered_environment(const struct rendered_output *r, struct arena *arena)
{
    size_t n = 0, k = 0;
    while (environ[n])
        n++;
    char **out = ARENA_ARRAY(arena, char *, n + r->n_variables + 1);
    for (size_t i = 0; i < n; i++)
        if (!find_variable(r, environ[i], strcspn(environ[i], "=")))
            out[k++] = environ[i];
    char *at = (char *)r->variables.data;
    for (size_t i = 0; i < r->n_variables; i++, at += strlen(at) + 1)
        out[k++] = at;
    return out;
}
