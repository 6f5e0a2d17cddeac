/* Applies a plan step by step, and undoes it if a step fails or a signal arrives. Every write,
 * including those of an undo, is conditional on the state that this process last saw.
 *
 * If the plan cannot be printed, nothing is changed. If printing fails later, the exit status still
 * says what happened to the cluster. */
#include <signal.h>
#include "cli/changes.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"

/* Attempts for each request of an undo; enough to outlast a leader election. */
enum { ATTEMPTS_MAX = 8 };

static volatile sig_atomic_t interrupted;

static void on_signal(int number)
{
    interrupted = number;
}

/* Installs the signal handlers. They stay installed after the first signal, so that a second signal
 * does not interrupt the undo. CI systems send SIGTERM soon after SIGINT. */
static void catch_signals(void)
{
    const struct sigaction note = { .sa_handler = on_signal, .sa_flags = SA_RESTART };
    sigaction(SIGINT, &note, NULL);
    sigaction(SIGTERM, &note, NULL);
    sigaction(SIGHUP, &note, NULL);
}

static struct span value_of(const struct managed_object *x)
{
    return x ? x->value : SPAN_NONE;
}

static const char *label_of(struct directory_command *r, const struct planned_change *c)
{
    return directory_object_label(c->kind, c->name, &r->scratch);
}

/* ---- writing ---- */

enum outcome_of_write { WRITE_DONE, WRITE_REFUSED, WRITE_UNKNOWN };

/* Classifies the result of a write request as done, refused or unknown. It is unknown after a
 * timeout or a leader change, because the write may still be committed. */
static enum outcome_of_write outcome_of(const struct directory_command *r, int status)
{
    if (status == EXIT_DONE)
        return WRITE_DONE;
    return status == EXIT_UNREACHABLE || (r->http_status >= 500 && r->http_status != 507)
               ? WRITE_UNKNOWN
               : WRITE_REFUSED;
}

/* Records that the deletion of a project has removed its members. */
static void note_members_removed(struct directory_command *r, const struct planned_change *project,
                                 bool undo)
{
    for (size_t i = 0; project->kind == KIND(PROJECT) && i < r->changes.n; i++)
        if (directory_project_change(r, r->changes.items[i]) == project)
            r->changes.items[i]->written = !undo;
}

/* Writes an object that is not part of a transaction. If its kind has no versions, the server
 * offers no conditional write. The object is then read just before the write, to check that nobody
 * else has changed it. */
static enum outcome_of_write write_object(struct directory_command *r, struct planned_change *c,
                                          bool undo)
{
    struct span from = value_of(undo ? c->after : c->before),
                to = value_of(undo ? c->before : c->after);
    int64_t version = undo ? c->written_version : c->before ? c->before->version : 0;
    const struct jdoc *answer;
    struct managed_object now = { .value = from };
    if (!c->kind->versioned && directory_fetch_object(r, c->kind, c->name, &now) != EXIT_DONE)
        return undo ? WRITE_UNKNOWN : WRITE_REFUSED;
    if (!span_equal(now.value, from)) {
        cli_error(EXIT_REFUSED, "%s was changed by someone else", label_of(r, c));
        return WRITE_REFUSED;
    }
    /* To undo the creation of a Vault policy, delete its store key directly. A deletion through
     * Vault's API would also save the policy's ACL restrictions, to keep them in force. That could
     * overwrite the saved restrictions of an earlier deleted policy with the same name. */
    if (undo && c->kind == KIND(POLICY) && !to.len) {
        int deleted = directory_delete_raw_key(r, c->kind, c->name);
        c->written = deleted != EXIT_DONE;
        return outcome_of(r, deleted);
    }
    struct write_request w = directory_write_request(
        c->kind, c->name, directory_clear_fields(c->kind, from, to, &r->scratch), &r->scratch);
    if (c->kind->versioned)
        w.path = arena_format(&r->scratch, "%s?version=%lld", w.path, (long long)version);
    if (c->kind == KIND(PROJECT) && to.len) /* The plan has shown what the project loses. */
        w.path = arena_format(&r->scratch, "%s?force=true", w.path);
    int status = directory_send_request(r, w.method, w.path, w.body, &answer);
    enum outcome_of_write outcome = outcome_of(r, status);
    if (status == EXIT_DONE) {
        c->written = !undo;
        c->written_version = to.len ? jdoc_get_uint(answer, "version", 0) : 0;
    } else if (r->http_status == 412) {
        cli_error(status, "%s was changed by someone else", label_of(r, c));
    } else if (status == EXIT_REFUSED) {
        cli_error(status, "%s is refused:", label_of(r, c));
        (void)directory_print_server_error(r, status);
    }
    return outcome;
}

