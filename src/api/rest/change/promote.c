/* Parses POST /v1/promote, and writes the fields that a promotion adds to a response. */
#include "core/config/change/promote.h"
#include "api/rest/change/change.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

static void add_name(struct promotion *p, struct promoted_name name)
{
    struct promoted_name *n = ARENA_NEW(p->arena, struct promoted_name);
    *n = name;
    p->names[p->n_names++] = (struct sort_entry){ name.kind, n };
}

/* Selects all configs or all flags, of the project if there is one. */
static void add_all(struct promotion *p, enum keys_prefix_id kind)
{
    struct promoted_name n = { kind, SPAN(""), .prefix = true, .implied = true };
    n.name = p->project.len ? ARENA_JOIN(p->arena, p->project, SPAN(".")) : n.name;
    add_name(p, n);
    n.name = ARENA_JOIN(p->arena, p->project, SPAN("/"));
    if (p->project.len && kind == KEYS_CONFIG)
        add_name(p, n);
}

static const char *read_names(struct promotion *p, const struct jdoc *list,
                              enum keys_prefix_id kind, bool segments)
{
    const char *rule = "configs, flags and segments must be arrays of at most 1000 strings";
    if (list && (list->type != JDOC_ARRAY || list->n > PROMOTE_NAMES_MAX))
        return rule;
    for (uint32_t i = 0; list && i < list->n; i++) {
        struct span name = list->items[i].text;
        bool config = kind == KEYS_CONFIG;
        if (list->items[i].type != JDOC_STRING)
            return rule;
        if (config && !name.len) {
            add_all(p, kind);
            continue;
        }
        const char *why = config_key_validation_error(name);
        if (why)
            return why;
        if (p->project.len && !span_equal(project_name_of(name), p->project))
            return arena_format(p->arena, "%.*s is not in project %.*s; give its full name",
                                SPAN_ARG(name), SPAN_ARG(p->project));
        bool prefix = config && name.data[name.len - 1] == '/';
        name = segments ? segment_stored_name(name, p->arena) : name;
        add_name(p, (struct promoted_name){ kind, name, .prefix = prefix });
    }
    return NULL;
}

static int compare_names(const void *a, const void *b)
{
    const struct promoted_name *x = a, *y = b;
    int order = span_compare(x->name, y->name);
    return order ? order : y->prefix - x->prefix;
}

static const char *read_selection(struct change_set *c, const struct jdoc *body)
{
    struct promotion *p = c->promotion;
    const struct jdoc *configs = jdoc_get(body, "configs"), *flags = jdoc_get(body, "flags");
    if (!environment_name_is_valid(p->from) || !environment_name_is_valid(c->environment))
        return "from and to must each name an environment: " ENVIRONMENT_RULE;
    if (span_equal(p->from, c->environment))
        return "from and to are the same environment; name two different ones";
    if (jdoc_get(body, "project") && project_name_error(p->project))
        return project_name_error(p->project);
    p->names = ARENA_ARRAY(p->arena, struct sort_entry, 4 * PROMOTE_NAMES_MAX);
    const char *why = read_names(p, configs, KEYS_CONFIG, false);
    why = why ? why : read_names(p, flags, KEYS_FLAG, false);
    why = why ? why : read_names(p, jdoc_get(body, "segments"), KEYS_FLAG, true);
    c->only_lists = !p->n_names;
    if (c->only_lists && (c->as || p->prune || c->if_plan.len || c->log.len))
        return why ? why : "name the configs or flags to promote";
    if (c->only_lists) {
        add_all(p, KEYS_CONFIG);
        add_all(p, KEYS_FLAG);
    }
    sort_by_rank(p->names, p->n_names, compare_names,
                 ARENA_ARRAY(p->arena, struct sort_entry, p->n_names));
    return why;
}

/* The first read routes the request to the target's home region. The planner authorizes the other
 * keys, because it finds the environments' ancestors. */
static void read_first(struct rest_call *call, struct arena *arena)
{
    struct promotion *p = call->change->promotion;
    const struct promoted_name *ends[] = { p->names[0].item, p->names[p->n_names - 1].item };
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2);
    for (size_t i = 0; i < 2; i++) {
        struct span key = promoted_key(ends[i], call->change->environment, arena);
        ops[i] = (struct kv_op){ KV_OP_RANGE, .range = { key, .limit = 1, .keys_only = true } };
        ops[i].range.range_end = ends[i]->prefix ? kv_prefix_end(key, arena) : SPAN_NONE;
    }
    /* These keys stand for both environments in rest_check_named_environments. */
    call->change->keys = ARENA_ARRAY(arena, struct span, call->change->n_keys = 2);
    call->change->keys[0] = ops[0].range.key;
    call->change->keys[1] = promoted_key(ends[0], p->from, arena);
    call->request.type = REQUEST_TXN;
    call->request.txn = (struct kv_txn){ .success = ops, .n_success = 2 };
}

enum err rest_parse_promote_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *call, const char **detail)
{
    static const char *const members[] = { "from",     "to",    "project",    "configs", "flags",
                                           "segments", "prune", "change_log", NULL };
    enum err e = change_parse_query(http, arena, call, detail);
    struct change_set *c = call->change;
    struct promotion *p = c->promotion = ARENA_NEW(arena, struct promotion);
    const struct {
        const char *name;
        size_t max;
        struct span *out;
    } texts[] = { { "from", ENVIRONMENT_NAME_MAX, &p->from },
                  { "to", ENVIRONMENT_NAME_MAX, &c->environment },
                  { "project", PROJECT_NAME_MAX, &p->project },
                  { "change_log", CHANGE_LOG_MAX, &c->log } };
    struct jdoc *body = NULL;
    if (e == ERR_OK && call->names_environment)
        return http_refuse(detail, ERR_BAD_REQUEST, "name the environments with from and to");
    p->arena = arena;
    c->environment = SPAN_NONE;
    c->verb = "Promote";
    c->plan = change_set_plan_promotion;
    c->gathers = call->names_environment = true;
    e = e == ERR_OK ? change_body(arena_copy(arena, http->body), arena, &body, detail) : e;
    e = e == ERR_OK ? change_members(body, members, arena, detail) : e;
    e = e == ERR_OK ? change_yes(body, "prune", arena, &p->prune, detail) : e;
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts) && e == ERR_OK; i++)
        e = change_text(body, texts[i].name, texts[i].max, arena, texts[i].out, detail);
    if (e != ERR_OK)
        return e;
    *detail = read_selection(c, body);
    if (*detail)
        return ERR_BAD_REQUEST;
    c->dry_run = c->dry_run || c->only_lists;
    read_first(call, arena);
    return ERR_OK;
}

static void write_notes(struct jsonw *w, const char *name, const struct promotion_notes *notes)
{
    jsonw_put_array(w, name);
    for (size_t i = 0; i < notes->n; i++)
        jsonw_text(w, notes->items[i]);
    jsonw_array_end(w);
}

void promote_write(struct jsonw *w, const struct promotion *p)
{
    write_notes(w, "warnings", &p->warnings);
    write_notes(w, "missing_secrets", &p->missing_secrets);
}
