/* Files of flagd, and exports of other flag systems, in our form: nobody changes sides, for each
 * flag pins the hash that it came with. What cannot be said without moving somebody is left out,
 * and told. */
#include <stdarg.h>
#include "cli/import/convert_int.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/flag/flag.h"

json_t *convert_refuse(struct convert *c, const char *format, ...)
{
    va_list args;
    if (c->refused)
        return NULL;
    c->refused = true;
    va_start(args, format);
    json_t *why = json_vsprintf(format, args);
    va_end(args);
    fprintf(stderr, "confman: flag import: %s is left out: ", terminal_escape_single_line(c->name));
    fprintf(stderr, "%s\n", terminal_escape_single_line(why ? json_string_value(why) : format));
    json_decref(why);
    return NULL;
}

void convert_warn(struct convert *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    json_t *text = json_vsprintf(format, args);
    va_end(args);
    if (!c->warnings)
        c->warnings = json_object();
    json_object_set_new(c->warnings, json_string_value(text), text);
}

void convert_print_warnings(struct convert *c)
{
    for (void *at = json_object_iter(c->warnings); at && !c->refused;
         at = json_object_iter_next(c->warnings, at)) {
        fprintf(stderr,
                "confman: flag import: warning: %s: ", terminal_escape_single_line(c->name));
        fprintf(stderr, "%s\n", terminal_escape_single_line(json_object_iter_key(at)));
    }
    json_decref(c->warnings);
    c->warnings = NULL;
}

static bool says_nothing(const json_t *v)
{
    return json_is_null(v) || json_is_false(v) ||
           (json_is_number(v) && json_number_value(v) == 0) ||
           (json_is_string(v) && !json_string_length(v)) ||
           (json_is_array(v) && !json_array_size(v)) || (json_is_object(v) && !json_object_size(v));
}

static bool is_of_type(const json_t *v, struct span type)
{
    return !type.len || (span_is(type, "string") && json_is_string(v)) ||
           (span_is(type, "boolean") && json_is_boolean(v)) ||
           (span_is(type, "number") && json_is_number(v)) ||
           (span_is(type, "integer") && json_is_integer(v)) ||
           (span_is(type, "list") && json_is_array(v)) ||
           (span_is(type, "object") && json_is_object(v)) ||
           (span_is(type, "empty") && says_nothing(v));
}

struct field {
    struct span name, type;
    bool required;
};

/* Reads the next field of the list that convert_check_fields takes. */
static bool next_field(const char **fields, struct field *out)
{
    const char *at = *fields + strspn(*fields, " ");
    out->name = span_of(at, strcspn(at, ":! "));
    at += out->name.len + (at[out->name.len] == ':');
    out->type = span_of(at, strcspn(at, "! "));
    out->required = at[out->type.len] == '!';
    *fields = at + out->type.len + out->required;
    return out->name.len > 0;
}

void convert_check_fields(struct convert *c, const json_t *part, const char *what,
                          const char *fields)
{
    const char *name;
    json_t *value;
    struct field f;
    if (!json_is_object(part))
        convert_refuse(c, "%s is not a JSON object", what);
    json_object_foreach((json_t *)(uintptr_t)part, name, value)
    {
        bool known = false;
        for (const char *at = fields; !known && next_field(&at, &f);)
            known = span_is(f.name, name);
        if (json_is_null(value) || (known && is_of_type(value, f.type)))
            continue;
        if (!known || span_is(f.type, "empty"))
            convert_refuse(c, "%s has \"%s\", which is not supported", what, name);
        else
            convert_refuse(c, "%s has \"%s\", which is no %.*s", what, name, SPAN_ARG(f.type));
    }
    while (next_field(&fields, &f)) {
        value = json_object_getn(part, (const char *)f.name.data, f.name.len);
        if (f.required && (!value || json_is_null(value)))
            convert_refuse(c, "%s has no \"%.*s\" in the file", what, SPAN_ARG(f.name));
    }
}

/* Returns false if the flag has another hash already. */
static bool try_pin(struct convert *c, const char *algorithm, const char *seed, const char *salt)
{
    json_t *how = json_pack("{s:s, s:s}", "algorithm", algorithm, "seed", seed);
    if (*salt)
        json_object_set_new(how, "salt", json_string(salt));
    if (!c->bucketing)
        c->bucketing = json_incref(how);
    bool same = json_equal(c->bucketing, how);
    json_decref(how);
    return same;
}

