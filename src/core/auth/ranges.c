/* What a user may do: the permissions of all its roles as disjoint ranges. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/auth/auth_int.h"
#include "core/keys/keys.h"

static struct range range_of(struct span key, struct span range_end)
{
    if (range_end.len == 0)
        return (struct range){ key, key, END_BEHIND };
    if (range_end.len == 1 && range_end.data[0] == 0)
        return (struct range){ key, SPAN_NONE, END_NEVER };
    return (struct range){ key, range_end, END_BEFORE };
}

/* Behind a key is before the smallest key after it, which has one more byte, a zero. */
static int compare_ends(const struct range *a, const struct range *b)
{
    if (a->kind == END_NEVER || b->kind == END_NEVER)
        return (a->kind == END_NEVER) - (b->kind == END_NEVER);
    int c = span_compare(a->end, b->end);
    if (a->kind == b->kind)
        return c;
    if (a->kind == END_BEFORE)
        return -compare_ends(b, a);
    if (c >= 0)
        return 1;
    bool next =
        b->end.len == a->end.len + 1 && span_starts(b->end, a->end) && b->end.data[a->end.len] == 0;
    return next ? 0 : -1;
}

/* Whether key lies beyond the range's end; its end itself does. */
static bool beyond(struct span key, const struct range *r)
{
    struct range at = { key, key, END_BEFORE };
    return compare_ends(&at, r) >= 0;
}

/* ---- making them ---- */

/* Where the run in order ends that begins at `from`. */
static size_t run_end(const struct range *list, size_t from, size_t n)
{
    size_t i = from + 1;
    while (i < n && span_compare(list[i - 1].begin, list[i].begin) <= 0)
        i++;
    return i;
}

static void merge(const struct range *from, size_t a, size_t b, size_t end, struct range *to)
{
    for (size_t at = a, a_end = b; at < end; at++) {
        bool first = b == end || (a < a_end && span_compare(from[a].begin, from[b].begin) <= 0);
        to[at] = from[first ? a++ : b++];
    }
}

/* By begin. Each role gave a run that is in order: two at a time are merged until one is left. */
static void sort(struct alloc *alloc, struct range *list, size_t n)
{
    VEC(size_t) ends = { 0 };
    for (size_t at = 0; at < n;) {
        at = run_end(list, at, n);
        VEC_PUSH(&ends, alloc, at);
    }
    struct range *spare = ends.n > 1 ? mem_alloc(alloc, n * sizeof(*list)) : NULL;
    struct range *from = list, *to = spare;
    for (; ends.n > 1; ends.n = (ends.n + 1) / 2) {
        for (size_t i = 0, at = 0; i < ends.n; i += 2) {
            size_t end = ends.items[i + (i + 1 < ends.n)];
            merge(from, at, ends.items[i], end, to);
            at = ends.items[i / 2] = end;
        }
        struct range *merged = to;
        to = from;
        from = merged;
    }
    if (from != list)
        memcpy(list, from, n * sizeof(*list));
    mem_free(alloc, spare, n * sizeof(*list));
    VEC_CLOSE(&ends, alloc);
}

/* Ranges that overlap or touch become one. */
static size_t join(struct range *list, size_t n)
{
    size_t kept = 0;
    for (size_t i = 0; i < n; i++) {
        struct range *last = kept ? &list[kept - 1] : NULL;
        struct range begin = { list[i].begin, list[i].begin, END_BEFORE };
        if (!last || compare_ends(&begin, last) > 0)
            list[kept++] = list[i];
        else if (compare_ends(&list[i], last) > 0) {
            last->end = list[i].end;
            last->kind = list[i].kind;
        }
    }
    return kept;
}

/* A grant on configs is stored with the permission to read all schemas, which stands for those that
 * concern the role's configs. Each of its verbs but override also covers the shared flag rules. */
static bool is_schemas_of_grant(const struct auth *a, const struct auth_permission *p,
                                struct auth_permissions held)
{
    if (!a->narrows_schemas || p->right != AUTH_READ ||
        !span_equal(p->key, keys_prefix(KEYS_SCHEMA)) ||
        !span_equal(p->range_end, keys_prefix_end(KEYS_SCHEMA)))
        return false;
    for (size_t i = 0; i < held.n; i++)
        if (span_starts(held.items[i].key, keys_prefix(KEYS_FLAGSET)) ||
            span_starts(held.items[i].key, keys_prefix(KEYS_OVERRIDE)))
            return true;
    return false;
}

