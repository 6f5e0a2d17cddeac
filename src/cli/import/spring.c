/* Import reader for a checkout of a Spring Cloud Config repository. It produces the keys that
 * /spring serves.
 *
 * Without --source-profiles, the "eu" of shop-eu.yml is a profile if shop.yml exists or another
 * file uses that profile. A .properties file overrides .yml, which overrides .yaml. The {cipher}
 * values of all imported branches refer to the same secrets. */
#include <ctype.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "base/format.h"
#include "base/text.h"
#include "base/vec.h"
#include "cli/door.h"
#include "cli/import/import_int.h"
#include "cli/import/spring_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/charset/charset.h"
#include "io/file/file.h"
#include "wire/text/text.h"

#define SHARED "application"
#define BASE "default"
/* The name of a reserved config. A Spring file can contain several documents, and this config
 * records which document each property came from. The /spring routes use it to order property
 * sources. */
#define NUMBERS "@on-profile"
#define ANY "/" /* a pseudo application name that means "any application" */
#define REPOSITORY_TOO_LARGE "the properties of all files and profiles exceed 256 MiB"
enum { FILES_MAX = 20000, DEPTH_MAX = 8 };
enum extension { YAML, YML, PROPERTIES, OTHER }; /* in increasing order of precedence */

struct source_file {
    /* path is relative to the repository root; folder is the name of the file's parent folder, or
     * NULL. */
    const char *path, *folder;
    /* `stem` is the file name without its extension. `profile` is NULL if the file is not for a
     * specific profile. */
    const char *stem, *application, *profile;
    enum extension extension;
};

struct repository {
    struct import_session *h;
    const char *at, *folder; /* path and name of the folder being listed */
    int depth;
    VEC(struct source_file) files;
    /* Two sets, stored as JSON objects: the file names without their extensions, and the profile
     * names. */
    json_t *stems, *profiles;
    /* The property values as JSON text, keyed by profile, application and property name. */
    json_t *values;
    /* An index that finds the entries of `values` that a new property overrides, without scanning
     * them all. Its form is index[profile][root][application][name]. `name` is a property name such
     * as "hosts[0].port", and `root` is its part before the first list index, "hosts". */
    json_t *index;
    /* The names of the properties that are set under a "spring.config.activate.on-profile"
     * condition, as conditional[application][name]. The entry ANY combines all applications. Names
     * are cut at the first list index, so "hosts[0].port" is stored as "hosts". */
    json_t *conditional;
    /* For each property, the number of the Spring document that set it (record_number). It is keyed
     * by profile and application, like `values`. */
    json_t *numbers;
    json_t *counts; /* keyed by application: how many documents have been read */
    size_t bytes; /* total size of the documents; each counts once per profile that it applies to */
};

static json_t *object_at_span(json_t *parent, struct span name)
{
    const char *text = name.len ? (const char *)name.data : "";
    if (!json_object_getn(parent, text, name.len))
        json_object_setn_new_nocheck(parent, text, name.len, json_object());
    return json_object_getn(parent, text, name.len);
}

