/* Translates the arguments and options of `confman rollout start` into the request body. */
#include <string.h>
#include "base/number.h"
#include "base/time.h"
#include "cli/cmd/rollout.h"
#include "wire/http/http.h"
#include "wire/jdoc/jdoc.h"

static bool is_json(const char *text, enum jdoc_type type, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault fault;
    return jdoc_read(span_text(text), arena, &v, &fault) == ERR_OK && v->type == type;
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
            return cli_complain(EXIT_USAGE,
                                "rollout start: \"%s\" is not a wave; write 1, 10%%, zone=a, "
                                "50%%@zone=a, zone (one wave for each) or all",
                                word);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    return EXIT_DONE;
}

/* ---- the rest of the plan ---- */

static int gates_put(struct jsonw *w, const struct rollout_options *r, struct arena *arena)
{
    bool good = !r->query == (!r->min && !r->max);
    jsonw_put_array(w, "gates");
    if (r->query) {
        jsonw_object(w);
        jsonw_put_string_if_set(w, "query", r->query);
        good = good && number_put(w, "min", r->min, arena) && number_put(w, "max", r->max, arena);
        jsonw_object_end(w);
    }
    for (int i = 0; i < r->hook.n; i++) {
        jsonw_object(w);
        jsonw_put_string_if_set(w, "hook", r->hook.items[i]);
        jsonw_object_end(w);
    }
    if (r->approvals) {
        jsonw_object(w);
        jsonw_put_number_if_set(w, "person", r->approvals);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    return good ? EXIT_DONE
                : cli_complain(EXIT_USAGE, "rollout start: --query goes with --max or --min, which "
                                           "are numbers such as 0.01");
}

/* Parses a duration such as "90", "90s", "5m", "1h30m" or "1d", and writes it as a JSON field in
 * seconds. Writes nothing if text is NULL. */
static int seconds_put(struct jsonw *w, const char *name, const char *text)
{
    int64_t seconds, ms;
    if (!text)
        return EXIT_DONE;
    if (!number_read(span_text(text), &seconds)) {
        if (!duration_read_ms(span_text(text), DURATION_DAYS | DURATION_ANY_CASE, &ms) || ms % 1000)
            return cli_complain(EXIT_USAGE,
                                "rollout start: \"%s\" is not a time such as 30s, 5m or 2h", text);
        seconds = ms / 1000;
    }
    jsonw_put_number(w, name, seconds);
    return EXIT_DONE;
}

static int change_put(struct jsonw *w, const struct options *o, struct arena *arena)
{
    struct options typed = *o;
    typed.type = o->flags ? "json" : o->type;
    jsonw_put_array(w, "changes");
    jsonw_object(w);
    jsonw_put_string_if_set(w, "kind", o->flags ? "flag" : "config");
    jsonw_put_string_if_set(w, "key", o->args[1]);
    int status = cli_value_put(&typed, w, !o->flags, arena);
    jsonw_object_end(w);
    jsonw_array_end(w);
    return status;
}

int rollout_write_start_body(const struct options *o, struct arena *arena, struct buf *out)
{
    const struct rollout_options *r = &o->rollout;
    struct jsonw w = { out, false };
    if (o->n_args != (r->draft ? 1 : 3))
        return cli_complain(EXIT_USAGE, "rollout start: wants KEY VALUE, or --draft ID");
    if (r->draft && o->environment)
        return cli_complain(EXIT_USAGE, "rollout start: a draft names its own environments; "
                                        "leave out --environment");
    jsonw_object(&w);
    jsonw_put_number_if_set(&w, "draft", r->draft);
    jsonw_put_number_if_set(&w, "errors_max", r->errors_max);
    jsonw_put_number_if_set(&w, "restarts_percent", r->restarts_percent);
    jsonw_put_string_if_set(&w, "change_log", o->change_log);
    jsonw_put_string_if_set(&w, "hours", r->hours);
    if (r->beside)
        jsonw_put_bool(&w, "beside", true);
    if (o->by) {
        jsonw_name(&w, "by");
        cli_words(&w, o->by);
    }
    if (r->reporters) {
        jsonw_name(&w, "reporters");
        cli_words(&w, r->reporters);
    }
    int status = gates_put(&w, r, arena);
    if (status == EXIT_DONE && r->waves)
        status = waves_put(&w, r->waves, arena);
    if (status == EXIT_DONE)
        status = seconds_put(&w, "bake_s", r->bake);
    if (status == EXIT_DONE)
        status = seconds_put(&w, "away_s", r->away);
    if (status == EXIT_DONE)
        status = seconds_put(&w, "unhealthy_s", r->unhealthy);
    if (status == EXIT_DONE && !r->draft)
        status = change_put(&w, o, arena);
    jsonw_object_end(&w);
    return status;
}
