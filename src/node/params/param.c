/* Reads the parameters from the settings file, the environment and the command line. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/check.h"
#include "base/nearest.h"
#include "base/span.h"
#include "core/raft/raft.h"
#include "node/params/param_int.h"

const struct param param_table[PARAM_COUNT] = {
#define TEXT_OF_TEXT(v) v
#define TEXT_OF_NUMBER(v) NULL
#define TEXT_OF_FLAG(v) NULL
#define NUMBER_OF_TEXT(v) 0
#define NUMBER_OF_NUMBER(v) v
#define NUMBER_OF_FLAG(v) v
#define PARAM(field, name, type, value, low, high, unit, section, text)                            \
    { name,                                                                                        \
      unit,                                                                                        \
      section,                                                                                     \
      text,                                                                                        \
      TEXT_OF_##type(value),                                                                       \
      PARAM_##type,                                                                                \
      offsetof(struct params, field),                                                              \
      NUMBER_OF_##type(value),                                                                     \
      low,                                                                                         \
      high },
#include "node/params/param.def"
#undef PARAM
};

static const char COMMAND_LINE[] = "command line";

enum err param_refuse(char *why, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(why, PARAM_WHY_MAX, format, args);
    va_end(args);
    return ERR_BAD_REQUEST;
}

bool param_reject(char *why, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(why, PARAM_WHY_MAX, format, args);
    va_end(args);
    return false;
}

void param_warn(struct params *p, const char *format, ...)
{
    if (p->n_warnings == PARAM_WARNINGS_MAX)
        return;
    va_list args;
    va_start(args, format);
    vsnprintf(p->warnings[p->n_warnings++], PARAM_WHY_MAX, format, args);
    va_end(args);
}

static const struct param *find_param(const char *name, size_t len)
{
    for (size_t i = 0; i < PARAM_COUNT; i++)
        if (strlen(param_table[i].name) == len && strncmp(param_table[i].name, name, len) == 0)
            return &param_table[i];
    return NULL;
}

const struct param *param_find(const char *name, size_t len, const char *where, char *why)
{
    bool abbreviated = span_is(span_of(name, len), "config") && strcmp(where, COMMAND_LINE) == 0;
    const struct param *row = abbreviated ? find_param("config-file", 11) : find_param(name, len);
    if (row)
        return row;
    const char *names[PARAM_COUNT];
    char given[128];
    for (size_t i = 0; i < PARAM_COUNT; i++)
        names[i] = param_table[i].name;
    snprintf(given, sizeof(given), "%.*s", (int)(len < 120 ? len : 120), name);
    const char *near = nearest_word(given, names, PARAM_COUNT);
    const char *dashes = strcmp(where, COMMAND_LINE) == 0 ? "--" : "";
    if (near)
        snprintf(why, PARAM_WHY_MAX, "%s: unknown parameter %s%s; did you mean %s%s?", where,
                 dashes, given, dashes, near);
    else
        snprintf(why, PARAM_WHY_MAX, "%s: unknown parameter %s%s; see confman server --help-all",
                 where, dashes, given);
    return NULL;
}

static void set_defaults(struct params *p)
{
    p->n_warnings = 0;
    memset(p->sources, FROM_DEFAULT, sizeof(p->sources));
    for (size_t i = 0; i < PARAM_COUNT; i++)
        param_set_default(p, &param_table[i]);
}

/* "data-dir" -> "CONFMAN_DATA_DIR" */
void param_variable_name(const struct param *row, char out[PARAM_VARIABLE_MAX])
{
    size_t n = (size_t)snprintf(out, PARAM_VARIABLE_MAX, "CONFMAN_%s", row->name);
    for (size_t i = 0; i < n; i++)
        out[i] = out[i] == '-'                    ? '_'
                 : out[i] >= 'a' && out[i] <= 'z' ? (char)(out[i] - 32)
                                                  : out[i];
}

static enum err read_environment(struct params *p, char *why)
{
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        char name[PARAM_VARIABLE_MAX];
        param_variable_name(&param_table[i], name);
        const char *value = getenv(name);
        enum err e = value ? param_set_value(p, &param_table[i], value, name, why) : ERR_OK;
        if (e != ERR_OK)
            return e;
        if (value)
            p->sources[i] = FROM_VARIABLE;
    }
    return ERR_OK;
}

/* Variables that the command line or a subsystem reads, or that Kubernetes sets for a Service named
 * confman. */