json_t *convert_named_split(const char *algorithm, const char *seed, const char *salt,
                            json_t *arguments)
{
    json_t *all = json_pack("[s, s, s]", algorithm, seed, salt);
    json_array_extend(all, arguments);
    json_decref(arguments);
    return json_pack("{s:o}", "split", all);
}

json_t *convert_split(struct convert *c, const char *algorithm, const char *seed, const char *salt,
                      json_t *arguments)
{
    return try_pin(c, algorithm, seed, salt)
               ? json_pack("{s:o}", "fractional", arguments)
               : convert_named_split(algorithm, seed, salt, arguments);
}

void convert_switch(json_t *definition, json_t *off_variant, bool on)
{
    /* Without an off variant, applications get their own default, as they did before. */
    json_object_set_new(definition, "state",
                        json_string(on || off_variant ? "ENABLED" : "DISABLED"));
    if (!off_variant)
        return;
    json_object_set(definition, "defaultVariant", off_variant);
    json_object_set_new(definition, "metadata", json_pack("{s:O}", FLAG_OFF_VARIANT, off_variant));
    if (!on) /* Unlike "kill", the state of a later import undoes this. */
        json_object_set_new(definition, "enabled", json_false());
}

void convert_done(struct convert *c, json_t *definition)
{
    if (c->bucketing)
        json_object_set(definition, "bucketing", c->bucketing);
    json_decref(c->bucketing);
    c->bucketing = NULL;
    const json_t *earlier = json_object_get(c->flags, c->name);
    if (!c->refused &&
        (earlier ? !json_equal(earlier, definition) : json_object_get(c->gone, c->name) != NULL)) {
        convert_refuse(c, "the file has different flags of this name");
        c->left_out += earlier != NULL;
        json_object_del(c->flags, c->name);
    }
    convert_print_warnings(c);
    c->left_out += c->refused;
    json_object_set(c->refused ? c->gone : c->flags, c->name, definition);
    json_decref(definition);
    c->refused = false;
}

bool convert_has(const json_t *object, const char *name)
{
    const json_t *v = json_object_get(object, name);
    return v && !json_is_null(v);
}

json_t *convert_var(const char *attribute, const char *key)
{
    if (!*attribute || strcmp(attribute, key) == 0)
        return json_pack("{s:s}", "var", "targetingKey");
    return json_pack("{s:s}", strchr(attribute, '.') ? "val" : "var", attribute);
}

void convert_check_attribute(struct convert *c, const char *name)
{
    if (strcmp(name, "targetingKey") == 0 || strcmp(name, "$flagd") == 0)
        convert_refuse(c, "it uses an attribute named %s, which has another meaning here", name);
}

json_t *convert_any(const char *operation, json_t *list)
{
    if (json_array_size(list) == 1) {
        json_t *one = json_incref(json_array_get(list, 0));
        json_decref(list);
        return one;
    }
    return json_pack("{s:o}", operation, list);
}

json_t *convert_either(json_t *list)
{
    if (json_array_size(list))
        return convert_any("or", list);
    json_decref(list);
    return json_false();
}

json_t *convert_all(json_t *list)
{
    if (json_array_size(list))
        return convert_any("and", list);
    json_decref(list);
    return json_true();
}

json_t *convert_not(json_t *test)
{
    return json_pack("{s:[o?]}", "!", test);
}

bool convert_are_scalars(const json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (json_is_array(json_array_get(list, i)) || json_is_object(json_array_get(list, i)))
            return false;
    return true;
}

json_t *convert_has_type(json_t *x, const char *type)
{
    return json_pack("{s:[{s:[O]}, s]}", "===", "type", x, type);
}

json_t *convert_is_in(json_t *x, json_t *values)
{
    bool all_text = true, some_scalar = false;
    for (size_t i = 0; i < json_array_size(values) && all_text; i++) {
        const char *text = json_string_value(json_array_get(values, i));
        all_text = text && *text; /* "cat" makes a missing attribute the empty string */
        some_scalar |= all_text && (!text[strspn(text, "-.0123456789")] ||
                                    strcmp(text, "true") == 0 || strcmp(text, "false") == 0);
    }
    return json_pack("{s:[o, O?]}", "in",
                     all_text && some_scalar ? json_pack("{s:[o]}", "cat", x) : x, values);
}

