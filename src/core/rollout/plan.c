/* Parses, validates and encodes a rollout plan, both as requested and as stored. */
#include <stddef.h>
#include "base/crc.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/rollout/rollout_int.h"

enum { DAY_S = 86400, UNITS_MAX = 1000000, KEY_MAX = 512 };

static const struct setting {
    const char *name;
    size_t offset;
    int64_t default_value, min, max;
} settings[] = {
    { "bake_s", offsetof(struct rollout_plan, bake_s), 300, 0, 7 * DAY_S },
    { "away_s", offsetof(struct rollout_plan, away_s), 60, 0, DAY_S },
    { "unhealthy_s", offsetof(struct rollout_plan, unhealthy_s), 10, 0, DAY_S },
    { "restarts_percent", offsetof(struct rollout_plan, restarts_percent), 25, 1, 100 },
    { "errors_max", offsetof(struct rollout_plan, errors_max), 0, 0, UNITS_MAX },
};
enum { SETTINGS = sizeof(settings) / sizeof(*settings) };

static int64_t *setting_in(struct rollout_plan *p, const struct setting *s)
{
    return (int64_t *)(void *)((char *)p + s->offset);
}

void rollout_plan_set_defaults(struct rollout_plan *p)
{
    *p = (struct rollout_plan){ .by = { SPAN("client"), SPAN("host") }, .n_by = 2 };
    for (size_t i = 0; i < SETTINGS; i++)
        *setting_in(p, &settings[i]) = settings[i].default_value;
}

/* ---- reading ---- */

struct plan_parser {
    struct rollout_plan *plan;
    struct arena *arena;
    bool stored;
    const char *why; /* the first validation error */
};

static bool require(struct plan_parser *r, bool good, const struct jdoc *at, const char *why)
{
    struct buf b;
    if (good || r->why)
        return good;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(at, &b);
    r->why = arena_format(r->arena, "%.*s: %s", SPAN_ARG(buf_all(&b)), why);
    buf_close(&b);
    return false;
}

static struct span parse_label(struct plan_parser *r, const struct jdoc *v)
{
    bool good = v->type == JDOC_STRING && rollout_label_name_valid(v->text);
    return require(r, good, v, "must be a name of 1 to 128 letters, digits and ._~/-") ? v->text
                                                                                       : SPAN_NONE;
}

static const struct jdoc *parse_where(struct plan_parser *r, const struct jdoc *where)
{
    if (!require(r, where->type == JDOC_OBJECT, where,
                 "must be an object, such as {\"zone\": \"a\"}"))
        return NULL;
    for (uint32_t i = 0; i < where->n; i++) {
        const struct jdoc *v = &where->items[i];
        bool texts = v->type == JDOC_ARRAY && v->n;
        for (uint32_t k = 0; texts && k < v->n; k++)
            texts = v->items[k].type == JDOC_STRING;
        require(r, rollout_label_name_valid(v->name), v, "is not the name of a label");
        require(r, texts || v->type == JDOC_STRING, v, "must be a string or a list of strings");
    }
    return where->n ? where : NULL;
}

static int64_t parse_percent(struct plan_parser *r, const struct jdoc *v)
{
    double percent = v->type == JDOC_NUMBER ? rollout_parse_double(v->text) : 0;
    bool good = require(r, percent >= 0.01 && percent <= 100, v, "must be from 0.01 to 100");
    return good ? (int64_t)(percent * 100 + 0.5) % ROLLOUT_SHARE_SCALE : 0;
}

