/* Parses the value of one parameter. The parameter's unit in param.def decides which forms are
 * accepted. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>
#include "base/check.h"
#include "base/quantity.h"
#include "node/params/param_int.h"

static void *field_of(struct params *p, const struct param *row)
{
    return (char *)p + row->offset;
}

static bool is_one_of(const char *word, const char *const *words)
{
    for (; *words; words++)
        if (strcasecmp(word, *words) == 0)
            return true;
    return false;
}

bool param_is_list(const struct param *param)
{
    return strstr(param->unit, ",...") != NULL;
}

static bool is_path(const struct param *row)
{
    return is_one_of(row->unit, (const char *const[]){ "file", "directory", NULL });
}

/* ---- numbers and booleans ---- */

/* Returns the length of the parameter's time unit in nanoseconds, or 0 if the parameter is not a
 * duration. */
static int64_t duration_unit(const struct param *row)
{
    static const struct {
        const char *name;
        int64_t ns;
    } units[] = { { "us", QUANTITY_US },
                  { "ms", QUANTITY_MS },
                  { "seconds", QUANTITY_SECOND },
                  { "hours", QUANTITY_HOUR },
                  { "days", QUANTITY_DAY } };
    for (size_t i = 0; i < sizeof(units) / sizeof(units[0]); i++)
        if (strcmp(row->unit, units[i].name) == 0)
            return units[i].ns;
    return 0;
}

static enum err set_number(int64_t *field, const struct param *row, const char *value,
                           const char *where, char *why)
{
    int64_t unit = duration_unit(row);
    bool size = strncmp(row->unit, "bytes", 5) == 0;
    char *end, hint[96] = "";
    errno = 0;
    int64_t number = strtoll(value, &end, 10);
    bool parsed = (!errno && *value && !*end) ||
                  (unit && quantity_parse_duration(span_text(value), unit, &number)) ||
                  (size && quantity_parse_size(span_text(value), &number));
    if (parsed && number >= row->low && number <= row->high) {
        *field = number;
        return ERR_OK;
    }
    if (unit)
        snprintf(hint, sizeof(hint), "; it counts whole %s, or takes a unit as in 1h30m or 7d",
                 row->unit);
    else if (size)
        snprintf(hint, sizeof(hint), "; it counts bytes, or takes a unit as in 500MB or 2GiB");
    return param_refuse(why, "%s: %s must be a number from %lld to %lld, not \"%.100s\"%s", where,
                        row->name, (long long)row->low, (long long)row->high, value, hint);
}

static enum err set_flag(bool *field, const struct param *row, const char *value, const char *where,
                         char *why)
{
    bool yes = is_one_of(value, (const char *const[]){ "true", "yes", "on", "1", NULL });
    if (!yes && !is_one_of(value, (const char *const[]){ "false", "no", "off", "0", NULL }))
        return param_refuse(why, "%s: %s must be true or false, not \"%.100s\"", where, row->name,
                            value);
    *field = yes;
    return ERR_OK;
}

/* ---- text ---- */

/* Removes the blanks around the items of a list. */
static void trim_items(char *list)
{
    char *to = list;
    for (const char *item = list;; item++) {
        item += strspn(item, " \t");
        size_t len = strcspn(item, ","), kept = len;
        while (kept && strchr(" \t", item[kept - 1]))
            kept--;
        memmove(to, item, kept);
        to += kept;
        item += len;
        if (!(*to++ = *item))
            return;
    }
}

static bool has_item(const char *list, size_t list_len, struct span item)
{
    for (size_t at = 0, len; at < list_len; at += len + 1) {
        len = strcspn(list + at, ",");
        if (span_equal(span_of(list + at, len), item))
            return true;
    }
    return false;
}

void param_remove_repeated_items(char *list)
{
    for (char *at = list; *at;) {
        struct span item = span_of(at, strcspn(at, ","));
        char *end = at + item.len;
        bool any_port = item.len > 2 && strncmp(end - 2, ":0", 2) == 0;
        if (any_port || !has_item(list, (size_t)(at - list), item))
            at = end + (*end == ',');
        else if (*end)
            memmove(at, end + 1, strlen(end));
        else
            *--at = 0;
    }
}

