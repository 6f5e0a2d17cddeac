/* `confman mirror`: keys of one etcd v3 server kept the same in another, until cut-over.
 *
 * First both sides are walked side by side and what differs is made equal; then the source is
 * watched from the revision of that walk on, and each of its revisions becomes one transaction
 * there, with a mark: a key that says whose, and how far. So it can be ended at any moment, and
 * goes on from its mark. A revision of more changes than a transaction takes (OPS_MAX) becomes
 * several. Values come along; revisions are the target's own, and leases stay behind: what expires
 * at the source is a deletion like another one.
 *
 * The target's own keys below confman/ are neither written nor deleted, unless the target prefix
 * itself is below confman/.
 *
 * Every transaction writes the mark, so the mark's history at the target shows which keys the
 * mirror wrote. Without --overwrite, a walk deletes only those, and a mirror does not start again
 * once another writer has changed or deleted a key that the source has.
 *
 * The mirror stops, and the target keeps its keys, if the source seems to have lost data: its
 * revision is below the mark, its first 10,000 keys differ from the copy at the mark's revision, or
 * a new walk would delete most or all copied keys for no visible reason. --overwrite skips only the
 * last check, and is refused if the target prefix has secrets, encryption keys or a CA. */
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "base/crc.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/own_keys.h"
#include "cli/refusal.h"

enum {
    PAGE_KEYS = 200,
    OPS_MAX = 120,       /* etcd takes 128 in a transaction by default; the mark is one more */
    TXN_BYTES = 1 << 20, /* and 1.5 MiB in a request */
    PROGRESS_S = 5,      /* between lines */
    RETRY_S = 1,
    TRIES = 10, /* to find all the same at the end */
    TRY_AGAIN_MS = 200,
    NOT_THERE = 1000, /* a status of our own: the source has compacted what we were to hear */
    MARK_TEXT = 64,
    EXAMPLE_TEXT = 80,
    VERIFIED_KEYS_MAX = 10000, /* limits the delay after a reconnect */
};

/* What a walk does with the keys that differ. Only WALK_COPY writes. */
enum walk_mode {
    WALK_COPY,
    WALK_DRY_RUN, /* counts what WALK_COPY would do */
    WALK_COMPARE, /* counts all of them */
    WALK_EDITS,   /* counts those that another writer has changed or deleted at the target */
    WALK_VERIFY,  /* counts those that the mirror copied before the mark's revision */
};

/* A number of keys, and the first of them. */
struct tally {
    uint64_t n;
    char example[EXAMPLE_TEXT];
};

struct mirror {
    const struct options *o;
    struct options source_options;
    struct client *source, *target, *watch; /* NULL: not connected */
    struct span prefix, end;                /* at the source; end as etcd's range_end */
    struct span target_prefix, target_end, mark;
    struct arena names; /* those */
    uint64_t cluster;   /* the source's */
    int64_t done;       /* all of this revision is there; 0: nothing yet */
    int64_t marked;     /* the source's revision that the mark has */
    int64_t taken_over; /* the target's revision that created the mark; 0: this run did */
    int64_t last_write; /* the target's revision that last wrote the mark, when it was read */
    int64_t forgotten;  /* the target has no history up to this revision */
    int64_t own;        /* the target's revision that was last found to be the mirror's */
    int64_t goal;       /* of the source, when it was last asked */
    int64_t begins;     /* the revision that its watch was asked from */
    uint64_t target_cluster;
    time_t told;
    struct arena arena, page; /* of the source's page or message; of the target's page */
    struct pb_request_op ops[OPS_MAX + 1];
    struct pb_put_request puts[OPS_MAX + 1];
    struct pb_delete_range_request dels[OPS_MAX];
    size_t n, bytes;
    enum walk_mode mode;
    uint64_t common;       /* keys that the last walk found on both sides */
    uint64_t added;        /* keys that it found only at the source */
    bool contradicts_mark; /* it found a write from before the mark that the target lacks */
    bool heard;            /* the watch has reported its progress, or a whole revision */
    bool walked;           /* this run has made the target equal to the source */
    bool began;            /* this run has passed the checks of its start */
    struct tally differs, replaced, deleted, kept; /* found by the last walk */
    bool spares_own; /* the target's range has confman/, and does not name it */
    bool warned;     /* that keys of the source are left out */
    bool hides_key;  /* a key of the source is left out because the mark has its name */
    bool drops_types, copies_ciphertext;
};

/* Every transaction there is whole, with its mark. */
static void on_interrupt(int signal_number)
{
    (void)signal_number;
    _exit(EXIT_DONE);
}

/* ---- names ---- */

static struct span joined(struct arena *arena, struct span a, struct span b)
{
    uint8_t *p = arena_alloc(arena, a.len + b.len + 1);
    if (a.len)
        memcpy(p, a.data, a.len);
    if (b.len)
        memcpy(p + a.len, b.data, b.len);
    return span_of(p, a.len + b.len);
}

static struct span there(struct mirror *m, struct arena *arena, struct span key)
{
    return joined(arena, m->target_prefix, span_from(key, m->prefix.len));
}

