/* `confman seal` and `confman approle`: over HTTP. */
#include <string.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

/* ---- the seal ---- */

static void print_status(const json_t *a)
{
    const json_t *waiting = json_object_get(a, "rewrap_waiting");
    printf("sealed       %s\n", jsonr_get_bool(a, "sealed") ? "yes" : "no");
    printf("initialized  %s\n", jsonr_get_bool(a, "initialized") ? "yes" : "no");
    printf("type         %s\n", json_string_value(json_object_get(a, "type")));
    if (jsonr_get_integer(a, "shares"))
        printf("shares       %lld of %lld open it, %lld have come\n",
               jsonr_get_integer(a, "threshold"), jsonr_get_integer(a, "shares"),
               jsonr_get_integer(a, "progress"));
    if (json_object_get(a, "transit_key_version"))
        printf("transit      sealed by version %lld of its key\n",
               jsonr_get_integer(a, "transit_key_version"));
    if (json_object_get(a, "waits_for"))
        printf("waits for    %s\n", json_string_value(json_object_get(a, "waits_for")));
    if (json_integer_value(waiting))
        printf("rotation     %lld namespaces and transit keys are not done\n",
               (long long)json_integer_value(waiting));
}

static void print_shares(const json_t *a)
{
    size_t i;
    json_t *key;
    json_array_foreach(json_object_get(a, "keys"), i, key)
    {
        printf("share %zu  %s\n", i + 1, json_string_value(key));
    }
    puts("They are shown this once. Give each to another person; the other members are unsealed "
         "with them, too.");
}

static void print_answer(const struct options *o, const json_t *a)
{
    if (o->json) {
        door_print(a, false);
        putchar('\n');
    } else if (json_object_get(a, "keys")) {
        print_shares(a);
    } else {
        print_status(a);
    }
}

/* Only a seal in shares wants one, or an open member that waits for a seal that lost. */
static bool wants_share(const json_t *status)
{
    return strcmp(jsonr_get_string(status, "type"), "shamir") == 0 ||
           (!jsonr_get_bool(status, "sealed") && json_object_get(status, "waits_for"));
}

/* Unseals without a share, and sets *wants if the member needs one. *done is the status if not. */
static int try_without_share(const struct options *o, bool *wants, json_t **done)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/seal/unseal");
    int status = door_post_expecting(o, &path, SPAN_NONE, "share of the seal", wants, done);
    buf_close(&path);
    *wants = *wants || (status == EXIT_DONE && wants_share(*done));
    if (!*wants)
        return status;
    json_decref(*done);
    *done = NULL;
    return EXIT_DONE;
}

/* Unsealing needs neither a login nor a leader, but the status does, so it may be unavailable. A
 * login may then be impossible too, as in a region that waits to be added, so this turns it off in
 * o. If finding out whether a share is needed has unsealed the member, *done is the response. */
static int share_body(struct options *o, struct buf *body, json_t **done)
{
    struct buf share, path;
    struct jsonw w;
    int status = EXIT_DONE;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/seal");
    json_t *now = door_try(o, "GET", &path, SPAN_NONE);
    bool wants = !now || wants_share(now);
    if (!now)
        o->token = "";
    if (!now && !option_text(o, "share-file"))
        status = try_without_share(o, &wants, done);
    json_decref(now);
    buf_close(&path);
    if (status != EXIT_DONE || !wants)
        return status;
    buf_open(&share, &cli_heap);
    status = credentials_password(option_text(o, "share-file"),
                                  "a share of the seal's key (empty: none)", false, &share);
    if (status == EXIT_DONE) {
        jsonw_open(&w, body);
        jsonw_object(&w);
        if (share.len)
            jsonw_put_text(&w, "share", buf_all(&share));
        jsonw_object_end(&w);
    }
    if (share.data)
        explicit_bzero(share.data, share.cap);
    buf_close(&share);
    return status;
}

static void shares_body(const struct options *o, const char *type, struct buf *body)
{
    buf_format(body, "{\"type\":\"%s\",\"shares\":%lld,\"threshold\":%lld,\"renew\":%s}", type,
               (long long)option_nonzero_or(o, "shares", 5),
               (long long)option_nonzero_or(o, "threshold", 3),
               option_flag(o, "renew") ? "true" : "false");
}

