/* Sets up `confman run`: reads its options and templates, and connects to a server. */
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "agent/run/running.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/sdk_logins.h"
#include "libconfman/confman.h"

enum { GOODBYE_MS = 4000 }; /* how long the exit waits for a server to record an orderly shutdown */

/* The cache file stands in for servers that do not answer, but never overrules one that refuses. */
static int start_unsubscribed(struct running *r, const struct confman_error *e)
{
    bool loaded = confman_copy_changes(r->copy) > 0;
    /* The CORRUPT alarm stops everyone's reads, so it is an outage and not a denial of access. */
    bool outage =
        e->code == CONFMAN_UNAVAILABLE || strcmp(e->reason, err_code(ERR_CORRUPT_CLUSTER)) == 0;
    bool refused = !outage && (e->code == CONFMAN_LOGIN || e->code == CONFMAN_DENIED ||
                               (e->http >= 400 && e->http < 500 && e->code != CONFMAN_BUSY));
    r->offline = outage && !loaded;
    r->refused = loaded && e->code == CONFMAN_DENIED;
    if (r->refused)
        return cli_error(EXIT_DONE,
                         "run: the configs are polled, because subscribing to so many needs read "
                         "on the whole environment and its parents: %s",
                         e->text);
    if (refused || confman_copy_state(r->copy) == CONFMAN_EMPTY)
        return cli_error(e->code == CONFMAN_UNAVAILABLE ? EXIT_UNREACHABLE : EXIT_REFUSED,
                         "run: %s", e->text);
    return cli_error(EXIT_DONE, "run: with the last known good, of revision %lld: %s",
                     (long long)confman_copy_revision(r->copy), e->text);
}

static int follow(struct running *r, struct arena *arena)
{
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman_error e;
    what.environment = option_text(r->o, "environment");
    what.prefix = option_text(r->o, "prefix");
    what.cache_file = r->cache.path;
    what.resolve = 1;
    what.reports = 1;
    what.cache_read_only = 1;
    what.follow_secrets = r->change.action != ACTION_NONE;
    what.secrets = secret_names(r->o, arena);
    enum confman_code code = confman_copy_open(r->client, &what, &r->copy, &e);
    if (code != CONFMAN_OK)
        return cli_error(EXIT_USAGE, "run: %s", e.text);
    r->cached = what.cache_file && e.code != CONFMAN_FILE && access(what.cache_file, F_OK) == 0;
    if (e.code == CONFMAN_FILE)
        cli_error(EXIT_DONE, "run: the last known good is not used: %s", e.text);
    return confman_copy_wait(r->copy, CONFMAN_LIVE, r->o->timeout_ms, &e) == CONFMAN_OK
               ? EXIT_DONE
               : start_unsubscribed(r, &e);
}

static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value && value[0] ? value : NULL;
}

static const char *name_of(char *const *command)
{
    const char *slash = command ? strrchr(command[0], '/') : NULL;
    return slash ? slash + 1 : command ? command[0] : "confman-run";
}

/* Rollouts restart only some instances of a program at a time, and wait for no passive one. */
static const char *labels_of(const struct running *r, struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    for (int i = 0; i < option_list(r->o, "label")->n; i++)
        buf_format(&b, "%s,", option_list(r->o, "label")->items[i]);
    if (option_text(r->o, "zone") && !strpbrk(option_text(r->o, "zone"), ",\r\n"))
        buf_format(&b, "zone=%s,", option_text(r->o, "zone"));
    buf_text(&b, r->change.action == ACTION_RESTART ? "restarts=true"
                 : r->change.action == ACTION_NONE  ? "passive=true"
                                                    : "");
    return arena_take_text(arena, &b);
}

