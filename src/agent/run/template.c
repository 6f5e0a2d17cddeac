/* Loads the templates, and renders them from configs, secrets, variables and service instances. */
#include "agent/run/template.h"
#include <errno.h>
#include <stdlib.h>
#include "agent/run/files.h"
#include "agent/run/instances.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/charset/charset.h"
#include "io/process/process.h"
#include "wire/mustache/mustache.h"

enum { SERVICES_MAX = 256, WARNINGS_BYTES = 2000 };

static const char *const root_names[ROOT_COUNT] = { "config", "secret", "env", "service" };

struct template_file {
    const char *source, *path;
    struct mustache parsed;
    uint64_t warnings_hash; /* of the warnings of the last rendering, which are not repeated */
};

struct templates {
    struct template_file items[OPTIONS_LIST_MAX];
    const char *services[SERVICES_MAX + 1];
    size_t n, n_services;
    uint64_t text_hash;
};

static enum template_root root_of(const struct mustache_tag *tag)
{
    enum template_root root = ROOT_CONFIG;
    while (root < ROOT_COUNT && !(tag->n_parts && span_is(tag->parts[0], root_names[root])))
        root++;
    return root;
}

static int report(const struct template_file *f, size_t line, struct span name, const char *why)
{
    name = utf8_truncate(name, 200);
    return cli_error(EXIT_USAGE, "run: %s:%zu: %.*s%s%s", f->source, line, SPAN_ARG(name),
                     name.len ? " " : "", why);
}

/* ---- loading ---- */

static int read_source(const struct template_file *f, struct arena *arena, struct span *text)
{
    struct buf bytes;
    const char *why;
    FILE *file = fopen(f->source, "re");
    if (!file)
        return cli_error(EXIT_USAGE, "run: template %s: %s", f->source, strerror(errno));
    buf_open(&bytes, &cli_heap);
    uint8_t *room = buf_room(&bytes, MUSTACHE_BYTES_MAX + 1);
    bytes.len = fread(room, 1, MUSTACHE_BYTES_MAX + 1, file);
    int status = EXIT_DONE;
    if (ferror(file))
        status = cli_error(EXIT_USAGE, "run: template %s: %s", f->source, strerror(errno));
    else if (bytes.len > MUSTACHE_BYTES_MAX)
        status = cli_error(EXIT_USAGE, "run: template %s is larger than 1 MiB", f->source);
    else if ((why = charset_decode(buf_all(&bytes), NULL, arena, text)) != NULL)
        status = cli_error(EXIT_USAGE, "run: template %s: %s", f->source, why);
    else
        *text = arena_copy(arena, *text);
    fclose(file);
    buf_close(&bytes);
    return status;
}

static bool names_secret(const struct options *o, struct span variable)
{
    const struct option_list *list = option_list(o, "secret");
    for (int i = 0; i < list->n; i++) {
        const char *equals = strrchr(list->items[i], '=');
        if (equals && span_is(variable, equals + 1))
            return true;
    }
    return false;
}

static const char *add_service(struct templates *t, const struct mustache_tag *tag,
                               struct arena *arena)
{
    if (tag->n_parts > 2 && (tag->parts[2].data[0] < '0' || tag->parts[2].data[0] > '9'))
        return "is not in a list of instances; write a name with dots as service.[a.b]";
    for (size_t i = 0; i < t->n_services; i++)
        if (span_is(tag->parts[1], t->services[i]))
            return NULL;
    if (t->n_services == SERVICES_MAX)
        return "is one too many: templates can use 256 services";
    t->services[t->n_services++] = arena_text(arena, tag->parts[1]);
    return NULL;
}

/* Notes the service that a tag names. Returns NULL, or what is wrong with the tag. */
static const char *check_tag(struct templates *t, const struct options *o,
                             const struct mustache_tag *tag, struct arena *arena)
{
    enum template_root root = root_of(tag);
    if (root == ROOT_COUNT && tag->at_root)
        return "must start with config, secret, env or service";
    if (root == ROOT_CONFIG && tag->n_parts < 2 && tag->at_root && tag->kind == MUSTACHE_VARIABLE)
        return "needs a name after it, as in config.port";
    /* Inside a section, the same word may be the name of a field. */
    if (root == ROOT_COUNT || root == ROOT_CONFIG || (tag->n_parts < 2 && !tag->at_root))
        return NULL;
    if (tag->n_parts < 2)
        return "needs a name after it, as in service.web or env.HOME";
    if (root == ROOT_SECRET && tag->at_root && !names_secret(o, tag->parts[1]))
        return "is not defined; secret.VARIABLE needs --secret PATH#NAME=VARIABLE";
    return root == ROOT_SERVICE ? add_service(t, tag, arena) : NULL;
}

