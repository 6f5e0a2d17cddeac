/* `confman cluster restart`: restarts one member at a time, while the cluster serves.
 *
 * Nobody knows beforehand which release a restart brings. So the cluster version is held first, and
 * the hold is removed if no member ends up with a newer release. */
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "base/format.h"
#include "base/version.h"
#include "cli/client.h"
#include "cli/cmd/cluster/restart.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

enum { RESTART_WAIT_S = 300, POLL_MS = 200, HAND_OVER_TRIES = 5 };
enum { STATUS_NOT_EXECUTABLE = 126, STATUS_NOT_FOUND = 127 };

struct restart {
    struct restart_cluster cluster;
    const struct options *o;
    struct arena *arena;
    bool dry_run;
    bool may_hold;   /* false with --no-way-back, and if all members had a newer release already */
    bool held;       /* The store may have a hold. */
    char before[32]; /* when the process began that is being replaced */
    /* The member for which the operator's command has last run, or NULL. */
    struct restart_member *touched;
};

#define FOR_MEMBERS(m, r)                                                                          \
    for (struct restart_member *m = (r)->cluster.members;                                          \
         m < (r)->cluster.members + (r)->cluster.n; m++)

__attribute__((format(printf, 1, 2))) static void say(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    putchar('\n');
    fflush(stdout);
}

static struct options options_at(const struct restart *r, const struct restart_member *m)
{
    struct options there = *r->o;
    there.endpoint = m->endpoint;
    return there;
}

static bool call_member(const struct restart *r, const struct restart_member *m, const char *path,
                        struct buf *request)
{
    struct options there = options_at(r, m);
    struct span answer;
    int status = r->dry_run ? EXIT_DONE : grpc_once(&there, path, request, r->arena, &answer);
    client_close_idle();
    buf_close(request);
    return status == EXIT_DONE;
}

/* ---- the hold ---- */

static size_t count_newer(const struct restart *r)
{
    size_t n = 0;
    FOR_MEMBERS(m, r) n += m->version > r->cluster.version;
    return n;
}

/* Returns the member to restart next: a follower if one is left, or else the leader, or NULL. */
static struct restart_member *next_member(const struct restart *r)
{
    struct restart_member *next = NULL;
    FOR_MEMBERS(m, r)
    {
        if (!m->done && (!next || next == r->cluster.leader))
            next = m;
    }
    return next;
}

/* It asks a member that has not restarted yet, if there is one, because that knows the login. */
static bool set_hold(struct restart *r, bool hold)
{
    const struct restart_member *m = next_member(r) ? next_member(r) : r->cluster.members;
    struct pb_put_request put = {
        .key = SPAN(UPGRADE_KEY),
        .value = arena_format_span(r->arena, UPGRADE_HOLD, r->cluster.version),
    };
    struct pb_delete_range_request delete = { .key = put.key };
    struct buf request;
    buf_open(&request, &cli_heap);
    if (hold)
        pb_put_request_encode(&put, &request);
    else
        pb_delete_range_request_encode(&delete, &request);
    bool done =
        call_member(r, m, hold ? "/etcdserverpb.KV/Put" : "/etcdserverpb.KV/DeleteRange", &request);
    r->held = done ? hold : r->held;
    return done;
}

/* True if the other members have no newer release, so that `last` alone cannot raise anything. */
static bool is_hold_needless(const struct restart *r, const struct restart_member *last)
{
    bool needless = r->cluster.n > 1;
    FOR_MEMBERS(m, r) needless &= m == last || (m->done && m->version <= r->cluster.version);
    return needless;
}

/* ---- waiting ---- */

static bool await(struct restart *r, struct restart_member *m,
                  bool (*is_true)(struct restart *r, struct restart_member *m))
{
    const struct timespec pause = { .tv_nsec = POLL_MS * 1000000L };
    int64_t began_ms = loop_lasting_ms();
    while (!is_true(r, m)) {
        if ((loop_lasting_ms() - began_ms) / 1000 >= option_number_or(r->o, "wait", RESTART_WAIT_S))
            return false;
        nanosleep(&pause, NULL);
    }
    return true;
}