static void note_written(struct plan_step step, const struct jdoc *item, struct arena *arena)
{
    struct span name = jdoc_get_text(item, "key"), environment = jdoc_get_text(item, "environment");
    if (environment.len)
        name = ARENA_JOIN(arena, environment, SPAN("/"), name);
    for (size_t i = 0; i < step.n; i++) {
        struct planned_change *c = step.changes[i];
        if (span_equal(c->name, name) && span_is(jdoc_get_text(item, "kind"), c->kind->txn_kind)) {
            c->written = true;
            c->written_version = c->after ? jdoc_get_uint(item, "version", 0) : 0;
        }
    }
}

/* Prints the names of the objects whose version check failed. The server reports only their
 * indexes. */
static void report_conflicts(struct directory_command *r, struct plan_step step,
                             const struct jdoc *answer)
{
    const struct jdoc *errors = jdoc_get_typed(answer, "errors", JDOC_ARRAY);
    for (uint32_t k = 0; errors && k < errors->n; k++)
        for (size_t i = 0; i < step.n; i++)
            if (span_is(jdoc_get_text(&errors->items[k], "pointer"),
                        arena_format(&r->scratch, "/changes/%zu", i)))
                cli_error(EXIT_REFUSED, "%s was changed by someone else",
                          label_of(r, step.changes[i]));
}

/* While a failed apply is being undone, each error code is printed only once, and the final summary
 * names the affected objects. Returns true if the server's last error code has occurred before.
 * Otherwise remembers the code and returns false. */
static bool repeats_refusal(struct directory_command *r)
{
    for (size_t i = 0; i < r->undo_refusals.n; i++)
        if (span_equal(r->undo_refusals.items[i], r->error_code))
            return true;
    VEC_PUSH(&r->undo_refusals, &cli_heap, r->error_code);
    return false;
}

static void warn_of_local_overrides(const struct directory_command *r, const struct jdoc *items)
{
    static const char *const fields[] = { "kind", "environment", "key" };
    json_t *changes = json_array();
    for (uint32_t i = 0; i < items->n; i++) {
        json_t *change = json_object();
        for (size_t k = 0; k < sizeof(fields) / sizeof(fields[0]); k++) {
            struct span text = jdoc_get_text(&items->items[i], fields[k]);
            json_object_set_new(change, fields[k], json_stringn((const char *)text.data, text.len));
        }
        json_array_append_new(changes, change);
    }
    cli_warn_of_flag_overrides(&r->options, changes, NULL, false);
    json_decref(changes);
}

static enum outcome_of_write write_transaction(struct directory_command *r, struct plan_step step,
                                               bool undo)
{
    const struct jdoc *answer;
    /* An undo sends confirm=true without asking the user, because it deletes only what this apply
     * has created. */
    const char *path = undo ? "/v1/txn?confirm=true" : "/v1/txn";
    if (undo && step.n == 1 && directory_change_creates_parent_env(r, step.changes[0]))
        path = "/v1/txn?confirm=true&force=true";
    path = directory_add_cli_options_to_url_query(r, path);
    int status =
        directory_send_request(r, "POST", path, directory_build_txn_body(r, step, undo), &answer);
    enum outcome_of_write outcome = outcome_of(r, status);
    const struct jdoc *items = jdoc_get_typed(answer, "items", JDOC_ARRAY);
    for (size_t i = 0; status == EXIT_DONE && undo && i < step.n; i++)
        step.changes[i]->written = false;
    if (status == EXIT_DONE && !undo && items) {
        for (uint32_t i = 0; i < items->n; i++)
            note_written(step, &items->items[i], &r->scratch);
        warn_of_local_overrides(r, items);
    }
    /* Print no error if the caller will split this step in two and retry each half. */
    if (undo ? step.n > 1 : directory_should_retry_as_smaller_txns(r, step))
        return outcome;
    if (undo && status == EXIT_REFUSED && repeats_refusal(r))
        return outcome;
    if (r->http_status == 412)
        report_conflicts(r, step, answer);
    else
        (void)directory_print_server_error(r, status);
    if (!undo)
        directory_explain_quota_error(r, step);
    return outcome;
}

