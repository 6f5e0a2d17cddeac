/* The values of options: their types, and checked access by name. */
#include "cli/options.h"
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "base/quantity.h"

bool options_number(const char *text, int64_t *out)
{
    char *end;
    errno = 0;
    long long v = strtoll(text, &end, 10);
    *out = v;
    return !errno && *text && !*end;
}

static bool parse_hex(const char *text, int64_t *out)
{
    char *end;
    errno = 0;
    *out = (int64_t)strtoull(text, &end, 16);
    return !errno && *text && !*end;
}

/* Units may be in upper case, as in "5M". */
static bool parse_duration(const char *text, int64_t unit, int64_t *out)
{
    char lower[64];
    size_t n = 0;
    for (; text[n] && n < sizeof(lower); n++)
        lower[n] = (char)tolower((unsigned char)text[n]);
    return !text[n] && quantity_parse_duration(span_of(lower, n), unit, out);
}

static bool parse_milliseconds(const char *text, int64_t *out)
{
    if (!options_number(text, out))
        return parse_duration(text, QUANTITY_MS, out);
    if (*out < 0 || *out > INT64_MAX / 1000)
        return false;
    *out *= 1000;
    return true;
}

bool option_parse(enum option_type type, const char *text, int64_t *number)
{
    *number = 0;
    switch (type) {
    case OPTION_FLAG:
        *number = strcmp(text, "true") == 0;
        return *number || strcmp(text, "false") == 0;
    case OPTION_TEXT:
    case OPTION_LIST:
        return true;
    case OPTION_HEX:
        return parse_hex(text, number);
    case OPTION_MS:
        return parse_milliseconds(text, number);
    case OPTION_NUMBER:
    case OPTION_SECONDS:
    case OPTION_MINUTES:
    case OPTION_SIZE:
        break;
    }
    if (options_number(text, number))
        return *number >= 0;
    if (type == OPTION_SIZE)
        return quantity_parse_size(span_text(text), number);
    int64_t unit = type == OPTION_MINUTES ? QUANTITY_MINUTE : QUANTITY_SECOND;
    return type != OPTION_NUMBER && parse_duration(text, unit, number);
}

static bool is_declared(const struct options *o, const char *name)
{
    return o->verb && verb_find_option(o->verb, name) >= 0;
}

static int index_of(const struct options *o, const char *name)
{
    if (!is_declared(o, name)) {
        fprintf(stderr, "confman: the verb reads --%s, which its table does not declare\n", name);
        UNREACHABLE("an undeclared option");
    }
    return verb_find_option(o->verb, name);
}

/* `type` is OPTION_NUMBER for all types whose value is a number. */
static const struct option_value *value_of(const struct options *o, const char *name,
                                           enum option_type type)
{
    int i = index_of(o, name);
    enum option_type declared = o->verb->options[i]->type;
    CHECK(type == OPTION_NUMBER ? declared >= OPTION_NUMBER : declared == type);
    return &o->values[i];
}

bool option_flag(const struct options *o, const char *name)
{
    return value_of(o, name, OPTION_FLAG)->number != 0;
}

const char *option_text(const struct options *o, const char *name)
{
    return value_of(o, name, OPTION_TEXT)->given.items[0];
}

int64_t option_number(const struct options *o, const char *name)
{
    return value_of(o, name, OPTION_NUMBER)->number;
}

const struct option_list *option_list(const struct options *o, const char *name)
{
    return &value_of(o, name, OPTION_LIST)->given;
}

bool option_given(const struct options *o, const char *name)
{
    return o->values[index_of(o, name)].given.n > 0;
}

const char *option_text_or(const struct options *o, const char *name, const char *otherwise)
{
    const char *text = option_text(o, name);
    return text ? text : otherwise;
}

int64_t option_number_or(const struct options *o, const char *name, int64_t otherwise)
{
    return option_given(o, name) ? option_number(o, name) : otherwise;
}

bool option_flag_if_declared(const struct options *o, const char *name)
{
    return is_declared(o, name) && option_flag(o, name);
}

const char *option_text_if_declared(const struct options *o, const char *name)
{
    return is_declared(o, name) ? option_text(o, name) : NULL;
}

int64_t option_number_if_declared(const struct options *o, const char *name)
{
    return is_declared(o, name) ? option_number(o, name) : 0;
}

bool option_set(struct options *o, const char *name, const char *text)
{
    int i = index_of(o, name);
    o->values[i].given = (struct option_list){ { text }, 1 };
    return option_parse(o->verb->options[i]->type, text, &o->values[i].number);
}
