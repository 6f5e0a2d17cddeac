/* Parses etcd's command-line flags, environment variables and YAML configuration file. */
#include "node/offline/etcdflag.h"
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "base/check.h"
#include "base/nearest.h"
#include "base/time.h"
#include "node/params/param_file.h"
#include "node/params/slog.h"

const struct etcd_row etcd_rows[ETCD_FLAGS] = {
#define ETCD(id, name, type, use, to, text) { name, to, text, ETCD_##type, ETCD_##use },
#include "node/offline/etcdflag.def"
#undef ETCD
};

enum { NAME_BYTES = 128, VALUE_BYTES = 4096 };

static const char EXPERIMENTAL_PREFIX[] = "experimental-";

/* Looks up a flag by name. Returns ETCD_FLAGS if it is unknown. */
static enum etcd_flag find_flag(const char *name, size_t len)
{
    size_t older = sizeof(EXPERIMENTAL_PREFIX) - 1;
    for (int i = 0; i < ETCD_FLAGS; i++)
        if (strlen(etcd_rows[i].name) == len && strncmp(etcd_rows[i].name, name, len) == 0)
            return (enum etcd_flag)i;
    if (len > older && strncmp(name, EXPERIMENTAL_PREFIX, older) == 0)
        return find_flag(name + older, len - older);
    return ETCD_FLAGS;
}

/* ---- values ---- */

bool etcdflag_parse_bool(const char *text, bool *out)
{
    static const char *const words[] = { "1", "t", "T", "true",  "True",  "TRUE",
                                         "0", "f", "F", "false", "False", "FALSE" };
    for (int i = 0; i < 12; i++)
        if (strcmp(text, words[i]) == 0) {
            *out = i < 6;
            return true;
        }
    return false;
}

bool etcdflag_parse_duration(const char *text, int64_t *out_ms)
{
    const int64_t max_ms = 9000000000000000; /* so that it can be added to a time */
    return duration_parse_ms(span_text(text), DURATION_GO, out_ms) && *out_ms <= max_ms;
}

/* Parses an integer as Go does: "8_000", "0x10", and "010" for 8. With is_yaml, a whole number may
 * also be written as "8.5e+09", as Helm's templates do. */
static bool parse_number(const char *text, bool is_yaml, int64_t *out)
{
    char plain[64], *end;
    size_t n = 0;
    for (; *text && n < sizeof(plain) - 1; text++)
        if (*text != '_' || !n)
            plain[n++] = *text;
    plain[n] = 0;
    if (*text || !isdigit((unsigned char)plain[plain[0] == '-' || plain[0] == '+']))
        return false;
    errno = 0;
    *out = strtoll(plain, &end, 0);
    if (*end && !is_yaml) /* Earlier releases read "08" as 8. */
        *out = strtoll(plain, &end, 10);
    if (!*end || !is_yaml)
        return !*end && !errno;
    double real = strtod(plain, &end);
    if (*end || !(real > -9e18 && real < 9e18))
        return false;
    *out = (int64_t)real;
    return (double)*out == real;
}

static const char *format_number(struct etcd_given *g, int64_t number, const char *unit)
{
    char text[32];
    snprintf(text, sizeof(text), "%lld%s", (long long)number, unit);
    return arena_text(&g->arena, span_text(text));
}

static enum err set_value(struct etcd_given *g, enum etcd_flag f, const char *value,
                          const char *where, char *why)
{
    static const char *const wants[] = { "a text", "a number", "true or false",
                                         "a time like 10m or 1m30s" };
    const struct etcd_row *row = &etcd_rows[f];
    int64_t ms, number = 0;
    bool yes;
    bool good = strlen(value) < VALUE_BYTES;
    if (row->type == ETCD_NUMBER)
        good = parse_number(value, false, &number);
    else if (row->type == ETCD_BOOL)
        good = etcdflag_parse_bool(value, &yes);
    else if (row->type == ETCD_TIME)
        good = etcdflag_parse_duration(value, &ms);
    if (!good && value[0]) {
        snprintf(why, ETCD_WHY_MAX, "%.300s: invalid value \"%.100s\" for %s: it is %s", where,
                 value, row->name, wants[row->type]);
        return ERR_BAD_REQUEST;
    }
    if (good && row->type == ETCD_NUMBER)
        value = format_number(g, number, "");
    g->value[f] = value[0] ? value : NULL;
    return ERR_OK;
}

/* ---- flags ---- */