static void parse_wave(struct plan_parser *r, const struct jdoc *o, struct rollout_wave *w)
{
    *w = (struct rollout_wave){ .where = NULL };
    if (!require(r, o->type == JDOC_OBJECT, o, "must be an object, such as {\"percent\": 10}"))
        return;
    for (const struct jdoc *v = o->items; o->n && v < o->items + o->n; v++)
        if (span_is(v->name, "count"))
            require(r, rollout_parse_int_in_range(v, 1, UNITS_MAX, &w->count), v,
                    "must be from 1 to 1000000");
        else if (span_is(v->name, "percent"))
            w->share = parse_percent(r, v);
        else if (span_is(v->name, "where"))
            w->where = parse_where(r, v);
        else if (span_is(v->name, "each"))
            w->each = parse_label(r, v);
        else
            w->flags = require(r, r->stored && span_is(v->name, "flags"), v,
                               "unknown field; a wave has count or percent, and where or each");
    require(r, !w->count || !jdoc_member(o, SPAN("percent")), o, "has both count and percent");
    require(r, !w->where || !w->each.len, o, "has both where and each");
}

static void parse_waves(struct plan_parser *r, const struct jdoc *list)
{
    struct rollout_plan *p = r->plan;
    size_t max = r->stored ? ROLLOUT_ALL_WAVES_MAX : ROLLOUT_WAVES_MAX;
    if (!require(r, list->type == JDOC_ARRAY && (list->n || r->stored) && list->n <= max, list,
                 "must be a list of 1 to 20 waves"))
        return;
    for (p->n_waves = 0; p->n_waves < list->n;) {
        const struct jdoc *o = &list->items[p->n_waves];
        struct rollout_wave *w = &p->waves[p->n_waves++];
        parse_wave(r, o, w);
        require(r, r->stored || p->n_waves == list->n || !rollout_wave_targets_all_clients(w), o,
                "includes all clients, so it must be the last wave");
        require(r, !w->each.len || span_equal(w->each, rollout_plan_zone_label_name(p)), o,
                "all waves with each must name the same label");
    }
}

static struct span parse_threshold(struct plan_parser *r, const struct jdoc *o, const char *name)
{
    const struct jdoc *v = jdoc_get(o, name);
    bool good = v && require(r, v->type == JDOC_NUMBER && v->text.len < NUMBER_TEXT_MAX, v,
                             "must be a number");
    return good ? v->text : SPAN_NONE;
}

static void parse_query(struct plan_parser *r, const struct jdoc *o, struct rollout_gate *g)
{
    *g = (struct rollout_gate){ .kind = ROLLOUT_QUERY, .text = jdoc_get_text(o, "query") };
    g->min = parse_threshold(r, o, "min");
    g->max = parse_threshold(r, o, "max");
    require(r, g->text.len && g->text.len <= ROLLOUT_QUERY_MAX, o, "a query has 1 to 2000 bytes");
    require(r, g->min.len || g->max.len, o, "a query needs min or max");
    require(r, o->n == 1U + (g->min.len > 0) + (g->max.len > 0), o,
            "accepts only query, min and max; the address is the server's rollout-metrics");
    require(r, !(rollout_parse_double(g->min) > rollout_parse_double(g->max)), o,
            "min is above max");
}

static void parse_metric(struct plan_parser *r, const struct jdoc *o, struct rollout_gate *g)
{
    *g = (struct rollout_gate){ .kind = ROLLOUT_METRIC, .text = jdoc_get_text(o, "metric") };
    const struct jdoc *copy = r->stored ? jdoc_get(o, "definition") : NULL;
    const char *why =
        copy ? outcome_metric_parse(copy, r->arena, &g->metric) : outcome_check_name(g->text);
    require(r, !why, o, why);
    require(r, o->n == 1U + (copy != NULL), o,
            "accepts only metric; the project's metric has the margin");
}

