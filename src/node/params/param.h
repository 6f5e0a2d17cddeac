/* param: the server's parameters, from param.def. In rising order of precedence, the sources are
 * defaults, the YAML file, CONFMAN_ variables, flags and the cluster (node/settings). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"

enum { PARAM_TEXT_MAX = 4096, PARAM_WHY_MAX = 1024, PARAM_WARNINGS_MAX = 32 };

enum {
#define PARAM(field, ...) PARAM_ROW_##field,
#include "node/params/param.def"
#undef PARAM
    PARAM_COUNT
};

enum param_source { FROM_DEFAULT, FROM_FILE, FROM_VARIABLE, FROM_OPTION, FROM_CLUSTER };

struct params {
#define PARAM(field, name, type, value, low, high, unit, section, text) PARAM_FIELD_##type(field)
#define PARAM_FIELD_TEXT(field) char field[PARAM_TEXT_MAX];
#define PARAM_FIELD_NUMBER(field) int64_t field;
#define PARAM_FIELD_FLAG(field) bool field;
#include "node/params/param.def"
#undef PARAM
#undef PARAM_FIELD_TEXT
#undef PARAM_FIELD_NUMBER
#undef PARAM_FIELD_FLAG
    uint8_t sources[PARAM_COUNT]; /* enum param_source */
    /* No setting, but found at the start: data_dir was copied or moved, and nobody has confirmed
     * it. The member must not act on other systems, which may still belong to the original. */
    bool data_dir_is_copied;
    /* Settings that were accepted but are probably mistakes. The caller reports them. */
    char warnings[PARAM_WARNINGS_MAX][PARAM_WHY_MAX];
    int n_warnings;
};

/* On ERR_BAD_REQUEST, these functions write one line of at most PARAM_WHY_MAX bytes to `why`, with
 * the problem, the file or flag, and the closest known name. The argv of param_read excludes
 * the program name and "server". */
enum err param_read(struct params *p, int argc, char **argv, char *why) MUST_CHECK;

/* These two functions serve other sources of parameters, such as etcd's flags. param_init applies
 * the defaults and the CONFMAN_ variables. param_set sets one parameter, which must exist; `where`
 * names the source in error messages. */
enum err param_init(struct params *p, char *why) MUST_CHECK;
enum err param_set(struct params *p, const char *name, const char *value, const char *where,
                   char *why) MUST_CHECK;
/* Checks the constraints between parameters. param_read calls this itself. */
enum err param_check(const struct params *p, char *why) MUST_CHECK;
/* Writes the reason to `why`, and returns false. */
bool param_reject(char *why, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Keeps the first of equal items in a comma-separated list. Addresses with port 0 all stay, because
 * each gets a port of its own. */
void param_remove_repeated_items(char *list);
/* Returns the value, or the parameter's maximum with a warning if the value is larger. */
int64_t param_cap(struct params *p, const char *name, int64_t value);
bool param_exists(const char *name);

struct param_sharing {
    bool other_region; /* the machine starts a new region */
    bool seal;         /* it needs the settings of a transit or KMS seal */
};
typedef void param_visitor(void *context, const char *name, const char *value);
/* Visits the settings that a joining machine takes over. */
void param_list_shared(const struct params *p, struct param_sharing with, param_visitor *visit,
                       void *context);

void param_print_help(void);        /* prints `confman server --help` to standard output */
void param_print_help_all(void);    /* prints `confman server --help-all` */
void param_print_markdown(void);    /* prints docs/reference/parameters.md */
void param_print_man_options(void); /* prints the OPTIONS section of the man page */
