/* Refuses the writes that would switch a flag on, and that planning cannot correct
 * (change/flag_write.h): deletions, and raw puts, whose responses have no room for a warning. */
#include "base/format.h"
#include "core/config/change/flag_hash.h"
#include "core/config/change/flag_write.h"
#include "core/config/check_int.h"
#include "core/config/config_int.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"

/* Makes the transaction fail if the flag is switched off before it commits. */
static void require_unchanged(struct validator *c, struct span key)
{
    const struct kv_txn *txn = c->impact.txn;
    const struct kv_version *now = kv_get(c->kv, key, 0);
    if (txn->n_success > KV_OPS_MAX)
        return;
    for (size_t i = 0; i < txn->n_compares; i++)
        if (txn->compares[i].target == KV_IF_MOD && span_equal(txn->compares[i].key, key))
            return;
    read_set_add(&c->seen, key, now ? now->mod_revision : 0);
}

static const char *judge_raw_put(struct validator *c, const struct kv_put *put)
{
    const struct kv_version *v = flag_find_effective(c->kv, put->key, c->scratch);
    struct span now = v ? kv_value(v) : SPAN_NONE;
    if (put->ignore_value ||
        flagset_keep_off(now, put->value, false, c->scratch).data == put->value.data)
        return NULL;
    return flagset_switch_of(now, c->scratch) != FLAG_IS_ON
               ? "the flag is switched off; change it with confman flag set, which leaves it off, "
                 "or run confman flag enable first"
               : "a flag that is off must have its off variant as its default; write it with "
                 "confman flag set, or use confman flag disable";
}

void config_check_flag_switch(struct validator *c, const struct kv_op *op, struct span key)
{
    struct config_error f = { .by = NULL };
    const char *why = NULL;
    if (!span_starts(key, keys_prefix(KEYS_FLAG)))
        return;
    require_unchanged(c, key);
    if (c->consent->forced) /* A mirror's raw writes are forced. */
        return;
    if (op->type == KV_OP_PUT)
        why = c->consent->raw ? judge_raw_put(c, &op->put) : NULL;
    else if (flag_hides_one_that_is_on(c->kv, c->impact.txn, key, c->scratch))
        why = "the flag is switched off, and the one that it would inherit is on; run confman flag "
              "enable first, or use force=true";
    if (!why)
        return;
    (void)flagset_key_split(arena_copy(c->arena, key), &f.environment, &f.key);
    f.message = span_text(why);
    add_error(c, ERR_FLAG_OFF, &f);
}