static bool has_other_use(const char *suffix)
{
    static const char *const names[] = { "ENDPOINT",
                                         "USER",
                                         "TOKEN",
                                         "PASSWORD_FILE",
                                         "CACERT",
                                         "CERT",
                                         "KEY",
                                         "INSECURE_SKIP_TLS_VERIFY",
                                         "TIMEOUT",
                                         "CONTEXT",
                                         "CONTEXTS",
                                         "SESSION",
                                         "SESSIONS",
                                         "LABELS",
                                         "MESH_JOIN",
                                         "SEAL_TRANSIT_TOKEN",
                                         "PROJECT",
                                         "TOKEN_FILE",
                                         "TOKEN_COMMAND",
                                         "ENVIRONMENT",
                                         "CACHE_FILE",
                                         "CACHE_KEY_FILE",
                                         "CLIENT",
                                         "INSTANCE",
                                         "STRICT_READS",
                                         "BACKUP_ACCESS_KEY_ID",
                                         "BACKUP_SECRET_ACCESS_KEY",
                                         "BACKUP_SESSION_TOKEN" };
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (strcmp(suffix, names[i]) == 0)
            return true;
    return strstr(suffix, "SERVICE_HOST") || strstr(suffix, "SERVICE_PORT") ||
           strncmp(suffix, "PORT", 4) == 0 || strstr(suffix, "_PORT");
}

static void warn_of_unknown_variables(struct params *p)
{
    static const char prefix[] = "CONFMAN_";
    char variables[PARAM_COUNT][PARAM_VARIABLE_MAX], given[128];
    const char *names[PARAM_COUNT];
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        param_variable_name(&param_table[i], variables[i]);
        names[i] = variables[i] + strlen(prefix);
    }
    for (char **entry = environ; *entry; entry++) {
        if (strncmp(*entry, prefix, strlen(prefix)) != 0)
            continue;
        const char *suffix = *entry + strlen(prefix);
        snprintf(given, sizeof(given), "%.*s", (int)strcspn(suffix, "="), suffix);
        bool known = has_other_use(given);
        for (size_t i = 0; i < PARAM_COUNT; i++)
            known |= strcmp(given, names[i]) == 0;
        const char *near = known ? NULL : nearest_word(given, names, PARAM_COUNT);
        if (near)
            param_warn(p, "the variable %s%s is unknown and has no effect; did you mean %s%s?",
                       prefix, given, prefix, near);
        else if (!known)
            param_warn(
                p, "the variable %s%s is unknown and has no effect; see confman server --help-all",
                prefix, given);
    }
}

static enum err set_flag(struct params *p, const struct param *row, const char *value, bool *given,
                         char *why)
{
    char earlier[PARAM_TEXT_MAX];
    param_format_value(p, row, earlier);
    enum err e = param_set_value(p, row, value, COMMAND_LINE, why);
    if (e == ERR_OK && *given && !param_has_value(p, row, earlier))
        return param_refuse(why, "--%s is given twice, with different values; %s", row->name,
                            param_is_list(row) ? "separate them with commas" : "give it once");
    *given = true;
    p->sources[row - param_table] = FROM_OPTION;
    return e;
}

/* Accepts --name value and --name=value, and --name alone for a boolean. */
static enum err read_flags(struct params *p, int argc, char **argv, char *why)
{
    bool given[PARAM_COUNT] = { 0 };
    for (int i = 0; i < argc; i++) {
        const char *word = argv[i];
        if (word[0] == '-' && word[1] && word[1] != '-' &&
            !param_find(word + 1, strcspn(word + 1, "="), COMMAND_LINE, why))
            return ERR_BAD_REQUEST;
        if (strncmp(word, "--", 2) != 0 || word[2] == 0)
            return param_refuse(why, "\"%.200s\" is not a parameter: they begin with --", word);
        const char *name = word + 2, *equals = strchr(name, '=');
        size_t len = equals ? (size_t)(equals - name) : strlen(name);
        const struct param *row = param_find(name, len, COMMAND_LINE, why);
        if (!row)
            return ERR_BAD_REQUEST;
        const char *value = equals ? equals + 1 : NULL;
        if (!value && row->type == PARAM_FLAG)
            value = "true";
        if (!value && i + 1 < argc)
            value = argv[++i];
        if (!value)
            return param_refuse(why, "--%s needs a value (%s)", row->name, row->unit);
        enum err e = set_flag(p, row, value, &given[row - param_table], why);
        if (e != ERR_OK)
            return e;
    }
    return ERR_OK;
}

