/* A live copy's file: the last known good. */
#include <stdio.h>
#include <stdlib.h>
#include "libconfman/cache_file.h"
#include "libconfman/confman_int.h"
#include "io/file/file.h"

enum { PATH_BYTES = 4096 };

static enum err write_file(const char *path, struct span bytes)
{
    char new[PATH_BYTES], folder[PATH_BYTES];
    struct file *f;
    snprintf(new, sizeof(new), "%s.new", path);
    snprintf(folder, sizeof(folder), "%s", path);
    char *slash = strrchr(folder, '/');
    if (slash)
        slash[slash == folder] = 0; /* "/file": the root */
    enum err e = file_remove(new);  /* so that it gets our rights, not those of what was there */
    e = file_open(new, FILE_CREATE, &f);
    if (e != ERR_OK)
        return e;
    e = file_write(f, 0, bytes);
    if (e == ERR_OK)
        e = file_sync(f);
    file_close(f);
    if (e == ERR_OK)
        e = file_rename(new, path);
    return e == ERR_OK ? file_sync_dir(slash ? folder : ".") : e;
}

bool kept_write(const char *path, struct span text, char *why)
{
    bool fits = text.len <= JDOC_BYTES_MAX;
    if (fits && write_file(path, text) == ERR_OK)
        return true;
    snprintf(why, CONFMAN_TEXT_MAX, "%.200s", fits ? file_why() : "it would have more than 8 MiB");
    return false;
}

bool kept_read(const char *path, struct arena *arena, struct span *text, char *why)
{
    struct file *f;
    uint64_t size = 0;
    enum err e = file_open(path, FILE_READ, &f);
    *text = SPAN_NONE;
    if (e == ERR_NOT_FOUND)
        return true; /* the first start */
    if (e != ERR_OK) {
        snprintf(why, CONFMAN_TEXT_MAX, "%.250s", file_why());
        return false;
    }
    e = file_size(f, &size);
    uint8_t *bytes = size <= 2 * (uint64_t)JDOC_BYTES_MAX ? arena_alloc(arena, size + 1) : NULL;
    if (e == ERR_OK && bytes)
        e = file_read(f, 0, bytes, size);
    file_close(f);
    if (e != ERR_OK || !bytes)
        snprintf(why, CONFMAN_TEXT_MAX, "%.250s", e != ERR_OK ? file_why() : "it is too large");
    *text = span_of(bytes, size);
    return e == ERR_OK && bytes;
}

/* Either part may be NULL. */
static void write_parts(const struct confman_copy *copy, const struct part *configs,
                        const struct part *flags, int64_t revision, struct buf *out)
{
    struct cached c = { .environment = span_text(copy->environment),
                        .prefix = span_text(copy->prefix),
                        .revision = revision,
                        .n_items = configs ? configs->n : 0,
                        .n_flags = flags ? flags->n : 0,
                        .shared = flags ? flags->store->shared : SPAN_NONE };
    struct item *items = part_items(configs, 0, c.n_items);
    struct known *known = calloc(c.n_flags + 1, sizeof(*known));
    CHECK(items && known);
    for (size_t i = 0; i < c.n_flags; i++)
        known[i] = flags->entries[i].flag->known;
    c.items = items;
    c.flags = known;
    cache_write(&c, out);
    free(items);
    free(known);
}

void copy_save(struct confman_copy *copy)
{
    char why[CONFMAN_TEXT_MAX];
    struct buf b;
    copy->save_ms = 0;
    monitor_enter(copy->client->monitor);
    bool rejected = copy->failed && copy->failed >= (copy->configs ? copy->configs->revision : 0);
    monitor_leave(copy->client->monitor);
    if (rejected)
        return;
    buf_open(&b, &copy->alloc);
    write_parts(copy, copy->configs, copy->flags, copy->revision, &b);
    if (!kept_write(copy->cache_file, buf_all(&b), why)) {
        monitor_enter(copy->client->monitor);
        error_set(&copy->error, CONFMAN_FILE, "the copy's file: %.200s", why);
        monitor_leave(copy->client->monitor);
    }
    buf_close(&b);
}

struct snapshot_work {
    struct work work;
    struct confman_copy *copy;
    struct confman_answer **out;
};

