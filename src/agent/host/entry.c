/* Manages the agent's entries, and loads and saves their files. An entry is a service, a check, or
 * the maintenance mode of a service or of the node. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "agent/host/host.h"
#include "agent/host/host_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/options.h"
#include "cli/user_file.h"
#include "io/file/file.h"

struct agent_registration *agent_registration_get_even_if_removed(const struct agent *a,
                                                                  enum consul_definition_kind kind,
                                                                  struct span id)
{
    for (size_t i = 0; i < a->entries.n; i++)
        if (a->entries.items[i]->is.kind == kind && span_equal(a->entries.items[i]->is.id, id))
            return a->entries.items[i];
    return NULL;
}

struct agent_registration *agent_registration_get(const struct agent *a,
                                                  enum consul_definition_kind kind, struct span id)
{
    struct agent_registration *e = agent_registration_get_even_if_removed(a, kind, id);
    return e && !e->gone ? e : NULL;
}

bool agent_registration_belongs_to_service(const struct agent_registration *e,
                                           struct span service_id)
{
    return !e->gone && e->is.kind != CONSUL_IS_SERVICE && span_equal(e->is.service_id, service_id);
}

struct span agent_registration_effective_acl_token(const struct agent_registration *e)
{
    return e->is.token.len ? e->is.token : e->agent->token;
}

bool agent_is_own_token(const struct agent *a, struct span token)
{
    return span_equal(token, a->token) &&
           (token.len || a->is_open || !option_text(a->options, "cert"));
}

bool agent_registration_has_token(const struct agent_registration *e, struct span token)
{
    return e->is.token.len ? span_equal(token, e->is.token) : agent_is_own_token(e->agent, token);
}

static struct agent_registration *new_entry(struct agent *a)
{
    struct agent_registration *e = mem_zero(&cli_heap, sizeof(*e));
    e->agent = a;
    arena_open_small(&e->arena, &cli_heap);
    buf_open(&e->output, &cli_heap);
    buf_open(&e->certificate, &cli_heap);
    buf_open(&e->reporter, &cli_heap);
    buf_open(&e->kept_tags, &cli_heap);
    VEC_PUSH(&a->entries, &cli_heap, e);
    agent_schedule_catalog_sync(a);
    return e;
}

void agent_registration_free(struct agent_registration *e)
{
    struct agent *a = e->agent;
    size_t i = a->entries.n - 1;
    while (a->entries.items[i] != e)
        i--;
    memmove(a->entries.items + i, a->entries.items + i + 1,
            (--a->entries.n - i) * sizeof(struct agent_registration *));
    agent_stop_health_check(e);
    arena_close(&e->arena);
    buf_close(&e->output);
    buf_close(&e->certificate);
    buf_close(&e->reporter);
    buf_close(&e->kept_tags);
    mem_free(&cli_heap, e, sizeof(*e));
}

static bool is_same_active_check(const struct agent_registration *e,
                                 const struct consul_definition *d)
{
    return e && !e->gone && d->check.target.len && span_equal(e->is.json, d->json);
}

/* Handles a repeated registration of an unchanged check, without interrupting a probe in progress.
 * Some clients register periodically. If each registration restarted the check, a slow probe would
 * never reach its timeout, and a hung service would never turn critical. */
static struct agent_registration *renew_check(struct agent_registration *e, bool from_file)
{
    e->from_file = from_file;
    e->unsent = e->status_unsent = true;
    e->refused = e->complained = false;
    e->refused_token = 0;
    e->critical_ms = loop_now_ms(e->agent->loop);
    if (!e->run && e->status != CATALOG_PASSING)
        agent_schedule_health_check(
            e); /* Run the check now, because the service may have just restarted. */
    agent_schedule_catalog_sync(e->agent);
    return e;
}

static void inherit_results(struct agent_registration *e, const struct agent_registration *old)
{
    if (!old || old->gone)
        return;
    e->status = old->status;
    buf_span(&e->output, buf_all(&old->output));
    if (span_equal(old->is.check.target, e->is.check.target)) {
        e->successes = old->successes;
        e->failures = old->failures;
    }
}

