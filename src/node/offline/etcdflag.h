/* etcdflag: parses etcd's flags, ETCD_ variables and configuration file, as listed in etcdflag.def.
 *
 * As in etcd, a configuration file overrides everything else, and without one a flag overrides its
 * variable. `experimental-x` is an alias of x, because flags lose that prefix when they become
 * stable. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/err.h"

enum etcd_flag {
#define ETCD(id, name, type, use, to, text) ETCD_FLAG_##id,
#include "node/offline/etcdflag.def"
#undef ETCD
    ETCD_FLAGS
};

enum etcd_type { ETCD_TEXT, ETCD_NUMBER, ETCD_BOOL, ETCD_TIME };
enum etcd_use { ETCD_PARAM, ETCD_OWN, ETCD_IGNORED, ETCD_REFUSED };

struct etcd_row {
    const char *name, *to, *text;
    enum etcd_type type;
    enum etcd_use use;
};
extern const struct etcd_row etcd_rows[ETCD_FLAGS];

enum { ETCD_WHY_MAX = 1024 };

struct etcd_given {
    const char *value[ETCD_FLAGS]; /* validated values; NULL if not given or empty */
    const char *file;              /* the configuration file, or NULL */
    bool help, version;
    struct alloc alloc;
    struct arena arena; /* holds the values read from the file */
};

/* argv excludes the program name. On ERR_BAD_REQUEST, why (ETCD_WHY_MAX bytes) says what is wrong
 * and where. Unknown file keys and variables are logged and ignored, as in etcd. Call
 * etcdflag_close even after an error. */
enum err etcdflag_read(struct etcd_given *g, int argc, char **argv, char *why) MUST_CHECK;
void etcdflag_close(struct etcd_given *g);

/* Parses a Go duration such as "1h30m", "1.5s" or "0" into milliseconds. Returns false if it is
 * invalid. */
bool etcdflag_parse_duration(const char *text, int64_t *out_ms);
bool etcdflag_parse_bool(const char *text, bool *out); /* accepts what Go's ParseBool does */

void etcdflag_print_help(void);     /* prints `etcd --help` to standard output */
void etcdflag_print_markdown(void); /* prints docs/reference/etcd-flags.md */
