/* Live copies: their beginning, their turns, what callers read of them, and their end. */
#include <stdio.h>
#include <stdlib.h>
#include "base/backoff.h"
#include "base/text.h"
#include "libconfman/changed_keys.h"
#include "libconfman/confman_int.h"
#include "wire/protobuf/protobuf.h"

enum { SAVE_MS = 1000, SAVE_MAX_MS = 5000 };

/* ---- the client's thread ---- */

/* Inside the lock. */
static struct part *put_part(struct part **place, struct part *part)
{
    struct part *old = *place;
    *place = part;
    return old && --old->refs == 0 ? old : NULL;
}

static void set_state(struct confman_copy *copy, enum confman_state state)
{
    struct confman *c = copy->client;
    if (copy->state == state)
        return;
    monitor_enter(c->monitor);
    copy->state = state;
    copy->state_since_us = loop_clock_us();
    monitor_signal(copy->event);
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
}

void copy_failed(struct confman_copy *copy, const struct confman_error *error)
{
    struct confman *c = copy->client;
    copy_ask_end(copy);
    follow_cancel(copy);
    copy->phase = COPY_LOAD;
    copy->not_before_ms =
        client_now(c) + backoff_nth_delay_ms(copy->failures++, BACKOFF_MS, BACKOFF_MAX_MS);
    set_state(copy, copy->configs || copy->flags ? CONFMAN_STALE : CONFMAN_EMPTY);
    monitor_enter(c->monitor);
    copy->error = *error;
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
}

static bool same_template(const struct item *a, const struct item *b)
{
    return a->version == b->version && a->revision == b->revision &&
           a->template_hash == b->template_hash && span_equal(a->key, b->key) &&
           span_equal(a->environment, b->environment);
}

static bool same_config(const struct item *a, const struct item *b)
{
    return same_template(a, b) && a->secret == b->secret && a->as_text == b->as_text &&
           span_equal(a->unresolved, b->unresolved) && span_equal(a->value, b->value);
}

static bool same_configs(const struct part *a, const struct part *b)
{
    bool same = a && b && a->n == b->n;
    for (size_t i = 0; same && i < a->n; i++)
        same = a->entries[i].item == b->entries[i].item ||
               same_config(a->entries[i].item, b->entries[i].item);
    return same;
}

/* True if the loaded configs are those of the copy, except that a sealed server has withheld their
 * secrets. The copy then keeps its values, unless it follows a secret that may have changed. */
static bool differs_only_by_seal(const struct confman_copy *copy, const struct part *loaded)
{
    const struct part *own = copy->configs;
    bool withheld = false;
    if (!own || !loaded || own->n != loaded->n || copy->rotated ||
        (copy->follows_secrets && copy->secret_announced))
        return false;
    for (size_t i = 0; i < own->n; i++) {
        const struct item *a = own->entries[i].item, *b = loaded->entries[i].item;
        if (a == b)
            continue;
        if (b->sealed && b->template_hash && !a->unresolved.len && same_template(a, b))
            withheld = true;
        else if (!same_config(a, b))
            return false;
    }
    return withheld;
}

static bool same_flags(const struct part *a, const struct part *b)
{
    bool same = a && b && a->n == b->n &&
                (a->store == b->store || span_equal(a->store->shared, b->store->shared));
    for (size_t i = 0; same && i < a->n; i++) {
        const struct known *x = &a->entries[i].flag->known, *y = &b->entries[i].flag->known;
        same = x == y || (span_equal(x->name, y->name) && span_equal(x->json, y->json));
    }
    return same;
}

/* Writing the file takes time in proportion to its entries, and so does the pause before it. */
static int64_t save_delay_ms(const struct confman_copy *copy)
{
    size_t ms = ((copy->configs ? copy->configs->n : 0) + (copy->flags ? copy->flags->n : 0)) / 2;
    return ms < SAVE_MS ? SAVE_MS : ms < SAVE_MAX_MS ? (int64_t)ms : SAVE_MAX_MS;
}

/* Inside the lock. An application that runs the copy's newest values also runs every later revision
 * at which they were found unchanged. The server needs that acknowledgement for each view, and for
 * a copy that subscribes to the whole environment instead. */