static int seal_verb(const struct options *o, const char *verb, struct buf *path, struct buf *body)
{
    struct options caller = *o;
    json_t *a = NULL;
    bool status_only = strcmp(verb, "status") == 0, migrate = strcmp(verb, "migrate") == 0;
    bool init = strcmp(verb, "init") == 0;
    int status = EXIT_DONE;
    caller.basic_fallback = space_separated_list_contains("status seal", verb);
    buf_text(path, "/v1/seal");
    if (!status_only)
        buf_format(path, "/%s", verb);
    if (migrate && strcmp(o->args[1], "shamir") != 0 &&
        (option_given(o, "shares") || option_given(o, "threshold")))
        cli_error(EXIT_DONE, "warning: --shares and --threshold have no effect on a %s seal",
                  o->args[1]);
    if (init || migrate)
        shares_body(o, migrate ? o->args[1] : "shamir", body);
    else if (strcmp(verb, "unseal") == 0)
        status = share_body(&caller, body, &a);
    if (status == EXIT_DONE && !a)
        status = door_ask(&caller, status_only ? "GET" : "POST", path, buf_all(body), &a);
    if (status == EXIT_DONE && a)
        print_answer(o, a);
    json_decref(a);
    return status;
}

static int run_seal(const struct options *o, struct arena *arena)
{
    static const char *const verbs[] = { "status", "init",   "unseal", "seal",
                                         "rotate", "rewrap", "migrate" };
    static const char *const types[] = { "kms", "transit", "static", "shamir" };
    struct buf path, body;
    size_t i = 0, type = 0;
    while (i < 7 && strcmp(verbs[i], o->args[0]) != 0)
        i++;
    if (i == 7)
        return cli_error(EXIT_USAGE,
                         "seal: \"%s\" is not one of status, init, unseal, seal, "
                         "rotate, migrate, rewrap",
                         o->args[0]);
    while (o->n_args == 2 && type < 4 && strcmp(types[type], o->args[1]) != 0)
        type++;
    if (type == 4 || (i == 6) != (o->n_args == 2))
        return cli_error(EXIT_USAGE, "seal %s: wants %s", verbs[i],
                         i == 6 ? "kms, transit, static or shamir" : "nothing more");
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    int status = seal_verb(o, verbs[i], &path, &body);
    if (body.len)
        explicit_bzero(body.data, body.len);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* Runs `seal export` and `seal import CONFIG`. */
static int run_seal_copy(const struct options *o, struct arena *arena)
{
    bool imports = strcmp(o->args[0], "import") == 0;
    struct buf path, body;
    struct jsonw w;
    json_t *a = NULL;
    if (o->n_args != (imports ? 2 : 1))
        return cli_report_usage_error(o);
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    buf_format(&path, "/v1/seal/%s", o->args[0]);
    if (imports) {
        jsonw_open(&w, &body);
        jsonw_object(&w);
        jsonw_put_string(&w, "config", o->args[1]);
        jsonw_object_end(&w);
    }
    int status = door_ask(o, "POST", &path, buf_all(&body), &a);
    if (status == EXIT_DONE && a && imports)
        print_status(a);
    else if (status == EXIT_DONE && a)
        puts(jsonr_get_string(a, "config"));
    json_decref(a);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* ---- AppRoles ---- */

static const struct verb {
    const char *name, *method, *path; /* behind the name */
    bool wants_name;
} verbs[] = {
    { "list", "LIST", "", false },
    { "put", "POST", "", true },
    { "get", "GET", "", true },
    { "role-id", "GET", "/role-id", true },
    { "secret-id", "POST", "/secret-id", true },
    { "delete", "DELETE", "", true },
};

static void name_cell(struct table *t, const json_t *name)
{
    table_add_bytes_cell(t, jsonr_string_to_span(name));
}

static void print_data(const json_t *a)
{
    static const struct column columns[] = { { "NAME", .pipe = "%s" }, { 0 } };
    const char *name;
    json_t *value, *data = json_object_get(a, "data");
    if (json_object_get(data, "keys"))
        table_print(columns, NULL, json_object_get(data, "keys"), name_cell);
    json_object_foreach(data, name, value)
    {
        if (json_is_string(value))
            printf("%s  %s\n", name, json_string_value(value));
        else if (json_is_integer(value))
            printf("%s  %lld\n", name, (long long)json_integer_value(value));
    }
}

static int approle_verb(const struct options *o, const struct verb *v, struct buf *path,
                        struct buf *body)
{
    json_t *a;
    bool put = strcmp(v->name, "put") == 0;
    if (strcmp(v->name, "delete") == 0)
        door_warn_if_missing(o, "/v1/auth/approle/role/", "approle", o->args[1]);
    if (put)
        door_warn_if_missing(o, "/v1/users/", "user", o->args[1]);
    buf_text(path, "/v1/auth/approle/role");
    if (v->wants_name) {
        buf_u8(path, '/');
        path_add(path, o->args[1], "");
    }
    buf_text(path, v->path);
    if (put && option_given(o, "ttl"))
        buf_format(body, "{\"token_ttl\":%lld}", (long long)option_number(o, "ttl"));
    int status = door_ask(o, v->method, path, buf_all(body), &a);
    if (status == EXIT_DONE && !o->json) {
        if (a)
            print_data(a);
        else
            puts("OK");
    }
    json_decref(a);
    return status;
}

static int run_approle(const struct options *o, struct arena *arena)
{
    const struct verb *v = NULL;
    struct buf path, body;
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]); i++)
        if (strcmp(verbs[i].name, o->args[0]) == 0)
            v = &verbs[i];
    if (!v || v->wants_name != (o->n_args == 2))
        return cli_report_usage_error(o);
    buf_open(&path, arena->alloc);
    buf_open(&body, arena->alloc);
    int status = approle_verb(o, v, &path, &body);
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* ---- confman seal ---- */