static void parse_gate(struct plan_parser *r, const struct jdoc *o, struct rollout_gate *g)
{
    const struct jdoc *only = o->type == JDOC_OBJECT && o->n == 1 ? o->items : NULL;
    *g = (struct rollout_gate){ .kind = ROLLOUT_PERSON };
    if (o->type == JDOC_OBJECT && jdoc_member(o, SPAN("query"))) {
        parse_query(r, o, g);
    } else if (jdoc_get(o, "metric")) {
        parse_metric(r, o, g);
    } else if (only && span_is(only->name, "hook")) {
        *g = (struct rollout_gate){ .kind = ROLLOUT_HOOK, .text = jdoc_get_text(o, "hook") };
        require(r, rollout_label_name_valid(g->text), only,
                "must be a name from the server's rollout-hooks, not an address");
    } else if (only && span_is(only->name, "person")) {
        require(r, rollout_parse_int_in_range(only, 1, ROLLOUT_APPROVALS_MAX, &g->persons), only,
                "must be from 1 to 10");
    } else {
        require(r, false, o,
                "must be {\"metric\": NAME}, {\"query\": Q, \"max\": N}, {\"hook\": NAME} or "
                "{\"person\": 1}");
    }
}

static void parse_gates(struct plan_parser *r, const struct jdoc *list)
{
    struct rollout_plan *p = r->plan;
    if (require(r, list->type == JDOC_ARRAY && p->n_gates + list->n <= ROLLOUT_GATES_MAX, list,
                "must be a list; a rollout has at most 8 gates"))
        for (uint32_t i = 0; i < list->n; i++) {
            struct rollout_gate *g = &p->gates[p->n_gates];
            parse_gate(r, &list->items[i], g);
            /* A guard and a request may name the same metric. */
            p->n_gates += g->kind != ROLLOUT_METRIC || !rollout_plan_watches(p, g->text);
        }
}

static void parse_by(struct plan_parser *r, const struct jdoc *list)
{
    struct rollout_plan *p = r->plan;
    if (require(r, list->type == JDOC_ARRAY && list->n && list->n <= ROLLOUT_BY_MAX, list,
                "must be a list of 1 to 8 labels"))
        for (p->n_by = 0; p->n_by < list->n; p->n_by++)
            p->by[p->n_by] = parse_label(r, &list->items[p->n_by]);
}

static void parse_reporters(struct plan_parser *r, const struct jdoc *list)
{
    if (!require(r, list->type == JDOC_ARRAY && list->n && list->n <= ROLLOUT_REPORTERS_MAX, list,
                 "must be a list of 1 to 16 users"))
        return;
    for (const struct jdoc *v = list->items; v < list->items + list->n; v++)
        if (!require(r,
                     v->type == JDOC_STRING && v->text.len &&
                         !memchr(v->text.data, '*', v->text.len - 1),
                     v, "must be the name of a user; only its last character may be *"))
            return;
    r->plan->reporters = list;
}

static void parse_hours(struct plan_parser *r, const struct jdoc *v)
{
    if (require(r, v->type == JDOC_STRING && rollout_time_window_is_valid(v->text), v,
                "must be days and times in UTC, such as \"mon-fri 08:00-15:00\""))
        r->plan->hours = v->text;
}

static void parse_beside(struct plan_parser *r, const struct jdoc *v)
{
    r->plan->beside = require(r, v->type == JDOC_BOOL, v, "must be true or false") && v->truth;
}

/* Parses one field of a plan. Returns false if the field name is unknown. */
static bool parse_field(struct plan_parser *r, const struct jdoc *v)
{
    static const struct {
        const char *name;
        void (*parse_field)(struct plan_parser *r, const struct jdoc *v);
    } members[] = { { "waves", parse_waves }, { "gates", parse_gates },
                    { "by", parse_by },       { "reporters", parse_reporters },
                    { "hours", parse_hours }, { "beside", parse_beside } };
    for (size_t i = 0; i < sizeof(members) / sizeof(*members); i++)
        if (span_is(v->name, members[i].name)) {
            members[i].parse_field(r, v);
            return true;
        }
    for (const struct setting *s = settings; s < settings + SETTINGS; s++) {
        if (!span_is(v->name, s->name))
            continue;
        if (!rollout_parse_int_in_range(v, s->min, s->max, setting_in(r->plan, s)))
            require(r, false, v,
                    arena_format(r->arena, "must be an integer from %lld to %lld",
                                 (long long)s->min, (long long)s->max));
        return true;
    }
    return false;
}