static enum err unknown_flag_error(const char *given, size_t len, char *why)
{
    const char *names[ETCD_FLAGS];
    char name[NAME_BYTES];
    for (int i = 0; i < ETCD_FLAGS; i++)
        names[i] = etcd_rows[i].name;
    snprintf(name, sizeof(name), "%.*s", (int)(len < 120 ? len : 120), given);
    const char *near = nearest_word(name, names, ETCD_FLAGS);
    if (near)
        snprintf(why, ETCD_WHY_MAX, "flag provided but not defined: --%s; did you mean --%s?", name,
                 near);
    else
        snprintf(why, ETCD_WHY_MAX, "flag provided but not defined: --%s; see --help", name);
    return ERR_BAD_REQUEST;
}

/* Parses one argument, given without its dashes. Sets *used if the next argument was consumed as
 * its value. */
static enum err read_flag(struct etcd_given *g, const char *name, const char *next, bool *used,
                          char *why)
{
    size_t len = strcspn(name, "=");
    const char *value = name[len] == '=' ? name + len + 1 : NULL;
    *used = false;
    if (strcmp(name, "h") == 0 || strcmp(name, "help") == 0)
        g->help = true;
    else if (strcmp(name, "version") == 0)
        g->version = true;
    if (g->help || g->version)
        return ERR_OK;
    bool file = len == 11 && strncmp(name, "config-file", len) == 0;
    enum etcd_flag f = find_flag(name, len);
    if (f == ETCD_FLAGS && !file)
        return unknown_flag_error(name, len, why);
    bool is_switch = !file && etcd_rows[f].type == ETCD_BOOL;
    if (!value && is_switch)
        value = "true";
    if (!value && next) {
        value = next;
        *used = true;
    }
    /* An empty variable in --client-cert-auth=$X must not turn the check off. */
    if (!value || (is_switch && !value[0])) {
        snprintf(why, ETCD_WHY_MAX, "flag needs an argument: --%.100s", name);
        return ERR_BAD_REQUEST;
    }
    if (!file)
        return set_value(g, f, value, "command line", why);
    g->file = value[0] ? value : NULL;
    return ERR_OK;
}

static enum err read_flags(struct etcd_given *g, int argc, char **argv, char *why)
{
    for (int i = 0; i < argc; i++) {
        const char *word = argv[i];
        bool used;
        if (strcmp(word, "--") == 0)
            continue;
        if (word[0] != '-' || !word[1]) {
            snprintf(why, ETCD_WHY_MAX, "\"%.200s\" is not a valid flag", word);
            return ERR_BAD_REQUEST;
        }
        enum err e = read_flag(g, word + (word[1] == '-' ? 2 : 1),
                               i + 1 < argc ? argv[i + 1] : NULL, &used, why);
        if (e != ERR_OK || g->help || g->version)
            return e;
        i += used;
    }
    return ERR_OK;
}

/* ---- environment variables ---- */

static void variable_name(const char *flag, char out[NAME_BYTES])
{
    size_t n = (size_t)snprintf(out, NAME_BYTES, "ETCD_%s", flag);
    for (size_t i = 0; i < n; i++)
        out[i] = out[i] == '-' ? '_' : (char)toupper((unsigned char)out[i]);
}

static bool is_known_variable(const char *name, size_t len)
{
    static const char *const others[] = { "ETCD_CONFIG_FILE", "ETCD_VERSION",
                                          "ETCD_UNSUPPORTED_ARCH" };
    char flag[NAME_BYTES];
    for (size_t i = 0; i < 3; i++)
        if (strlen(others[i]) == len && strncmp(others[i], name, len) == 0)
            return true;
    if (len <= 5 || len >= NAME_BYTES)
        return false;
    for (size_t i = 5; i < len; i++)
        flag[i - 5] = name[i] == '_' ? '-' : (char)tolower((unsigned char)name[i]);
    return find_flag(flag, len - 5) != ETCD_FLAGS;
}

static enum err read_variables(struct etcd_given *g, char *why)
{
    static const char *const prefixes[] = { "", EXPERIMENTAL_PREFIX };
    char flag[NAME_BYTES], name[NAME_BYTES];
    for (int i = 0; i < 2 * ETCD_FLAGS; i++) {
        int row = i / 2;
        snprintf(flag, sizeof(flag), "%s%s", prefixes[i % 2], etcd_rows[row].name);
        variable_name(flag, name);
        const char *value = getenv(name);
        if (!value || !value[0] || g->value[row])
            continue; /* a flag overrides its variable */
        enum err e = set_value(g, (enum etcd_flag)row, value, name, why);
        if (e != ERR_OK)
            return e;
    }
    for (char **v = environ; *v; v++) {
        size_t len = strcspn(*v, "=");
        if (strncmp(*v, "ETCD_", 5) == 0 && !is_known_variable(*v, len)) {
            snprintf(name, sizeof(name), "%.*s", (int)(len < 120 ? len : 120), *v);
            slog(SLOG_WARN, "unrecognized environment variable", "environment-variable=%s",
                 slog_quote(name));
        }
    }
    return ERR_OK;
}

/* ---- the configuration file ---- */

