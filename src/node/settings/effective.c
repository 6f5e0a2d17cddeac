/* Combines the stored settings with the member's own, and keeps n->params up to date. */
#include <string.h>
#include "base/check.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/redact.h"
#include "node/params/slog.h"
#include "node/settings/settings_int.h"
#include "wire/json/json.h"

/* The settings that a member would have with some stored values. */
struct resolution {
    struct node *node;
    struct arena *arena;
    struct params *params;
    const char *wanted[PARAM_COUNT]; /* NULL if nothing is stored; may be `malformed` */
    struct setting_ignored *ignored;
};

static const char malformed[] = "(malformed)"; /* It is recognized by its address. */

static void set_local(const struct settings *s, struct params *p, size_t i)
{
    char why[PARAM_WHY_MAX];
    enum err e = param_set_value(p, &param_table[i], s->local[i], "settings", why);
    CHECK(e == ERR_OK);
    p->sources[i] = s->local_sources[i];
}

struct params *settings_copy_local(const struct node *n, struct arena *arena)
{
    struct params *p = arena_alloc(arena, sizeof(*p));
    *p = n->params;
    for (size_t i = 0; i < PARAM_COUNT; i++)
        if (p->sources[i] == FROM_CLUSTER)
            set_local(n->state.settings, p, i);
    return p;
}

/* ---- deciding which stored values to use ---- */

static void ignore(struct resolution *r, const char *name, const char *why)
{
    struct setting_ignored *x = ARENA_NEW(r->arena, struct setting_ignored);
    *x = (struct setting_ignored){ r->ignored, name,
                                   redact_urls_into_arena(span_text(why), r->arena) };
    r->ignored = x;
}

static void read_stored(struct resolution *r)
{
    struct kv_range_result keys = settings_list_keys(r->node, r->arena);
    char why[PARAM_WHY_MAX];
    for (size_t i = 0; i < keys.n; i++) {
        struct setting_record record = setting_read_record(keys.items[i], r->arena);
        const struct param *row = setting_find_storable(record.name, why);
        if (row)
            r->wanted[row - param_table] = record.is_malformed ? malformed : record.value;
        else if (record.value || record.is_malformed)
            ignore(r, arena_text(r->arena, record.name), "this release cannot store this setting");
    }
}

/* Puts the stored values of these rows into r->params, and checks them. */
static bool try_values(struct resolution *r, const size_t *rows, size_t n, char *why)
{
    for (size_t i = 0; i < n; i++) {
        const struct param *row = &param_table[rows[i]];
        if (r->wanted[rows[i]] == malformed)
            return param_reject(why, "the record of %s is malformed", row->name);
        if (param_set_value(r->params, row, r->wanted[rows[i]], "settings", why) != ERR_OK ||
            param_check_address(r->params, row, r->node->state.settings->local[rows[i]], why) !=
                ERR_OK)
            return false;
    }
    return param_check_related(r->params, &param_table[rows[0]], why) == ERR_OK &&
           subsystems_check_settings(r->node, r->params, why);
}

/* Related settings are used together or not at all. Some are valid only together, and an issuer
 * without its oidc-require would admit more people than anybody has allowed. */
static void add_related(struct resolution *r, size_t first)
{
    char why[PARAM_WHY_MAX];
    size_t rows[PARAM_COUNT] = { first }, n = 1;
    for (size_t i = first + 1; i < PARAM_COUNT; i++)
        if (r->wanted[i] && param_is_related(&param_table[i], &param_table[first]))
            rows[n++] = i;
    bool usable = try_values(r, rows, n, why);
    /* Only a hook's path is secret. Other messages keep the paths of their examples. */
    const char *shown = why;
    for (size_t i = 0; !usable && i < n; i++)
        if (rows[i] == PARAM_ROW_rollout_hooks)
            shown = param_hide_url_details(why, r->arena);
    for (size_t i = 0; i < n; i++) {
        r->params->sources[rows[i]] = FROM_CLUSTER;
        if (usable)
            continue;
        set_local(r->node->state.settings, r->params, rows[i]);
        ignore(r, param_table[rows[i]].name, shown);
    }
}

static void resolve(struct resolution *r)
{
    r->params = settings_copy_local(r->node, r->arena);
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        bool is_first = r->wanted[i] != NULL;
        for (size_t k = 0; k < i && is_first; k++)
            is_first = !r->wanted[k] || !param_is_related(&param_table[k], &param_table[i]);
        if (is_first)
            add_related(r, i);
    }
}