static bool lists_addresses_or_outputs(const struct param *row)
{
    return strncmp(row->name, "listen", 6) == 0 || strncmp(row->name, "advertise", 9) == 0 ||
           strcmp(row->name, "log-outputs") == 0;
}

/* Handles a path setting with the special value "null", "none" or "~/x". Earlier releases treated
 * these as ordinary relative paths, so this member's files may be stored under that name. If such a
 * file or directory exists, uses `value` as a literal path, adds a warning and returns true. */
static bool keep_literal_path(struct params *p, const struct param *row, const char *value,
                              const char *where)
{
    if (!is_path(row) || access(value, F_OK) != 0)
        return false;
    snprintf(field_of(p, row), PARAM_TEXT_MAX, "%s", value);
    param_warn(p,
               "%s: %s is the relative path ./%.200s, because that exists; write it so, or move "
               "it away",
               where, row->name, value);
    return true;
}

static enum err set_text(struct params *p, const struct param *row, const char *value,
                         const char *where, char *why)
{
    const char *home = "";
    if (is_path(row) && !row->value_text[0] && strcmp(value, "none") == 0) {
        param_reset_to_default_for_null_value(p, row, value, where);
        return ERR_OK;
    }
    if (is_path(row) && strncmp(value, "~/", 2) == 0) {
        if (keep_literal_path(p, row, value, where))
            return ERR_OK;
        home = getenv("HOME");
        if (!home || !home[0])
            return param_refuse(why, "%s: %s starts with ~, but HOME is not set; give a full path",
                                where, row->name);
        value++;
    }
    if (strlen(home) + strlen(value) >= PARAM_TEXT_MAX)
        return param_refuse(why, "%s: %s is longer than %d bytes", where, row->name,
                            PARAM_TEXT_MAX - 1);
    stpcpy(stpcpy(field_of(p, row), home), value);
    if (param_is_list(row))
        trim_items(field_of(p, row));
    if (param_is_list(row) && lists_addresses_or_outputs(row))
        param_remove_repeated_items(field_of(p, row));
    return ERR_OK;
}

enum err param_set_value(struct params *p, const struct param *param, const char *value,
                         const char *source, char *why)
{
    switch (param->type) {
    case PARAM_TEXT:
        return set_text(p, param, value, source, why);
    case PARAM_FLAG:
        return set_flag(field_of(p, param), param, value, source, why);
    case PARAM_NUMBER:
        return set_number(field_of(p, param), param, value, source, why);
    }
    UNREACHABLE("a known type");
}

void param_format_value(const struct params *p, const struct param *param, char out[PARAM_TEXT_MAX])
{
    const void *field = (const char *)p + param->offset;
    if (param->type == PARAM_NUMBER)
        snprintf(out, PARAM_TEXT_MAX, "%lld", (long long)*(const int64_t *)field);
    else if (param->type == PARAM_FLAG)
        snprintf(out, PARAM_TEXT_MAX, *(const bool *)field ? "true" : "false");
    else
        snprintf(out, PARAM_TEXT_MAX, "%s", (const char *)field);
}

bool param_has_value(const struct params *p, const struct param *param, const char *formatted)
{
    char value[PARAM_TEXT_MAX];
    param_format_value(p, param, value);
    return strcmp(value, formatted) == 0;
}

bool param_is_default(const struct params *p, const struct param *param)
{
    const void *field = (const char *)p + param->offset;
    return param->type == PARAM_NUMBER ? *(const int64_t *)field == param->value
           : param->type == PARAM_FLAG ? *(const bool *)field == (param->value != 0)
                                       : strcmp(field, param->value_text) == 0;
}

void param_set_default(struct params *p, const struct param *param)
{
    char why[PARAM_WHY_MAX], number[32];
    snprintf(number, sizeof(number), "%lld", (long long)param->value);
    const char *value = param->type == PARAM_TEXT ? param->value_text : number;
    CHECK(param_set_value(p, param, value, "param.def", why) == ERR_OK);
}

void param_reset_to_default_for_null_value(struct params *p, const struct param *param,
                                           const char *null_text, const char *source)
{
    if (!keep_literal_path(p, param, null_text, source))
        param_set_default(p, param);
}
