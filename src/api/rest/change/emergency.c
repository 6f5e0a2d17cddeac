/* The parameter ?emergency= of the routes that change several keys. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/restore/emergency.h"

#define LOG_PREFIX "emergency: "

enum err emergency_read_reason(struct change_set *c, struct span value, const char **detail)
{
    c->emergency = http_trim(value);
    *detail = "an emergency needs a reason, as UTF-8 text of at most 200 bytes";
    return c->emergency.len && value.len <= EMERGENCY_REASON_MAX && utf8_valid(value)
               ? ERR_OK
               : ERR_BAD_REQUEST;
}

const char *emergency_check_way(const struct change_set *c)
{
    if (c->as || c->in_parts)
        return "an emergency is one change that takes effect at once, so it excludes a draft, a "
               "rollout and parts";
    if (c->secrets || c->services)
        return "an emergency takes no secrets and no services; change them separately, which "
               "needs no review";
    return NULL;
}

/* The change log outlasts the draft, so it has the reason too. */
void emergency_begin(struct rest_call *call, struct arena *arena)
{
    struct change_set *c = call->change;
    if (!c->emergency.len || call->consent.emergency)
        return;
    call->consent.emergency = true;
    c->log = utf8_truncate(ARENA_JOIN(arena, SPAN(LOG_PREFIX), c->emergency,
                                      span_text(c->log.len ? "; " : ""), c->log),
                           CHANGE_LOG_MAX);
    c->gathers |= !call->flag_switch; /* With a change log, half as many changes fit. */
}

bool emergency_prepare(struct change_set *c, const struct kv *kv, struct arena *arena,
                       struct http_answer *refusal)
{
    struct span project;
    struct jdoc *list;
    const char *why = NULL;
    enum err e = emergency_check(c, kv, arena, &project, &why);
    if (e == ERR_OK)
        e = change_list_items(c, false, arena, &list);
    if (e == ERR_OK)
        e = emergency_add_record(c, project, list, kv, arena);
    if (e != ERR_OK)
        http_build_error(e, why, arena, refusal);
    return e == ERR_OK;
}

bool emergency_would_work(const struct rest_call *call, const struct change_set *c,
                          const struct kv *kv, struct arena *arena)
{
    struct config_write_options consent = call->consent;
    struct change_set tried = *c;
    struct config_errors faults = { 0 };
    struct span project;
    const char *unused;
    tried.consent = &consent;
    consent.emergency = true;
    if (!consent.restores || call->rollout || call->consent.emergency || c->as || c->secrets ||
        emergency_check(&tried, kv, arena, &project, &unused) != ERR_OK)
        return false;
    if (change_set_exceeds_one_txn(c)) /* Its validation takes several steps. */
        return true;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2 * c->n);
    struct kv_txn txn = { .success = ops };
    for (size_t i = 0; i < c->n; i++)
        txn.n_success += change_append_kv_ops(c, &c->items[i], arena, ops + txn.n_success);
    return config_validate_txn(c->world, &consent, kv, &txn, arena, NULL, &faults) == ERR_OK;
}
