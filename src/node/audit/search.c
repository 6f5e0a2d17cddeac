/* Searches the audit log, newest lines first and up to a byte limit. The search is queued behind
 * the log's writes or follows a flush, so all lines from before the request are in the file. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "api/rest/access/audit.h"
#include "core/project/project.h"
#include "core/secret/secret.h"
#include "io/file/file.h"
#include "node/audit/audit_int.h"
#include "wire/jdoc/jdoc.h"

enum { BLOCK_BYTES = 256 << 10 };

/* The worker thread owns this struct from audit_search_own_log until the search is done. */
struct audit_search {
    struct job job;
    struct audit_search *next;
    audit_done *done;
    void *context;
    struct node *node;
    const struct audit_query *ask;
    char path[PARAM_TEXT_MAX];
    int files;
    struct alloc heap;
    struct arena arena;
    struct buf lines, block, tail;
    struct buf gap;  /* says what could not be searched */
    uint64_t looked; /* bytes of the lines before `until` */
    int64_t found;
    bool over, has_records;  /* The second is about the current file. */
    char seen[32], told[32]; /* timestamps of the last examined line and the last match */
    const char *last;        /* all lines from this time onward have been examined */
};

/* ---- one line ---- */

static bool any_starts(const struct jdoc *list, struct span prefix)
{
    bool any = false;
    for (uint32_t i = 0; jdoc_is(list, JDOC_ARRAY) && i < list->n && !any; i++)
        any = list->items[i].type == JDOC_STRING && span_starts(list->items[i].text, prefix);
    return any;
}

/* Returns the single key that a record is about, if any. */
static struct span key_of(const struct jdoc *line, struct arena *arena)
{
    if (!span_starts(jdoc_get_text(line, "request"), SPAN("secret_")))
        return jdoc_get_text(line, "key");
    return secret_store_key(jdoc_get_text(line, "namespace"), jdoc_get_text(line, "path"), arena);
}

/* True if an object of the record starts with `prefix` once its project is left out. A secret's
 * environment may be left out too. */
static bool has_short_name(const struct jdoc *line, struct span project, struct span prefix)
{
    const struct jdoc *list = jdoc_member(line, SPAN("objects"));
    bool several = jdoc_is(list, JDOC_ARRAY), any = false;
    bool secret = span_starts(jdoc_get_text(line, "action"), SPAN("secret."));
    for (uint32_t i = 0; i < (several ? list->n : 1) && !any; i++) {
        struct span name = several ? list->items[i].text : jdoc_get_text(line, "object");
        struct span own = project_name_of(name);
        if (!own.len || !span_equal(own, project.len ? project : jdoc_get_text(line, "project")))
            continue;
        name = span_from(name, own.len + 1);
        any = span_starts(name, prefix) ||
              (secret && span_equal(span_cut(&name, '/'), jdoc_get_text(line, "environment")) &&
               span_starts(name, prefix));
    }
    return any;
}

/* The record of a large change lists only some names, and gives the range of the others. */
static bool may_omit(const struct jdoc *line, struct span prefix)
{
    const struct jdoc *range = jdoc_member(line, SPAN("more_objects"));
    return jdoc_is(range, JDOC_ARRAY) && range->n == 2 &&
           (any_starts(range, prefix) || (span_compare(range->items[0].text, prefix) < 0 &&
                                          span_compare(prefix, range->items[1].text) < 0));
}

static bool is_about(const struct jdoc *line, struct span prefix, struct arena *arena)
{
    return span_starts(key_of(line, arena), prefix) ||
           any_starts(jdoc_member(line, SPAN("put")), prefix) ||
           any_starts(jdoc_member(line, SPAN("asked")), prefix) ||
           any_starts(jdoc_member(line, SPAN("deleted")), prefix) ||
           any_starts(jdoc_member(line, SPAN("names")), prefix) ||
           span_starts(jdoc_get_text(line, "object"), prefix) ||
           any_starts(jdoc_member(line, SPAN("objects")), prefix) || may_omit(line, prefix);
}