static void acknowledge_unchanged(struct confman_copy *copy)
{
    if (copy->failed || !copy->runs || copy->runs < copy->changed_at ||
        copy->runs >= copy->compared_at)
        return;
    copy->runs = copy->compared_at;
    copy->report_due = true;
}

/* Inside the lock. problem: NULL or text. */
static void report(struct confman_copy *copy, int64_t revision, const char *problem)
{
    if (problem) {
        struct span text = utf8_truncate(span_text(problem), PROBLEM_MAX);
        snprintf(copy->problem, sizeof(copy->problem), "%.*s", SPAN_ARG(text));
    } else {
        copy->runs = revision;
    }
    copy->failed = problem ? revision : 0;
    copy->report_due = true;
    acknowledge_unchanged(copy);
}

/* The program has it now, and has said what it makes of it, or says nothing. */
static void ran(struct confman_copy *copy, int64_t revision, bool news)
{
    struct confman *c = copy->client;
    monitor_enter(c->monitor);
    if (!copy->reports && !copy->reported && (news || (!copy->runs && !copy->failed)))
        report(copy, revision, NULL);
    copy->reported = false;
    monitor_leave(c->monitor);
}

static bool has_followed_rotation(const struct confman_copy *copy)
{
    return copy->rotated || (copy->secret_changed && copy->follows_secrets);
}

/* Named secrets are not compared here. If one may have changed, only the application can
 * acknowledge the revision. */
static bool named_secret_may_have_changed(const struct confman_copy *copy)
{
    return copy->named_secrets && (copy->secret_changed || !copy->by_views);
}

/* Returns the newest revision that one of the copy's subscriptions has reached. */
static int64_t newest_seen(const struct confman_copy *copy)
{
    int64_t revision = 0;
    for (int i = 0; i < OF_KINDS; i++)
        revision = copy->seen[i] > revision ? copy->seen[i] : revision;
    return revision;
}

/* Returns the flags after those that have arrived, or NULL if none of them differs. */
static struct part *take_changed_flags(struct confman_copy *copy, int64_t revision)
{
    struct part *flags = NULL;
    if (copy->flags_loaded)
        flags = part_flags(copy->known.items, copy->known.n, copy->shared, revision);
    else if (copy->known.n)
        flags = part_change_flags(copy->flags, copy->known.items, copy->known.n, revision);
    copy_clear_known(copy);
    if (!flags || !same_flags(copy->flags, flags))
        return flags;
    part_close(flags);
    return NULL;
}

/* configs: made anew, or NULL when only flags may have changed. If the server is `sealed`, the
 * copy's secrets are unconfirmed, so unchanged values are not acknowledged. */
static void publish(struct confman_copy *copy, struct part *configs, bool sealed)
{
    struct confman *c = copy->client;
    struct part *old[2] = { NULL, NULL };
    int64_t revision = newest_seen(copy);
    memcpy(copy->shown, copy->seen, sizeof(copy->shown));
    struct part *flags = take_changed_flags(copy, revision);
    copy->received_at = 0;
    if (configs && same_configs(copy->configs, configs)) {
        part_close(configs);
        configs = NULL;
    }
    bool news = configs || flags || has_followed_rotation(copy);
    bool uncertain = named_secret_may_have_changed(copy);
    copy->rotated = copy->secret_changed = false;
    monitor_enter(c->monitor);
    copy->revision = revision;
    copy->error = (struct confman_error){ .code = CONFMAN_OK };
    if (configs)
        old[0] = put_part(&copy->configs, configs);
    if (flags)
        old[1] = put_part(&copy->flags, flags);
    if (!sealed)
        copy->compared_at = revision;
    if (news || uncertain)
        copy->changed_at = revision;
    if (news) {
        copy->changes++;
        monitor_signal(copy->event);
        monitor_wake(c->monitor);
    } else {
        acknowledge_unchanged(copy);
    }
    monitor_leave(c->monitor);
    part_close(old[0]);
    part_close(old[1]);
    if (news && copy->cache_file && !copy->save_ms && !copy->cache_read_only)
        copy->save_ms = client_now(c) + (copy->changes > 1 ? save_delay_ms(copy) : SAVE_MS);
    if (news && copy->on_change)
        copy->on_change(copy->context, copy);
    ran(copy, revision, news);
}

