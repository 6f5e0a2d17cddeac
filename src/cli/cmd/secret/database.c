/* `confman database` and `confman rotation`. */
#include <string.h>
#include "base/text.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

/* ---- databases ---- */

/* Each --allow is FOLDER=ACCOUNT,... A folder may be given several times. */
static int write_allowed(const struct option_list *list, struct arena *arena, struct jsonw *w)
{
    json_t *all = json_object();
    int status = EXIT_DONE;
    for (int i = 0; i < list->n && status == EXIT_DONE; i++) {
        struct span accounts = span_text(list->items[i]);
        const char *folder = arena_text(arena, span_cut(&accounts, '='));
        if (!strchr(list->items[i], '='))
            status = cli_error(EXIT_USAGE, "--allow takes FOLDER=ACCOUNT,..., such as "
                                           "shop/prod=shop_a,shop_b");
        if (!json_object_get(all, folder))
            json_object_set_new(all, folder, json_array());
        while (accounts.len)
            json_array_append_new(json_object_get(all, folder),
                                  jsonr_new_string(span_cut(&accounts, ',')));
    }
    jsonw_put_object(w, "allow");
    jsonw_put_members(w, all);
    jsonw_object_end(w);
    json_decref(all);
    return status;
}

static int prepare_database(const struct options *o, struct cli_request *r)
{
    const char *file = option_text(o, "admin-password-file");
    struct buf password;
    struct jsonw w;
    int status = EXIT_DONE;
    buf_open(&password, &cli_heap);
    if (file || option_given(o, "admin"))
        status =
            credentials_password(file, "the password of the database's account", false, &password);
    jsonw_open(&w, &r->body);
    jsonw_object(&w);
    jsonw_put_string_if_set(&w, "url", option_text(o, "url"));
    jsonw_put_string_if_set(&w, "user", option_text(o, "admin"));
    jsonw_put_text_if_set(&w, "password", buf_all(&password));
    if (status == EXIT_DONE && option_given(o, "allow"))
        status = write_allowed(option_list(o, "allow"), r->arena, &w);
    jsonw_object_end(&w);
    buf_close_wiped(&password);
    return status;
}

static void print_database(const json_t *d)
{
    const char *folder;
    json_t *accounts, *account;
    size_t i;
    print_template(jsonr_get_bool(d, "paused") ? "{name}: {url} as {user}, paused after a restore\n"
                                               : "{name}: {url} as {user}\n",
                   d);
    json_object_foreach(json_object_get(d, "allow"), folder, accounts)
    {
        fputs("  ", stdout);
        write_name(span_text(folder));
        json_array_foreach(accounts, i, account)
        {
            fputs(i ? ", " : " may rotate ", stdout);
            write_name(jsonr_string_to_span(account));
        }
        putchar('\n');
    }
}

static void print_databases(const json_t *answer)
{
    json_t *d;
    size_t i;
    json_array_foreach(json_object_get(answer, "databases"), i, d) print_database(d);
}

static void print_resumed(const json_t *answer)
{
    json_t *account;
    size_t i;
    print_template("database {name} is resumed\n", answer);
    json_array_foreach(json_object_get(answer, "unknown_accounts"), i, account)
    {
        fputs(i ? "  "
                : "confman does not manage these accounts. Most are probably your own; a lease "
                  "whose record was lost has a name that starts with v- by default:\n  ",
              stdout);
        print_name(jsonr_string_to_span(account));
    }
}

/* ---- the leases of dynamic accounts ---- */

#define LEASES "/v1/vault/sys/leases/"

static void print_leases(const json_t *answer)
{
    static const struct column columns[] = {
        { "ID", "%s", .field = "id" },
        { "ACCOUNT", "\t%s", .field = "account" },
        { "USER", "\t%s", .field = "user", .otherwise = "-" },
        { "STATE", "\t%s", .field = "state" },
        { "EXPIRES", "\t%s", .field = "expires", .kind = COLUMN_TIME },
        { "ERROR", "\t%s", .field = "error", .optional = true, .last = true },
        { 0 },
    };
    const json_t *data = json_object_get(answer, "data");
    table_print(columns, NULL, json_object_get(data, "leases"), NULL);
    if (jsonr_get_bool(data, "more"))
        cli_error(EXIT_DONE,
                  "warning: there are more leases; name a role, as in database/creds/ROLE");
}