static json_t *object_at(json_t *parent, const char *name)
{
    return object_at_span(parent, span_text(name));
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
    if (name[0] == '.' || r->h->error.why[0])
        return;
    if (r->depth > DEPTH_MAX || r->files.n == FILES_MAX) {
        import_fail_with_error(r->h, span_text(f.path),
                               "at most 20,000 files, 8 folders deep, are read");
    } else if (stat(arena_format(arena, "%s/%s", r->h->address, f.path), &about) != 0) {
        import_fail_with_error(r->h, span_text(f.path), "it cannot be read");
    } else if (S_ISDIR(about.st_mode)) {
        r->at = arena_format(arena, "%s/", f.path);
        r->folder = arena_text(arena, span_text(name));
        list_folder(r);
        r->at = at;
        r->folder = folder;
    } else if (f.extension == OTHER || !S_ISREG(about.st_mode)) {
        import_print_note_about_config(r->h, span_text(f.path),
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
        import_fail_with_error(r->h, SPAN("the source must be a folder, such as a git clone"),
                               file_why());
    r->depth--;
}

/* Works out which Spring profiles the repository has. File names are ambiguous: order-service.yml
 * may belong to the application "order-service", or to the profile "service" of the application
 * "order". Unless --source-profiles lists the profiles, "service" counts as a profile if a file
 * such as order.yml exists too. */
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

/* Prints a note if files such as dev/shop.yml and prod/shop.yml are merged because their folders
 * were not recognized as profiles. */
static void note_merged_folders(struct repository *r)
{
    struct arena *arena = &r->h->arena;
    json_t *seen = json_object();
    for (size_t i = 0; i < r->files.n; i++) {
        const struct source_file *f = &r->files.items[i];
        if (!f->folder)
            continue;
        const char *id =
            arena_format(arena, "%s/%s", f->application, f->profile ? f->profile : BASE);
        const char *other = json_string_value(json_object_get(seen, id));
        if (other && strcmp(other, f->folder) != 0)
            import_print_note_about_config(
                r->h, span_text(f->path),
                arena_format(arena,
                             "is merged with a file in %s/; if these folders are "
                             "profiles, name them with --source-profiles",
                             terminal_escape_single_line(other)));
        json_object_set_new_nocheck(seen, id, json_string_nocheck(f->folder));
    }
    json_decref(seen);
}

/* Returns a file's rank in Spring's order of precedence; a higher rank wins. Files for a profile
 * rank above files without one. Within each of those groups, an application's own files rank above
 * the shared files. */
static int rank_of(const struct source_file *f)
{
    int own =
        (strcmp(f->application, SHARED) != 0) + !span_starts(span_text(f->stem), SPAN(SHARED));
    return (f->profile != NULL) * 32 + own * 8 + (f->folder != NULL) * 4 + (int)f->extension;
}

static int by_rank(const void *a, const void *b)
{
    const struct source_file *x = a, *y = b;
    return rank_of(x) != rank_of(y) ? rank_of(x) - rank_of(y) : strcmp(x->path, y->path);
}

/* ---- precedence ---- */

/* confman's /spring routes rank configs in a fixed order, highest first:
 * - an application's own configs for a profile;
 * - the configs that all applications share for that profile;
 * - configs without a profile.
 *
 * Spring can rank the same documents differently. To reproduce Spring's result, the importer adds
 * the documents in Spring's order, from lowest to highest precedence. If /spring would rank a value
 * that was added earlier above the new value, the importer removes the earlier one. */

/* Returns the length of a property name before its first list index: 5 for both "hosts[0].port" and
 * "hosts". */
static size_t root_len(const char *name)
{
    const char *at = strchr(name, '[');
    while (at && (at[1] < '0' || at[1] > '9'))
        at = strchr(at + 1, '[');
    return at ? (size_t)(at - name) : strlen(name);
}

static struct span root_of(const char *name)
{
    return span_of(name, root_len(name));
}

/* True if the property name has no index, or its first index is 0: "hosts" or "hosts[0].port", but
 * not "hosts[1]". In Spring, such a property replaces the whole earlier list. */
static bool replaces_root(const char *name)
{
    struct span rest = span_text(name + root_len(name));
    return !rest.len || span_starts(rest, SPAN("[0]"));
}

/* Removes the entries of `properties` that the new property `name` overrides. Spring replaces a
 * list as a whole, so "hosts" or "hosts[0]" overrides every "hosts[N]". `indexed` holds the names
 * of the list's existing elements, or is NULL. */
static void remove_overridden(json_t *properties, json_t *indexed, const char *name)
{
    const char *other;
    json_t *unused;
    if (!replaces_root(name)) {
        json_object_del(properties, name);
        return;
    }
    json_object_foreach(indexed, other, unused)
    {
        json_object_del(properties, other);
    }
    if (json_object_size(indexed))
        json_object_clear(indexed);
}

/* Call this when the property `name` is set for all applications of a Spring profile. The new value
 * takes precedence over those that single applications have set earlier. So this removes the
 * overridden values from each application. */
static void remove_from_all(json_t *applications, json_t *holders, const char *name)
{
    const char *application;
    json_t *indexed;
    void *next;
    json_object_foreach_safe(holders, next, application, indexed)
    {
        remove_overridden(json_object_get(applications, application), indexed, name);
        if (!json_object_size(indexed))
            json_object_del(holders, application);
    }
}

/* Adds a document's properties to an application in one Spring profile. `profile` is NULL for a
 * document that always applies. */
static void add_document(struct repository *r, const char *profile, const char *application,
                         json_t *document)
{
    const char *name;
    json_t *applications = object_at(r->values, profile ? profile : BASE);
    json_t *index = object_at(r->index, profile ? profile : BASE);
    json_t *own = object_at(applications, application), *value;
    json_object_foreach(document, name, value)
    {
        json_t *holders = object_at_span(index, root_of(name));
        if (profile && strcmp(application, SHARED) == 0)
            remove_from_all(applications, holders, name);
        else
            remove_overridden(own, json_object_get(holders, application), name);
    }
    json_object_foreach(document, name, value)
    {
        json_t *indexed = object_at(object_at_span(index, root_of(name)), application);
        json_object_set_new_nocheck(indexed, name, json_true());
        json_object_set_nocheck(own, name, value);
    }
}

/* ---- documents ---- */

/* Stores the document's precedence number in r->numbers, for each property that it sets. If two
 * documents set a property, the higher number wins.
 * - An application's documents are normally numbered from 1.
 * - Documents in a profile's own file, such as shop-dev.yml, get 0.
 * - Documents for the profile "default" get -1, so that they override no other profile.
 * `profile` is NULL for a document that always applies. */
static void record_number(struct repository *r, const char *profile, const struct source_file *f,
                          json_t *document)
{
    const char *name;
    json_t *value;
    json_t *numbers = object_at(object_at(r->numbers, profile ? profile : BASE), f->application);
    json_int_t number = json_integer_value(json_object_get(r->counts, f->application));
    if (profile && strcmp(profile, BASE) == 0)
        number = -1;
    else if (f->profile)
        number = 0;
    json_object_foreach(document, name, value)
    {
        json_object_set_new_nocheck(numbers, name, json_integer(number));
        if (!profile || number <= 0)
            continue;
        json_object_setn_new_nocheck(object_at(r->conditional, f->application), name,
                                     root_len(name), json_true());
        json_object_setn_new_nocheck(object_at(r->conditional, ANY), name, root_len(name),
                                     json_true());
        /* Create the application in the profile "default", even if it has no properties there. The
         * import will store the config "@on-profile" there, to tell the server that the application
         * has profile-specific properties. */
        object_at(object_at(r->values, BASE), f->application);
    }
}

/* True if the property name equals `uniform` when letter case, "-" and "_" are ignored, as they are
 * in Spring. `uniform` must consist of lowercase letters and dots. */
static bool is_named(struct span name, const char *uniform)
{
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] != '-' && name.data[i] != '_' &&
            (!*uniform || tolower(name.data[i]) != *uniform++))
            return false;
    return !*uniform;
}

