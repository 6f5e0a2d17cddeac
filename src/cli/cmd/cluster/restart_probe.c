/* Finds the members for a rolling restart, and checks their health.
 *
 * The checks read only pages that need no login, because a member can forget logins when it
 * restarts. */
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cluster/restart.h"
#include "cli/connection.h"
#include "cli/door.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "cli/output.h"

enum { RESTART_LAG_MAX = 1000 }; /* entries that a healthy member may lack */

__attribute__((format(printf, 2, 3))) static bool fail(struct restart_cluster *c,
                                                       const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(c->why, sizeof(c->why), format, args);
    va_end(args);
    return false;
}

/* Returns the body whatever the status, or "" if the server does not answer. */
static const char *read_page(const struct options *o, const char *endpoint, const char *path,
                             struct arena *arena)
{
    struct options probe = { .endpoint = endpoint,
                             .cacert = o->cacert,
                             .cert = o->cert,
                             .key = o->key,
                             .insecure_skip_verify = o->insecure_skip_verify,
                             .token = "",
                             .timeout_ms = o->timeout_ms,
                             .quiet = true };
    struct span body = SPAN("");
    bool muted = cli_mute_errors(true);
    struct client *client = client_open(&probe);
    if (client)
        client_http(client, "GET", path, SPAN_NONE, &body);
    const char *page = arena_text(arena, body);
    if (client)
        client_close(client);
    cli_mute_errors(muted);
    return page;
}

/* Returns what follows the first `label` in the page, or "". */
static const char *after(const char *page, const char *label)
{
    const char *at = strstr(page, label);
    return at ? at + strlen(label) : "";
}

static bool names_member(const char *page, const char *label, const struct restart_member *m)
{
    return strtoull(after(page, label), NULL, 16) == strtoull(m->id, NULL, 16);
}

/* ---- finding the members ---- */

static void find_endpoints(struct restart_cluster *c, const char *list, struct arena *arena)
{
    char one[TCP_ADDRESS_MAX];
    while (endpoints_next(&list, one)) {
        const char *page = NULL;
        for (struct restart_member *m = c->members; m < c->members + c->n; m++) {
            if (m->endpoint[0])
                continue;
            page = page ? page : read_page(c->o, one, "/health/ready", arena);
            if (names_member(page, "\nmember: ", m))
                memcpy(m->endpoint, one, sizeof(one));
        }
    }
}

int restart_find_members(struct restart_cluster *c, struct arena *arena)
{
    struct buf path;
    json_t *cluster = NULL;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/cluster");
    int status = door_read(c->o, "GET", &path, SPAN_NONE, &cluster);
    buf_close(&path);
    const json_t *members = json_object_get(cluster, "members");
    c->version = (unsigned)jsonr_get_integer(cluster, "level");
    c->n = json_array_size(members);
    c->members = ARENA_ARRAY(arena, struct restart_member, c->n);
    for (size_t i = 0; i < c->n; i++) {
        const json_t *m = json_array_get(members, i);
        const char *id = arena_text(arena, jsonr_get_text(m, "id"));
        struct span name = jsonr_get_text(m, "name");
        c->members[i] = (struct restart_member){
            .id = id,
            .name = name.len ? arena_text(arena, name) : id,
            .client = arena_text(arena, jsonr_get_text(m, "client")),
            .votes = !span_is(jsonr_get_text(m, "role"), "learner"),
        };
    }
    json_decref(cluster);
    if (status != EXIT_DONE || !c->n)
        return status != EXIT_DONE ? status : cli_report_malformed_response();
    /* The user's own addresses come last, because one of them may be a load balancer's. */
    find_endpoints(c, connection_list_members(c->o, arena).addresses, arena);
    find_endpoints(c, connection_endpoints(c->o), arena);
    return EXIT_DONE;
}

/* ---- health ---- */

struct pages {
    const char *ready, *metrics;
};