static bool is_by(const struct jdoc *line, struct span user)
{
    bool login = span_is(jdoc_get_text(line, "request"), "authenticate");
    return span_equal(jdoc_get_text(line, "user"), user) ||
           (user.len &&
            span_equal(jdoc_get_text(line, login ? "about_user" : "token_owner"), user));
}

/* A record that spans several projects names none, and is hidden from their owners. */
static bool is_in_project(const struct audit_query *q, const struct jdoc *line, struct arena *arena)
{
    const struct jdoc *objects = jdoc_member(line, SPAN("objects"));
    return span_equal(jdoc_get_text(line, "project"), q->project) ||
           (!q->as_owner && (any_starts(objects, ARENA_JOIN(arena, q->project, SPAN("/"))) ||
                             any_starts(objects, ARENA_JOIN(arena, q->project, SPAN(".")))));
}

/* The command line sends a short name as PROJECT/NAME, although it may be a flag's or secret's. */
static bool has_prefix(const struct audit_query *q, const struct jdoc *line, struct arena *arena)
{
    struct span rest = q->prefix;
    return is_about(line, q->prefix, arena) ||
           (q->project.len && span_equal(span_cut(&rest, '/'), q->project) &&
            (has_short_name(line, q->project, rest) ||
             any_starts(jdoc_member(line, SPAN("names")), rest)));
}

static bool matches(const struct audit_query *q, const struct jdoc *line, struct arena *arena)
{
    bool named =
        is_about(line, q->text, arena) || has_short_name(line, q->project, q->text) ||
        may_omit(line, ARENA_JOIN(arena, jdoc_get_text(line, "project"), SPAN("/"), q->text));
    /* Release 0.4 wrote a large change in steps, which are the only records of most of its configs.
     * So a search for a name inside its folder needs them. */
    struct span name = q->prefix.len ? q->prefix : q->text;
    bool inside = name.len && name.data[name.len - 1] != '/' && jdoc_get(line, "batch");
    return (!q->brief || q->previews || !jdoc_get_bool(line, "dry_run")) &&
           (!q->brief || (inside && named) || !jdoc_get_bool(line, "step")) &&
           (!q->has_user || is_by(line, q->user)) &&
           (!q->project.len || is_in_project(q, line, arena)) && has_prefix(q, line, arena) &&
           (named || span_contains(jdoc_get_text(line, "summary"), q->text));
}

/* Parses a line. Returns NULL if it is malformed, for example truncated by a crash. */
static const struct jdoc *read_line(struct audit_search *s, struct span line)
{
    struct jdoc *v;
    struct jdoc_fault fault;
    arena_reset(&s->arena);
    return jdoc_read(line, &s->arena, &v, &fault) == ERR_OK && v->type == JDOC_OBJECT ? v : NULL;
}

static void copy_time(char out[32], struct span time)
{
    snprintf(out, 32, "%.*s", SPAN_ARG(time));
}

/* Ends the search with more results remaining. All lines with this timestamp have been examined. */
static void stop_at(struct audit_search *s, const char *time)
{
    s->over = true;
    s->last = time;
}

/* Examines one line. The search stops only between two different timestamps, so that the next page
 * misses nothing. */
static void examine_line(struct audit_search *s, struct span line)
{
    const struct audit_query *q = s->ask;
    const struct jdoc *v = read_line(s, line);
    struct span time = v ? jdoc_get_text(v, "time") : SPAN_NONE;
    s->has_records = s->has_records || time.len;
    if (time.len && q->until.len && span_compare(time, q->until) >= 0)
        return;
    s->looked += line.len;
    if (!time.len)
        return;
    if (q->since.len && span_compare(time, q->since) < 0) {
        s->over = true;
        return;
    }
    if (s->looked > (uint64_t)q->scan_bytes && s->seen[0] && !span_is(time, s->seen)) {
        stop_at(s, s->seen);
        return;
    }
    copy_time(s->seen, time);
    if (!matches(q, v, &s->arena))
        return;
    if ((s->found >= q->limit || s->lines.len > AUDIT_FOUND_BYTES_MAX) && !span_is(time, s->told)) {
        stop_at(s, s->told);
        return;
    }
    copy_time(s->told, time);
    buf_span(&s->lines, line);
    buf_u8(&s->lines, '\n');
    s->found++;
}