json_t *convert_unless_null(json_t *x, json_t *test)
{
    return json_pack("{s:[{s:[o, n]}, o]}", "and", "!==", x, test);
}

json_t *convert_compare_time(json_t *x, const char *comparison, json_t *ms)
{
    json_t *time = json_pack("{s:[O]}", "time", x);
    return convert_unless_null(time, json_pack("{s:[O, o]}", comparison, time, ms));
}

void convert_description(const json_t *theirs, json_t *definition)
{
    if (*jsonr_get_string(theirs, "description"))
        json_object_set(definition, "description", json_object_get(theirs, "description"));
}

/* A flag that needs one which was left out would always find that it does not hold. */
static void leave_out_heirs(struct convert *c)
{
    const char *name, *needed;
    json_t *flag, *need, *needs;
    void *next;
    size_t i, before;
    do {
        before = json_object_size(c->flags);
        json_object_foreach_safe(c->flags, next, name, flag)
        {
            needs = json_object_get(flag, "prerequisites");
            needed = NULL;
            json_array_foreach(needs, i, need)
            {
                const char *one = jsonr_get_string(need, "flag");
                needed = json_object_get(c->gone, one) ? one : needed;
            }
            if (!needed)
                continue;
            c->name = name;
            convert_refuse(c, "it needs %s, which is left out", needed);
            convert_done(c, json_incref(flag));
            json_object_del(c->flags, name);
        }
    } while (json_object_size(c->flags) < before);
}

int flag_heirs(json_t *flags, json_t *gone)
{
    struct convert c = { .flags = flags, .gone = gone };
    leave_out_heirs(&c);
    return c.left_out;
}

/* Returns the name of a field that has a string with a zero byte, or NULL. */
static const char *find_zero_byte(const json_t *v, const char *field)
{
    const char *name, *found = NULL;
    json_t *one;
    size_t i;
    if (json_is_string(v) && strlen(json_string_value(v)) != json_string_length(v))
        return field;
    json_array_foreach(v, i, one)
    {
        found = found ? found : find_zero_byte(one, field);
    }
    json_object_foreach((json_t *)(uintptr_t)v, name, one)
    {
        found = found ? found : find_zero_byte(one, name);
    }
    return found;
}

/* ---- flagd ---- */

/* What the set says of itself holds for each flag that does not say otherwise. */
static void merge_metadata(json_t *flag, const json_t *of_set)
{
    const char *name;
    json_t *value, *all = json_object();
    json_object_foreach((json_t *)(uintptr_t)of_set, name, value)
    {
        if (!json_is_object(value) && !json_is_array(value) && !json_is_null(value))
            json_object_set(all, name, value);
    }
    json_object_update(all, json_object_get(flag, "metadata"));
    if (json_object_size(all))
        json_object_set(flag, "metadata", all);
    json_decref(all);
}

/* The first shared rule that is not there; NULL: all are. */
static const char *missing_rule(const json_t *v, const json_t *rules)
{
    const char *name, *found = NULL;
    json_t *one;
    size_t i;
    json_array_foreach(v, i, one)
    {
        found = found ? found : missing_rule(one, rules);
    }
    json_object_foreach((json_t *)(uintptr_t)v, name, one)
    {
        const char *rule = strcmp(name, "$ref") == 0 ? json_string_value(one) : NULL;
        if (!found && rule && !json_object_get(rules, rule))
            found = rule;
        found = found ? found : missing_rule(one, rules);
    }
    return found;
}

static void take_flag(struct convert *c, const char *name, const json_t *flag)
{
    json_t *own = json_copy((json_t *)(uintptr_t)flag);
    const char *missing = missing_rule(json_object_get(flag, "targeting"), c->known_rules);
    c->name = name;
    json_object_del(own, "key");
    json_object_del(own, "$schema");
    if (!json_is_object(flag))
        convert_refuse(c, "it is not a JSON object");
    else if (find_zero_byte(json_object_get(flag, "key"), "key"))
        convert_refuse(c, "its key goes on after a zero byte");
    else if (missing)
        convert_refuse(c, "there is no shared rule \"%s\" in $evaluators", missing);
    else
        merge_metadata(own, json_object_get(c->file, "metadata"));
    convert_done(c, own);
}

