/* `confman import consul URL --to ADDRESS`: copies Consul's ACLs, keys, services and prepared
 * queries, so that Consul's clients find them at the cluster's Consul API. */
#include "cli/import/consul/consul_int.h"
#include "api/consul/consul.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"

enum { IDLE_MAX_MS = 5000 };

static const struct jdoc null_value = { .type = JDOC_NULL };

/* ---- connections to the cluster ---- */

static void disconnect(struct migration *m)
{
    if (m->rest.client)
        client_close(m->rest.client);
    if (m->consul.client)
        client_close(m->consul.client);
    m->rest.client = m->consul.client = NULL;
}

/* Connects to confman's REST API and to its Consul API. The Consul API has no login, so it uses the
 * token from the REST login.
 *
 * Also checks that the user has the role root, so that no planned write can fail for lack of
 * permission. The check is an attempt to list the roles. */
static int connect_both(struct migration *m)
{
    struct span answer;
    disconnect(m);
    m->rest.client = client_open(&m->rest.options);
    if (!m->rest.client)
        return EXIT_UNREACHABLE;
    int status = client_http(m->rest.client, "GET", "/v1/roles", SPAN_NONE, &answer);
    if (status == EXIT_REFUSED && client_http_status(m->rest.client)) {
        status = client_print_last_error_response(m->rest.client);
        return client_http_status(m->rest.client) < 429
                   ? cli_error(EXIT_REFUSED, "import consul: --to needs the role root")
                   : status;
    }
    if (status != EXIT_DONE)
        return status;
    struct span token = client_token(m->rest.client);
    m->consul.options.token = token.len ? arena_text(m->arena, token) : NULL;
    m->consul.client = client_open(&m->consul.options);
    if (!m->consul.client && connection_forces_tls(&m->consul.options))
        cli_error(EXIT_UNREACHABLE,
                  "import consul: if the Consul API has no TLS, write --to http://HOST:PORT");
    m->rest.used_ms = m->consul.used_ms = loop_lasting_ms();
    return m->consul.client ? EXIT_DONE : EXIT_UNREACHABLE;
}

/* Reconnects after a long idle time, because the server may have closed the connection. */
struct client *migration_client_for(struct migration *m, enum migration_api api)
{
    struct move_connection *c = api == MOVE_CONSUL ? &m->consul : &m->rest;
    if (!migration_has_failed(m) && (!c->client || loop_lasting_ms() - c->used_ms > IDLE_MAX_MS))
        m->status = connect_both(m);
    c->used_ms = loop_lasting_ms();
    return migration_has_failed(m) ? NULL : c->client;
}

/* ---- reading ---- */

bool migration_has_failed(const struct migration *m)
{
    return m->status != EXIT_DONE || m->source->error.why[0];
}

const struct jdoc *migration_fetch_from_source(struct migration *m, enum jdoc_type type,
                                               const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const char *path = arena_text(m->arena, arena_vformat(m->arena, format, args));
    va_end(args);
    return migration_has_failed(m) ? &null_value : import_get_from_consul(m->source, path, type);
}

const struct jdoc *migration_fetch_from_confman_cluster(struct migration *m, enum migration_api api,
                                                        const char *format, ...)
{
    struct client *c = migration_client_for(m, api);
    struct jdoc_fault error;
    struct jdoc *doc;
    struct span answer = SPAN_NONE;
    va_list args;
    va_start(args, format);
    const char *path = arena_text(m->arena, arena_vformat(m->arena, format, args));
    va_end(args);
    if (!c)
        return &null_value;
    int status = client_http(c, "GET", path, SPAN_NONE, &answer);
    if (status == EXIT_REFUSED && client_http_status(c) == 404)
        return &null_value;
    if (status == EXIT_DONE &&
        jdoc_read_large(arena_copy(m->arena, answer), m->arena, &doc, &error) == ERR_OK)
        return doc;
    m->status = cli_error(status == EXIT_DONE ? EXIT_UNREACHABLE : status,
                          "import consul: nothing was changed, because %s cannot be read: %s", path,
                          terminal_escape_single_line(arena_text(m->arena, answer)));
    if (api == MOVE_CONSUL && span_is(answer, "ACL not found"))
        cli_error(m->status, "import consul: the member at --to does not know your login; run "
                             "confman login again, and check that it belongs to this cluster");
    return &null_value;
}

