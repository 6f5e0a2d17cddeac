/* Compares an owner's instances with the registry, one service at a time, and writes what
 * differs.
 *
 * An instance that someone else deregisters is back within a minute, but maintenance keeps it out.
 * The sync registers itself as an instance of "confman-sync". That instance turns critical when the
 * copy has been out of date for two to four minutes, and has a warning while a change is refused.
 */
#include "agent/sync/sync.h"
#include <ctype.h>
#include <stdio.h>
#include "base/backoff.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/catalog/catalog.h"
#include "io/loop/loop.h"

enum {
    OWNER_MAX = 50, /* bytes; the tag must fit into a DNS label */
    BATCH_MAX = 32, /* changes in a transaction; each takes up to three of its operations */
    COMPARE_MS = 60000,
    TTL_S = 120,         /* of the sync's own instance */
    HEARTBEAT_MS = 5000, /* the shortest time between two heartbeats */
    RETRY_MIN_MS = 100,
    RETRY_MAX_MS = 5000,
};

struct sync {
    struct options options;
    struct client *client;
    struct arena scratch;
    const char *owner, *ns;
    char tag[sizeof(SYNC_TAG_PREFIX) + OWNER_MAX];
    /* These map a service's name, in lower case, to an object of its registrations by ID. A service
     * is compared when the two differ; null in `written` stands for unknown. */
    json_t *wanted, *written;
    json_t *refused; /* the services whose refusal has been reported */
    json_t *warning; /* the text of sync_warn, or NULL */
    json_t *own_id;  /* the full ID of the sync's own instance, once a comparison has found it */
    int64_t compare_ms, retry_ms, delay_ms, heartbeat_ms;
    bool denied, changed;
    bool confirmed; /* by the source, since the last heartbeat */
};

struct sync *sync_open(const struct options *o, const char *owner, const char *ns)
{
    size_t len = strspn(owner, "abcdefghijklmnopqrstuvwxyz0123456789-");
    if (!len || len > OWNER_MAX || owner[len]) {
        cli_error(EXIT_USAGE, "sync: the name must have 1 to %d lower-case letters, digits or -",
                  OWNER_MAX);
        return NULL;
    }
    struct sync *s = mem_zero(&cli_heap, sizeof(*s));
    s->options = *o;
    s->options.quiet = true;
    s->owner = owner;
    s->ns = ns;
    snprintf(s->tag, sizeof(s->tag), SYNC_TAG_PREFIX "%s", owner);
    s->written = json_object();
    s->refused = json_object();
    arena_open(&s->scratch, &cli_heap);
    return s;
}

static void disconnect(struct sync *s)
{
    if (s->client)
        client_close(s->client);
    s->client = NULL;
}

void sync_close(struct sync *s)
{
    disconnect(s);
    json_decref(s->wanted);
    json_decref(s->written);
    json_decref(s->refused);
    json_decref(s->own_id);
    json_decref(s->warning);
    arena_close(&s->scratch);
    mem_free(&cli_heap, s, sizeof(*s));
}

static const char *lower_case(struct sync *s, struct span name)
{
    char *text = arena_text(&s->scratch, name);
    for (char *c = text; *c; c++)
        *c = (char)tolower((unsigned char)*c);
    return text;
}

void sync_set(struct sync *s, json_t *instances)
{
    json_decref(s->wanted);
    s->wanted = json_object();
    json_array_append_new(instances, json_pack("{s:s,s:s,s:i,s:i}", "service", CATALOG_SYNC_SERVICE,
                                               "id", "process", "port", 0, "ttl_s", TTL_S));
    for (size_t i = 0; i < json_array_size(instances); i++) {
        json_t *from = json_array_get(instances, i), *tags = json_array();
        const char *service = lower_case(s, jsonr_get_text(from, "service"));
        /* An ID must be unique among all services that this host registers. */
        const char *id =
            arena_format(&s->scratch, "%s:%s:%s", s->owner, service, jsonr_get_string(from, "id"));
        json_array_extend(tags, json_object_get(from, "tags"));
        json_array_append_new(tags, json_string(s->tag));
        json_t *change =
            json_pack("{s:s,s:s,s:s*,s:i,s:o}", "kind", "register", "id", id, "ns", s->ns, "ttl_s",
                      (int)jsonr_get_integer(from, "ttl_s"), "tags", tags);
        json_object_update_missing(change, from);
        if (!json_object_get(s->wanted, service))
            json_object_set_new(s->wanted, service, json_object());
        json_object_set_new(json_object_get(s->wanted, service), id, change);
        arena_reset(&s->scratch);
    }
    json_decref(instances);
}

