/* `confman sync consul`: copies each side's instances, with their health, to the other side.
 *
 * An instance is an original or a copy. Copies are kept on nodes of their own, which are marked
 * with CONSUL_COPY_META, and are never copied back. Nothing is written unless both sides have just
 * been read completely, and additions come before removals.
 *
 * If an instance has an original on both sides, the healthier one counts. When a host moves to
 * confman, copies replace the originals that its stopped agent has left behind in Consul. These are
 * removed only after Consul has declared that agent dead, because both agents may be running.
 *
 * sync.h only reports this process's health, because its instances have no health or nodes. */
#include <stdio.h>
#include <unistd.h>
#include "agent/sync/consul_side.h"
#include "agent/sync/sync.h"
#include "api/consul/consul.h"
#include "api/consul/definition.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

enum {
    POLL_MS = 250,
    RETRY_MS = 1000,
    REFUSED_RETRY_MS = 2000,
    /* How long after the start of `confman agent` the host's instances keep the health that they
     * had in Consul. Applications need that time to register and pass their checks again. */
    HANDOVER_MS = 60000,
};
enum { CONSUL, CONFMAN, SIDES };

static const char *const suffixes[SIDES] = { "-via-confman", "-via-consul" };

/* One side's part of a comparison. The objects' values are entries of /v1/health/service. */
struct plan {
    json_t *originals; /* by identity_of */
    json_t *imported;  /* the same, for the stand-ins that `import consul` has registered */
    json_t *copies;    /* by place_of */
    json_t *wanted;    /* by place_of, the bodies that register the copies which should exist */
    json_t *replaced;  /* by the place of a copy, the instance that it makes obsolete */
};

struct bridge {
    struct side sides[SIDES];
    struct plan plans[SIDES];
    struct arena scratch;
    json_t *handovers; /* by identity_of; see track_handover */
    json_t *refused;   /* by side and place, when a refused write is tried again */
    struct sync *health;
    const char *problem; /* why this round has left a copy out of date, or NULL */
    bool is_away, is_equal;
};

/* ---- entries of /v1/health/service ---- */

static const char *text_of(const json_t *entry, const char *part, const char *field)
{
    return jsonr_get_string(json_object_get(entry, part), field);
}

static const char *address_of(const json_t *entry)
{
    const char *address = text_of(entry, "Service", "Address");
    return address[0] ? address : text_of(entry, "Node", "Address");
}

/* Leaves out the node's name, because confman can have another name for the same host. */
static const char *identity_of(struct bridge *b, const json_t *entry)
{
    return arena_format(&b->scratch, "%s %s %lld %s/%s", text_of(entry, "Node", "Address"),
                        address_of(entry),
                        jsonr_get_integer(json_object_get(entry, "Service"), "Port"),
                        text_of(entry, "Service", "Service"), text_of(entry, "Service", "ID"));
}

static const char *place_of(struct bridge *b, const json_t *entry, const char *suffix)
{
    return arena_format(&b->scratch, "%s on %s%s", text_of(entry, "Service", "ID"),
                        text_of(entry, "Node", "Node"), suffix);
}

static const json_t *find_check(const json_t *entry, const char *field, const char *value)
{
    const json_t *checks = json_object_get(entry, "Checks");
    for (size_t i = 0; i < json_array_size(checks); i++)
        if (span_is(jsonr_get_text(json_array_get(checks, i), field), value))
            return json_array_get(checks, i);
    return NULL;
}

/* Returns the worst status of the entry's checks. An entry that is NULL counts as critical. */
static enum catalog_status status_of(const json_t *entry)
{
    const json_t *checks = json_object_get(entry, "Checks");
    enum catalog_status worst = entry ? CATALOG_PASSING : CATALOG_CRITICAL, status;
    for (size_t i = 0; i < json_array_size(checks); i++) {
        const json_t *check = json_array_get(checks, i);
        if (!catalog_parse_status(jsonr_get_text(check, "Status"), &status))
            status = CATALOG_CRITICAL;
        worst = status > worst ? status : worst;
    }
    return worst;
}

/* If several nodes have the same instance, each of them is copied, because their health and tags
 * may differ. */
static void add_original(struct bridge *b, struct plan *p, json_t *entry)
{
    const char *identity = identity_of(b, entry);
    if (json_object_get(p->originals, identity))
        identity = arena_format(&b->scratch, "%s on %s", identity, text_of(entry, "Node", "Node"));
    json_object_set(p->originals, identity, entry);
}