static bool depends_on_platform(json_t *document)
{
    const char *name;
    json_t *value;
    json_object_foreach(document, name, value)
    {
        if (is_named(span_text(name), "spring.config.activate.oncloudplatform"))
            return true;
    }
    return false;
}

/* Adds the size of a document's properties to r->bytes. Call it once for each profile that the
 * document applies to. Returns false if the total exceeds IMPORT_BYTES_MAX. */
static bool charge_document(struct repository *r, const char *profile, json_t *document)
{
    const char *name;
    json_t *value;
    size_t each = SPRING_VALUE_COST + strlen(profile);
    json_object_foreach(document, name, value)
    {
        r->bytes += each + strlen(name) + json_string_length(value);
    }
    return r->bytes <= IMPORT_BYTES_MAX;
}

/* Removes the properties that restrict a document to certain Spring profiles
 * ("spring.config.activate.on-profile" and "spring.profiles"). Returns those profiles, or NULL if
 * the document is unrestricted. */
static char *take_condition(json_t *document, struct arena *arena)
{
    const char *name;
    json_t *value;
    void *next;
    struct buf b;
    buf_open(&b, &cli_heap);
    json_object_foreach_safe(document, next, name, value)
    {
        struct span root = span_of(name, root_len(name));
        if (!is_named(root, "spring.config.activate.onprofile") &&
            !is_named(root, "spring.profiles"))
            continue;
        buf_span(&b, jsonr_string_to_span(value));
        json_object_del(document, name);
    }
    char *profiles = arena_take_text(arena, &b);
    return profiles[strspn(profiles, "[]\" ")] ? profiles : NULL;
}

