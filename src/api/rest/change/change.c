/* Changes of several keys, as answers. */
#include "api/rest/change/change.h"
#include <stdlib.h>
#include "api/rest/flag/public.h"
#include "api/rest/change/rollout.h"
#include "api/rest/change/transaction.h"
#include "api/rest/secret/secret.h"
#include "base/check.h"
#include "base/format.h"
#include "base/sort.h"
#include "core/config/change/segments.h"
#include "core/config/restore/secret_change.h"
#include "core/config/secret_refs.h"

static const char *word_of(const struct change *x)
{
    return change_removes(x) ? "removed" : x->there ? "changed" : "added";
}

static void begin_item(struct jsonw *w, const struct change *x)
{
    jsonw_object(w);
    change_encode_key_json_fields(w, x->key);
    jsonw_put_string(w, "change", word_of(x));
    if (change_is_of_secret(x))
        rest_write_secret_change(w, x);
}

static void sides_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                        const struct change *x, const struct change_set *earlier,
                        struct diff_budget *budget, struct arena *arena)
{
    struct change_side from = { .there = x->there }, to = { x->value, x->type, !x->deletes };
    if (x->before) {
        from.value = kv_value(x->before);
        from.type = x->before->type;
        jsonw_put_object(w, "from");
        change_write_value(w, x->key, from, arena);
        jsonw_put_number(w, "version", kv_get_cumulative_version_number(x->before));
        jsonw_put_number(w, "revision", x->before->mod_revision);
        jsonw_object_end(w);
    }
    if (!x->deletes) {
        jsonw_put_object(w, "to");
        change_write_value(w, x->key, to, arena);
        jsonw_object_end(w);
    }
    change_encode_diff_json(w, &from, &to, budget, arena);
    struct effective sides[] = { { from, .key = x->key }, { to, x->key, .after = c } };
    const struct change *then = earlier ? change_set_find(earlier, x->key) : NULL;
    if (then && then->version) {
        sides[0].side = (struct change_side){ then->value, then->type, !then->deletes };
        sides[0].draft = then->version;
    }
    change_write_effective(w, c->world, kv, sides, budget, arena);
}

void change_write_counts(struct jsonw *w, const struct change_set *c)
{
    struct change_counts all = change_set_count(c, c->n);
    jsonw_put_number(w, "changed", (int64_t)all.changed);
    jsonw_put_number(w, "unchanged", (int64_t)c->unchanged);
    jsonw_put_number(w, "added", (int64_t)all.added);
    jsonw_put_number(w, "removed", (int64_t)all.removed);
}

static void counts_write(struct jsonw *w, const struct change_set *c, int64_t revision,
                         struct arena *arena)
{
    jsonw_put_number(w, "revision", revision);
    jsonw_put_bool(w, "dry_run", c->dry_run);
    change_write_counts(w, c);
    if (c->dry_run && c->digest)
        jsonw_put_text(w, "plan", change_set_digest_text(c, arena));
    jsonw_put_bool_if_set(w, "parts", c->earlier.changed || c->n_left);
    jsonw_put_text_if_set(w, "change_log", c->log);
    jsonw_put_number_if_set(w, "emergency_draft", c->dry_run ? 0 : c->emergency_draft);
}

void change_write_notes(struct jsonw *w, const struct change_set *c, const char *text)
{
    jsonw_put_string_if_set(w, "warning", text);
    if (c->file_warnings.len)
        jsonw_put_raw(w, "warnings", c->file_warnings);
    rest_write_secrets_left(w, c);
    if (c->promotion)
        promote_write(w, c->promotion);
}

void change_write_warning(struct jsonw *w, const struct change_set *c, struct arena *arena)
{
    const char *text = change_set_warning(c, arena);
    long long id = change_set_find_noop_rollout(c, arena);
    if (id)
        text = arena_format(arena,
                            "%s%srollout %lld is still changing some of these keys to other "
                            "values; to stop it, run confman rollout abort %lld",
                            text ? text : "", text ? "; " : "", id, id);
    change_write_notes(w, c, text);
}