static void sort_entry(struct bridge *b, struct plan *p, json_t *entry)
{
    if (json_object_get(json_object_get(json_object_get(entry, "Node"), "Meta"), CONSUL_COPY_META))
        json_object_set(p->copies, place_of(b, entry, ""), entry);
    else if (find_check(entry, "Name", CONSUL_IMPORTED_CHECK))
        json_object_set(p->imported, identity_of(b, entry), entry);
    else if (!text_of(entry, "Service", "Kind")[0])
        add_original(b, p, entry);
}

static void open_plans(struct bridge *b)
{
    const char *name;
    json_t *service;
    for (int side = 0; side < SIDES; side++) {
        b->plans[side] = (struct plan){ json_object(), json_object(), json_object(), json_object(),
                                        json_object() };
        json_object_foreach(b->sides[side].services, name, service)
        {
            json_t *entries = json_object_get(service, "entries");
            bool is_own =
                strcmp(name, CATALOG_MEMBERS) == 0 || strcmp(name, CATALOG_SYNC_SERVICE) == 0;
            for (size_t i = 0; !is_own && i < json_array_size(entries); i++)
                sort_entry(b, &b->plans[side], json_array_get(entries, i));
        }
    }
}

static void close_plans(struct bridge *b)
{
    for (struct plan *p = b->plans; p < b->plans + SIDES; p++) {
        json_decref(p->originals);
        json_decref(p->imported);
        json_decref(p->copies);
        json_decref(p->wanted);
        json_decref(p->replaced);
    }
}

/* ---- deciding ---- */

/* Consul reserves the names that start with "consul-". */
static json_t *copy_meta(const json_t *holder)
{
    json_t *meta = json_object(), *from = json_object_get(holder, "Meta"), *value;
    const char *name;
    json_object_foreach(from, name, value)
    {
        if (!span_starts(span_text(name), SPAN("consul-")))
            json_object_set(meta, name, value);
    }
    return meta;
}

/* The notes of the copy's check hold a hash of the registration. The sides return a registration
 * in different forms, so the hash is compared instead. */
static json_t *encode_copy(struct bridge *b, const json_t *entry, const char *suffix)
{
    const json_t *node = json_object_get(entry, "Node"), *from = json_object_get(entry, "Service");
    const char *id = jsonr_get_string(from, "ID"), *host = jsonr_get_string(node, "Address");
    json_t *meta = copy_meta(node);
    struct buf text;
    json_object_set_new(meta, CONSUL_COPY_META, json_string("true"));
    json_t *service =
        json_pack("{s:s,s:s,s:s,s:I,s:o,s:O*,s:O*,s:O*}", "ID", id, "Service",
                  jsonr_get_string(from, "Service"), "Address", address_of(entry), "Port",
                  (json_int_t)jsonr_get_integer(from, "Port"), "Meta", copy_meta(from), "Tags",
                  json_object_get(from, "Tags"), "Weights", json_object_get(from, "Weights"),
                  "TaggedAddresses", json_object_get(from, "TaggedAddresses"));
    json_t *body = json_pack("{s:s+,s:s,s:o,s:O*,s:o}", "Node", jsonr_get_string(node, "Node"),
                             suffix, "Address", host, "NodeMeta", meta, "TaggedAddresses",
                             json_object_get(node, "TaggedAddresses"), "Service", service);
    buf_open(&text, &cli_heap);
    jsonr_write(body, &text);
    const char *notes = arena_format(&b->scratch, "copy %016llx",
                                     (unsigned long long)hash_bytes_xxh3(buf_all(&text), 0));
    buf_close(&text);
    json_object_set_new(body, "Check",
                        json_pack("{s:s+,s:s,s:s,s:s,s:s}", "CheckID", "copy:", id, "Name",
                                  "Health of the original", "ServiceID", id, "Status",
                                  catalog_status_text(status_of(entry)), "Notes", notes));
    return body;
}

/* Asks for a copy of `entry` on a side. `replaced` is removed there once the copy exists. */
static void want(struct bridge *b, int side, const json_t *entry, json_t *replaced)
{
    const char *place = place_of(b, entry, suffixes[side]);
    json_object_set_new(b->plans[side].wanted, place, encode_copy(b, entry, suffixes[side]));
    if (replaced)
        json_object_set(b->plans[side].replaced, place, replaced);
}

static bool has_confman_agent(struct bridge *b, const json_t *entry)
{
    const json_t *agents = b->sides[CONFMAN].agents;
    const char *node = text_of(entry, "Node", "Node");
    return json_object_get(agents, node) ||
           json_object_get(agents, arena_format(&b->scratch, "%s" CONSUL_AGENT_SUFFIX, node));
}