const struct jdoc *migration_get_json_array(const struct jdoc *object, const char *name)
{
    const struct jdoc *list = jdoc_get_typed(object, name, JDOC_ARRAY);
    return list ? list : &null_value;
}

const char *migration_format_field_for_display(struct migration *m, const struct jdoc *object,
                                               const char *name)
{
    return import_printable_name(m->arena, jdoc_get_text(object, name));
}

const char *migration_url_escape(struct migration *m, struct span text)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    percent_encode(text, "", &b);
    return arena_take_text(m->arena, &b);
}

bool migration_json_equal(const struct jdoc *a, const struct jdoc *b)
{
    uint64_t steps = 0;
    return jdoc_compare(a ? a : &null_value, b ? b : &null_value, &steps, UINT64_MAX) == 0;
}

/* ---- planning ---- */

void migration_skip_item(struct migration *m, const char *kind, const char *name, const char *why)
{
    json_object_set_new_nocheck(m->left_out, arena_format(m->arena, "%s %s", kind, name),
                                json_string_nocheck(why));
}

void migration_warn(struct migration *m, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const char *text = arena_text(m->arena, arena_vformat(m->arena, format, args));
    va_end(args);
    VEC_PUSH(&m->warnings, &cli_heap, text);
}

bool migration_node_name_to_address(struct migration *m, struct span node,
                                    struct catalog_address *ip)
{
    return catalog_parse_address(
        catalog_node_name_to_key_segment(m->members, SPAN(CATALOG_NS), node, m->arena), ip);
}

static void read_members(struct migration *m)
{
    const struct jdoc *all =
        migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "/v1/agent/members");
    struct catalog_member *members = ARENA_ARRAY(m->arena, struct catalog_member, all->n + 1);
    struct catalog_address ip;
    size_t n = 0;
    for (uint32_t i = 0; i < all->n; i++) {
        members[n] = (struct catalog_member){ .name = jdoc_get_text(&all->items[i], "Name"),
                                              .address = jdoc_get_text(&all->items[i], "Addr") };
        n += catalog_parse_address(members[n].address, &ip);
    }
    catalog_set_members(m->members, members, n);
}

static bool has_datacenter(const struct migration *m, struct span name)
{
    for (uint32_t i = 0; i < m->datacenters->n; i++)
        if (span_equal(m->datacenters->items[i].text, name))
            return true;
    return false;
}

static void warn_about_source(struct migration *m)
{
    const char *warning = import_consul_acl_warning(m->source);
    const struct jdoc *self = import_try_get_from_consul(m->source, "/v1/agent/self");
    struct span name = jdoc_get_text(jdoc_get(self, "Config"), "Datacenter");
    /* A wrong URL answers 404 to everything, which looks like a Consul without ACLs or keys. */
    m->sees_everything = !warning && name.len;
    if (warning)
        migration_warn(m, "%s", warning);
    if (name.len && !has_datacenter(m, name))
        migration_warn(m,
                       "requests and DNS names with Consul's datacenter \"%.*s\" fail here, unless "
                       "the members run with --datacenter %.*s",
                       SPAN_ARG(name), SPAN_ARG(name));
}

bool migration_parse_planned_consul_write(struct migration *m, const struct migration_write *w,
                                          struct consul_call *out)
{
    struct http_request r = { .method = span_text(w->method), .body = w->body };
    struct http_answer refusal;
    http_target(span_text(w->path), &r.path, &r.query);
    if (consul_parse_request(&r, m->arena, out, &refusal))
        return true;
    migration_skip_item(m, w->kind, w->name, arena_text(m->arena, refusal.body));
    return false;
}

void migration_add_write_to_plan(struct migration *m, struct migration_write w)
{
    struct consul_call call;
    if (w.api != MOVE_CONSUL || migration_parse_planned_consul_write(m, &w, &call))
        VEC_PUSH(&m->writes, &cli_heap, w);
}

