/* `confman import KIND SOURCE`: configs of another system, once or until cut-over.
 *
 * The source is read whole, and each environment becomes one request to /v1/import, which writes
 * only what differs. All requests are tried dry before the first is made. To follow is to do that
 * again and again, deletions too; a mark remembers which environments were taken over. */
#include <signal.h>
#include <unistd.h>
#include "base/crc.h"
#include "base/format.h"
#include "cli/import_int.h"
#include "io/fetch/fetch.h"

enum { PAUSE_MIN_MS = 1000, PAUSE_TIMES = 4, TRIES = 10 };
enum { DRY = 1, REPLACE = 2, SHOW = 4 };

static const struct kind {
    const char *name, *scheme, *example, *options; /* options: those that only some kinds take */
    void (*read)(struct harvest *h);
} kinds[] = {
    { "postgres", "postgres", "postgres://USER@HOST/DATABASE",
      "--source-query --source-password-file", read_postgres },
    { "redis", "redis", "redis://HOST:PORT", "--format --source-cacert --source-password-file",
      read_redis },
    { "consul", "http", "http://HOST:8500", "--source-cacert --source-token --source-password-file",
      read_consul },
    { "apollo", "http", "http://PORTAL:8070",
      "--source-cacert --source-token --source-password-file", read_apollo },
    { "nacos", "http", "http://HOST:8848/nacos",
      "--source-cacert --source-user --source-password-file --source-namespace", read_nacos },
    { "spring", NULL, NULL, "--source-profiles", read_spring },
};

struct importing {
    const struct options *o;
    const struct kind *kind;
    struct harvest h;
    const char *below, *mark, *reason;
    bool mirrors;
    json_t *owned;   /* the mark: units in which the source alone decides */
    json_t *written; /* the units as they were last imported; NULL: never */
};

/* ---- the mark ---- */

static int read_mark(struct importing *m)
{
    char why[JSONR_WHY_MAX];
    struct pb_range_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&(struct pb_range_request){ .key = span_text(m->mark) }, &request);
    int status = grpc_once(m->o, "/etcdserverpb.KV/Range", &request, &m->h.arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    bool good = pb_range_response_decode(answer, &m->h.arena, &r) == ERR_OK &&
                jsonr_read(r.n_kvs ? r.kvs[0].value : SPAN("{}"), &m->owned, why) == ERR_OK &&
                json_is_object(m->owned);
    for (void *at = json_object_iter(m->owned); at; at = json_object_iter_next(m->owned, at))
        good = good && strchr(json_object_iter_key(at), '/');
    return good ? EXIT_DONE : cli_complain(EXIT_REFUSED, "%s is not an import's mark", m->mark);
}

static int write_mark(struct importing *m, const char *id)
{
    struct buf value, request;
    struct span answer;
    buf_open(&value, &cli_heap);
    buf_open(&request, &cli_heap);
    json_object_set_new(m->owned, id, json_true());
    jsonr_write(m->owned, &value);
    pb_put_request_encode(
        &(struct pb_put_request){ .key = span_text(m->mark), .value = buf_all(&value) }, &request);
    int status = grpc_once(m->o, "/etcdserverpb.KV/Put", &request, &m->h.arena, &answer);
    if (status != EXIT_DONE)
        json_object_del(m->owned, id);
    buf_close(&value);
    buf_close(&request);
    return status;
}

/* ---- one unit ---- */

static const char *environment_of(const char *id)
{
    return strchr(id, '/') + 1;
}

static bool has_flags(const char *id)
{
    return span_starts(span_text(id), SPAN("flags/"));
}

/* Adds to *changed, unless the answer is shown. */
static int send_unit(struct importing *m, const char *id, unsigned how, int64_t *changed)
{
    struct buf path, body;
    json_t *answer = NULL;
    bool flags = has_flags(id);
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, flags ? "/v1/import?format=flags" : "/v1/import?format=json");
    path_query(&path, "environment", environment_of(id));
    path_query(&path, "prefix", flags ? NULL : m->below);
    path_query(&path, "change_log", m->reason);
    path_query(&path, "replace", how & REPLACE ? "true" : NULL);
    path_query(&path, "dry_run", how & DRY ? "true" : NULL);
    path_query(&path, "confirm", m->o->confirm ? "true" : NULL);
    path_query(&path, "force", m->o->force ? "true" : NULL);
    buf_text(&body, flags ? "{\"flags\":" : "");
    harvest_write(json_object_get(m->h.units, id), &body);
    buf_text(&body, flags ? "}" : "");
    int status = how & SHOW ? change_many(m->o, &path, buf_all(&body))
                            : change_request(m->o, &path, buf_all(&body), false, &answer);
    *changed += jsonr_get_integer(answer, "changed");
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    fflush(stdout);
    return status;
}

static unsigned manner(const struct importing *m)
{
    return m->mirrors || m->o->replace ? REPLACE : 0;
}

