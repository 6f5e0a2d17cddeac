/* `confman import KIND SOURCE`: imports configs from another system, once or continuously until
 * cut-over.
 *
 * The whole source is read, and each environment becomes one /v1/import request (a "unit"), which
 * writes only the differences. All requests pass a dry run before the first real one is sent.
 * --follow repeats this, and also applies deletions. A marker key on the server records which
 * environments the import has taken over.
 *
 * An environment that the source names is created, once all dry runs have passed. One that only
 * --environment names must exist, because it may be mistyped.
 *
 * If a whole environment disappears from the source, --follow and --until-caught-up delete its
 * configs, but --replace keeps them. */
#include <signal.h>
#include <unistd.h>
#include "base/check.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/number.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/import/import.h"
#include "cli/import/import_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"

#define LABEL_MARK "@"

enum { PAUSE_MIN_MS = 1000, PAUSE_FACTOR = 4, CATCH_UP_PASSES_MAX = 10 };
/* With --follow, every COMPARE_EVERY-th pass sends all data, even what is unchanged at the source.
 * That finds edits that were made in confman, and with --overwrite reverts them. */
enum { COMPARE_EVERY = 5 };
enum { DRY = 1, REPLACE = 2, SHOW = 4 };

static const struct kind {
    const char *name, *scheme, *example;
    void (*read)(struct import_session *h);
} kinds[] = {
    { "postgres", "postgres", "postgres://USER@HOST/DATABASE", import_read_postgres },
    { "redis", "redis", "redis://HOST:PORT", import_read_redis },
    { "consul", "http", "http://HOST:8500", import_read_consul_kv },
    { "apollo", "http", "http://PORTAL:8070", import_read_apollo },
    { "nacos", "http", "http://HOST:8848/nacos", import_read_nacos },
    { "spring", NULL, NULL, import_read_spring_cloud_config },
};

struct import_state {
    const struct options *o;
    const struct kind *kind;
    struct import_session h;
    const char *below, *mark, *reason;
    bool mirrors;
    /* The environments whose configs or flags this import keeps identical to the source, as a set
     * of names such as "json/prod" or "flags/prod". The set is saved in a key on the server (the
     * marker key). */
    json_t *owned;
    /* The data that the last successful pass over the source imported, by format and environment.
     * If NULL, the next pass must compare everything with the cluster. */
    json_t *written;
    json_t *missing; /* the set of environments that the source names and the cluster lacks */
    unsigned passes;
    /* Number of configs and flags that this pass would add to and remove from the environments in
     * `owned`. */
    int64_t added, removed;
    size_t spared; /* configs that this pass leaves as they were changed in confman */
};

/* ---- the marker key, which records the environments that this import mirrors ---- */

/* Makes a gRPC call about the marker key in the home region, where that key is written. etcd's API
 * forwards a call there only if the client asks for it, so this sets the consistency level "home"
 * unless the user chose one. */
static int call_home_region(struct import_state *m, const char *path, struct buf *request,
                            struct span *answer)
{
    struct options home = *m->o;
    if (!home.consistency)
        home.consistency = "home";
    int status = grpc_once(&home, path, request, &m->h.arena, answer);
    cli_clear_session_token_unless_user_set(m->o);
    return status;
}

static int read_marker(struct import_state *m)
{
    char why[JSONR_WHY_MAX];
    struct pb_range_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&(struct pb_range_request){ .key = span_text(m->mark) }, &request);
    int status = call_home_region(m, "/etcdserverpb.KV/Range", &request, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    bool good = pb_range_response_decode(answer, &m->h.arena, &r) == ERR_OK &&
                jsonr_read(r.n_kvs ? r.kvs[0].value : SPAN("{}"), &m->owned, why) == ERR_OK &&
                json_is_object(m->owned);
    for (void *at = json_object_iter(m->owned); at; at = json_object_iter_next(m->owned, at))
        good = good && strchr(json_object_iter_key(at), '/');
    return good ? EXIT_DONE : cli_error(EXIT_REFUSED, "%s is not a valid import marker", m->mark);
}