void rest_warn(struct rest_call *call, const char *text, struct arena *arena)
{
    struct change_set *set = call->change    ? call->change
                             : call->rollout ? call->rollout->start.set
                                             : NULL;
    const char *earlier = !set ? call->warning : set->n_warnings ? set->warning : NULL;
    if (earlier && strstr(earlier, text)) /* The write is validated again after a conflict. */
        return;
    if (set)
        change_set_warn(set, text);
    else
        call->warning =
            arena_format(arena, "%s%s%s", earlier ? earlier : "", earlier ? "; " : "", text);
}

/* Consecutive changes in one environment. */
struct run {
    struct span environment;
    int64_t changed, added, removed;
};

static int compare_runs(const void *a, const void *b)
{
    return span_compare(((const struct run *)a)->environment, ((const struct run *)b)->environment);
}

/* A list that is cut short may show nothing of the environment that matters most. */
static void write_counts_by_environment(struct jsonw *w, const struct change_set *c,
                                        struct arena *arena)
{
    struct run *runs = ARENA_ARRAY(arena, struct run, c->n);
    size_t n = 0;
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        struct span environment = change_subject_of(x->key).environment;
        if (!n || !span_equal(runs[n - 1].environment, environment))
            runs[n++] = (struct run){ .environment = environment };
        runs[n - 1].changed++;
        runs[n - 1].added += !x->deletes && !x->there;
        runs[n - 1].removed += change_removes(x);
    }
    struct sort_entry *sorted = ARENA_ARRAY(arena, struct sort_entry, 2 * n);
    for (size_t i = 0; i < n; i++)
        sorted[i].item = &runs[i];
    sort_by_rank(sorted, n, compare_runs, sorted + n);
    jsonw_put_array(w, "by_environment");
    for (size_t i = 0; i < n;) {
        const struct run *first = sorted[i].item;
        struct run sum = { .environment = first->environment };
        for (; i < n && compare_runs(sorted[i].item, first) == 0; i++) {
            const struct run *run = sorted[i].item;
            sum.changed += run->changed;
            sum.added += run->added;
            sum.removed += run->removed;
        }
        jsonw_object(w);
        jsonw_put_text_if_set(w, "environment", sum.environment);
        jsonw_put_number(w, "changed", sum.changed);
        jsonw_put_number(w, "added", sum.added);
        jsonw_put_number(w, "removed", sum.removed);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static size_t told(const struct change_set *c)
{
    return c->n < CHANGES_TOLD_MAX ? c->n : CHANGES_TOLD_MAX;
}

void change_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                  struct arena *arena)
{
    struct diff_budget budget = { CHANGE_OPS_TOLD_MAX, DIFF_RESPONSE_STEPS_MAX };
    size_t start = w->out->len, n = told(c);
    bool whole = true;
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < n; i++) {
        begin_item(w, &c->items[i]);
        whole = whole && w->out->len - start < CHANGE_ANSWER_BYTES_MAX;
        if (whole && !change_is_of_secret(&c->items[i]))
            sides_write(w, c, kv, &c->items[i], NULL, &budget, arena);
        if (c->draft)
            secret_refs_write_new(w, c->world, kv, &c->items[i], arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (whole && n == c->n)
        return;
    jsonw_put_bool(w, "truncated", true);
    write_counts_by_environment(w, c, arena);
}

size_t change_write_page(struct jsonw *w, const struct change_set *c, size_t first,
                         const struct change_set *earlier, const struct kv *kv, struct arena *arena)
{
    struct diff_budget budget = { CHANGE_OPS_TOLD_MAX, DIFF_RESPONSE_STEPS_MAX };
    size_t start = w->out->len, i = first;
    jsonw_put_array(w, "items");
    for (; i < c->n && i - first < CHANGES_TOLD_MAX &&
           w->out->len - start < CHANGE_ANSWER_BYTES_MAX &&
           budget.steps > DIFF_RESPONSE_STEPS_MAX / 2;
         i++) {
        budget = (struct diff_budget){ CHANGE_OPS_TOLD_MAX, budget.steps };
        begin_item(w, &c->items[i]);
        if (!change_is_of_secret(&c->items[i]))
            sides_write(w, c, kv, &c->items[i], earlier, &budget, arena);
        secret_refs_write_new(w, c->world, kv, &c->items[i], arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (!first && i < c->n)
        write_counts_by_environment(w, c, arena);
    return i;
}

void change_plan_answer(const struct rest_call *call, const struct change_set *c,
                        const struct kv *kv, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    counts_write(w, c, kv_revision(kv), arena);
    int64_t approvals =
        c->consent && c->consent->as_draft ? draft_required_approvals(c, kv, arena).approvals : 0;
    jsonw_put_number_if_set(w, "approvals_needed", approvals);
    if (c->dry_run && !c->only_lists)
        change_set_write_impact_json(w, c, kv, arena);
    change_write(w, c, kv, arena);
    service_write_changes_json(w, c, arena);
    if (c->dry_run && call->override_region.len)
        rest_add_flag_override_warning(w, call, arena);
    else
        change_write_warning(w, c, arena);
    http_finish_json_response(w, 200, arena, out);
}

static void change_answer(const struct rest_call *call, const struct kv *kv,
                          const struct reply *reply, struct arena *arena, struct http_answer *out)
{
    const struct change_set *c = call->change;
    struct jsonw *w = http_begin_json_response(arena);
    counts_write(w, c, reply->revision, arena);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < told(c); i++) {
        const struct kv_version *v = kv_get(kv, c->items[i].key, reply->revision);
        begin_item(w, &c->items[i]);
        if (v && !change_is_of_secret(&c->items[i]))
            jsonw_put_number(w, "version", kv_get_cumulative_version_number(v));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (told(c) < c->n || c->earlier.changed)
        jsonw_put_bool(w, "truncated", true);
    service_write_changes_json(w, c, arena);
    if (call->override_region.len)
        rest_add_flag_override_warning(w, call, arena);
    else
        change_write_warning(w, c, arena);
    http_finish_json_response(w, call->override_region.len ? 202 : 200, arena, out);
}

void change_problem(const struct change_set *c, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    CHECK(c->n_faults > 0);
    const struct change_error *first = &c->faults[0];
    struct jsonw w;
    buf_open(&b, arena->alloc);
    buf_span(&b, first->pointer);
    buf_format(&b, "%s%s", first->pointer.len ? ": " : "", first->detail);
    const char *detail = arena_take_text(arena, &b);
    http_begin_error_response(&w, &b, first->err, detail, arena);
    jsonw_put_array(&w, "errors");
    for (size_t i = 0; i < c->n_faults; i++) {
        jsonw_object(&w);
        jsonw_put_text(&w, "pointer", c->faults[i].pointer);
        http_write_error_detail_field(&w, c->faults[i].err, c->faults[i].detail);
        if (c->faults[i].version >= 0)
            jsonw_put_number(&w, "version", c->faults[i].version);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    http_finish_error_response(&w, &b, first->err, detail, arena, out);
}

/* ---- for the node ---- */

/* Goes on with the draft or rollout that lists the planned changes. */
static void convert(struct rest_call *call, const struct kv *kv, struct arena *arena,
                    struct http_answer *out, bool *writes)
{
    const char *detail;
    enum err e = change_convert_request(call, arena, &detail);
    if (e != ERR_OK)
        http_build_error(e, detail, arena, out);
    else if (call->change)
        rest_prepare_change(call, kv, arena, out, writes);
}

/* True if the changes are valid, however many there are. */
static bool is_convertible(const struct change_outcome *o)
{
    return o->kind == OUTCOME_WRITES || o->kind == OUTCOME_PLANNED ||
           (o->kind == OUTCOME_REFUSED && o->err == ERR_CHANGES);
}

static void plan(struct rest_call *call, const struct kv *kv, struct arena *arena,
                 struct http_answer *out, bool *writes)
{
    struct change_set *c = call->change;
    struct change_outcome o;
    if (c->large && !c->planner)
        return;
    change_set_plan_and_build_txn(c, kv, arena, &o);
    c->large = o.kind == OUTCOME_LARGE;
    if (c->large)
        return;
    const char *refusal = c->gathers ? rest_check_planned_environments(call, kv, arena) : NULL;
    if (refusal) {
        http_build_error(ERR_ENVIRONMENT_MISSING, refusal, arena, out);
        return;
    }
    if ((call->route == ROUTE_TXN || call->route == ROUTE_ROLLBACK) && !c->n_faults)
        flag_warn_of_changes(call, kv, arena);
    if (!c->n_faults)
        public_warn_of_changes(call, kv, arena);
    refusal = c->as && is_convertible(&o) ? change_check_rollback(call, c, arena) : NULL;
    if (refusal) {
        http_build_error(ERR_ROLLOUT_UNDER_WAY, refusal, arena, out);
        return;
    }
    if (c->as && c->n && is_convertible(&o)) {
        convert(call, kv, arena, out, writes);
        return;
    }
    c->emergency_draft = 0;
    if (o.kind == OUTCOME_WRITES && c->emergency.len && !emergency_prepare(c, kv, arena, out))
        return;
    *writes = o.kind == OUTCOME_WRITES;
    if (!*writes) {
        rest_respond_unwritten_change(call, &o, kv, arena, out);
        return;
    }
    call->request.type = REQUEST_TXN;
    call->request.txn = c->txn;
    call->request.basis = c->basis;
}

void rest_prepare_change(struct rest_call *call, const struct kv *kv, struct arena *arena,
                         struct http_answer *out, bool *writes)
{
    struct change_set *c = call->change;
    const char *unfit = change_check_way(call);
    if (!unfit && c->secrets && c->as)
        change_propose_list(call, arena);
    *writes = false;
    c->world = call->world;
    c->consent = &call->consent;
    c->now_ms = call->now_ms;
    emergency_begin(call, arena);
    if (!c->is_planned) /* Otherwise the warnings come from an earlier plan. */
        change_set_clear_warnings(c);
    if (c->draft && c->draft->verb == DRAFT_GET) {
        draft_told(call, kv, arena, out);
        return;
    }
    if (call->flag_switch && !flag_plan_kill_switch(call, kv, arena, out))
        return;
    if (c->as) /* Planning then adds no write whose only purpose is to end a rollout. */
        call->consent.as_draft = true;
    if (unfit)
        http_build_error(ERR_BAD_REQUEST, unfit, arena, out);
    else
        plan(call, kv, arena, out, writes);
}

void rest_respond_change_applied(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out)
{
    if (call->change->draft)
        draft_changed(call, kv, arena, out);
    else
        change_answer(call, kv, reply, arena, out);
}

const struct http_answer *rest_admit_written_parts(const struct change_set *c,
                                                   const struct http_answer *a, struct arena *arena)
{
    struct http_answer *out = ARENA_NEW(arena, struct http_answer);
    struct jdoc_fault fault;
    struct jdoc *problem;
    bool is_json = jdoc_read(a->body, arena, &problem, &fault) == ERR_OK;
    struct span why = is_json ? jdoc_get_text(problem, "detail") : SPAN("an error");
    http_build_error(ERR_BATCH_STOPPED,
                     arena_format(arena,
                                  "%zu changes are written, but the next part has failed: %.*s; "
                                  "repeat the request to finish it",
                                  c->earlier.changed, SPAN_ARG(why)),
                     arena, out);
    return out;
}