static void return_snapshot(struct snapshot_work *s, struct span text)
{
    struct confman_answer *a = malloc(sizeof(*a) + text.len + 1);
    if (!a) {
        error_set(s->work.error, CONFMAN_NO_MEMORY, "no memory");
        return;
    }
    char *body = (char *)(a + 1);
    memcpy(body, text.data, text.len);
    body[text.len] = 0;
    *a = (struct confman_answer){ .body = body, .body_size = text.len };
    *s->out = a;
}

static void take_snapshot(void *context)
{
    struct snapshot_work *s = context;
    struct confman_copy *copy = s->copy;
    int64_t revision = confman_copy_revision(copy);
    struct part *configs = copy_hold(copy, &copy->configs), *flags = copy_hold(copy, &copy->flags);
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    write_parts(copy, configs, flags, revision, &b);
    if (!configs && !flags)
        error_set(s->work.error, CONFMAN_UNAVAILABLE, "the copy is empty");
    else if (b.len > JDOC_BYTES_MAX)
        error_set(s->work.error, CONFMAN_INVALID, "the copy has more than 8 MiB");
    else
        return_snapshot(s, buf_all(&b));
    buf_close(&b);
    copy_release(copy, configs);
    copy_release(copy, flags);
}

enum confman_code confman_copy_snapshot(struct confman_copy *copy, struct confman_answer **out,
                                        struct confman_error *error)
{
    struct snapshot_work s = { .copy = copy, .out = out };
    if (!copy || !out)
        return error_set(error, CONFMAN_MISUSE, "copy or out is NULL");
    *out = NULL;
    return work_run(&s.work, copy->client, error, take_snapshot);
}

/* Earlier releases wrote "default" for an account whose name looks like that of a project's key. */
static bool has_label(const struct cached *c, const char *label)
{
    return span_is(c->environment, label) ||
           (span_is(c->environment, "default") && span_starts(span_text(label), SPAN(KEY_LABEL)));
}

static bool take_cached(struct confman_copy *copy, const struct cached *c,
                        struct confman_error *error)
{
    if (!has_label(c, copy->environment) || !span_is(c->prefix, copy->prefix)) {
        error_set(error, CONFMAN_FILE, "%.150s: it is of another environment or prefix",
                  copy->cache_file);
        return false;
    }
    if (copy->wants[OF_CONFIGS])
        copy->configs = part_configs(c->items, c->n_items, c->revision);
    if (copy->wants[OF_FLAGS])
        copy->flags = part_flags(c->flags, c->n_flags, c->shared, c->revision);
    copy->revision = c->revision;
    copy->state = CONFMAN_STALE;
    return true;
}

bool cache_file_list(struct confman *client, const char *path, const char *environment,
                     const char *prefix, struct confman_list **out)
{
    struct alloc heap;
    struct arena arena;
    struct cached c;
    struct span text;
    char why[CONFMAN_TEXT_MAX];
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    char *label = environment_label(client, environment);
    bool ok = label && kept_read(path, &arena, &text, why) && text.data &&
              cache_read(text, &arena, &c, why) && has_label(&c, label) &&
              span_is(c.prefix, prefix) && config_list(c.items, c.n_items, c.revision, out);
    free(label);
    arena_close(&arena);
    return ok;
}

const char *cache_file_environment(const char *path, const char *stem, struct arena *arena)
{
    struct arena scratch;
    struct cached c;
    struct span text;
    char why[CONFMAN_TEXT_MAX];
    arena_open(&scratch, arena->alloc);
    bool ok =
        kept_read(path, &scratch, &text, why) && text.data && cache_read(text, &scratch, &c, why);
    const char *environment = NULL;
    if (ok && !span_starts(c.environment, SPAN(KEY_LABEL)) &&
        (span_starts(c.prefix, span_text(stem)) || span_starts(c.prefix, SPAN("application/"))))
        environment = arena_text(arena, c.environment);
    else if (ok)
        environment = "";
    arena_close(&scratch);
    return environment;
}

bool copy_restore(struct confman_copy *copy, struct confman_error *error)
{
    struct arena arena;
    struct cached cached;
    struct span text;
    char why[CONFMAN_TEXT_MAX];
    arena_open(&arena, &copy->alloc);
    bool ok = kept_read(copy->cache_file, &arena, &text, why);
    bool first = ok && !text.data;
    ok = first || (ok && cache_read(text, &arena, &cached, why));
    if (!ok)
        error_set(error, CONFMAN_FILE, "%.120s: %.120s", copy->cache_file, why);
    else if (!first)
        ok = take_cached(copy, &cached, error);
    arena_close(&arena);
    return ok;
}