/* A handover begins when `confman agent` appears on the host of an instance that is healthy in
 * Consul, which will soon declare that host dead. Returns the entry as it was at that time, or NULL
 * if the instance is not in a handover. */
static const json_t *track_handover(struct bridge *b, const char *identity, json_t *theirs,
                                    const json_t *ours)
{
    int64_t now_ms = loop_lasting_ms();
    if (!json_object_get(b->handovers, identity) && status_of(theirs) != CATALOG_CRITICAL &&
        find_check(theirs, "CheckID", CONSUL_HOST_CHECK) && has_confman_agent(b, theirs))
        json_object_set_new(
            b->handovers, identity,
            json_pack("{s:O,s:I}", "entry", theirs, "ends_ms", (json_int_t)(now_ms + HANDOVER_MS)));
    const json_t *handover = json_object_get(b->handovers, identity);
    const json_t *entry = json_object_get(handover, "entry");
    bool expired = jsonr_get_integer(handover, "ends_ms") <= now_ms;
    /* An expired handover is remembered while Consul has the instance, so that it is not
     * repeated. */
    if (status_of(ours) != CATALOG_CRITICAL || find_check(ours, "Type", "maintenance") ||
        !has_confman_agent(b, entry) || (expired && !theirs)) {
        json_object_del(b->handovers, identity);
        return NULL;
    }
    return expired ? NULL : entry;
}

static void decide(struct bridge *b, const char *identity)
{
    json_t *theirs = json_object_get(b->plans[CONSUL].originals, identity);
    json_t *imported = json_object_get(b->plans[CONFMAN].imported, identity);
    const json_t *ours = json_object_get(b->plans[CONFMAN].originals, identity);
    const json_t *handed_over = track_handover(b, identity, theirs, ours);
    enum catalog_status in_consul = status_of(theirs), here = status_of(ours);
    const json_t *host = find_check(theirs, "CheckID", CONSUL_HOST_CHECK);
    json_t *left_behind = span_is(jsonr_get_text(host, "Status"), "critical") ? theirs : NULL;
    if (handed_over) {
        want(b, CONSUL, handed_over, left_behind);
        want(b, CONFMAN, handed_over, imported);
    } else if (here != CATALOG_CRITICAL && host) {
        want(b, CONSUL, ours, left_behind);
    } else if (ours && (!theirs || here < in_consul)) {
        want(b, CONSUL, ours, NULL);
    } else if (theirs && (!ours || in_consul < here)) {
        want(b, CONFMAN, theirs, imported);
    }
}

static void decide_all(struct bridge *b)
{
    json_t *all = json_copy(b->handovers), *value;
    const char *identity;
    json_object_update(all, b->plans[CONSUL].originals);
    json_object_update(all, b->plans[CONFMAN].originals);
    json_object_foreach(all, identity, value) decide(b, identity);
    json_decref(all);
}

/* ---- writing ---- */

/* Sends a registration or a deregistration, and takes over the reference to `body`. `action` is
 * the copy's status, or "removed". Returns true if the write succeeded. */
static bool send_write(struct bridge *b, struct side *s, const char *place, const char *service,
                       const char *action, json_t *body)
{
    const char *key = arena_format(&b->scratch, "%s: %s", s->name, place);
    int64_t retry_ms = jsonr_get_integer(b->refused, key);
    const char *problem = arena_format(&b->scratch, "cannot write to %s", key);
    b->is_equal = false;
    if (b->is_away || retry_ms > loop_lasting_ms()) {
        b->problem = problem;
        json_decref(body);
        return false;
    }
    bool registers = json_object_get(body, "Service");
    int status =
        side_ask(s, registers ? "/v1/catalog/register" : "/v1/catalog/deregister", body, NULL);
    side_forget(s, service);
    b->is_away = !status;
    b->problem = status == 200 ? b->problem : problem;
    if (status == 200) {
        json_object_del(b->refused, key);
        printf("%s: %s\n", terminal_escape_single_line(key), action);
        fflush(stdout);
    } else if (status) {
        if (!retry_ms)
            cli_error(EXIT_DONE, "sync consul: %s: %s", terminal_escape_single_line(key), s->why);
        json_object_set_new(b->refused, key, json_integer(loop_lasting_ms() + REFUSED_RETRY_MS));
    }
    return status == 200;
}

