/* Explains whether guards would refuse an action that the user's roles allow. */
#include "base/format.h"
#include "core/config/guard/explain.h"
#include "node/config/config.h"
#include "node/explain/explain_int.h"

static const char *remedy_for(enum err e)
{
    if (e == ERR_GUARD_APPROVALS)
        return "propose the change as a draft, and have it approved: see confman help draft";
    if (e == ERR_GUARD_ROLLOUT)
        return "roll the change out (see confman help rollout), or have a user with the verb "
               "approve make it with --now";
    if (e == ERR_GIT_ONLY)
        return "change the files in Git, and open a pull request";
    if (e == ERR_GUARD_RAW)
        return "use confman config or confman flag instead of a raw write; in an emergency, root "
               "can grant the verb override in the guarded environments";
    return "ask root to check the guards: confman guard list";
}

/* Sets the result to a refusal by a guard. `name` is NULL if the caller is not allowed to see the
 * guard's name. */
static void refuse(struct can_i_evaluation *x, enum err e, const struct span *name, const char *why)
{
    struct can_i_result *r = &x->result;
    struct span *names = ARENA_NEW(x->arena, struct span);
    *names = name ? arena_copy(x->arena, *name) : SPAN_NONE;
    *r = (struct can_i_result){
        .decided_by = "guard",
        .names = names,
        .n_names = name != NULL,
        .reason = arena_format(x->arena, "%s, but %s%s refuses it: %s", r->reason,
                               name ? "guard " : "a guard",
                               can_i_format_quoted_name_list(names, name != NULL, x->arena), why),
        .remedy = remedy_for(e),
    };
}

static void add_note(struct can_i_evaluation *x, const char *note)
{
    if (!strstr(x->result.reason, note))
        x->result.reason = arena_format(x->arena, "%s%s", x->result.reason, note);
}

static const struct config_callbacks *callbacks_of_user(const struct can_i_evaluation *x)
{
    return explain_user_callbacks(x->node, x->machine, x->query->user, x->arena);
}

static bool puts_below(const struct request *r, enum keys_prefix_id prefix)
{
    return r->type == REQUEST_PUT && span_starts(r->put.key, keys_prefix(prefix));
}

static void check_raw(struct can_i_evaluation *x, struct request r, struct arena *scratch)
{
    const struct kv *kv = x->node->machine.kv;
    struct span name;
    struct config_callbacks user = *callbacks_of_user(x);
    if (!auth_enabled(x->node->machine.auth))
        user.permits = NULL; /* While authentication is disabled, nobody can override a guard. */
    bool guarded = guards_must_check_raw_kv_write(user.links, kv, &r);
    if (guarded && puts_below(&r, KEYS_FLAGSET))
        r.put.value = links_define_referenced_rules(user.links, scratch);
    enum guard_raw_verdict verdict =
        guarded ? guard_check_raw_write(&user, kv, &r, NULL, scratch) : GUARD_RAW_ALLOWED;
    if (verdict != GUARD_RAW_REFUSED) {
        if (guarded && puts_below(&r, KEYS_ENV))
            add_note(x, ", unless a new parent changes a value whose guard refuses raw writes");
        if (span_is(x->query->verb, "override") || verdict == GUARD_RAW_OVERRIDDEN)
            add_note(x, verdict == GUARD_RAW_OVERRIDDEN
                            ? ", and the user may override the guards that refuse raw writes"
                            : ", and no guard refuses raw writes, so nothing is overridden");
        return;
    }
    struct span key = x->query->kind == CAN_I_KEY ? x->query->resource : x->action.key;
    bool named = guard_forbids_raw_write(x->caller, kv, key, scratch, &name);
    refuse(x, ERR_GUARD_RAW, named ? &name : NULL, "the write is raw");
    if (!user.permits)
        x->result.remedy =
            "change the guard: nobody can override it while authentication is disabled";
}