void sync_confirm(struct sync *s)
{
    s->confirmed = true;
    json_decref(s->warning);
    s->warning = NULL;
}

void sync_warn(struct sync *s, const char *why)
{
    sync_confirm(s);
    s->warning = json_string(why);
    if (!s->warning) /* The text is not UTF-8. */
        s->warning = json_string("see the log of the sync");
}

/* ---- requests ---- */

/* Returns EXIT_REFUSED only if repeating the request soon would not help. `out` may be NULL. */
static int ask(struct sync *s, const char *path, struct span body, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span answer;
    int status = client_http(s->client, body.len ? "POST" : "GET", path, body, &answer);
    int http = client_http_status(s->client);
    if (status == EXIT_DONE)
        return !out || jsonr_parse_file_contents(answer, false, out, why) == ERR_OK
                   ? EXIT_DONE
                   : cli_error(EXIT_UNREACHABLE, "sync: the server's response cannot be read");
    s->denied = client_credential_is_invalid(s->client);
    if (http >= 400 && http < 500 && http != 401 && http != 429 && !s->denied)
        return EXIT_REFUSED;
    if (http >= 400)
        client_print_last_error_response(s->client);
    return EXIT_UNREACHABLE;
}

/* Lists the owner's instances of a service or, if that is NULL, the names of its services. Only
 * the sync's own instance can have been critical for so long that a lookup hides it. */
static int list(struct sync *s, const char *service, json_t **out)
{
    bool own = service && strcmp(service, CATALOG_SYNC_SERVICE) == 0;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, service ? "/v1/services/" : "/v1/services");
    path_add(&path, service ? service : "", "");
    buf_text(&path, own ? ":explain" : "");
    path_query(&path, "tag", s->tag);
    path_query(&path, "ns", s->ns);
    path_query(&path, "health", service && !own ? "any" : NULL);
    path_query(&path, "consistency", s->options.consistency ? NULL : "linearizable");
    return ask(s, arena_take_text(&s->scratch, &path), SPAN_NONE, out);
}

static void report_refusal(struct sync *s, const char *service)
{
    if (json_object_get(s->refused, service))
        return;
    json_object_set_new(s->refused, service, json_true());
    bool muted = cli_mute_errors(false);
    cli_error(EXIT_DONE, "sync: the server refuses a change of the service %s:", service);
    client_print_last_error_response(s->client);
    cli_mute_errors(muted);
}

/* Sends the changes in transactions of `size`. One that is refused is sent again change by change,
 * so that an invalid instance does not keep the others out. */
static int send_changes(struct sync *s, const char *service, json_t *changes, size_t size)
{
    int result = EXIT_DONE;
    for (size_t at = 0; at < json_array_size(changes) && result != EXIT_UNREACHABLE; at += size) {
        json_t *batch = json_array(), *body = json_pack("{s:o}", "changes", batch);
        struct buf text;
        for (size_t i = at; i < at + size && i < json_array_size(changes); i++)
            json_array_append(batch, json_array_get(changes, i));
        buf_open(&text, &cli_heap);
        jsonr_write(body, &text);
        int status = ask(s, "/v1/txn", buf_all(&text), NULL);
        buf_close(&text);
        if (status == EXIT_REFUSED && json_array_size(batch) > 1)
            status = send_changes(s, service, batch, 1);
        else if (status == EXIT_REFUSED)
            report_refusal(s, service);
        json_decref(body);
        result = status == EXIT_DONE ? result : status;
    }
    return result;
}

/* ---- comparing ---- */

/* Returns the ID in "NS/SERVICE/HOST/ID", or NULL if the instance is not the owner's. */
static const char *owned_id(const struct sync *s, const json_t *instance)
{
    struct span id = jsonr_get_text(instance, "id");
    for (int i = 0; i < 3; i++)
        span_cut(&id, '/');
    const char *text = (const char *)id.data;
    return span_is(span_cut(&id, ':'), s->owner) ? text : NULL;
}

static bool is_own(const json_t *wanted)
{
    return jsonr_get_integer(wanted, "ttl_s") != 0;
}