static void remove_instance(struct bridge *b, struct side *s, const json_t *entry, bool with_node)
{
    (void)send_write(b, s, place_of(b, entry, ""), text_of(entry, "Service", "Service"), "removed",
                     json_pack("{s:s,s:s*}", "Node", text_of(entry, "Node", "Node"), "ServiceID",
                               with_node ? NULL : text_of(entry, "Service", "ID")));
}

static bool is_current(const json_t *copy, const json_t *body)
{
    const json_t *check = find_check(copy, "Notes", text_of(body, "Check", "Notes"));
    return span_is(jsonr_get_text(check, "Status"), text_of(body, "Check", "Status"));
}

/* Writes the copies that are critical, or all others. */
static void write_copies(struct bridge *b, int side, bool critical)
{
    struct plan *p = &b->plans[side];
    const char *place;
    json_t *body;
    json_object_foreach(p->wanted, place, body)
    {
        const char *status = text_of(body, "Check", "Status");
        const json_t *replaced = json_object_get(p->replaced, place);
        if ((strcmp(status, "critical") == 0) != critical)
            continue;
        bool exists = is_current(json_object_get(p->copies, place), body) ||
                      send_write(b, &b->sides[side], place, text_of(body, "Service", "Service"),
                                 status, json_incref(body));
        if (exists && replaced)
            remove_instance(b, &b->sides[side], replaced, false);
    }
}

static void write_side(struct bridge *b, int side)
{
    struct plan *p = &b->plans[side];
    json_t *nodes = json_object(), *value;
    const char *place;
    write_copies(b, side, false);
    write_copies(b, side, true);
    json_object_foreach(p->wanted, place, value)
        json_object_set(nodes, jsonr_get_string(value, "Node"), json_true());
    json_object_foreach(p->copies, place, value)
    {
        if (!json_object_get(p->wanted, place))
            remove_instance(b, &b->sides[side], value,
                            !json_object_get(nodes, text_of(value, "Node", "Node")));
    }
    json_decref(nodes);
}

/* ---- the command ---- */

static const json_t *servers_of(const struct side *s)
{
    return json_object_get(json_object_get(s->services, CATALOG_MEMBERS), "entries");
}

/* Returns the side that cannot be read, or NULL. */
static struct side *read_sides(struct bridge *b, bool *changed)
{
    for (struct side *s = b->sides; s < b->sides + SIDES; s++)
        if (!side_read(s, changed))
            return s;
    /* This happens if the URL names an agent, and its host has moved. */
    if (!json_equal(servers_of(&b->sides[CONSUL]), servers_of(&b->sides[CONFMAN])))
        return NULL;
    snprintf(b->sides[CONSUL].why, FETCH_WHY_MAX, "its URL leads to confman; name a Consul server");
    return &b->sides[CONSUL];
}

/* Returns false if the cluster no longer accepts the credential. */
static bool report_health(struct bridge *b, const struct side *away)
{
    if (away)
        sync_warn(b->health,
                  arena_format(&b->scratch, "cannot read %s: %s", away->name, away->why));
    else if (b->problem)
        sync_warn(b->health, b->problem);
    else
        sync_confirm(b->health);
    b->problem = NULL;
    return sync_step(b->health) != SYNC_DENIED;
}

static int follow(struct bridge *b)
{
    const struct side *reported = NULL;
    bool announced = false;
    process_catch_stop();
    sync_set(b->health, json_array());
    while (!process_stop_was_requested()) {
        int64_t began_ms = loop_lasting_ms();
        bool changed = !b->is_equal;
        bool muted = cli_mute_errors(reported != NULL);
        const struct side *away = read_sides(b, &changed);
        cli_mute_errors(muted);
        if (away && away != reported)
            cli_error(EXIT_DONE, "sync consul: all copies stay as they are until %s answers: %s",
                      away->name, away->why);
        int64_t reading_ms = loop_lasting_ms() - began_ms;
        reported = away;
        b->is_away = away != NULL;
        b->is_equal = !away;
        if (!away && changed) {
            open_plans(b);
            decide_all(b);
            write_side(b, CONFMAN);
            write_side(b, CONSUL);
            close_plans(b);
        }
        if (!report_health(b, away))
            return EXIT_REFUSED;
        if (b->is_equal)
            json_object_clear(b->refused);
        if (b->is_equal && !announced)
            cli_error(EXIT_DONE,
                      "sync consul: both sides have all services that the tokens can read");
        announced = !away && (announced || b->is_equal);
        arena_reset(&b->scratch);
        /* Large catalogs are read less often, so that polling keeps no server busy. */
        int64_t pause_ms = reading_ms < RETRY_MS ? reading_ms : RETRY_MS;
        usleep((useconds_t)(away ? RETRY_MS : POLL_MS + 2 * pause_ms) * 1000);
    }
    return EXIT_DONE;
}

