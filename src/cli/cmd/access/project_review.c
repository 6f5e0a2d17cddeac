/* Sets and prints what root allows a project in place of its review. */
#include "cli/cmd/access/project_review.h"
#include <string.h>
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

const struct cli_option opt_emergencies = {
    "emergencies", OPTION_TEXT, "rollback|any",
    .text = "what an approver may change alone with --emergency (default: rollback)"
};
const struct cli_option opt_git_review = {
    "git-review", OPTION_TEXT, "NAME,...",
    .text = "the environments that only one CI key writes, so that the pull request is the review; "
            "'' for none"
};
const struct cli_option opt_git_key = {
    "git-key", OPTION_TEXT, "NAME",
    .text = "the name of that key, which only root can create, rotate or bind (default: git)"
};

const struct cli_option opt_git_issuer = {
    "issuer", OPTION_TEXT, "NAME",
    .text = "bind that key to a CI identity of this issuer; otherwise a new key is printed once"
};
const struct cli_option opt_git_subject = { "subject", OPTION_TEXT, "TEXT",
                                            .text = "the subject of that identity's tokens" };

static bool asks_for_git(const struct options *o)
{
    return option_text_or(o, "git-review", "")[0] || option_given(o, "git-key");
}

static json_t *try_get(const struct options *o, const char *route, const char *name)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, route);
    path_add(&path, name, "");
    json_t *answer = door_try_latest(o, &path);
    buf_close(&path);
    return answer;
}

static bool lists(const json_t *answer, const char *field, const char *name)
{
    const json_t *items = json_object_get(answer, field);
    bool found = false;
    for (size_t i = 0; i < json_array_size(items); i++)
        found |= strcmp(jsonr_get_string(json_array_get(items, i), "name"), name) == 0;
    return found;
}

/* The key is added by a second request, so its likely mistakes are found before the first. */
int project_check_git_options(const struct options *o)
{
    const char *issuer = option_text(o, "issuer");
    if (!issuer && !option_given(o, "subject"))
        return EXIT_DONE;
    if (!issuer || !option_text_or(o, "subject", "")[0] || !asks_for_git(o))
        return cli_error(EXIT_USAGE,
                         "project %s: --issuer and --subject name the identity that "
                         "writes for Git; give both, with --git-review",
                         o->args[0]);
    json_t *all = try_get(o, "/v1/issuers", "");
    bool is_unknown = all && !lists(all, "issuers", issuer);
    json_decref(all);
    return is_unknown
               ? cli_error(EXIT_REFUSED, "there is no issuer %s; see confman issuer list", issuer)
               : EXIT_DONE;
}

int project_add_git_key(const struct options *o, json_t *project)
{
    const char *name = jsonr_get_string(project, "name"),
               *key = jsonr_get_string(project, "git_key");
    if (!asks_for_git(o) || !key[0] || jsonr_get_bool(project, "dry_run"))
        return EXIT_DONE;
    json_t *answer = try_get(o, "/v1/projects/", name);
    bool exists = lists(answer, "keys", key);
    json_decref(answer);
    if (exists && !option_given(o, "issuer"))
        return EXIT_DONE;
    struct buf path, body;
    struct jsonw w = { .out = &body };
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_format(&path, "/v1/projects/%s/keys", name);
    jsonw_object(&w);
    jsonw_put_string(&w, "role", "ci");
    jsonw_put_string(&w, "name", key);
    jsonw_put_string_if_set(&w, "issuer", option_text(o, "issuer"));
    jsonw_put_string_if_set(&w, "subject", option_text(o, "subject"));
    jsonw_object_end(&w);
    int status = door_read(o, "POST", &path, buf_all(&body), &answer);
    if (status != EXIT_DONE)
        cli_error(status,
                  "the project is saved, but its key for Git was not added: confman project "
                  "key add %s --ci --name %s",
                  name, key);
    else if (o->json)
        json_object_set(project, "new_key", answer);
    else
        print_template(json_object_get(answer, "key")
                           ? "the key {name} writes for Git, and is shown only once:\n{key}\n"
                           : "the key {name} writes for Git: a token of {subject}, with the "
                             "audience {audience}\n",
                       answer);
    json_decref(answer);
    buf_close(&path);
    buf_close(&body);
    return status;
}

void project_print_review(const json_t *project)
{
    const json_t *git = json_object_get(project, "git_review");
    const json_t *drafts = json_object_get(project, "unreviewed_emergencies");
    for (size_t i = 0; i < json_array_size(git); i++)
        printf("%s%s", i ? ", " : "Git review    ",
               terminal_escape_single_line(json_string_value(json_array_get(git, i))));
    if (git)
        print_template(", which only the key {git_key} writes\n", project);
    if (json_object_get(project, "emergencies"))
        puts("emergencies   any change");
    for (size_t i = 0; i < json_array_size(drafts); i++) {
        long long id = json_integer_value(json_array_get(drafts, i));
        printf("%-14semergency change %lld awaits its review: confman draft show %lld\n",
               i ? "" : "UNREVIEWED", id, id);
    }
}