static int write_marker(struct import_state *m, const char *id)
{
    struct buf value, request;
    struct span answer;
    buf_open(&value, &cli_heap);
    buf_open(&request, &cli_heap);
    json_object_set_new(m->owned, id, json_true());
    jsonr_write(m->owned, &value);
    pb_put_request_encode(
        &(struct pb_put_request){ .key = span_text(m->mark), .value = buf_all(&value) }, &request);
    int status = call_home_region(m, "/etcdserverpb.KV/Put", &request, &answer);
    if (status != EXIT_DONE)
        json_object_del(m->owned, id);
    buf_close(&value);
    buf_close(&request);
    return status;
}

/* ---- importing the configs or flags of one environment ---- */

static const char *environment_of(const char *id)
{
    return strchr(id, '/') + 1;
}

static bool has_flags(const char *id)
{
    return span_starts(span_text(id), SPAN("flags/"));
}

/* True if this imports a Spring repository's main branch, which must not delete the configs of
 * other Git branches. They are stored under "@BRANCH/". */
static bool must_keep_labels(const struct import_state *m)
{
    return m->kind->read == import_read_spring_cloud_config && !(m->below && m->below[0]);
}

static void write_unit(const struct import_state *m, const char *id, struct buf *body)
{
    buf_text(body, has_flags(id) ? "{\"flags\":" : "");
    import_encode_values_as_json(json_object_get(m->h.units, id), body);
    buf_text(body, has_flags(id) ? "}" : "");
}

/* Sends one environment's configs or flags to /v1/import. If `how` has the bit SHOW, prints the
 * changes. Otherwise adds their number to *changed. */
static int send_unit(struct import_state *m, const char *id, unsigned how, int64_t *changed)
{
    struct buf path, body;
    json_t *answer = NULL;
    bool flags = has_flags(id);
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, flags ? "/v1/import?format=flags" : "/v1/import?format=json");
    path_query(&path, "environment", environment_of(id));
    path_query(&path, "prefix", flags ? NULL : m->below || !m->mirrors ? m->below : "");
    path_query(&path, "change_log", m->reason);
    path_query(&path, "replace", how & REPLACE ? "true" : NULL);
    path_query(&path, "keep", how & REPLACE && must_keep_labels(m) ? LABEL_MARK : NULL);
    /* Spring's profiles override values whatever their types. */
    bool retypes = m->kind->read == import_read_spring_cloud_config;
    path_query(&path, "retype", retypes ? "true" : NULL);
    path_query(&path, "dry_run", how & DRY ? "true" : NULL);
    if (how & DRY && json_object_get(m->missing, environment_of(id)))
        path_query(&path, "new_environment", "true");
    path_query(&path, "confirm", option_flag(m->o, "confirm") ? "true" : NULL);
    path_query(&path, "force", option_flag(m->o, "force") ? "true" : NULL);
    write_unit(m, id, &body);
    int status = how & SHOW ? cli_run_bulk_write(m->o, &path, buf_all(&body))
                            : cli_send_bulk_write(m->o, &path, buf_all(&body), &answer);
    *changed += jsonr_get_integer(answer, "changed");
    if (json_object_get(m->owned, id)) {
        m->added += jsonr_get_integer(answer, "added");
        m->removed += jsonr_get_integer(answer, "removed");
    }
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    fflush(stdout);
    return status;
}

static unsigned replace_mode(const struct import_state *m)
{
    return m->mirrors || option_flag(m->o, "replace") ? REPLACE : 0;
}

static int name_environment(const char *id, int status)
{
    if (status == EXIT_REFUSED)
        cli_error(status, "the error is in the environment %s",
                  terminal_escape_single_line(environment_of(id)));
    return status;
}

