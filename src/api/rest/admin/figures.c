/* Encodes /v1/figures, the time series of a member's metrics over the last hour. */
#include <math.h>
#include <stdio.h>
#include "api/rest/rest_int.h"
#include "api/rest/admin/figures.h"

struct rest_time_series {
    struct buf out;
    struct jsonw w;
    struct arena *arena;
};

enum err rest_parse_figures_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    (void)arena, (void)c;
    *detail = "this route has no parameters";
    return http->query.len ? ERR_BAD_REQUEST : ERR_OK;
}

struct rest_time_series *rest_time_series_begin(uint64_t member, int64_t step_ms, int64_t until_ms,
                                                struct arena *arena)
{
    struct rest_time_series *f = ARENA_NEW(arena, struct rest_time_series);
    char id[20];
    f->arena = arena;
    snprintf(id, sizeof(id), "%016llx", (unsigned long long)member);
    buf_open(&f->out, arena->alloc);
    jsonw_open(&f->w, &f->out);
    jsonw_object(&f->w);
    jsonw_put_string(&f->w, "member", id);
    jsonw_put_number(&f->w, "step_ms", step_ms);
    jsonw_put_time(&f->w, "until", until_ms);
    jsonw_put_object(&f->w, "series");
    return f;
}

void rest_time_series_add(struct rest_time_series *series, const char *name, const double *values,
                          size_t n)
{
    char text[40];
    jsonw_put_array(&series->w, name);
    for (size_t i = 0; i < n; i++) {
        snprintf(text, sizeof(text), "%.6g", values[i]);
        jsonw_raw(&series->w, isnan(values[i]) ? SPAN("null") : span_text(text));
    }
    jsonw_array_end(&series->w);
}

void rest_time_series_finish_json_response(struct rest_time_series *series, struct http_answer *out)
{
    jsonw_object_end(&series->w);
    jsonw_object_end(&series->w);
    http_answer_set_body(out, 200, "application/json", &series->out, series->arena);
}