const char *rollout_plan_parse_field(struct rollout_plan *p, const struct jdoc *member,
                                     struct arena *arena)
{
    struct plan_parser r = { .plan = p, .arena = arena };
    require(&r, parse_field(&r, member), member,
            "unknown field; a plan has waves, gates, by, bake_s, hours, beside, errors_max, "
            "reporters, restarts_percent, away_s and unhealthy_s");
    return r.why;
}

static bool read_changes(const struct jdoc *list, struct arena *arena, struct rollout_plan *p)
{
    if (!list->n || list->n > ROLLOUT_CHANGES_MAX)
        return false;
    p->changes = ARENA_ARRAY(arena, struct rollout_change, list->n);
    for (; p->n_changes < list->n; p->n_changes++) {
        const struct jdoc *o = &list->items[p->n_changes];
        struct rollout_change *c = &p->changes[p->n_changes];
        struct span key = jdoc_get_text(o, "key");
        c->key = arena_format_span(arena, ROLLOUT_ROOT "%.*s", SPAN_ARG(key));
        c->flag = span_starts(c->key, keys_prefix(KEYS_FLAG));
        c->deletes = span_is(jdoc_get_text(o, "op"), "delete");
        c->version = rollout_get_json_number_field(o, "version");
        c->crc = rollout_get_json_number_field(o, "crc");
        bool known =
            c->flag ? c->version && !c->deletes : span_starts(c->key, keys_prefix(KEYS_CONFIG));
        if (!known || key.len > KEY_MAX || (p->n_changes && span_compare(c[-1].key, c->key) >= 0))
            return false;
    }
    return true;
}

static size_t read_names(const struct jdoc *o, const char *field, struct arena *arena,
                         struct span **out)
{
    const struct jdoc *list = rollout_get_json_list_field(o, field);
    size_t n = 0;
    *out = ARENA_ARRAY(arena, struct span, list->n + 1);
    for (uint32_t i = 0; i < list->n; i++)
        if (list->items[i].type == JDOC_STRING)
            (*out)[n++] = list->items[i].text;
    return n;
}

bool rollout_plan_decode(struct span text, struct arena *arena, struct rollout_plan *out)
{
    const struct jdoc *o =
        text.len <= ROLLOUT_PLAN_BYTES_MAX ? rollout_parse_json_object(text, arena) : NULL;
    struct plan_parser r = { .plan = out, .arena = arena, .stored = true };
    rollout_plan_set_defaults(out);
    for (uint32_t i = 0; o && i < o->n; i++)
        parse_field(&r, &o->items[i]);
    out->seed = jdoc_get_text(o, "seed");
    out->project = jdoc_get_text(o, "project");
    out->change_log = jdoc_get_text(o, "change_log");
    out->draft = rollout_get_json_number_field(o, "draft");
    out->approvals = rollout_get_json_number_field(o, "approvals");
    out->guarded = jdoc_get_bool(o, "guarded");
    out->confirmed = jdoc_get_bool(o, "confirmed");
    out->forced = jdoc_get_bool(o, "forced");
    out->n_environments = read_names(o, "environments", arena, &out->environments);
    out->n_key_holders = read_names(o, "key_holders", arena, &out->key_holders);
    return !r.why && out->seed.len <= KEY_MAX &&
           read_changes(rollout_get_json_list_field(o, "changes"), arena, out);
}

/* ---- writing ---- */

static void raw_put(struct jsonw *w, const char *name, struct span json)
{
    if (json.len)
        jsonw_put_raw(w, name, json);
}