static enum outcome_of_write write_step(struct directory_command *r, struct plan_step step,
                                        bool undo)
{
    struct planned_change *c = step.changes[0];
    const struct planned_change *project = directory_project_change(r, c);
    if (c->kind->txn_kind)
        return write_transaction(r, step, undo);
    /* The last owner cannot be removed, so members leave together with their project. */
    if (project && !(undo ? project->before : project->after))
        return WRITE_DONE;
    enum outcome_of_write outcome = write_object(r, c, undo);
    if (outcome == WRITE_DONE && !(undo ? c->before : c->after))
        note_members_removed(r, c, undo);
    return outcome;
}

/* ---- undoing ---- */

/* Reads an object with its version, and tries again while the cluster does not answer. */
static bool read_again(struct directory_command *r, const struct planned_change *c,
                       struct managed_object *now)
{
    for (int i = 0; i < ATTEMPTS_MAX; i++) {
        if (directory_fetch_object(r, c->kind, c->name, now) == EXIT_DONE &&
            directory_print_server_error(r, directory_fetch_object_version(r, now)) == EXIT_DONE)
            return true;
        directory_sleep_before_retry();
    }
    return false;
}

/* A step's request can end without a definite result, as in a timeout. This function reads the
 * step's objects to find out whether it was applied. Returns true only if it certainly was. If the
 * result is false, the request could still take effect later. */
static bool recover_step(struct directory_command *r, struct plan_step step)
{
    bool applied = true;
    for (size_t i = 0; i < step.n; i++) {
        struct planned_change *c = step.changes[i];
        struct managed_object now;
        if (!read_again(r, c, &now))
            return false;
        if (span_equal(now.value, value_of(c->before))) {
            /* This object still has its old value, so our atomic transaction was not applied. Any
             * earlier object that has its new value must have been written by another client. Mark
             * those objects as not written by us, so that they are not undone. */
            while (i-- > 0)
                step.changes[i]->written = false;
            return false;
        }
        c->written = span_equal(now.value, value_of(c->after));
        c->written_version = now.version;
        applied = applied && c->written;
    }
    return applied;
}

/* Reads a step's objects to learn the outcome of an undo request that got no definite response.
 * Returns false if they cannot be read. */
static bool recover_undo(struct directory_command *r, struct plan_step step)
{
    for (size_t i = 0; i < step.n; i++) {
        struct planned_change *c = step.changes[i];
        struct managed_object now;
        if (c->written && !read_again(r, c, &now))
            return false;
        c->written = c->written && !span_equal(now.value, value_of(c->before));
    }
    return true;
}

static size_t count_written(struct plan_step step)
{
    size_t n = 0;
    for (size_t i = 0; i < step.n; i++)
        n += step.changes[i]->written;
    return n;
}

/* Undoes one step, with retries. Returns false if the server does not answer, so that the caller
 * can give up on the remaining steps. */
static bool undo_step(struct directory_command *r, struct plan_step step)
{
    enum outcome_of_write outcome = WRITE_UNKNOWN;
    for (int i = 0; outcome == WRITE_UNKNOWN && i < ATTEMPTS_MAX; i++) {
        if (i && !recover_undo(r, step))
            return false;
        outcome = count_written(step) ? write_step(r, step, true) : WRITE_DONE;
    }
    if (outcome != WRITE_REFUSED || step.n == 1)
        return outcome != WRITE_UNKNOWN;
    /* The server refused to undo the step, so undo each half separately. If one change is the
     * cause, repeated halving isolates it in a few requests. Halving also helps if the undo is too
     * large for one transaction. That can happen even though the step itself fit, because deleting
     * a config reads more keys than creating it. */
    size_t cut = directory_find_where_to_split_large_txn(step), half = cut ? cut : step.n / 2;
    return undo_step(r, (struct plan_step){ step.changes + half, step.n - half }) &&
           undo_step(r, (struct plan_step){ step.changes, half });
}

