#include <signal.h>
#include <time.h>
#include <unistd.h>
#include "base/backoff.h"
#include "base/check.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "io/loop/loop.h"

enum { RETRY_FIRST_MS = 100, RETRY_MAX_MS = 1000 };

/* Every event was flushed when it came, so nothing is lost here. */
static void on_interrupt(int signal_number)
{
    (void)signal_number;
    _exit(EXIT_DONE);
}

static void print_event(const struct pb_event *e, bool json)
{
    bool deleted = e->type == PB_EVENT_DELETE;
    if (!json) {
        if (e->prev_kv)
            print_pair(e->prev_kv, false, false);
        puts(deleted ? "DELETE" : "PUT");
        print_pair(e->kv, false, deleted);
        fflush(stdout);
        return;
    }
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "type", deleted ? SPAN("delete") : SPAN("put"));
    jsonw_put_number(&w, "revision", e->kv->mod_revision);
    jsonw_name(&w, "kv");
    write_pair_json(&w, e->kv, !deleted);
    if (e->prev_kv) {
        jsonw_name(&w, "prev_kv");
        write_pair_json(&w, e->prev_kv, true);
    }
    jsonw_object_end(&w);
    print_json(&b);
}

static void print_progress(int64_t revision, bool json)
{
    printf(json ? "{\"type\":\"progress\",\"revision\":%lld}\n" : "PROGRESS %lld\n",
           (long long)revision);
    fflush(stdout);
}

/* Advances *next, which a compaction would otherwise pass while the keys do not change. */
static void on_progress(const struct options *o, int64_t revision, int64_t *next)
{
    if (option_flag(o, "progress"))
        print_progress(revision, o->json);
    if (*next <= revision)
        *next = revision + 1;
}

enum { AT_NEXT_MEMBER = -1 }; /* not an exit status: the connection has moved, so watch again */

static bool has_reason(const struct pb_watch_response *r, enum err e)
{
    const char *text = err_text(e);
    return r->cancel_reason.len &&
           memmem(r->cancel_reason.data, r->cancel_reason.len, text, strlen(text));
}

static int report_cancel(const struct options *o, const struct pb_watch_response *r, int64_t next)
{
    if (r->compact_revision)
        return cli_error(EXIT_REFUSED,
                         "revision %lld is compacted; the oldest that can be watched is %lld",
                         (long long)next, (long long)r->compact_revision);
    if (!r->created && (has_reason(r, ERR_AUTH_TOKEN) || has_reason(r, ERR_USER_EMPTY)))
        return cli_error(EXIT_REFUSED,
                         "the watch has ended, because its credential was revoked "
                         "or has expired, or authentication was enabled; log in again");
    return cli_print_grpc_error(o, EXIT_REFUSED, r->cancel_reason);
}

/* Prints what one connection brings; *next is the revision to go on from. */
static int follow(const struct options *o, struct client *c, int64_t *next)
{
    struct arena arena;
    struct span message;
    int status;
    arena_open(&arena, &cli_heap);
    while ((status = client_next(c, true, &message)) == EXIT_DONE) {
        struct pb_watch_response r;
        arena_reset(&arena);
        if (!message.data || pb_watch_response_decode(message, &arena, &r) != ERR_OK) {
            status = EXIT_UNREACHABLE;
            break;
        }
        if (r.canceled && r.created && has_reason(&r, ERR_AUTH_TOKEN) &&
            client_try_next_member(c)) {
            status = AT_NEXT_MEMBER;
            break;
        }
        if (r.canceled) {
            client_record_watch_refusal(c, r.cancel_reason, r.created);
            status = report_cancel(o, &r, *next);
            break;
        }
        for (size_t i = 0; i < r.n_events; i++)
            if (r.events[i].kv) {
                print_event(&r.events[i], o->json);
                *next = r.events[i].kv->mod_revision + 1;
            }
        if (!r.created && !r.n_events && r.header)
            on_progress(o, r.header->revision, next);
        if (r.created && *next == 0 && r.header)
            *next = r.header->revision + 1;
    }
    arena_close(&arena);
    return status;
}

/* Waits before the next attempt, and returns the delay. The backoff starts again after a connection
 * that has lasted. */
static int64_t back_off(int64_t previous_ms, int64_t lasted_ms)
{
    int64_t ms = backoff_next_delay_ms(lasted_ms > RETRY_MAX_MS ? 0 : previous_ms, RETRY_FIRST_MS,
                                       RETRY_MAX_MS);
    nanosleep(&(struct timespec){ ms / 1000, ms % 1000 * 1000000 }, NULL);
    return ms;
}

static int run_watch(const struct options *o, struct arena *arena)
{
    struct span key = span_text(o->args[0]), end = range_end_of(o, &key, arena);
    int64_t next = option_number(o, "revision"), delay_ms = 0, began_ms = 0;
    int status = EXIT_UNREACHABLE;
    signal(SIGINT, on_interrupt);
    signal(SIGTERM, on_interrupt);
    for (bool first = true; first || status == EXIT_UNREACHABLE; first = false) {
        if (!first)
            delay_ms = back_off(delay_ms, loop_lasting_ms() - began_ms);
        began_ms = loop_lasting_ms();
        struct client *c = client_open(o);
        if (!c && first)
            return EXIT_UNREACHABLE;
        if (!c) /* it was there before: wait for it to come back */
            continue;
        struct pb_watch_create_request create = { .key = key,
                                                  .range_end = end,
                                                  .start_revision = next,
                                                  .prev_kv = option_flag(o, "prev-kv"),
                                                  .progress_notify = true };
        struct pb_watch_request m = { .which_request_union = 1, .create_request = &create };
        struct buf request;
        buf_open(&request, &cli_heap);
        pb_watch_request_encode(&m, &request);
        do {
            status = client_begin(c, "/etcdserverpb.Watch/Watch");
            if (status == EXIT_DONE)
                status = client_send(c, &request);
            if (status == EXIT_DONE)
                status = follow(o, c, &next);
        } while (status == AT_NEXT_MEMBER);
        if (!first && client_server_was_busy(c))
            status = EXIT_UNREACHABLE;
        buf_close(&request);
        client_close(c);
    }
    return status;
}

/* ---- confman watch ---- */

static const struct cli_option opt_watch_revision = { "revision", OPTION_NUMBER, "N",
                                                      .text = "start at this revision" };
static const struct cli_option opt_progress = {
    "progress", OPTION_FLAG, .text = "also print the current revision while nothing changes"
};

static const struct cli_verb watch_verbs[] = {
    { "KEY", VERB_READS, run_watch,
      .options = { &opt_prefix, &opt_from_key, &opt_range_end, &opt_watch_revision, &opt_prev_kv,
                   &opt_progress } },
    { 0 },
};

const struct cli_command watch_command = {
    .name = "watch",
    .group = GROUP_KEYS,
    .summary = "print changes as they happen",
    .text = "print changes as they happen, until interrupted; the watch resumes after a lost "
            "connection",
    .example = "confman watch --prefix app/ --revision 42",
    .verbs = watch_verbs,
};
