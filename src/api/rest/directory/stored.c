/* Reads the cluster's objects in the form that they have in a file. Keys are read at the revision
 * at which the comparison began. */
#include "api/rest/directory/directory_int.h"
#include "base/siphash.h"
#include "core/config/project.h"
#include "core/flagset/switch.h"

enum { PAGE_KEYS = 200 };

static bool is_quota(const struct object_kind *kind)
{
    return kind == KIND(PREFIX_QUOTA) || kind == KIND(USER_QUOTA);
}

static bool is_project(const struct directory *d, struct span name)
{
    return project_exists(d->kv, name) || directory_find(&d->defined, KIND(PROJECT), name);
}

bool directory_is_derived(const struct directory *d, const struct object_kind *kind,
                          struct span name)
{
    const struct span guards = SPAN(PROJECT_GUARD_PREFIX);
    struct project_role role;
    if (kind == KIND(GUARD))
        return span_starts(name, guards) && is_project(d, span_from(name, guards.len));
    return kind == KIND(ROLE) && (auth_is_group(name) ||
                                  (project_role_parse(name, &role) && is_project(d, role.project)));
}

/* ---- permissions ---- */

static enum err authorize(struct directory *d, struct object_selector s)
{
    struct request r = { .type = REQUEST_USER_LIST }; /* Only root may list users. */
    struct span rest = s.name, project = span_cut(&rest, '/');
    if (s.kind->stored) {
        struct span key = s.is_prefix ? ARENA_JOIN(&d->scratch, span_text(s.kind->stored), s.name)
                                      : directory_key(s.kind, s.name, &d->scratch);
        return config_authorize_read(d->world, key,
                                     s.is_prefix ? kv_prefix_end(key, &d->scratch) : SPAN_NONE);
    }
    if (s.kind == KIND(MEMBER) && project.len < s.name.len &&
        config_project_role(d->world, SPAN_NONE, project) <= PROJECT_CI)
        return ERR_OK;
    if (is_quota(s.kind))
        r.type = REQUEST_LIMIT_LIST;
    else if (s.kind == KIND(ROLE) && !s.is_prefix)
        r = (struct request){ .type = REQUEST_ROLE_GET, .auth.role = s.name };
    return config_authorize(d->world, &r);
}

bool directory_may_read(struct directory *d, struct object_selector s)
{
    enum err e = authorize(d, s);
    if (e != ERR_OK)
        directory_fail(d, e, NULL, "the %s \"%.*s%s\" cannot be read; get the permission, or %s",
                       s.kind->section, SPAN_ARG(s.name), s.is_prefix ? "*" : "",
                       d->body ? "remove them from the directory and its manifest"
                               : "export less with PREFIX, --environment or --kinds");
    return e == ERR_OK;
}

/* ---- names ---- */

static void add_name(struct directory *d, struct object_selector s, struct span name)
{
    if (directory_selects(s, name) && !directory_find(&d->defined, s.kind, name))
        directory_add(d, &d->absent, s.kind, arena_copy(&d->arena, name));
}

static bool list_keys(struct directory *d, struct object_selector s)
{
    struct span prefix = ARENA_JOIN(&d->scratch, span_text(s.kind->stored), s.name);
    struct managed_object x;
    struct kv_page page;
    enum err e = kv_page(d->kv, d->from.len ? d->from : prefix, kv_prefix_end(prefix, &d->scratch),
                         d->revision, PAGE_KEYS, &d->scratch, &page);
    if (e != ERR_OK) {
        directory_fail(d, e, NULL, "%s", err_native_text(e));
        return false;
    }
    for (size_t i = 0; i < page.n; i++)
        if (directory_object_of_key(kv_key(page.items[i]), &x) && x.kind == s.kind)
            add_name(d, s, x.name);
    d->from = page.over ? SPAN_NONE : arena_copy(&d->arena, page.next);
    return !page.over;
}

static void list_members(struct directory *d, struct object_selector s, struct span user)
{
    struct auth_names roles;
    struct project_role role;
    if (auth_user_roles(d->world->machine->auth, user, &d->scratch, &roles) != ERR_OK)
        return;
    for (size_t i = 0; i < roles.n; i++)
        if (project_role_parse(roles.items[i], &role) && role.kind <= PROJECT_OWNER)
            add_name(d, s, ARENA_JOIN(&d->scratch, role.project, SPAN("/"), user));
}

bool directory_list(struct directory *d, struct object_selector s)
{
    const struct machine *m = d->world->machine;
    struct auth_names names = { 0 };
    if (s.kind->stored)
        return list_keys(d, s);
    if (m && s.kind == KIND(ROLE))
        auth_roles(m->auth, &d->scratch, &names);
    if (m && s.kind == KIND(MEMBER))
        auth_users(m->auth, &d->scratch, &names);
    for (size_t i = 0; i < names.n; i++)
        (s.kind == KIND(ROLE) ? add_name : list_members)(d, s, names.items[i]);
    for (size_t i = 0; m && is_quota(s.kind) && i < limit_count(m->limit); i++) {
        const struct limit_rule *rule = &limit_at(m->limit, i)->rule;
        if ((rule->kind == LIMIT_USER) == (s.kind == KIND(USER_QUOTA)))
            add_name(d, s, rule->name);
    }
    return false;
}