/* Undoes the applied steps in reverse order, in two passes. The first pass restores the objects
 * that /v1/txn does not support, such as schemas, guards and quotas. The second undoes the
 * transactions. They come last because their old values may be valid only under the old schemas,
 * guards and quotas. */
static bool undo_steps(struct directory_command *r)
{
    bool answers = true;
    for (int transactions = 0; transactions < 2; transactions++)
        for (size_t i = r->steps.n; answers && i-- > 0;)
            if ((r->steps.items[i].changes[0]->kind->txn_kind != NULL) == transactions)
                answers = undo_step(r, r->steps.items[i]);
    return answers;
}

/* Restores the old values after a failed apply, and retries refused writes for as long as that
 * makes progress. Retries are needed because the order of the writes was chosen to satisfy the new
 * schemas. Under the old schemas, a value may be valid only after others have been restored. */
static void undo_all(struct directory_command *r)
{
    const struct plan_step all = { r->changes.items, r->changes.n };
    size_t left = count_written(all);
    bool hushed = cli_mute_errors(false);
    while (undo_steps(r) && count_written(all) < left) {
        left = count_written(all);
        cli_mute_errors(true);
    }
    cli_mute_errors(hushed);
}

static int undo(struct directory_command *r, size_t failed, enum outcome_of_write outcome)
{
    const struct plan_step all = { r->changes.items, r->changes.n };
    bool certain = outcome != WRITE_UNKNOWN || recover_step(r, r->steps.items[failed]);
    size_t written = count_written(all);
    cli_error(EXIT_REFUSED, "%s step %zu of %zu%s",
              outcome == WRITE_DONE ? "interrupted before" : "failed in", failed + 1, r->steps.n,
              written ? "; undoing what was applied" : "");
    undo_all(r);
    size_t left = count_written(all);
    for (size_t i = 0, shown = 0; i < all.n && shown < DIRECTORY_ERRORS_MAX; i++) {
        if (all.changes[i]->written)
            cli_error(EXIT_REFUSED, "not undone: %s", label_of(r, all.changes[i]));
        shown += all.changes[i]->written;
    }
    if (!certain)
        cli_error(EXIT_REFUSED, "step %zu got no definite response, and may have been applied",
                  failed + 1);
    if (!written && !certain)
        return cli_error(EXIT_PARTLY_APPLIED, "the directory may be partly applied; confman "
                                              "plan shows the present state");
    if (left || !certain)
        return cli_error(EXIT_PARTLY_APPLIED,
                         "the directory may be partly applied: %zu of %zu changes were undone; "
                         "confman plan shows the present state",
                         written - left, written);
    return written ? cli_error(EXIT_REFUSED, "all %zu applied changes were undone", written)
                   : cli_error(EXIT_REFUSED, "nothing was changed");
}

static size_t report_differences(struct directory_command *r,
                                 const struct directory_objects *before,
                                 const struct directory_objects *stored)
{
    size_t n = 0;
    for (size_t i = 0; i < r->desired.n + stored->n; i++) {
        bool in_file = i < r->desired.n;
        const struct managed_object *x =
            in_file ? &r->desired.items[i] : &stored->items[i - r->desired.n];
        const struct managed_object *other =
            directory_objects_find(in_file ? stored : &r->desired, x->kind, x->name);
        /* What others have added is not the directory's, unless the apply has deleted it. */
        bool differs = in_file ? x->file && directory_object_needs_write_or_delete(r, other, x)
                               : !other && directory_objects_find(before, x->kind, x->name) &&
                                     directory_object_needs_write_or_delete(r, x, NULL) &&
                                     !directory_project_lists(r, x);
        if (differs && ++n <= DIRECTORY_ERRORS_MAX)
            cli_error(EXIT_DRIFT, "%s was changed by someone else",
                      directory_object_label(x->kind, x->name, &r->scratch));
    }
    return n;
}