static int try_unit(struct importing *m, const char *id, int64_t *changed)
{
    int64_t all = 0, puts = 0;
    bool guarded = m->mirrors && !m->o->overwrite && !json_object_get(m->owned, id);
    int status = send_unit(m, id, DRY | manner(m), &all);
    *changed += all;
    if (status == EXIT_REFUSED)
        cli_complain(status, "that is about the environment %s", terminal_cell(environment_of(id)));
    if (status != EXIT_DONE || !guarded || !all)
        return status;
    status = send_unit(m, id, DRY, &puts);
    if (status != EXIT_DONE || all <= puts)
        return status;
    return cli_complain(EXIT_REFUSED,
                        "%s has %lld %s that the source does not have; --overwrite deletes them, "
                        "and --below imports beside them",
                        environment_of(id), (long long)(all - puts),
                        has_flags(id) ? "flags" : "configs");
}

/* A profile of Spring adds to the properties that have no profile. */
static int inherit(struct importing *m, const char *environment)
{
    struct options quiet = *m->o, plain = *m->o;
    struct buf path;
    json_t *record, *answer = NULL;
    quiet.quiet = true;
    plain.now = false;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments/");
    path_add(&path, environment, "");
    int status = door_read(&quiet, "GET", &path, SPAN_NONE, &record);
    const char *parent = json_string_value(json_object_get(record, "parent"));
    if (status == EXIT_DONE || jsonr_get_integer(record, "status") == 404) {
        status = EXIT_DONE;
        if (!parent && !m->o->dry_run)
            status = door_read(&plain, "PUT", &path, SPAN("{\"parent\":\"default\"}"), &answer);
        if (!parent || strcmp(parent, "default") != 0)
            harvest_note(&m->h, span_text(environment),
                         parent ? "keeps its parent; make sure that it inherits from default"
                                : "inherits from default, as a profile does");
    } else {
        cli_complain(status, "the parent of the environment %s cannot be read", environment);
    }
    json_decref(record);
    json_decref(answer);
    buf_close(&path);
    return status;
}

static int import_unit(struct importing *m, const char *id, int64_t *changed)
{
    const char *environment = environment_of(id);
    int status = EXIT_DONE;
    if (m->mirrors && !m->o->dry_run && !json_object_get(m->owned, id))
        status = write_mark(m, id);
    if (status == EXIT_DONE && m->kind->read == read_spring && strcmp(environment, "default") != 0)
        status = inherit(m, environment);
    if (status != EXIT_DONE)
        return status;
    if (!m->o->json)
        printf("%s of %s:\n", has_flags(id) ? "flags" : "configs", terminal_cell(environment));
    return send_unit(m, id, SHOW | manner(m) | (m->o->dry_run ? DRY : 0), changed);
}

/* ---- all units ---- */

/* A follower skips what has not changed at the source. */
static int each_unit(struct importing *m, int (*act)(struct importing *, const char *, int64_t *),
                     int64_t *changed)
{
    const char *id;
    json_t *unit;
    int status = EXIT_DONE;
    json_object_foreach(m->h.units, id, unit)
    {
        if (status == EXIT_DONE && !json_equal(unit, json_object_get(m->written, id)))
            status = act(m, id, changed);
    }
    return status;
}

/* A source that is empty has more likely lost its data, or our rights, than been emptied. */
static int read_source(struct importing *m)
{
    struct harvest *h = &m->h;
    json_decref(h->units);
    h->units = json_object();
    h->bytes = 0;
    h->fault.why[0] = 0;
    arena_reset(&h->arena);
    m->kind->read(h);
    if (!json_object_size(h->units))
        harvest_refuse(h, SPAN("the source"), "it has nothing to import; nothing was changed");
    if (h->fault.why[0])
        return cli_complain(h->fault.refused ? EXIT_REFUSED : EXIT_UNREACHABLE, "import %s: %s",
                            m->kind->name, terminal_cell(h->fault.why));
    for (void *at = json_object_iter(m->owned); at; at = json_object_iter_next(m->owned, at))
        if (!json_object_get(h->units, json_object_iter_key(at)))
            json_object_set_new(h->units, json_object_iter_key(at), json_object());
    return EXIT_DONE;
}

static int one_pass(struct importing *m, int64_t *changed)
{
    *changed = 0;
    int status = read_source(m);
    if (status == EXIT_DONE && !m->o->dry_run)
        status = each_unit(m, try_unit, changed);
    if (status == EXIT_DONE && (*changed || !m->h.quiet))
        status = each_unit(m, import_unit, changed);
    m->h.quiet = true;
    json_decref(m->written);
    m->written = status == EXIT_DONE && !m->o->until_caught_up ? json_incref(m->h.units) : NULL;
    return status;
}

static void on_interrupt(int number)
{
    (void)number;
    _exit(EXIT_DONE); /* the server finishes an import that it has accepted */
}