/* Plans the import of a prepared query. It keeps its ID, because clients can execute it by ID. */
static void plan_query(struct migration *m, const struct jdoc *query, const struct jdoc *existing)
{
    struct migration_write w = { "create",
                                 "query",
                                 migration_format_field_for_display(m, query, "Name"),
                                 MOVE_CONSUL,
                                 "POST",
                                 "/v1/query",
                                 .body = jdoc_serialize(query, m->arena) };
    const char *id = migration_format_field_for_display(m, query, "ID");
    const char *here = NULL;
    struct consul_call wanted, held;
    w.name = w.name[0] ? w.name : id;
    if (!migration_parse_planned_consul_write(m, &w, &wanted))
        return;
    for (uint32_t i = 0; i < existing->n; i++) {
        struct migration_write old = w;
        old.body = jdoc_serialize(&existing->items[i], m->arena);
        if (!migration_parse_planned_consul_write(m, &old, &held))
            return;
        if (span_equal(held.id, wanted.id)) {
            here = migration_fingerprint(m, held.definition);
            w.action = "update";
            w.method = "PUT";
            w.path = arena_format(m->arena, "/v1/query/%s", id);
        } else if (span_equal(catalog_escape_name(held.query_name, m->arena),
                              catalog_escape_name(wanted.query_name, m->arena))) {
            migration_skip_item(m, w.kind, w.name, "another query has this name here");
            return;
        }
    }
    w.record = migration_record_of(m, w.kind, wanted.id);
    w.fingerprint = migration_fingerprint(m, wanted.definition);
    if (!migration_may_change(m, &w, here))
        return;
    migration_add_write_to_plan(m, w);
    const struct jdoc *failover =
        migration_get_json_array(jdoc_get(jdoc_get(query, "Service"), "Failover"), "Datacenters");
    for (uint32_t i = 0; i < failover->n; i++)
        if (!has_datacenter(m, failover->items[i].text))
            migration_warn(m,
                           "query %s: it cannot fail over to \"%.*s\" until a region has that name",
                           w.name, SPAN_ARG(failover->items[i].text));
}

static bool is_left_out(struct migration *m, const struct jdoc *query)
{
    return json_object_get(
        m->left_out,
        arena_format(m->arena, "query %s", migration_format_field_for_display(m, query, "Name")));
}

/* Returns the prepared query template whose name is the longest prefix of `name`. Searches `list`,
 * and returns `best` (an earlier match, or NULL) if it finds no longer match. If `imported` is set,
 * considers only the templates that will be imported. */
static const struct jdoc *find_template(struct migration *m, const struct jdoc *list, bool imported,
                                        struct span name, const struct jdoc *best)
{
    for (uint32_t i = 0; i < list->n; i++) {
        const struct jdoc *query = &list->items[i];
        struct span prefix = jdoc_get_text(query, "Name");
        if (jdoc_get_text(jdoc_get(query, "Template"), "Type").len &&
            !(imported && is_left_out(m, query)) &&
            span_starts(catalog_escape_name(name, m->arena),
                        catalog_escape_name(prefix, m->arena)) &&
            (!best || prefix.len > jdoc_get_text(best, "Name").len))
            best = query;
    }
    return best;
}

static void warn_of_template(struct migration *m, const struct jdoc *query, const struct jdoc *all,
                             const struct jdoc *existing)
{
    struct span name = jdoc_get_text(query, "Name");
    if (!name.len || !is_left_out(m, query))
        return;
    for (uint32_t i = 0; i < existing->n; i++)
        if (span_equal(catalog_escape_name(jdoc_get_text(&existing->items[i], "Name"), m->arena),
                       catalog_escape_name(name, m->arena)))
            return;
    const struct jdoc *found =
        find_template(m, all, true, name, find_template(m, existing, false, name, NULL));
    if (found)
        migration_warn(
            m,
            "query %.*s: it is left out, so the template \"%s\" answers its name, possibly "
            "with other instances",
            SPAN_ARG(name), migration_format_field_for_display(m, found, "Name"));
}

static void plan_queries(struct migration *m)
{
    const struct jdoc *all = migration_fetch_from_source(m, JDOC_ARRAY, "/v1/query?consistent");
    const struct jdoc *existing =
        all->n ? migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "/v1/query") : all;
    for (uint32_t i = 0; i < all->n; i++)
        plan_query(m, &all->items[i], existing);
    for (uint32_t i = 0; i < all->n; i++)
        warn_of_template(m, &all->items[i], all, existing);
}

static const struct part {
    const char *name;
    void (*plan)(struct migration *m);
} parts[] = { { "acls", migration_add_acls_to_plan },
              { "keys", migration_add_keys_to_plan },
              { "services", migration_add_services_to_plan },
              { "queries", plan_queries } };