/* Compares the cluster with the directory again after the apply. The apply's version checks covered
 * only the objects that it wrote. An object that needed no write may have changed meanwhile, for
 * example because a concurrent apply was undone. */
static int compare_again(struct directory_command *r)
{
    /* Keep the old list, because r->changes points into it. */
    const struct directory_objects first = r->current;
    r->current = (struct directory_objects){ 0 };
    size_t warned = r->warnings.n;
    bool hushed = cli_mute_errors(true);
    int status = directory_fetch_current_state(r);
    cli_mute_errors(hushed);
    while (warned < r->warnings.n) /* A new flag may have inherited a switch that is off. */
        cli_error(EXIT_DONE, "warning: %s", r->warnings.items[warned++]);
    size_t n = status == EXIT_DONE ? report_differences(r, &first, &r->current) : 0;
    VEC_CLOSE(&r->current, &cli_heap);
    r->current = first;
    /* Only warn, because the apply may have removed the caller's own read permission. */
    if (status != EXIT_DONE)
        cli_error(EXIT_DONE, "warning: all changes were written, but the cluster could not be "
                             "read again; check it with confman plan");
    return n ? cli_error(EXIT_DRIFT,
                         "all changes were written, but the cluster differs from the directory "
                         "again (objects: %zu); see confman plan",
                         n)
             : EXIT_DONE;
}

static int write_all(struct directory_command *r)
{
    catch_signals();
    /* A plan with only one step was shown to the user as atomic, so that step must never be split
     * into several transactions. */
    r->keeps_steps |= r->steps.n == 1;
    for (size_t i = 0; i < r->steps.n;) {
        if (interrupted)
            return undo(r, i, WRITE_DONE);
        enum outcome_of_write outcome = write_step(r, r->steps.items[i], false);
        if (outcome == WRITE_DONE)
            i++;
        else if (directory_should_retry_as_smaller_txns(r, r->steps.items[i]))
            directory_split_large_txn_in_two(r, i);
        else
            return undo(r, i, outcome);
    }
    return compare_again(r);
}

/* ---- drafts and rollouts ---- */

static int refuse_conflicts(const struct directory_command *r)
{
    for (size_t i = 0; i < r->warnings.n && i < DIRECTORY_ERRORS_MAX; i++)
        cli_error(EXIT_REFUSED, "%s", r->warnings.items[i]);
    return cli_error(EXIT_REFUSED,
                     "nothing was changed; change the files or their \"owns\", or add "
                     "--force to override that");
}

static int check_proposal(struct directory_command *r)
{
    const char *obstacle = directory_check_fits_draft(r, option_flag(&r->options, "rollout"));
    return obstacle
               ? cli_error(EXIT_REFUSED, "%s; split the change into separate applies", obstacle)
               : EXIT_DONE;
}

/* Fails if an active rollout is changing an object whose stored value already matches the
 * directory. That happens when the user reverts the Git commit that started the rollout. The plan
 * then has no write for this object, so the server would report no conflict, and the rollout would
 * continue unnoticed. */
static int check_rollouts(struct directory_command *r)
{
    for (size_t i = 0; i < r->rolling.n; i++)
        if (r->rolling.items[i].unplanned)
            return cli_error(EXIT_REFUSED, "rollout %s",
                             directory_describe_active_rollout(&r->rolling.items[i], &r->scratch));
    return EXIT_DONE;
}

