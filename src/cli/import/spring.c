/* Import reader for a checkout of a Spring Cloud Config repository. It produces the keys that
 * /spring serves. */
#include <stdlib.h>
#include <sys/stat.h>
#include "base/vec.h"
#include "cli/door.h"
#include "cli/import/import_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/file/file.h"
#include "wire/properties/properties.h"
#include "wire/text/text.h"
#include "wire/yaml/yaml.h"

#define SHARED "application"
enum { FILES_MAX = 20000, DEPTH_MAX = 8 };
enum extension { YAML, YML, PROPERTIES, OTHER }; /* in increasing order of precedence */

struct source_file {
    /* path is relative to the repository root; folder is the name of the file's parent folder, or
     * NULL. */
    const char *path, *folder;
    const char *stem, *application, *profile; /* profile is NULL if the file has none */
    enum extension extension;
};

struct repository {
    struct import_collector *h;
    const char *at, *folder; /* path and name of the folder being listed */
    int depth;
    VEC(struct source_file) files;
    json_t *stems, *profiles; /* JSON objects used as sets */
    /* Keyed by profile, application and property; the values are strings that contain JSON. */
    json_t *values;
};

static json_t *object_at(json_t *parent, const char *name)
{
    if (!json_object_get(parent, name))
        json_object_set_new_nocheck(parent, name, json_object());
    return json_object_get(parent, name);
}

/* ---- mapping files to applications and profiles ---- */

static void list_folder(struct repository *r);

static enum extension extension_of(const char *dot)
{
    static const char *const names[] = { ".yaml", ".yml", ".properties" };
    enum extension e = YAML;
    while (e < OTHER && (!dot || strcasecmp(dot, names[e]) != 0))
        e++;
    return e;
}

static void on_name(void *context, const char *name)
{
    struct repository *r = context;
    struct arena *arena = &r->h->arena;
    const char *dot = strrchr(name, '.'), *at = r->at, *folder = r->folder;
    struct source_file f = { .path = arena_format(arena, "%s%s", at, name),
                             .folder = folder,
                             .extension = extension_of(dot) };
    struct stat about;
    if (name[0] == '.' || r->h->fault.why[0])
        return;
    if (r->depth > DEPTH_MAX || r->files.n == FILES_MAX) {
        collector_set_error(r->h, span_text(f.path),
                            "at most 20,000 files, 8 folders deep, are read");
    } else if (stat(arena_format(arena, "%s/%s", r->h->address, f.path), &about) != 0) {
        collector_set_error(r->h, span_text(f.path), "it cannot be read");
    } else if (S_ISDIR(about.st_mode)) {
        r->at = arena_format(arena, "%s/", f.path);
        r->folder = arena_text(arena, span_text(name));
        list_folder(r);
        r->at = at;
        r->folder = folder;
    } else if (f.extension == OTHER || !S_ISREG(about.st_mode)) {
        collector_print_note(r->h, span_text(f.path),
                             "is left out: it is neither YAML nor properties");
    } else {
        f.stem = arena_text(arena, span_of(name, (size_t)(dot - name)));
        object_at(r->stems, f.stem);
        VEC_PUSH(&r->files, &cli_heap, f);
    }
}

static void list_folder(struct repository *r)
{
    r->depth++;
    if (file_list(arena_format(&r->h->arena, "%s/%s", r->h->address, r->at), on_name, r) != ERR_OK)
        collector_set_error(r->h, SPAN("the source must be a folder, such as a git clone"),
                            file_why());
    r->depth--;
}

/* Finds the profile names. "order-service" may be an application, or the profile "service" of the
 * application "order". Unless --source-profiles lists the profiles, a suffix counts as a profile if
 * the text before it is the name of another file. */
static void find_profiles(struct repository *r)
{
    const char *named = option_text(r->h->o, "source-profiles");
    char *list = named ? arena_text(&r->h->arena, span_text(named)) : NULL;
    while (list)
        object_at(r->profiles, strsep(&list, ", "));
    for (size_t i = 0; i < r->files.n; i++) {
        const char *stem = r->files.items[i].stem;
        if (span_starts(span_text(stem), SPAN(SHARED "-"))) {
            object_at(r->profiles, stem + strlen(SHARED "-"));
            continue;
        }
        for (const char *dash = stem; !named && (dash = strchr(dash + 1, '-')) != NULL;)
            if (json_object_getn(r->stems, stem, (size_t)(dash - stem))) {
                object_at(r->profiles, dash + 1);
                break;
            }
    }
}

/* Sets a file's application and profile. The file's folder may name either the profile or, for an
 * application.yml, the application. */
static void classify_file(struct repository *r, struct source_file *f)
{
    const char *dash = strchr(f->stem, '-');
    while (dash && !json_object_get(r->profiles, dash + 1))
        dash = strchr(dash + 1, '-');
    f->application =
        dash ? arena_text(&r->h->arena, span_of(f->stem, (size_t)(dash - f->stem))) : f->stem;
    f->profile = dash ? dash + 1 : NULL;
    if (f->folder && json_object_get(r->profiles, f->folder))
        f->profile = f->profile ? f->profile : f->folder;
    else if (f->folder && strcmp(f->application, SHARED) == 0 && strcmp(f->folder, "config") != 0)
        f->application = f->folder;
}

