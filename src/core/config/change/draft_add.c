/* Adds changes to a draft. That is an edit which keeps the changes of all other keys. */
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/segments.h"

/* The draft keeps its environment, so a new item must name the one that the request meant. */
static void write_new_item(struct jsonw *w, const struct jdoc *item, const struct change *x)
{
    struct span environment = change_subject_of(x->key).environment;
    if (span_starts(x->key, keys_prefix(KEYS_FLAGSET)))
        environment = span_from(x->key, keys_prefix(KEYS_FLAGSET).len);
    jsonw_object(w);
    for (const struct jdoc *field = item->items; field < item->items + item->n; field++) {
        jsonw_key(w, field->name);
        config_write_jdoc_as_json(w, field);
    }
    if (!jdoc_get(item, "environment"))
        jsonw_put_text_if_set(w, "environment", environment);
    jsonw_object_end(w);
}

/* An edit bases all changes on the present values, which must not hide a conflict. */
static void write_kept_items(struct jsonw *w, struct change_set *c, const struct draft *old,
                             const struct kv *kv, struct arena *arena)
{
    struct change_set stored = draft_stored_changes(c, old, arena);
    const char **conflicts = draft_find_conflicts(&stored, old, kv, arena).why;
    change_set_sort_by_key(c, arena);
    for (size_t i = 0; i < stored.n; i++) {
        if (change_set_find(c, stored.items[i].key))
            continue;
        if (conflicts[i])
            draft_add_error(c, ERR_CONFLICT, conflicts[i]);
        config_write_jdoc_as_json(w, &old->changes->items[i]);
    }
}

static void add_to(struct change_set *c, const struct draft *old, const struct kv *kv,
                   struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *list;
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (size_t i = 0; i < c->n; i++)
        write_new_item(&w, &c->list->items[i], &c->items[i]);
    write_kept_items(&w, c, old, kv, arena);
    jsonw_array_end(&w);
    if (jdoc_read_large(arena_take(arena, &b), arena, &list, &fault) != ERR_OK ||
        list->n > TXN_CHANGES_MAX)
        draft_add_error(c, ERR_CHANGES, "adding works up to 120 changes: use confman draft edit");
    if (c->n_faults)
        return;
    c->list = list;
    c->environment = arena_copy(arena, old->environment);
    c->log = c->log.len ? c->log : arena_copy(arena, old->log);
    c->draft->title = c->draft->title.len ? c->draft->title : arena_copy(arena, old->title);
    change_set_parse_items(c, arena);
}

void draft_parse_proposal(struct change_set *c, const struct draft *old, const struct kv *kv,
                          struct arena *arena)
{
    change_set_parse_new_items(c, kv, arena);
    c->draft->given = c->list;
    if (!old || !c->draft->adds || c->n_faults)
        return;
    draft_add_error_if_failed(c, draft_authorize_view(c, old, arena));
    if (!c->n_faults && (old->state == DRAFT_REJECTED || old->state == DRAFT_PUBLISHED))
        draft_add_error(c, ERR_DRAFT_STATE, "it is published or rejected: propose a new one");
    if (!c->n_faults)
        add_to(c, old, kv, arena);
}