static bool read_member(struct restart_cluster *c, struct restart_member *m, struct pages *out,
                        struct arena *arena)
{
    if (!m->endpoint[0])
        return fail(c, "%s does not answer at %s; start it, or list its address in --endpoint",
                    m->name, *m->client ? m->client : "any address");
    out->ready = read_page(c->o, m->endpoint, "/health/ready", arena);
    if (!names_member(out->ready, "\nmember: ", m))
        return fail(c, "%s does not answer at %s", m->name, m->endpoint);
    if (strncmp(out->ready, "ok\n", 3) != 0)
        return fail(c, "%s is %.*s", m->name, (int)strcspn(out->ready, "\n"), out->ready);
    out->metrics = read_page(c->o, m->endpoint, "/metrics", arena);
    const char *version = read_page(c->o, m->endpoint, "/version", arena);
    const char *started = after(out->metrics, "\nprocess_start_time_seconds ");
    const char *release = after(version, "\"confman\":\"");
    const char *highest = after(version, "\"level_max\":");
    /* The process may have been replaced between the pages, and the new one may not be ready. */
    out->ready = read_page(c->o, m->endpoint, "/health/ready", arena);
    if (!*started || !*release || strncmp(out->ready, "ok\n", 3) != 0)
        return fail(c, "%s has stopped answering at %s", m->name, m->endpoint);
    snprintf(m->started, sizeof(m->started), "%.*s", (int)strcspn(started, "\n"), started);
    snprintf(m->release, sizeof(m->release), "%.*s", (int)strcspn(release, "\""), release);
    m->version = (unsigned)strtoul(highest, NULL, 10);
    m->sealed = strstr(out->ready, "\nsecrets: sealed") != NULL;
    return true;
}

bool restart_probe_member(struct restart_cluster *c, struct restart_member *m)
{
    struct arena arena;
    struct pages pages;
    arena_open(&arena, &cli_heap);
    bool ready = read_member(c, m, &pages, &arena);
    arena_close(&arena);
    return ready;
}

static bool check_leader(struct restart_cluster *c, const struct pages *p)
{
    c->version = (unsigned)strtoul(after(p->metrics, "\nconfman_level "), NULL, 10);
    if (strtoull(after(p->ready, "\nmembers: "), NULL, 10) != c->n)
        return fail(c, "a member has been added or removed");
    if (strtoull(after(p->ready, ", connected to "), NULL, 10) + 1 < c->n)
        return fail(c, "the leader %s is not connected to all members", c->leader->name);
    if (strtod(after(p->metrics, "\nconfman_raft_lag_max "), NULL) > RESTART_LAG_MAX)
        return fail(c, "a member is far behind the leader %s", c->leader->name);
    return true;
}

static bool check_member(struct restart_cluster *c, struct restart_member *m, struct pages *leader,
                         struct arena *arena)
{
    struct pages p = { "", "" };
    if (!read_member(c, m, &p, arena))
        return false;
    if (m->sealed)
        return fail(c, "%s is sealed; see confman seal status --endpoint %s", m->name, m->endpoint);
    for (size_t i = 0; m == c->members && i < c->n; i++)
        if (names_member(p.ready, "\nleader: ", &c->members[i]))
            c->leader = &c->members[i];
    if (!c->leader || !names_member(p.ready, "\nleader: ", c->leader))
        return fail(c, "the members do not agree on their leader");
    if (m == c->leader)
        *leader = p;
    return true;
}

bool restart_probe_cluster(struct restart_cluster *c)
{
    struct arena arena;
    struct pages leader = { "", "" };
    bool healthy = true;
    arena_open(&arena, &cli_heap);
    c->leader = NULL;
    for (size_t i = 0; healthy && i < c->n; i++)
        healthy = check_member(c, &c->members[i], &leader, &arena);
    /* This comes last, because the leader does not name the member that it misses. */
    healthy = healthy && check_leader(c, &leader);
    arena_close(&arena);
    return healthy;
}
