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

/* A new role's name may be mistyped. The server's other warnings repeat check_revocation's. */
static void note_side_effects(const char *role, struct span answer)
{
    char why[JSONR_WHY_MAX];
    json_t *json;
    if (jsonr_parse_file_contents(answer, false, &json, why) != ERR_OK)
        return;
    if (jsonr_get_bool(json, "created"))
        fprintf(stderr, "note: role %s did not exist and was created\n", role);
    if (strstr(jsonr_get_string(json, "warning"), "also loses"))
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

/* True if the grant includes one of the verbs in the comma-separated list. */
static bool has_any_verb(const json_t *grant, const char *list)
{
    char verb[16];
    const json_t *held;
    size_t i;
    for (size_t n; *list; list += n + (list[n] != 0)) {
        n = strcspn(list, ", ");
        snprintf(verb, sizeof(verb), "%.*s", (int)n, list);
        json_array_foreach(json_object_get(grant, "verbs"), i, held)
        {
            if (span_is(jsonr_string_to_span(held), verb) ||
                (span_is(jsonr_string_to_span(held), "write") &&
                 space_separated_list_contains("propose approve put delete publish", verb)))
                return true;
        }
    }
    return false;
}

/* Counts the role's write permissions whose `field` starts with `root`. Sets *held if one of them
 * continues with exactly `name`. */
static size_t count_writable(const json_t *role, const char *field, struct span root,
                             const char *name, bool *held)
{
    const json_t *p;
    size_t i, n = 0;
    *held = false;
    json_array_foreach(json_object_get(role, "permissions"), i, p)
    {
        struct span key = span_text(jsonr_get_string(p, field));
        if (strcmp(jsonr_get_string(p, "right"), "readwrite") != 0 || !span_starts(key, root))
            continue;
        n++;
        *held = *held || span_is(span_from(key, root.len), name);
    }
    return n;
}

/* True if the revocation removes a grant of admin, which a role's "grants" do not list. Warns if
 * other grants may lose permissions with it; see revoked_ranges in api/rest/access/grant.c. */
static bool check_admin_revocation(const struct options *o, const json_t *role, const char *place,
                                   const char *prefix)
{
    bool has_place, has_prefix;
    if (!strstr(option_text(o, "verbs"), "admin") || option_text(o, "services"))
        return false;
    if (option_text(o, "namespace"))
        return count_writable(role, "key", SPAN("confman/seal/"), place, &has_place) && has_place;
    size_t places = count_writable(role, "key", SPAN("confman/env/"), place, &has_place);
    size_t prefixes = count_writable(role, "prefix", SPAN("confman/schema/"), prefix, &has_prefix);
    if (has_place && !has_prefix && prefixes)
        cli_error(EXIT_DONE,
                  "warning: role %s keeps admin on environment %s; to remove that, revoke admin "
                  "there with the prefixes whose schemas the role can write",
                  o->args[1], place);
    if (!has_place || !has_prefix)
        return (has_place && !prefixes) || (has_prefix && !places);
    if (places > 1 && prefixes > 1)
        cli_error(EXIT_DONE,
                  "warning: role %s loses admin on environment %s and on the schemas of \"%s\", "
                  "even if its other grants of admin include them; grant those again",
                  o->args[1], place, prefix);
    return true;
}

/* Revoking read or reveal removes every verb except admin. */
static void warn_if_admin_remains(const struct options *o, const json_t *role, const char *scope,
                                  const char *place)
{
    const char *verbs = option_text(o, "verbs");
    bool secrets = option_text(o, "namespace") != NULL, held;
    if (option_text(o, "services") || strstr(verbs, "admin") ||
        !strstr(verbs, secrets ? "reveal" : "read"))
        return;
    count_writable(role, "key", secrets ? SPAN("confman/seal/") : SPAN("confman/env/"), place,
                   &held);
    if (held)
        cli_error(EXIT_DONE, "warning: role %s keeps admin on %s %s; revoke it with --verbs admin",
                  o->args[1], scope, place);
}

/* Revoking a verb for drafts can remove put and delete; see verbs_that_include in
 * api/rest/access/grant.c. */
static void note_lost_put_and_delete(const struct options *o, const json_t *role, const char *place,
                                     const char *prefix)
{
    const char *verbs = option_text(o, "verbs");
    const json_t *grant;
    bool can_put = false, can_delete = false;
    size_t i;
    if (strstr(verbs, "write") || strstr(verbs, "put") || strstr(verbs, "delete") ||
        !(strstr(verbs, "approve") || strstr(verbs, "publish") || strstr(verbs, "propose")))
        return;
    json_array_foreach(json_object_get(role, "grants"), i, grant)
    {
        if (strcmp(jsonr_get_string(grant, "environment"), place) != 0 ||
            strcmp(jsonr_get_string(grant, "prefix"), prefix) != 0)
            continue;
        can_put |= has_any_verb(grant, "put");
        can_delete |= has_any_verb(grant, "delete");
    }
    if (can_put && can_delete)
        fprintf(stderr,
                "note: put and delete together count as write, so role %s loses both; grant the "
                "verbs that it should keep\n",
                o->args[1]);
}

/* A revocation removes only the grant with exactly this prefix, and the server accepts it even if
 * there is none. This keeps "OK" from suggesting that the role has lost what it still has. */
static int check_revocation(const struct options *o, const char *scope, const char *place,
                            const char *prefix)
{
    struct buf path;
    const char *wider = NULL, *narrower = NULL;
    const json_t *grant;
    bool loses_write = false;
    size_t i;
    int status = EXIT_DONE;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/roles/");
    path_add(&path, o->args[1], "");
    json_t *role = door_try_latest(o, &path);
    buf_close(&path);
    bool exists = check_admin_revocation(o, role, place, prefix);
    json_array_foreach(json_object_get(role, "grants"), i, grant)
    {
        const char *granted = jsonr_get_string(grant, "prefix");
        if (strcmp(jsonr_get_string(grant, scope), place) != 0)
            continue;
        loses_write |= strcmp(granted, prefix) == 0 && has_any_verb(grant, "write") &&
                       has_any_verb(grant, option_text(o, "verbs")) &&
                       !strstr(option_text(o, "verbs"), "write");
        if (strcmp(granted, prefix) == 0)
            exists = true;
        else if (strncmp(granted, prefix, strlen(granted)) == 0 &&
                 has_any_verb(grant, option_text(o, "verbs")))
            wider = granted;
        else if (strncmp(granted, prefix, strlen(prefix)) == 0 &&
                 has_any_verb(grant, option_text(o, "verbs")))
            narrower = granted;
    }
    if (wider)
        status = cli_error(exists ? EXIT_DONE : EXIT_REFUSED,
                           "%s: role %s keeps access to \"%s\" through its grant on \"%s\"; "
                           "revoke that one, and grant narrower prefixes instead",
                           exists ? "warning" : "nothing was revoked", o->args[1], prefix, wider);
    else if (narrower)
        cli_error(EXIT_DONE, "warning: role %s keeps its grant on \"%s\"; revoke that one too",
                  o->args[1], narrower);
    else if (role && !exists)
        cli_error(EXIT_DONE,
                  "warning: role %s has no grant on \"%s\" with --%s %s; see confman role get %s",
                  o->args[1], prefix, scope, place, o->args[1]);
    warn_if_admin_remains(o, role, scope, place);
    if (loses_write)
        fprintf(stderr,
                "note: write includes %s, so role %s loses write too; grant the verbs that it "
                "should keep\n",
                option_text(o, "verbs"), o->args[1]);
    else
        note_lost_put_and_delete(o, role, place, prefix);
    json_decref(role);
    return status;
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
    if (strcmp(o->args[0], "revoke") == 0 && check_revocation(o, scope, place, prefix) != EXIT_DONE)
        return EXIT_REFUSED;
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
    struct client *c = client_open(o);
    int status = c ? client_http(c, "POST", path, buf_all(&b), &answer) : EXIT_UNREACHABLE;
    if (status == EXIT_DONE && o->json)
        printf("%.*s\n", SPAN_ARG(answer));
    else if (status == EXIT_DONE)
        puts("OK");
    if (status == EXIT_DONE)
        note_side_effects(o->args[1], answer);
    if (c)
        client_close(c);
    bool accepted = status == EXIT_DONE || status == EXIT_DRY_RUN;
    if (accepted && strcmp(o->args[0], "grant") == 0)
        note_names(o, prefix);
    buf_close(&b);
    return status;
}