static const struct cli_option opt_shares = { "shares", OPTION_NUMBER, "N",
                                              .text = "the number of key shares (default: 5)" };
static const struct cli_option opt_threshold = { "threshold", OPTION_NUMBER, "N",
                                                 .text = "the number of shares needed to unseal "
                                                         "(default: 3)" };
static const struct cli_option opt_renew = { "renew", OPTION_FLAG,
                                             .text = "replace the existing seal" };
static const struct cli_option opt_share_file = {
    "share-file", OPTION_TEXT, "FILE", .text = "read the share from this file; - is standard input"
};

static const struct cli_verb seal_verbs[] = {
    { "status", VERB_READS, run_seal, .text = "show whether this member can decrypt secrets",
      .ignores = "renew share-file shares threshold", .per_member = true },
    { "init", VERB_WRITES, run_seal, .text = "create a seal key, split into shares",
      .options = { &opt_shares, &opt_threshold, &opt_renew },
      .would = "make a new seal key; earlier keys and shares will not open the secrets",
      .destroys_with = "renew", .per_member = true },
    { "unseal", VERB_WRITES, run_seal, .text = "submit one key share to this member",
      .options = { &opt_share_file }, .ignores = "renew shares threshold",
      .would = "unseal this member", .per_member = true, .anonymous = true },
    { "seal", VERB_WRITES, run_seal, .text = "erase the key from this member's memory",
      .ignores = "renew share-file", .would = "seal this member", .per_member = true },
    { "rotate", VERB_WRITES, run_seal, .text = "create a new root key", .ignores = "renew",
      .would = "make a new root key", .per_member = true },
    { "rewrap", VERB_WRITES, run_seal,
      .text = "encrypt the seal key with the newest transit or KMS key", .ignores = "renew",
      .would = "encrypt the seal key with the newest external key", .per_member = true },
    { "migrate KIND", VERB_DESTROYS, run_seal,
      .text = "change the kind of seal: kms, transit, static (a key file), shamir (shares)",
      .options = { &opt_shares, &opt_threshold, &opt_renew },
      .would = "migrate to a seal of kind $1; earlier keys and shares will not open the "
               "secrets",
      .per_member = true },
    { "export", VERB_READS, run_seal_copy,
      .text = "print the seal's settings, for a new region; they contain no unencrypted key" },
    { "import CONFIG", VERB_WRITES, run_seal_copy,
      .text = "load the output of confman seal export into an empty cluster, before you add the "
              "cluster as a region",
      .would = "import the seal of another cluster", .per_member = true },
    { 0 },
};

const struct cli_command seal_command = {
    .name = "seal",
    .group = GROUP_OPERATIONS,
    .summary = "manage the key that encrypts secrets",
    .text = "manage the seal, which protects the keys that encrypt secrets. A sealed member cannot "
            "read or write secrets. The kinds of seal are transit, kms, static (a key file) and "
            "shamir (key shares)",
    .example = "confman seal init --shares 5 --threshold 3",
    .verbs = seal_verbs,
};

/* ---- confman approle ---- */

static const struct cli_option opt_ttl = { "ttl", OPTION_SECONDS, "DURATION",
                                           .text = "the lifetime of the AppRole's tokens" };

static const struct cli_verb approle_verbs[] = {
    { "list", VERB_READS, run_approle, .text = "list AppRoles" },
    { "put NAME", VERB_WRITES, run_approle, .text = "let the user NAME log in as an AppRole",
      .options = { &opt_ttl }, .would = "create or change AppRole $1" },
    { "get NAME", VERB_READS, run_approle, .text = "show an AppRole", .ignores = "ttl" },
    { "role-id NAME", VERB_READS, run_approle, .text = "print an AppRole's role ID",
      .ignores = "ttl" },
    { "secret-id NAME", VERB_WRITES, run_approle, .text = "create a secret ID, and print it",
      .would = "make a secret ID for AppRole $1" },
    { "delete NAME", VERB_DESTROYS, run_approle, .text = "delete an AppRole",
      .would = "delete AppRole $1 with its secret IDs" },
    { 0 },
};

const struct cli_command approle_command = {
    .name = "approle",
    .group = GROUP_ACCESS,
    .summary = "manage logins of Vault's clients",
    .text = "an AppRole lets a Vault client log in as the confman user that has the AppRole's name",
    .example = "confman approle secret-id billing",
    .verbs = approle_verbs,
};