static int rank_of(const struct source_file *f)
{
    return (f->profile != NULL) * 16 +
           (strcmp(f->application, SHARED) != 0 && !span_starts(span_text(f->stem), SPAN(SHARED))) *
               8 +
           (f->folder != NULL) * 4 + (int)f->extension;
}

static int by_rank(const void *a, const void *b)
{
    const struct source_file *x = a, *y = b;
    return rank_of(x) != rank_of(y) ? rank_of(x) - rank_of(y) : strcmp(x->path, y->path);
}

/* ---- documents ---- */

static void set_property(json_t *document, struct span name, const struct jdoc *value)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    if (value->type == JDOC_NULL)
        buf_text(&b, "\"\"");
    else
        jdoc_write(value, &b);
    json_object_setn_new_nocheck(document, name.len ? (const char *)name.data : "", name.len,
                                 json_stringn_nocheck((const char *)b.data, b.len));
    buf_close(&b);
}

/* Flattens nested objects into dotted property names. A list stays one value, because a profile
 * replaces a list as a whole. */
static void flatten(const struct jdoc *object, struct buf *name, json_t *document)
{
    size_t len = name->len;
    for (uint32_t i = 0; i < object->n; i++) {
        const struct jdoc *v = &object->items[i];
        buf_text(name, len && !span_starts(v->name, SPAN("[")) ? "." : "");
        buf_span(name, v->name);
        if (v->type == JDOC_OBJECT)
            flatten(v, name, document);
        else
            set_property(document, buf_all(name), v);
        name->len = len;
    }
}

/* Parses one document into properties. Returns NULL, or an error message. */
static const char *parse_document(struct span text, bool yaml, json_t *document,
                                  struct arena *arena)
{
    char why[YAML_WHY_MAX] = "it is too large";
    const char *fault = NULL;
    struct jdoc_fault wrong = { .why = why };
    struct jdoc *doc;
    struct buf name, value;
    buf_open(&name, &cli_heap);
    buf_open(&value, &cli_heap);
    if (!yaml) {
        enum properties_result result;
        while ((result = properties_parse_next(&text, &name, &value)) == PROPERTIES_PAIR)
            set_property(document, buf_all(&name),
                         &(struct jdoc){ .type = JDOC_STRING, .text = buf_all(&value) });
        fault = result == PROPERTIES_END ? NULL : "a \\u is malformed; a backslash is written \\\\";
    } else if (yaml_json(text, &value, why) != ERR_OK ||
               jdoc_read_large(buf_all(&value), arena, &doc, &wrong) != ERR_OK) {
        fault = arena_format(arena, "%s %s", wrong.why, arena_text(arena, wrong.name));
    } else if (doc->type == JDOC_OBJECT) {
        flatten(doc, &name, document);
    } else if (doc->type != JDOC_NULL) {
        fault = "it is not a mapping";
    }
    buf_close(&name);
    buf_close(&value);
    return fault;
}

/* Adds a YAML or properties document to each Spring profile that it applies to. Returns NULL, or an
 * error message. */
static const char *add_to_profiles(struct repository *r, const struct source_file *f,
                                   json_t *document)
{
    static const char *const conditions[] = { "spring.config.activate.on-profile",
                                              "spring.profiles" };
    struct arena *arena = &r->h->arena;
    char *profiles = arena_text(arena, span_text(f->profile ? f->profile : "default"));
    for (size_t i = 0; i < 2; i++) {
        const char *given = json_string_value(json_object_get(document, conditions[i]));
        profiles = given ? arena_text(arena, span_text(given)) : profiles;
        json_object_del(document, conditions[i]);
    }
    if (strpbrk(profiles, "!&") ||
        json_object_get(document, "spring.config.activate.on-cloud-platform"))
        return "conditions with !, & or on-cloud-platform cannot be imported; name the profiles";
    for (char *one; (one = strsep(&profiles, "[]()\",| ")) != NULL;) {
        if (one[0] && f->profile && strcmp(one, f->profile) != 0)
            return "a document needs a second profile besides that of its file";
        if (one[0])
            json_object_update(object_at(object_at(r->values, one), f->application), document);
    }
    return NULL;
}

/* Removes and returns the text before the next document separator. The separator stays in *text. */
static struct span next_document(struct span *text, bool yaml)
{
    size_t at = 1;
    for (; at < text->len; at++) {
        struct span line = span_from(*text, at + !yaml);
        if (text->data[at - 1] == '\n' && (yaml || strchr("#!", text->data[at])) &&
            span_starts(line, SPAN("---")) &&
            (line.len == 3 || strchr(yaml ? " \t\r\n" : "\r\n", line.data[3])))
            break;
    }
    struct span document = span_of(text->data, at);
    *text = span_from(*text, at);
    return document;
}

