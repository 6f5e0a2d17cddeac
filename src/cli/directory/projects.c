/* Projects and their members as kinds of object, and the objects that the server derives from a
 * project. A member is named PROJECT/USER, and its value is its role. */
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/project/project.h"

static struct span split_member(struct span name, struct span *project)
{
    return directory_split_env_and_name(KIND(CONFIG), name, project);
}

const struct jdoc *directory_project_environments(const struct managed_object *project,
                                                  struct arena *arena)
{
    return jdoc_get_typed(directory_parse_json(project->value, arena), "environments", JDOC_ARRAY);
}

/* ---- values ---- */

/* Fills in the defaults, so that a field that is removed from a file returns to its default. */
static struct span write_record(struct span name, const struct jdoc *fields, struct arena *arena,
                                struct directory_error *defect)
{
    struct project p;
    struct buf b;
    struct jsonw w = { .out = &b };
    defect->message = project_parse_new(name, fields, arena, &p);
    if (!defect->message)
        defect->message = project_error(&p, arena);
    buf_open(&b, &cli_heap);
    jsonw_object(&w);
    project_write_fields(&w, &p);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

struct span directory_normalize_project(const struct jdoc *value, struct arena *arena,
                                        struct directory_error *defect)
{
    /* The route accepts an owner, but does not return it. */
    if (jdoc_get(value, "owner"))
        defect->message = "/owner: list the owner under members, as in \"shop/ann: owner\"";
    else
        (void)directory_validate_put_request_locally(
            directory_object_url_path(KIND(PROJECT), value->name, arena),
            jdoc_serialize(value, arena), arena, defect);
    if (defect->message)
        return SPAN_NONE;
    return write_record(value->name, value, arena, defect);
}

static bool is_member_role(struct span word)
{
    for (int kind = PROJECT_VIEWER; kind <= PROJECT_OWNER; kind++)
        if (span_is(word, project_role_words[kind]))
            return true;
    return false;
}

void directory_check_member(const struct managed_object *x, struct arena *arena,
                            struct directory_error *defect)
{
    const struct jdoc *role = directory_parse_json(x->value, arena);
    struct span project;
    if (!split_member(x->name, &project).len || project_name_error(project))
        defect->message = "the name must be PROJECT/USER";
    else if (!jdoc_is(role, JDOC_STRING) || !is_member_role(role->text))
        defect->message = "the role must be viewer, developer, approver or owner";
}

/* ---- reading ---- */

static int list_projects(struct directory_command *r, struct directory_objects *out)
{
    const struct jdoc *answer;
    int status = directory_get(r, "/v1/projects", &answer);
    const struct jdoc *list = jdoc_get_typed(answer, "projects", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n; i++) {
        struct directory_error ignored;
        struct span name = arena_copy(r->arena, jdoc_get_text(&list->items[i], "name"));
        struct span value = write_record(name, &list->items[i], r->arena, &ignored);
        directory_objects_add(
            out, (struct managed_object){ .kind = KIND(PROJECT), .name = name, .value = value });
    }
    directory_objects_sort(out);
    return directory_print_server_error(r, status);
}

/* Finds out who the caller is. A CI key selects its project. */
static int identify_caller(struct directory_command *r)
{
    const struct jdoc *me;
    int status = directory_send_request(r, "GET", "/v1/me", SPAN_NONE, &me);
    const struct jdoc *roles = jdoc_get_typed(me, "roles", JDOC_ARRAY);
    r->user = arena_copy(r->arena, jdoc_get_text(me, "user"));
    r->sees_own_projects = jdoc_get_bool(me, "authentication");
    for (uint32_t i = 0; roles && i < roles->n; i++) {
        struct span name = jdoc_get_text(&roles->items[i], "name");
        struct project_role role;
        r->sees_own_projects &= !span_is(name, "root");
        if (!r->project.len && project_role_parse(name, &role) && role.kind == PROJECT_CI &&
            directory_objects_find(&r->projects, KIND(PROJECT), role.project) &&
            project_is_key_role(r->user, &role))
            r->project = arena_copy(r->arena, role.project);
    }
    return directory_print_server_error(r, status);
}

int directory_discover_projects(struct directory_command *r)
{
    int status = list_projects(r, &r->projects);
    r->error_code = SPAN_NONE;
    return status == EXIT_DONE ? identify_caller(r) : status;
}

int directory_fetch_projects(struct directory_command *r, struct object_selector s,
                             struct directory_objects *out)
{
    struct directory_objects all = { 0 };
    int status = list_projects(r, &all);
    if (status == EXIT_DONE && r->sees_own_projects &&
        (s.is_prefix || !directory_objects_find(&all, s.kind, s.name)))
        status = cli_error(EXIT_REFUSED, "you can read only the projects in which you have a role");
    for (size_t i = 0; status == EXIT_DONE && i < all.n; i++)
        if (directory_selects(s, all.items[i].name))
            directory_objects_add(out, all.items[i]);
    VEC_CLOSE(&all, &cli_heap);
    return status;
}

static int fetch_members_of(struct directory_command *r, struct span project,
                            struct object_selector s, struct directory_objects *out)
{
    const struct jdoc *answer;
    int status =
        directory_get(r, directory_object_url_path(KIND(PROJECT), project, &r->scratch), &answer);
    const struct jdoc *members = jdoc_get_typed(answer, "members", JDOC_ARRAY);
    if (status == EXIT_DONE && !members)
        return cli_error(EXIT_REFUSED, "an application key cannot read a project's members");
    for (uint32_t i = 0; members && i < members->n; i++) {
        struct span role = jdoc_get_text(&members->items[i], "role");
        struct managed_object x = {
            .kind = KIND(MEMBER),
            .name =
                ARENA_JOIN(r->arena, project, SPAN("/"), jdoc_get_text(&members->items[i], "user")),
            .value = ARENA_JOIN(r->arena, SPAN("\""), role, SPAN("\"")),
        };
        /* Root can give a user the role of a key, which the route for members cannot. */
        if (is_member_role(role) && directory_selects(s, x.name))
            directory_objects_add(out, x);
    }
    return directory_print_server_error(r, status);
}

int directory_fetch_members(struct directory_command *r, struct object_selector s,
                            struct directory_objects *out)
{
    struct object_selector of = { .kind = KIND(PROJECT) };
    struct directory_objects projects = { 0 };
    (void)split_member(s.name, &of.name);
    of.is_prefix = s.is_prefix && of.name.len == s.name.len;
    int status = directory_fetch_projects(r, of, &projects);
    for (size_t i = 0; status == EXIT_DONE && i < projects.n; i++)
        status = fetch_members_of(r, projects.items[i].name, s, out);
    VEC_CLOSE(&projects, &cli_heap);
    return status;
}

/* ---- derived objects ---- */

static bool is_project(const struct directory_command *r, struct span name)
{
    return directory_objects_find(&r->projects, KIND(PROJECT), name) ||
           directory_objects_find(&r->desired, KIND(PROJECT), name);
}

bool directory_is_derived(const struct directory_command *r, const struct object_kind *kind,
                          struct span name)
{
    const struct span guards = SPAN(PROJECT_GUARD_PREFIX);
    struct project_role role;
    if (kind == KIND(GUARD))
        return span_starts(name, guards) && is_project(r, span_from(name, guards.len));
    return kind == KIND(ROLE) && (auth_is_group(name) ||
                                  (project_role_parse(name, &role) && is_project(r, role.project)));
}

bool directory_is_project_data(const struct directory_command *r, const struct object_kind *kind,
                               struct span name)
{
    struct span environment, key = directory_split_env_and_name(kind, name, &environment);
    return kind->scope == SCOPE_IN_ENVIRONMENT && is_project(r, project_name_of(key));
}

static bool is_deleted(const struct directory_command *r, struct span project)
{
    return directory_manages_object(r, KIND(PROJECT), project) &&
           !directory_objects_find(&r->desired, KIND(PROJECT), project);
}

int directory_check_projects(struct directory_command *r)
{
    for (size_t i = 0; i < r->desired.n; i++) {
        const struct managed_object *x = &r->desired.items[i];
        struct directory_error defect = { 0 };
        struct span project;
        (void)split_member(x->name, &project);
        if (x->kind == KIND(MEMBER))
            directory_check_member(x, &r->scratch, &defect);
        if (directory_is_derived(r, x->kind, x->name))
            defect.message = "it is derived from its project; remove it from the file, and change "
                             "the project instead";
        else if (x->kind == KIND(MEMBER) && !defect.message &&
                 (is_deleted(r, project) ||
                  (r->client && !r->sees_own_projects && !is_project(r, project))))
            defect.message = "its project would not exist; define the project under projects, or "
                             "remove the member";
        if (defect.message)
            directory_report_error(r, x, defect);
    }
    /* A deleted project takes its members along. The plan shows that, and an undo restores them. */
    for (size_t i = 0; i < r->projects.n; i++) {
        struct span name = r->projects.items[i].name;
        if (!is_deleted(r, name))
            continue;
        directory_mark_managed(r, (struct object_selector){
                                      KIND(MEMBER), ARENA_JOIN(r->arena, name, SPAN("/")), true });
        directory_dedup_managed(r);
    }
    return directory_exit_status_for_errors(r);
}

/* ---- the environments of projects ---- */

static void imply(struct directory_objects *implied, struct span name, struct span record)
{
    if (directory_objects_find(implied, KIND(ENVIRONMENT), name))
        return;
    directory_objects_add(implied, (struct managed_object){
                                       .kind = KIND(ENVIRONMENT), .name = name, .value = record });
    directory_objects_sort(implied);
}

/* Keeps an environment that no file declares, and its undeclared ancestors, as they are stored. */
static void keep_environment(struct directory_command *r, struct span name,
                             struct directory_objects *implied)
{
    for (int i = 0; i < ENVIRONMENT_LEVELS_MAX; i++) {
        const struct managed_object *x =
            directory_objects_find(&r->current, KIND(ENVIRONMENT), name);
        if (!x || directory_objects_find(&r->desired, KIND(ENVIRONMENT), name))
            return;
        imply(implied, x->name, x->value);
        name = environment_parse_parent(x->value, r->arena);
    }
}

/* The server would create a missing environment only together with the project. By then the
 * directory's configs are in it, so it would no longer be missing and would get no parent. */
static void create_environment(struct directory_command *r, struct span name,
                               struct directory_objects *implied)
{
    if (!r->knows_environments)
        directory_fetch_environments(r);
    if (r->knows_environments && !span_is(name, "default") &&
        !directory_objects_find(&r->environments, KIND(ENVIRONMENT), name) &&
        !directory_objects_find(&r->desired, KIND(ENVIRONMENT), name) &&
        !directory_manages_object(r, KIND(ENVIRONMENT), name))
        imply(implied, name, SPAN("{\"parent\":\"default\"}"));
}

void directory_imply_environments(struct directory_command *r)
{
    struct directory_objects implied = { 0 };
    for (size_t i = 0; i < r->desired.n + r->projects.n; i++) {
        bool in_file = i < r->desired.n;
        const struct managed_object *x =
            in_file ? &r->desired.items[i] : &r->projects.items[i - r->desired.n];
        if (x->kind != KIND(PROJECT) ||
            (!in_file && (directory_manages_object(r, x->kind, x->name) ||
                          directory_objects_find(&r->desired, x->kind, x->name))))
            continue;
        const struct jdoc *list = directory_project_environments(x, r->arena);
        for (uint32_t k = 0; list && k < list->n; k++) {
            keep_environment(r, list->items[k].text, &implied);
            if (in_file && directory_object_needs_write_or_delete(
                               r, directory_objects_find(&r->current, x->kind, x->name), x))
                create_environment(r, list->items[k].text, &implied);
        }
    }
    for (size_t i = 0; i < implied.n; i++)
        directory_objects_add(&r->desired, implied.items[i]);
    directory_objects_sort(&r->desired);
    VEC_CLOSE(&implied, &cli_heap);
}

bool directory_project_lists(struct directory_command *r, const struct managed_object *environment)
{
    for (size_t i = 0; environment->kind == KIND(ENVIRONMENT) && i < r->desired.n; i++) {
        const struct managed_object *x = &r->desired.items[i];
        const struct jdoc *list =
            x->kind == KIND(PROJECT) ? directory_project_environments(x, r->arena) : NULL;
        for (uint32_t k = 0; list && k < list->n; k++)
            if (span_equal(list->items[k].text, environment->name))
                return true;
    }
    return false;
}

/* ---- changes of members ---- */

struct write_request directory_member_request(struct span name, struct span role,
                                              struct arena *arena)
{
    struct span project, user = split_member(name, &project);
    const char *path =
        arena_format(arena, "%s/members", directory_object_url_path(KIND(PROJECT), project, arena));
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, &cli_heap);
    if (!role.len) {
        buf_format(&b, "%s?user=", path);
        percent_encode(user, "", &b);
        return (struct write_request){ "DELETE", arena_take_text(arena, &b), SPAN_NONE };
    }
    jsonw_object(&w);
    jsonw_put_text(&w, "user", user);
    jsonw_put_raw(&w, "role", role);
    jsonw_object_end(&w);
    return (struct write_request){ "POST", path, arena_take(arena, &b) };
}