static void convert_flagd(struct convert *c)
{
    json_t *all = json_object_get(c->file, "flags"), *flag;
    const json_t *rules = json_object_get(c->file, "$evaluators");
    const char *name;
    size_t i;
    json_object_foreach(all, name, flag)
    {
        take_flag(c, name, flag);
    }
    json_array_foreach(all, i, flag)
    {
        take_flag(c, jsonr_get_string(flag, "key"), flag);
    }
    if (json_object_size(rules))
        json_object_update(c->shared, (json_t *)(uintptr_t)rules);
}

/* Leaves out the converted flags that the server would refuse, which it names only 20 at a time. It
 * does not validate the rule of a flag that is off, so each flag is checked as if it were on. */
static void leave_out_invalid(struct convert *c)
{
    json_t *flag;
    void *next;
    json_object_foreach_safe(c->flags, next, c->name, flag)
    {
        char why[FLAG_WHY_MAX] = "it exceeds the size limit of a flag";
        struct arena arena;
        struct buf text;
        json_t *on = json_copy(flag);
        json_object_del(on, "enabled");
        json_object_del(on, "state");
        arena_open(&arena, &cli_heap);
        buf_open(&text, &cli_heap);
        jsonr_write_lossless(on, &text);
        if (flag_validate(span_text(c->name), buf_all(&text), &arena, why) != ERR_OK) {
            convert_refuse(c, "%s", why);
            convert_done(c, json_incref(flag));
            json_object_del(c->flags, c->name);
        }
        buf_close(&text);
        arena_close(&arena);
        json_decref(on);
    }
}

static const struct format {
    const char *name, *member; /* which a file of that kind has */
    void (*convert)(struct convert *c);
} formats[] = {
    { "flagd", "flags", convert_flagd },
    { "launchdarkly", "flags", convert_launchdarkly },
    { "unleash", "features", convert_unleash },
    { "growthbook", "features", convert_growthbook },
    { "goff", NULL, convert_goff },
};

int flag_convert(const char *format, const json_t *file, const json_t *known_rules, json_t *flags,
                 json_t **shared)
{
    struct convert c = { .file = file, .known_rules = known_rules, .flags = flags };
    const struct format *f = NULL;
    for (size_t i = 0; i < sizeof(formats) / sizeof(formats[0]); i++)
        if (strcmp(formats[i].name, format) == 0)
            f = &formats[i];
    *shared = NULL;
    if (!f) {
        cli_error(EXIT_USAGE,
                  "flag import: --format \"%s\" is not one of flagd, launchdarkly, "
                  "unleash, growthbook, goff",
                  format);
        return -1;
    }
    if (!json_is_object(file) || (f->member && !json_object_get(file, f->member))) {
        cli_error(EXIT_USAGE,
                  "flag import: the file has no \"%s\", which an export of %s has; check --format",
                  f->member ? f->member : "{", f->name);
        return -1;
    }
    if (convert_has(file, "encryptedFeatures")) {
        cli_error(EXIT_USAGE, "flag import: the file's features are encrypted; download them "
                              "through an SDK connection without encryption");
        return -1;
    }
    /* The other converters handle names, salts and operands as C strings. */
    const char *field = f->convert == convert_flagd ? NULL : find_zero_byte(file, "");
    if (field) {
        cli_error(EXIT_USAGE,
                  "flag import: a field \"%s\" has a zero byte (\\u0000), which cannot be "
                  "converted; remove it",
                  field);
        return -1;
    }
    c.shared = json_object();
    c.gone = json_object();
    f->convert(&c);
    if (f->convert != convert_flagd)
        leave_out_invalid(&c);
    leave_out_heirs(&c);
    json_decref(c.gone);
    if (f->member && !says_nothing(json_object_get(file, f->member)) && !json_object_size(flags) &&
        !c.left_out) {
        json_decref(c.shared);
        cli_error(EXIT_USAGE,
                  "flag import: \"%s\" does not have the form of an export of %s; check --format",
                  f->member, f->name);
        return -1;
    }
    if (json_object_size(c.shared))
        *shared = json_pack("{s:O}", "$evaluators", c.shared);
    json_decref(c.shared);
    return c.left_out;
}