static struct span after(struct arena *arena, struct span key)
{
    return joined(arena, key, SPAN("\0"));
}

/* Whether the mirror leaves this key of the target alone. at_source: the source has it, too. */
static bool is_spared(struct mirror *m, struct span key, bool at_source)
{
    if (span_equal(key, m->mark)) {
        bool hides = at_source && !span_starts(key, OWN_PREFIX);
        if (hides && !m->hides_key)
            cli_error(EXIT_DONE, "warning: %.*s is not copied, because it is the --mark",
                      SPAN_ARG(key));
        m->hides_key |= hides;
        return true;
    }
    if (!m->spares_own || !span_starts(key, OWN_PREFIX))
        return false;
    if (at_source && !m->warned)
        cli_error(EXIT_DONE, "keys below confman/ are the server's own and are not mirrored; "
                             "to copy some, name them with --source-prefix confman/...");
    m->warned = m->warned || at_source;
    return true;
}

/* ---- calls ---- */

/* Also used to ask for the source's revision, because the user may be limited to the prefix. */
static struct span first_source_key(const struct mirror *m)
{
    return m->prefix.len ? m->prefix : SPAN("\0");
}

/* Repeats the call while the server is busy. A reconnect would repeat all earlier calls too, and
 * might never get past a rate limit. */
static int call_until_admitted(struct client *c, const char *path, const struct buf *request,
                               struct span *response)
{
    int status = client_log_in(c);
    if (status != EXIT_DONE)
        return status;
    while ((status = client_call(c, path, request, response)) == EXIT_REFUSED &&
           client_server_was_busy(c))
        nanosleep(&(struct timespec){ RETRY_S, 0 }, NULL);
    return status;
}

static int range(struct client *c, const struct pb_range_request *q, struct arena *arena,
                 struct pb_range_response *out)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(q, &request);
    int status = call_until_admitted(c, "/etcdserverpb.KV/Range", &request, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    answer = arena_copy(arena, answer);
    return pb_range_response_decode(answer, arena, out) == ERR_OK && out->header
               ? EXIT_DONE
               : cli_report_malformed_response();
}

/* ---- what is to be changed there ---- */

/* The source's cluster, its revision, a checksum of the two prefixes, and the target's cluster:
 * a mark vouches only for the range that it was written for. */
static void mark_text(const struct mirror *m, int64_t revision, char text[MARK_TEXT])
{
    uint32_t scope = crc32c(crc32c(0, m->prefix.data, m->prefix.len), "", 1);
    scope = crc32c(scope, m->target_prefix.data, m->target_prefix.len);
    snprintf(text, MARK_TEXT, "%016" PRIx64 " %" PRId64 " %08" PRIx32 " %016" PRIx64, m->cluster,
             revision, scope, m->target_cluster);
}

/* Sends the pending changes with the mark. mark: the revision they complete, or -1 for none. */
static int flush(struct mirror *m, int64_t mark)
{
    char text[MARK_TEXT];
    struct buf request;
    struct span answer;
    size_t n = m->n;
    if (!n && mark < 0)
        return EXIT_DONE;
    if (mark >= 0)
        m->marked = mark;
    mark_text(m, m->marked, text);
    m->puts[n] = (struct pb_put_request){ .key = m->mark, .value = span_text(text) };
    m->ops[n] = (struct pb_request_op){ .which_request = 2, .request_put = &m->puts[n] };
    struct pb_txn_request q = { .success = m->ops, .n_success = n + 1 };
    m->n = m->bytes = 0;
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&q, &request);
    int status = call_until_admitted(m->target, "/etcdserverpb.KV/Txn", &request, &answer);
    buf_close(&request);
    return status;
}

/* A place for a change of that key: of one transaction only the last one of a key counts. */
static int place(struct mirror *m, struct span key, size_t bytes, size_t *at)
{
    int status = EXIT_DONE;
    for (*at = 0; *at < m->n; ++*at) {
        const struct pb_request_op *op = &m->ops[*at];
        if (span_equal(op->request_put ? op->request_put->key : op->request_delete_range->key, key))
            return EXIT_DONE;
    }
    if (m->n == OPS_MAX || (m->n && m->bytes + bytes > TXN_BYTES)) {
        status = flush(m, -1);
        *at = 0;
    }
    m->n++;
    m->bytes += bytes;
    return status;
}

static int put(struct mirror *m, struct span key, struct span value)
{
    size_t i;
    if (!key.len)
        return cli_error(EXIT_REFUSED,
                         "the source's key %.*s would have an empty name at the target; "
                         "delete it, or give another --target-prefix",
                         SPAN_ARG(m->prefix));
    int status = place(m, key, key.len + value.len, &i);
    m->puts[i] = (struct pb_put_request){ .key = key, .value = value };
    m->ops[i] = (struct pb_request_op){ .which_request = 2, .request_put = &m->puts[i] };
    return status;
}

static int del(struct mirror *m, struct span key)
{
    size_t i;
    int status = place(m, key, key.len, &i);
    m->dels[i] = (struct pb_delete_range_request){ .key = key };
    m->ops[i] = (struct pb_request_op){ .which_request = 3, .request_delete_range = &m->dels[i] };
    return status;
}