void copy_loaded(struct confman_copy *copy, struct part *configs)
{
    bool sealed = differs_only_by_seal(copy, configs);
    copy->failures = 0;
    copy->subscribe_not_before_ms = client_now(copy->client) + copy->subscribe_delay_ms;
    copy->phase = COPY_FOLLOW;
    if (sealed) {
        part_close(configs);
        configs = NULL;
        copy->no_store = true;
        copy->digest[0] = 0;
    }
    publish(copy, configs, sealed);
}

/* All that the client's thread has of it; what callers read stays. */
static void end(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    /* A program may end because of its configs. Its error has to stay with the server, which would
     * forget it with the subscription. */
    follow_report(copy);
    if (copy->failed && !copy->needs_restart && !c->copies) {
        c->stream_stale = true;
    } else {
        follow_cancel(copy);
        follow_cancel_replaced(copy);
    }
    copy_ask_end(copy);
    if (copy->save_ms)
        copy_save(copy);
    copy_clear_known(copy);
    VEC_CLOSE(&copy->known, &copy->alloc);
    VEC_CLOSE(&copy->gathered, &copy->alloc);
    VEC_CLOSE(&copy->asking, &copy->alloc);
    monitor_enter(c->monitor);
    track_end(copy);
    copy->closed = true;
    if (copy->state == CONFMAN_LIVE)
        copy->state = CONFMAN_STALE;
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
}

void copy_all_end(struct confman *c)
{
    while (c->copies) {
        struct confman_copy *copy = c->copies;
        c->copies = copy->next;
        end(copy);
    }
    VEC_CLOSE(&c->leaving, &c->alloc);
    if (c->watch) {
        rpc_drop(c->watch);
        rpc_free(c->watch);
        c->watch = NULL;
    }
}

bool copy_all_calm(const struct confman *c)
{
    for (const struct confman_copy *copy = c->copies; copy; copy = copy->next)
        if (copy->state != CONFMAN_LIVE || copy->save_ms)
            return false;
    return true;
}

void copy_all_broken(struct confman *c)
{
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next) {
        if (copy->state == CONFMAN_LIVE)
            copy->state = CONFMAN_STALE;
        error_set(&copy->error, CONFMAN_BUG, "a bug of libconfman: %.200s", c->bug);
        monitor_signal(copy->event);
    }
}

static bool is_notified_of_secrets(const struct confman_copy *copy)
{
    return copy->follows_secrets && follow_level(copy);
}

/* Replaces the notifications while there is no subscription, as when it is denied. */
static void poll_secrets(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    bool due = copy->secrets_poll_ms && copy->secrets_poll_ms <= client_now(c);
    bool polls = copy->follows_secrets && (copy->no_store || copy->named_secrets) &&
                 !is_notified_of_secrets(copy);
    if (!polls || due || !copy->secrets_poll_ms)
        copy->secrets_poll_ms = polls ? client_now(c) + SECRETS_POLL_MS : 0;
    if (polls && due)
        follow_rotation(copy);
}

/* What went on meanwhile was none of its configs or flags. */
static void note_level(struct confman_copy *copy)
{
    int64_t revision = newest_seen(copy);
    if (revision == copy->level)
        return;
    copy->level = revision;
    monitor_enter(copy->client->monitor);
    /* Without notifications, a secret in the copy may be older than that revision. */
    if (revision > copy->revision && (!copy->no_store || is_notified_of_secrets(copy)))
        copy->revision = revision;
    monitor_leave(copy->client->monitor);
    for (int i = 0; i < OF_KINDS; i++)
        copy->shown[i] = copy->seen[i];
}

