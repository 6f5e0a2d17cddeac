/* `confman seal` and `confman approle`: over HTTP. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"
#include "io/cipher/cipher.h"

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
    if (jsonr_get_bool(a, "has_recovery_key"))
        puts("recovery     a recovery key was created");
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

/* Standard output has only the key, so that it can be saved as a key file. */
static void print_recovery_key(const json_t *a)
{
    puts(jsonr_get_string(a, "recovery_key"));
    fputs("The recovery key is shown only once. Keep it apart from the members and the backups.\n",
          stderr);
}

static void print_seal(const json_t *a)
{
    if (json_object_get(a, "keys"))
        print_shares(a);
    else if (json_object_get(a, "recovery_key"))
        print_recovery_key(a);
    else
        print_status(a);
}

static void print_config(const json_t *a)
{
    puts(jsonr_get_string(a, "config"));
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

/* Sends only a proof, from which the key cannot be computed. */
static int proof_body(const char *path, struct buf *body)
{
    uint8_t key[CIPHER_KEY], proof[CIPHER_HASH];
    char why[CIPHER_WHY_MAX], hex[2 * CIPHER_HASH + 1] = "";
    if (cipher_key_file(path, key, why) != ERR_OK)
        return cli_error(EXIT_USAGE, "seal unseal: %s", why);
    cipher_prove(key, proof);
    cipher_wipe(key, sizeof(key));
    hex_encode(span_of(proof, sizeof(proof)), hex);
    buf_format(body, "{\"proof\":\"%s\"}", hex);
    return EXIT_DONE;
}

static int run_unseal(const struct options *o, struct arena *arena)
{
    struct options caller = *o;
    struct cli_request r;
    json_t *done = NULL;
    caller.basic_fallback = true; /* Root can then unseal a member that has no quorum. */
    int status = request_open(o, arena, &r);
    if (status == EXIT_DONE && option_text(o, "seal-key")) {
        caller.token = "";
        status = proof_body(option_text(o, "seal-key"), &r.body);
    } else if (status == EXIT_DONE) {
        status = share_body(&caller, &r.body, &done);
    }
    if (status == EXIT_DONE && !done) {
        status = request_send(&caller, &r, NULL);
    } else if (status == EXIT_DONE && o->json) {
        door_print(done, false);
        putchar('\n');
    } else if (status == EXIT_DONE) {
        print_seal(done);
    }
    json_decref(done);
    request_close(&r);
    return status;
}

static int run_without_quorum(const struct options *o, struct arena *arena)
{
    struct options caller = *o;
    caller.basic_fallback = true;
    return request_run(&caller, arena);
}

static int run_migrate(const struct options *o, struct arena *arena)
{
    json_t *status = NULL;
    int result = request_ask(o, arena, &status);
    bool wants_key = result == EXIT_DONE && status && option_flag(o, "recovery-key");
    if (wants_key && (fflush(stdout) != 0 || ferror(stdout)))
        result = cli_error(EXIT_REFUSED, "seal migrate: the recovery key could not be saved, and "
                                         "any earlier one is revoked; run the command again");
    json_decref(status);
    return result;
}

static int check_kind(const struct options *o, struct cli_request *r)
{
    (void)r;
    if (!space_separated_list_contains("kms transit static shamir", o->args[1]))
        return cli_error(EXIT_USAGE, "seal migrate: wants kms, transit, static or shamir");
    if (strcmp(o->args[1], "shamir") != 0 &&
        (option_given(o, "shares") || option_given(o, "threshold")))
        return cli_error(EXIT_USAGE,
                         "seal migrate: a %s seal has no shares; remove --shares and --threshold",
                         o->args[1]);
    return EXIT_DONE;
}

/* True if the settings file beside `path`, as init and join write it, names it as the seal key. A
 * copy of the whole directory still names the original. */
static bool is_live_key(const char *path, struct arena *arena)
{
    char real[PATH_MAX], named[PATH_MAX], line[PATH_MAX];
    bool live = false;
    if (!realpath(path, real))
        return false;
    int dir_len = (int)(strrchr(real, '/') - real);
    FILE *settings = fopen(arena_format(arena, "%.*s/confman.yaml", dir_len, real), "re");
    while (settings && !live && fgets(line, sizeof(line), settings)) {
        if (!span_starts(span_text(line), SPAN("seal-key-file:")))
            continue;
        char *value = line + strlen("seal-key-file:");
        value += strspn(value, " \"'");
        value[strcspn(value, "\"'\r\n")] = 0;
        live = realpath(value, named) && strcmp(named, real) == 0;
    }
    if (settings)
        fclose(settings);
    return live;
}

/* Sends only the key's ID, from which the key cannot be computed. */
static int describe_copy(const struct options *o, struct cli_request *r)
{
    uint8_t key[CIPHER_KEY], id[CIPHER_ID];
    char why[CIPHER_WHY_MAX], hex[2 * CIPHER_ID + 1] = "";
    if (is_live_key(o->args[1], r->arena))
        return cli_error(EXIT_USAGE,
                         "seal confirm-copy: %s is a member's own key file, and is lost with that "
                         "member. Copy it to a safe place, and give the copy",
                         o->args[1]);
    if (cipher_key_file(o->args[1], key, why) != ERR_OK)
        return cli_error(EXIT_USAGE, "seal confirm-copy: %s", why);
    cipher_id(key, id);
    cipher_wipe(key, sizeof(key));
    hex_encode(span_of(id, sizeof(id)), hex);
    buf_format(&r->body, "{\"key_id\":\"%s\"}", hex);
    return EXIT_DONE;
}

/* ---- AppRoles ---- */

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

static int check_user(const struct options *o, struct cli_request *r)
{
    (void)r;
    door_warn_if_missing(o, "/v1/users/", "user", o->args[1]);
    return EXIT_DONE;
}

/* Vault's API reports success for a role that does not exist. */
static int check_approle(const struct options *o, struct cli_request *r)
{
    return door_is_missing(o, &r->path)
               ? cli_error(EXIT_REFUSED, "there is no AppRole %s; see confman approle list",
                           o->args[1])
               : EXIT_DONE;
}

/* ---- confman seal ---- */

static const struct cli_option opt_shares = { "shares", OPTION_NUMBER, "N",
                                              .text = "the number of key shares (default: 5)" };
static const struct cli_option opt_threshold = { "threshold", OPTION_NUMBER, "N",
                                                 .text = "the number of shares needed to unseal "
                                                         "(default: 3)" };
static const struct cli_option opt_renew = { "renew", OPTION_FLAG,
                                             .text = "replace the existing seal" };
static const struct cli_option opt_recovery_key = {
    "recovery-key", OPTION_FLAG,
    .text = "for kms and transit: print a key that opens backups without the key service"
};
static const struct cli_option opt_share_file = {
    "share-file", OPTION_TEXT, "FILE", .text = "read the share from this file; - is standard input"
};

static const struct cli_option opt_seal_key = {
    "seal-key", OPTION_TEXT, "FILE",
    .text = "instead of a login, prove that you have this key file or recovery key",
    .excludes = "share-file"
};

static const struct cli_verb seal_verbs[] = {
    { "status", VERB_READS, run_without_quorum, .method = "GET", .path = "/v1/seal",
      .print = print_seal, .text = "show whether this member can decrypt secrets",
      .per_member = true },
    { "init", VERB_WRITES, .method = "POST", .path = "/v1/seal/init",
      .body = "{type=shamir, shares|5, threshold|3, renew|false}", .print = print_seal,
      .text = "create a seal key, split into shares",
      .options = { &opt_shares, &opt_threshold, &opt_renew },
      .would = "make a new seal key; earlier keys and shares will not open the secrets",
      .destroys_with = "renew", .per_member = true },
    { "unseal", VERB_WRITES, run_unseal, .method = "POST", .path = "/v1/seal/unseal",
      .print = print_seal,
      .text = "submit one key share to this member; other seals need root or --seal-key",
      .options = { &opt_share_file, &opt_seal_key }, .would = "unseal this member",
      .per_member = true, .anonymous = true },
    { "seal", VERB_WRITES, run_without_quorum, .method = "POST", .path = "/v1/seal/seal",
      .print = print_seal, .text = "erase the key from this member's memory",
      .would = "seal this member", .per_member = true },
    { "rotate", VERB_WRITES, .method = "POST", .path = "/v1/seal/rotate", .print = print_seal,
      .text = "create a new root key", .would = "make a new root key", .per_member = true },
    { "rewrap", VERB_WRITES, .method = "POST", .path = "/v1/seal/rewrap", .print = print_seal,
      .text = "encrypt the seal key with the newest transit or KMS key",
      .would = "encrypt the seal key with the newest external key", .per_member = true },
    { "migrate KIND", VERB_DESTROYS, run_migrate, .method = "POST", .path = "/v1/seal/migrate",
      .body = "{type=$1, shares|5, threshold|3, renew|false, recovery_key}", .prepare = check_kind,
      .print = print_seal,
      .text = "change the kind of seal: kms, transit, static (a key file), shamir (shares)",
      .options = { &opt_shares, &opt_threshold, &opt_renew, &opt_recovery_key },
      .would = "migrate to a seal of kind $1; earlier keys and shares will not open the "
               "secrets",
      .per_member = true },
    { "confirm-copy FILE", VERB_WRITES, .method = "POST", .path = "/v1/seal/confirm-copy",
      .prepare = describe_copy, .says = "The copy is the cluster's seal key.",
      .text = "check your copy of the seal key file, and record that it is kept off the members",
      .would = "record that $1 is a copy of the seal key" },
    { "export", VERB_READS, .method = "POST", .path = "/v1/seal/export", .print = print_config,
      .text = "print the seal's settings, for a new region; they contain no unencrypted key" },
    { "import CONFIG", VERB_WRITES, .method = "POST", .path = "/v1/seal/import",
      .body = "{config=$1}", .print = print_status,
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
                                           .text = "the lifetime of the AppRole's tokens",
                                           .sends_zero = true };

static const struct cli_verb approle_verbs[] = {
    { "list", VERB_READS, .method = "LIST", .path = "/v1/auth/approle/role", .print = print_data,
      .text = "list AppRoles" },
    { "put NAME", VERB_WRITES, .method = "POST", .path = "/v1/auth/approle/role/$1",
      .body = "{token_ttl=--ttl}?", .prepare = check_user, .says = "OK",
      .text = "let the user NAME log in as an AppRole", .options = { &opt_ttl },
      .would = "create or change AppRole $1" },
    { "get NAME", VERB_READS, .method = "GET", .path = "/v1/auth/approle/role/$1",
      .print = print_data, .text = "show an AppRole" },
    { "role-id NAME", VERB_READS, .method = "GET", .path = "/v1/auth/approle/role/$1/role-id",
      .print = print_data, .text = "print an AppRole's role ID" },
    { "secret-id NAME", VERB_WRITES, .method = "POST", .path = "/v1/auth/approle/role/$1/secret-id",
      .print = print_data, .text = "create a secret ID, and print it",
      .would = "make a secret ID for AppRole $1" },
    { "delete NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/auth/approle/role/$1",
      .prepare = check_approle, .says = "OK", .text = "delete an AppRole",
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