struct agent_registration *agent_registration_put(struct agent *a,
                                                  const struct consul_definition *d, bool from_file)
{
    struct agent_registration *old = agent_registration_get_even_if_removed(a, d->kind, d->id);
    if (is_same_active_check(old, d))
        return renew_check(old, from_file);
    struct agent_registration *e = new_entry(a);
    consul_copy_definition(d, &e->arena, &e->is);
    e->from_file = from_file;
    e->unsent = true;
    e->status = d->check.initial;
    e->sent_ms = e->critical_ms = loop_now_ms(a->loop);
    inherit_results(e, old);
    e->status_unsent = old && d->kind == CONSUL_IS_CHECK;
    bool renamed = old && !span_equal(old->is.service.name, e->is.service.name);
    if (old && from_file && (renamed || old->former_token.len))
        e->former_token =
            arena_copy(&e->arena, old->former_token.len ? old->former_token : old->is.token);
    if (old)
        agent_registration_free(old);
    if (d->kind == CONSUL_IS_CHECK)
        agent_schedule_health_check(e);
    return e;
}

void agent_registration_remove(struct agent_registration *e)
{
    struct agent *a = e->agent;
    agent_stop_health_check(e);
    /* `complained` suppresses repeated log messages about refused requests. Clear it when the
     * deregistration begins, so that a refused deregistration is logged once. */
    e->complained = e->complained && e->gone;
    e->gone = true;
    e->refused = false;
    for (size_t i = a->entries.n; e->is.kind == CONSUL_IS_SERVICE && i-- > 0;)
        if (agent_registration_belongs_to_service(a->entries.items[i], e->is.id))
            agent_registration_free(a->entries.items[i]);
    agent_schedule_catalog_sync(a);
}

void agent_queue_deregistration_from_catalog(struct agent *a, enum consul_definition_kind kind,
                                             struct span id, struct span token)
{
    if (!id.len || agent_registration_get_even_if_removed(a, kind, id) ||
        a->entries.n >= 2 * (size_t)CONSUL_DEFINITIONS_MAX)
        return;
    struct agent_registration *e = new_entry(a);
    e->is = (struct consul_definition){ .kind = kind, .id = arena_copy(&e->arena, id) };
    e->is.token = arena_copy(&e->arena, token);
    e->gone = e->foreign = true;
}

/* ---- loading service and check definition files ---- */

bool agent_read_file(const char *path, struct arena *arena, struct span *out)
{
    struct stat s;
    if (stat(path, &s) != 0)
        return false;
    errno = !S_ISREG(s.st_mode) ? EINVAL : s.st_size > AGENT_FILE_BYTES_MAX ? EFBIG : 0;
    FILE *f = errno ? NULL : fopen(path, "re");
    if (!f)
        return false;
    uint8_t *bytes = arena_alloc(arena, (size_t)s.st_size + 1);
    *out = span_of(bytes, fread(bytes, 1, (size_t)s.st_size, f));
    bool ok = !ferror(f);
    fclose(f);
    return ok;
}

struct loaded {
    const struct consul_definition *is;
    const char *path;
};

struct loading {
    struct agent *agent;
    struct arena *arena;
    const char *folder;
    VEC(const char *) paths;
    VEC(struct loaded) all;
    struct span why;
};

static bool ends_with(const char *name, const char *end)
{
    return strlen(name) > strlen(end) && strcmp(name + strlen(name) - strlen(end), end) == 0;
}

static void note_file(void *context, const char *name)
{
    struct loading *l = context;
    const char *path = arena_format(l->arena, "%s/%s", l->folder, name);
    struct stat s;
    if ((ends_with(name, ".json") || ends_with(name, ".hcl")) &&
        !(stat(path, &s) == 0 && S_ISDIR(s.st_mode)))
        VEC_PUSH(&l->paths, &cli_heap, path);
}

static int compare_paths(const void *one, const void *other)
{
    return strcmp(*(const char *const *)one, *(const char *const *)other);
}

static const struct loaded *find_loaded(const struct loading *l, enum consul_definition_kind kind,
                                        struct span id)
{
    for (size_t i = 0; i < l->all.n; i++)
        if (l->all.items[i].is->kind == kind && span_equal(l->all.items[i].is->id, id))
            return &l->all.items[i];
    return NULL;
}

static bool fail_at(struct loading *l, const char *path, size_t line, struct span why)
{
    l->why = arena_format_span(l->arena, "%s:%zu: %.*s", path, line, SPAN_ARG(why));
    return false;
}

