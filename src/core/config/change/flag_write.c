/* Completes the planned write of a flag from the flag that is in effect. */
#include "core/config/change/flag_write.h"
#include "base/format.h"
#include "base/name.h"
#include "base/text.h"
#include "core/config/change/flag_hash.h"
#include "core/config/config_int.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/flagset/switch.h"
#include "core/rollout/rollout.h"

enum { NAME_SHOWN_MAX = 60 };

/* ---- notes ---- */

static void note(struct flag_list *list, struct span entry)
{
    size_t len = strlen(list->text);
    list->n++;
    if ((len ? len + 2 : 0) + entry.len >= sizeof(list->text)) {
        list->unnamed++;
        return;
    }
    if (len) {
        memcpy(list->text + len, ", ", 2);
        len += 2;
    }
    memcpy(list->text + len, entry.data, entry.len);
    list->text[len + entry.len] = 0;
}

static void append_list(struct flag_list *list, const struct flag_list *more)
{
    size_t n = list->n, unnamed = list->unnamed;
    if (!more->n)
        return;
    note(list, span_text(more->text));
    list->unnamed = unnamed + (list->unnamed > unnamed ? more->n : more->unnamed);
    list->n = n + more->n;
}

void flag_notes_add(struct flag_notes *notes, const struct flag_notes *more)
{
    append_list(&notes->stay_off, &more->stay_off);
    append_list(&notes->off_variants, &more->off_variants);
}

static struct span name_of(struct span key)
{
    struct span environment, name = key;
    (void)flagset_key_split(key, &environment, &name);
    return name;
}

static const char *list_text(const struct flag_list *list, struct arena *arena)
{
    return list->unnamed ? arena_format(arena, "%s and %zu more", list->text, list->unnamed)
                         : list->text;
}

const char *flag_notes_text(const struct change_set *c, struct arena *arena)
{
    const struct flag_list *off = &c->flags.stay_off, *chosen = &c->flags.off_variants;
    const char *text = NULL;
    if (off->n)
        text = arena_format(arena, "%s %s %s switched off; confman flag enable switches %s on",
                            off->n > 1 ? "flags" : "flag", list_text(off, arena),
                            off->n > 1 ? "stay" : "stays", off->n > 1 ? "one" : "it");
    if (chosen->n)
        text = arena_format(arena,
                            "%s%sthe off variant %s; to choose another, use confman flag set "
                            "--off-variant or metadata." FLAG_OFF_VARIANT,
                            text ? text : "", text ? "; " : "", list_text(chosen, arena));
    return text;
}

static void note_off_variant(struct change_set *c, struct span key, struct span now,
                             struct span given, struct span stored, struct arena *arena)
{
    struct span off = flagset_off_variant(stored, arena), was = flagset_off_variant(now, arena);
    if (off.data && !flagset_off_variant(given, arena).data && !(was.data && span_equal(was, off)))
        note(&c->flags.off_variants,
             arena_format_span(arena, "of %.*s is \"%.*s\"", SPAN_ARG(name_of(key)),
                               SPAN_ARG(utf8_truncate(off, NAME_SHOWN_MAX))));
}

/* ---- attributes ---- */

/* Appends each padded attribute that a rule reads, as the name of a struct fval_member. */
static void find_padded(const struct fval *v, struct buf *out)
{
    const struct fval *name =
        v->type == FVAL_OBJECT && v->n == 1 ? fval_find(v, SPAN("var")) : NULL;
    if (name && name->type == FVAL_LIST && name->n)
        name = &name->items[0];
    struct fval_member found = { .name = name ? fval_span(name) : SPAN_NONE };
    if (name_error(found.name))
        buf_put(out, &found, sizeof(found));
    for (uint32_t i = 0; v->type >= FVAL_LIST && i < v->n; i++)
        find_padded(v->type == FVAL_LIST ? &v->items[i] : &v->members[i].value, out);
}

