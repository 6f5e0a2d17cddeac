/* `confman sink verify`: compares a sink's target with the cluster, and changes neither.
 *
 * It can run while `confman sink run` is writing to the target. It picks a revision, waits until
 * the running sink has reached it, lists the target, and compares the list with the cluster's data
 * at that revision. Configs and flags that changed after that revision are left out, because the
 * target may hold either version. Values are never printed.
 *
 * Authors, change logs and the history table are not compared, nor is a column "definition" of the
 * type jsonb. */
#include <inttypes.h>
#include <poll.h>
#include "agent/sink/sink.h"
#include "cli/message.h"
#include "cli/output.h"
#include "wire/json/json.h"

enum { WAIT_STEP_MS = 100, PRINTED_MAX = 1000 };

struct verifier {
    struct sink_target target;
    struct sink_session session;
    struct arena arena; /* holds one page of the change feed */
    struct feed_cursor cursor;
    /* The configs and flags that changed after the compared revision (`cursor`). */
    struct sink_entries changed;
    int64_t compared, differences;
    bool catching_up; /* the running sink did not reach the compared revision in time */
    bool json;
    struct buf answer; /* the output for --json, printed only if the comparison completes */
    struct jsonw writer;
};

static int read_page(struct verifier *v, const struct feed_cursor *cursor, const struct span *from,
                     struct feed_page *page)
{
    arena_reset(&v->arena);
    return sink_session_read_feed_page(&v->session, cursor, from, &v->arena, page);
}

/* Sets *behind if a process is running this sink and has not yet written all changes up to the
 * compared revision (v->cursor). */
static int is_runner_behind(struct verifier *v, bool *behind)
{
    struct feed_page page = { .more = true };
    int status = sink_session_read_status(&v->session, behind);
    const char *colon = strrchr(v->session.report.position, ':');
    if (status != EXIT_DONE || !*behind || !colon ||
        !feed_cursor_parse(span_text(colon + 1), &page.cursor))
        return status;
    while (status == EXIT_DONE && page.more && !page.n &&
           page.cursor.revision <= v->cursor.revision) {
        const struct feed_cursor after = page.cursor;
        status = read_page(v, &after, NULL, &page);
    }
    if (status == EXIT_DONE)
        *behind = page.n && page.changes[0].revision <= v->cursor.revision;
    return status == SESSION_COMPACTED ? EXIT_DONE : status;
}

static int wait_for_runner(struct verifier *v)
{
    int64_t end_ms = loop_lasting_ms() + v->target.settings->timeout_s * 1000;
    for (;;) {
        bool behind = false;
        int status = is_runner_behind(v, &behind);
        if (status != EXIT_DONE || !behind)
            return status;
        if (loop_lasting_ms() > end_ms) {
            v->catching_up = true;
            if (!v->json)
                puts("the sink is still catching up, so its backlog counts as differences");
            return EXIT_DONE;
        }
        (void)poll(NULL, 0, WAIT_STEP_MS);
    }
}

static int list_target(struct verifier *v)
{
    struct sink_target *t = &v->target;
    const struct target_ops *ops = sink_target_get_ops(t->settings);
    bool good = sink_target_read_password(t) && ops->open(t) && ops->list(t);
    if (t->connection)
        (void)ops->close(t);
    return good ? EXIT_DONE
                : cli_error(EXIT_UNREACHABLE, "sink %s: cannot read the target: %s", t->name,
                            t->error.why);
}

/* Adds to v->changed the configs and flags that have changed since the compared revision
 * (v->cursor). */
static int collect_later_changes(struct verifier *v)
{
    struct feed_page page;
    int status = read_page(v, &(struct feed_cursor){ 0 }, &SPAN("\xff"), &page);
    if (status != EXIT_DONE)
        return status;
    int64_t newest = page.cursor.revision;
    page = (struct feed_page){ .cursor = v->cursor, .more = true };
    while (status == EXIT_DONE && page.more && page.cursor.revision <= newest) {
        const struct feed_cursor after = page.cursor;
        status = read_page(v, &after, NULL, &page);
        for (size_t i = 0; status == EXIT_DONE && i < page.n; i++)
            (void)sink_entries_upsert_from_change(&v->changed, &page.changes[i]);
    }
    return status;
}

static void print_difference(struct verifier *v, const char *kind, const struct feed_change *c,
                             const char *detail)
{
    if (v->differences++ >= PRINTED_MAX)
        return;
    if (v->json) {
        jsonw_object(&v->writer);
        jsonw_put_string(&v->writer, "difference", kind);
        jsonw_put_string(&v->writer, "kind", c->flag ? "flag" : "config");
        jsonw_put_text(&v->writer, "key", c->key);
        jsonw_put_text(&v->writer, "environment", c->environment);
        jsonw_object_end(&v->writer);
        return;
    }
    printf("%-8s %s ", kind, c->flag ? "flag" : "config");
    write_name(c->key);
    fputs(" in environment ", stdout);
    write_name(c->environment);
    printf("%s\n", detail);
}

