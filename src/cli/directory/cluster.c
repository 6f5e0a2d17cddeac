/* Reads objects from the cluster. Each reader returns all selected objects or fails; it never
 * returns a partial list. */
#include <time.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"
#include "core/config/config.h"
#include "core/flagset/segment.h"

enum {
    CONFIG_PAGE_ITEMS = 1000,
    STORED_PAGE_ITEMS = 200,
    RATE_RETRIES = 240,
    PAUSE_MS = 250,
};

/* ---- requests ---- */

static bool connect_once(struct directory_command *r)
{
    if (!r->client)
        r->client = client_borrow(&r->options);
    return r->client != NULL;
}

void directory_disconnect(struct directory_command *r)
{
    if (r->client)
        client_release(r->client);
    r->client = NULL;
}

void directory_sleep_before_retry(void)
{
    nanosleep(&(struct timespec){ .tv_nsec = PAUSE_MS * 1000000L }, NULL);
}

int directory_send_request(struct directory_command *r, const char *method, const char *path,
                           struct span body, const struct jdoc **out)
{
    struct span answer = SPAN_NONE;
    int status = EXIT_UNREACHABLE;
    r->http_status = 0;
    /* Retry a request that was refused by a rate limit. That is safe, because it has had no
     * effect. */
    for (int i = 0; connect_once(r); i++) {
        answer = SPAN_NONE;
        status = client_http(r->client, method, path, body, &answer);
        r->http_status = status == EXIT_UNREACHABLE ? 0 : client_http_status(r->client);
        if (r->http_status != 429 || i == RATE_RETRIES || !answer.len ||
            !memmem(answer.data, answer.len, "rate_limited", strlen("rate_limited")))
            break;
        directory_sleep_before_retry();
    }
    arena_reset(&r->scratch);
    *out = directory_parse_json(arena_copy(&r->scratch, answer), &r->scratch);
    r->error_code =
        status == EXIT_DONE ? SPAN_NONE : arena_copy(r->arena, jdoc_get_text(*out, "code"));
    r->has_way = jdoc_get(*out, "works_as") != NULL;
    if (status == EXIT_DONE && !*out && r->http_status != 204)
        status = cli_report_malformed_response();
    r->uncertain = r->client && client_failed_write_may_still_commit(r->client, status);
    if (status == EXIT_UNREACHABLE)
        directory_disconnect(r);
    return status;
}

int directory_print_server_error(struct directory_command *r, int status)
{
    if (status == EXIT_REFUSED && r->client && r->http_status >= 300 &&
        client_print_last_error_response(r->client) == EXIT_UNREACHABLE)
        status = EXIT_UNREACHABLE;
    r->http_status = 0;
    return status;
}

static bool has_chosen_consistency(const struct directory_command *r)
{
    return r->options.consistency || r->serializable;
}

/* Sends a GET request, which is linearizable by default, and frees the buffer `path`. */
static int get(struct directory_command *r, struct buf *path, const struct jdoc **out)
{
    path_query(path, "consistency", has_chosen_consistency(r) ? NULL : "linearizable");
    return directory_send_request(r, "GET", arena_take_text(&r->scratch, path), SPAN_NONE, out);
}

int directory_get(struct directory_command *r, const char *text, const struct jdoc **out)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, text);
    return get(r, &path, out);
}

/* Waits until this region has all writes that the home region has acknowledged. If the home region
 * cannot tell which those are, sets *why_stale instead. */
int directory_catch_up_with_home_region(struct directory_command *r, const char **why_stale)
{
    static const char route[] = "/v1/environments/default";
    const struct jdoc *answer;
    *why_stale = NULL;
    if (has_chosen_consistency(r))
        return EXIT_DONE;
    int status = connect_once(r) ? client_log_in(r->client) : EXIT_UNREACHABLE;
    if (status != EXIT_DONE)
        return status;
    struct catch_up home = door_catch_up(r->client, route, r->arena);
    for (int i = 0; home.rate_limited && i < RATE_RETRIES; i++) {
        directory_sleep_before_retry();
        home = door_catch_up(r->client, route, r->arena);
    }
    if (!home.answered)
        directory_disconnect(r);
    *why_stale = home.why_stale;
    if (!*why_stale && cli_get_session_token(&r->options)[0]) {
        if (directory_get(r, route, &answer) == EXIT_UNREACHABLE)
            return EXIT_UNREACHABLE;
        if (span_is(r->error_code, err_code(ERR_SESSION_NOT_READY)))
            return cli_error(EXIT_UNREACHABLE,
                             "this region has not received the home region's latest "
                             "writes in time; try again, or run the command in the home region");
    }
    r->http_status = 0;
    r->error_code = SPAN_NONE;
    return EXIT_DONE;
}