/* ---- values ---- */

static struct span config_as_in_file(const struct kv_version *v, struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    config_write_value_and_type_json(&w, kv_value(v), v->type);
    jsonw_object_end(&w);
    const struct jdoc *item = directory_parse_json(arena_take(arena, &b), arena);
    return item ? directory_normalize_config(jdoc_get(item, "value"), jdoc_get_text(item, "type"),
                                             arena)
                : kv_value(v);
}

static const struct jdoc *without_hash(const struct jdoc *stored, struct arena *arena)
{
    struct jdoc rest = { .type = JDOC_OBJECT, .items = ARENA_ARRAY(arena, struct jdoc, stored->n) };
    for (uint32_t i = 0; i < stored->n; i++)
        if (!span_is(stored->items[i].name, "bucketing"))
            rest.items[rest.n++] = stored->items[i];
    return directory_parse_json(jdoc_serialize(&rest, arena), arena);
}

/* Returns a stored flag without what the server adds and keeps: its hash, off variant and switch.
 * With those, it would never equal its file. */
static struct span flag_as_in_file(struct directory *d, const struct managed_object *x,
                                   const struct jdoc *stored)
{
    struct arena *arena = &d->scratch;
    struct span environment, name = directory_split_name(x->kind, x->name, &environment);
    uint64_t steps = 0;
    if (!jdoc_get(x->node, "bucketing") && jdoc_get(stored, "bucketing") &&
        is_project(d, project_name_of(name)))
        stored = without_hash(stored, arena);
    struct span now = jdoc_serialize(stored, arena), next = flagset_complete(now, x->after, arena);
    const struct jdoc *written = directory_parse_json(next, arena);
    bool stays_off = flagset_switch_of(next, arena) != FLAG_IS_ON &&
                     flagset_switch_of(now, arena) > flagset_switch_of(x->after, arena);
    if (stays_off)
        directory_warn_of_switch(d, x);
    if (written && !jdoc_compare(written, stored, &steps, UINT64_MAX))
        return x->after;
    return stays_off ? flagset_clear_switch(now, arena) : now;
}

static struct span key_as_in_file(struct directory *d, const struct managed_object *x,
                                  const struct kv_version *v)
{
    struct arena *arena = &d->scratch;
    const struct jdoc text = { .type = JDOC_STRING, .text = kv_value(v) };
    struct project p;
    if (x->kind == KIND(CONFIG))
        return config_as_in_file(v, arena);
    if (x->kind == KIND(PROJECT) && project_parse(x->name, kv_value(v), arena, &p))
        return directory_encode_project(&p, arena);
    const struct jdoc *value =
        x->kind == KIND(POLICY) ? NULL : directory_parse_json(kv_value(v), arena);
    if (x->kind == KIND(FLAG) && x->node && jdoc_is(value, JDOC_OBJECT))
        return flag_as_in_file(d, x, value);
    return jdoc_serialize(value ? value : &text, arena);
}

static struct span load_without_key(struct directory *d, const struct managed_object *x)
{
    const struct machine *m = d->world->machine;
    struct span user = x->name, project = span_cut(&user, '/');
    struct auth_permissions permissions;
    struct project_role role;
    if (x->kind == KIND(ROLE)) /* The role root has no permissions that could be managed. */
        return !span_equal(x->name, AUTH_ROOT) &&
                       auth_role_permissions(m->auth, x->name, &d->scratch, &permissions) == ERR_OK
                   ? directory_encode_role(permissions, &d->scratch)
                   : SPAN_NONE;
    /* Root can give a user the role of a key, which the route for members cannot. */
    if (x->kind == KIND(MEMBER))
        return project_exists(d->kv, project) &&
                       project_own_role_of(m->auth, user, project, &role) &&
                       role.kind <= PROJECT_OWNER
                   ? arena_format_span(&d->scratch, "\"%s\"", project_role_words[role.kind])
                   : SPAN_NONE;
    const struct limit *l =
        limit_find(m->limit, x->kind == KIND(USER_QUOTA) ? LIMIT_USER : LIMIT_PREFIX, x->name);
    return l ? directory_encode_quota(&l->rule, false, &d->scratch) : SPAN_NONE;
}

struct span directory_load(struct directory *d, const struct managed_object *x)
{
    struct span key = directory_key(x->kind, x->name, &d->scratch), value = SPAN_NONE;
    const struct kv_version *v = x->kind->stored ? kv_get(d->kv, key, d->revision) : NULL;
    if (v)
        value = key_as_in_file(d, x, v);
    else if (!x->kind->stored && d->world->machine)
        value = load_without_key(d, x);
    if (value.len)
        d->state_digest +=
            siphash((struct siphash_key){ v ? (uint64_t)v->mod_revision : 0, 0 }, key, value);
    if (v && x->node && v->mod_revision > d->record.newest_revision)
        d->record.newest_revision = v->mod_revision;
    return value;
}