enum { PART_KEYS = 1, PARTS = sizeof(parts) / sizeof(*parts) };

/* ---- writing ---- */

/* Writes a key and locks it with a new session, which lasts until it is destroyed. */
static int put_locked(struct migration *m, struct client *c, const struct migration_write *w,
                      struct span *answer)
{
    struct jdoc_fault error;
    struct jdoc *session;
    int status = client_http(c, "PUT", "/v1/session/create",
                             SPAN("{\"Name\":\"" MIGRATION_SESSION "\",\"Checks\":[],"
                                  "\"LockDelay\":\"0s\"}"),
                             answer);
    if (status != EXIT_DONE || jdoc_read(*answer, m->arena, &session, &error) != ERR_OK)
        return status == EXIT_DONE ? EXIT_UNREACHABLE : status;
    const char *path = arena_format(m->arena, "%s&acquire=%s", w->path,
                                    migration_url_escape(m, jdoc_get_text(session, "ID")));
    status = client_http(c, "PUT", path, w->body, answer);
    if (status != EXIT_DONE || span_starts(*answer, SPAN("true")))
        return status;
    *answer = SPAN("it cannot be locked, because a client of confman has just used the lock");
    return EXIT_REFUSED;
}

static int send_http(struct migration *m, struct client *c, const struct migration_write *w,
                     struct span *answer)
{
    if (w->locks)
        return put_locked(m, c, w, answer);
    int status = client_http(c, w->method, w->path, w->body, answer);
    if (status != EXIT_DONE || !span_starts(*answer, SPAN("false")))
        return status;
    *answer = SPAN("a client of confman has just changed it"); /* The ?cas has failed. */
    return EXIT_REFUSED;
}

static int send_write(struct migration *m, const struct migration_write *w)
{
    struct span answer = SPAN_NONE;
    struct client *c = migration_client_for(m, w->api);
    int status = !c                   ? m->status
                 : w->api == MOVE_RAW ? migration_put_with_record(m, w)
                                      : send_http(m, c, w, &answer);
    if (status != EXIT_DONE) {
        cli_error(status, "import consul: stopped at the %s; a second run continues there",
                  terminal_escape_single_line(
                      arena_format(m->arena, "%s %s: %.*s", w->kind, w->name, SPAN_ARG(answer))));
        if (status == EXIT_REFUSED)
            (void)migration_save_memory(m, true);
        return status;
    }
    if (w->record && w->api != MOVE_RAW)
        migration_remember(m, w->record, w->fingerprint);
    /* If the record of a key is lost, the next import finds the key equal, and makes it then. */
    return migration_save_memory(m, w->api == MOVE_REST);
}

static int send_writes(struct migration *m, bool dry_run, size_t *changes)
{
    int status = dry_run ? EXIT_DONE : migration_save_memory(m, true);
    for (size_t i = 0; i < m->writes.n && status == EXIT_DONE; i++) {
        const struct migration_write *w = &m->writes.items[i];
        status = dry_run ? EXIT_DONE : send_write(m, w);
        *changes += w->action != NULL;
        if (status == EXIT_DONE && w->action && !m->source->o->json)
            printf("%s %s %s\n", w->action, w->kind, terminal_escape_single_line(w->name));
    }
    return dry_run || status != EXIT_DONE ? status : migration_save_memory(m, true);
}

