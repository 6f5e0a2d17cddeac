/* `confman project metric`: the outcomes that rollouts can watch. */
#include "cli/cmd/access/project_metric.h"
#include <math.h>
#include <stdlib.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/table.h"

const struct cli_option
    opt_metric_rate = { "rate", OPTION_FLAG, .excludes = "mean above",
                        .text = "each value is 1 or 0, such as failed or not" },
    opt_metric_mean = { "mean", OPTION_FLAG, .excludes = "above",
                        .text = "compare the mean of the values" },
    opt_metric_above = { "above", OPTION_TEXT, "NUMBER",
                         .text = "compare the share of the values above this, as for latencies" },
    opt_metric_margin = { "margin", OPTION_TEXT, "NUMBER",
                          .text = "the harm that matters; 0.5% is a rise from 1% to 1.5%, and a "
                                  "mean's margin is in the unit of its values" },
    opt_metric_higher = { "higher-is-better", OPTION_FLAG, .excludes = "lower-is-better",
                          .text = "a fall is harm" },
    opt_metric_lower = { "lower-is-better", OPTION_FLAG,
                         .text = "a rise is harm, as for a new metric" },
    opt_metric_always = { "always", OPTION_FLAG, .excludes = "always-in no-always",
                          .text = "watch every rollout of the project" },
    opt_metric_always_in = { "always-in", OPTION_TEXT, "ENVIRONMENT,...", .excludes = "no-always",
                             .text = "watch every rollout that reaches these environments" },
    opt_metric_no_always = { "no-always", OPTION_FLAG, .always = true,
                             .text = "watch only the rollouts that name it with --watch" };

/* Writes a number. Returns false unless it has a percent sign exactly if `is_percent` is set. */
static bool put_number(struct jsonw *w, const char *name, const char *text, bool is_percent)
{
    char *end, digits[32];
    double value = strtod(text, &end);
    snprintf(digits, sizeof(digits), "%.15g", is_percent ? value / 100 : value);
    jsonw_put_raw(w, name, span_text(digits));
    return end != text && strcmp(end, is_percent ? "%" : "") == 0 && isfinite(value);
}

static const char *given_kind(const struct options *o)
{
    if (option_text(o, "above"))
        return "share";
    return option_flag(o, "mean") ? "mean" : option_flag(o, "rate") ? "rate" : NULL;
}

static int refuse_margin(const char *margin, bool is_mean)
{
    return cli_error(EXIT_USAGE, "project metric set: --margin takes %s",
                     !is_mean ? "percentage points with the % sign, such as 0.5%"
                     : strchr(margin, '%')
                         ? "a number in the unit of a mean's values, and no percentage"
                         : "a finite number in the unit of a mean's values");
}

/* Leaves *kind as it is if the project has no such metric. */
static int read_stored_kind(const struct options *o, struct cli_request *r, const char *name,
                            const char **kind)
{
    struct buf path;
    json_t *answer = NULL;
    buf_open(&path, &cli_heap);
    buf_span(&path, buf_all(&r->path));
    int status = door_read_latest(o, &path, &answer);
    buf_close(&path);
    if (status != EXIT_DONE)
        return status;
    json_t *metrics = json_object_get(answer, "metrics");
    for (size_t i = 0; i < json_array_size(metrics); i++) {
        json_t *metric = json_array_get(metrics, i);
        if (span_is(jsonr_get_text(metric, "name"), name))
            *kind = arena_text(r->arena, jsonr_get_text(metric, "kind"));
    }
    json_decref(answer);
    return EXIT_DONE;
}

int cli_write_metric(const struct options *o, struct cli_request *r)
{
    const char *above = option_text(o, "above"), *margin = option_text(o, "margin");
    const char *name = o->args[o->n_args - 1];
    const char *kind = given_kind(o), *stored = NULL;
    struct jsonw w = { .out = &r->body };
    int status = kind && margin ? EXIT_DONE : read_stored_kind(o, r, name, &stored);
    if (status != EXIT_DONE)
        return status;
    if (!stored && !(kind && margin))
        return cli_error(EXIT_USAGE,
                         "project metric set: a new metric needs --rate, --mean or --above NUMBER, "
                         "and the harm that matters, as in --rate --margin 0.5%%");
    bool is_mean = strcmp(kind ? kind : stored, "mean") == 0;
    jsonw_object(&w);
    jsonw_put_string(&w, "name", name);
    if (kind)
        jsonw_put_string(&w, "kind", kind);
    if (above && !put_number(&w, "limit", above, false))
        return cli_error(EXIT_USAGE, "project metric set: --above takes a number, such as 300");
    if (margin && !put_number(&w, "margin", margin, !is_mean))
        return refuse_margin(margin, is_mean);
    if (option_flag(o, "higher-is-better") || option_flag(o, "lower-is-better"))
        jsonw_put_string(&w, "better", option_flag(o, "higher-is-better") ? "higher" : "lower");
    if (option_given(o, "always-in")) {
        jsonw_name(&w, "always");
        cli_words(&w, option_text(o, "always-in"));
    } else if (option_given(o, "always") || option_given(o, "no-always")) {
        jsonw_put_bool(&w, "always", option_flag(o, "always"));
    }
    jsonw_object_end(&w);
    return EXIT_DONE;
}

/* A response's fractions keep their digits, so jansson does not take them for numbers. */
static double number_of(const json_t *value)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonr_write_lossless(value, &b);
    buf_u8(&b, 0);
    double number = strtod((const char *)b.data, NULL);
    buf_close(&b);
    return number;
}

static void metric_cells(struct table *t, const json_t *m)
{
    const json_t *limit = json_object_get(m, "limit"), *always = json_object_get(m, "always");
    double margin = number_of(json_object_get(m, "margin"));
    bool is_mean = span_is(jsonr_get_text(m, "kind"), "mean");
    if (limit)
        table_add_cell(t, "share above %.15g", number_of(limit));
    else
        table_add_bytes_cell(t, jsonr_get_text(m, "kind"));
    table_add_cell(t, "%.12g%s", is_mean ? margin : margin * 100, is_mean ? "" : "%");
    if (json_is_array(always))
        table_add_list_cell(t, always);
    else
        table_add_cell(t, "%s", json_is_true(always) ? "everywhere" : "-");
}

static const struct column columns[] = {
    { "METRIC", "%s", .field = "name" },
    { "KIND", .pipe = "\t%s" },
    { "BETTER", "\t%s", .field = "better", .otherwise = "lower" },
    { "MARGIN", .pipe = "\t%s" },
    { "ALWAYS", .pipe = "\t%s" },
    { 0 },
};

void cli_print_metric(const json_t *metric)
{
    table_print_single_row(columns, metric, metric_cells);
}

void cli_print_metrics(const json_t *answer)
{
    table_print(columns, NULL, json_object_get(answer, "metrics"), metric_cells);
}