/* Adds the schemas below each prefix of configs, and those of the folders above it. */
static void add_own_schemas(const struct auth *a, struct user *u, struct auth_permissions held)
{
    struct span configs = keys_prefix(KEYS_CONFIG), root = keys_prefix(KEYS_SCHEMA);
    struct ranges *r = &u->may[AUTH_READ];
    for (const struct auth_permission *p = held.items; p < held.items + held.n; p++) {
        if (p->right != AUTH_READ && span_starts(p->key, root)) /* the verb admin */
            VEC_PUSH(&r->list, a->alloc, range_of(p->key, p->range_end));
        if (!span_starts(p->key, configs))
            continue;
        struct span name = span_from(p->key, configs.len);
        (void)span_cut(&name, '/');
        struct span key = ARENA_JOIN(&u->schemas, root, name);
        uint8_t *end = (uint8_t *)arena_text(&u->schemas, key);
        size_t len = key.len;
        while (end[len - 1] == 0xff)
            len--;
        end[len - 1]++;
        VEC_PUSH(&r->list, a->alloc, range_of(key, span_of(end, p->range_end.len ? len : 0)));
        for (size_t i = root.len; i < key.len; i++)
            if (key.data[i - 1] == '/')
                VEC_PUSH(&r->list, a->alloc, range_of(span_of(key.data, i), SPAN_NONE));
    }
}

static void make(const struct auth *a, struct user *u, enum auth_right right)
{
    struct ranges *r = &u->may[right];
    struct auth_names roles = auth_all_roles(a, u);
    r->list.n = 0;
    if (right == AUTH_READ)
        arena_reset(&u->schemas);
    for (size_t i = 0; i < roles.n; i++) {
        struct auth_permissions held = auth_effective(auth_current_role(a, roles.items[i]));
        for (size_t k = 0; k < held.n; k++) {
            const struct auth_permission *p = &held.items[k];
            if (right == AUTH_READ && is_schemas_of_grant(a, p, held))
                add_own_schemas(a, u, held);
            else if (p->right == (int32_t)right || p->right == AUTH_READ_WRITE)
                VEC_PUSH(&r->list, a->alloc, range_of(p->key, p->range_end));
        }
    }
    sort(a->alloc, r->list.items, r->list.n);
    r->list.n = join(r->list.items, r->list.n);
    r->made = true;
}

/* A change of other users and roles leaves a user's ranges as they are. */
static void refresh(const struct auth *a, struct user *u)
{
    struct auth_names roles = auth_all_roles(a, u);
    bool stale = u->ranges_revision == 0;
    for (size_t i = 0; i < roles.n && !stale; i++) {
        const struct role *role = auth_current_role(a, roles.items[i]);
        stale = role && role->revision > u->ranges_revision;
    }
    if (stale)
        u->may[AUTH_READ].made = u->may[AUTH_WRITE].made = false;
    u->ranges_revision = a->revision;
}

void auth_ranges_close(const struct auth *a, struct user *u)
{
    for (enum auth_right right = AUTH_READ; right <= AUTH_WRITE; right++)
        VEC_CLOSE(&u->may[right].list, a->alloc);
    arena_close(&u->schemas);
}

/* ---- asking ---- */

/* Brings the user's ranges up to date, and returns how many begin at or before the key. */
static size_t count_up_to(const struct auth *a, struct user *u, enum auth_right right,
                          struct span key)
{
    CHECK(right == AUTH_READ || right == AUTH_WRITE);
    if (u->ranges_revision != a->revision)
        refresh(a, u);
    if (!u->may[right].made)
        make(a, u, right);
    const struct range *list = u->may[right].list.items;
    size_t low = 0, high = u->may[right].list.n;
    while (low < high) { /* behind the last one that begins at or before key */
        size_t middle = low + (high - low) / 2;
        if (span_compare(list[middle].begin, key) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool auth_ranges_allow(const struct auth *a, struct user *u, enum auth_right right, struct span key,
                       struct span range_end)
{
    size_t n = count_up_to(a, u, right, key);
    if (n == 0)
        return false;
    struct range asked = range_of(key, range_end);
    const struct range *found = &u->may[right].list.items[n - 1];
    return !beyond(key, found) && compare_ends(&asked, found) <= 0;
}

bool auth_first_readable(const struct auth *a, struct span user, struct span key,
                         struct span range_end, struct arena *arena, struct auth_permission *out)
{
    struct user *u = auth_find_user(a, user);
    struct range asked = range_of(key, range_end);
    CHECK(a->enabled && range_end.len);
    if (!u)
        return false;
    size_t i = count_up_to(a, u, AUTH_READ, key);
    const struct ranges *readable = &u->may[AUTH_READ];
    if (i > 0 && !beyond(key, &readable->list.items[i - 1]))
        i--;
    if (i == readable->list.n)
        return false;
    const struct range *found = &readable->list.items[i];
    *out = (struct auth_permission){ AUTH_READ, key, range_end };
    if (span_compare(found->begin, key) > 0)
        out->key = found->begin;
    if (compare_ends(found, &asked) < 0)
        out->range_end =
            found->kind == END_BEHIND ? ARENA_JOIN(arena, found->end, SPAN("\0")) : found->end;
    return !beyond(out->key, &asked);
}
