/* Converts a role to a normal form, so that two roles can be compared.
 *
 * The roles' grants cannot be compared directly. The server stores only permissions on key ranges,
 * and different grants can produce the same permissions. So a role is first expanded to its
 * permissions, which are then grouped back into grants. The normal form lists those grants,
 * followed by the permissions that fit no grant. */
#include <stdlib.h>
#include "api/rest/access/access.h"
#include "api/rest/directory/directory_int.h"

struct permissions {
    struct auth_permission *items;
    /* granted[i] is true once a grant that gives exactly the permission items[i] was found. */
    bool *granted;
    size_t n;
};

/* The kinds of grant in a role, each with its JSON field, key prefix and verbs. A broad verb such
 * as "write" comes before those that it implies, such as "put". Verbs are tried in this order, so
 * the implied ones are left out of the output. */
static const struct place {
    const char *field, *keys, *verbs[10];
} places[] = {
    { "environment",
      "confman/config/",
      { "write", "put", "delete", "publish", "approve", "propose", "read", "admin", "override" } },
    { "namespace", "confman/secret/", { "write", "reveal", "admin" } },
    { "services", "confman/service/", { "write", "read" } },
};

static const struct auth_goal *expand(struct span role, struct arena *arena,
                                      struct directory_error *defect)
{
    const struct rest_call *call = directory_parse_put("/v1/roles/r", role, arena, defect);
    return call ? &call->access->goal : NULL;
}

static int compare_ranges(const void *left, const void *right)
{
    const struct auth_permission *a = left, *b = right;
    int order = span_compare(a->key, b->key);
    return order ? order : span_compare(a->range_end, b->range_end);
}

/* Returns the index of the permission in `all` that has the same key range as `p` and allows at
 * least as much, or -1. */
static ptrdiff_t find_including(const struct permissions *all, const struct auth_permission *p)
{
    const struct auth_permission *has = bsearch(p, all->items, all->n, sizeof(*p), compare_ranges);
    return has && (has->right == p->right || has->right == AUTH_READ_WRITE) ? has - all->items : -1;
}

/* Decides whether to list `grant` when a role is written in its normal form. A grant is a shorthand
 * for one or more permissions, and `all` holds the role's actual permissions. The grant is listed
 * if both conditions hold:
 * - It is accurate: the role has every permission that the grant gives.
 * - It adds something: some permission that it gives is an exact match for one of the role's, and
 *   no earlier grant has matched that one.
 * all->granted records which of the role's permissions have been matched, and is updated here. */
static bool use_grant(struct permissions *all, struct span grant, struct alloc *alloc)
{
    struct directory_error defect = { 0 };
    struct arena arena;
    bool is_new = false;
    arena_open(&arena, alloc);
    const struct auth_goal *g =
        expand(ARENA_JOIN(&arena, SPAN("{\"grants\":["), grant, SPAN("]}")), &arena, &defect);
    bool held = g != NULL;
    for (size_t i = 0; held && i < g->n_permissions; i++)
        held = find_including(all, &g->permissions[i]) >= 0;
    for (size_t i = 0; held && i < g->n_permissions; i++) {
        ptrdiff_t at = find_including(all, &g->permissions[i]);
        if (all->items[at].right == g->permissions[i].right && !all->granted[at])
            is_new = all->granted[at] = true;
    }
    arena_close(&arena);
    return is_new;
}

/* Writes a role's grant for one scope as JSON. The scope, `rest`, is "ENVIRONMENT/PREFIX" or
 * "NAMESPACE/PREFIX". The grant lists the verbs that the role allows there, except for those that
 * earlier grants cover. Writes nothing if no verb remains. */
static void write_grant(struct jsonw *w, struct permissions *all, const struct place *place,
                        struct span rest, struct arena *arena)
{
    struct span name, prefix = directory_split_name(KIND(CONFIG), rest, &name);
    struct buf b;
    struct jsonw head = { .out = &b };
    size_t n = 0;
    buf_open(&b, arena->alloc);
    jsonw_object(&head);
    jsonw_put_text(&head, place->field, name);
    jsonw_put_text(&head, "prefix", prefix);
    jsonw_put_array(&head, "verbs");
    struct span start = arena_copy(arena, buf_all(&b));
    for (const char *const *verb = place->verbs; *verb; verb++) {
        if (!use_grant(all, ARENA_JOIN(arena, start, SPAN("\""), span_text(*verb), SPAN("\"]}")),
                       arena->alloc))
            continue;
        jsonw_text(&head, span_text(*verb));
        n++;
    }
    buf_text(&b, "]}");
    if (n)
        jsonw_raw(w, buf_all(&b));
    buf_close(&b);
}

