/* `confman project`: a team's project, its members and its keys. */
#include <string.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/changes.h"
#include "cli/cmd/access/auth_rpc.h"
#include "cli/cmd/access/notify.h"
#include "cli/cmd/access/project_key.h"
#include "cli/cmd/access/project_leaver.h"
#include "cli/cmd/access/project_metric.h"
#include "cli/cmd/access/project_review.h"
#include "cli/cmd/access/project_share.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/config/own_environment.h"
#include "cli/message.h"
#include "cli/request.h"
#include "cli/table.h"

/* ---- printing ---- */

static void print_words(const char *before, const json_t *words, const char *otherwise)
{
    fputs(before, stdout);
    for (size_t i = 0; i < json_array_size(words); i++) {
        fputs(i ? ", " : "", stdout);
        write_name(jsonr_string_to_span(json_array_get(words, i)));
    }
    puts(json_array_size(words) ? "" : otherwise);
}

static void print_settings(const json_t *project)
{
    const json_t *reviewed = json_object_get(project, "reviewed");
    print_template("configs       {name}/\nflags         {name}.\n"
                   "secrets       the namespace {name}, with a folder for each environment\n",
                   project);
    print_words("services      ", json_object_get(project, "services"), "none");
    print_template("              {service_environment} registers in the namespace default\n",
                   project);
    print_words("environments  ", json_object_get(project, "environments"), "none");
    print_words("review        ", reviewed, "none");
    if (json_array_size(reviewed))
        print_template("approvals     {approvals}\n", project);
    project_print_review(project);
}