/* Prints a note for each property that would make Spring's server load more files, such as
 * spring.config.import. confman does not act on these properties. */
static void note_directives(struct repository *r, const struct source_file *f, json_t *document)
{
    const char *name;
    json_t *value;
    json_object_foreach(document, name, value)
    {
        if (span_starts(span_text(name), SPAN("spring.profiles.")) ||
            span_starts(span_text(name), SPAN("spring.config.import")))
            import_print_note_about_config(
                r->h, span_text(f->path),
                arena_format(&r->h->scratch,
                             "%s is passed to the application, but confman does "
                             "not act on it; set it in the application instead",
                             name));
    }
}

/* Adds a document to each profile that it applies to. Returns NULL, or an error message. */
static const char *add_to_profiles(struct repository *r, const struct source_file *f,
                                   json_t *document)
{
    char *profiles = take_condition(document, &r->h->scratch);
    if ((profiles && strpbrk(profiles, "!&")) || depends_on_platform(document))
        return "conditions with !, & or on-cloud-platform cannot be imported; name the profiles";
    note_directives(r, f, document);
    if (!profiles && !f->profile && !charge_document(r, BASE, document))
        return REPOSITORY_TOO_LARGE;
    json_int_t count = json_integer_value(json_object_get(r->counts, f->application));
    json_object_set_new_nocheck(r->counts, f->application, json_integer(count + 1));
    if (!profiles && !f->profile) {
        record_number(r, NULL, f, document);
        add_document(r, NULL, f->application, document);
    } else if (!profiles) {
        profiles = arena_text(&r->h->scratch, span_text(f->profile));
    }
    for (char *one; (one = strsep(&profiles, "[]()\",| ")) != NULL;) {
        if (!one[0])
            continue;
        if (f->profile && strcmp(one, f->profile) != 0)
            return "a document needs a second profile besides that of its file";
        if (!charge_document(r, one, document))
            return REPOSITORY_TOO_LARGE;
        if (strcmp(one, BASE) == 0)
            import_print_note_about_config(
                r->h, span_text(f->path),
                "the values of the profile default will apply to all profiles");
        record_number(r, one, f, document);
        add_document(r, one, f->application, document);
    }
    return NULL;
}

/* Spring reads properties files as ISO 8859-1, and would make a byte order mark part of the first
 * name. */
static const char *decode_properties(struct repository *r, const struct source_file *f,
                                     struct span bytes, struct span *text)
{
    if (text_marked_encoding(bytes))
        import_print_note_about_config(
            r->h, span_text(f->path),
            "is read as Unicode because of its byte order mark, unlike in Spring");
    else if (text_has_multibyte_utf8(bytes))
        import_print_note_about_config(
            r->h, span_text(f->path),
            "looks like UTF-8, but is read as ISO 8859-1, as in Spring; write "
            "other characters as \\uXXXX");
    return charset_decode(bytes, "ISO-8859-1", &r->h->scratch, text);
}