static int spare_edits(struct import_state *m, const char *id, bool deletes)
{
    struct import_target target = { .environment = environment_of(id),
                                    .below = m->below ? m->below : "",
                                    .reason = arena_format(&m->h.arena, "import %s", m->kind->name),
                                    .deletes = deletes,
                                    .keep = must_keep_labels(m) ? LABEL_MARK : NULL };
    if (has_flags(id) || option_flag(m->o, "overwrite"))
        return EXIT_DONE;
    return name_environment(
        id, import_spare_edits(&m->h, &target, json_object_get(m->h.units, id), &m->spared));
}

/* True if the cluster refuses the environment as unknown, which it does only after the migration.
 * It asks for an export, with a prefix that keeps the response small. */
static bool is_refused_as_unknown(struct import_state *m, const char *environment)
{
    struct options quiet = *m->o;
    struct buf path;
    json_t *answer = NULL;
    quiet.quiet = true;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/export?format=json&own=true");
    path_query(&path, "environment", environment);
    path_query(&path, "prefix", arena_format(&m->h.arena, "%s~", m->below ? m->below : ""));
    bool unknown = door_read_latest(&quiet, &path, &answer) == EXIT_REFUSED &&
                   strcmp(jsonr_get_string(answer, "code"), "unknown_environment") == 0;
    json_decref(answer);
    buf_close(&path);
    return unknown;
}

/* A first mirror does not look at the configs that the source lacks, because it refuses to start if
 * there are any. */
static int prepare_unit(struct import_state *m, const char *id, int64_t *changed)
{
    bool source_names_it = !m->h.lacks_environment || !option_text(m->o, "environment");
    (void)changed;
    if (source_names_it && is_refused_as_unknown(m, environment_of(id))) {
        json_object_set_new(m->missing, environment_of(id), json_true());
        return EXIT_DONE;
    }
    return spare_edits(m, id, m->mirrors ? json_object_get(m->owned, id) != NULL : replace_mode(m));
}

static int dry_run_unit(struct import_state *m, const char *id, int64_t *changed)
{
    int64_t all = 0, puts = 0;
    bool guarded = m->mirrors && !option_flag(m->o, "overwrite") && !json_object_get(m->owned, id);
    int status = name_environment(id, send_unit(m, id, DRY | replace_mode(m), &all));
    *changed += all;
    if (status != EXIT_DONE || !guarded || !all)
        return status;
    status = send_unit(m, id, DRY, &puts);
    if (status != EXIT_DONE || all <= puts)
        return status;
    return cli_error(EXIT_REFUSED,
                     "%s has %lld %s that the source does not have; --overwrite deletes them, "
                     "and --below imports beside them",
                     environment_of(id), (long long)(all - puts),
                     has_flags(id) ? "flags" : "configs");
}

/* Makes "default" the parent of an imported environment, because in Spring each profile inherits
 * the properties that are defined without a profile. */
static int set_default_parent(struct import_state *m, const char *environment)
{
    struct options quiet = *m->o, plain = *m->o;
    struct buf path;
    json_t *record, *answer = NULL;
    quiet.quiet = true;
    option_set(&plain, "now", "false");
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments/");
    path_add(&path, environment, "");
    int status = door_read_latest(&quiet, &path, &record);
    const char *parent = json_string_value(json_object_get(record, "parent"));
    if (status == EXIT_DONE || jsonr_get_integer(record, "status") == 404) {
        status = EXIT_DONE;
        if (!parent && !option_flag(m->o, "dry-run"))
            status = door_read(&plain, "PUT", &path, SPAN("{\"parent\":\"default\"}"), &answer);
        if (!parent || strcmp(parent, "default") != 0)
            import_print_note_about_config(
                &m->h, span_text(environment),
                parent ? "keeps its parent; make sure that it inherits from default"
                       : "inherits from default, as a profile does");
    } else {
        cli_error(status, "the parent of the environment %s cannot be read", environment);
    }
    json_decref(record);
    json_decref(answer);
    buf_close(&path);
    return status;
}