void rollout_wave_write_json(struct jsonw *w, const struct rollout_wave *wave)
{
    char percent[NUMBER_TEXT_MAX];
    struct buf where;
    buf_open(&where, w->out->alloc);
    if (wave->where)
        jdoc_write(wave->where, &where);
    jsonw_put_number_if_set(w, "count", wave->count);
    if (wave->share)
        raw_put(w, "percent", span_of(percent, number_text((double)wave->share / 100, percent)));
    raw_put(w, "where", buf_all(&where));
    jsonw_put_text_if_set(w, "each", wave->each);
    rollout_write_json_field_if_true(w, "flags", wave->flags);
    buf_close(&where);
}

void rollout_gate_write_json(struct jsonw *w, const struct rollout_gate *g)
{
    jsonw_put_text_if_set(w, rollout_gate_name(g->kind), g->text);
    raw_put(w, "min", g->min);
    raw_put(w, "max", g->max);
    jsonw_put_number_if_set(w, "person", g->persons);
}

void rollout_settings_write_json(struct jsonw *w, const struct rollout_plan *p)
{
    jsonw_put_number_if_set(w, "draft", p->draft);
    jsonw_put_text_if_set(w, "change_log", p->change_log);
    jsonw_put_text_if_set(w, "project", p->project);
    jsonw_put_array(w, "by");
    for (size_t i = 0; i < p->n_by; i++)
        jsonw_text(w, p->by[i]);
    jsonw_array_end(w);
    for (const struct setting *s = settings; s < settings + SETTINGS; s++)
        jsonw_put_number(w, s->name, *(const int64_t *)(const void *)((const char *)p + s->offset));
    if (p->reporters) {
        jsonw_put_array(w, "reporters");
        for (uint32_t i = 0; i < p->reporters->n; i++)
            jsonw_text(w, p->reporters->items[i].text);
        jsonw_array_end(w);
    }
    jsonw_put_text_if_set(w, "hours", p->hours);
    rollout_write_json_field_if_true(w, "beside", p->beside);
    rollout_write_json_field_if_true(w, "guarded", p->guarded);
    if (p->n_key_holders)
        jsonw_put_texts(w, "key_holders", p->key_holders, p->n_key_holders);
}