/* A store may grow beyond its limit, but a limit that stops all writes at once is a mistake. */
static const char *check_space(const struct resolution *r, const struct param *row)
{
    int64_t used = (int64_t)kv_used_bytes(r->node->machine.kv);
    int64_t limit = row == &param_table[PARAM_ROW_store_bytes_max] ? r->params->store_bytes_max
                    : row == &param_table[PARAM_ROW_quota_backend_bytes]
                        ? r->params->quota_backend_bytes
                        : 0;
    if (!limit || limit > used)
        return NULL;
    return arena_format(r->arena,
                        "%s would stop all writes, because the store has %lld bytes already; "
                        "choose more, or delete keys and compact first",
                        row->name, (long long)used);
}

const char *settings_check_changes(struct node *n, const struct jdoc *changes, struct arena *arena)
{
    struct resolution r = { .node = n, .arena = arena };
    bool changed[PARAM_COUNT] = { 0 };
    char why[PARAM_WHY_MAX];
    read_stored(&r);
    r.ignored = NULL; /* They are settings that this release cannot store. */
    for (const struct jdoc *c = changes->items; c < changes->items + changes->n; c++) {
        const struct param *row = setting_find_storable(c->name, why);
        if (!row && c->type != JDOC_NULL)
            return arena_format(arena, "%s", why);
        if (!row)
            continue;
        r.wanted[row - param_table] = setting_value_of_change(c, arena);
        changed[row - param_table] = true;
    }
    resolve(&r);
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        const char *problem = changed[i] ? check_space(&r, &param_table[i]) : NULL;
        for (const struct setting_ignored *x = r.ignored; x && changed[i]; x = x->next)
            if (param_is_related(setting_find_storable(span_text(x->name), why), &param_table[i]))
                problem = x->why;
        if (problem)
            return problem;
    }
    return NULL;
}

/* ---- applying them ---- */

static void keep_ignored(struct settings *s, const struct setting_ignored *now)
{
    for (const struct setting_ignored *x = now; x; x = x->next) {
        const struct setting_ignored *was = s->ignored;
        while (was && strcmp(was->name, x->name) != 0)
            was = was->next;
        if (!was)
            slog(SLOG_ERROR, "this member ignores a stored setting; see confman settings",
                 "name=%s reason=%s", slog_quote(x->name), slog_quote(x->why));
    }
    arena_reset(&s->ignored_arena);
    for (s->ignored = NULL; now; now = now->next) {
        struct setting_ignored *x = ARENA_NEW(&s->ignored_arena, struct setting_ignored);
        *x = (struct setting_ignored){ s->ignored,
                                       arena_text(&s->ignored_arena, span_text(now->name)),
                                       arena_text(&s->ignored_arena, span_text(now->why)) };
        s->ignored = x;
    }
}

static bool overrides_local(const struct node *n, size_t i)
{
    const struct settings *s = n->state.settings;
    return n->params.sources[i] == FROM_CLUSTER && s->local_sources[i] != FROM_DEFAULT &&
           !param_has_value(&n->params, &param_table[i], s->local[i]);
}

/* Writes only a field that changes, because other threads read the rest. */
static bool take_value(struct resolution *r, size_t i)
{
    struct node *n = r->node;
    const struct param *row = &param_table[i];
    char value[PARAM_TEXT_MAX], why[PARAM_WHY_MAX];
    param_format_value(r->params, row, value);
    n->params.sources[i] = r->params->sources[i];
    if (param_has_value(&n->params, row, value))
        return false;
    enum err e = param_set_value(&n->params, row, value, "settings", why);
    CHECK(e == ERR_OK);
    const char *shown = slog_quote(param_hide_credentials(row, value, r->arena));
    if (overrides_local(n, i))
        slog(SLOG_WARN, "a stored setting overrides this member's own",
             "name=%s value=%s overrides=%s", row->name, shown,
             param_source_name(n->state.settings->local_sources[i]));
    else
        slog(SLOG_INFO, "a setting has changed", "name=%s value=%s source=%s", row->name, shown,
             param_source_name(n->params.sources[i]));
    return true;
}

static void apply(struct node *n)
{
    struct arena arena;
    struct resolution r = { .node = n, .arena = &arena };
    bool changed = false;
    arena_open(&arena, &n->alloc);
    read_stored(&r);
    resolve(&r);
    keep_ignored(n->state.settings, r.ignored);
    struct params *before = arena_alloc(&arena, sizeof(*before));
    *before = n->params;
    for (size_t i = 0; i < PARAM_COUNT; i++)
        if (n->state.settings->local[i])
            changed = take_value(&r, i) || changed;
    if (changed)
        subsystems_on_settings_changed(n, before);
    arena_close(&arena);
}

/* ---- the report ---- */

