/* Decides whether a wave of a rollout includes a client, and encodes the data behind that decision
 * (struct rollout_selection). A wave can be limited to the client groups whose hash is below a
 * limit, plus some groups that are picked individually. */
#include "core/rollout/rollout_int.h"

bool rollout_wave_includes_client(const struct rollout_state *s, size_t wave,
                                  struct rollout_client_bucket bucket)
{
    const struct rollout_selection *x = &s->selection;
    if (!(bucket.waves >> wave & 1))
        return false;
    if (!(x->limited >> wave & 1) || bucket.bucket < x->limits[wave])
        return true;
    for (size_t i = 0; i < x->n_picks; i++)
        if (x->picks[i].bucket == bucket.bucket && x->picks[i].wave == wave)
            return true;
    return false;
}

static bool read_pair(const struct jdoc *pair, int64_t max, int64_t *wave, int64_t *value)
{
    return pair->type == JDOC_ARRAY && pair->n == 2 &&
           rollout_parse_int_in_range(&pair->items[0], 0, ROLLOUT_ALL_WAVES_MAX - 1, wave) &&
           rollout_parse_int_in_range(&pair->items[1], 0, max, value);
}

bool rollout_decode_client_selection_json(const struct jdoc *parent, struct rollout_selection *out)
{
    const struct jdoc *limits = rollout_get_json_list_field(parent, "limits");
    const struct jdoc *picks = rollout_get_json_list_field(parent, "picks");
    int64_t wave, value;
    *out = (struct rollout_selection){ 0 };
    for (uint32_t i = 0; i < limits->n; i++) {
        if (!read_pair(&limits->items[i], ROLLOUT_BOUND_ALL, &wave, &value))
            return false;
        out->limited |= UINT64_C(1) << wave;
        out->limits[wave] = value;
    }
    for (uint32_t i = 0; i < picks->n; i++) {
        if (i == ROLLOUT_PICKS_MAX || !read_pair(&picks->items[i], UINT32_MAX, &wave, &value))
            return false;
        out->picks[out->n_picks++] = (struct rollout_pick){ (uint32_t)wave, (uint32_t)value };
    }
    return true;
}

static void write_pair(struct jsonw *w, int64_t wave, int64_t value)
{
    jsonw_array(w);
    jsonw_number(w, wave);
    jsonw_number(w, value);
    jsonw_array_end(w);
}

void rollout_encode_client_selection_json(struct jsonw *w, const struct rollout_selection *s)
{
    if (!s->limited)
        return;
    jsonw_put_array(w, "limits");
    for (int i = 0; i < ROLLOUT_ALL_WAVES_MAX; i++)
        if (s->limited >> i & 1)
            write_pair(w, i, s->limits[i]);
    jsonw_array_end(w);
    jsonw_put_array(w, "picks");
    for (size_t i = 0; i < s->n_picks; i++)
        write_pair(w, s->picks[i].wave, s->picks[i].bucket);
    jsonw_array_end(w);
}
