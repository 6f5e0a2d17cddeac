/* `confman role grant|revoke`: rights as people say them, over the REST door. */
#include <string.h>
#include "base/text.h"
#include "cli/changes.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"

enum { PATH_BYTES = 4096 };

static bool path_of(const char *role, const char *action, char *out)
{
    struct buf name;
    buf_open(&name, &cli_heap);
    path_add(&name, role, "");
    int n = snprintf(out, PATH_BYTES, "/v1/roles/%.*s?action=%s", SPAN_ARG(buf_all(&name)), action);
    buf_close(&name);
    return n < PATH_BYTES;
}

/* A new role's name may be mistyped. */
static void note_side_effects(const char *role, struct span answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json;
    if (jsonr_parse_file_contents(answer, false, &json, why) != ERR_OK)
        return;
    if (jsonr_get_bool(json, "created"))
        fprintf(stderr, "note: role %s did not exist and was created\n", role);
    cli_print_warning(json);
    json_decref(json);
}

/* False also if the server does not say. */
static bool is_missing_role(const struct options *o, const char *role)
{
    struct buf path;
    const json_t *one;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/roles");
    json_t *list = door_try_latest(o, &path);
    bool missing = json_is_array(json_object_get(list, "roles"));
    json_array_foreach(json_object_get(list, "roles"), i, one)
    {
        missing = missing && strcmp(jsonr_get_string(one, "name"), role) != 0;
    }
    json_decref(list);
    buf_close(&path);
    return missing;
}

static void describe(const struct options *o, const char *scope, const char *place,
                     const char *prefix)
{
    bool grants = strcmp(o->args[0], "grant") == 0;
    dry_run_set_description("%s %s on the prefix \"%s\" %s role %s (--%s %s)", o->args[0],
                            option_text(o, "verbs"), prefix, grants ? "to" : "from", o->args[1],
                            scope, place);
    if (grants && is_missing_role(o, o->args[1]))
        dry_run_add_detail("role %s does not exist, and would be created", o->args[1]);
}

static const char *find_scope(const struct options *o)
{
    if (option_text(o, "environment"))
        return "environment";
    return option_text(o, "services") ? "services" : "namespace";
}

static void note_names(const struct options *o, const char *prefix)
{
    if (option_text(o, "environment"))
        cli_warn_if_unknown_environment(o, option_text(o, "environment"));
    cli_warn_if_name_contains_asterisk(prefix);
}

static int check_options(const struct options *o)
{
    int places = (option_text(o, "environment") != NULL) + (option_text(o, "namespace") != NULL) +
                 (option_text(o, "services") != NULL);
    if (places != 1)
        return cli_error(EXIT_USAGE,
                         "role %s: give exactly one of --environment ENV (configs and flags), "
                         "--namespace NS (secrets) and --services NS",
                         o->args[0]);
    const char *kind = option_text(o, "kind");
    if (kind && (option_text(o, "environment") ||
                 strcmp(kind, option_text(o, "services") ? "service" : "secret") != 0))
        return cli_error(EXIT_USAGE,
                         "role %s: --kind is secret or service, and goes with --namespace",
                         o->args[0]);
    if (!option_text(o, "verbs"))
        return cli_error(EXIT_USAGE, "role %s: give the verbs, such as --verbs read,write",
                         o->args[0]);
    return EXIT_DONE;
}

int cli_grant(const struct options *o, struct arena *arena)
{
    char path[PATH_BYTES];
    struct buf b;
    struct jsonw w;
    struct span answer = SPAN_NONE;
    const char *place = option_text(o, "environment")
                            ? option_text(o, "environment")
                            : option_text_or(o, "services", option_text(o, "namespace"));
    if (check_options(o) != EXIT_DONE)
        return EXIT_USAGE;
    if (!path_of(o->args[1], o->args[0], path))
        return cli_error(EXIT_USAGE, "role %s: the name is too long", o->args[0]);
    const char *prefix = o->n_args == 3 ? o->args[2] : "";
    const char *scope = find_scope(o);
    if (option_text(o, "services")) { /* The server stores these names in lower case. */
        place = arena_text(arena, ascii_lower_copy(span_text(place), arena));
        prefix = arena_text(arena, ascii_lower_copy(span_text(prefix), arena));
    }
    if (dry_run_is_active())
        describe(o, scope, place, prefix);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w, scope, place);
    jsonw_put_string(&w, "prefix", prefix);
    jsonw_name(&w, "verbs");
    cli_words(&w, option_text(o, "verbs"));
    jsonw_object_end(&w);
    struct client *c = client_borrow(o);
    int status = c ? client_http(c, "POST", path, buf_all(&b), &answer) : EXIT_UNREACHABLE;
    if (status == EXIT_DONE && o->json)
        printf("%.*s\n", SPAN_ARG(answer));
    else if (status == EXIT_DONE)
        puts("OK");
    if (status == EXIT_DONE)
        note_side_effects(o->args[1], answer);
    if (c)
        client_release(c);
    bool accepted = status == EXIT_DONE || status == EXIT_DRY_RUN;
    if (accepted && strcmp(o->args[0], "grant") == 0)
        note_names(o, prefix);
    buf_close(&b);
    return status;
}