static int create_environment(struct import_state *m, const char *environment)
{
    struct options plain = *m->o;
    struct buf path;
    json_t *answer = NULL;
    int status = EXIT_DONE;
    option_set(&plain, "now", "false");
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/environments/");
    path_add(&path, environment, "");
    if (!option_flag(m->o, "dry-run")) {
        status = door_read(&plain, "PUT", &path, SPAN("{}"), &answer);
        json_object_del(m->missing, environment);
    }
    if (status == EXIT_DONE)
        import_print_note_about_config(&m->h, span_text(environment), "is a new environment");
    else
        cli_error(status, "the environment %s cannot be created", environment);
    json_decref(answer);
    buf_close(&path);
    return status;
}

static int import_unit(struct import_state *m, const char *id, int64_t *changed)
{
    const char *environment = environment_of(id);
    int status = EXIT_DONE;
    if (m->mirrors && !option_flag(m->o, "dry-run") && !json_object_get(m->owned, id))
        status = write_marker(m, id);
    if (status == EXIT_DONE && m->kind->read == import_read_spring_cloud_config &&
        strcmp(environment, "default") != 0)
        status = set_default_parent(m, environment); /* This creates it too. */
    else if (status == EXIT_DONE && json_object_get(m->missing, environment) &&
             json_object_size(json_object_get(m->h.units, id)))
        status = create_environment(m, environment);
    if (status != EXIT_DONE)
        return status;
    if (!m->o->json)
        printf("%s of %s:\n", has_flags(id) ? "flags" : "configs",
               terminal_escape_single_line(environment));
    return send_unit(m, id, SHOW | replace_mode(m) | (option_flag(m->o, "dry-run") ? DRY : 0),
                     changed);
}

/* ---- importing all environments ---- */

/* Calls act for each environment's set of configs or flags. With --follow, sets that have not
 * changed at the source are skipped. */
static int each_unit(struct import_state *m,
                     int (*act)(struct import_state *, const char *, int64_t *), int64_t *changed)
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

/* Reads the whole source. An empty source is an error: lost data or lost permissions are more
 * likely than a deliberate deletion of everything. */
static int read_source(struct import_state *m)
{
    struct import_session *h = &m->h;
    json_decref(h->units);
    h->units = json_object();
    h->secrets = json_object();
    h->bytes = 0;
    h->error.why[0] = 0;
    arena_reset(&h->arena);
    m->kind->read(h);
    json_decref(h->secrets);
    h->secrets = NULL;
    if (!json_object_size(h->units))
        import_fail_with_error(h, SPAN("the source"),
                               "it has nothing to import; nothing was changed");
    if (h->error.why[0])
        return cli_error(h->error.refused ? EXIT_REFUSED : EXIT_UNREACHABLE, "import %s: %s",
                         m->kind->name, terminal_escape_single_line(h->error.why));
    for (void *at = json_object_iter(m->owned); at; at = json_object_iter_next(m->owned, at))
        if (!json_object_get(h->units, json_object_iter_key(at)))
            json_object_set_new(h->units, json_object_iter_key(at), json_object());
    return EXIT_DONE;
}

/* Refuses the import if the source has probably lost its data: all previously imported values are
 * gone, and there are few new ones. The source need not be completely empty, because someone may
 * have written a few values to it after the loss. */
static int check_deletions(const struct import_state *m)
{
    int64_t kept = -m->added;
    for (void *at = json_object_iter(m->owned); at; at = json_object_iter_next(m->owned, at))
        kept += (int64_t)json_object_size(json_object_get(m->h.units, json_object_iter_key(at)));
    if (m->removed <= 1 || m->removed <= kept || option_flag(m->o, "confirm"))
        return EXIT_DONE;
    if (kept > 0 || 2 * m->added >= m->removed)
        return cli_error(EXIT_DONE, "warning: the source no longer has %lld of %lld values",
                         (long long)m->removed, (long long)(m->removed + kept));
    return cli_error(EXIT_REFUSED,
                     "import %s: the source lacks %lld of %lld values, so it may have lost "
                     "data; nothing was changed. To delete them, run once with "
                     "--until-caught-up --confirm",
                     m->kind->name, (long long)m->removed, (long long)(m->removed + kept));
}