static void write_key(struct jsonw *w, const char *field, struct span key)
{
    if (utf8_valid(key)) {
        jsonw_put_text(w, field, key);
        return;
    }
    jsonw_put_object(w, field);
    buf_text(w->out, "\"base64\":\"");
    base64_encode(key, false, w->out);
    buf_u8(w->out, '"');
    jsonw_object_end(w);
}

static void write_permission(struct jsonw *w, const struct auth_permission *p, struct arena *arena)
{
    static const char *const permission_names[] = {
        [AUTH_READ] = "read", [AUTH_WRITE] = "write", [AUTH_READ_WRITE] = "readwrite"
    };
    jsonw_object(w);
    jsonw_put_string(w, "right", permission_names[p->right]);
    if (span_equal(p->key, SPAN("\0")) && span_equal(p->range_end, SPAN("\0"))) {
        write_key(w, "prefix", SPAN(""));
    } else if (p->range_end.len && span_equal(p->range_end, kv_prefix_end(p->key, arena))) {
        write_key(w, "prefix", p->key);
    } else {
        write_key(w, "key", p->key);
        if (p->range_end.len)
            write_key(w, "range_end", p->range_end);
    }
    jsonw_object_end(w);
}

static void put_list_if_set(struct jsonw *w, const char *field, struct buf *items)
{
    if (items->len) {
        jsonw_put_array(w, field);
        jsonw_raw(w, buf_all(items));
        jsonw_array_end(w);
    }
    buf_close(items);
}

struct span directory_encode_role(struct auth_permissions given, struct arena *arena)
{
    struct permissions *all = ARENA_NEW(arena, struct permissions);
    all->items = ARENA_ARRAY(arena, struct auth_permission, given.n + 1);
    all->granted = ARENA_ARRAY(arena, bool, given.n + 1);
    for (; all->n < given.n; all->n++)
        all->items[all->n] = given.items[all->n];
    directory_sort_array(all->items, all->n, sizeof(*all->items), compare_ranges, arena);
    struct buf role, grants, others;
    struct jsonw w = { .out = &role }, grant = { .out = &grants }, other = { .out = &others };
    buf_open(&role, arena->alloc);
    buf_open(&grants, arena->alloc);
    buf_open(&others, arena->alloc);
    for (size_t i = 0; i < all->n; i++)
        for (const struct place *p = places; p < places + sizeof(places) / sizeof(*places); p++)
            if (span_starts(all->items[i].key, span_text(p->keys)))
                write_grant(&grant, all, p, span_from(all->items[i].key, strlen(p->keys)), arena);
    for (size_t i = 0; i < all->n; i++)
        if (!all->granted[i])
            write_permission(&other, &all->items[i], arena);
    jsonw_object(&w);
    put_list_if_set(&w, "grants", &grants);
    put_list_if_set(&w, "permissions", &others);
    jsonw_object_end(&w);
    return arena_take(arena, &role);
}

/* Finds the invalid grant or permission of a role by validating each one separately, because the
 * server's error message does not identify it. */
static void locate_defect(const struct jdoc *role, struct arena *arena,
                          struct directory_error *defect)
{
    for (uint32_t i = 0; role->type == JDOC_OBJECT && i < role->n; i++) {
        const struct jdoc *list = &role->items[i];
        if (!span_is(list->name, "grants") && !span_is(list->name, "permissions")) {
            *defect = (struct directory_error){ "unknown field; a role has grants and permissions",
                                                ARENA_JOIN(arena, SPAN("/"), list->name) };
            return;
        }
        for (uint32_t k = 0; list->type == JDOC_ARRAY && k < list->n; k++) {
            struct span one = ARENA_JOIN(arena, SPAN("{\""), list->name, SPAN("\":["),
                                         jdoc_serialize(&list->items[k], arena), SPAN("]}"));
            if (expand(one, arena, defect))
                continue;
            defect->pointer = arena_format_span(arena, "/%.*s/%u", SPAN_ARG(list->name), k);
            return;
        }
    }
}

struct span directory_normalize_role(const struct jdoc *value, struct arena *arena,
                                     struct directory_error *error)
{
    if (value->type == JDOC_NULL)
        return SPAN("{}");
    const struct auth_goal *goal = expand(jdoc_serialize(value, arena), arena, error);
    if (!goal || jdoc_get(value, "name")) {
        locate_defect(value, arena, error);
        return SPAN_NONE;
    }
    return directory_encode_role(
        (struct auth_permissions){ goal->permissions, goal->n_permissions }, arena);
}