/* Refuses to end the move while confman finds a healthy instance only through its copy. */
static int check_move_is_over(struct bridge *b)
{
    const char *place;
    json_t *copy;
    bool changed;
    int status = EXIT_DONE;
    if (!side_read(&b->sides[CONFMAN], &changed))
        return cli_error(EXIT_UNREACHABLE, "sync consul: confman: %s", b->sides[CONFMAN].why);
    open_plans(b);
    struct plan *p = &b->plans[CONFMAN];
    json_object_foreach(p->copies, place, copy)
    {
        const char *identity = identity_of(b, copy);
        if (status_of(copy) != CATALOG_CRITICAL && !json_object_get(p->originals, identity) &&
            !json_object_get(p->imported, identity))
            status = cli_error(EXIT_REFUSED, "sync consul: %s is registered only in Consul",
                               terminal_escape_single_line(place));
    }
    close_plans(b);
    return status == EXIT_DONE
               ? status
               : cli_error(status, "sync consul: nothing was removed. Move these instances, copy "
                                   "them with import consul --only services, or add --force");
}

static int remove_copies(struct side *s)
{
    json_t *nodes = NULL;
    int status = side_ask(s, "/v1/catalog/nodes?consistent&node-meta=" CONSUL_COPY_META ":true",
                          NULL, &nodes);
    for (size_t i = 0; status == 200 && i < json_array_size(nodes); i++) {
        const char *node = jsonr_get_string(json_array_get(nodes, i), "Node");
        status = side_ask(s, "/v1/catalog/deregister", json_pack("{s:s}", "Node", node), NULL);
        if (status == 200)
            printf("%s: node %s: removed\n", s->name, terminal_escape_single_line(node));
    }
    json_decref(nodes);
    return status == 200 ? EXIT_DONE
                         : cli_error(status ? EXIT_REFUSED : EXIT_UNREACHABLE,
                                     "sync consul: the copies in %s remain: %s", s->name, s->why);
}

static int end_move(struct bridge *b, bool force)
{
    int status = force ? EXIT_DONE : check_move_is_over(b);
    if (status == EXIT_DONE)
        status = remove_copies(&b->sides[CONFMAN]);
    if (status == EXIT_DONE)
        status = sync_clear(b->health);
    return status == EXIT_DONE ? remove_copies(&b->sides[CONSUL]) : status;
}

static int describe_consul(const struct options *o, struct arena *arena, struct side *s)
{
    const char *file = option_text(o, "source-password-file");
    struct span url = span_text(o->args[1]);
    struct buf token;
    if (!span_starts(url, SPAN("http://")) && !span_starts(url, SPAN("https://")))
        return cli_error(EXIT_USAGE, "sync consul: the URL must start with http:// or https://");
    url.len -= url.data[url.len - 1] == '/';
    s->url = arena_text(arena, url);
    s->fetch.ca_file = option_text(o, "source-cacert");
    buf_open(&token, &cli_heap);
    int status = file ? credentials_password(file, "Consul's token", false, &token) : EXIT_DONE;
    s->fetch.headers[0] = arena_format(arena, "X-Consul-Token: %s", arena_take_text(arena, &token));
    s->fetch.n_headers = 1;
    return status;
}

int sync_run_consul(const struct options *o, struct arena *arena)
{
    struct bridge b = { .sides = { { .name = "Consul" }, { .name = "confman", .options = o } } };
    bool removes = option_flag(o, "remove"), force = option_flag(o, "force");
    if (!option_text(o, "to"))
        return cli_error(EXIT_USAGE, "sync consul: give --to, a member's --listen-consul address");
    if (force && !removes)
        return cli_error(EXIT_USAGE, "sync consul: --force needs --remove");
    int status = describe_consul(o, arena, &b.sides[CONSUL]);
    if (status != EXIT_DONE)
        return status;
    arena_open(&b.scratch, &cli_heap);
    b.health = sync_open(o, "consul-migration", NULL);
    b.handovers = json_object();
    b.refused = json_object();
    for (struct side *s = b.sides; s < b.sides + SIDES; s++) {
        s->scratch = &b.scratch;
        side_open(s);
    }
    status = removes ? end_move(&b, force) : follow(&b);
    for (struct side *s = b.sides; s < b.sides + SIDES; s++)
        side_close(s);
    sync_close(b.health);
    json_decref(b.handovers);
    json_decref(b.refused);
    arena_close(&b.scratch);
    return status;
}