/* Vault's API reports success for the revocation of a lease that does not exist, so a mistyped ID
 * is caught here. *out is the lease, or the first one below the prefix. */
static int find_lease(const struct options *o, bool is_prefix, json_t **out)
{
    struct buf path;
    json_t *answer = NULL;
    buf_open(&path, &cli_heap);
    buf_text(&path, LEASES "accounts/");
    path_add(&path, o->args[2], "/");
    int status = door_read(o, "GET", &path, SPAN_NONE, &answer);
    *out =
        json_incref(json_array_get(json_object_get(json_object_get(answer, "data"), "leases"), 0));
    json_decref(answer);
    buf_close(&path);
    if (status == EXIT_DONE &&
        !(*out && (is_prefix || span_is(jsonr_get_text(*out, "id"), o->args[2]))))
        return cli_error(EXIT_REFUSED,
                         "there is no lease %s%s that you may see; see confman database lease list",
                         is_prefix ? "below " : "", o->args[2]);
    return status;
}

static int run_get_lease(const struct options *o, struct arena *arena)
{
    json_t *lease;
    int status = find_lease(o, false, &lease);
    (void)arena;
    if (status == EXIT_DONE && o->json) {
        door_print(lease, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        print_template("{id}: {state}, account {account} in database {database}\n", lease);
        print_template(jsonr_get_text(lease, "user").len ? "  issued to {user}" : "  issued",
                       lease);
        print_template(" at {issued}, expires at {expires}\n", lease);
        if (json_object_get(lease, "error"))
            print_template("  error: {error}\n", lease);
    }
    json_decref(lease);
    return status;
}

/* Vault's API has no dry run, so one ends here. */
static int check_lease(const struct options *o, bool is_prefix)
{
    json_t *lease;
    int status = find_lease(o, is_prefix, &lease);
    json_decref(lease);
    return status == EXIT_DONE && dry_run_is_active()
               ? dry_run_print("permissions, and the database's answer")
               : status;
}

static int prepare_renewal(const struct options *o, struct cli_request *r)
{
    (void)r;
    return check_lease(o, false);
}

static int prepare_revocation(const struct options *o, struct cli_request *r)
{
    bool is_prefix = option_flag(o, "prefix");
    if (is_prefix || option_flag(o, "force")) {
        buf_reset(&r->path);
        buf_format(&r->path, LEASES "revoke-%s/", option_flag(o, "force") ? "force" : "prefix");
        path_add(&r->path, o->args[2], "/");
    }
    return check_lease(o, is_prefix);
}

static const struct cli_option opt_lease_ttl = {
    "ttl", OPTION_TEXT, "DURATION",
    .text = "from now, within the role's max_ttl (default: the role's default_ttl)"
};
static const struct cli_option opt_lease_prefix = {
    "prefix", OPTION_FLAG, .text = "revoke all leases below ID, such as database/creds/ROLE"
};
static const struct cli_option opt_lease_force = {
    "force", OPTION_FLAG,
    .text = "forget a lease whose account cannot be dropped; the account may go on working"
};

/* ---- the verbs of `database` ---- */

static const struct cli_option opt_url = {
    "url", OPTION_TEXT, "URL", .text = "postgres://HOST:PORT/NAME or mysql://..., without a login"
};
static const struct cli_option opt_admin = {
    "admin", OPTION_TEXT, "USER",
    .text = "an account that may change passwords (default: that of another database of the server)"
};
static const struct cli_option opt_admin_password = {
    "admin-password-file", OPTION_TEXT, "FILE",
    .text = "read its password from this file, or - for standard input (default: ask)"
};
static const struct cli_option opt_allow = {
    "allow", OPTION_LIST, "FOLDER=ACCOUNTS",
    .text = "let those who may write a project or a folder of secrets rotate these accounts, as in "
            "shop/prod=shop_a,shop_b; replaces the earlier list"
};

static const struct cli_verb database_verbs[] = {
    { "list", VERB_READS, .method = "GET", .path = "/v1/databases", .print = print_databases,
      .text = "list the databases" },
    { "get NAME", VERB_READS, .method = "GET", .path = "/v1/databases/$1*", .print = print_database,
      .text = "show a database" },
    { "set NAME", VERB_WRITES, .method = "PUT", .path = "/v1/databases/$1*",
      .prepare = prepare_database, .print = print_database, .patient = true,
      .text = "add or change a database, after logging in to it",
      .options = { &opt_url, &opt_admin, &opt_admin_password, &opt_allow },
      .would = "set database $1" },
    { "rotate NAME", VERB_DESTROYS, .method = "POST", .path = "/v1/databases/$1*?action=rotate",
      .says = "only confman knows the password of {user}", .patient = true,
      .text = "replace the administrative password with one that only confman knows",
      .would = "replace the administrative password of database $1" },
    { "resume NAME", VERB_WRITES, .method = "POST", .path = "/v1/databases/$1*?action=resume",
      .print = print_resumed, .patient = true,
      .text = "after a restore, publish passwords that work, and list unmanaged accounts",
      .would = "resume database $1",
      .risk = "If the original cluster still runs, its applications lose their passwords." },
    { "delete NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/databases/$1*", .says = "OK",
      .text = "forget a database and its administrative password", .would = "forget database $1" },
    { "lease list [PREFIX]", VERB_READS, .method = "GET", .path = LEASES "accounts/$2*",
      .print = print_leases, .text = "list the leases of dynamic accounts that you may revoke" },
    { "lease get ID", VERB_READS, run_get_lease, .text = "show a lease" },
    { "lease renew ID", VERB_WRITES, .method = "POST", .path = LEASES "renew/$2*",
      .body = "{increment=--ttl}", .prepare = prepare_renewal,
      .says = "the lease expires in {lease_duration} seconds", .patient = true,
      .text = "extend a lease", .options = { &opt_lease_ttl }, .would = "renew lease $2" },
    { "lease revoke ID", VERB_DESTROYS, .method = "POST", .path = LEASES "revoke/$2*",
      .prepare = prepare_revocation, .says = "OK", .patient = true,
      .text = "end a lease, and wait until its account is dropped",
      .options = { &opt_lease_prefix, &opt_lease_force },
      .would = "revoke lease $2, and drop its account" },
    { 0 },
};

const struct cli_command database_command = {
    .name = "database",
    .group = GROUP_FEATURES,
    .summary = "manage databases, and the leases of their accounts",
    .text = "manage the databases in which confman changes passwords, which only root may do. The "
            "lease verbs are for the dynamic accounts of Vault's API, and any user may run them",
    .example = "confman database set main --url postgres://db:5432/shop --admin manager",
    .verbs = database_verbs,
};

/* ---- rotations ---- */

static void print_rotation(const json_t *r)
{
    json_t *holder;
    size_t i;
    bool of_secret = json_object_get(r, "path") != NULL;
    print_template(of_secret ? "{namespace}/{path}" : "{name}", r);
    print_template(": {state}, database {database}", r);
    if (json_object_get(r, "account"))
        print_template(of_secret ? ", account {account} in version {version} since {rotated}"
                                 : ", account {account} since {rotated}",
                       r);
    putchar('\n');
    if (jsonr_get_bool(r, "requested"))
        puts("  the next rotation is requested, and starts as soon as it is safe");
    else if (span_is(jsonr_get_text(r, "state"), "preparing"))
        puts("  the next rotation has started, and has not published its password yet");
    else if (json_object_get(r, "next"))
        print_template("  next rotation: {next}\n", r);
    if (json_object_get(r, "grace_ends"))
        print_template("  the old password stays valid at least until {grace_ends}\n", r);
    json_array_foreach(json_object_get(r, "waiting_for"), i, holder)
    {
        fputs("  waiting: ", stdout);
        print_name(jsonr_string_to_span(holder));
    }
    if (jsonr_get_integer(r, "waiting_for_count") > (long long)i)
        print_template("  waiting: {waiting_for_count} in all\n", r);
    if (json_object_get(r, "error"))
        print_template("  error: {error}\n", r);
}

static void print_rotations(const json_t *answer)
{
    json_t *r;
    size_t i;
    json_array_foreach(json_object_get(answer, "rotations"), i, r) print_rotation(r);
}

/* The request succeeds even if the password is not published, since the server keeps trying. */
static int run_publishing(const struct options *o, struct arena *arena)
{
    json_t *r = NULL;
    int status = request_read(o, arena, &r);
    if (status == EXIT_DONE && r && o->json)
        door_print(r, false);
    else if (status == EXIT_DONE && r)
        print_rotation(r);
    if (status == EXIT_DONE &&
        (json_object_get(r, "error") || span_is(jsonr_get_text(r, "state"), "preparing")))
        status = cli_error(EXIT_REFUSED, "the rotation has not succeeded yet; the server keeps "
                                         "trying until you run confman rotation stop");
    json_decref(r);
    return status;
}

static const struct cli_option opt_folder = { "environment", OPTION_TEXT, "NAME",
                                              .text =
                                                  "in a project: the environment of the secret" };
static const struct cli_option opt_database = { "database", OPTION_TEXT, "NAME",
                                                .text = "the database of the accounts" };
static const struct cli_option opt_accounts = {
    "accounts", OPTION_TEXT, "NAME,...",
    .text = "two accounts that take turns; a single account has no overlap of passwords"
};
static const struct cli_option opt_every = {
    "every", OPTION_TEXT, "DURATION", .text = "the period, such as 30d (default: only on request)"
};
static const struct cli_option opt_grace = {
    "grace", OPTION_TEXT, "DURATION",
    .text = "keep the old password valid at least this long (default: 1h, or half a shorter period)"
};

static const struct cli_option opt_force_stop = {
    "force", OPTION_FLAG,
    .text = "stop even while instances may use another password than the secret's"
};

static const struct cli_verb rotation_verbs[] = {
    { "list", VERB_READS, .names = { NAMES_SECRET, .arg = 1 }, .method = "GET",
      .path = "/v1/rotations?namespace", .print = print_rotations,
      .text = "list the rotations, and what they wait for", .options = { &opt_namespace } },
    { "get PATH", VERB_READS, .names = { NAMES_SECRET, .arg = 1 }, .method = "GET",
      .path = "/v1/rotations/$1*?namespace", .print = print_rotation,
      .text = "show the rotation of a secret", .options = { &opt_folder, &opt_namespace } },
    { "set PATH", VERB_WRITES, run_publishing, .names = { NAMES_SECRET, .arg = 1 }, .method = "PUT",
      .path = "/v1/rotations/$1*?namespace", .body = "{database, accounts, every, grace}",
      .patient = true, .text = "start rotating a secret at once, or change the schedule",
      .options = { &opt_folder, &opt_namespace, &opt_database, &opt_accounts, &opt_every,
                   &opt_grace },
      .would = "rotate the password in secret $1" },
    { "run PATH", VERB_WRITES, run_publishing, .names = { NAMES_SECRET, .arg = 1 },
      .method = "POST", .path = "/v1/rotations/$1*?action=rotate&namespace", .patient = true,
      .text = "publish the next password, as soon as the old one is retired",
      .options = { &opt_folder, &opt_namespace }, .would = "rotate the password in secret $1" },
    { "confirm PATH [ACCOUNT]", VERB_DESTROYS, .names = { NAMES_SECRET, .arg = 1 },
      .method = "POST", .path = "/v1/rotations/$1*?action=confirm&namespace&account=$2",
      .print = print_rotation, .patient = true,
      .says = "the sessions of {retired} have ended, and {account} is published",
      .text = "retire the old password now, and end the sessions of its account; refused if that "
              "is not ACCOUNT",
      .options = { &opt_folder, &opt_namespace },
      .would = "retire the old password of secret $1 and end its sessions, even if applications "
               "use it" },
    { "stop PATH", VERB_WRITES, .names = { NAMES_SECRET, .arg = 1 }, .method = "DELETE",
      .path = "/v1/rotations/$1*?namespace&force", .says = "OK",
      .text = "stop rotating; the secret and the passwords stay as they are",
      .options = { &opt_folder, &opt_namespace, &opt_force_stop },
      .would = "stop the rotation of secret $1" },
    { 0 },
};

const struct cli_command rotation_command = {
    .name = "rotation",
    .group = GROUP_FEATURES,
    .summary = "rotate the database password in a secret",
    .text = "change the password of the idle one of two database accounts, and publish it in the "
            "fields username and password of a secret. The old password is retired once every "
            "subscribed instance runs the new version",
    .example = "confman rotation set db --database main --accounts shop_a,shop_b --every 30d",
    .verbs = rotation_verbs,
};
