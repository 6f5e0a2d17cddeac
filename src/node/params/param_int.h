/* param_int: the table of parameters, shared by the files that read, store and print them. */
#pragma once
#include <stddef.h>
#include "base/arena.h"
#include "node/params/param.h"

enum param_type { PARAM_TEXT, PARAM_NUMBER, PARAM_FLAG };

struct param { /* a row of param.def */
    const char *name, *unit, *section, *text, *value_text;
    enum param_type type;
    size_t offset;
    int64_t value, low, high;
};

extern const struct param param_table[PARAM_COUNT];

/* ---- param.c ---- */

/* Looks up a parameter by name. If the name is unknown, returns NULL and writes to `why` an error
 * that suggests the closest known name. */
const struct param *param_find(const char *name, size_t len, const char *where, char *why);
/* Refuses a setting related to `row` that has no effect without another. NULL checks them all. */
enum err param_check_related(const struct params *p, const struct param *row, char *why) MUST_CHECK;
enum { PARAM_VARIABLE_MAX = 64 };
void param_variable_name(const struct param *row, char out[PARAM_VARIABLE_MAX]);
void param_warn(struct params *p, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Writes the message to `why` and returns ERR_BAD_REQUEST. */
enum err param_refuse(char *why, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* ---- param_value.c ---- */

/* True if the parameter's value is a comma-separated list. */
bool param_is_list(const struct param *param);
/* Parses and stores a value. `source` names the source in messages. */
enum err param_set_value(struct params *p, const struct param *param, const char *value,
                         const char *source, char *why) MUST_CHECK;
bool param_is_default(const struct params *p, const struct param *param);
/* Writes the value in a form that param_set_value accepts. Equal values give equal texts. */
void param_format_value(const struct params *p, const struct param *param,
                        char out[PARAM_TEXT_MAX]);
bool param_has_value(const struct params *p, const struct param *param, const char *formatted);
void param_set_default(struct params *p, const struct param *param);
/* Resets a parameter to its default. Call it if the given value, `null_text`, is a word that means
 * "not set", such as YAML's "null". There is one exception: if the parameter is a path and a file
 * with that name exists, the word is used as the path (keep_literal_path). */
void param_reset_to_default_for_null_value(struct params *p, const struct param *param,
                                           const char *null_text, const char *source);

/* ---- param_scope.c ---- */

enum param_scope {
    PARAM_OF_MEMBER, /* names this member, or its own files */
    PARAM_LOCAL,     /* A joining member takes it over, but members may differ. */
    PARAM_PRESENT,   /* a path that all members or none should have */
    PARAM_EQUAL,     /* should be equal on all members, but stays in the file */
    PARAM_STORED,    /* should be equal on all members, and can be stored in the cluster */
};
enum param_scope param_scope_of(const struct param *row);

/* ---- param_stored.c ---- */

const char *param_source_name(enum param_source source);
/* True if the names start with the same word. No constraint joins settings that are not related. */
bool param_is_related(const struct param *a, const struct param *b);
/* Returns why the cluster cannot store the setting, or NULL if it can. */
const char *param_explain_not_stored(const struct param *row);
/* Refuses a stored value in `p` that would send a credential of this member to another address than
 * its `own` value does. */
enum err param_check_address(const struct params *p, const struct param *row, const char *own,
                             char *why) MUST_CHECK;
/* Returns the value as it may be shown or logged. It may be `value` itself. */
const char *param_hide_credentials(const struct param *row, const char *value, struct arena *arena);
/* Reduces each URL in a text to its scheme and host. */
const char *param_hide_url_details(const char *text, struct arena *arena);
/* Returns why a URL in the value must not be stored, as the rest of a sentence, or NULL. */
const char *param_explain_unfit_url(const struct param *row, const char *value,
                                    struct arena *arena);

/* ---- param_file.c ---- */

enum err param_read_file(struct params *p, const char *path, char *why) MUST_CHECK;