/* ---- side by side ---- */

static void count(struct tally *t, struct span key)
{
    if (!t->n++)
        snprintf(t->example, sizeof(t->example), ", such as %.*s", SPAN_ARG(key));
}

/* Whether what the target stored at this revision is the mirror's: it was written with the mark,
 * or it was there when --overwrite took the range over. False if the history is compacted. */
static int is_own(struct mirror *m, int64_t revision, bool *own)
{
    struct pb_range_request q = { .key = m->mark, .revision = revision };
    struct pb_range_response r;
    char copying[MARK_TEXT];
    *own = revision < m->taken_over || revision == m->own;
    if (*own || revision <= m->forgotten)
        return EXIT_DONE;
    client_expect(m->target, ERR_COMPACTED);
    int status = range(m->target, &q, &m->page, &r);
    if (client_expect(m->target, ERR_OK)) {
        m->forgotten = revision;
        return EXIT_DONE;
    }
    if (status != EXIT_DONE || !r.n_kvs)
        return status;
    /* A write with the current mark may be the first part of a later revision. */
    const char *marked = strchr(arena_text(&m->page, r.kvs[0].value), ' ');
    if (m->mode == WALK_VERIFY && (!marked || strtoll(marked, NULL, 10) >= m->done))
        return EXIT_DONE;
    /* Older releases set the mark to this before a copy, and did not write it during the copy. */
    snprintf(copying, sizeof(copying), "%016" PRIx64 " 0", m->cluster);
    *own = r.kvs[0].mod_revision == revision || span_is(r.kvs[0].value, copying);
    if (*own)
        m->own = revision;
    return EXIT_DONE;
}

/* Counts a key of the source that differs because of another writer. A key whose history is
 * compacted counts only if it is newer than the mark. */
static int count_if_edited(struct mirror *m, struct span key, const struct pb_key_value *kv,
                           const struct pb_key_value *old)
{
    bool own = !old && kv->create_revision > m->done;
    int status = old ? is_own(m, old->mod_revision, &own) : EXIT_DONE;
    if (!own && (!old || old->mod_revision > m->forgotten || old->mod_revision > m->last_write))
        count(&m->kept, key);
    return status;
}

/* kv: what the source has, or NULL. old: what the target has, or NULL. */
static int differ(struct mirror *m, struct span key, const struct pb_key_value *kv,
                  const struct pb_key_value *old)
{
    if (is_spared(m, key, kv != NULL))
        return EXIT_DONE;
    if (m->mode == WALK_EDITS)
        return kv ? count_if_edited(m, key, kv, old) : EXIT_DONE;
    count(&m->differs, key);
    m->added += !old;
    if (kv && (old ? kv->mod_revision : kv->create_revision) <= m->done)
        m->contradicts_mark = true;
    bool deletes_only_own = m->mode != WALK_COMPARE && !option_flag(m->o, "overwrite");
    if (old && (m->mode == WALK_VERIFY || (!kv && deletes_only_own))) {
        bool own;
        int status = is_own(m, old->mod_revision, &own);
        if (!own) {
            count(&m->kept, key);
            return status;
        }
    }
    if (old)
        count(kv ? &m->replaced : &m->deleted, key);
    if (m->mode != WALK_COPY)
        return EXIT_DONE;
    return kv ? put(m, key, kv->value) : del(m, key);
}

/* One page of the source, from *at of its keys on, against one of the target; *at moves behind the
 * last key that the target's page tells of. */
static int merge(struct mirror *m, const struct pb_range_response *from, size_t *at,
                 const struct pb_range_response *to)
{
    int status = EXIT_DONE;
    for (size_t i = 0; i < to->n_kvs && status == EXIT_DONE; i++) {
        const struct pb_key_value *kv = &to->kvs[i];
        int order = 1;
        while (status == EXIT_DONE && *at < from->n_kvs) {
            struct span key = there(m, &m->arena, from->kvs[*at].key);
            order = span_compare(key, kv->key);
            if (order > 0)
                break;
            if (order < 0 || !span_equal(from->kvs[*at].value, kv->value))
                status = differ(m, key, &from->kvs[*at], order == 0 ? kv : NULL);
            ++*at;
            if (order == 0)
                break;
        }
        m->common += order == 0 && !is_spared(m, kv->key, false);
        if (order != 0 && status == EXIT_DONE)
            status = differ(m, kv->key, NULL, kv);
    }
    return status;
}

/* What stands between begin and end there becomes what the source's page has. */
static int walk_page(struct mirror *m, const struct pb_range_response *from, struct span begin,
                     struct span end)
{
    struct pb_range_response to = { .more = true };
    size_t at = 0;
    int status = EXIT_DONE;
    while (status == EXIT_DONE && to.more) {
        struct pb_range_request q = { .key = begin, .range_end = end, .limit = PAGE_KEYS };
        arena_reset(&m->page);
        status = range(m->target, &q, &m->page, &to);
        if (status == EXIT_DONE)
            status = merge(m, from, &at, &to);
        if (status == EXIT_DONE && to.n_kvs)
            begin = after(&m->arena, to.kvs[to.n_kvs - 1].key);
        if (status == EXIT_DONE)
            status = flush(m, -1); /* the changes point into the pages */
    }
    for (; status == EXIT_DONE && at < from->n_kvs; at++)
        status = differ(m, there(m, &m->arena, from->kvs[at].key), &from->kvs[at], NULL);
    return status == EXIT_DONE ? flush(m, -1) : status;
}