struct span rollout_plan_encode(const struct rollout_plan *p, struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "seed", p->seed);
    rollout_settings_write_json(&w, p);
    jsonw_put_number_if_set(&w, "approvals", p->approvals);
    rollout_write_json_field_if_true(&w, "confirmed", p->confirmed);
    rollout_write_json_field_if_true(&w, "forced", p->forced);
    if (p->n_environments) {
        jsonw_put_array(&w, "environments");
        for (size_t i = 0; i < p->n_environments; i++)
            jsonw_text(&w, p->environments[i]);
        jsonw_array_end(&w);
    }
    jsonw_put_array(&w, "changes");
    for (const struct rollout_change *c = p->changes; c < p->changes + p->n_changes; c++) {
        jsonw_object(&w);
        jsonw_put_text_if_set(&w, "key", span_from(c->key, SPAN(ROLLOUT_ROOT).len));
        jsonw_put_text_if_set(&w, "op", c->deletes ? SPAN("delete") : SPAN("set"));
        jsonw_put_number_if_set(&w, "version", c->version);
        jsonw_put_number_if_set(&w, "crc", c->crc);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_put_array(&w, "waves");
    for (size_t i = 0; i < p->n_waves; i++) {
        jsonw_object(&w);
        rollout_wave_write_json(&w, &p->waves[i]);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_put_array(&w, "gates");
    for (size_t i = 0; i < p->n_gates; i++) {
        jsonw_object(&w);
        rollout_gate_write_json(&w, &p->gates[i]);
        if (p->gates[i].kind == ROLLOUT_METRIC) {
            jsonw_put_object(&w, "definition");
            outcome_metric_write_json(&w, &p->gates[i].metric);
            jsonw_object_end(&w);
        }
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

/* ---- accessors ---- */

const char *rollout_gate_name(enum rollout_gate_kind kind)
{
    static const char *const names[] = { "clients", "health", "query", "hook", "person", "metric" };
    return names[kind];
}

bool rollout_gate_is_remote(enum rollout_gate_kind kind)
{
    return kind == ROLLOUT_QUERY || kind == ROLLOUT_HOOK;
}

bool rollout_wave_targets_all_clients(const struct rollout_wave *w)
{
    return !w->where && !w->count && !w->share && !w->each.len;
}

/* Returns the share of a flag's users that the wave covers. The users of a feature flag cannot be
 * counted, so a wave whose size is a count is treated as 1%. */
int64_t rollout_wave_target_fraction_of_users(const struct rollout_wave *w)
{
    return w->count ? ROLLOUT_SHARE_SCALE / 100 : w->share ? w->share : ROLLOUT_SHARE_SCALE;
}

static void where_name(const struct jdoc *where, struct buf *out)
{
    for (uint32_t i = 0; i < where->n; i++) {
        const struct jdoc *v = &where->items[i], *values = v->type == JDOC_ARRAY ? v->items : v;
        buf_format(out, "%s%.*s", i ? ", " : "", SPAN_ARG(v->name));
        for (uint32_t k = 0; k < (values == v ? 1 : v->n); k++)
            buf_format(out, "%s %.*s", k ? " or" : "", SPAN_ARG(values[k].text));
    }
}

const char *rollout_wave_name(const struct rollout_wave *w, struct arena *arena)
{
    struct buf b;
    if (rollout_wave_targets_all_clients(w))
        return w->flags ? "all users" : "everybody";
    buf_open(&b, arena->alloc);
    if (w->count && !w->flags)
        buf_format(&b, "%lld unit%s", (long long)w->count, w->count > 1 ? "s" : "");
    else if (w->count || w->share)
        buf_format(&b, "%g%%", (double)rollout_wave_target_fraction_of_users(w) / 100);
    if (b.len && (w->flags || w->where))
        buf_text(&b, " of ");
    if (w->flags)
        buf_text(&b, w->where ? "users with " : "users");
    if (w->where)
        where_name(w->where, &b);
    return arena_take_text(arena, &b);
}

struct span rollout_plan_zone_label_name(const struct rollout_plan *p)
{
    for (size_t i = 0; i < p->n_waves; i++)
        if (p->waves[i].each.len)
            return p->waves[i].each;
    return SPAN("zone");
}

/* True if the plan changes a flag (if is_flag is set) or a config (if it is not). The changes are
 * sorted with configs before flags, so it is enough to look at the last or the first change. */
bool rollout_plan_has_change_of_kind(const struct rollout_plan *p, bool is_flag)
{
    return p->changes[is_flag ? p->n_changes - 1 : 0].flag == is_flag;
}

int64_t rollout_approvals_needed(const struct rollout_plan *p)
{
    int64_t most = 0;
    for (size_t i = 0; i < p->n_gates; i++)
        most = p->gates[i].persons > most ? p->gates[i].persons : most;
    return most;
}

bool rollout_accepts_reports_from(const struct rollout_plan *p, struct span user)
{
    for (uint32_t i = 0; p->reporters && user.len && i < p->reporters->n; i++) {
        struct span name = p->reporters->items[i].text;
        if (name.data[name.len - 1] == '*' ? span_starts(user, span_of(name.data, name.len - 1))
                                           : span_equal(user, name))
            return true;
    }
    return !p->reporters;
}

bool rollout_plan_has_environment(const struct rollout_plan *p, struct span name)
{
    return span_list_contains(p->environments, p->n_environments, name);
}

int64_t rollout_value_checksum(const struct kv_version *v)
{
    uint8_t type = v ? v->type : 0;
    return v ? crc32c(crc32c(0, &type, 1), v->value, v->value_size) : 0;
}

const struct rollout_change *rollout_plan_find_change(const struct rollout_plan *p, struct span key)
{
    for (size_t low = 0, high = p->n_changes; low < high;) {
        size_t middle = (low + high) / 2;
        int order = span_compare(p->changes[middle].key, key);
        if (!order)
            return &p->changes[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return NULL;
}