static void step(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    poll_secrets(copy);
    /* Unsealing a server changes no config, so nothing else would cause another load. */
    if (copy->phase == COPY_FOLLOW && copy->sealed_retry_ms &&
        copy->sealed_retry_ms <= client_now(c))
        follow_reload(copy);
    if (copy->phase == COPY_LOAD && copy->not_before_ms <= client_now(c))
        copy_load(copy);
    bool complete = !copy_is_mid_txn(copy);
    if (copy->phase == COPY_FOLLOW && complete &&
        (copy->gathered.n || copy->view || copy->known.n || copy->flags_loaded))
        copy_change(copy);
    if (copy->phase == COPY_FOLLOW && !copy->watching && c->stream.len)
        follow_create(copy);
    if (copy->phase == COPY_FOLLOW && complete && follow_level(copy)) {
        copy->subscribe_delay_ms = 0;
        note_level(copy);
        set_state(copy, CONFMAN_LIVE);
    }
    follow_report(copy);
    track_turn(copy);
    if (copy->save_ms && copy->save_ms <= client_now(c))
        copy_save(copy);
}

void copy_turn(struct confman *c)
{
    struct confman_copy **at = &c->copies;
    while (*at) {
        struct confman_copy *copy = *at;
        monitor_enter(c->monitor);
        bool closing = copy->closing;
        monitor_leave(c->monitor);
        if (closing) {
            *at = copy->next;
            end(copy);
        } else {
            at = &copy->next;
        }
    }
    if (c->moved)
        follow_move(c);
    struct channel *home = c->copies || c->services ? client_home(c) : NULL;
    if (c->copies && c->watch && c->stream_stale)
        follow_end(c);
    if (home && !c->watch && c->watch_not_before_ms <= client_now(c))
        follow_begin(c);
    follow_leave(c);
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next) {
        if (!c->watch && copy->state == CONFMAN_LIVE)
            set_state(copy, CONFMAN_STALE);
        step(copy);
    }
}

/* ---- callers ---- */

#define HAS(o, member)                                                                             \
    ((o)->size >= offsetof(struct confman_copy_options, member) + sizeof((o)->member))

struct copying {
    struct work work;
    const struct confman_copy_options *o;
    struct confman_copy *copy;
};