static void tell(struct mirror *m, const char *what, uint64_t n)
{
    if (time(NULL) - m->told < PROGRESS_S)
        return;
    m->told = time(NULL);
    printf("%s %" PRIu64 "\n", what, n);
    fflush(stdout);
}

/* All of it, at one revision of the source; *revision 0: the newest, and which that was. */
static int walk(struct mirror *m, int64_t *revision)
{
    struct pb_range_response from = { .more = true };
    struct buf next;
    uint64_t keys = 0;
    int status = EXIT_DONE;
    m->differs = m->replaced = m->deleted = m->kept = (struct tally){ .n = 0 };
    m->common = m->added = 0;
    m->contradicts_mark = false;
    m->own = 0;
    buf_open(&next, &cli_heap);
    buf_span(&next, first_source_key(m));
    while (status == EXIT_DONE && from.more) {
        arena_reset(&m->arena);
        struct span key = arena_copy(&m->arena, buf_all(&next));
        struct pb_range_request q = {
            .key = key, .range_end = m->end, .limit = PAGE_KEYS, .revision = *revision
        };
        status = range(m->source, &q, &m->arena, &from);
        if (status != EXIT_DONE)
            break;
        *revision = *revision ? *revision : from.header->revision;
        buf_reset(&next);
        if (from.more && from.n_kvs)
            buf_span(&next, after(&m->arena, from.kvs[from.n_kvs - 1].key));
        struct span begin = keys                   ? there(m, &m->arena, key)
                            : m->target_prefix.len ? m->target_prefix
                                                   : SPAN("\0");
        struct span end = from.more ? there(m, &m->arena, buf_all(&next)) : m->target_end;
        status = walk_page(m, &from, begin, end);
        keys += from.n_kvs;
        tell(m, m->mode == WALK_COPY ? "keys copied" : "keys compared", keys);
        if (m->mode == WALK_VERIFY && keys >= VERIFIED_KEYS_MAX)
            break;
    }
    buf_close(&next);
    return status;
}

/* Makes the target equal to the source at that revision (0: the newest), and reports the losses. */
static int copy(struct mirror *m, int64_t revision)
{
    int status = walk(m, &revision);
    if (status == EXIT_DONE)
        status = flush(m, revision);
    if (status != EXIT_DONE)
        return status;
    m->done = revision;
    m->walked = true;
    if (m->deleted.n || m->replaced.n)
        printf("deleted %" PRIu64 " key%s of the target%s, and replaced the value of %" PRIu64
               "%s\n",
               m->deleted.n, m->deleted.n == 1 ? "" : "s",
               terminal_escape_single_line(m->deleted.example), m->replaced.n,
               terminal_escape_single_line(m->replaced.example));
    fflush(stdout);
    if (m->kept.n)
        cli_error(EXIT_DONE,
                  "kept %" PRIu64 " key%s that only the target has%s, because another writer "
                  "may have stored them; --overwrite deletes them",
                  m->kept.n, m->kept.n == 1 ? "" : "s",
                  terminal_escape_single_line(m->kept.example));
    return EXIT_DONE;
}

/* ---- following ---- */

static int take_event(struct mirror *m, const struct pb_event *e, int64_t *open)
{
    int status = EXIT_DONE;
    if (!e->kv)
        return cli_report_malformed_response();
    if (*open && e->kv->mod_revision != *open)
        status = flush(m, *open);
    if (status != EXIT_DONE)
        return status;
    m->done = *open ? *open : m->done;
    *open = e->kv->mod_revision;
    struct span key = there(m, &m->arena, e->kv->key);
    if (is_spared(m, key, true))
        return EXIT_DONE;
    return e->type == PB_EVENT_DELETE ? del(m, key) : put(m, key, e->kv->value);
}

static int take_message(struct mirror *m, struct span message, int64_t *open)
{
    struct pb_watch_response r;
    int status = EXIT_DONE;
    arena_reset(&m->arena);
    if (!message.data || pb_watch_response_decode(message, &m->arena, &r) != ERR_OK || !r.header)
        return cli_report_malformed_response();
    if (r.canceled && r.compact_revision)
        return NOT_THERE;
    if (r.canceled) {
        client_record_watch_refusal(m->watch, r.cancel_reason, r.created);
        return cli_print_grpc_error(m->o, EXIT_REFUSED, r.cancel_reason);
    }
    for (size_t i = 0; i < r.n_events && status == EXIT_DONE; i++)
        status = take_event(m, &r.events[i], open);
    if (status != EXIT_DONE)
        return status;
    if (r.fragment)
        return flush(m, -1); /* the rest of this revision comes in the next message */
    if (*open) {
        status = flush(m, *open);
        m->done = *open;
        *open = 0;
    } else if (!r.created && r.header->revision > m->done) {
        m->done = r.header->revision; /* and nothing for us up to there */
    }
    m->heard = !r.created;
    tell(m, "at the source's revision", (uint64_t)m->done);
    return status;
}