/* ---- reading files backward ---- */

/* Examines the lines of a block, last line first. A line that starts in the preceding block is kept
 * in s->tail for that block. first is true at the start of the file. */
static void search_block(struct audit_search *s, bool first)
{
    struct span all = buf_all(&s->block);
    while (all.len && !s->over) {
        if (all.data[all.len - 1] == '\n')
            all.len--;
        const uint8_t *before = all.len ? memrchr(all.data, '\n', all.len) : NULL;
        size_t start = before ? (size_t)(before - all.data) + 1 : 0;
        if (!before && !first)
            break;
        if (all.len > start)
            examine_line(s, span_from(all, start));
        all.len = start;
    }
    buf_reset(&s->tail);
    buf_span(&s->tail, all);
}

/* Lowers *end by binary search to skip most lines that are newer than requested. Lines are in time
 * order. */
static enum err skip_newer(struct audit_search *s, struct file *f, uint64_t *end)
{
    uint64_t low = 0;
    while (s->ask->until.len && *end - low > 2 * BLOCK_BYTES) {
        uint64_t middle = low + (*end - low) / 2;
        buf_reset(&s->block);
        enum err e = file_read(f, middle, buf_room(&s->block, BLOCK_BYTES), BLOCK_BYTES);
        if (e != ERR_OK)
            return e;
        struct span all = span_of(s->block.data, BLOCK_BYTES);
        const uint8_t *start = memchr(all.data, '\n', all.len);
        struct span rest = start ? span_from(all, (size_t)(start - all.data) + 1) : SPAN_NONE;
        const uint8_t *behind = rest.len ? memchr(rest.data, '\n', rest.len) : NULL;
        const struct jdoc *v =
            behind ? read_line(s, span_of(rest.data, (size_t)(behind - rest.data))) : NULL;
        struct span time = v ? jdoc_get_text(v, "time") : SPAN_NONE;
        if (!time.len)
            return ERR_OK; /* fall back to a linear scan */
        if (span_compare(time, s->ask->until) >= 0)
            *end = middle + (uint64_t)(rest.data - all.data);
        else
            low = middle;
    }
    return ERR_OK;
}

/* Returns the buffer to which the caller appends one more reason. */
static struct buf *add_gap(struct audit_search *s)
{
    buf_text(&s->gap, s->gap.len ? ", and " : "");
    return &s->gap;
}

static enum err search_file(struct audit_search *s, const char *path)
{
    struct file *f;
    uint64_t end = 0;
    enum err e = file_open(path, FILE_CACHED, &f);
    if (e != ERR_OK)
        return e;
    e = file_size(f, &end);
    s->has_records = !end;
    if (e == ERR_OK)
        e = skip_newer(s, f, &end);
    buf_reset(&s->tail);
    while (e == ERR_OK && end && !s->over) {
        size_t n = end > BLOCK_BYTES ? BLOCK_BYTES : (size_t)end;
        buf_reset(&s->block);
        e = file_read(f, end - n, buf_room(&s->block, n + s->tail.len), n);
        if (e != ERR_OK)
            break;
        s->block.len = n;
        buf_span(&s->block, buf_all(&s->tail));
        end -= n;
        search_block(s, end == 0);
        /* No valid line is this long, and no millisecond has this many lines. */
        if (s->tail.len > BLOCK_BYTES || s->looked > 2 * (uint64_t)AUDIT_SCAN_BYTES_MAX)
            e = s->over ? ERR_OK : ERR_CORRUPT;
    }
    file_close(f);
    return e;
}

static bool has_number(const struct audit_files *all, long number)
{
    for (size_t i = 0; i < all->n; i++)
        if (all->items[i].number == number)
            return true;
    return false;
}

/* Returns why the file could not be searched, or NULL. The current file may be missing, because
 * it is being rotated, and may have nothing but a line that a crash has cut off. */