/* Sets *list to an array in the response. Fails if the server has filtered the list. */
static int complete_list(const struct jdoc *answer, const char *field, const struct jdoc **list)
{
    *list = jdoc_get_typed(answer, field, JDOC_ARRAY);
    if (jdoc_get_bool(answer, "filtered"))
        return cli_error(EXIT_REFUSED, "you are permitted to read only part of the list");
    if (!*list || jdoc_get_bool(answer, "more"))
        return cli_error(EXIT_REFUSED, "the server has returned an incomplete list");
    return EXIT_DONE;
}

static void add(struct directory_command *r, struct directory_objects *out, struct managed_object x)
{
    x.name = arena_copy(r->arena, x.name);
    x.value = arena_copy(r->arena, x.value);
    directory_objects_add(out, x);
}

/* ---- kinds of object that are read directly from their store keys ---- */

/* The functions below read objects through etcd's API. That API never returns a partial list: it
 * refuses a range that the caller cannot read completely. It also finds the flags of an environment
 * that has no configs, which the REST lists miss. */

static void add_stored(struct directory_command *r, const struct object_kind *kind,
                       const struct pb_key_value *kv, struct directory_objects *out)
{
    const struct jdoc text = { .type = JDOC_STRING, .text = kv->value };
    const struct jdoc *value =
        kind->body_field ? NULL : directory_parse_json(kv->value, &r->scratch);
    struct span name = span_from(kv->key, strlen(kind->stored));
    if (directory_is_derived(r, kind, name) || segment_is_key(kv->key) != (kind == KIND(SEGMENT)))
        return;
    if (kind == KIND(SEGMENT))
        segment_strip_suffix(&name);
    if (kind == KIND(FLAG))
        value = directory_flag_as_in_file(r, name, value);
    add(r, out,
        (struct managed_object){ .kind = kind,
                                 .name = name,
                                 .value = jdoc_serialize(value ? value : &text, &r->scratch),
                                 .revision = kv->mod_revision });
}

/* Sends a gRPC request. Closes the `request` buffer and resets the scratch arena. */
static int call_grpc(struct directory_command *r, const char *method, struct buf *request,
                     struct span *response)
{
    int status = EXIT_UNREACHABLE;
    r->http_status = 0;
    for (int i = 0; connect_once(r); i++) {
        (void)client_expect(r->client, i < RATE_RETRIES ? ERR_RATE_LIMITED : ERR_OK);
        status = client_call(r->client, method, request, response);
        if (!client_expect(r->client, ERR_OK))
            break;
        directory_sleep_before_retry();
    }
    buf_close(request);
    arena_reset(&r->scratch);
    return status;
}

static int call_range(struct directory_command *r, const struct pb_range_request *m,
                      struct pb_range_response *out)
{
    struct span response = SPAN_NONE;
    struct buf request;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(m, &request);
    int status = call_grpc(r, "/etcdserverpb.KV/Range", &request, &response);
    if (status == EXIT_DONE && (pb_range_response_decode(response, &r->scratch, out) != ERR_OK ||
                                !out->header || (out->more && !out->n_kvs)))
        status = cli_error(EXIT_UNREACHABLE, "the server's response cannot be decoded");
    if (status == EXIT_UNREACHABLE)
        directory_disconnect(r);
    return status;
}

int directory_fetch_objects_from_raw_keys(struct directory_command *r, struct object_selector s,
                                          struct directory_objects *out)
{
    struct span root = span_text(s.kind->stored);
    struct pb_range_request m = { .key = s.is_prefix
                                             ? ARENA_JOIN(r->arena, root, s.name)
                                             : directory_stored_key(s.kind, s.name, r->arena),
                                  .limit = STORED_PAGE_ITEMS };
    if (s.is_prefix)
        m.range_end = kv_prefix_end(m.key, r->arena);
    for (;;) {
        struct pb_range_response page = { 0 };
        int status = call_range(r, &m, &page);
        if (status != EXIT_DONE)
            return status;
        for (size_t i = 0; i < page.n_kvs; i++)
            if (span_starts(page.kvs[i].key, root))
                add_stored(r, s.kind, &page.kvs[i], out);
        if (!page.more)
            return EXIT_DONE;
        m.key = ARENA_JOIN(r->arena, page.kvs[page.n_kvs - 1].key, SPAN("\0"));
        m.revision = m.revision ? m.revision : page.header->revision;
    }
}