static void import_file(struct repository *r, const struct source_file *f)
{
    struct import_collector *h = r->h;
    const char *fault = NULL, *why;
    bool yaml = f->extension != PROPERTIES;
    struct buf file, room;
    struct span text = SPAN_NONE;
    size_t line;
    buf_open(&file, &cli_heap);
    buf_open(&room, &cli_heap);
    if (door_file(arena_format(&h->scratch, "%s/%s", h->address, f->path), &file) != EXIT_DONE)
        fault = "it cannot be read";
    else if (text_normalize_file(buf_all(&file), &room, &text, &why, &line) != ERR_OK)
        fault = arena_format(&h->scratch, "line %zu: %s", line, why);
    for (int n = 1; text.len && !fault; n++) {
        json_t *document = json_object();
        fault = parse_document(next_document(&text, yaml), yaml, document, &h->scratch);
        if (!fault)
            fault = add_to_profiles(r, f, document);
        if (fault && n > 1)
            fault = arena_format(&h->scratch, "document %d: %s", n, fault);
        json_decref(document);
    }
    if (fault)
        collector_set_error(h, span_text(f->path), fault);
    else if (option_flag(h->o, "dry-run"))
        collector_print_note(h, span_text(f->path),
                             arena_format(&h->scratch, "application %s, profile %s", f->application,
                                          f->profile ? f->profile : "default"));
    buf_close(&file);
    buf_close(&room);
    arena_reset(&h->scratch);
}

/* ---- converting properties to configs ---- */

/* In Spring, a value in the shared application-PROFILE.yml overrides the one in an application's
 * own file without a profile. In confman the application would inherit its own value instead, so
 * the shared value is copied into the application's configs for that profile. */
static void apply_shared(json_t *applications, json_t *defaults)
{
    const char *application, *name;
    json_t *own, *value, *shared = json_object_get(applications, SHARED);
    json_object_foreach(defaults, application, own)
    {
        json_object_foreach(own, name, value)
        {
            json_t *stronger = json_object_get(shared, name);
            if (stronger && !json_object_get(object_at(applications, application), name))
                json_object_set_nocheck(object_at(applications, application), name, stronger);
        }
    }
}

/* Adds an application's properties as configs. /spring turns the slashes in a key into dots, so
 * properties whose names contain slashes are stored together in one object, under the key
 * "APPLICATION/". */
static void add_configs(struct import_collector *h, const char *profile, const char *application,
                        json_t *own, json_t *inherited)
{
    const char *name;
    json_t *value, *slashed = json_object();
    struct buf b;
    json_object_foreach(own, name, value)
    {
        const char *json = json_string_value(value), *cipher = strstr(json, "\"{cipher}");
        char *key = arena_format(&h->arena, "%s/%s", application, name);
        for (char *dot = key + strlen(application); (dot = strchr(dot, '.')) != NULL;)
            *dot = '/';
        if (cipher && (cipher != json || strchr(name, '/')))
            collector_set_error(h, span_text(key),
                                "{cipher} inside a list or map cannot be imported");
        else if (cipher)
            collector_add_secret(h, span_text(profile), span_text(key));
        else if (strchr(name, '/'))
            json_object_set_nocheck(slashed, name, value);
        else
            collector_add_json(h, span_text(profile), span_text(key), span_text(json));
    }
    if (json_object_size(slashed)) {
        json_object_foreach(inherited, name, value)
        {
            if (strchr(name, '/') && !json_object_get(slashed, name))
                json_object_set_nocheck(slashed, name, value);
        }
        buf_open(&b, &cli_heap);
        collector_encode_values(slashed, &b);
        collector_add_json(h, span_text(profile),
                           span_text(arena_format(&h->arena, "%s/", application)), buf_all(&b));
        buf_close(&b);
    }
    json_decref(slashed);
}

void import_read_spring(struct import_collector *h)
{
    struct repository r = {
        .h = h, .at = "", .stems = json_object(), .profiles = json_object(), .values = json_object()
    };
    const char *profile, *application;
    json_t *applications, *own, *defaults = object_at(r.values, "default");
    list_folder(&r);
    find_profiles(&r);
    for (size_t i = 0; i < r.files.n; i++)
        classify_file(&r, &r.files.items[i]);
    if (r.files.n)
        qsort(r.files.items, r.files.n, sizeof(*r.files.items), by_rank);
    for (size_t i = 0; i < r.files.n && !h->fault.why[0]; i++)
        import_file(&r, &r.files.items[i]);
    json_object_foreach(r.values, profile, applications)
    {
        apply_shared(applications, defaults);
        json_object_foreach(applications, application, own)
        {
            add_configs(h, profile, application, own, json_object_get(defaults, application));
        }
    }
    VEC_CLOSE(&r.files, &cli_heap);
    json_decref(r.stems);
    json_decref(r.profiles);
    json_decref(r.values);
}