static int send_watch(struct mirror *m, const struct pb_watch_request *w)
{
    struct buf request;
    buf_open(&request, &cli_heap);
    pb_watch_request_encode(w, &request);
    int status = client_send(m->watch, &request);
    buf_close(&request);
    return status;
}

/* Not from the compact revision itself on, either: etcd before 3.5.16 has no deletions there and
 * does not say so. A read just before it does. */
static int begin_watch(struct mirror *m)
{
    struct pb_range_request before = { .key = first_source_key(m), .revision = m->done };
    struct pb_range_response r;
    struct pb_watch_create_request create = { .key = first_source_key(m),
                                              .range_end = m->end,
                                              .start_revision = m->done + 1,
                                              .fragment = true };
    struct pb_watch_request begin = { .which_request_union = 1, .create_request = &create };
    arena_reset(&m->arena);
    m->begins = create.start_revision;
    client_expect(m->source, ERR_COMPACTED);
    int status = range(m->source, &before, &m->arena, &r);
    if (client_expect(m->source, ERR_OK))
        return NOT_THERE;
    if (status == EXIT_DONE)
        status = client_begin(m->watch, "/etcdserverpb.Watch/Watch");
    return status == EXIT_DONE ? send_watch(m, &begin) : status;
}

/* How far the source is. */
static int set_goal(struct mirror *m)
{
    struct pb_range_request any = { .key = first_source_key(m), .count_only = true };
    struct pb_range_response r;
    arena_reset(&m->arena);
    int status = range(m->source, &any, &m->arena, &r);
    if (status == EXIT_DONE)
        m->goal = r.header->revision;
    return status;
}

/* For ever; with --until-caught-up until the source says that it has told all. It says nothing to a
 * watch that begins behind its newest revision (etcd mvcc/watchable_store.go progressIfSync): then
 * there is nothing to tell. */
static int follow(struct mirror *m)
{
    struct pb_watch_progress_request none = { 0 };
    struct pb_watch_request ask = { .which_request_union = 3, .progress_request = &none };
    struct span message;
    int64_t open = 0;
    int status = option_flag(m->o, "until-caught-up") ? set_goal(m) : EXIT_DONE;
    if (status == EXIT_DONE && option_flag(m->o, "until-caught-up")) {
        if (m->begins > m->goal)
            return EXIT_DONE;
        status = send_watch(m, &ask);
    }
    m->heard = false;
    while (status == EXIT_DONE &&
           !(option_flag(m->o, "until-caught-up") && m->heard && m->done >= m->goal)) {
        client_expect(m->watch, ERR_TIMEOUT);
        status = client_next(m->watch, !option_flag(m->o, "until-caught-up"), &message);
        /* Newer versions of etcd drop a progress request while the watch is behind. */
        if (client_expect(m->watch, ERR_OK) && !client_answered(m->watch))
            status = send_watch(m, &ask);
        else if (status == EXIT_DONE)
            status = take_message(m, message, &open);
    }
    return status;
}

/* ---- beginning ---- */

static void disconnect(struct mirror *m)
{
    struct client **all[] = { &m->source, &m->target, &m->watch };
    for (size_t i = 0; i < 3; i++) {
        if (*all[i])
            client_close(*all[i]);
        *all[i] = NULL;
    }
}

static int compare(struct mirror *m, enum walk_mode mode, int64_t *revision)
{
    m->mode = mode;
    int status = walk(m, revision);
    m->mode = WALK_COPY;
    return status;
}

static int refuse_to_overwrite(struct mirror *m, uint64_t others)
{
    int64_t revision = 0;
    int status = compare(m, WALK_COMPARE, &revision);
    if (status != EXIT_DONE)
        return status;
    return cli_error(EXIT_REFUSED,
                     "the target has %" PRIu64 " keys there that are not of a mirror; "
                     "--overwrite would delete %" PRIu64 " of them%s, and replace the value of "
                     "%" PRIu64 "%s%s",
                     others, m->deleted.n, terminal_escape_single_line(m->deleted.example),
                     m->replaced.n, terminal_escape_single_line(m->replaced.example),
                     m->spares_own ? ". Keys below confman/ are left alone" : "");
}

/* Another cluster wrote the mark, and replication or a restore brought it here. Regions share
 * confman/, so the mark can arrive without the keys that it describes. */
static int verify_foreign_mark(struct mirror *m)
{
    int64_t revision = m->done;
    int status = compare(m, WALK_COMPARE, &revision);
    if (status == EXIT_UNREACHABLE || (status == EXIT_DONE && !m->differs.n))
        return status;
    return cli_error(EXIT_REFUSED,
                     "the mark %.*s was written in another region or cluster, and %s; give "
                     "this mirror its own --mark outside confman/, or use --overwrite",
                     SPAN_ARG(m->mark),
                     status == EXIT_DONE ? "the keys here do not match it" : "cannot be verified");
}