static bool fail(struct restart *r, const char *why, const struct restart_member *m)
{
    snprintf(r->cluster.why, sizeof(r->cluster.why), "%s %s", m->name, why);
    return false;
}

static bool is_healthy(struct restart *r, struct restart_member *m)
{
    (void)m;
    return restart_probe_cluster(&r->cluster);
}

static bool is_new_process(struct restart *r, struct restart_member *m)
{
    return restart_probe_member(&r->cluster, m) &&
           (strcmp(m->started, r->before) != 0 ||
            fail(r, "still runs the same process, so the command has not restarted it", m));
}

/* ---- the operator's command ---- */

/* Returns the value of the placeholder at the start of `text`, or NULL if there is none. */
static const char *placeholder_value(const char *text, const struct restart_member *m,
                                     struct arena *arena)
{
    struct span rest = span_text(text);
    struct tcp_address a = { 0 };
    bool parsed = tcp_parse(m->endpoint, &a, NULL) == ERR_OK;
    if (span_starts(rest, SPAN("{name}")))
        return m->name;
    if (span_starts(rest, SPAN("{id}")))
        return m->id;
    if (span_starts(rest, SPAN("{host}")))
        return arena_format(arena, "%s", parsed ? a.host : "");
    if (span_starts(rest, SPAN("{client}")))
        return arena_format(arena, strchr(a.host, ':') ? "[%s]:%s" : "%s:%s", a.host, a.port);
    return NULL;
}

/* No shell runs the command here, but ssh hands its words to one. */
static bool is_plain(const char *value)
{
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-:[]";
    return value[0] && value[0] != '-' && !value[strspn(value, plain)];
}

/* Returns the command with the member's values, or NULL after printing an error. */
static char **command_for(const struct restart *r, const struct restart_member *m)
{
    size_t n = 0, placeholders = 0;
    while (r->o->command[n])
        n++;
    char **words = ARENA_ARRAY(r->arena, char *, n + 1);
    words[n] = NULL;
    for (size_t i = 0; i < n; i++) {
        const char *rest = r->o->command[i], *word = "";
        for (const char *at = strchr(rest, '{'); at; at = strchr(at + 1, '{')) {
            const char *value = placeholder_value(at, m, r->arena);
            if (value && !is_plain(value)) {
                cli_error(EXIT_USAGE,
                          "cluster restart: %.*s of member %s has characters that a shell or a "
                          "program could misread; use {id} or {host}",
                          (int)strcspn(at, "}") + 1, at, m->id);
                return NULL;
            }
            if (!value)
                continue;
            word = arena_format(r->arena, "%s%.*s%s", word, (int)(at - rest), rest, value);
            rest = strchr(at, '}') + 1;
            placeholders++;
        }
        words[i] = arena_format(r->arena, "%s%s", word, rest);
    }
    if (placeholders || r->cluster.n == 1)
        return words;
    cli_error(EXIT_USAGE, "cluster restart: the command must name the member with {name}, {id}, "
                          "{host} or {client}");
    return NULL;
}

static bool run_command(struct restart *r, struct restart_member *m)
{
    char **words = command_for(r, m);
    int id, status = 0;
    printf("%s:", m->name);
    for (char **word = words; *word; word++)
        printf(" %s", *word);
    say("%s", "");
    if (r->dry_run)
        return true;
    client_close_idle();
    if (process_run(words, &id) != ERR_OK)
        return fail(r, "was not restarted, because no process could be started", m);
    for (int ended = 0; ended != id && ended >= 0;)
        ended = process_wait(&status);
    /* A script can end with these statuses after it has stopped the member. */
    if ((status == STATUS_NOT_EXECUTABLE || status == STATUS_NOT_FOUND) &&
        restart_probe_member(&r->cluster, m) && strcmp(m->started, r->before) == 0)
        return fail(r, "still runs, because its command could not be started", m);
    r->touched = m;
    return !status ||
           fail(r, arena_format(r->arena, "may not run: its command ended with status %d", status),
                m);
}

/* ---- one member ---- */

