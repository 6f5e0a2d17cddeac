/* docfile: reads a configuration file of any supported format as a JSON tree.
 *
 * The server and the command line both read files here, so that they agree on every value. A file
 * that common parsers read differently gets a warning, or is refused if no reading is likely. The
 * text is UTF-8; io/charset converts other files. Each format's reader states its rules. */
#pragma once
#include "base/arena.h"
#include "base/err.h"
#include "wire/jdoc/jdoc.h"

enum docfile_format {
    DOCFILE_JSON, /* with comments and trailing commas */
    DOCFILE_YAML,
    DOCFILE_ENV,
    DOCFILE_PROPERTIES,
    DOCFILE_TOML,
    DOCFILE_INI,
    DOCFILE_XML,
    DOCFILE_CONFIGMAP, /* the data of a Kubernetes ConfigMap, in YAML or JSON */
    DOCFILE_INI_PHP,   /* this and the following are dialects of INI */
    DOCFILE_INI_MYSQL,
    DOCFILE_INI_UWSGI,
    DOCFILE_INI_SUPERVISORD,
    DOCFILE_INI_PYTHON,
    DOCFILE_FORMAT_COUNT
};
#define DOCFILE_FORMAT_NAMES                                                                       \
    "json, yaml, env, properties, toml, xml, configmap, ini, ini-php, ini-mysql, ini-uwsgi, "      \
    "ini-supervisord or ini-python"

enum {
    DOCFILE_WARNINGS_MAX = 10,
    DOCFILE_DEPTH_MAX = 64,       /* maximum nesting depth in TOML and XML */
    DOCFILE_VALUES_MAX = 1000000, /* maximum values in a file that is not JSON or YAML */
    DOCFILE_XML_BYTES_MAX = 8 << 20,
};

struct docfile_options {
    enum docfile_format format;
    /* Read a number as a string if a program could print it differently, as with 1.10. An integer
     * of YAML that JSON would spell differently, such as 01234, is always read as a string. */
    bool numbers_as_text;
    bool references_as_text; /* "${" in strings becomes "$${", which is not a reference */
    bool combines;           /* a YAML file may have several documents, which become one */
    /* With `combines`: Spring profiles, a Kubernetes object's name, or a document's number. */
    struct span select;
    const char *code_page; /* from which the text was converted, or NULL */
};

struct docfile {
    struct jdoc *root;
    const char *why; /* the error, with its line and column; may be NULL for ERR_BODY_TOO_LARGE */
    /* If there were too many warnings, the one extra entry says how many were omitted. */
    const char *warnings[DOCFILE_WARNINGS_MAX + 1];
    size_t n_warnings;
    size_t n_respelled; /* how many numbers are written differently after conversion */
    bool has_configmap; /* a selected document is a ConfigMap; may be set despite an error */
};

/* Returns the code page in which to decode the bytes of a file, or NULL for Unicode. Only a
 * .properties file, as in Java, and an XML file that declares ISO 8859-1 may have one. */
const char *docfile_code_page(struct span bytes, enum docfile_format format);

/* Parses a configuration file into *out. The result is in the arena, and does not point into
 * `file`. Fails with ERR_BODY_NOT_JSON or ERR_BODY_TOO_LARGE. */
enum err docfile_read(struct span file, struct docfile_options options, struct arena *arena,
                      struct docfile *out) MUST_CHECK;

/* Returns true if the JSON file contains comments. In that case *json is a copy in the arena with
 * the comments replaced by spaces, and *why is the syntax error in that copy, or NULL if there is
 * none. */
bool docfile_remove_comments(struct span file, struct arena *arena, struct span *json,
                             const char **why);

const char *docfile_format_name(enum docfile_format format);
/* These two functions find a format by its name, or by a file's path. They return false if none
 * matches. */
bool docfile_format_parse(struct span name, enum docfile_format *out);
bool docfile_format_of_path(const char *path, enum docfile_format *out);
/* Chooses between JSON and YAML by the first character of the text. */
enum docfile_format docfile_detect_json_or_yaml_format(struct span text);

/* True if {"$bytes": "base64"} in the tree stands for a binary value. */
bool docfile_format_supports_binary(enum docfile_format format);
bool docfile_is_configmap(const struct jdoc *root);
/* Checks a file that will be imported as configs. Returns an error message if it contains a
 * Kubernetes Secret, and adds a warning if it is a list of Kubernetes objects. */
const char *docfile_check_for_kubernetes_secret(struct docfile *file);