static bool is_owner(const struct managed_object *member)
{
    return member && span_is(member->value, "\"owner\"");
}

int directory_member_rank(const struct directory_command *r, const struct planned_change *c)
{
    struct span project;
    if (c->kind != KIND(MEMBER) || !is_owner(c->before))
        return 0;
    return span_equal(split_member(c->name, &project), r->user) ? 2 : 1;
}

const struct planned_change *directory_project_change(const struct directory_command *r,
                                                      const struct planned_change *member)
{
    struct span project;
    if (member->kind != KIND(MEMBER))
        return NULL;
    (void)split_member(member->name, &project);
    const struct managed_object *x = directory_objects_find(&r->current, KIND(PROJECT), project);
    x = x ? x : directory_objects_find(&r->desired, KIND(PROJECT), project);
    return x ? x->change : NULL;
}

bool directory_keeps_owner(const struct directory_command *r, const struct planned_change *c)
{
    struct span project, other;
    (void)split_member(c->name, &project);
    for (size_t i = 0; i < r->desired.n; i++) {
        const struct managed_object *x = &r->desired.items[i];
        (void)split_member(x->name, &other);
        if (x->kind == KIND(MEMBER) && is_owner(x) && span_equal(other, project))
            return true;
    }
    return false;
}

int directory_check_user(struct directory_command *r, const struct planned_change *c)
{
    struct span project, user = split_member(c->name, &project);
    const struct jdoc *answer;
    struct buf path;
    if (auth_is_group(user))
        return EXIT_DONE;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/users/");
    percent_encode(user, "", &path);
    int status =
        directory_send_request(r, "GET", arena_take_text(&r->scratch, &path), SPAN_NONE, &answer);
    if (r->http_status != 404)
        return status;
    r->http_status = 0;
    return cli_error(EXIT_REFUSED,
                     "%s is refused: the user does not exist, and a directory cannot create users; "
                     "see confman user add",
                     directory_object_label(c->kind, c->name, &r->scratch));
}