/* Without the source's history, lost keys look like deleted keys. So deleting most keys is refused
 * only if the source contradicts the mark, or is nearly empty and has none of the copied keys. */
static int check_resync(struct mirror *m)
{
    int64_t revision = 0;
    if (option_flag(m->o, "overwrite"))
        return EXIT_DONE;
    int status = compare(m, WALK_DRY_RUN, &revision);
    if (status != EXIT_DONE || m->deleted.n <= 1 || m->deleted.n <= m->common)
        return status;
    bool wiped = !m->common && 2 * m->added < m->deleted.n;
    if (!wiped && !m->contradicts_mark)
        return EXIT_DONE;
    return cli_error(EXIT_REFUSED,
                     "a resync would delete %" PRIu64 " of %" PRIu64 " copied keys%s; check "
                     "whether the source has lost data. To delete them, use --overwrite",
                     m->deleted.n, m->deleted.n + m->common,
                     terminal_escape_single_line(m->deleted.example));
}

/* A source that has lost data can pass the mark's revision again, but with other keys at that
 * revision. If the revision is compacted, check_resync protects the target instead. */
static int verify_source(struct mirror *m)
{
    int64_t revision = m->done;
    client_expect(m->source, ERR_COMPACTED);
    int status = compare(m, WALK_VERIFY, &revision);
    if (client_expect(m->source, ERR_OK))
        return check_resync(m);
    if (status != EXIT_DONE || (!m->deleted.n && !m->replaced.n))
        return status;
    return cli_error(
        EXIT_REFUSED,
        "the source's revision %" PRId64 " no longer matches the copied keys%s, "
        "so it has lost data or was restored; the target keeps its keys. "
        "To replace them, delete the mark %.*s and use --overwrite",
        m->done,
        terminal_escape_single_line(m->deleted.n ? m->deleted.example : m->replaced.example),
        SPAN_ARG(m->mark));
}

static int check_resume(struct mirror *m, bool foreign_mark)
{
    if (foreign_mark)
        return option_flag(m->o, "overwrite") ? EXIT_DONE : verify_foreign_mark(m);
    return m->done ? verify_source(m) : check_resync(m);
}

/* After the cut-over, the target's clients own its keys. A mirror that is started again by mistake
 * must not put the source's older values back. */
static int check_edits(struct mirror *m)
{
    int64_t revision = 0;
    if (m->began || option_flag(m->o, "overwrite"))
        return EXIT_DONE;
    int status = compare(m, WALK_EDITS, &revision);
    if (status != EXIT_DONE || !m->kept.n)
        return status;
    return cli_error(EXIT_REFUSED,
                     "another writer has changed or deleted %" PRIu64 " of the source's keys at "
                     "the target%s; nothing was copied. To undo those changes, use --overwrite",
                     m->kept.n, terminal_escape_single_line(m->kept.example));
}

/* From where on: what the mark there says, if it is of this source. */
static int read_mark(struct mirror *m, const struct pb_range_response *r, uint64_t others)
{
    char text[MARK_TEXT] = "", expected[MARK_TEXT];
    mark_text(m, 0, expected);
    m->done = 0;
    m->taken_over = r->n_kvs ? r->kvs[0].create_revision : 0;
    if (!r->n_kvs && others && !option_flag(m->o, "overwrite"))
        return refuse_to_overwrite(m, others);
    if (!r->n_kvs)
        return flush(m, 0);
    struct span value = r->kvs[0].value;
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(value));
    /* Older marks have no scope or target. */
    char *target = text + 17, *revision = strsep(&target, " "), *scope = strsep(&target, " ");
    char *own_target = strchr(expected + 17, ' ') + 1, *own_scope = strsep(&own_target, " ");
    if (strncmp(text, expected, 17) != 0 || !options_number(revision, &m->done))
        return cli_error(EXIT_REFUSED,
                         "the mark %.*s belongs to another source, or is not a mark; give "
                         "another --mark, or delete an old mark to start again",
                         SPAN_ARG(m->mark));
    if (scope && strcmp(scope, own_scope) != 0)
        return cli_error(EXIT_REFUSED,
                         "the mark %.*s belongs to a mirror of other prefixes; give this one "
                         "its own with --mark",
                         SPAN_ARG(m->mark));
    /* An etcd that starts again with an empty or older disk has the same cluster ID. */
    if (m->done > m->goal)
        return cli_error(EXIT_REFUSED,
                         "the source went back from revision %" PRId64 " to %" PRId64
                         ", so it has lost data or was restored; the target keeps its keys. "
                         "To replace them, delete the mark %.*s and use --overwrite",
                         m->done, m->goal, SPAN_ARG(m->mark));
    m->marked = m->done;
    m->last_write = r->kvs[0].mod_revision;
    int status = check_resume(m, target && strcmp(target, own_target) != 0);
    return status == EXIT_DONE ? check_edits(m) : status;
}

static bool overlap(struct span a, struct span b)
{
    return span_starts(a, b) || span_starts(b, a);
}