int directory_delete_raw_key(struct directory_command *r, const struct object_kind *kind,
                             struct span name)
{
    const struct pb_delete_range_request m = {
        .key = ARENA_JOIN(&r->scratch, span_text(kind->stored), name),
    };
    struct span response;
    struct buf request;
    buf_open(&request, &cli_heap);
    pb_delete_range_request_encode(&m, &request);
    int status = call_grpc(r, "/etcdserverpb.KV/DeleteRange", &request, &response);
    if (status == EXIT_UNREACHABLE)
        directory_disconnect(r);
    return status;
}

/* ---- configs ---- */

static int add_config(struct directory_command *r, struct span environment, const struct jdoc *item,
                      struct directory_objects *out)
{
    const struct jdoc *value = jdoc_get(item, "value");
    if (!value)
        return cli_error(EXIT_UNREACHABLE, "the server has returned a config without a value");
    add(r, out,
        (struct managed_object){
            .kind = KIND(CONFIG),
            .name = ARENA_JOIN(&r->scratch, environment, SPAN("/"), jdoc_get_text(item, "key")),
            .value = directory_comparable_json(value, jdoc_get_text(item, "type"), &r->scratch),
            .version = jdoc_get_uint(item, "version", 0),
            .revision = jdoc_get_uint(item, "revision", 0) });
    return EXIT_DONE;
}

/* Starts the path of a request for configs. The request asks for the values exactly as stored:
 * without inheritance, with references unresolved, and ignoring active rollouts. */
static void begin_config_path(struct buf *path, const struct span *key, struct span environment)
{
    buf_open(path, &cli_heap);
    buf_text(path, key ? "/v1/config/" : "/v1/config");
    percent_encode(key ? *key : SPAN_NONE, "", path);
    buf_text(path, "?own=true&stable=true&environment=");
    percent_encode(environment, "", path);
}

static int list_configs(struct directory_command *r, struct span environment, struct span prefix,
                        struct directory_objects *out)
{
    const char *token = NULL;
    for (int64_t limit = CONFIG_PAGE_ITEMS;;) {
        const struct jdoc *page, *items = NULL;
        struct buf path;
        begin_config_path(&path, NULL, environment);
        buf_text(&path, "&prefix=");
        percent_encode(prefix, "", &path);
        path_number(&path, "limit", limit);
        path_query(&path, "page_token", token);
        int status = get(r, &path, &page);
        if (span_is(r->error_code, "answer_too_large") && limit > 1) {
            limit = (limit + 3) / 4;
            continue;
        }
        status = status == EXIT_DONE ? complete_list(page, "items", &items)
                                     : directory_print_server_error(r, status);
        for (uint32_t i = 0; status == EXIT_DONE && items && i < items->n; i++)
            status = add_config(r, environment, &items->items[i], out);
        if (status != EXIT_DONE || !jdoc_get_text(page, "next_page_token").len)
            return status;
        token = arena_text(r->arena, jdoc_get_text(page, "next_page_token"));
    }
}

/* Lists the environments, including those that have configs but were never declared. */
static int list_environments(struct directory_command *r, struct directory_objects *out)
{
    const struct jdoc *answer, *items = NULL;
    int status = directory_print_server_error(r, directory_get(r, "/v1/environments", &answer));
    if (status == EXIT_DONE)
        status = complete_list(answer, "items", &items);
    for (uint32_t i = 0; status == EXIT_DONE && items && i < items->n; i++) {
        struct span parent = jdoc_get_text(&items->items[i], "parent");
        add(r, out,
            (struct managed_object){
                .kind = KIND(ENVIRONMENT),
                .name = jdoc_get_text(&items->items[i], "name"),
                .value = parent.len
                             ? ARENA_JOIN(&r->scratch, SPAN("{\"parent\":\""), parent, SPAN("\"}"))
                             : SPAN("{}") });
    }
    return status;
}