/* Settings that promise a protection or a task, which the server would silently go without unless
 * one of the others is set. Each module refuses its other combinations itself. */
static const struct {
    const char *names, *needs;
} dependencies[] = {
    { "backup-interval-s", "backup-dir backup-url backup-command" },
    { "client-crl-file client-cert-allowed-cn client-cert-allowed-hostname client-cert-user",
      "cert-file auto-tls" },
    { "peer-crl-file peer-cert-allowed-cn peer-cert-allowed-hostname peer-client-cert-file",
      "peer-cert-file peer-auto-tls" },
    { "oidc-client-id oidc-audience oidc-tenants oidc-map oidc-user-claim oidc-groups-claim",
      "oidc-issuer" },
    { "auto-compaction-mode", "auto-compaction-retention" },
};

/* Returns the first of the space-separated parameters that differs from its default, or NULL. */
static const struct param *find_set(const struct params *p, const char *names)
{
    for (size_t len; (len = strcspn(names, " ")) != 0; names += len + (names[len] != 0)) {
        const struct param *row = find_param(names, len);
        CHECK(row);
        if (!param_is_default(p, row))
            return row;
    }
    return NULL;
}

enum err param_check_related(const struct params *p, const struct param *row, char *why)
{
    for (size_t i = 0; i < sizeof(dependencies) / sizeof(*dependencies); i++) {
        const char *needs = dependencies[i].needs;
        const struct param *set = find_set(p, dependencies[i].names);
        if (set && (!row || param_is_related(row, set)) && !find_set(p, needs))
            return param_refuse(why, "%s has no effect without %s%s; set that too, or remove %s",
                                set->name, strchr(needs, ' ') ? "one of: " : "", needs, set->name);
    }
    return ERR_OK;
}

enum err param_read(struct params *p, int argc, char **argv, char *why)
{
    /* The environment and the flags name the file but also override it, so they are read both
     * before and after it. */
    set_defaults(p);
    enum err e = read_environment(p, why);
    if (e == ERR_OK)
        e = read_flags(p, argc, argv, why);
    if (e == ERR_OK && p->config_file[0]) {
        char path[PARAM_TEXT_MAX];
        strcpy(path, p->config_file);
        set_defaults(p);
        e = param_read_file(p, path, why);
        if (e == ERR_OK)
            e = read_environment(p, why);
        if (e == ERR_OK)
            e = read_flags(p, argc, argv, why);
    }
    warn_of_unknown_variables(p);
    if (e == ERR_OK)
        e = param_check_related(p, NULL, why);
    return e == ERR_OK ? param_check(p, why) : e;
}

enum err param_check(const struct params *p, char *why)
{
    if (p->election_timeout_ms < RAFT_ELECTION_BEATS * p->heartbeat_interval_ms)
        snprintf(
            why, PARAM_WHY_MAX,
            "election-timeout-ms (%lld) must be at least %d times heartbeat-interval-ms (%lld)",
            (long long)p->election_timeout_ms, RAFT_ELECTION_BEATS,
            (long long)p->heartbeat_interval_ms);
    else if (p->leader_lease_ms > p->election_timeout_ms / 10 * 9)
        snprintf(why, PARAM_WHY_MAX,
                 "leader-lease-ms (%lld) must be at most nine tenths of election-timeout-ms (%lld)",
                 (long long)p->leader_lease_ms, (long long)p->election_timeout_ms);
    else
        return ERR_OK;
    return ERR_BAD_REQUEST;
}

enum err param_init(struct params *p, char *why)
{
    set_defaults(p);
    return read_environment(p, why);
}

enum err param_set(struct params *p, const char *name, const char *value, const char *where,
                   char *why)
{
    const struct param *row = find_param(name, strlen(name));
    CHECK(row);
    enum err e = param_set_value(p, row, value, where, why);
    if (!param_is_default(p, row))
        p->sources[row - param_table] = FROM_OPTION;
    return e;
}

int64_t param_cap(struct params *p, const char *name, int64_t value)
{
    const struct param *row = find_param(name, strlen(name));
    CHECK(row && row->type == PARAM_NUMBER);
    if (value <= row->high)
        return value;
    param_warn(p, "%s is lowered to its maximum, %lld %s", name, (long long)row->high, row->unit);
    return row->high;
}

bool param_exists(const char *name)
{
    return find_param(name, strlen(name)) != NULL;
}