struct config_parser {
    struct etcd_given *g;
    char *why;
};

static enum err parse_error(struct config_parser *r, size_t line, const char *key, const char *what)
{
    snprintf(r->why, ETCD_WHY_MAX, "%.500s:%zu: %s%s%.300s", r->g->file, line, key,
             key[0] ? " " : "", what);
    return ERR_BAD_REQUEST;
}

static const char *text_of(const struct yaml_item *node)
{
    return node->kind == YAML_ITEM_SCALAR ? (const char *)node->value.text.data : NULL;
}

/* True if the node is one of the words, without quotes. */
static bool is_word(const struct yaml_item *node, const char *const *words)
{
    bool plain = text_of(node) && node->value.plain;
    for (; plain && *words; words++)
        if (strcasecmp(text_of(node), *words) == 0)
            return true;
    return false;
}

static bool is_null(const struct yaml_item *node)
{
    return is_word(node, (const char *const[]){ "", "~", "null", NULL });
}

/* Maps a key to a flag. block is the prefix of the flags in the enclosing block, or "". Keys in the
 * two security blocks have different names from their flags. */
static enum etcd_flag find_key(const char *block, const char *key)
{
    char name[2 * NAME_BYTES];
    bool client = strcmp(block, "client-") == 0, allowed = strncmp(key, "allowed-", 8) == 0;
    if (client && !allowed && strcmp(key, "skip-client-san-verification") != 0)
        block = "";
    snprintf(name, sizeof(name), "%s%s%s", block, block[0] && allowed ? "cert-" : "", key);
    return find_flag(name, strlen(name));
}

/* Returns the items separated by commas, or NULL if they are not scalars or are too long. */
static const char *join_items(struct config_parser *r, const struct yaml_item *list)
{
    char text[VALUE_BYTES] = "";
    size_t used = 0;
    for (const struct yaml_item *i = list->first; i; i = i->next) {
        const char *item = text_of(i);
        if (!item || used + strlen(item) + 2 > sizeof(text))
            return NULL;
        used += (size_t)snprintf(text + used, sizeof(text) - used, "%s%s", used ? "," : "", item);
    }
    return arena_text(&r->g->arena, span_text(text));
}

/* Returns the value as a flag would have it. etcd reads YAML 1.1, and times as nanoseconds. */
static const char *convert_value(struct config_parser *r, enum etcd_type type,
                                 const struct yaml_item *v)
{
    int64_t number;
    if (!text_of(v))
        return v->kind == YAML_ITEM_LIST ? join_items(r, v) : NULL;
    if (type == ETCD_BOOL && is_word(v, (const char *const[]){ "y", "yes", "on", NULL }))
        return "true";
    if (type == ETCD_BOOL && is_word(v, (const char *const[]){ "n", "no", "off", NULL }))
        return "false";
    if ((type == ETCD_NUMBER || type == ETCD_TIME) && parse_number(text_of(v), true, &number))
        return format_number(r->g, number, type == ETCD_TIME ? "ns" : "");
    return arena_text(&r->g->arena, span_text(text_of(v)));
}

static enum err read_value(struct config_parser *r, const char *block, const char *key,
                           const struct yaml_item *v)
{
    char where[VALUE_BYTES];
    enum etcd_flag f = find_key(block, key);
    snprintf(where, sizeof(where), "%.3000s:%zu", r->g->file, v->key.line);
    if (f == ETCD_FLAGS) {
        slog(SLOG_WARN, "unknown key in the configuration file: ignored", "key=%s at=%s",
             slog_quote(key), slog_quote(where));
        return ERR_OK;
    }
    const char *value = is_null(v) ? "" : convert_value(r, etcd_rows[f].type, v);
    if (!value)
        return parse_error(r, v->key.line, key, "must be a value or a short list of values");
    return set_value(r->g, f, value, where, r->why);
}

static enum err read_mapping(struct config_parser *r, const struct yaml_item *map, size_t line,
                             const char *block);

/* Reads the mappings that "<<" names. The first one has precedence, so it is read last. */
static enum err read_merged(struct config_parser *r, const struct yaml_item *v, const char *block)
{
    size_t n = 0;
    if (v->kind != YAML_ITEM_LIST)
        return read_mapping(r, v, v->key.line, block);
    for (const struct yaml_item *i = v->first; i; i = i->next)
        n++;
    struct yaml_item *maps = ARENA_ARRAY(&r->g->arena, struct yaml_item, n + 1);
    n = 0;
    for (const struct yaml_item *i = v->first; i; i = i->next)
        maps[n++] = *i;
    enum err e = ERR_OK;
    while (e == ERR_OK && n > 0)
        e = read_mapping(r, &maps[--n], v->key.line, block);
    return e;
}