static int connect_all(struct mirror *m)
{
    struct pb_range_response r, mark, own = { .count = 0 };
    struct pb_range_request at_source = { .key = first_source_key(m), .count_only = true };
    struct pb_range_request of_mark = { .key = m->mark };
    struct pb_range_request at_target = { .key =
                                              m->target_prefix.len ? m->target_prefix : SPAN("\0"),
                                          .range_end = m->target_end,
                                          .count_only = true };
    arena_reset(&m->arena);
    m->source = client_open(&m->source_options);
    m->target = m->source ? client_open(m->o) : NULL;
    m->watch = m->target ? client_open(&m->source_options) : NULL;
    int status = m->watch ? range(m->source, &at_source, &m->arena, &r) : EXIT_UNREACHABLE;
    if (status != EXIT_DONE)
        return status;
    m->cluster = r.header->cluster_id;
    m->goal = r.header->revision;
    status = range(m->target, &of_mark, &m->arena, &mark);
    if (status == EXIT_DONE)
        status = range(m->target, &at_target, &m->arena, &r);
    if (status != EXIT_DONE)
        return status;
    m->target_cluster = r.header->cluster_id;
    if (r.header->cluster_id == m->cluster && overlap(m->prefix, m->target_prefix))
        return cli_error(
            EXIT_REFUSED,
            "source and target are the same keys; choose another server or another prefix");
    if (r.header->cluster_id == m->cluster && span_starts(m->mark, m->prefix))
        return cli_error(EXIT_REFUSED, "the mirror would copy its own mark without end; "
                                       "give a --mark outside --source-prefix");
    struct pb_range_request of_own = {
        .key = OWN_PREFIX, .range_end = OWN_END, .revision = r.header->revision, .count_only = true
    };
    if (m->spares_own)
        status = range(m->target, &of_own, &m->arena, &own);
    return status == EXIT_DONE ? read_mark(m, &mark, (uint64_t)(r.count - own.count)) : status;
}

/* ---- the command ---- */

/* Whether both ranges include some of the server's own keys with this prefix. */
static bool copies_own(const struct mirror *m, struct span prefix)
{
    return !m->spares_own && span_starts(m->prefix, OWN_PREFIX) && overlap(m->prefix, prefix) &&
           overlap(m->target_prefix, prefix);
}

/* etcd's API carries neither the type of a config nor the plaintext of a secret. */
static void warn_of_losses(struct mirror *m)
{
    m->drops_types = copies_own(m, SPAN("confman/config/"));
    m->copies_ciphertext =
        copies_own(m, SPAN("confman/secret/")) || copies_own(m, SPAN("confman/transit/"));
    if (option_flag(m->o, "force"))
        return;
    if (m->drops_types)
        cli_error(EXIT_DONE, "warning: copied configs become strings; to keep their types, "
                             "use confman export and confman import");
    if (m->copies_ciphertext)
        cli_error(EXIT_DONE, "warning: copied secrets and transit keys are unreadable without "
                             "the source's encryption keys; use confman secret import");
}

/* Nobody writes to the source any more, or should not: what differs now would stay so. But etcd 3.4
 * says that it has told all before it has, so it is given time. */
static int end_well(struct mirror *m)
{
    int status = EXIT_DONE;
    for (int tries = 0; status == EXIT_DONE && tries < TRIES; tries++) {
        int64_t revision = 0;
        status = compare(m, WALK_COMPARE, &revision);
        if (status == EXIT_DONE && !m->differs.n) {
            printf("caught up at the source's revision %" PRId64
                   ": every key is the same%s%s%s%s\n",
                   revision, m->hides_key ? ", except the one that --mark names" : "",
                   m->warned ? ", except that confman/ was not copied" : "",
                   m->drops_types ? "; the types of configs were not copied" : "",
                   m->copies_ciphertext ? "; secrets need the source's encryption keys" : "");
            return EXIT_DONE;
        }
        nanosleep(&(struct timespec){ .tv_nsec = TRY_AGAIN_MS * 1000000L }, NULL);
        if (status == EXIT_DONE)
            status = follow(m);
    }
    return status != EXIT_DONE
               ? status
               : cli_error(EXIT_REFUSED,
                           "%" PRIu64 " keys differ%s; stop all writers to the source and the "
                           "target, then run again; --overwrite replaces or deletes what "
                           "differs at the target",
                           m->differs.n, terminal_escape_single_line(m->differs.example));
}

static bool can_retry(const struct mirror *m)
{
    return (m->source && client_refusal_is_temporary(m->source)) ||
           (m->target && client_refusal_is_temporary(m->target)) ||
           (m->watch && client_refusal_is_temporary(m->watch));
}