static bool is_same(const json_t *wanted, const json_t *instance)
{
    const json_t *metadata = json_object_get(wanted, "metadata");
    const json_t *has = json_object_get(instance, "metadata");
    long long weight = jsonr_get_integer(json_object_get(wanted, "weights"), "passing");
    if (is_own(wanted)) /* It serves for a process on any host. */
        return !jsonr_get_bool(instance, "hidden");
    return span_equal(jsonr_get_text(wanted, "host"), jsonr_get_text(instance, "host")) &&
           jsonr_get_integer(wanted, "port") == jsonr_get_integer(instance, "port") &&
           span_equal(jsonr_get_text(wanted, "zone"), jsonr_get_text(instance, "zone")) &&
           json_equal(json_object_get(wanted, "tags"), json_object_get(instance, "tags")) &&
           (json_object_size(has) ? json_equal(metadata, has) : !json_object_size(metadata)) &&
           (!span_is(jsonr_get_text(instance, "health"), "passing") ||
            jsonr_get_integer(instance, "weight") == (weight ? weight : 1));
}

/* Reads a service, and fills the two arrays with the changes that it needs. Of equal instances from
 * several hosts the first stays, so two processes of one owner agree on which to remove. */
static int compare(struct sync *s, const char *service, json_t *additions, json_t *removals)
{
    json_t *instances = NULL, *change;
    const char *id;
    int status = list(s, service, &instances);
    if (status == EXIT_REFUSED)
        report_refusal(s, service);
    if (status != EXIT_DONE)
        return status;
    json_t *missing = json_copy(json_object_get(s->wanted, service));
    for (size_t i = 0; i < json_array_size(instances); i++) {
        json_t *instance = json_array_get(instances, i);
        id = owned_id(s, instance);
        change = id ? json_object_get(missing, id) : NULL;
        if (is_own(change)) {
            json_decref(s->own_id);
            s->own_id = json_incref(json_object_get(instance, "id"));
        }
        if (change && is_same(change, instance))
            json_object_del(missing, id);
        else if (id)
            json_array_append_new(removals,
                                  json_pack("{s:s,s:O}", "kind", "deregister", "instance_id",
                                            json_object_get(instance, "id")));
    }
    json_object_foreach(missing, id, change) json_array_append(additions, change);
    json_decref(missing);
    json_decref(instances);
    return EXIT_DONE;
}

static int write_service(struct sync *s, const char *service)
{
    json_t *additions = json_array(), *removals = json_array();
    int status = compare(s, service, additions, removals);
    size_t added = json_array_size(additions);
    if (status == EXIT_DONE)
        status = send_changes(s, service, additions, BATCH_MAX);
    int removing = status == EXIT_UNREACHABLE ? status : EXIT_DONE;
    /* A registration replaces an outdated instance only if this host had registered that too.
     * The sync's own instance is read again to learn its ID. */
    if (removing == EXIT_DONE && added &&
        (json_array_size(removals) || is_own(json_array_get(additions, 0)))) {
        json_array_clear(removals);
        removing = compare(s, service, additions, removals);
    }
    if (removing == EXIT_DONE)
        removing = send_changes(s, service, removals, BATCH_MAX);
    status = removing == EXIT_DONE ? status : removing;
    if (status == EXIT_DONE)
        json_object_del(s->refused, service);
    if (status == EXIT_DONE && added + json_array_size(removals)) {
        printf("%s: %zu registered, %zu removed\n", service, added, json_array_size(removals));
        fflush(stdout);
        s->changed = true;
    }
    json_decref(additions);
    json_decref(removals);
    return status;
}

/* Marks all services that are or should be in the registry as unknown. */
static int forget_written(struct sync *s)
{
    json_t *names = NULL, *value;
    const char *service;
    int status = list(s, NULL, &names);
    if (status == EXIT_REFUSED)
        client_print_last_error_response(s->client);
    if (status != EXIT_DONE)
        return status;
    json_object_foreach(s->written, service, value)
        json_object_set_new(s->written, service, json_null());
    for (size_t i = 0; i < json_array_size(names); i++)
        json_object_set_new(
            s->written, lower_case(s, jsonr_string_to_span(json_array_get(names, i))), json_null());
    json_decref(names);
    s->compare_ms = loop_lasting_ms() + COMPARE_MS;
    return EXIT_DONE;
}