static void compare_entry(struct verifier *v, const struct feed_change *c)
{
    struct sink_entry *e = sink_entries_find(&v->target.content, c);
    if (e)
        e->verified = true;
    if (sink_entries_find(&v->changed, c))
        return;
    v->compared++;
    if (!e || !e->present)
        print_difference(v, "missing", c, "");
    else if (e->version > 0 && e->version != c->version)
        print_difference(v, "differs", c,
                         arena_format(&v->arena,
                                      ": the target has version %" PRId64 ", not %" PRId64,
                                      e->version, c->version));
    else if (!sink_entry_is_up_to_date(&v->target, e, c))
        print_difference(v, "differs", c, ": the target has other content");
}

static int compare_all(struct verifier *v)
{
    struct feed_page page = { .more = true };
    struct span from = SPAN("");
    while (page.more) {
        int status = read_page(v, &v->cursor, &from, &page);
        if (status != EXIT_DONE)
            return status;
        for (size_t i = 0; i < page.n; i++)
            compare_entry(v, &page.changes[i]);
        from = arena_copy(&v->target.arena, page.next);
    }
    for (const struct sink_entry *e = v->target.content.first; e; e = e->next) {
        const struct feed_change c = { .flag = e->flag,
                                       .environment = e->environment,
                                       .key = e->key };
        if (!e->verified && sink_entry_exists_and_is_in_scope(&v->target, e) &&
            !sink_entries_find(&v->changed, &c))
            print_difference(v, "extra", &c, "");
    }
    return EXIT_DONE;
}

static void print_answer(struct verifier *v, size_t changed)
{
    struct jsonw *w = &v->writer;
    jsonw_array_end(w);
    jsonw_put_number(w, "revision", v->cursor.revision);
    jsonw_put_number(w, "compared", v->compared);
    jsonw_put_number(w, "differences", v->differences);
    jsonw_put_number(w, "left_out", (int64_t)changed);
    jsonw_put_bool(w, "catching_up", v->catching_up);
    jsonw_object_end(w);
    fwrite(v->answer.data, 1, v->answer.len, stdout);
}

static void print_totals(const struct verifier *v, size_t changed)
{
    if (v->differences > PRINTED_MAX)
        printf("and %" PRId64 " more\n", v->differences - PRINTED_MAX);
    printf("configs and flags compared at revision %" PRId64 ": %" PRId64 "; differences: %" PRId64,
           v->cursor.revision, v->compared, v->differences);
    if (changed)
        printf("; left out because they changed meanwhile: %zu", changed);
}

static int print_summary(struct verifier *v)
{
    size_t changed = 0;
    for (const struct sink_entry *e = v->changed.first; e; e = e->next)
        changed++;
    if (v->json)
        print_answer(v, changed);
    else
        print_totals(v, changed);
    putchar('\n');
    fflush(stdout);
    return v->differences ? cli_error(EXIT_REFUSED,
                                      "sink %s: the target differs from the cluster; a sink that "
                                      "checks its target repairs it, and --resync writes "
                                      "everything again and deletes what is extra",
                                      v->target.name)
                          : EXIT_DONE;
}

static int verify(struct verifier *v)
{
    static int (*const steps[])(struct verifier *) = { wait_for_runner, list_target,
                                                       collect_later_changes, compare_all };
    struct feed_page page;
    /* Get the cluster's newest revision by reading an empty page after the last key. */
    int status = read_page(v, &v->cursor, &SPAN("\xff"), &page);
    if (status == EXIT_DONE)
        v->cursor = page.cursor;
    for (size_t i = 0; status == EXIT_DONE && i < sizeof(steps) / sizeof(*steps); i++)
        status = steps[i](v);
    if (status == SESSION_COMPACTED)
        return cli_error(EXIT_UNREACHABLE,
                         "sink %s: the history was compacted during the comparison; try again",
                         v->target.name);
    return status == EXIT_DONE ? print_summary(v) : status;
}

int sink_verify_target_matches_cluster(const struct options *o,
                                       const struct sink_settings *settings, struct arena *arena)
{
    if (!sink_target_get_ops(settings)->list)
        return cli_error(EXIT_USAGE,
                         "sink %s: a %s cannot be read, so it cannot be verified; "
                         "confman sink run --resync sends everything again",
                         o->args[1], sink_type_name(settings->type));
    struct verifier *v = ARENA_NEW(arena, struct verifier);
    sink_target_init(&v->target, settings, o->args[1]);
    v->target.read_only = true;
    sink_session_init(&v->session, o, settings, arena);
    arena_open(&v->arena, &cli_heap);
    sink_entries_open(&v->changed, &cli_heap);
    v->json = o->json;
    buf_open(&v->answer, &cli_heap);
    jsonw_open(&v->writer, &v->answer);
    jsonw_object(&v->writer);
    jsonw_put_array(&v->writer, "items");
    int status = verify(v);
    buf_close(&v->answer);
    sink_entries_close(&v->changed);
    arena_close(&v->arena);
    sink_session_free(&v->session);
    sink_target_free(&v->target);
    return status;
}