static bool read_file(struct loading *l, const char *path)
{
    struct consul_definitions found;
    struct span text;
    if (!agent_read_file(path, l->arena, &text)) {
        l->why = arena_format_span(l->arena, "%s: %s", path, strerror(errno));
        return false;
    }
    if (!consul_parse_definitions(text,
                                  ends_with(path, ".hcl") ? CONSUL_HCL_FILE : CONSUL_JSON_FILE,
                                  SPAN_NONE, l->arena, &found))
        return fail_at(l, path, found.line, found.why);
    if (l->all.n + found.n > CONSUL_DEFINITIONS_MAX)
        return fail_at(l, path, 1, SPAN("the files have too many services and checks"));
    for (size_t i = 0; i < found.n; i++)
        VEC_PUSH(&l->all, &cli_heap, ((struct loaded){ &found.items[i], path }));
    return true;
}

static const char *definition_error(const struct loading *l, const struct loaded *one)
{
    const struct consul_definition *d = one->is;
    const struct loaded *first = find_loaded(l, d->kind, d->id);
    /* n counts the checks that belong to the same service or node as d. For a node the count starts
     * at 1, because every node has a built-in heartbeat check. */
    size_t n = !d->service_id.len;
    if (first != one)
        return arena_format(l->arena, "the ID \"%.*s\" is already used at %s:%zu", SPAN_ARG(d->id),
                            first->path, first->is->line);
    if (d->kind != CONSUL_IS_CHECK)
        return NULL;
    if (d->service_id.len && !find_loaded(l, CONSUL_IS_SERVICE, d->service_id))
        return arena_format(l->arena, "no file defines the service_id \"%.*s\"",
                            SPAN_ARG(d->service_id));
    for (const struct loaded *k = l->all.items; k <= one; k++)
        n += k->is->kind == CONSUL_IS_CHECK && span_equal(k->is->service_id, d->service_id);
    return n > CATALOG_CHECKS_MAX ? "a service has at most 32 checks, and the node 31"
                                  : agent_validate_health_check(l->agent, d, true);
}

static bool list_folder(struct loading *l, const char *folder)
{
    l->folder = folder;
    return file_list(folder, note_file, l) == ERR_OK;
}

static bool read_folders(struct loading *l)
{
    const struct option_list *folders = option_list(l->agent->options, "config-dir");
    for (int i = 0; i < folders->n; i++) {
        if (!list_folder(l, folders->items[i])) {
            l->why = arena_format_span(l->arena, "--config-dir: %s", file_why());
            return false;
        }
    }
    if (l->paths.n)
        qsort((void *)l->paths.items, l->paths.n, sizeof(*l->paths.items), compare_paths);
    for (size_t i = 0; i < l->paths.n; i++)
        if (!read_file(l, l->paths.items[i]))
            return false;
    for (size_t i = 0; i < l->all.n; i++) {
        const struct loaded *one = &l->all.items[i];
        const char *why = definition_error(l, one);
        if (why)
            return fail_at(l, one->path, one->is->line, span_text(why));
    }
    return true;
}

static bool add_file_or_folder(struct loading *l, const char *path)
{
    struct stat s;
    const char *why = NULL;
    if (stat(path, &s) != 0)
        why = strerror(errno);
    else if (S_ISDIR(s.st_mode))
        why = list_folder(l, path) ? NULL : file_why();
    else if (ends_with(path, ".json") || ends_with(path, ".hcl"))
        VEC_PUSH(&l->paths, &cli_heap, path);
    else
        why = "the agent reads only files whose names end in .json or .hcl";
    if (why)
        l->why = arena_format_span(l->arena, "%s: %s", path, why);
    return !why;
}

int agent_validate(const struct options *o, struct arena *arena)
{
    struct agent *a = ARENA_NEW(arena, struct agent);
    struct loading l = { .agent = a, .arena = arena };
    size_t services = 0;
    bool ok = true;
    a->options = o;
    if (!o->n_args && !option_given(o, "config-dir"))
        return cli_error(EXIT_USAGE, "--validate needs a file, a folder or --config-dir");
    for (int i = 0; ok && i < o->n_args; i++)
        ok = add_file_or_folder(&l, o->args[i]);
    ok = ok && read_folders(&l);
    for (size_t i = 0; i < l.all.n; i++)
        services += l.all.items[i].is->kind == CONSUL_IS_SERVICE;
    if (ok)
        printf("The definitions are valid. Files: %zu, services: %zu, checks: %zu.\n", l.paths.n,
               services, l.all.n - services);
    VEC_CLOSE(&l.paths, &cli_heap);
    VEC_CLOSE(&l.all, &cli_heap);
    return ok ? EXIT_DONE : cli_error(EXIT_REFUSED, "%.*s", SPAN_ARG(l.why));
}