/* Into paths and keys, so as servers have it. */
static bool is_environment(const char *text)
{
    static const char good[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.";
    return text[0] && strlen(text) <= 50 && strspn(text, good) == strlen(text);
}

/* Returns the names as a JSON array to be freed, or NULL if they are invalid or too many. */
static char *encode_secret_names(struct confman_copy *copy, const char *const *names)
{
    struct buf b;
    bool good = true;
    buf_open(&b, &copy->alloc);
    for (size_t i = 0; names[i] && good; i++) {
        const char *slash = strchr(names[i], '/');
        good = i < NAMED_SECRETS_MAX && slash && slash > names[i] && slash[1] &&
               utf8_valid(span_text(names[i]));
        buf_u8(&b, i ? ',' : '[');
        jdoc_write_text(span_text(names[i]), &b);
    }
    buf_u8(&b, ']');
    char *json = good && b.len <= NAMED_SECRETS_BYTES ? strndup((const char *)b.data, b.len) : NULL;
    buf_close(&b);
    return json;
}

static bool take_secret_options(struct confman_copy *copy, const struct confman_copy_options *o,
                                struct confman_error *error)
{
    if (!HAS(o, cache_read_only))
        return true;
    bool named = o->secrets && o->secrets[0];
    copy->follows_secrets = o->follow_secrets != 0;
    copy->cache_read_only = o->cache_read_only != 0;
    copy->stagger = (int)(loop_random() % STAGGER_RANGE);
    if ((copy->follows_secrets && !o->resolve) ||
        ((copy->follows_secrets || named) && !o->configs)) {
        error_set(error, CONFMAN_MISUSE,
                  "follow_secrets needs configs and resolve; secrets needs configs");
        return false;
    }
    if (named && (copy->named_secrets = encode_secret_names(copy, o->secrets)) == NULL) {
        error_set(error, CONFMAN_INVALID,
                  "secrets must be at most 100 names NAMESPACE/PATH, of 3,000 bytes together");
        return false;
    }
    return true;
}

/* Returns false if there is no memory. */
static bool name_cache_file(struct confman_copy *copy, const struct confman_copy_options *o)
{
    const char *path = o->cache_file ? o->cache_file : copy->client->cache_file;
    if (!path || !path[0] ||
        asprintf(&copy->cache_file, "%s%s", path, o->cache_file || o->configs ? "" : ".flags") >= 0)
        return true;
    copy->cache_file = NULL;
    return false;
}

static void do_open(void *context)
{
    struct copying *p = context;
    struct confman_copy *copy = p->copy;
    struct confman *c = p->work.c;
    const struct confman_copy_options *o = p->o;
    const char *environment = o->environment ? o->environment : c->environment;
    copy->client = c;
    copy->wants[OF_CONFIGS] = o->configs != 0;
    copy->wants[OF_FLAGS] = o->flags != 0;
    copy->reports = HAS(o, reports) && o->reports;
    copy->resolves = o->resolve != 0;
    copy->on_change = o->on_change;
    copy->context = o->context;
    copy->environment = environment_label(c, environment);
    copy->names_environment = environment != NULL;
    monitor_enter(c->monitor);
    memcpy(copy->key_name, c->key_name, sizeof(copy->key_name));
    monitor_leave(c->monitor);
    copy->prefix = strdup(o->prefix ? o->prefix : "");
    copy->event = monitor_event();
    if (!copy->environment || !copy->prefix || !name_cache_file(copy, o) || copy->event < 0) {
        error_set(p->work.error, CONFMAN_NO_MEMORY, "no memory, or no descriptor");
        return;
    }
    if (!is_environment(environment ? environment : "default") || strlen(copy->prefix) > 256 ||
        (copy->cache_file && strlen(copy->cache_file) > 4000)) {
        error_set(p->work.error, CONFMAN_INVALID,
                  "no name of an environment, or a path or prefix "
                  "that is too long");
        return;
    }
    alloc_heap(&copy->alloc);
    if (!take_secret_options(copy, o, p->work.error))
        return;
    if (copy->cache_file && !(c->strict && o->configs))
        (void)copy_restore(copy, p->work.error); /* what is wrong with it is told, no more */
    monitor_enter(c->monitor);
    copy->next = c->opening;
    c->opening = copy;
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
}

static void free_copy(struct confman_copy *copy)
{
    for (size_t i = 0; i < copy->n_scratch; i++)
        free(copy->scratch[i]);
    part_close(copy->configs);
    part_close(copy->flags);
    monitor_event_close(copy->event);
    free(copy->environment);
    free(copy->prefix);
    free(copy->cache_file);
    free(copy->named_secrets);
    free(copy);
}

enum confman_code confman_copy_open(struct confman *c, const struct confman_copy_options *options,
                                    struct confman_copy **out, struct confman_error *error)
{
    static const struct confman_copy_options all = CONFMAN_COPY_OPTIONS;
    struct copying p = { .o = options ? options : &all };
    if (!out || !HAS(p.o, resolve) || (!p.o->configs && !p.o->flags))
        return error_set(error, CONFMAN_MISUSE, "out is NULL, or options asks for nothing");
    *out = NULL;
    p.copy = calloc(1, sizeof(*p.copy));
    if (!p.copy)
        return error_set(error, CONFMAN_NO_MEMORY, "no memory");
    p.copy->event = -1;
    enum confman_code code = work_run(&p.work, c, error, do_open);
    if (code == CONFMAN_OK || code == CONFMAN_FILE) {
        *out = p.copy;
        return CONFMAN_OK;
    }
    free_copy(p.copy);
    return code;
}

static void do_close(void *context)
{
    struct confman_copy *copy = context;
    struct confman *c = copy->client;
    monitor_enter(c->monitor);
    track_flush(copy);
    copy->closing = true;
    if (!c->broken)
        loop_wake(c->loop);
    while (!copy->closed && !c->broken)
        (void)client_wait(c, loop_clock_us() + 1000000);
    bool closed = copy->closed;
    monitor_leave(c->monitor);
    if (closed) /* else the thread has stopped in the middle of it */
        free_copy(copy);
}

void confman_copy_close(struct confman_copy *copy)
{
    struct check_catch bug;
    if (copy && copy->client->process == monitor_process() && !client_inside(copy->client))
        (void)check_caught(do_close, copy, &bug);
}

enum confman_code confman_copy_wait(struct confman_copy *copy, enum confman_state state,
                                    int64_t timeout_ms, struct confman_error *error)
{
    struct confman_error own;
    struct confman_error *e = error ? error : &own;
    if (!copy)
        return error_set(e, CONFMAN_MISUSE, "there is no copy");
    struct confman *c = copy->client;
    int64_t until_us = loop_clock_us() + (timeout_ms > 0 ? timeout_ms : 0) * 1000;
    if (!client_enter(c, e))
        return e->code;
    bool in_time = true, hopeless = false;
    monitor_enter(c->monitor);
    while (copy->state < state && in_time && !hopeless) {
        enum confman_code code = copy->error.code;
        hopeless = code == CONFMAN_LOGIN || code == CONFMAN_DENIED || code == CONFMAN_INVALID ||
                   code == CONFMAN_NOT_FOUND || code == CONFMAN_CONFLICT || code == CONFMAN_BUG;
        if (!hopeless)
            in_time = client_wait(c, until_us);
    }
    if (copy->state < state) {
        *e = copy->error;
        if (e->code == CONFMAN_OK || e->code == CONFMAN_FILE)
            client_explain_timeout(c, e);
    }
    monitor_leave(c->monitor);
    return e->code;
}

enum confman_state confman_copy_state(struct confman_copy *copy)
{
    monitor_enter(copy->client->monitor);
    enum confman_state out = copy->state;
    monitor_leave(copy->client->monitor);
    return out;
}

int64_t confman_copy_changes(struct confman_copy *copy)
{
    monitor_enter(copy->client->monitor);
    int64_t out = copy->changes;
    monitor_leave(copy->client->monitor);
    return out;
}

int64_t confman_copy_revision(struct confman_copy *copy)
{
    monitor_enter(copy->client->monitor);
    int64_t out = copy->revision;
    monitor_leave(copy->client->monitor);
    return out;
}

int confman_copy_stagger(struct confman_copy *copy)
{
    monitor_enter(copy->client->monitor);
    int out = copy->stagger;
    monitor_leave(copy->client->monitor);
    return out;
}

static enum confman_code report_from_caller(struct confman_copy *copy, int64_t revision,
                                            const char *problem, bool needs_restart)
{
    if (!copy || revision <= 0)
        return CONFMAN_MISUSE;
    if (problem && (!problem[0] || !utf8_valid(span_text(problem))))
        return CONFMAN_INVALID;
    struct confman *c = copy->client;
    monitor_enter(c->monitor);
    report(copy, revision, problem);
    copy->needs_restart = needs_restart;
    copy->reported = client_inside(c); /* else it is about what was before */
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
    return CONFMAN_OK;
}

enum confman_code confman_report(struct confman_copy *copy, int64_t revision, const char *problem)
{
    return report_from_caller(copy, revision, problem, false);
}

enum confman_code confman_report_restart(struct confman_copy *copy, int64_t revision,
                                         const char *what)
{
    return what ? report_from_caller(copy, revision, what, true) : CONFMAN_MISUSE;
}

static enum confman_code say_goodbye(struct confman_copy *copy, bool done, int64_t timeout_ms)
{
    if (!copy || !client_enter(copy->client, NULL))
        return CONFMAN_MISUSE;
    struct confman *c = copy->client;
    int64_t until_us = loop_clock_us() + (timeout_ms > 0 ? timeout_ms : 0) * 1000;
    bool in_time = timeout_ms > 0;
    monitor_enter(c->monitor);
    copy->done |= done;
    if (copy->goodbye == GOODBYE_NONE)
        copy->goodbye = GOODBYE_DUE;
    if (!c->broken)
        loop_wake(c->loop);
    while (copy->goodbye != GOODBYE_ANSWERED && !c->broken && in_time)
        in_time = client_wait(c, until_us);
    bool answered = copy->goodbye == GOODBYE_ANSWERED;
    monitor_leave(c->monitor);
    return answered ? CONFMAN_OK : CONFMAN_UNAVAILABLE;
}

enum confman_code confman_goodbye(struct confman_copy *copy, int64_t timeout_ms)
{
    return say_goodbye(copy, false, timeout_ms);
}

enum confman_code confman_finish(struct confman_copy *copy, int64_t timeout_ms)
{
    return say_goodbye(copy, true, timeout_ms);
}

int confman_copy_fd(struct confman_copy *copy)
{
    return copy->event;
}

/* ---- reading ---- */

struct part *copy_hold(struct confman_copy *copy, struct part *const *place)
{
    monitor_enter(copy->client->monitor);
    struct part *p = *place;
    if (p)
        p->refs++;
    monitor_leave(copy->client->monitor);
    return p;
}

void copy_release(struct confman_copy *copy, struct part *p)
{
    monitor_enter(copy->client->monitor);
    bool last = p && --p->refs == 0;
    monitor_leave(copy->client->monitor);
    if (last)
        part_close(p);
}

/* Returns NULL if there are none yet, or if strict reads find them too old. */
static struct part *hold_configs(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    bool too_old = false;
    if (c->strict) {
        monitor_enter(c->monitor);
        too_old = copy->state != CONFMAN_LIVE &&
                  loop_clock_us() - copy->state_since_us > c->timeout_ms * 1000;
        monitor_leave(c->monitor);
    }
    return too_old ? NULL : copy_hold(copy, &copy->configs);
}

enum confman_code confman_copy_get(struct confman_copy *copy, const char *key,
                                   struct confman_config **out)
{
    if (!copy || !key || !out)
        return CONFMAN_MISUSE;
    *out = NULL;
    struct part *p = hold_configs(copy);
    if (!p)
        return CONFMAN_UNAVAILABLE;
    size_t at = part_place(p, span_text(key));
    const struct item *item = at < p->n ? p->entries[at].item : NULL;
    bool there = item && span_is(item->key, key);
    bool unresolved = there && item->unresolved.len && !item->as_text;
    if (there && !unresolved)
        *out = config_make(item);
    copy_release(copy, p);
    if (unresolved)
        return CONFMAN_INVALID;
    return !there ? CONFMAN_NOT_FOUND : *out ? CONFMAN_OK : CONFMAN_NO_MEMORY;
}

enum confman_code copy_list_at_mark(const struct part *mark, const char *prefix,
                                    struct confman_list **out)
{
    *out = NULL;
    if (!mark)
        return CONFMAN_UNAVAILABLE;
    struct span start = prefix ? span_text(prefix) : SPAN_NONE;
    size_t from = part_place(mark, start), to = from;
    while (to < mark->n && span_starts(*mark->entries[to].name, start))
        to++;
    struct item *items = part_items(mark, from, to);
    bool ok = items && config_list(items, to - from, mark->revision, out);
    free(items);
    return ok ? CONFMAN_OK : CONFMAN_NO_MEMORY;
}

enum confman_code confman_copy_list(struct confman_copy *copy, const char *prefix,
                                    struct confman_list **out)
{
    if (!copy || !out)
        return CONFMAN_MISUSE;
    struct part *p = hold_configs(copy);
    enum confman_code code = copy_list_at_mark(p, prefix, out);
    copy_release(copy, p);
    return code;
}

void copy_drop_mark(struct confman_copy *copy, struct part **mark)
{
    if (*mark)
        copy_release(copy, *mark);
    *mark = NULL;
}

static bool looks_same(const struct item *a, const struct item *b)
{
    return a == b || (same_config(a, b) && a->type == b->type && a->staged == b->staged &&
                      a->sealed == b->sealed);
}

static bool list_changed(const struct part *a, const struct part *b, size_t max, struct buf *keys)
{
    for (size_t i = 0, k = 0, n = 0; i < a->n || k < b->n;) {
        const struct item *x = i < a->n ? a->entries[i].item : NULL;
        const struct item *y = k < b->n ? b->entries[k].item : NULL;
        int order = x == y ? 0 : !x ? 1 : !y ? -1 : span_compare(x->key, y->key);
        i += order <= 0;
        k += order >= 0;
        if (!order && looks_same(x, y))
            continue;
        if (n++ == max)
            return false;
        buf_span(keys, order < 0 ? x->key : y->key);
        buf_u8(keys, 0);
    }
    return true;
}

bool copy_list_changed_keys(struct confman_copy *copy, struct part **mark, size_t max,
                            struct buf *keys)
{
    struct part *now = hold_configs(copy);
    bool listed = *mark && now && list_changed(*mark, now, max, keys);
    copy_drop_mark(copy, mark);
    *mark = now;
    return listed;
}