/* Returns false if the work must be tried again. */
static bool write_services(struct sync *s)
{
    json_t *value;
    const char *service;
    if (!s->client)
        s->client = client_open(&s->options);
    bool ok = s->client && (loop_lasting_ms() < s->compare_ms || forget_written(s) == EXIT_DONE);
    json_t *services = json_copy(s->wanted);
    json_object_update_missing(services, s->written);
    json_object_foreach(services, service, value)
    {
        json_t *wanted = json_object_get(s->wanted, service);
        if (ok && !json_equal(wanted, json_object_get(s->written, service))) {
            json_object_set_new(s->written, service, json_null());
            ok = write_service(s, service) != EXIT_UNREACHABLE;
        }
        if (ok && wanted)
            json_object_set(s->written, service, wanted);
        else if (ok && json_object_get(s->refused, service))
            json_object_set_new(s->wanted, service, json_object());
        else if (ok)
            json_object_del(s->written, service);
        arena_reset(&s->scratch);
    }
    json_decref(services);
    if (!ok)
        disconnect(s);
    return ok;
}

/* If the instance is gone, the next comparison restores it. */
static void send_heartbeat(struct sync *s)
{
    const char *refused = json_object_iter_key(json_object_iter(s->refused));
    json_t *body = json_pack("{s:O,s:s,s:o}", "instance_id", s->own_id, "status",
                             refused || s->warning ? "warning" : "passing", "output",
                             refused ? json_sprintf("the server refuses a change of %s", refused)
                             : s->warning ? json_incref(s->warning)
                                          : json_string(""));
    struct buf text;
    buf_open(&text, &cli_heap);
    jsonr_write(body, &text);
    bool muted = cli_mute_errors(true);
    /* The member may have closed an idle connection. The next step then opens another. */
    s->confirmed = ask(s, "/v1/heartbeat", buf_all(&text), NULL) == EXIT_UNREACHABLE;
    cli_mute_errors(muted);
    if (s->confirmed)
        s->compare_ms = 0;
    s->heartbeat_ms = loop_lasting_ms() + HEARTBEAT_MS;
    buf_close(&text);
    json_decref(body);
}

enum sync_state sync_step(struct sync *s)
{
    if (!s->wanted || loop_lasting_ms() < s->retry_ms)
        return SYNC_WAITING;
    if (s->delay_ms || loop_lasting_ms() >= s->compare_ms || !json_equal(s->wanted, s->written)) {
        /* The member may have closed an idle connection, which is not worth a message. */
        bool muted = cli_mute_errors(true);
        bool ok = s->client && write_services(s);
        cli_mute_errors(muted || s->delay_ms);
        ok = ok || (!s->denied && write_services(s));
        cli_mute_errors(muted);
        if (s->denied) {
            cli_error(EXIT_REFUSED, "sync: the server no longer accepts the credential");
            return SYNC_DENIED;
        }
        if (ok && s->delay_ms)
            cli_error(EXIT_DONE, "sync: the cluster answers again");
        s->delay_ms = ok ? 0 : backoff_next_delay_ms(s->delay_ms, RETRY_MIN_MS, RETRY_MAX_MS);
        s->retry_ms = loop_lasting_ms() + s->delay_ms;
    }
    if (s->confirmed && s->own_id && !s->delay_ms && loop_lasting_ms() >= s->heartbeat_ms)
        send_heartbeat(s);
    return s->delay_ms ? SYNC_WAITING : json_object_size(s->refused) ? SYNC_PARTIAL : SYNC_EQUAL;
}

int sync_clear(struct sync *s)
{
    s->wanted = json_object();
    json_object_set_new(s->written, CATALOG_SYNC_SERVICE, json_null()); /* It may be hidden. */
    enum sync_state state = sync_step(s);
    return state == SYNC_EQUAL     ? EXIT_DONE
           : state == SYNC_WAITING ? EXIT_UNREACHABLE
                                   : EXIT_REFUSED;
}

int sync_run_remove(const struct options *o, struct arena *arena)
{
    (void)arena;
    struct sync *s = sync_open(o, o->args[1], option_text(o, "ns"));
    if (!s)
        return EXIT_USAGE;
    int status = sync_clear(s);
    bool found = s->changed;
    sync_close(s);
    if (status == EXIT_DONE && !found)
        return cli_error(EXIT_REFUSED,
                         "sync remove: no sync named %s has instances in this namespace; check "
                         "the name and --ns",
                         o->args[1]);
    return status;
}