static int run_pass(struct import_state *m, int64_t *changed)
{
    *changed = m->added = m->removed = 0;
    m->spared = 0;
    json_object_clear(m->missing);
    int status = read_source(m);
    if (status == EXIT_DONE)
        status = each_unit(m, prepare_unit, changed);
    if (status == EXIT_DONE && (m->mirrors || !option_flag(m->o, "dry-run")))
        status = each_unit(m, dry_run_unit, changed);
    if (status == EXIT_DONE)
        status = check_deletions(m);
    if (status == EXIT_DONE && (*changed || !m->h.quiet))
        status = each_unit(m, import_unit, changed);
    m->h.quiet = true;
    json_decref(m->written);
    bool compares = option_flag(m->o, "until-caught-up") || ++m->passes % COMPARE_EVERY == 0;
    m->written = status == EXIT_DONE && !compares ? json_incref(m->h.units) : NULL;
    return status;
}

static void on_interrupt(int number)
{
    (void)number;
    /* Exiting at once is safe, because the server finishes an import that it has accepted. */
    _exit(EXIT_DONE);
}

/* Runs the import. A failure of the first pass ends the command. With --follow, a failure of a
 * later pass is only reported, and the next pass tries again. */
static int run(struct import_state *m)
{
    int64_t changed;
    int status = run_pass(m, &changed);
    if (status != EXIT_DONE || !m->mirrors || option_flag(m->o, "dry-run"))
        return status;
    if (!option_flag(m->o, "until-caught-up")) {
        signal(SIGINT, on_interrupt);
        signal(SIGTERM, on_interrupt);
        fputs("following the source until interrupted\n", stderr);
        for (int64_t pause_ms = 0;; pause_ms = PAUSE_FACTOR * (loop_lasting_ms() - pause_ms)) {
            sleep((unsigned)((pause_ms + PAUSE_MIN_MS) / 1000));
            pause_ms = loop_lasting_ms();
            (void)run_pass(m, &changed);
        }
    }
    for (int i = 0; i < CATCH_UP_PASSES_MAX && status == EXIT_DONE && changed; i++)
        status = run_pass(m, &changed);
    if (status == EXIT_DONE && changed)
        return cli_error(EXIT_REFUSED, "%lld values differed again; somebody is still writing",
                         (long long)changed);
    if (status == EXIT_DONE && m->spared)
        return cli_error(EXIT_REFUSED,
                         "%zu configs differ because they were changed here, and all others are "
                         "the same; --overwrite makes them equal to the source",
                         m->spared);
    if (status == EXIT_DONE && !m->o->json)
        puts("caught up: every value is the same");
    return status;
}

/* ---- options ---- */

static int read_credentials(struct import_session *h, struct arena *arena)
{
    const struct options *o = h->o;
    const char *user = option_text_if_declared(o, "source-user");
    const char *token = option_text_if_declared(o, "source-token");
    const char *file = option_text_if_declared(o, "source-password-file");
    char *password = arena_text(arena, span_text(user ? user : ""));
    struct buf b;
    h->user = strsep(&password, ":");
    h->password = password ? password : token ? token : "";
    if (!file && (!h->user[0] || password))
        return EXIT_DONE;
    buf_open(&b, &cli_heap);
    int status = credentials_password(file, "the source's password", false, &b);
    h->password = arena_take_text(arena, &b);
    return status;
}

/* Rejects a --below prefix that looks like a Spring label (a Git branch, written as "@LABEL/"), but
 * that the /spring routes would never serve. */