static void print_report_as_json(const struct migration *m, bool dry_run)
{
    const char *name;
    json_t *why;
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_bool(&w, "dry_run", dry_run);
    jsonw_put_array(&w, "changes");
    for (size_t i = 0; i < m->writes.n; i++) {
        if (!m->writes.items[i].action)
            continue;
        jsonw_object(&w);
        jsonw_put_string(&w, "action", m->writes.items[i].action);
        jsonw_put_string(&w, "kind", m->writes.items[i].kind);
        jsonw_put_string(&w, "name", m->writes.items[i].name);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_put_object(&w, "left_out");
    json_object_foreach(m->left_out, name, why)
    {
        jsonw_key(&w, span_text(name));
        jsonw_text(&w, jsonr_string_to_span(why));
    }
    jsonw_object_end(&w);
    jsonw_put_array(&w, "warnings");
    for (size_t i = 0; i < m->warnings.n; i++)
        jsonw_text(&w, span_text(m->warnings.items[i]));
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    printf("%.*s\n", SPAN_ARG(buf_all(&b)));
    buf_close(&b);
}

static int carry_out(struct migration *m)
{
    const struct options *o = m->source->o;
    bool dry_run = option_flag(o, "dry-run");
    size_t changes = 0;
    const char *name;
    json_t *why;
    int status = send_writes(m, dry_run, &changes);
    if (status != EXIT_DONE)
        return status;
    if (o->json) {
        print_report_as_json(m, dry_run);
        return EXIT_DONE;
    }
    json_object_foreach(m->left_out, name, why)
    {
        printf("left out: %s\n", terminal_escape_single_line(arena_format(m->arena, "%s: %s", name,
                                                                          json_string_value(why))));
    }
    printf("%s%zu changed, %zu left out\n", dry_run ? "dry run: " : "", changes,
           json_object_size(m->left_out));
    return EXIT_DONE;
}

/* ---- the command ---- */

static int read_options(const struct options *o, struct arena *arena, bool chosen[PARTS])
{
    static const char *const flags[] = { "confirm", "force", "now", "follow", "until-caught-up" };
    static const char *const texts[] = { "environment", "below", "change-log" };
    const char *other = NULL;
    for (size_t i = 0; i < sizeof(flags) / sizeof(*flags); i++)
        other = option_flag(o, flags[i]) ? flags[i] : other;
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        other = option_text(o, texts[i]) ? texts[i] : other;
    if (other)
        return cli_error(EXIT_USAGE,
                         "import consul: --%s is for an import of configs; remove it or --to",
                         other);
    char *rest =
        arena_text(arena, span_text(option_text_or(o, "only", "acls,keys,services,queries")));
    for (const char *word; (word = strsep(&rest, ",")) != NULL;) {
        size_t i = 0;
        while (i < PARTS && strcmp(word, parts[i].name) != 0)
            i++;
        if (i == PARTS)
            return cli_error(EXIT_USAGE,
                             "import consul: --only takes acls, keys, services and queries");
        chosen[i] = true;
    }
    if (option_flag(o, "replace") && !chosen[PART_KEYS])
        return cli_error(EXIT_USAGE,
                         "import consul: --replace applies to keys; add them to --only");
    return EXIT_DONE;
}

static int plan_and_write(struct migration *m, const bool chosen[PARTS])
{
    m->datacenters =
        migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "/v1/catalog/datacenters");
    if (m->datacenters->type != JDOC_ARRAY && !migration_has_failed(m))
        return cli_error(EXIT_USAGE, "import consul: --to must be an address of --listen-consul");
    read_members(m);
    migration_read_memory(m);
    if (!migration_has_failed(m))
        warn_about_source(m);
    for (size_t i = 0; i < PARTS; i++)
        if (chosen[i])
            parts[i].plan(m);
    const struct sink_error *error = &m->source->error;
    if (m->status == EXIT_DONE && error->why[0])
        return cli_error(error->refused ? EXIT_REFUSED : EXIT_UNREACHABLE, "import consul: %s",
                         terminal_escape_single_line(error->why));
    if (m->status != EXIT_DONE)
        return m->status;
    int status = carry_out(m);
    fflush(stdout); /* The warnings come last, so that a long report does not bury them. */
    for (size_t i = 0; i < m->warnings.n; i++)
        cli_error(EXIT_DONE, "warning: %s", terminal_escape_single_line(m->warnings.items[i]));
    return status;
}

int import_migrate_from_consul(struct import_session *source)
{
    struct migration m = { .source = source, .arena = &source->arena, .rest.options = *source->o };
    struct options *consul = &m.consul.options;
    bool chosen[PARTS] = { false };
    int status = read_options(source->o, m.arena, chosen);
    if (status != EXIT_DONE)
        return status;
    m.rest.options.quiet = true;
    *consul = m.rest.options;
    connection_use_consul_api(consul, option_text(source->o, "to"));
    m.overwrites = option_flag(source->o, "overwrite");
    m.remembered = json_object();
    m.unsaved = json_object();
    m.left_out = json_object();
    m.members = catalog_open(&cli_heap);
    status = plan_and_write(&m, chosen);
    disconnect(&m);
    json_decref(m.remembered);
    json_decref(m.unsaved);
    json_decref(m.left_out);
    catalog_close(m.members);
    VEC_CLOSE(&m.warnings, &cli_heap);
    VEC_CLOSE(&m.writes, &cli_heap);
    return status;
}
