/* figures: the web UI's time series. */
#pragma once
#include "api/rest/rest.h"

/*
 * Builds the response of /v1/figures one time series at a time. A value of NAN marks a missing
 * sample.
 */
struct rest_time_series;
struct rest_time_series *rest_time_series_begin(uint64_t member, int64_t step_ms, int64_t until_ms,
                                                struct arena *arena);
void rest_time_series_add(struct rest_time_series *series, const char *name, const double *values,
                          size_t n);
void rest_time_series_finish_json_response(struct rest_time_series *series,
                                           struct http_answer *out);