/* After a good first pass, a follower reports failures and tries again. */
static int run(struct importing *m)
{
    int64_t changed;
    int status = one_pass(m, &changed);
    if (status != EXIT_DONE || !m->mirrors || m->o->dry_run)
        return status;
    if (!m->o->until_caught_up) {
        signal(SIGINT, on_interrupt);
        signal(SIGTERM, on_interrupt);
        fputs("following the source until interrupted\n", stderr);
        for (int64_t pause_ms = 0;; pause_ms = PAUSE_TIMES * (loop_lasting_ms() - pause_ms)) {
            sleep((unsigned)((pause_ms + PAUSE_MIN_MS) / 1000));
            pause_ms = loop_lasting_ms();
            (void)one_pass(m, &changed);
        }
    }
    for (int i = 0; i < TRIES && status == EXIT_DONE && changed; i++)
        status = one_pass(m, &changed);
    if (status == EXIT_DONE && changed)
        return cli_complain(EXIT_REFUSED, "%lld values differed again; somebody is still writing",
                            (long long)changed);
    if (status == EXIT_DONE && !m->o->json)
        puts("caught up: every value is the same");
    return status;
}

/* ---- options ---- */

static const char *foreign_option(const struct options *o, const char *allowed)
{
    const struct {
        const char *name;
        bool given;
    } all[] = { { "--source-query", o->source_query },
                { "--source-namespace", o->name_space },
                { "--source-profiles", o->tags },
                { "--source-cacert", o->source_cacert },
                { "--source-cert", o->source_cert || o->source_key },
                { "--source-insecure-skip-tls-verify", o->source_insecure_skip_verify },
                { "--source-user", o->source_user },
                { "--source-password-file", o->source_password_file },
                { "--source-token", o->source_token },
                { "--format", o->format },
                { "--nested", o->nested } };
    for (size_t i = 0; i < sizeof(all) / sizeof(*all); i++)
        if (all[i].given && !strstr(allowed, all[i].name))
            return all[i].name;
    return NULL;
}

static int read_credentials(struct harvest *h, struct arena *arena)
{
    const struct options *o = h->o;
    char *password = arena_text(arena, span_text(o->source_user ? o->source_user : ""));
    struct buf b;
    h->user = strsep(&password, ":");
    h->password = password ? password : o->source_token ? o->source_token : "";
    if (!o->source_password_file && (!h->user[0] || password))
        return EXIT_DONE;
    buf_open(&b, &cli_heap);
    int status = credentials_password(o->source_password_file, "the source's password", false, &b);
    h->password = arena_take_text(arena, &b);
    return status;
}

static int prepare(struct importing *m, struct arena *arena)
{
    const struct options *o = m->o;
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++)
        if (strcmp(kinds[i].name, o->args[0]) == 0 && o->n_args == 2)
            m->kind = &kinds[i];
    if (!m->kind)
        return cli_complain(EXIT_USAGE,
                            "import: wants one FILE; or, for --follow and its like, postgres, "
                            "redis, consul, apollo, nacos or spring, and where that is");
    const char *scheme = m->kind->scheme, *foreign = foreign_option(o, m->kind->options);
    if (foreign)
        return cli_complain(EXIT_USAGE, "import %s does not take %s", m->kind->name, foreign);
    if (scheme && (!sink_url_read(o->args[1], arena, &m->h.url) ||
                   strncmp(m->h.url.scheme, scheme, strlen(scheme)) != 0))
        return cli_complain(EXIT_USAGE, "import %s: wants a URL such as %s", m->kind->name,
                            m->kind->example);
    const char *shown = scheme ? sink_url_shown(&m->h.url, arena) : o->args[1];
    m->below = o->below ? o->below : o->source_prefix;
    const char *const scope[] = { shown,         m->below,        o->environment, o->source_prefix,
                                  o->name_space, o->source_query, o->tags };
    uint32_t sum = 0;
    for (size_t i = 0; i < sizeof(scope) / sizeof(*scope); i++)
        sum = scope[i] ? crc32c(sum, scope[i], strlen(scope[i]) + 1) : crc32c(sum, "", 1);
    m->mark = arena_format(arena, "confman/mirror-%s/%08x", m->kind->name, sum);
    m->reason = o->change_log ? o->change_log : arena_format(arena, "import %s", m->kind->name);
    m->mirrors = o->follow || o->until_caught_up;
    return read_credentials(&m->h, arena);
}

bool import_is_system(const struct options *o)
{
    return o->n_args == 2 || o->follow || o->until_caught_up || o->overwrite || o->source_prefix ||
           o->source_query || o->name_space || o->tags;
}

int import_system(const struct options *o, struct arena *arena)
{
    struct importing m = { .o = o, .h = { .o = o, .address = o->args[1] } };
    int status = prepare(&m, arena);
    if (status != EXIT_DONE)
        return status;
    fetch_prepare();
    arena_open(&m.h.arena, &cli_heap);
    arena_open(&m.h.scratch, &cli_heap);
    status = m.mirrors ? read_mark(&m) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = run(&m);
    json_decref(m.owned);
    json_decref(m.written);
    json_decref(m.h.units);
    arena_close(&m.h.arena);
    arena_close(&m.h.scratch);
    return status;
}