/* Starts a rollout, creates a draft, or brings the directory's open draft up to date. */
static int propose(struct directory_command *r, const char *proposal, int64_t *id,
                   const char **done)
{
    const struct jdoc *answer, *open = NULL;
    const struct plan_step all = { r->changes.items, r->changes.n };
    bool drafts = option_flag(&r->options, "draft");
    int status = drafts ? directory_find_open_draft(r, &open) : EXIT_DONE;
    long long old = jdoc_get_uint(open, "id", 0);
    if (old && !all.n)
        cli_error(EXIT_DONE,
                  "warning: draft %lld of this directory is no longer needed; close it with "
                  "confman draft reject %lld",
                  old, old);
    *id = all.n ? old : 0;
    *done = !old ? "Created" : jdoc_get_bool(open, "same") ? "Kept" : "Updated";
    if (jdoc_get_bool(open, "same") && r->change_log.len)
        cli_error(EXIT_DONE,
                  "note: draft %lld has these changes already, so it keeps its approvals and its "
                  "original commit and change log",
                  old);
    if (status != EXIT_DONE || !all.n || jdoc_get_bool(open, "same"))
        return status;
    const char *path = old ? arena_format(&r->scratch, "/v1/drafts/%lld?revision=%lld", old,
                                          (long long)jdoc_get_uint(open, "revision", 0))
                           : arena_format(&r->scratch, "/v1/%ss%s", proposal,
                                          r->options.dry_run ? "?dry_run=true" : "");
    struct span body =
        drafts ? directory_build_draft_body(r, all) : directory_build_txn_body(r, all, false);
    status = directory_send_request(r, old ? "PUT" : "POST",
                                    directory_add_cli_options_to_url_query(r, path), body, &answer);
    *id = r->options.dry_run ? 0 : jdoc_get_uint(answer, "id", 0);
    status = directory_print_server_error(r, status);
    return r->uncertain ? cli_error(EXIT_PARTLY_APPLIED,
                                    "there was no definite response, so the %s may exist; see "
                                    "confman %s list before you apply again",
                                    proposal, proposal)
                        : status;
}

/* ---- the command ---- */

static const char *find_plan_mismatch(struct directory_command *r, const struct jdoc *saved)
{
    const struct jdoc *changes = jdoc_get_typed(saved, "changes", JDOC_ARRAY);
    if (!changes || !jdoc_get_bool(saved, "valid"))
        return "is not a valid plan of confman plan --out";
    if (!span_equal(jdoc_get_text(saved, "cluster_id"), r->cluster_id))
        return jdoc_get(saved, "cluster_id") ? "was made for another cluster"
                                             : "does not name its cluster";
    if (!span_equal(jdoc_get_text(saved, "directory_digest"),
                    directory_hash_objects(&r->desired, r->arena)))
        return "is out of date: the directory has changed since";
    if (!span_equal(jdoc_get_text(saved, "cluster_digest"),
                    directory_hash_objects(&r->current, r->arena)))
        return "is out of date: the cluster has changed since, or the directory owns other objects";
    if (changes->n != r->changes.n)
        return "is out of date: the directory owns other objects";
    if (jdoc_get_bool(saved, "atomic") && r->steps.n > 1)
        return "is atomic, but with this change log or commit the changes take several steps";
    return NULL;
}

/* Returns an error message if the changes now affect an environment that the saved plan does not
 * list, such as a new child environment. A plan saved by a read-only user lists no environments at
 * all, and always passes. */
static const char *find_new_reach(struct directory_command *r, const struct jdoc *saved)
{
    const struct jdoc *listed = jdoc_get_typed(saved, "reaches", JDOC_ARRAY);
    for (size_t i = 0; listed && listed->n && i < r->reaches.n; i++) {
        struct span name = r->reaches.items[i].environment;
        uint32_t k = 0;
        while (k < listed->n && !span_equal(jdoc_get_text(&listed->items[k], "environment"), name))
            k++;
        if (k == listed->n)
            return arena_format(r->arena,
                                "is out of date: the changes now also reach environment %.*s",
                                SPAN_ARG(name));
    }
    return NULL;
}

static int read_saved_plan(struct directory_command *r, const char *file)
{
    struct buf text;
    buf_open(&text, &cli_heap);
    int status = door_file(file, &text);
    r->saved_plan = directory_parse_json(arena_take(r->arena, &text), r->arena);
    return status;
}

static int check_saved_plan(struct directory_command *r,
                            const char *(*find_mismatch)(struct directory_command *,
                                                         const struct jdoc *))
{
    const char *file = option_text(&r->options, "plan");
    const char *why = file ? find_mismatch(r, r->saved_plan) : NULL;
    return why ? cli_error(EXIT_REFUSED, "%s %s; run confman plan again", file, why) : EXIT_DONE;
}