static struct agent_registration *find_obsolete(const struct loading *l,
                                                enum consul_definition_kind kind)
{
    for (size_t i = 0; i < l->agent->entries.n; i++) {
        struct agent_registration *e = l->agent->entries.items[i];
        if (e->from_file && !e->gone && e->is.kind == kind && !find_loaded(l, kind, e->is.id))
            return e;
    }
    return NULL;
}

static void apply(const struct loading *l)
{
    struct agent_registration *e;
    for (size_t i = 0; i < l->all.n; i++) {
        const struct consul_definition *d = l->all.items[i].is;
        e = agent_registration_get(l->agent, d->kind, d->id);
        if (!e || !e->from_file || !span_equal(e->is.json, d->json))
            agent_registration_put(l->agent, d, true);
    }
    while ((e = find_obsolete(l, CONSUL_IS_SERVICE)) || (e = find_obsolete(l, CONSUL_IS_CHECK)))
        agent_registration_remove(e);
}

bool agent_load_definition_files(struct agent *a, struct span *why, struct arena *arena)
{
    struct loading l = { .agent = a, .arena = arena };
    bool ok = read_folders(&l);
    if (ok)
        apply(&l);
    *why = l.why;
    VEC_CLOSE(&l.paths, &cli_heap);
    VEC_CLOSE(&l.all, &cli_heap);
    return ok;
}

/* ---- loading and saving the entries that clients have registered ---- */

/* Call this after loading the definition files, which take precedence over saved entries. */
bool agent_load_saved_registrations(struct agent *a)
{
    struct consul_definitions found = { .n = 0 };
    struct span text = SPAN("{}");
    struct arena arena;
    if (!a->saved_path)
        return true;
    arena_open(&arena, &cli_heap);
    bool ok = agent_read_file(a->saved_path, &arena, &text) || errno == ENOENT;
    if (!ok)
        AGENT_LOG("%s: %s", a->saved_path, strerror(errno));
    else if (!(ok = consul_parse_definitions(text, CONSUL_SAVED_FILE, SPAN_NONE, &arena, &found)))
        AGENT_LOG("%s: %.*s; remove the file to start without the clients' registrations",
                  a->saved_path, SPAN_ARG(found.why));
    for (size_t i = 0; ok && i < found.n; i++) {
        const struct consul_definition *d = &found.items[i];
        if (!agent_registration_get(a, d->kind, d->id) &&
            (!d->service_id.len || agent_registration_get(a, CONSUL_IS_SERVICE, d->service_id)) &&
            (d->kind != CONSUL_IS_CHECK || !agent_validate_health_check(a, d, false)))
            agent_registration_put(a, d, false)->unsent = d->kind != CONSUL_IS_MAINTENANCE;
        a->sync.unconfirmed = a->sync.unconfirmed || d->provisional;
    }
    agent_restore_ttl_checks(a, &arena);
    arena_close(&arena);
    return ok;
}

bool agent_save_registrations(struct agent *a)
{
    VEC(const struct consul_definition *) list = { .n = 0 };
    struct buf b;
    if (!a->saved_path)
        return true;
    for (size_t i = 0; i < a->entries.n; i++)
        if (!a->entries.items[i]->from_file && !a->entries.items[i]->gone)
            VEC_PUSH(&list, &cli_heap, &a->entries.items[i]->is);
    buf_open(&b, &cli_heap);
    consul_write_agent_definitions_json(list.items, list.n, &b);
    uint64_t hash = hash_bytes(buf_all(&b), 0);
    errno = EFBIG;
    bool ok = hash == a->saved_hash ||
              (b.len <= AGENT_FILE_BYTES_MAX && cli_replace_file(a->saved_path, buf_all(&b)));
    if (ok)
        a->saved_hash = hash;
    else
        AGENT_LOG("cannot write %s: %s", a->saved_path, strerror(errno));
    buf_close(&b);
    VEC_CLOSE(&list, &cli_heap);
    agent_save_ttl_check_statuses(a);
    return ok;
}