static void report_setting(const struct node *n, size_t i, struct arena *arena, struct jsonw *w)
{
    const struct param *row = &param_table[i];
    const struct settings *s = n->state.settings;
    char value[PARAM_TEXT_MAX];
    param_format_value(&n->params, row, value);
    const char *shown = param_hide_credentials(row, value, arena);
    jsonw_put_object(w, row->name);
    jsonw_put_string(w, "value", shown);
    jsonw_put_string(w, "source", param_source_name(n->params.sources[i]));
    if (strcmp(shown, value) != 0 && param_scope_of(row) >= PARAM_EQUAL)
        jsonw_put_number(w, "digest", crc32c(0, value, strlen(value)));
    if (overrides_local(n, i)) {
        jsonw_put_string(w, "overrides", param_hide_credentials(row, s->local[i], arena));
        jsonw_put_string(w, "overrides_source", param_source_name(s->local_sources[i]));
    }
    jsonw_object_end(w);
}

struct span settings_report(struct node *n, const struct jdoc *changes, struct arena *arena)
{
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_number(&w, "revision", n->subsystems.loading ? 0 : kv_revision(n->machine.kv));
    if (changes && !n->subsystems.loading)
        jsonw_put_string_if_set(&w, "refusal", settings_check_changes(n, changes, arena));
    jsonw_put_object(&w, "settings");
    for (size_t i = 0; i < PARAM_COUNT; i++)
        report_setting(n, i, arena, &w);
    jsonw_object_end(&w);
    jsonw_put_array(&w, "ignored");
    for (const struct setting_ignored *x = n->state.settings->ignored; x; x = x->next) {
        jsonw_object(&w);
        jsonw_put_string(&w, "name", x->name);
        jsonw_put_string(&w, "reason", x->why);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

const struct jdoc *settings_parse_report(struct span report, struct arena *arena)
{
    struct jdoc *parsed;
    struct jdoc_fault fault;
    bool valid = jdoc_read(arena_copy(arena, report), arena, &parsed, &fault) == ERR_OK;
    return valid && jdoc_get_typed(parsed, "ignored", JDOC_ARRAY) ? parsed : NULL;
}

const struct jdoc *settings_find_in_report(const struct jdoc *report, const struct param *row)
{
    return jdoc_get(jdoc_get(report, "settings"), row->name);
}

bool settings_differ(const struct param *row, const struct jdoc *a, const struct jdoc *b)
{
    a = settings_find_in_report(a, row);
    b = settings_find_in_report(b, row);
    struct span x = jdoc_get_text(a, "value"), y = jdoc_get_text(b, "value");
    if (!a || !b ||
        (span_equal(x, y) && jdoc_get_uint(a, "digest", 0) == jdoc_get_uint(b, "digest", 0)))
        return false;
    enum param_scope scope = param_scope_of(row);
    return scope == PARAM_PRESENT ? !x.len || !y.len : scope >= PARAM_EQUAL;
}

/* ---- the subsystem ---- */

static bool open_subsystem(struct node *n)
{
    struct settings *s = n->state.settings = mem_zero(&n->alloc, sizeof(*s));
    arena_open_small(&s->local_arena, &n->alloc);
    arena_open_small(&s->ignored_arena, &n->alloc);
    return true;
}

static bool begin(struct node *n)
{
    struct settings *s = n->state.settings;
    char value[PARAM_TEXT_MAX];
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        if (param_scope_of(&param_table[i]) != PARAM_STORED)
            continue;
        param_format_value(&n->params, &param_table[i], value);
        s->local[i] = arena_text(&s->local_arena, span_text(value));
        s->local_sources[i] = n->params.sources[i];
    }
    s->begun = true;
    if (settings_list_keys(n, &n->turn).n)
        apply(n);
    return true;
}

static void on_installed(struct node *n)
{
    if (n->state.settings->begun)
        apply(n);
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    size_t i = 0;
    while (i < d->n_own && !span_starts(kv_key(d->own[i].now), keys_prefix(KEYS_SETTING)))
        i++;
    if (i < d->n_own)
        on_installed(n);
}

static void measure(struct node *n, struct gauges *g)
{
    for (size_t i = 0; i < PARAM_COUNT; i++)
        g->settings_stored += n->params.sources[i] == FROM_CLUSTER;
    for (const struct setting_ignored *x = n->state.settings->ignored; x; x = x->next)
        g->settings_ignored++;
}

static void close_subsystem(struct node *n)
{
    struct settings *s = n->state.settings;
    CHECK(!s->surveys);
    arena_close(&s->local_arena);
    arena_close(&s->ignored_arena);
    mem_free(&n->alloc, s, sizeof(*s));
}

const struct subsystem settings_subsystem = { .name = "settings",
                                              .open = open_subsystem,
                                              .begin = begin,
                                              .close = close_subsystem,
                                              .changed = on_keys_changed,
                                              .ours_alone = true,
                                              .installed = on_installed,
                                              .frame = settings_on_peer_frame,
                                              .measure = measure };