static int check_label(const struct import_state *m)
{
    struct span label = span_text(m->below ? m->below : "");
    int64_t number;
    if (m->kind->read != import_read_spring_cloud_config || !span_starts(label, SPAN(LABEL_MARK)) ||
        option_text(m->o, "source-prefix"))
        return EXIT_DONE;
    if (label.len < 3 || label.data[label.len - 1] != '/')
        return cli_error(EXIT_USAGE, "import spring: write a label as --below @LABEL/");
    label = span_of(label.data + 1, label.len - 2);
    if (span_is(label, "main") || span_is(label, "master"))
        return cli_error(EXIT_USAGE,
                         "import spring: the labels main and master serve the configs without a "
                         "prefix; leave out --below, or choose another label");
    if (number_read(label, &number) && number > 0)
        return cli_error(EXIT_USAGE,
                         "import spring: a label that is a number means a revision; choose "
                         "another, such as --below @v%lld/",
                         (long long)number);
    return EXIT_DONE;
}

static int prepare(struct import_state *m, struct arena *arena)
{
    const struct options *o = m->o;
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++)
        if (strcmp(kinds[i].name, o->args[0]) == 0)
            m->kind = &kinds[i];
    CHECK(m->kind);
    const char *scheme = m->kind->scheme;
    if (scheme && (!sink_url_parse(o->args[1], arena, &m->h.url) ||
                   strncmp(m->h.url.scheme, scheme, strlen(scheme)) != 0))
        return cli_error(
            EXIT_USAGE,
            "import %s: requires a URL such as %s; percent-encode / ? @ %% in a password",
            m->kind->name, m->kind->example);
    const char *shown = scheme ? sink_url_format_redacted(&m->h.url, arena) : o->args[1];
    m->below = option_text_or(o, "below", option_text(o, "source-prefix"));
    const char *const scope[] = { shown,
                                  m->below,
                                  option_text(o, "environment"),
                                  option_text(o, "source-prefix"),
                                  option_text_if_declared(o, "source-namespace"),
                                  option_text_if_declared(o, "source-query"),
                                  option_text_if_declared(o, "source-profiles") };
    uint32_t sum = 0;
    for (size_t i = 0; i < sizeof(scope) / sizeof(*scope); i++)
        sum = scope[i] ? crc32c(sum, scope[i], strlen(scope[i]) + 1) : crc32c(sum, "", 1);
    m->mark = arena_format(arena, "confman/mirror-%s/%08x", m->kind->name, sum);
    /* A later import recognizes the writes of this one by the start of their reason. */
    const char *log = option_text(o, "change-log");
    m->reason =
        arena_format(arena, "import %s%s%s", m->kind->name, log ? ": " : "", log ? log : "");
    m->mirrors = option_flag(o, "follow") || option_flag(o, "until-caught-up");
    int status = check_label(m);
    return status == EXIT_DONE ? read_credentials(&m->h, arena) : status;
}

int import_from_external_system(const struct options *o, struct arena *arena)
{
    struct import_state m = { .o = o, .h = { .o = o, .address = o->args[1] } };
    int status = prepare(&m, arena);
    if (status != EXIT_DONE)
        return status;
    arena_open(&m.h.arena, &cli_heap);
    arena_open(&m.h.scratch, &cli_heap);
    m.h.named_edits = json_object();
    m.missing = json_object();
    if (option_text_if_declared(o, "to"))
        status = import_migrate_from_consul(&m.h);
    else if (option_text_if_declared(o, "only"))
        status = cli_error(EXIT_USAGE, "import consul: --only needs --to");
    else if (!m.mirrors || (status = read_marker(&m)) == EXIT_DONE)
        status = run(&m);
    json_decref(m.owned);
    json_decref(m.written);
    json_decref(m.missing);
    json_decref(m.h.units);
    json_decref(m.h.named_edits);
    arena_close(&m.h.arena);
    arena_close(&m.h.scratch);
    return status;
}