static void print_result(struct directory_command *r, const char *proposal, int64_t id,
                         const char *done)
{
    bool applied = !r->options.dry_run && !proposal;
    struct buf b;
    struct jsonw w = { .out = &b };
    if (r->options.json) {
        buf_open(&b, &cli_heap);
        jsonw_object(&w);
        jsonw_put_bool(&w, "applied", applied);
        if (id)
            jsonw_put_number(&w, proposal, id);
        directory_write_plan_json(r, true, &w);
        jsonw_object_end(&w);
        print_json(&b);
    } else if (r->options.dry_run) {
        puts("dry run: nothing was changed");
    } else if (id) {
        printf("%s %s %lld; see confman %s %s %lld\n", done, proposal, (long long)id, proposal,
               option_flag(&r->options, "draft") ? "show" : "status", (long long)id);
    } else if (r->changes.n) {
        puts("Applied.");
    }
}

static int prepare(struct directory_command *r)
{
    const struct options *o = &r->options;
    const char *proposal = cli_change_way(o);
    int status = option_text(o, "plan") ? read_saved_plan(r, option_text(o, "plan")) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = directory_build_plan(r);
    if (status == EXIT_DONE && r->needs_force)
        status = refuse_conflicts(r);
    if (status == EXIT_DONE && option_flag(o, "draft"))
        directory_join_steps(r);
    if (status == EXIT_DONE)
        status = check_saved_plan(r, find_plan_mismatch);
    if (status == EXIT_DONE)
        status = check_rollouts(r);
    if (status == EXIT_DONE && proposal)
        status = check_proposal(r);
    r->keeps_steps = (proposal && r->steps.n == 1) || jdoc_get_bool(r->saved_plan, "atomic");
    if (status == EXIT_DONE)
        status = directory_print_server_error(r, directory_dry_run_plan_steps(r, proposal != NULL));
    return status == EXIT_DONE ? check_saved_plan(r, find_new_reach) : status;
}

static int apply(struct directory_command *r)
{
    const struct options *o = &r->options;
    const char *proposal = cli_change_way(o), *done = NULL;
    int64_t id = 0;
    int status = prepare(r);
    if (status != EXIT_DONE)
        return status;
    if (!o->json)
        directory_print_plan_text(r, true);
    if (fflush(stdout) != 0 || ferror(stdout))
        return cli_error(EXIT_REFUSED, "standard output cannot be written; nothing was changed");
    /* Send a rollout to the server even with --dry-run, because the rollout API performs the dry
     * run itself. */
    if (proposal && (!o->dry_run || option_flag(o, "rollout")))
        status = propose(r, proposal, &id, &done);
    else if (r->changes.n && !o->dry_run)
        status = write_all(r);
    if (status != EXIT_DONE)
        return status;
    directory_record(r, proposal != NULL);
    print_result(r, proposal, id, done);
    if (!id || !option_flag(o, "wait"))
        return status;
    directory_disconnect(r);
    return cli_wait_for_rollout(o, id, true);
}

static void advise(struct directory_command *r)
{
    bool is_told = r->has_way;
    if (directory_may_only_propose(r))
        r->error_code = SPAN("guard_approvals");
    bool rollout = span_is(r->error_code, "guard_rollout");
    if (span_is(r->error_code, "rollout_reaches_nobody"))
        cli_error(EXIT_REFUSED, "apply it without --rollout; if a guard requires one, add --now");
    if (!rollout && !span_is(r->error_code, "guard_approvals"))
        return;
    const char *obstacle = directory_explain_no_draft(r, rollout);
    if (obstacle)
        cli_error(EXIT_REFUSED, "this needs a %s, but %s", rollout ? "rollout" : "draft", obstacle);
    else if (!is_told)
        (void)cli_print_working_command(&r->options, rollout ? "rollout" : "draft");
}

int directory_run_apply_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    directory_init_command_state(&r, o, arena);
    int status = apply(&r);
    if (status == EXIT_REFUSED)
        advise(&r);
    directory_free_command_state(&r);
    return status;
}
