/* Names the keys and the environment that a removed or demoted member leaves, and rotates keys. */
#include "cli/cmd/access/project_leaver.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"

const struct cli_option opt_rotate_keys = {
    "rotate-keys", OPTION_FLAG,
    .text = "if the member loses a role, replace the keys that the member has seen, and print the "
            "new ones"
};

static bool has_secret(const json_t *key)
{
    return !json_object_get(key, "subject");
}

static void warn_of_key_seen_by(const struct options *o, const json_t *key, const char *user)
{
    const char *name = jsonr_get_string(key, "name");
    if (!has_secret(key)) {
        cli_error(EXIT_DONE,
                  "warning: %s has bound the key %s; if that person controls its subject, run "
                  "confman project key remove %s %s",
                  terminal_escape_single_line(user), name, o->args[2], name);
        return;
    }
    cli_error(EXIT_DONE,
              "warning: %s has seen the key %s, which still works; an owner replaces it with "
              "confman project key rotate %s %s",
              terminal_escape_single_line(user), name, o->args[2], name);
}

static void warn_of_key(const struct options *o, const json_t *key)
{
    const json_t *first = json_array_get(json_object_get(key, "seen_by"), 0);
    warn_of_key_seen_by(o, key, json_string_value(first));
}

static void warn_of_environment(const struct options *o, const json_t *environment)
{
    const char *name = jsonr_get_string(environment, "name");
    cli_error(EXIT_DONE,
              "warning: %s leaves the personal environment %s behind; remove it with confman "
              "environment remove %s --project %s",
              terminal_escape_single_line(jsonr_get_string(environment, "created_by")), name, name,
              o->args[2]);
}

static bool is_held_by(const json_t *key, const char *user)
{
    const json_t *holders = json_object_get(key, "holders");
    for (size_t i = 0; i < json_array_size(holders); i++)
        if (span_is(jsonr_string_to_span(json_array_get(holders, i)), user))
            return true;
    return false;
}

/* The response to a dry run names nothing, so this reads the project's keys and environments. */
static void warn_in_dry_run(const struct options *o, struct arena *arena)
{
    const char *user = o->args[3];
    struct buf path;
    json_t *one;
    size_t i;
    buf_open(&path, arena->alloc);
    buf_format(&path, "/v1/projects/%s", o->args[2]);
    json_t *project = door_try(o, "GET", &path, SPAN_NONE);
    buf_reset(&path);
    buf_format(&path, "/v1/projects/%s/environments", o->args[2]);
    json_t *list = door_try(o, "GET", &path, SPAN_NONE);
    fflush(stdout);
    bool muted = cli_mute_errors(false);
    json_array_foreach(json_object_get(list, "environments"), i, one)
    {
        if (jsonr_get_bool(one, "personal") && span_is(jsonr_get_text(one, "created_by"), user))
            warn_of_environment(o, one);
    }
    json_array_foreach(json_object_get(project, "keys"), i, one)
    {
        if (is_held_by(one, user) && !jsonr_get_bool(one, "disabled") &&
            !span_is(jsonr_get_text(one, "role"), "public"))
            warn_of_key_seen_by(o, one, user);
    }
    cli_mute_errors(muted);
    json_decref(list);
    json_decref(project);
    buf_close(&path);
}

/* A new key is shown only once, so it is printed before the next rotation can fail. */
static int rotate(const struct options *o, json_t *key, struct arena *arena)
{
    struct buf path, body;
    json_t *made = NULL;
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_format(&path, "/v1/projects/%s/keys?action=rotate", o->args[2]);
    path_query(&path, "key", jsonr_get_string(key, "name"));
    buf_format(&body, "{\"grace_s\":%lld}", (long long)option_number(o, "grace"));
    int status = door_read(o, "POST", &path, buf_all(&body), &made);
    if (status == EXIT_DONE)
        json_object_set(key, "key", json_object_get(made, "key"));
    if (status == EXIT_DONE && !o->json)
        print_template("{name}\t{key}\n", key);
    json_decref(made);
    buf_close(&body);
    buf_close(&path);
    return status;
}

/* A rotation stops the programs that use the key, so --yes does not imply it. */
static bool wants_rotation(const struct options *o, const json_t *keys)
{
    bool told = option_flag(o, "rotate-keys"), any = false;
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const json_t *key = json_array_get(keys, i);
        any |= has_secret(key);
        if (!told || !has_secret(key))
            warn_of_key(o, key);
    }
    if (told)
        return true;
    return any && cli_needs_confirmation(o) &&
           cli_ask(option_number(o, "grace")
                       ? "Rotate them now? The old ones work until --grace has passed."
                       : "Rotate them now? Programs that use the old ones are refused at once.");
}

int cli_change_member(const struct options *o, struct arena *arena)
{
    json_t *answer, *key;
    size_t i;
    if (option_given(o, "grace") && !option_flag(o, "rotate-keys") && !cli_needs_confirmation(o))
        return cli_error(EXIT_USAGE, "project member: --grace needs --rotate-keys");
    int status = request_read(o, arena, &answer);
    json_t *keys = json_object_get(answer, "seen_keys");
    const json_t *left = json_object_get(answer, "left_environments");
    if (status == EXIT_DRY_RUN && strcmp(o->args[1], "remove") == 0)
        warn_in_dry_run(o, arena);
    if (status != EXIT_DONE) {
        json_decref(answer);
        return status;
    }
    if (!o->json)
        puts("OK");
    fflush(stdout);
    for (i = 0; i < json_array_size(left); i++)
        warn_of_environment(o, json_array_get(left, i));
    bool rotates = wants_rotation(o, keys);
    json_array_foreach(keys, i, key)
    {
        int result = rotates && has_secret(key) ? rotate(o, key, arena) : EXIT_DONE;
        if (result != EXIT_DONE) {
            warn_of_key(o, key);
            status = result;
        }
    }
    if (o->json) {
        door_print(answer, false);
        putchar('\n');
    }
    json_decref(answer);
    return status;
}