static bool hand_over(struct restart *r, struct restart_member *leader)
{
    const struct restart_member *to = NULL;
    struct buf request;
    FOR_MEMBERS(m, r) to = m != leader && m->votes ? m : to;
    if (!to)
        return true;
    say("%s hands the leadership to %s", leader->name, to->name);
    /* An election can fail the call, or undo it. Only who leads afterwards counts. */
    for (int left = HAND_OVER_TRIES; left-- && !r->dry_run && r->cluster.leader == leader;) {
        buf_open(&request, &cli_heap);
        pb_move_leader_request_encode(
            &(struct pb_move_leader_request){ .target_id = strtoull(to->id, NULL, 16) }, &request);
        bool muted = cli_mute_errors(left > 0);
        call_member(r, leader, "/etcdserverpb.Maintenance/MoveLeader", &request);
        cli_mute_errors(muted);
        if (!await(r, leader, is_healthy))
            return false;
    }
    return r->dry_run || r->cluster.leader != leader ||
           fail(r, "could not hand over the leadership", leader);
}

static bool restart_member(struct restart *r, struct restart_member *m)
{
    if (m == r->cluster.leader && !hand_over(r, m))
        return false;
    /* After the last restart, no member may know the login any more. A failure here is harmless,
     * because the end tries again. */
    if (r->held && is_hold_needless(r, m))
        set_hold(r, false);
    memcpy(r->before, m->started, sizeof(r->before));
    if (!run_command(r, m) || (!r->dry_run && !await(r, m, is_new_process)))
        return false;
    m->done = true;
    if (r->dry_run)
        return true;
    if (m->sealed)
        say("waiting until %s is unsealed; with shares: confman seal unseal --endpoint %s", m->name,
            m->endpoint);
    if (!await(r, m, is_healthy))
        return false;
    say("%s runs confman %s, and all members are healthy", m->name, m->release);
    return true;
}

/* ---- the cluster ---- */

static int stop(struct restart *r)
{
    const char *done = "";
    cli_error(EXIT_REFUSED, "cluster restart: stopped: %s", r->cluster.why);
    struct restart_member *down =
        r->touched && !restart_probe_member(&r->cluster, r->touched) ? r->touched : NULL;
    if (r->touched)
        cli_print_error_detail("Repair that before you restart another member; the member's log "
                               "tells more.");
    if (down && !down->done && down->version <= r->cluster.version)
        cli_print_error_detail("If %s now has an earlier release than %s, put that one back: the "
                               "cluster version is %u already, so the way back is closed.",
                               down->name, down->release, r->cluster.version);
    FOR_MEMBERS(m, r)
    {
        if (m->done)
            done = arena_format(r->arena, "%s%s%s", done, *done ? "," : " with --skip ", m->name);
    }
    cli_print_error_detail("%sTo go on, run the same command%s.",
                           r->touched ? "" : "Nothing was restarted. ", done);
    if (down)
        down->done = true; /* set_hold must ask another member. */
    /* A member that is alone may yet come back with a newer release, and raise the version. */
    if (r->held && (r->cluster.n > 1 || !r->touched) && (down || is_healthy(r, NULL)) &&
        !count_newer(r))
        set_hold(r, false);
    if (r->held && r->may_hold)
        cli_print_error_detail("Until then, the cluster version cannot rise above %u.",
                               r->cluster.version);
    return EXIT_REFUSED;
}

static int finish(struct restart *r)
{
    size_t newer = count_newer(r);
    if (r->dry_run) {
        say("Nothing was restarted: this was a dry run.");
        return EXIT_DONE;
    }
    if (newer ? r->may_hold && !r->held && !set_hold(r, true) : r->held && !set_hold(r, false))
        return cli_error(EXIT_REFUSED,
                         "cluster restart: the members are restarted, but the hold on the cluster "
                         "version could not be %s; log in, and run the same command with all "
                         "members in --skip",
                         newer ? "stored" : "removed");
    if (newer && newer < r->cluster.n)
        say("Done, but only %zu of %zu members run the newer release; see confman status.", newer,
            r->cluster.n);
    else if (newer && r->may_hold)
        say("Done. The cluster version is held at %u, so the same command can put the previous "
            "release back.\nTo close the way back and turn on the new features, run: confman "
            "cluster finalize",
            r->cluster.version);
    else
        say("Done.%s", newer ? " The cluster version has not risen; see confman status." : "");
    return EXIT_DONE;
}