static int open_client(struct running *r, struct arena *arena)
{
    const struct options *o = r->o;
    struct confman_options options = CONFMAN_OPTIONS;
    struct confman_error e;
    struct span user = SPAN_NONE, password = SPAN_NONE;
    struct buf kept;
    int status = o->token ? EXIT_DONE : credentials_read(o, &user, &password);
    if (status != EXIT_DONE)
        return status;
    options.endpoints = o->endpoint;
    options.ca_file = o->cacert;
    options.cert_file = o->cert;
    options.key_file = o->key;
    options.insecure_skip_verify = o->insecure_skip_verify;
    options.client = option_text_or(o, "client", name_of(o->command));
    options.labels = labels_of(r, arena);
    options.instance = variable("CONFMAN_INSTANCE");
    options.ignore_variables = 1; /* A context may have overruled them. */
    options.project = o->project;
    options.environment = o->project ? option_text(o, "environment") : NULL;
    options.token_file = credentials_token_file(o);
    options.token = options.token_file ? NULL : o->token;
    if (!o->token && user.len) {
        options.user = arena_text(arena, user);
        options.password = arena_text(arena, password);
    }
    buf_open(&kept, &cli_heap);
    if (!o->token && !user.len && login_find_saved_token(o, o->endpoint, &kept))
        options.token = arena_text(arena, buf_all(&kept));
    buf_close(&kept);
    options.timeout_ms = o->timeout_ms;
    r->signals = process_signals(o->command != NULL); /* before there are threads */
    if (r->signals < 0 || confman_open(&options, &r->client, &e) != CONFMAN_OK)
        return cli_error(EXIT_USAGE, "run: %s", r->signals < 0 ? "no descriptor" : e.text);
    if (confman_session_set(r->client, cli_get_session_token(o), &e) != CONFMAN_OK)
        return cli_error(EXIT_USAGE, "run: %s: %s", o->session, e.text);
    return EXIT_DONE;
}

static int apply_cache_variables(struct running *r, struct arena *arena)
{
    const char *inherited = variable("CONFMAN_CACHE_FILE");
    const char *strict = variable("CONFMAN_STRICT_READS");
    /* An SDK in the program must not write the same file. */
    if (inherited && r->cache.path && strcmp(inherited, r->cache.path) == 0)
        setenv("CONFMAN_CACHE_FILE", arena_format(arena, "%s.sdk", inherited), 1);
    /* An SDK refuses a key without a file. */
    if (!inherited)
        unsetenv("CONFMAN_CACHE_KEY_FILE");
    if (!strict || strcasecmp(strict, "false") == 0 || strcmp(strict, "0") == 0)
        return EXIT_DONE;
    if (strcasecmp(strict, "true") != 0 && strcmp(strict, "1") != 0)
        return cli_error(EXIT_USAGE, "CONFMAN_STRICT_READS must be true or false, not \"%s\"",
                         strict);
    r->cache.path = NULL;
    r->cache.has_key = false;
    return EXIT_DONE;
}

static int read_options(struct running *r, struct arena *arena)
{
    const struct options *o = r->o;
    int status = run_check_options(o, &r->change);
    if (status == EXIT_DONE && o->consistency && strcasecmp(o->consistency, "session") != 0 &&
        strcasecmp(o->consistency, "serializable") != 0)
        return cli_error(EXIT_USAGE, "run: --consistency must be session or serializable");
    if (status == EXIT_DONE)
        status = certificate_open(r, arena);
    if (status == EXIT_DONE)
        status = templates_load(o, arena, &r->templates);
    if (status == EXIT_DONE)
        status = files_read_options(o, arena, &r->files);
    if (status == EXIT_DONE)
        status = last_good_cache_open(&r->cache, o, r->templates);
    return status == EXIT_DONE ? apply_cache_variables(r, arena) : status;
}

int run_run(const struct options *o, struct arena *arena)
{
    struct running r = { .o = o };
    int status = read_options(&r, arena);
    if (status != EXIT_DONE)
        return status;
    r.renderer = renderer_open(o, r.templates);
    rendered_open(&r.now);
    rendered_open(&r.good);
    buf_open(&r.started_variables, &cli_heap);
    sdk_logins_set_variables(o, option_text(o, "environment"));
    r.instances = instances_open(templates_services(r.templates), arena);
    status = open_client(&r, arena);
    if (status == EXIT_DONE)
        status = follow(&r, arena);
    if (status == EXIT_DONE)
        status = instances_follow(r.instances, o, r.client, r.cache.path, r.offline);
    if (status == EXIT_DONE)
        status = certificate_prepare(r.certificate);
    process_group_open(&r.group);
    if (status == EXIT_DONE)
        status = option_flag(o, "once") ? running_write_once(&r) : running_supervise(&r);
    process_group_close(&r.group);
    if (r.done && !r.offline)
        (void)!confman_finish(r.copy, GOODBYE_MS);
    else if (r.leaving)
        (void)!confman_goodbye(r.copy, GOODBYE_MS);
    renderer_close(r.renderer);
    rendered_close(&r.now);
    rendered_close(&r.good);
    buf_close_wiped(&r.started_variables);
    last_good_cache_close(&r.cache);
    certificate_close(r.certificate);
    instances_close(r.instances);
    confman_copy_close(r.copy);
    confman_close(r.client);
    return status;
}