/* Parses one file of the repository. Returns NULL on success, or an error message. */
static const char *parse_file(struct repository *r, const struct source_file *f, json_t *documents)
{
    struct arena *arena = &r->h->scratch;
    const char *error = "it cannot be read";
    json_t *warnings = json_array();
    struct buf file;
    struct span text = SPAN_NONE;
    buf_open(&file, &cli_heap);
    if (door_file(arena_format(arena, "%s/%s", r->h->address, f->path), &file) == EXIT_DONE)
        error = f->extension == PROPERTIES ? decode_properties(r, f, buf_all(&file), &text)
                                           : charset_decode(buf_all(&file), NULL, arena, &text);
    if (!error)
        error = f->extension == PROPERTIES
                    ? spring_parse_properties(text, SPRING_FILE_BYTES_MAX, documents, arena)
                    : spring_parse_yaml(text, SPRING_FILE_BYTES_MAX, documents, warnings, arena);
    for (size_t i = 0; !error && i < json_array_size(warnings); i++)
        import_print_note_about_config(r->h, span_text(f->path),
                                       json_string_value(json_array_get(warnings, i)));
    json_decref(warnings);
    buf_close(&file);
    return error;
}

static void import_file(struct repository *r, const struct source_file *f)
{
    struct import_session *h = r->h;
    json_t *documents = json_array();
    const char *error = parse_file(r, f, documents);
    for (size_t i = 0; i < json_array_size(documents) && !error; i++) {
        error = add_to_profiles(r, f, json_array_get(documents, i));
        if (error && i)
            error = arena_format(&h->scratch, "document %zu: %s", i + 1, error);
    }
    if (error)
        import_fail_with_error(h, span_text(f->path), error);
    else if (option_flag(h->o, "dry-run"))
        import_print_note_about_config(h, span_text(f->path),
                                       arena_format(&h->scratch, "application %s, profile %s",
                                                    f->application,
                                                    f->profile ? f->profile : BASE));
    json_decref(documents);
    arena_reset(&h->scratch);
}

/* ---- converting properties to configs ---- */

/* Prints a note if a property has several spellings, such as max-size and maxSize. Spring would use
 * the one from the file with the highest precedence. After the import merges the files, that
 * precedence is lost. All spellings are still imported, because they may be distinct keys of a
 * map. */
static void note_spellings(struct import_session *h, json_t *own)
{
    const char *name;
    json_t *value, *seen = json_object();
    json_object_foreach(own, name, value)
    {
        char *uniform = arena_text(&h->scratch, root_of(name));
        size_t len = 0;
        for (const char *at = uniform; *at; at++)
            if (*at != '-' && *at != '_')
                uniform[len++] = (char)tolower((unsigned char)*at);
        const char *other = json_string_value(json_object_getn(seen, uniform, len));
        if (other && !span_equal(span_text(other), root_of(name)))
            import_print_note_about_config(
                h, root_of(name),
                arena_format(&h->scratch,
                             "is also spelled %s; unlike with Spring's server, "
                             "neither overrides the other, so use one spelling",
                             terminal_escape_single_line(other)));
        json_object_setn_new_nocheck(seen, uniform, len,
                                     json_stringn_nocheck(name, root_len(name)));
        arena_reset(&h->scratch);
    }
    json_decref(seen);
}

/* Adds a config whose value is a JSON object. Each value in `members` is a string that contains
 * JSON. */
static void add_object(struct import_session *h, const char *profile, const char *key,
                       json_t *members)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    import_encode_values_as_json(members, &b);
    import_add_json_config(h, span_text(profile), span_text(key), buf_all(&b));
    buf_close(&b);
}

/* Adds an application's properties as configs, so that db.url becomes APPLICATION/db/url. A
 * property whose name contains a slash cannot be stored that way, because /spring would serve the
 * slash as a dot. Such properties are stored together in one JSON object, at the key
 * "APPLICATION/". */