static int load(struct templates *t, const struct options *o, const char *spec, struct arena *arena)
{
    struct template_file *f = &t->items[t->n++];
    struct mustache_fault fault;
    struct span text = SPAN_NONE;
    const char *equals = strchr(spec, '=');
    if (!equals || equals == spec || !equals[1])
        return cli_error(EXIT_USAGE, "run: --template wants SOURCE=PATH, not \"%s\"", spec);
    f->source = arena_text(arena, span_of(spec, (size_t)(equals - spec)));
    f->path = equals + 1;
    int status = read_source(f, arena, &text);
    if (status != EXIT_DONE)
        return status;
    t->text_hash = hash_bytes(text, t->text_hash) | 1;
    if (!mustache_parse(text, arena, &f->parsed, &fault))
        return report(f, fault.line, fault.name, fault.why);
    for (size_t i = 0; i < f->parsed.n && status == EXIT_DONE; i++) {
        const struct mustache_tag *tag = &f->parsed.tags[i];
        const char *why = check_tag(t, o, tag, arena);
        status = why ? report(f, tag->line, tag->text, why) : EXIT_DONE;
    }
    return status;
}

int templates_load(const struct options *o, struct arena *arena, struct templates **out)
{
    const struct option_list *list = option_list(o, "template");
    int status = EXIT_DONE;
    *out = ARENA_NEW(arena, struct templates);
    for (int i = 0; i < list->n && status == EXIT_DONE; i++)
        status = load(*out, o, list->items[i], arena);
    return status;
}

const char *const *templates_services(const struct templates *t)
{
    return t->services;
}

uint64_t templates_text_hash(const struct templates *t)
{
    return t->text_hash;
}

/* ---- inputs ---- */

static bool tag_uses(const struct mustache_tag *tag, const struct template_input *input)
{
    struct span rest = input->name;
    size_t i = 1;
    if (!rest.len || root_of(tag) != input->root)
        return false;
    for (; i < tag->n_parts && rest.len; i++)
        if (!span_equal(span_cut(&rest, '/'), tag->parts[i]))
            return false;
    if (rest.len)
        return tag->kind != MUSTACHE_VARIABLE;
    return i == tag->n_parts || input->json;
}

static bool file_uses(const struct template_file *f, const struct template_input *input)
{
    for (size_t i = 0; i < f->parsed.n; i++)
        if (tag_uses(&f->parsed.tags[i], input))
            return true;
    return false;
}

bool templates_use(const struct templates *t, const struct template_input *input)
{
    for (size_t i = 0; i < t->n; i++)
        if (file_uses(&t->items[i], input))
            return true;
    return false;
}

void template_input_add(struct buf *list, const struct template_input *input)
{
    buf_u8(list, (uint8_t)input->root);
    buf_u8(list, input->json);
    buf_u8(list, input->secret);
    buf_sized(list, input->name);
    buf_sized(list, input->value);
}

static bool next_input(struct span *rest, struct template_input *out)
{
    struct span head;
    if (!span_take(rest, 3, &head))
        return false;
    *out = (struct template_input){ .root = (enum template_root)head.data[0],
                                    .json = head.data[1],
                                    .secret = head.data[2] };
    CHECK(out->root < ROOT_COUNT && span_sized(rest, rest->len, &out->name) &&
          span_sized(rest, rest->len, &out->value));
    return true;
}

/* Puts an input into the data, with an object for each folder. Returns NULL, or what is wrong. */
static const char *put_input(json_t *data, const struct template_input *input)
{
    static const char taken[] = "collides with the value of another config; rename one of them, or "
                                "leave one out with --map KEY=";
    char why[JSONR_WHY_MAX];
    json_t *folder = json_object_get(data, root_names[input->root]), *value = NULL;
    struct span rest = input->name, part = span_cut(&rest, '/');
    for (; rest.len && json_is_object(folder); part = span_cut(&rest, '/')) {
        if (!json_object_getn(folder, (const char *)part.data, part.len))
            json_object_setn_new_nocheck(folder, (const char *)part.data, part.len, json_object());
        folder = json_object_getn(folder, (const char *)part.data, part.len);
    }
    if (!json_is_object(folder) || json_object_getn(folder, (const char *)part.data, part.len))
        return taken;
    if (!input->json || jsonr_read_lossless(input->value, &value, why) != ERR_OK)
        value = jsonr_new_string(input->value);
    json_object_setn_new_nocheck(folder, (const char *)part.data, part.len, value);
    return value ? NULL : "is not UTF-8 text; pass it with --file";
}

static int put_inputs(const struct template_file *f, struct span inputs, json_t *data, bool *secret)
{
    struct template_input input;
    while (next_input(&inputs, &input)) {
        if (!file_uses(f, &input))
            continue;
        const char *why = put_input(data, &input);
        if (why)
            return cli_error(EXIT_USAGE, "run: %s: %.*s %s", f->source, SPAN_ARG(input.name), why);
        if (input.secret && !*secret && !process_in_memory(f->path)) {
            cli_error(EXIT_DONE, "run: %s uses %.*s, which contains a secret", f->source,
                      SPAN_ARG(input.name));
            return files_refuse_disk(f->path);
        }
        *secret |= input.secret;
    }
    return EXIT_DONE;
}

/* Adds the variables and the services that the template names. The instances are copied, because
 * those that this template cannot use are removed. */