/* Returns the padded attributes as the names of an object, in which a lookup is fast. */
static struct fval padded_attributes(struct span json, struct arena *arena)
{
    static const char *const rules[] = { "targeting", "condition", "$evaluators" };
    char why[FLAG_WHY_MAX];
    struct fval all;
    struct buf found;
    buf_open(&found, arena->alloc);
    bool is_read = fval_read(json, arena, &all, why) == ERR_OK;
    for (size_t i = 0; is_read && i < sizeof(rules) / sizeof(*rules); i++) {
        const struct fval_member *rule = fval_find_member(&all, span_text(rules[i]));
        if (rule)
            find_padded(&rule->value, &found);
    }
    uint32_t n = (uint32_t)(found.len / sizeof(struct fval_member));
    struct fval_member *names = ARENA_ARRAY(arena, struct fval_member, n + 1);
    if (n)
        memcpy(names, found.data, found.len);
    buf_close(&found);
    return fval_make_object(names, n, arena);
}

const char *flag_check_attributes(const struct kv *kv, struct span key, struct span next,
                                  struct arena *arena)
{
    struct arena scratch;
    const char *refusal = NULL;
    arena_open(&scratch, arena->alloc);
    struct fval given = padded_attributes(next, &scratch);
    const struct kv_version *now = kv_get(kv, key, 0);
    now = now || !given.n ? now : flag_find_effective(kv, key, &scratch);
    struct fval known = padded_attributes(given.n && now ? kv_value(now) : SPAN("{}"), &scratch);
    for (uint32_t i = 0; i < given.n && !refusal; i++)
        if (!fval_find_member(&known, given.members[i].name))
            refusal =
                arena_format(arena, "the attribute \"%.*s\" starts or ends with a space; remove it",
                             SPAN_ARG(utf8_truncate(given.members[i].name, NAME_SHOWN_MAX)));
    arena_close(&scratch);
    return refusal;
}

/* ---- puts ---- */

/* A write that leaves a flag off ends its rollout, which only a writer who asks for "off" means. */
static bool must_wait_for_rollout(const struct change_set *c, struct span key)
{
    const struct config_write_options *meant = c->consent;
    return c->world && c->world->rollouts && meant && !c->draft && !meant->now &&
           !meant->as_draft && !meant->rollout &&
           rollout_find_active_by_changed_key(
               rollout_get_rollouts_still_in_effect(c->world->rollouts), key);
}

static struct span copy_over_off(struct span now, struct span copy, struct arena *arena)
{
    return flagset_keep_off(now, flagset_keep_off_variant(now, copy, arena), true, arena);
}

static struct span completed(struct change_set *c, struct span now, const struct change *x,
                             enum flag_origin origin, struct arena *arena)
{
    struct span next = x->value;
    if (origin == FLAG_SWITCHES_ON)
        return flagset_is_flag_switched_off(next, arena) ? flagset_clear_switch(next, arena) : next;
    if (origin == FLAG_SWITCHES_OFF)
        return flagset_switch_of(next, arena) == FLAG_SWITCHED_OFF
                   ? next
                   : flagset_set_switch(next, true, arena);
    bool was_off = flagset_switch_of(now, arena) != FLAG_IS_ON;
    if (origin == FLAG_WRITTEN) {
        next = flagset_complete(now, next, arena);
        if (next.data != x->value.data)
            note_off_variant(c, x->key, now, x->value, next, arena);
    } else if (was_off) {
        next = copy_over_off(now, next, arena);
    } else if (now.len && flagset_switch_of(next, arena) != FLAG_IS_ON) {
        change_set_warn(c, arena_format(arena,
                                        "this switches flag %.*s off; confman flag enable switches "
                                        "it on again",
                                        SPAN_ARG(utf8_truncate(name_of(x->key), FLAG_WHY_MAX))));
    }
    if (was_off && flagset_is_flag_switched_off(next, arena))
        note(&c->flags.stay_off, name_of(x->key));
    return next;
}