static int go_on(struct mirror *m)
{
    int status = connect_all(m);
    m->began = m->began || status == EXIT_DONE;
    if (status == EXIT_DONE && m->done == 0)
        status = copy(m, 0);
    if (status == EXIT_DONE) {
        printf("following from the source's revision %" PRId64 " on\n", m->done + 1);
        fflush(stdout);
        status = begin_watch(m);
    }
    /* Repairs at the mark's revision, so that the later revisions still arrive one by one. */
    if (status == EXIT_DONE && option_flag(m->o, "overwrite") && !m->walked)
        status = copy(m, m->done);
    if (status == EXIT_DONE)
        status = follow(m);
    if (status == EXIT_DONE)
        status = end_well(m);
    if (status == NOT_THERE) {
        printf("the source has compacted revision %" PRId64 "; all is compared anew\n",
               m->done + 1);
        m->n = m->bytes = 0;
        status = flush(m, 0);
        status = status == EXIT_DONE ? NOT_THERE : status;
    }
    /* A full copy is not repeated, because it could outlast every token. */
    if (status == EXIT_REFUSED && m->done && can_retry(m))
        status = EXIT_UNREACHABLE;
    disconnect(m);
    m->n = m->bytes = 0;
    return status;
}

static void name_all(struct mirror *m)
{
    const struct options *o = m->o;
    struct span key = m->prefix = span_text(option_text_or(o, "source-prefix", ""));
    m->end = prefix_end_of(&key, &m->names);
    key = m->target_prefix =
        option_text(o, "target-prefix") ? span_text(option_text(o, "target-prefix")) : m->prefix;
    m->target_end = prefix_end_of(&key, &m->names);
    m->spares_own =
        span_starts(OWN_PREFIX, m->target_prefix) && m->target_prefix.len < OWN_PREFIX.len;
    m->mark = span_text(option_text_or(o, "mark", "confman/mirror"));
    m->source_options = *o;
    m->source_options.endpoint = o->args[0];
    m->source_options.consistency = NULL; /* --consistency applies to the target. */
    m->source_options.cacert = option_text(o, "source-cacert");
    m->source_options.cert = option_text(o, "source-cert");
    m->source_options.key = option_text(o, "source-key");
    m->source_options.insecure_skip_verify = option_flag(o, "source-insecure-skip-tls-verify");
    m->source_options.user =
        option_text(o, "source-user"); /* nothing of the target's is told there */
    m->source_options.password_file = option_text(o, "source-password-file");
    m->source_options.token = option_text(o, "source-token");
}

static int run_mirror(const struct options *o, struct arena *arena)
{
    struct mirror *m = ARENA_NEW(arena, struct mirror);
    m->o = o;
    m->told = time(NULL);
    arena_open(&m->names, &cli_heap);
    arena_open(&m->arena, &cli_heap);
    arena_open(&m->page, &cli_heap);
    name_all(m);
    int status = connection_resolve_source(&m->source_options, arena);
    if (status == EXIT_DONE && option_flag(o, "overwrite") && !m->spares_own)
        status = cli_reject_write_if_range_has_secrets(o, m->target_prefix, m->target_end, arena);
    if (status == EXIT_DONE)
        warn_of_losses(m);
    if (!option_flag(o, "until-caught-up")) { /* an interrupted cut-over must not exit with 0 */
        signal(SIGINT, on_interrupt);
        signal(SIGTERM, on_interrupt);
    }
    if (status == EXIT_DONE)
        status = go_on(m);
    while (status == NOT_THERE || (status == EXIT_UNREACHABLE && m->cluster)) {
        if (status == EXIT_UNREACHABLE) /* it was there before: wait for it to come back */
            nanosleep(&(struct timespec){ RETRY_S, 0 }, NULL);
        status = go_on(m);
    }
    arena_close(&m->names);
    arena_close(&m->arena);
    arena_close(&m->page);
    return status;
}

/* ---- confman mirror ---- */

static const struct cli_option opt_target_prefix = {
    "target-prefix", OPTION_TEXT, "PREFIX",
    .text = "the prefix of the keys at the target (default: --source-prefix)"
};
static const struct cli_option opt_mark = {
    "mark", OPTION_TEXT, "KEY",
    .text = "the key at the target that stores the progress (default: confman/mirror). To "
            "copy configs that refer to each other, run as root with a mark that begins with "
            "confman/mirror"
};
static const struct cli_option opt_force_raw = {
    "force", OPTION_FLAG,
    .text = "do not warn that configs lose their types and secrets stay encrypted"
};

static const struct cli_verb mirror_verbs[] = {
    { "SOURCE", VERB_WRITES, run_mirror,
      .options = { &opt_source_prefix, &opt_target_prefix, &opt_mark, &opt_overwrite,
                   &opt_force_raw, &opt_until_caught_up, &opt_source_cacert, &opt_source_cert,
                   &opt_source_key, &opt_source_insecure_skip_tls_verify, &opt_source_user,
                   &opt_source_password_file, &opt_source_token } },
    { 0 },
};

const struct cli_command mirror_command = {
    .name = "mirror",
    .group = GROUP_OPERATIONS,
    .summary = "copy another etcd server's keys, and follow it",
    .text = "copy the keys of another etcd v3 server (HOST:PORT) and keep copying its changes "
            "until interrupted. Each revision becomes one transaction. A restarted mirror resumes "
            "where it stopped. Revision numbers and leases are not copied",
    .example = "confman mirror 10.0.0.1:2379 --endpoint 127.0.0.1:2379 --until-caught-up",
    .verbs = mirror_verbs,
};