int directory_fetch_configs(struct directory_command *r, struct object_selector s,
                            struct directory_objects *out)
{
    struct span environment, key = directory_split_env_and_name(s.kind, s.name, &environment);
    struct directory_objects all = { 0 };
    const struct jdoc *item;
    struct buf path;
    int status;
    if (!s.is_prefix) {
        begin_config_path(&path, &key, environment);
        status = get(r, &path, &item);
        if (span_is(r->error_code, "config_not_found"))
            return EXIT_DONE;
        return status == EXIT_DONE ? add_config(r, environment, item, out)
                                   : directory_print_server_error(r, status);
    }
    if (s.name.len)
        return list_configs(r, environment, key, out);
    status = list_environments(r, &all);
    for (size_t i = 0; status == EXIT_DONE && i < all.n; i++)
        status = list_configs(r, all.items[i].name, SPAN_NONE, out);
    VEC_CLOSE(&all, &cli_heap);
    return status;
}

void directory_fetch_environments(struct directory_command *r)
{
    bool hushed = cli_mute_errors(true);
    r->environments.n = 0;
    r->knows_environments = list_environments(r, &r->environments) == EXIT_DONE;
    cli_mute_errors(hushed);
    directory_objects_sort(&r->environments);
}

/* ---- roles and quotas ---- */

static int add_role(struct directory_command *r, const struct jdoc *role,
                    struct directory_objects *out)
{
    struct managed_object x = { .kind = KIND(ROLE), .name = jdoc_get_text(role, "name") };
    const struct jdoc *permissions = jdoc_get(role, "permissions");
    const struct jdoc *grants = jdoc_get(role, "grants");
    struct directory_error defect = { 0 };
    struct arena arena;
    int status = EXIT_DONE;
    /* Skip root and the roles of projects. They have no permissions that a directory could
     * manage. */
    if (span_is(x.name, "root") || directory_is_derived(r, x.kind, x.name))
        return EXIT_DONE;
    arena_open(&arena, &cli_heap);
    const struct jdoc *value = directory_parse_json(
        ARENA_JOIN(&arena, SPAN("{\"permissions\":"),
                   permissions ? jdoc_serialize(permissions, &arena) : SPAN_NONE,
                   SPAN(",\"grants\":"), grants ? jdoc_serialize(grants, &arena) : SPAN("[]"),
                   SPAN("}")),
        &arena);
    if (value)
        x.value = directory_parse_role_to_canonical_json(value, &arena, &defect);
    if (x.value.len)
        add(r, out, x);
    else
        status = cli_error(EXIT_REFUSED, "%s has no form as a file: %s",
                           directory_object_label(x.kind, x.name, &arena),
                           defect.message ? defect.message : "it has no permissions field");
    arena_close(&arena);
    return status;
}

int directory_fetch_roles(struct directory_command *r, struct object_selector s,
                          struct directory_objects *out)
{
    const char *path =
        s.is_prefix ? "/v1/roles" : directory_object_url_path(s.kind, s.name, &r->scratch);
    const struct jdoc *answer, *roles = NULL;
    int status = directory_send_request(r, "GET", path, SPAN_NONE, &answer);
    if (!s.is_prefix && span_is(r->error_code, "role_not_found"))
        return EXIT_DONE;
    if (status != EXIT_DONE)
        return directory_print_server_error(r, status);
    status = s.is_prefix ? complete_list(answer, "roles", &roles) : add_role(r, answer, out);
    for (uint32_t i = 0; status == EXIT_DONE && roles && i < roles->n; i++)
        if (directory_selects(s, jdoc_get_text(&roles->items[i], "name")))
            status = add_role(r, &roles->items[i], out);
    return status;
}

int directory_fetch_quotas(struct directory_command *r, struct object_selector s,
                           struct directory_objects *out)
{
    const struct jdoc *answer, *quotas = NULL;
    int status = directory_print_server_error(r, directory_get(r, "/v1/quotas", &answer));
    if (status == EXIT_DONE)
        status = complete_list(answer, "quotas", &quotas);
    for (uint32_t i = 0; status == EXIT_DONE && quotas && i < quotas->n; i++) {
        const struct jdoc *quota = &quotas->items[i];
        const struct jdoc *name = jdoc_get(quota, s.kind == KIND(USER_QUOTA) ? "user" : "prefix");
        if (name && name->type != JDOC_STRING && s.is_prefix)
            status = cli_error(EXIT_REFUSED, "the name of a quota is not UTF-8");
        else if (name && name->type == JDOC_STRING && directory_selects(s, name->text))
            add(r, out,
                (struct managed_object){ .kind = s.kind,
                                         .name = name->text,
                                         .value =
                                             directory_encode_quota_limits(quota, &r->scratch) });
    }
    return status;
}

