/* Stores the facts that no other key shows, as JSON under "confman/timeline/TYPE/NAME". */
#include "core/event/event_int.h"
#include "base/format.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/secret/secret.h"
#include "core/txn/txn.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

static void delete_oldest_if_full(struct txn *t, const struct kv *kv, struct span prefix)
{
    struct kv_range oldest = { .key = prefix,
                               .range_end = kv_prefix_end(prefix, t->arena),
                               .limit = 1,
                               .order = KV_ORDER_ASCEND,
                               .target = KV_BY_MOD };
    struct kv_range_result found;
    if (kv_count(kv, prefix, oldest.range_end) < EVENT_RECORDS_MAX)
        return;
    /* Each record of one transaction must replace another one. */
    oldest.limit += (int64_t)t->n_ops;
    for (size_t i = 0, n = kv_range(kv, &oldest, t->arena, &found) == ERR_OK ? found.n : 0; i < n;
         i++) {
        size_t k = 0;
        struct span key = kv_key(found.items[i]);
        while (k < t->n_ops &&
               !(t->ops[k].type == KV_OP_DELETE && span_equal(t->ops[k].del.key, key)))
            k++;
        if (k == t->n_ops) {
            txn_delete(t, arena_copy(t->arena, key), SPAN_NONE);
            return;
        }
    }
}

bool event_record(struct txn *t, const struct kv *kv, const struct event *e, struct span name)
{
    struct span prefix =
        ARENA_JOIN(t->arena, keys_prefix(KEYS_TIMELINE), event_type(e->kind, t->arena), SPAN("/"));
    struct span key = ARENA_JOIN(t->arena, prefix, name);
    struct buf b;
    struct jsonw w;
    if (kv_get(kv, key, 0))
        return false;
    buf_open(&b, t->arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "project", e->project);
    jsonw_put_text_if_set(&w, "environment", e->environment);
    jsonw_put_text_if_set(&w, "object", e->object);
    jsonw_put_text_if_set(&w, "actor", e->actor);
    jsonw_put_text_if_set(&w, "reason", utf8_truncate(e->reason, EVENT_DETAILS_MAX));
    jsonw_put_text_if_set(&w, "details", utf8_truncate(e->details, EVENT_DETAILS_MAX));
    jsonw_put_texts_if_set(&w, "keys", e->keys.items, e->keys.n);
    jsonw_object_end(&w);
    txn_require_mod_revision(t, key, 0);
    delete_oldest_if_full(t, kv, prefix);
    txn_put(t, key, &b);
    return true;
}

struct events event_derive_record(const struct event_write *w)
{
    struct span name = w->rest, type = span_cut(&name, '/');
    const struct jdoc *doc = event_parse_object(w->now, w->arena);
    const struct jdoc *list = jdoc_get_typed(doc, "keys", JDOC_ARRAY);
    struct event e = w->base;
    for (e.kind = 0; e.kind < EVENT_KINDS && !event_list_has(type, e.kind);)
        e.kind++;
    if (!doc || e.kind == EVENT_KINDS)
        return (struct events){ NULL, 0 };
    e.project = jdoc_get_text(doc, "project");
    e.environment = jdoc_get_text(doc, "environment");
    e.object = jdoc_get_text(doc, "object");
    e.actor = jdoc_get_text(doc, "actor");
    e.reason = jdoc_get_text(doc, "reason");
    e.details = jdoc_get_text(doc, "details");
    struct span *keys = ARENA_ARRAY(w->arena, struct span, list ? list->n + 1 : 1);
    for (e.keys.items = keys; list && e.keys.n < list->n; e.keys.n++)
        keys[e.keys.n] = list->items[e.keys.n].text;
    /* A rotation is that of a secret, whose namespace is given as the project. */
    if (event_first_of_kind(e.kind) == EVENT_ROTATION_DONE && e.project.len) {
        e.name_space = e.project;
        keys[e.keys.n++] = secret_store_key(e.name_space, e.object, w->arena);
    }
    return event_list_of_one(e, w->arena);
}
