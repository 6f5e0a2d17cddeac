/* Translates the arguments and options of `confman rollout start` into the request body. */
#include <string.h>
#include "cli/changes.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/change/rollout.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "wire/http/http.h"
#include "wire/jdoc/jdoc.h"

static bool is_json(const char *text, enum jdoc_type type, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault error;
    return jdoc_read(span_text(text), arena, &v, &error) == ERR_OK && v->type == type;
}

/* Writes a number field unless text is NULL. Returns false if text is not a number. */
static bool number_put(struct jsonw *w, const char *name, const char *text, struct arena *arena)
{
    if (text)
        jsonw_put_raw(w, name, span_text(text));
    return !text || is_json(text, JDOC_NUMBER, arena);
}

/* ---- waves: "1,10%,zone=a,50%@zone=b,zone,all" ---- */

static bool wave_put(struct jsonw *w, char *word, struct arena *arena)
{
    if (*word >= '0' && *word <= '9') {
        char *size = strsep(&word, "@"), *last = size + strlen(size) - 1;
        bool percent = *last == '%';
        if (percent)
            *last = 0;
        if (!number_put(w, percent ? "percent" : "count", size, arena))
            return false;
    }
    if (!word || http_is_word(span_text(word), "all"))
        return true;
    const char *label = strsep(&word, "=");
    if (word) {
        jsonw_put_object(w, "where");
        jsonw_key(w, span_text(label));
        jsonw_text(w, span_text(word));
        jsonw_object_end(w);
    } else {
        jsonw_put_string_if_set(w, "each", label);
    }
    return *label != 0;
}

static int waves_put(struct jsonw *w, const char *list, struct arena *arena)
{
    jsonw_put_array(w, "waves");
    for (char *rest = arena_text(arena, span_text(list)); rest;) {
        const char *word = strsep(&rest, ",");
        jsonw_object(w);
        if (!wave_put(w, arena_text(arena, http_trim(span_text(word))), arena))
            return cli_error(EXIT_USAGE,
                             "rollout start: \"%s\" is not a wave; write 1, 10%%, zone=a, "
                             "50%%@zone=a, zone (one wave for each) or all",
                             word);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    return EXIT_DONE;
}

/* ---- health gates and the other options of the rollout's plan ---- */

/* Returns the index of the last --query before this option's value, or else 0. */
static int query_before(const struct option_list *queries, const char *value)
{
    int i = queries->n - 1;
    while (i > 0 && cli_argument_position(queries->items[i]) > cli_argument_position(value))
        i--;
    return i;
}

/* Returns how many bounds of this name the query has, or -1 if one is not a number. */
static int bound_put(struct jsonw *w, const struct options *o, const char *name, int query,
                     struct arena *arena)
{
    const struct option_list *bounds = option_list(o, name);
    int n = 0;
    for (int i = 0; i < bounds->n && n >= 0; i++)
        if (query_before(option_list(o, "query"), bounds->items[i]) == query)
            n = number_put(w, name, bounds->items[i], arena) ? n + 1 : -1;
    return n;
}

static int gates_put(struct jsonw *w, const struct options *o, struct arena *arena)
{
    const struct option_list *queries = option_list(o, "query");
    bool good = queries->n || (!option_given(o, "min") && !option_given(o, "max"));
    jsonw_put_array(w, "gates");
    for (int i = 0; i < queries->n; i++) {
        jsonw_object(w);
        jsonw_put_string(w, "query", queries->items[i]);
        int min = bound_put(w, o, "min", i, arena), max = bound_put(w, o, "max", i, arena);
        good = good && (min == 0 || min == 1) && (max == 0 || max == 1) && min + max > 0;
        jsonw_object_end(w);
    }
    for (int i = 0; i < option_list(o, "hook")->n; i++) {
        jsonw_object(w);
        jsonw_put_string_if_set(w, "hook", option_list(o, "hook")->items[i]);
        jsonw_object_end(w);
    }
    if (option_number(o, "approvals")) {
        jsonw_object(w);
        jsonw_put_number_if_set(w, "person", option_number(o, "approvals"));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    return good ? EXIT_DONE
                : cli_error(EXIT_USAGE, "rollout start: each --query requires one --max or --min "
                                        "after it, or both; they are "
                                        "numbers such as 0.01");
}

static void put_if_given(struct jsonw *w, const char *field, const struct options *o,
                         const char *option)
{
    if (option_given(o, option))
        jsonw_put_number(w, field, option_number(o, option));
}

static int change_put(struct jsonw *w, const struct options *o, struct arena *arena)
{
    jsonw_put_array(w, "changes");
    jsonw_object(w);
    jsonw_put_string_if_set(w, "kind", option_flag(o, "flag") ? "flag" : "config");
    jsonw_put_string_if_set(w, "key", o->args[1]);
    int status = cli_value_put(o, w, option_flag(o, "flag") ? "json" : option_text(o, "type"),
                               !option_flag(o, "flag"), arena);
    jsonw_object_end(w);
    jsonw_array_end(w);
    return status;
}

int rollout_build_start_request(const struct options *o, struct arena *arena, struct buf *out)
{
    struct jsonw w = { .out = out };
    if (o->n_args != (option_number(o, "draft") ? 1 : 3))
        return cli_error(EXIT_USAGE, "rollout start: requires KEY VALUE, or --draft ID");
    if (option_number(o, "draft") && option_text(o, "environment"))
        return cli_error(EXIT_USAGE, "rollout start: a draft names its own environments; "
                                     "leave out --environment");
    if (option_number(o, "draft") && (option_given(o, "type") || option_flag(o, "flag")))
        return cli_error(EXIT_USAGE,
                         "rollout start: a draft has its own values; leave out --type and --flag");
    if (option_flag(o, "flag") && strcmp(option_text_or(o, "type", "json"), "json") != 0)
        return cli_error(EXIT_USAGE,
                         "rollout start: a flag's definition is JSON; leave out --type");
    jsonw_object(&w);
    jsonw_put_number_if_set(&w, "draft", option_number(o, "draft"));
    put_if_given(&w, "errors_max", o, "errors-max");
    put_if_given(&w, "restarts_percent", o, "restarts-percent");
    jsonw_put_string_if_set(&w, "change_log", option_text(o, "change-log"));
    jsonw_put_string_if_set(&w, "hours", option_text(o, "hours"));
    if (option_flag(o, "beside"))
        jsonw_put_bool(&w, "beside", true);
    if (option_text(o, "by")) {
        jsonw_name(&w, "by");
        cli_words(&w, option_text(o, "by"));
    }
    if (option_text(o, "reporters")) {
        jsonw_name(&w, "reporters");
        cli_words(&w, option_text(o, "reporters"));
    }
    int status = gates_put(&w, o, arena);
    if (status == EXIT_DONE && option_text(o, "waves"))
        status = waves_put(&w, option_text(o, "waves"), arena);
    put_if_given(&w, "bake_s", o, "bake");
    put_if_given(&w, "away_s", o, "away");
    put_if_given(&w, "unhealthy_s", o, "unhealthy");
    if (status == EXIT_DONE && !option_number(o, "draft"))
        status = change_put(&w, o, arena);
    jsonw_object_end(&w);
    return status;
}