/* ---- rollouts ---- */

static void add_rolling(struct directory_command *r, const struct jdoc *rollout)
{
    const struct jdoc *changes = jdoc_get_typed(rollout, "changes", JDOC_ARRAY);
    /* Skip a superseded rollout, because its values are no longer served. */
    if (jdoc_get_bool(rollout, "superseded"))
        return;
    for (uint32_t i = 0; changes && i < changes->n; i++) {
        const struct jdoc *c = &changes->items[i];
        struct object_in_rollout x = { .kind = span_is(jdoc_get_text(c, "kind"), "flag")
                                                   ? KIND(FLAG)
                                                   : KIND(CONFIG),
                                       .name = ARENA_JOIN(r->arena, jdoc_get_text(c, "environment"),
                                                          SPAN("/"), jdoc_get_text(c, "key")),
                                       .rollout = jdoc_get_uint(rollout, "id", 0) };
        if (directory_manages_object(r, x.kind, x.name) ||
            directory_objects_find(&r->desired, x.kind, x.name))
            VEC_PUSH(&r->rolling, &cli_heap, x);
    }
}

int directory_fetch_rollouts(struct directory_command *r)
{
    for (const char *path = "/v1/rollouts?state=active";;) {
        const struct jdoc *page, *items = NULL;
        int status = directory_send_request(r, "GET", path, SPAN_NONE, &page);
        status = status == EXIT_DONE ? complete_list(page, "items", &items)
                                     : directory_print_server_error(r, status);
        for (uint32_t i = 0; status == EXIT_DONE && items && i < items->n; i++)
            add_rolling(r, &items->items[i]);
        int64_t before = jdoc_get_uint(page, "next_before", 0);
        if (status != EXIT_DONE || !before)
            return status;
        path = arena_format(r->arena, "/v1/rollouts?state=active&before=%lld", (long long)before);
    }
}

/* ---- the cluster's identity ---- */

int directory_fetch_cluster_id(struct directory_command *r)
{
    struct pb_member_list_response members = { 0 };
    struct span response = SPAN_NONE;
    struct buf request;
    buf_open(&request, &cli_heap);
    int status = call_grpc(r, "/etcdserverpb.Cluster/MemberList", &request, &response);
    if (status != EXIT_DONE)
        return status;
    if (pb_member_list_response_decode(response, &r->scratch, &members) != ERR_OK ||
        !members.header)
        return cli_error(EXIT_UNREACHABLE, "the server's response cannot be decoded");
    r->cluster_id =
        arena_format_span(r->arena, "%llx", (unsigned long long)members.header->cluster_id);
    return EXIT_DONE;
}

/* ---- all kinds ---- */

static int read_selected(struct directory_command *r, const struct managed_object *x,
                         bool is_prefix)
{
    int status =
        x->kind->read(r, (struct object_selector){ x->kind, x->name, is_prefix }, &r->current);
    struct directory_error defect = { 0 };
    /* If the server refused the read, validate the object locally, because the cause may be an
     * invalid name in the user's file. */
    if (status == EXIT_REFUSED && x->file)
        x->kind->check(x, &r->scratch, &defect);
    if (defect.message) {
        directory_report_error(r, x, defect);
        return EXIT_USAGE;
    }
    if (status == EXIT_REFUSED)
        cli_error(status, "the %s \"%.*s%s\" cannot be read; get the permission, or %s",
                  x->kind->section, SPAN_ARG(x->name), is_prefix ? "*" : "",
                  strcmp(r->options.of->name, "export")
                      ? "remove them from the directory and its manifest"
                      : "export less with PREFIX, --environment or --kinds");
    return status;
}

/* Rejects an object whose name is not valid UTF-8.
 *
 * REST lists replace invalid bytes with U+FFFD. So a U+FFFD in a listed name may be a real
 * character, or may hide an invalid byte. It is taken to be real if the name is listed only once
 * and the object can be read by that name. */
static int check_encoding(struct directory_command *r, size_t i)
{
    const struct managed_object *x = &r->current.items[i];
    struct managed_object stored = *x;
    int status = EXIT_DONE;
    bool valid = utf8_valid(x->name);
    if (valid && x->name.len && memmem(x->name.data, x->name.len, "\xef\xbf\xbd", 3)) {
        status = directory_fetch_object(r, x->kind, x->name, &stored);
        valid = stored.value.len && !(i && directory_object_compare(x - 1, x) == 0);
    }
    return status == EXIT_DONE && !valid
               ? cli_error(EXIT_REFUSED,
                           "%s has a name that is not UTF-8; rename it, or leave it out",
                           directory_object_label(x->kind, x->name, r->arena))
               : status;
}