static void check_change(struct can_i_evaluation *x, struct kv_op op, int64_t approvals)
{
    struct config_write_options options = { .approvals = approvals, .user = x->query->user };
    struct config_errors errors = { 0 };
    enum err e =
        config_check_guards(x->caller, &options, x->node->machine.kv, op, x->arena, &errors);
    if (e == ERR_OK)
        return;
    const struct config_error *f = &errors.items[0];
    const char *why = arena_text(x->arena, f->message);
    if (e == ERR_GUARD_APPROVALS || e == ERR_GUARD_ROLLOUT)
        why = arena_format(x->arena, "changes to what environment %.*s reads need %s",
                           SPAN_ARG(f->environment),
                           e == ERR_GUARD_ROLLOUT ? "a rollout" : "approvals");
    refuse(x, e, f->by ? &f->name : NULL, why);
}

static void check_approval(struct can_i_evaluation *x)
{
    if (!auth_enabled(x->node->machine.auth))
        return;
    struct config_callbacks user = *callbacks_of_user(x);
    const struct kv *kv = x->node->machine.kv;
    bool drafts = draft_caller_is_valid_approver_of_key(&user, kv, x->action.key, x->arena);
    enum wave_approval waves =
        rollout_check_caller_may_approve_waves(&user, kv, x->action.key, x->arena);
    if (drafts && waves == WAVES_REFUSED)
        add_note(x, ", for drafts, but not for the waves of the rollout that a guard requires");
    if (!drafts && waves == WAVES_ALLOWED)
        add_note(x, ", for the waves of the rollout that a guard requires, but not for drafts");
    if (drafts || waves == WAVES_ALLOWED)
        return;
    refuse(x, ERR_GUARD_APPROVALS, NULL,
           "the change reaches guarded values that the user may not approve, so the approval "
           "would not count");
    x->result.remedy = "as root, grant approve in the guarded environments; a dry run of the "
                       "change lists them";
}

static void check_schema(struct can_i_evaluation *x, struct span key)
{
    struct config_error f;
    if (!auth_enabled(x->node->machine.auth) ||
        !guard_forbids_schema_change(callbacks_of_user(x), x->node->machine.kv, key, x->arena, &f))
        return;
    x->result.allowed = false;
    x->result.reason =
        arena_format(x->arena, "%s, but %.*s", x->result.reason, SPAN_ARG(f.message));
    x->result.remedy = "as root, grant admin in that environment";
}

void can_i_evaluate_guards_for_action(struct can_i_evaluation *evaluation)
{
    const struct explain_action *a = &evaluation->action;
    struct arena scratch;
    if (a->on_draft && a->draft == DRAFT_PUBLISH) {
        check_change(evaluation, (struct kv_op){ .type = KV_OP_PUT, .put = { .key = a->key } },
                     GUARD_APPROVALS_MAX);
        if (evaluation->result.allowed)
            add_note(evaluation, ", for a draft that has all required approvals");
    }
    if (a->on_draft && a->draft == DRAFT_APPROVE)
        check_approval(evaluation);
    if (evaluation->query->kind == CAN_I_CONFIG && span_is(evaluation->query->verb, "admin"))
        check_schema(evaluation, ARENA_JOIN(evaluation->arena, keys_prefix(KEYS_SCHEMA),
                                            evaluation->query->resource));
    arena_open(&scratch, evaluation->arena->alloc);
    for (size_t i = 0; i < a->n_requests && evaluation->result.allowed; i++) {
        const struct request *r = &a->requests[i];
        if (evaluation->query->kind == CAN_I_KEY || span_is(evaluation->query->verb, "override"))
            check_raw(evaluation, *r, &scratch);
        else if (r->type == REQUEST_TXN && r->txn.n_success)
            check_change(evaluation, r->txn.success[0], 0);
        else if (r->type == REQUEST_PUT && span_is(evaluation->query->verb, "admin"))
            check_change(evaluation, (struct kv_op){ .type = KV_OP_PUT, .put = r->put }, 0);
    }
    arena_close(&scratch);
}