static void add_configs(struct import_session *h, const char *profile, const char *application,
                        json_t *own)
{
    const char *name;
    json_t *value, *slashed = json_object();
    json_object_foreach(own, name, value)
    {
        const char *json = json_string_value(value), *cipher = strstr(json, "\"{cipher}");
        char *key = arena_format(&h->arena, "%s/%s", application, name);
        for (char *dot = key + strlen(application); (dot = strchr(dot, '.')) != NULL;)
            *dot = '/';
        if (cipher && (cipher != json || strchr(name, '/')))
            import_fail_with_error(h, span_text(key),
                                   "{cipher} inside a list or map cannot be imported");
        else if (strcmp(name, NUMBERS) == 0)
            import_fail_with_error(h, span_text(key), "this name is reserved; rename the property");
        else if (cipher)
            import_add_secret_reference_config(h, span_text(profile), span_text(key));
        else if (strchr(name, '/'))
            json_object_set_nocheck(slashed, name, value);
        else
            import_add_json_config(h, span_text(profile), span_text(key), span_text(json));
    }
    if (json_object_size(slashed))
        add_object(h, profile, arena_format(&h->arena, "%s/", application), slashed);
    json_decref(slashed);
}

/* Adds the config "@on-profile", which preserves the order of the documents in a Spring file. That
 * order decides which value wins if several documents set a property. The config maps each such
 * property to the number of its document.
 *
 * If the application has profile-specific documents, the environment "default" always gets this
 * config, even an empty one. The /spring routes detect those documents by its presence. */
static void add_numbers(struct repository *r, const char *profile, const char *application,
                        json_t *own)
{
    const char *name;
    json_t *value, *kept = json_object();
    json_t *numbers = object_at(object_at(r->numbers, profile), application);
    json_t *conditional = json_object_get(r->conditional, application);
    json_object_foreach(own, name, value)
    {
        json_int_t number = json_integer_value(json_object_get(numbers, name));
        json_t *rivals = number < 0 ? json_object_get(r->conditional, ANY) : conditional;
        if (number && json_object_getn(rivals, name, root_len(name)))
            json_object_set_new_nocheck(kept, name, json_sprintf("%lld", (long long)number));
    }
    if (json_object_size(kept) || (conditional && strcmp(profile, BASE) == 0))
        add_object(r->h, profile, arena_format(&r->h->arena, "%s/" NUMBERS, application), kept);
    json_decref(kept);
}

void import_read_spring_cloud_config(struct import_session *h)
{
    struct repository r = { .h = h,
                            .at = "",
                            .stems = json_object(),
                            .profiles = json_object(),
                            .values = json_object(),
                            .index = json_object(),
                            .conditional = json_object(),
                            .numbers = json_object(),
                            .counts = json_object() };
    const char *profile, *application;
    json_t *applications, *own;
    object_at(r.values, BASE);
    list_folder(&r);
    find_profiles(&r);
    for (size_t i = 0; i < r.files.n; i++)
        classify_file(&r, &r.files.items[i]);
    if (r.files.n)
        qsort(r.files.items, r.files.n, sizeof(*r.files.items), by_rank);
    note_merged_folders(&r);
    for (size_t i = 0; i < r.files.n && !h->error.why[0]; i++)
        import_file(&r, &r.files.items[i]);
    json_object_foreach(r.values, profile, applications)
    {
        json_object_foreach(applications, application, own)
        {
            note_spellings(h, own);
            add_configs(h, profile, application, own);
            add_numbers(&r, profile, application, own);
        }
    }
    if (!h->error.why[0] && json_object_size(r.values) > (json_object_get(r.values, BASE) ? 1 : 0))
        import_print_note_about_config(
            h, SPAN(BASE),
            "Spring's clients read it with every profile, so a profile's guards "
            "should also list default, and cover application/");
    VEC_CLOSE(&r.files, &cli_heap);
    json_decref(r.stems);
    json_decref(r.profiles);
    json_decref(r.values);
    json_decref(r.index);
    json_decref(r.conditional);
    json_decref(r.numbers);
    json_decref(r.counts);
}