static int mark_skipped(struct restart *r)
{
    for (struct span list = span_text(option_text_or(r->o, "skip", "")); list.len;) {
        struct span name = span_cut(&list, ',');
        bool found = false;
        FOR_MEMBERS(m, r)
        {
            if (span_is(name, m->name) || span_is(name, m->id))
                found = m->done = true;
        }
        if (!found)
            return cli_error(EXIT_USAGE, "cluster restart: --skip: no member is called \"%.*s\"",
                             SPAN_ARG(name));
    }
    return EXIT_DONE;
}

/* Nobody knows which release the restart brings. This one would not be ready below its floor. */
static int check_floor(const struct restart *r)
{
    if (r->cluster.version >= CONFMAN_FLOOR)
        return EXIT_DONE;
    cli_error(EXIT_REFUSED,
              "cluster restart: the cluster version is %u, and this release needs %d for a rolling "
              "upgrade. Nothing was restarted.",
              r->cluster.version, CONFMAN_FLOOR);
    cli_print_error_detail("If all members run 0.5, first run: confman cluster finalize");
    cli_print_error_detail("From an earlier release, upgrade to 0.5 with its command line first; "
                           "or stop all members, install this release, and start them.");
    return EXIT_REFUSED;
}

/* Refuses, before the first restart, what would stop a later one or stop the cluster. */
static int check_plan(const struct restart *r)
{
    size_t voters = 0;
    FOR_MEMBERS(m, r) voters += m->votes;
    FOR_MEMBERS(m, r)
    {
        if (!m->done && !command_for(r, m))
            return EXIT_USAGE;
        if (!m->done && m->votes && voters < 3 && !option_flag(r->o, "allow-downtime"))
            return cli_error(
                EXIT_REFUSED,
                "cluster restart: with fewer than three voting members, the cluster "
                "has no quorum while %s restarts; give --allow-downtime to accept that",
                m->name);
    }
    return EXIT_DONE;
}

/* The hold and the hand-over need root, as does the list of roles, which a dry run can ask for. */
static int check_root(const struct restart *r)
{
    struct buf path;
    json_t *roles = NULL;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/roles");
    int status = door_read(r->o, "GET", &path, SPAN_NONE, &roles);
    json_decref(roles);
    buf_close(&path);
    return status;
}

static bool begin_hold(struct restart *r)
{
    r->held = !option_flag(r->o, "no-way-back");
    r->may_hold = r->held && count_newer(r) < r->cluster.n;
    if (!r->may_hold || set_hold(r, true))
        return true;
    r->held = false;
    snprintf(r->cluster.why, sizeof(r->cluster.why),
             "the cluster version could not be held. That takes a cluster that "
             "accepts writes; --no-way-back does without");
    return false;
}

int cluster_run_restart(const struct options *o, struct arena *arena)
{
    struct restart r = {
        .cluster.o = o, .o = o, .arena = arena, .dry_run = option_flag(o, "dry-run")
    };
    if (o->json)
        return cli_error(EXIT_USAGE,
                         "cluster restart: there is no JSON output; use the exit status");
    int status = restart_find_members(&r.cluster, arena);
    if (status == EXIT_DONE)
        status = check_floor(&r);
    if (status == EXIT_DONE)
        status = mark_skipped(&r);
    if (status != EXIT_DONE)
        return status;
    if (!is_healthy(&r, NULL))
        return stop(&r);
    status = check_plan(&r);
    if (status == EXIT_DONE)
        status = check_root(&r);
    if (status != EXIT_DONE)
        return status;
    bool good = begin_hold(&r);
    for (struct restart_member *m; good && (m = next_member(&r));)
        good = restart_member(&r, m);
    return good ? finish(&r) : stop(&r);
}