static const char *try_file(struct audit_search *s, const struct audit_file *f)
{
    bool is_current = f->path == s->path;
    if (f->is_compressed)
        return "is compressed";
    if (s->ask->until.len && span_compare(f->begins, s->ask->until) >= 0)
        return NULL;
    enum err e = search_file(s, f->path);
    if (e == ERR_CORRUPT || (e == ERR_OK && !s->has_records && !is_current))
        return "is damaged";
    return e == ERR_OK || (e == ERR_NOT_FOUND && is_current) ? NULL : "cannot be read";
}

static void run_search(struct job *job)
{
    struct audit_search *s = (struct audit_search *)job;
    struct audit_files all = { 0 };
    struct span oldest = SPAN_NONE;
    struct arena names;
    bool may_have_deleted = false; /* The server deletes nothing until its last number is in use. */
    arena_open(&names, &s->heap);
    bool is_listed = audit_list_files(s->path, &names, &all);
    for (const struct audit_file *f = all.items; f < all.items + all.n && !s->over; f++) {
        const char *problem = try_file(s, f);
        if (f->number > 1 && !has_number(&all, f->number - 1))
            buf_format(add_gap(s), "the file that followed %s is missing", f->name);
        if (problem)
            buf_format(add_gap(s), "%s %s", f->name, problem);
        oldest = f->begins.len ? f->begins : oldest;
        may_have_deleted = may_have_deleted || f->is_dated || f->number >= s->files;
    }
    if (!s->over && !is_listed)
        buf_text(add_gap(s), "the folder of its log cannot be listed");
    if (!s->over && s->ask->since.len && may_have_deleted && oldest.len)
        buf_format(add_gap(s), "its kept files begin at %.*s", SPAN_ARG(oldest));
    VEC_CLOSE(&all, &s->heap);
    arena_close(&names);
}

/* ---- requests and results ---- */

static void search_free(struct audit_search *s)
{
    struct node *n = s->node;
    n->state.audit->searches--;
    buf_close(&s->lines);
    buf_close(&s->block);
    buf_close(&s->tail);
    buf_close(&s->gap);
    arena_close(&s->arena);
    mem_free(&n->alloc, s, sizeof(*s));
}

static void done(struct job *job)
{
    struct audit_search *s = (struct audit_search *)job;
    const struct audit_missing gap = { .error = buf_all(&s->gap) };
    struct audit_found found = { .lines = buf_all(&s->lines),
                                 .missing = &gap,
                                 .n_missing = s->gap.len > 0,
                                 .last = span_text(s->last ? s->last : "") };
    s->done(s->context, &found);
    search_free(s);
}

enum err audit_search_own_log(struct node *n, const struct audit_query *ask, audit_done *found,
                              void *context)
{
    struct audit *a = n->state.audit;
    if (!a || a->searches >= AUDIT_SEARCHES_MAX)
        return a ? ERR_OVERLOADED : ERR_AUDIT_OFF;
    if (a->streams && !a->outlet.regular)
        return ERR_AUDIT_STREAM;
    (void)!audit_flush(n); /* A log that cannot be written can still be searched. */
    struct audit_search *s = mem_zero(&n->alloc, sizeof(*s));
    s->job = (struct job){ .run = run_search, .done = done };
    s->done = found;
    s->context = context;
    s->node = n;
    s->ask = ask;
    snprintf(s->path, sizeof(s->path), "%s", a->path);
    s->files = a->files;
    alloc_heap(&s->heap);
    arena_open(&s->arena, &s->heap);
    buf_open(&s->lines, &s->heap);
    buf_open(&s->block, &s->heap);
    buf_open(&s->tail, &s->heap);
    buf_open(&s->gap, &s->heap);
    s->next = a->asked;
    a->asked = s;
    a->searches++;
    n->metrics.audit_searches++;
    node_schedule_immediate_loop_iteration(n);
    return ERR_OK;
}

void audit_submit_searches(struct audit *a)
{
    while (a->asked) {
        struct audit_search *s = a->asked;
        a->asked = s->next;
        thread_submit(a->searcher, &s->job);
    }
}