const char *flag_complete(struct change_set *c, const struct kv *kv, struct change *x,
                          enum flag_origin origin, struct arena *arena)
{
    struct arena scratch; /* Parsing takes many times the size of a definition. */
    char why[FLAG_WHY_MAX];
    const char *refusal =
        origin == FLAG_WRITTEN ? flag_check_attributes(kv, x->key, x->value, arena) : NULL;
    if (refusal || segment_is_key(x->key))
        return refusal;
    arena_open(&scratch, arena->alloc);
    const struct kv_version *now = flag_find_effective(kv, x->key, &scratch);
    struct span next = completed(c, now ? kv_value(now) : SPAN_NONE, x, origin, &scratch);
    bool changed = next.data != x->value.data;
    if (changed && origin == FLAG_WRITTEN && must_wait_for_rollout(c, x->key) &&
        flagset_is_flag_switched_off(next, &scratch) &&
        !flagset_is_flag_switched_off(x->value, &scratch))
        next = x->value; /* Validation refuses this, as it does any write during a rollout. */
    enum err e = changed && origin != FLAG_COPIED
                     ? flag_validate(name_of(x->key), next, &scratch, why)
                     : ERR_OK;
    if (e != ERR_OK)
        refusal = e == ERR_BODY_TOO_LARGE ? err_native_text(e) : arena_text(arena, span_text(why));
    else if (origin != FLAG_COPIED && (refusal = flag_pin_hash(kv, x->key, &scratch, &next)))
        refusal = arena_text(arena, span_text(refusal));
    if (next.data != x->value.data)
        x->value = arena_copy(arena, next);
    arena_close(&scratch);
    return refusal;
}

bool flag_has_switch_off(const struct kv_version *is, struct arena *arena)
{
    struct arena scratch;
    if (!is || is->tombstone || !span_starts(kv_key(is), keys_prefix(KEYS_FLAG)) ||
        segment_is_key(kv_key(is)))
        return false;
    arena_open(&scratch, arena->alloc);
    bool is_off = flagset_switch_of(kv_value(is), &scratch) == FLAG_SWITCHED_OFF;
    arena_close(&scratch);
    return is_off;
}

bool flag_is_only_switched_off(const struct kv_version *was, const struct kv_version *is,
                               struct arena *arena)
{
    struct arena scratch;
    if (!flag_has_switch_off(is, arena))
        return false;
    arena_open(&scratch, arena->alloc);
    bool is_same =
        !was || span_equal(copy_over_off(kv_value(is), kv_value(was), &scratch), kv_value(is));
    arena_close(&scratch);
    return is_same;
}

/* ---- deletions ---- */

bool flag_hides_one_that_is_on(const struct kv *kv, const struct kv_txn *txn, struct span key,
                               struct arena *arena)
{
    const struct kv_version *own = kv_get(kv, key, 0);
    struct span chain[ENVIRONMENT_LEVELS_MAX], environment, name;
    struct typed_value inherited;
    bool written;
    if (!own || !flagset_key_split(key, &environment, &name))
        return false;
    size_t n = environment_ancestry_after_txn(kv, txn, environment, 0, arena, chain);
    for (size_t i = 1; i < n; i++)
        if (config_lookup_after_txn(kv, txn, NULL, flagset_key(arena, chain[i], name), 0, &written,
                                    &inherited))
            return flagset_switch_of(kv_value(own), arena) != FLAG_IS_ON &&
                   flagset_switch_of(inherited.value, arena) == FLAG_IS_ON;
    return false;
}

bool flag_complete_implied(struct change_set *c, const struct kv *kv, struct change *x,
                           struct arena *arena)
{
    struct arena scratch;
    if (!span_starts(x->key, keys_prefix(KEYS_FLAG)))
        return true;
    if (!x->deletes)
        return !flag_complete(c, kv, x, FLAG_COPIED, arena);
    /* Without the flag, applications use the default in their code, which may be on. */
    const struct kv_version *own = kv_get(kv, x->key, 0);
    arena_open(&scratch, arena->alloc);
    bool stays = own && (flagset_switch_of(kv_value(own), &scratch) == FLAG_SWITCHED_OFF ||
                         flag_hides_one_that_is_on(kv, NULL, x->key, &scratch));
    arena_close(&scratch);
    if (stays)
        note(&c->flags.stay_off, name_of(x->key));
    return !stays;
}
