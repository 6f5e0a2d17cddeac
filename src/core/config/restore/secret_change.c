/* Parses the changes of secrets in a transaction, and has the node seal them. */
#include "core/config/restore/secret_change.h"
#include "base/format.h"

struct secret_writes *secret_writes_open(struct arena *arena)
{
    struct secret_writes *all = ARENA_NEW(arena, struct secret_writes);
    all->arena = arena;
    return all;
}

static struct span name_of(struct span key)
{
    return span_from(key, strlen(SECRET_ROOT));
}

static struct span namespace_of(struct span key)
{
    struct span rest = name_of(key);
    return span_cut(&rest, '/');
}

bool secret_writes_add_namespace(struct secret_writes *all, struct span key)
{
    for (size_t i = 0; i < all->n_namespaces; i++)
        if (span_equal(namespace_of(all->first_keys[i]), namespace_of(key)))
            return true;
    if (all->n_namespaces == SECRET_CHANGE_NAMESPACES_MAX)
        return false;
    all->first_keys[all->n_namespaces++] = arena_copy(all->arena, key);
    return true;
}

static void note_left(struct secret_writes *all, struct span name, const char *why)
{
    struct secret_left *left = all->left;
    while (left && !span_equal(left->key, name))
        left = left->next;
    if (!left && why && all->n_left++ < SECRETS_LEFT_NAMED_MAX) {
        left = ARENA_NEW(all->arena, struct secret_left);
        left->key = arena_copy(all->arena, name);
        all->last_left = *(all->left ? &all->last_left->next : &all->left) = left;
    }
    if (left)
        left->why = why;
}

bool secret_change_seal(struct change_set *c, const struct secret_change *s, struct change *x,
                        struct arena *arena)
{
    const char *why = NULL;
    /* The callback is missing if an edit has given the draft a secret since the request began. */
    enum err e = c->world->seal_secret
                     ? c->world->seal_secret(c->world->context, c, s, x, arena, &why)
                     : ERR_CONFLICT;
    if (e != ERR_OK)
        change_set_add_error(c, e, x->pointer,
                             arena_format(arena, "secret %.*s: %s", SPAN_ARG(name_of(x->key)),
                                          why ? why : err_native_text(e)));
    else if (c->secrets)
        note_left(c->secrets, name_of(x->key), why);
    return e == ERR_OK && x->value.len;
}

bool change_is_of_secret(const struct change *x)
{
    return span_starts(x->key, SPAN(SECRET_ROOT));
}

int64_t secret_record_version(struct span record)
{
    struct secret s;
    const struct secret_version *v = secret_read(record, &s) == ERR_OK ? secret_find(&s, 0) : NULL;
    return v && !v->deleted && !v->destroyed ? v->number : 0;
}

bool change_removes(const struct change *x)
{
    return x->deletes || (change_is_of_secret(x) && !x->fields && !secret_record_version(x->value));
}

/* ---- items of a transaction ---- */

static bool is_known_field(struct span name, bool deletes, bool of_draft)
{
    return span_is(name, "op") || span_is(name, "kind") || span_is(name, "namespace") ||
           span_is(name, "path") || span_is(name, "if_version") ||
           (!deletes && span_is(name, "data")) ||
           (of_draft &&
            (span_is(name, "fields") || span_is(name, "key") || span_is(name, "environment")));
}

const char *secret_change_read_item(const struct jdoc *item, bool of_draft, struct secret_change *s,
                                    struct change *x, const char **field, struct arena *arena)
{
    const struct jdoc *op = jdoc_get(item, "op"), *version = jdoc_get(item, "if_version");
    struct span name_space =
        jdoc_get(item, "namespace") ? jdoc_get_text(item, "namespace") : SPAN(SECRET_NAMESPACE);
    bool deletes = span_is(jdoc_get_text(item, "op"), "delete");
    *field = "op";
    if (op && !deletes && !span_is(jdoc_get_text(item, "op"), "set"))
        return "must be set or delete";
    for (uint32_t i = 0; i < item->n; i++)
        if (!is_known_field(item->items[i].name, deletes, of_draft)) {
            *field = arena_text(arena, item->items[i].name);
            return "unknown field; a secret has namespace, path, if_version and, to set it, data";
        }
    *field = "namespace";
    if (!secret_namespace_good(name_space))
        return "must have 1 to 64 bytes, no slash and no control characters";
    *field = "path";
    if (!secret_path_good(jdoc_get_text(item, "path")))
        return "must have 1 to 1024 bytes, no control characters and no empty part";
    x->key = secret_store_key(name_space, jdoc_get_text(item, "path"), arena);
    *field = "if_version";
    s->has_check = version != NULL;
    if (version && !jdoc_to_uint(version, &s->check))
        return "must be a positive integer, or 0 if the secret must not exist";
    *field = "data";
    s->op = deletes ? SECRET_CHANGE_DELETE : SECRET_CHANGE_PUT;
    s->data = jdoc_get_typed(item, "data", JDOC_OBJECT);
    return deletes || s->data || (of_draft && !jdoc_get(item, "data"))
               ? NULL
               : "must be an object with the secret's fields";
}

void secret_writes_open_if_listed(struct change_set *c, struct arena *arena)
{
    for (uint32_t i = 0; i < c->list->n; i++) {
        const struct jdoc *item = &c->list->items[i];
        struct secret_change s = { .data = NULL };
        struct change x;
        const char *field;
        if (!span_is(jdoc_get_text(item, "kind"), "secret"))
            continue;
        if (!c->secrets)
            c->secrets = secret_writes_open(arena);
        if (!secret_change_read_item(item, true, &s, &x, &field, arena) && s.data)
            (void)secret_writes_add_namespace(c->secrets, x.key); /* Parsing reports a failure. */
    }
    /* Each namespace's keys take a compare, and an ordinary transaction has room for one. */
    c->is_wide = c->secrets && c->list->n + c->secrets->n_namespaces > TXN_CHANGES_MAX + 1;
}

void secret_change_parse(struct change_set *c, size_t index, bool seals, struct change *x,
                         struct arena *arena)
{
    const char *field = "kind", *why = SECRET_CHANGE_NOT_NOW;
    struct secret_change s = { .data = NULL };
    x->pointer = change_set_format_json_pointer_to_field(c, index, NULL, arena);
    if (c->secrets)
        why = secret_change_read_item(&c->list->items[index], false, &s, x, &field, arena);
    if (!why && s.data && !secret_writes_add_namespace(c->secrets, x->key)) {
        field = "namespace";
        why = "one change can write the secrets of at most 10 namespaces; split it";
    }
    if (why)
        change_set_add_error(c, ERR_BAD_REQUEST,
                             change_set_format_json_pointer_to_field(c, index, field, arena), why);
    else if (seals && !c->n_faults)
        (void)secret_change_seal(c, &s, x, arena);
}