static void print_members(const json_t *project)
{
    static const struct column columns[] = {
        { "USER", "%s", .field = "user" },
        { "ROLE", "\t%s", .field = "role" },
        { "ENVIRONMENT", "\t%s", .field = "environment", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(project, "members"), NULL);
}

static void print_project(const json_t *project)
{
    print_settings(project);
    if (json_array_size(json_object_get(project, "members"))) {
        putchar('\n');
        print_members(project);
    }
    if (json_array_size(json_object_get(project, "keys"))) {
        putchar('\n');
        project_print_keys(project);
    }
}

static void project_cells(struct table *t, const json_t *project)
{
    table_add_list_cell(t, json_object_get(project, "environments"));
    table_add_list_cell(t, json_object_get(project, "review"));
}

static void print_projects(const json_t *answer)
{
    static const struct column columns[] = {
        { "NAME", "%s", .field = "name" },
        { "ENVIRONMENTS", .pipe = "\t%s" },
        { "REVIEW", .pipe = "\t%s" },
        { "YOUR ROLE", "\t%s", .field = "role", .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(answer, "projects"), project_cells);
}

/* ---- create, set ---- */

static bool has_adopted(const json_t *project)
{
    const char *kind;
    json_t *count;
    json_object_foreach(json_object_get(project, "adopted"), kind, count)
    {
        if (json_integer_value(count))
            return true;
    }
    return false;
}

static void print_effects(const json_t *project)
{
    const json_t *environments = json_object_get(project, "created_environments"), *one;
    const json_t *roles = json_object_get(project, "other_roles");
    size_t i;
    if (json_array_size(environments))
        print_words("new environments: ", environments, "");
    if (has_adopted(project))
        print_template("adopts existing data: configs {configs}, flags {flags}, secrets {secrets}, "
                       "services {services}\n",
                       json_object_get(project, "adopted"));
    json_array_foreach(json_object_get(project, "gains_access"), i, one)
    {
        print_template("gains access: {user}{rule} as {role}\n", one);
    }
    if (json_array_size(roles))
        print_words("existing roles that keep their access: ", roles, "");
}

static void print_next_steps(const json_t *project)
{
    const char *name = jsonr_get_string(project, "name");
    const char *first =
        json_string_value(json_array_get(json_object_get(project, "environments"), 0));
    printf("\nNext:\n"
           "  export CONFMAN_PROJECT=%s\n"
           "  confman config set workers 8 --type number -e %s\n"
           "  confman project member add USER --as developer\n"
           "  confman project key add -e %s\n",
           name, first ? first : "ENVIRONMENT", first ? first : "ENVIRONMENT");
}

static void print_outcome(const json_t *project, bool creates)
{
    bool dry = jsonr_get_bool(project, "dry_run");
    if (dry)
        fputs(creates ? "dry run: would create" : "dry run: would change", stdout);
    else
        fputs(creates ? "created" : "changed", stdout);
    print_template(" project {name}\n", project);
    if (dry || terminal_stdout_is_tty())
        print_settings(project);
    print_effects(project);
    cli_print_missing_secrets(project);
    if (creates && !dry && terminal_stdout_is_tty())
        print_next_steps(project);
}

static bool names_a_setting(const struct options *o)
{
    for (int i = 0; o->verb->options[i]; i++)
        if (o->values[i].given.n && !strstr("dry-run force", o->verb->options[i]->name))
            return true;
    return false;
}

static int run_put(const struct options *o, struct arena *arena)
{
    bool creates = strcmp(o->args[0], "create") == 0;
    struct options put = *o;
    json_t *project;
    if (!creates && !names_a_setting(o))
        return cli_error(EXIT_USAGE, "project set: give a setting to change, such as --review; see "
                                     "confman help project set");
    put.precondition = creates ? "if-none-match" : "if-match";
    put.json = false;
    int status = project_check_git_options(o);
    if (status != EXIT_DONE)
        return status;
    status = request_ask(&put, arena, &project);
    if (!o->json)
        cli_print_warning(project);
    if (project && !o->json)
        print_outcome(project, creates);
    if (status == EXIT_DONE)
        status = project_add_git_key(o, project);
    if (project && o->json) {
        door_print(project, false);
        putchar('\n');
    }
    json_decref(project);
    return status;
}

/* ---- members, keys ---- */

static int run_list_part(const struct options *o, struct arena *arena)
{
    const char *field = strcmp(o->args[0], "key") == 0 ? "keys" : "members";
    json_t *project;
    int status = request_read(o, arena, &project);
    json_t *part = json_pack("{s:O*}", field, json_object_get(project, field));
    if (status == EXIT_DONE && !json_object_size(part)) {
        status = cli_error(EXIT_REFUSED, "an application's key may not list the %s of project %s",
                           field, o->args[2]);
    } else if (status == EXIT_DONE && o->json) {
        door_print(part, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        o->verb->print(part);
    }
    json_decref(part);
    json_decref(project);
    return status;
}

static int check_role(const struct options *o, struct cli_request *r)
{
    (void)r;
    if (option_given(o, "as"))
        return EXIT_DONE;
    return cli_error(EXIT_USAGE,
                     "project member add: give the role with --as viewer, auditor, developer, "
                     "approver or owner");
}

static int run_member(const struct options *o, struct arena *arena)
{
    struct options named = *o;
    if (option_given(o, "issuer") && !option_flag(o, "group"))
        return cli_error(EXIT_USAGE, "project member: --issuer needs --group");
    if (option_flag(o, "group"))
        named.args[3] = cli_group_name(o, o->args[3], arena);
    return cli_change_member(&named, arena);
}

/* ---- confman project ---- */

static const struct cli_option opt_environments = {
    "environments", OPTION_TEXT, "NAME,...",
    .text = "the project's environments; missing ones are created (default: dev,staging,prod)"
};
static const struct cli_option opt_review = {
    "review", OPTION_TEXT, "NAME,...",
    .text = "the environments in which a change needs approval; '' for none"
};
static const struct cli_option opt_approvals = {
    "approvals", OPTION_NUMBER, "N", .text = "how many approvals a change needs (default: 1)",
    .sends_zero = true
};
static const struct cli_option opt_services = {
    "services", OPTION_TEXT, "NAME,...",
    .text = "the services that the project may register (default: the project's name)"
};
static const struct cli_option opt_service_environment = {
    "service-environment", OPTION_TEXT, "NAME",
    .text = "the environment whose instances use the namespace default; the others use their own "
            "name (default: the first with review, or else the last)"
};
static const struct cli_option opt_narrow = {
    "force", OPTION_FLAG, .text = "allow ending the review of an environment, or removing one"
};
static const struct cli_option opt_owner = { "owner", OPTION_TEXT, "USER",
                                             .text = "the first owner" };
static const struct cli_option opt_as = {
    "as", OPTION_TEXT, "viewer|auditor|developer|approver|owner",
    .text = "a viewer reads; an auditor also reads the audit log and who has access; a developer "
            "writes, or proposes where review is needed; an approver also approves; an owner also "
            "manages members and keys"
};
static const struct cli_option opt_group = {
    "group", OPTION_FLAG,
    .text = "USER is a group of single sign-on, as the issuer's tokens name it"
};
static const struct cli_option opt_one_environment = {
    "environment", OPTION_TEXT, "NAME", .text = "restore only this environment, and no schemas"
};
static const struct cli_option opt_secrets = {
    "secrets", OPTION_FLAG,
    .text = "also restore the secrets, although an old one may have leaked; not with --draft or "
            "--rollout"
};
static const struct cli_option opt_from = {
    "from", OPTION_TEXT, "BACKUP",
    .text =
        "read the values from this backup, a file or an s3:// URL; without TIME, its newest ones"
};
static const struct cli_option opt_config_file = {
    "config-file", OPTION_TEXT, "FILE", .text = "a server's settings, whose seal opens the backup"
};

#define SETTINGS                                                                                   \
    "environments, review, approvals, services, service_environment, "                             \
    "emergencies, git_review, git_key"
#define SETTING_OPTIONS                                                                            \
    &opt_environments, &opt_review, &opt_approvals, &opt_services, &opt_service_environment,       \
        &opt_emergencies, &opt_git_review, &opt_git_key, &opt_git_issuer, &opt_git_subject,        \
        &opt_dry_run

static const struct cli_verb project_verbs[] = {
    { "create NAME", VERB_WRITES, run_put, .method = "PUT", .path = "/v1/projects/$1?dry_run",
      .body = "{" SETTINGS ", owner}",
      .text = "create a project, which adopts any data under its names; only root may",
      .options = { &opt_owner, SETTING_OPTIONS } },
    { "list", VERB_READS, .method = "GET", .path = "/v1/projects", .print = print_projects,
      .text = "list your projects" },
    { "show [PROJECT]", VERB_READS, .method = "GET", .path = "/v1/projects/$1",
      .names = { NAMES_PROJECT, .arg = 1 }, .print = print_project,
      .text = "show a project's settings, members and keys" },
    { "set [PROJECT]", VERB_WRITES, run_put, .method = "PUT",
      .path = "/v1/projects/$1?dry_run&force", .body = "{" SETTINGS "}",
      .names = { NAMES_PROJECT, .arg = 1 },
      .text = "change the settings that you give; only root may",
      .options = { SETTING_OPTIONS, &opt_narrow } },
    { "delete NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/projects/$1", .says = "OK",
      .text = "delete a project with its roles and its review rule; its data stays",
      .would = "delete project $1 with its roles and its review rule, and keep its data" },
    { "rollback [PROJECT] [TIME]", VERB_WRITES, cli_run_project_rollback,
      .names = { .kind = NAMES_FULL },
      .text = "restore the configs, flags, segments and schemas of a time or a revision, as one "
              "change; 1h means one hour ago. A flag that is off stays off",
      .options = { &opt_one_environment, &opt_secrets, &opt_from, &opt_backup_key,
                   &opt_backup_shares, &opt_config_file, &opt_backup_unencrypted, &opt_change_log,
                   &opt_dry_run, &opt_confirm, &opt_force, &opt_now, &opt_draft, &opt_rollout,
                   &opt_wait, &opt_watch, &opt_parts, &opt_emergency },
      .risk = "The project gets these values.", .confirms = true },
    { "member add [PROJECT] USER", VERB_WRITES, run_member, .method = "POST",
      .path = "/v1/projects/$2/members", .body = "{user=$3, role=--as}",
      .names = { NAMES_PROJECT, .arg = 2 }, .prepare = check_role,
      .text = "add a member, or change a member's role",
      .options = { &opt_as, &opt_group, &opt_group_issuer, &opt_rotate_keys, &opt_key_grace },
      .would = "make $3 a member of project $2" },
    { "member remove [PROJECT] USER", VERB_WRITES, run_member, .method = "DELETE",
      .path = "/v1/projects/$2/members?user=$3", .names = { NAMES_PROJECT, .arg = 2 },
      .text = "remove a member, and name the keys that the member has seen",
      .options = { &opt_group, &opt_group_issuer, &opt_rotate_keys, &opt_key_grace },
      .would = "remove $3 from project $2" },
    { "member list [PROJECT]", VERB_READS, run_list_part, .method = "GET",
      .path = "/v1/projects/$2", .names = { NAMES_PROJECT, .arg = 2 }, .print = print_members,
      .text = "list the members" },
    { "key add [PROJECT]", VERB_WRITES, .method = "POST", .path = "/v1/projects/$2/keys",
      .names = { NAMES_PROJECT, .arg = 2 }, .prepare = project_write_new_key,
      .print = project_print_new_key,
      .text = "create a key for an application, its browsers or a pipeline, and print it once",
      .options = { &opt_key_environment, &opt_key_ci, &opt_key_public, &opt_key_origin,
                   &opt_key_issuer, &opt_key_subject, &opt_key_name, &opt_key_ttl },
      .would = "add a key to project $2" },
    { "key set [PROJECT] NAME", VERB_WRITES, .method = "POST",
      .path = "/v1/projects/$2/keys?key=$3&action=set", .names = { NAMES_PROJECT, .arg = 2 },
      .prepare = project_write_origins, .says = "OK", .text = "replace the origins of a public key",
      .options = { &opt_key_origin, &opt_key_no_origins },
      .would = "replace the origins of key $3 of project $2" },
    { "key rotate [PROJECT] NAME", VERB_DESTROYS, .method = "POST",
      .path = "/v1/projects/$2/keys?key=$3&action=rotate", .body = "{grace_s=--grace, ttl_s=--ttl}",
      .names = { NAMES_PROJECT, .arg = 2 }, .print = project_print_new_key,
      .text = "replace a key, and print the new one", .options = { &opt_key_grace, &opt_key_ttl },
      .would = "replace key $3 of project $2 with a new one" },
    { "key remove [PROJECT] NAME", VERB_DESTROYS, .method = "DELETE",
      .path = "/v1/projects/$2/keys?key=$3", .names = { NAMES_PROJECT, .arg = 2 }, .says = "OK",
      .text = "revoke a key", .would = "revoke key $3 of project $2" },
    { "key list [PROJECT]", VERB_READS, run_list_part, .method = "GET", .path = "/v1/projects/$2",
      .names = { NAMES_PROJECT, .arg = 2 }, .print = project_print_keys, .text = "list the keys" },
    PROJECT_METRIC_VERBS,
    PROJECT_SHARE_VERBS,
    PROJECT_NOTIFY_VERBS,
    { HISTORY_VERB("[PROJECT]"), .names = { NAMES_PROJECT, .arg = 1 } },
    { 0 },
};

const struct cli_command project_command = {
    .name = "project",
    .group = GROUP_PROJECTS,
    .summary = "set up a team, with its members and keys",
    .text = "a project owns a team's configs, flags, secrets and services, and its owners manage "
            "its members and keys. Select one with --project, CONFMAN_PROJECT or confman context "
            "set. You can then leave out PROJECT, and other commands accept short names",
    .example = "confman project create shop --environments dev,staging,prod --review prod --owner "
               "ann",
    .verbs = project_verbs,
};
