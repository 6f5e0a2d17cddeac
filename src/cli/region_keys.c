/* Support for keys that are replicated between regions: the session token, and range deletion in
 * several steps. */
#include <string.h>
#include "cli/client.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/user_file.h"
#include "wire/http/http.h"

enum {
    SESSION_BYTES_MAX = 16 << 10,
    /* The most keys to delete per request. We read this many keys, and then delete the range that
     * covers them. Other clients may add keys to that range in between. To leave room for those,
     * the number is half of what one transaction may delete. */
    DELETE_STEP_KEYS = 5000,
    /* The fewest keys to read per request: one to delete, and one that marks where the next request
     * starts. */
    DELETE_STEP_KEYS_MIN = 2,
};

/* ---- the session token: kept between requests, and between commands with --session ---- */

static char session[SESSION_BYTES_MAX + 1];
/* True if the --session file contains more than one word. It then holds something other than a
 * session token, and must not be overwritten. */
static bool is_other_file;

const char *cli_get_session_token(const struct options *o)
{
    /* Do not send the session token to a second cluster that is only the source of data. The token
     * is valid only for the target cluster. */
    if (o->is_source)
        return "";
    FILE *f = o->session && !session[0] ? fopen(o->session, "r") : NULL;
    if (f) {
        session[fread(session, 1, SESSION_BYTES_MAX, f)] = 0;
        const char *rest = session + strcspn(session, " \t\r\n");
        if (!is_other_file && rest[strspn(rest, " \t\r\n")]) {
            is_other_file = true;
            cli_error(EXIT_DONE,
                      "warning: %s holds no session token, and is left as it is; give --session "
                      "a file of its own",
                      o->session);
        }
        session[strcspn(session, "\r\n")] = 0;
        fclose(f);
    }
    return session;
}

void cli_update_session_token(const struct options *o, const struct http_header *headers, size_t n)
{
    struct http_request answer = { .headers = headers, .header_count = n };
    struct span token;
    if (o->is_source || !http_header_find(&answer, "x-confman-session", &token) ||
        token.len > SESSION_BYTES_MAX || span_is(token, session))
        return;
    snprintf(session, sizeof(session), "%.*s", SPAN_ARG(token));
    if (o->session && !is_other_file && !dry_run_is_active() &&
        !cli_replace_file(o->session, token))
        cli_error(EXIT_DONE, "the session token cannot be written to %s", o->session);
}

void cli_warn_if_write_is_pending(const struct http_header *headers, size_t n)
{
    static bool warned;
    struct http_request answer = { .headers = headers, .header_count = n };
    struct span state;
    bool provisional = http_header_find(&answer, "x-confman-provisional", &state);
    if (warned || dry_run_is_active() ||
        !(provisional || http_header_find(&answer, "x-confman-replication", &state)))
        return;
    warned = true;
    fputs(provisional
              ? "warning: the change is provisional: this member could not commit it yet, so other "
                "members may not show it; see confman status\n"
              : "warning: the change has taken effect in the home region, but this region has not "
                "received it and still serves the old state; see confman region status\n",
          stderr);
}

void cli_clear_session_token_unless_user_set(const struct options *o)
{
    if (!o->session)
        session[0] = 0;
}

/* ---- deleting ---- */

static int delete_once(struct client *c, const struct pb_delete_range_request *m,
                       struct arena *arena, struct pb_delete_range_response *out)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_delete_range_request_encode(m, &request);
    int status = client_call(c, "/etcdserverpb.KV/DeleteRange", &request, &answer);
    buf_close(&request);
    if (status == EXIT_DONE &&
        pb_delete_range_response_decode(arena_copy(arena, answer), arena, out) != ERR_OK)
        return cli_report_malformed_response();
    return status;
}

/* Shortens the range to at most `limit` keys. Sets *more if keys remain after the
 * shortened range. */
static int limit_to_step(struct client *c, struct pb_delete_range_request *m, struct arena *arena,
                         int64_t limit, bool *more)
{
    struct pb_range_request range = {
        .key = m->key, .range_end = m->range_end, .limit = limit, .keys_only = true
    };
    struct pb_range_response r;
    struct arena scratch;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    arena_open(&scratch, &cli_heap);
    pb_range_request_encode(&range, &request);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &answer);
    *more = status == EXIT_DONE && pb_range_response_decode(answer, &scratch, &r) == ERR_OK &&
            r.more && r.n_kvs > 1;
    if (*more)
        m->range_end = arena_copy(arena, r.kvs[r.n_kvs - 1].key);
    arena_close(&scratch);
    buf_close(&request);
    return status;
}

/* Deletes a range in several requests. If the server refuses one as too large, retries with half as
 * many keys. That can happen because each element of a set-valued key counts toward the server's
 * limit. */
static int delete_in_steps(struct client *c, struct pb_delete_range_request rest,
                           struct arena *arena, struct pb_delete_range_response *out)
{
    int64_t deleted = 0, limit = DELETE_STEP_KEYS;
    for (bool more = true; more;) {
        struct pb_delete_range_request step = rest;
        int status = limit_to_step(c, &step, arena, limit, &more);
        client_expect(c, limit > DELETE_STEP_KEYS_MIN ? ERR_REGION_MANY : ERR_OK);
        if (status == EXIT_DONE)
            status = delete_once(c, &step, arena, out);
        if (client_expect(c, ERR_OK)) {
            limit = limit / 2 > DELETE_STEP_KEYS_MIN ? limit / 2 : DELETE_STEP_KEYS_MIN;
            more = true;
            continue;
        }
        if (status != EXIT_DONE)
            return cli_error(status, "%lld keys were deleted before the error", (long long)deleted);
        out->deleted = deleted += out->deleted;
        rest.key = step.range_end;
        limit = 2 * limit < DELETE_STEP_KEYS ? 2 * limit : DELETE_STEP_KEYS;
    }
    return EXIT_DONE;
}

int delete_range(const struct options *o, const struct pb_delete_range_request *m,
                 struct arena *arena, struct pb_delete_range_response *out)
{
    struct client *c = client_borrow(o);
    if (!c)
        return EXIT_UNREACHABLE;
    client_expect(c, m->prev_kv ? ERR_OK : ERR_REGION_MANY);
    int status = delete_once(c, m, arena, out);
    if (client_expect(c, ERR_OK))
        status = delete_in_steps(c, *m, arena, out);
    client_release(c);
    return status;
}