static enum err read_pair(struct config_parser *r, const struct yaml_item *v, const char *block)
{
    static const char *const blocks[][2] = { { "client-transport-security", "client-" },
                                             { "peer-transport-security", "peer-" },
                                             { "discovery-config", "discovery-" } };
    char key[NAME_BYTES];
    snprintf(key, sizeof(key), "%s", (const char *)v->key.text.data);
    for (char *c = key; *c; c++) /* Go's decoder ignores the case of keys. */
        *c = (char)tolower((unsigned char)*c);
    if (strcmp(key, "<<") == 0)
        return read_merged(r, v, block);
    for (size_t i = 0; i < 3 && !block[0]; i++)
        if (strcmp(key, blocks[i][0]) == 0)
            return read_mapping(r, v, v->key.line, blocks[i][1]);
    return read_value(r, block, key, v);
}

static enum err read_mapping(struct config_parser *r, const struct yaml_item *map, size_t line,
                             const char *block)
{
    if (map->kind != YAML_ITEM_MAPPING && !is_null(map))
        return parse_error(r, line, "", "expected \"name: value\" lines");
    enum err e = ERR_OK;
    for (const struct yaml_item *v = map->first; v && e == ERR_OK; v = v->next)
        e = read_pair(r, v, block);
    return e;
}

static enum err read_file(struct etcd_given *g, char *why)
{
    struct config_parser r = { .g = g, .why = why };
    struct yaml_item root;
    enum err e = param_file_load(g->file, &g->arena, &root, why, ETCD_WHY_MAX);
    return e == ERR_OK ? read_mapping(&r, &root, 1, "") : e;
}

/* ---- entry points ---- */

enum err etcdflag_read(struct etcd_given *g, int argc, char **argv, char *why)
{
    memset(g, 0, sizeof(*g));
    alloc_heap(&g->alloc);
    arena_open(&g->arena, &g->alloc);
    enum err e = read_flags(g, argc, argv, why);
    if (e != ERR_OK || g->help || g->version)
        return e;
    if (!g->file)
        g->file = getenv("ETCD_CONFIG_FILE");
    if (!g->file || !g->file[0]) {
        g->file = NULL;
        return read_variables(g, why);
    }
    memset(g->value, 0, sizeof(g->value));
    e = read_file(g, why);
    if (e == ERR_OK)
        slog(SLOG_INFO,
             "loaded server configuration, other configuration command line flags and environment "
             "variables will be ignored if provided",
             "path=%s", slog_quote(g->file));
    return e;
}

void etcdflag_close(struct etcd_given *g)
{
    arena_close(&g->arena);
}

/* ---- help ---- */

static void print_use(const struct etcd_row *row, const char *code)
{
    switch (row->use) {
    case ETCD_PARAM:
    case ETCD_OWN:
        if (row->to[0])
            printf("%s%s%s", code, row->to, code);
        return;
    case ETCD_IGNORED:
        printf("ignored");
        return;
    case ETCD_REFUSED:
        printf("refused");
        return;
    }
}

void etcdflag_print_help(void)
{
    printf("Usage: etcd [flags], or confman etcd [flags]: a confman server that starts as etcd\n"
           "does.\n\n"
           "Flags begin with - or --. Each may also be a variable (ETCD_DATA_DIR=...) or, with\n"
           "--config-file FILE, a line of etcd's configuration file; the file is then the only "
           "source.\n\n"
           "  --version\n"
           "  --config-file FILE\n");
    for (int i = 0; i < ETCD_FLAGS; i++)
        if (etcd_rows[i].use == ETCD_PARAM || etcd_rows[i].use == ETCD_OWN)
            printf("  --%s\n      %s\n", etcd_rows[i].name, etcd_rows[i].text);
    for (int use = ETCD_IGNORED; use <= ETCD_REFUSED; use++) {
        printf(use == ETCD_IGNORED ? "\n"
                                     "Accepted, but ignored:\n"
                                   : "\nRefused:\n");
        for (int i = 0; i < ETCD_FLAGS; i++)
            if ((int)etcd_rows[i].use == use)
                printf("  --%s: %s\n", etcd_rows[i].name, etcd_rows[i].text);
    }
}

void etcdflag_print_markdown(void)
{
    printf(
        "# etcd's flags\n\n"
        "`confman etcd` accepts the flags of etcd; see [the migration guide](../migrate/etcd.md). "
        "Each flag sets a [confman parameter](parameters.md), is ignored with a log line, or is "
        "refused. Generated from `src/node/offline/etcdflag.def` by `make docs`.\n\n"
        "| etcd | confman | notes |\n"
        "|---|---|---|\n");
    for (int i = 0; i < ETCD_FLAGS; i++) {
        printf("| `--%s` | ", etcd_rows[i].name);
        print_use(&etcd_rows[i], "`");
        printf(" | %s |\n", etcd_rows[i].text);
    }
}