static void put_named(const struct template_file *f, json_t *services, json_t *data,
                      struct arena *arena)
{
    for (size_t i = 0; i < f->parsed.n; i++) {
        const struct mustache_tag *tag = &f->parsed.tags[i];
        enum template_root root = root_of(tag);
        if ((root != ROOT_ENV && root != ROOT_SERVICE) || tag->n_parts < 2)
            continue;
        const char *name = arena_text(arena, tag->parts[1]), *value = getenv(name);
        json_t *folder = json_object_get(data, root_names[root]);
        if (root == ROOT_SERVICE)
            json_object_set_new(folder, name, json_copy(json_object_get(services, name)));
        else if (value)
            json_object_set_new(folder, name, jsonr_new_string(span_text(value)));
    }
}

/* ---- rendering ---- */

struct omissions {
    const struct template_file *file;
    json_t *services; /* of the template's data */
    json_t *known;    /* all instances, by ADDRESS_KEY */
    json_t *omitted;  /* those that lack a value, likewise */
    struct buf warnings;
};

#define ADDRESS_KEY(value) (const char *)&(value), sizeof(json_t *)

/* One instance without a field must not keep the others out of the file. A name that no instance
 * can have is still an error. */
static bool omit_instance(void *context, json_t *scope, const struct mustache_tag *tag)
{
    struct omissions *m = context;
    if (!json_object_getn(m->known, ADDRESS_KEY(scope)) ||
        tag->n_parts != (span_starts(tag->text, SPAN("metadata.")) ? 2U : 1U))
        return false;
    if (!json_object_getn(m->omitted, ADDRESS_KEY(scope)) && m->warnings.len < WARNINGS_BYTES)
        buf_format(&m->warnings,
                   "%s:%zu: instance %s is left out, because its %.*s is missing or has "
                   "characters other than letters, digits and " INSTANCE_PUNCTUATION "\n",
                   m->file->source, tag->line, instance_describe(scope), SPAN_ARG(tag->text));
    json_object_setn_new_nocheck(m->omitted, ADDRESS_KEY(scope), json_true());
    return true;
}

/* Removes the omitted instances from the data, and notes the others as known. */
static void filter_instances(struct omissions *m)
{
    for (void *at = json_object_iter(m->services); at;
         at = json_object_iter_next(m->services, at)) {
        json_t *all = json_object_iter_value(at), *kept = json_array();
        for (size_t i = 0; i < json_array_size(all); i++) {
            json_t *instance = json_array_get(all, i);
            if (json_object_getn(m->omitted, ADDRESS_KEY(instance)))
                continue;
            json_array_append(kept, instance);
            json_object_setn_new_nocheck(m->known, ADDRESS_KEY(instance), json_true());
        }
        json_object_iter_set_new(m->services, at, kept);
    }
    json_object_clear(m->omitted);
}

static int render_file(struct template_file *f, json_t *data, struct buf *text)
{
    struct omissions m = { .file = f,
                           .services = json_object_get(data, root_names[ROOT_SERVICE]),
                           .known = json_object(),
                           .omitted = json_object() };
    struct mustache_fault fault;
    bool good;
    buf_open(&m.warnings, &cli_heap);
    do { /* again without the omitted instances, so that @last and empty lists are right */
        filter_instances(&m);
        buf_reset(text);
        good = mustache_render(&f->parsed, data, omit_instance, &m, text, &fault);
    } while (good && json_object_size(m.omitted));
    struct span rest = buf_all(&m.warnings);
    uint64_t hash = hash_bytes(rest, 0);
    while (hash != f->warnings_hash && rest.len) {
        struct span line = span_cut(&rest, '\n');
        cli_error(EXIT_DONE, "run: %.*s", SPAN_ARG(line));
    }
    f->warnings_hash = hash;
    buf_close(&m.warnings);
    json_decref(m.known);
    json_decref(m.omitted);
    return good ? EXIT_DONE : report(f, fault.line, fault.name, fault.why);
}

static int expand_file(struct template_file *f, struct span inputs, json_t *services,
                       struct buf *out)
{
    struct arena arena;
    struct buf text;
    json_t *data = json_object();
    bool secret = false;
    arena_open(&arena, &cli_heap);
    buf_open(&text, &cli_heap);
    for (size_t i = 0; i < ROOT_COUNT; i++)
        json_object_set_new(data, root_names[i], json_object());
    put_named(f, services, data, &arena);
    int status = put_inputs(f, inputs, data, &secret);
    if (status == EXIT_DONE)
        status = render_file(f, data, &text);
    files_add(out, f->path, secret ? KIND_SECRET : KIND_PLAIN, buf_all(&text));
    json_decref(data);
    buf_close_wiped(&text);
    arena_close(&arena);
    return status;
}

int templates_expand(struct templates *t, struct span inputs, json_t *services, struct buf *out)
{
    int status = EXIT_DONE;
    buf_close_wiped(out);
    buf_open(out, &cli_heap);
    for (size_t i = 0; i < t->n && status == EXIT_DONE; i++)
        status = expand_file(&t->items[i], inputs, services, out);
    return status;
}