int directory_fetch_current_state(struct directory_command *r)
{
    int status = connect_once(r) ? EXIT_DONE : EXIT_UNREACHABLE;
    for (size_t i = 0; status == EXIT_DONE && i < r->owned_prefixes.n; i++)
        status = read_selected(r, &r->owned_prefixes.items[i], true);
    for (size_t i = 0; status == EXIT_DONE && i < r->owned_names.n; i++)
        status = read_selected(r, &r->owned_names.items[i], false);
    for (size_t i = 0; status == EXIT_DONE && i < r->desired.n; i++)
        if (!directory_manages_object(r, r->desired.items[i].kind, r->desired.items[i].name))
            status = read_selected(r, &r->desired.items[i], false);
    directory_objects_sort(&r->current);
    for (size_t i = 0; status == EXIT_DONE && i < r->current.n; i++)
        status = check_encoding(r, i);
    return status;
}

int directory_fetch_object(struct directory_command *r, const struct object_kind *kind,
                           struct span name, struct managed_object *out)
{
    struct directory_objects found = { 0 };
    int status = kind->read(r, (struct object_selector){ kind, name, false }, &found);
    *out = found.n ? found.items[0] : (struct managed_object){ .kind = kind, .name = name };
    VEC_CLOSE(&found, &cli_heap);
    return status;
}

const struct managed_object *directory_fetch_object_cached(struct directory_command *r,
                                                           const struct object_kind *kind,
                                                           struct span name)
{
    const struct managed_object *known = directory_objects_find(&r->others, kind, name);
    struct managed_object x;
    if (known || !r->client)
        return known;
    name = arena_copy(r->arena, name);
    bool hushed = cli_mute_errors(true);
    if (directory_fetch_object(r, kind, name, &x) != EXIT_DONE)
        x.revision = -1;
    cli_mute_errors(hushed);
    directory_objects_add(&r->others, x);
    struct managed_object *at = &r->others.items[r->others.n - 1];
    for (; at > r->others.items && directory_object_compare(at - 1, &x) > 0; at--)
        at[0] = at[-1];
    *at = x;
    return at;
}

/* Gets an object's version. For the kinds that /v1/txn supports, it sends a dry run with a version
 * check that is meant to fail, and reads the actual version from the error. This is necessary
 * because no other route returns the version of shared rules. */
static int request_version(struct directory_command *r, const struct managed_object *x,
                           int64_t *version)
{
    const struct jdoc *answer;
    struct buf b;
    struct jsonw w = { .out = &b };
    int status;
    if (!x->kind->txn_kind) {
        status =
            directory_get(r, directory_object_url_path(x->kind, x->name, &r->scratch), &answer);
        *version = jdoc_get_uint(answer, "version", 0);
        return r->http_status == 404 ? EXIT_DONE : status;
    }
    buf_open(&b, &cli_heap);
    jsonw_array(&w);
    directory_write_txn_item_json(&w, x->kind, x->name, SPAN_NONE, 0, false);
    jsonw_array_end(&w);
    status = directory_send_request(r, "POST", "/v1/txn?dry_run=draft", arena_take(&r->scratch, &b),
                                    &answer);
    const struct jdoc *errors = jdoc_get_typed(answer, "errors", JDOC_ARRAY);
    *version = errors && errors->n ? jdoc_get_uint(errors->items, "version", 0) : 0;
    return r->http_status == 412 ? EXIT_DONE : status;
}

/* Fetches the object's version over REST, for use as a write's precondition. The key version from
 * etcd's API would not work, because it starts again at 1 if the key is deleted and recreated. */
int directory_fetch_object_version(struct directory_command *r, struct managed_object *object)
{
    struct managed_object now;
    int64_t version;
    if (!object->kind->versioned || object->version || !object->value.len)
        return EXIT_DONE;
    int status = request_version(r, object, &version);
    if (status == EXIT_DONE)
        status = directory_fetch_object(r, object->kind, object->name, &now);
    if (status != EXIT_DONE)
        return status;
    if (!version || now.revision != object->revision)
        return cli_error(EXIT_REFUSED, "%s has changed since it was read; try again",
                         directory_object_label(object->kind, object->name, &r->scratch));
    object->version = version;
    return EXIT_DONE;
}
