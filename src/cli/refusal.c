/* Prints an error that the server returned: what was requested, what is wrong, and what to do. */
#include "cli/refusal.h"
#include <string.h>
#include <unistd.h>
#include "base/buf.h"
#include "base/err.h"
#include "cli/client.h"
#include "cli/contexts.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/output.h"

/* Hints by error code. A "#" is replaced by the environment or namespace options that the user
 * gave. */
static const char *const hints[ERR_COUNT] = {
    [ERR_USER_EMPTY] = "log in with `confman login`, or give --user NAME",
    [ERR_AUTH_TOKEN] = "the session has ended: run `confman login`, or correct --token",
    [ERR_AUTH_OLD_REVISION] = "run `confman login`",
    [ERR_PERMISSION_DENIED] =
        ("`confman whoami` shows your roles; root grants more with `confman role grant`, "
         "and a project's owner with `confman project member add`"),
    [ERR_AUTH_ROOT_USER] = "run `confman user add root` and `confman user grant-role root root`",
    [ERR_AUTH_ROOT_ROLE] = "run `confman user grant-role root root`",
    [ERR_USER_NOT_FOUND] = "`confman user list` shows the users; `confman user add` creates one",
    [ERR_ROLE_NOT_FOUND] = "`confman role list` shows the roles; `confman role add` creates one",
    [ERR_ROLE_NOT_GRANTED] = "`confman user get NAME` shows the roles of a user",
    [ERR_PERMISSION_NOT_GRANTED] = "`confman role get NAME` shows the permissions of a role",
    [ERR_NO_LEADER] = "`confman status` shows which members are down",
    [ERR_UNHEALTHY] = "`confman status` shows which members are down, behind or starting",
    [ERR_MEMBER_NOT_FOUND] = "`confman member list` shows the members",
    [ERR_BAD_TRANSFEREE] = "`confman member list` shows the members",
    [ERR_CORRUPT_CLUSTER] = "`confman alarm list` names the member to replace",
    [ERR_NOSPACE] = ("`confman doctor` shows what is full. On a full disk, free space there; "
                     "`confman compact REVISION` helps a full store, and sometimes a full disk"),
    [ERR_REVISION_FUTURE] = "`confman status` shows the current revision",
    [ERR_LEASE_NOT_FOUND] = "`confman lease list` shows the leases; `confman lease grant` adds one",
    [ERR_QUOTA_EXCEEDED] = "`confman status --all` shows your quotas and their use",
    [ERR_RATE_LIMITED] = "`confman quota list` shows the quotas and their use",
    [ERR_LIMIT_NOT_FOUND] = "`confman quota list` shows the quotas",
    [ERR_CONFIG_NOT_FOUND] = "`confman config list#` shows the configs",
    [ERR_FLAG_NOT_FOUND] = "`confman flag list#` shows the flags",
    [ERR_SECRET_NOT_FOUND] = ("`confman secret list#` shows the secrets, and `confman secret "
                              "versions PATH#` the versions of one"),
    [ERR_SECRET_VERSION] = "`confman secret versions PATH#` shows its versions",
    [ERR_REASON_REQUIRED] = "add --reason TEXT",
    [ERR_SEALED] = "`confman seal status` shows what the member is waiting for",
    [ERR_SCHEMA_NOT_FOUND] = "`confman schema list` shows the schemas",
    [ERR_SCHEMA_VIOLATED] = "correct the value or its --type; see `confman schema list`",
    [ERR_GUARD_NOT_FOUND] = "`confman guard list` shows the guards",
    [ERR_GUARD_INVALID] = "`confman help guard` lists the fields of a guard",
    [ERR_GUARD_SIZE] = "shorten the value; `confman guard list` shows the guards",
    [ERR_GUARD_APPROVALS] = ("propose it with --draft of `confman config set`, `flag set`, "
                             "`import` or `apply`; once it is approved, `confman draft publish ID` "
                             "applies it, with --rollout in waves"),
    [ERR_GUARD_RAW] = "`confman config set` and `confman flag set` apply the guard",
    [ERR_GUARD_DELETES] = "add --confirm to delete them anyway",
    [ERR_DRAFT_NOT_FOUND] = "`confman draft list` shows the drafts",
    [ERR_DRAFT_STATE] = "`confman draft show ID` shows its state",
    [ERR_ROLLOUT_NOT_FOUND] = "`confman rollout list` shows the rollouts",
    [ERR_ROLLOUT_STATE] = "`confman rollout status ID` shows its state",
    [ERR_ROLLOUT_UNDER_WAY] = ("`confman rollout abort ID` restores the old values; a direct write "
                               "with --now reaches all clients, and drops the rollout's change"),
    [ERR_INSTANCE_NOT_FOUND] = "`confman service list NAME --any#` shows the IDs of the instances",
    [ERR_REGION_DELETIONS] = "add --confirm-deletions with that number to delete them",
    [ERR_REFERRED] = "add --force to make the change anyway",
};

/* Hints that replace the above for some commands, or for verbs written as COMMAND/VERB. */
static const struct {
    const char *verbs;
    enum err error;
    const char *hint;
} verb_hints[] = {
    { "flag/enable flag/disable", ERR_PERMISSION_DENIED,
      "this needs read and put on the flag, and read in the environment that it is inherited "
      "from, if any; `confman whoami` shows your roles" },
    { "put get del", ERR_PERMISSION_DENIED,
      "this command works on raw keys; for configs, use `confman config`. `confman whoami` shows "
      "your roles; root grants more with `confman role grant`" },
    { "promote", ERR_CONFIG_NOT_FOUND,
      "name a flag with --flag NAME; without names, promote lists what differs" },
    { "project/rollback", ERR_GUARD_APPROVALS,
      "a draft takes no secrets: propose the rest with --draft in place of --secrets, and once it "
      "is published, repeat this command" },
    { "user/grant-role", ERR_ROLE_NOT_FOUND,
      "the user comes first, and then the role; `confman role list` shows the roles" },
    { "draft/publish", ERR_DRAFT_STATE,
      "`confman draft show ID` shows its state; a reviewer approves with `confman draft approve "
      "ID`" },
};

/* The kinds of argument that may be shown in error messages, by their placeholder in the usage
 * string. All other arguments are hidden, because they may be secret. */
static const char identifiers[] = "KEY NAME PATH PREFIX ID ROLE USER SERVICE REGION REVISION FILE "
                                  "MEMBER TTL SERIAL KIND FROM TO POLICY PROJECT";

static const char *const scopes[] = { "environment", "namespace", "ns" };

static const char *given_value(const struct options *o, const char *name)
{
    int i = verb_find_option(o->verb, name);
    return i >= 0 && o->values[i].given.n ? o->values[i].given.items[0] : NULL;
}

static bool is_identifier(const char *usage_word)
{
    char word[16];
    usage_word += *usage_word == '[';
    snprintf(word, sizeof(word), "%.*s", (int)strcspn(usage_word, " ].|"), usage_word);
    return space_separated_list_contains(identifiers, word);
}

/* True if the colon is part of a name of a kind that confman forms itself, such as "oidc:ann", and
 * the verb takes no password. Any other text after a colon may be a password, given by mistake. */
static bool is_qualified_name(const struct options *o, const char *argument)
{
    struct span rest = span_text(argument), kind = span_cut(&rest, ':');
    return !space_separated_list_contains("add passwd", o->args[0]) &&
           (span_is(kind, "oidc") || span_starts(kind, SPAN("oidc-")) || span_is(kind, "group") ||
            span_is(kind, "service"));
}

/* Returns how many bytes of an argument may be shown in an error message. This cuts off the
 * password in NAME:PASSWORD and a secret's value in FIELD=VALUE. */
static int public_length(const struct options *o, const char *argument)
{
    enum { ARGUMENT_SHOWN_MAX = 200 };
    const char *ends = "\n";
    if (strcmp(o->of->name, "user") == 0 && !is_qualified_name(o, argument))
        ends = ":\n";
    else if (strcmp(o->of->name, "secret") == 0)
        ends = "=\n";
    size_t n = strcspn(argument, ends);
    return n < ARGUMENT_SHOWN_MAX ? (int)n : ARGUMENT_SHOWN_MAX;
}

/* True if an error message would show only a part of the user name `argument`. Messages hide
 * everything after a colon, because it could be a password. For example, the name "team:ci" is
 * cut to "team". The exception is a command that accepts NAME:PASSWORD: the hidden text is then
 * really a password, so the name is complete. */
static bool is_cut_name(const struct options *o, const char *argument)
{
    return strcmp(o->of->name, "user") == 0 && strchr(argument, ':') &&
           !is_qualified_name(o, argument) &&
           (!space_separated_list_contains("add passwd", o->args[0]) ||
            given_value(o, "new-password-file") || option_flag(o, "no-password"));
}

void cli_describe_failed_command(const struct options *o, struct buf *out)
{
    int n = verb_name_length(o->verb);
    buf_format(out, "%s%s%.*s", o->of->name, n ? " " : "", n, o->verb->usage);
    const char *word = "";
    for (int i = 0; i < o->n_args; i++) {
        /* Find the argument's placeholder in the usage string. "[REGION...]" stands for all
         * remaining arguments, so that the error message lists every region that the user gave. */
        if (strcmp(word, "[REGION...]") != 0)
            word = verb_get_usage_suffix(o->verb, i);
        if (is_identifier(word))
            buf_format(out, " %.*s%s", public_length(o, o->args[i]), o->args[i],
                       is_cut_name(o, o->args[i]) ? ":..." : "");
    }
    for (size_t i = 0; i < sizeof(scopes) / sizeof(*scopes); i++) {
        const char *value = given_value(o, scopes[i]);
        if (value)
            buf_format(out, " in %s %s", i ? "namespace" : "environment", value);
    }
    /* Name the default environment in the message, because a forgotten --environment is a common
     * cause of "not found". */
    if (space_separated_list_contains("config flag", o->of->name) &&
        !given_value(o, "environment") && !credentials_key_project(o).len &&
        !(o->project && o->verb->effect != VERB_READS))
        buf_text(out, " in environment default");
}

static void write_hint(const struct options *o, const char *hint, struct buf *out)
{
    for (; *hint; hint++) {
        if (*hint != '#') {
            buf_u8(out, (uint8_t)*hint);
            continue;
        }
        for (size_t i = 0; o->verb && i < sizeof(scopes) / sizeof(*scopes); i++)
            if (given_value(o, scopes[i]))
                buf_format(out, " --%s %s", scopes[i], given_value(o, scopes[i]));
    }
}

#define INSTANCE_POINTER "/instance_id: "

/* Strips the leading JSON Pointer from a server's error message, because the user never saw the
 * request body. It handles two cases:
 * - ": TEXT" (the empty pointer) returns TEXT.
 * - The pointer of a field that the user gives as an argument, as in "/time: TEXT", returns TEXT,
 *   and appends "the argument " to `out` as its subject. */
static const char *skip_pointer(const char *text, struct buf *out)
{
    static const char *const arguments[] = { INSTANCE_POINTER, "/undo: ", "/time: " };
    for (size_t i = 0; i < sizeof(arguments) / sizeof(*arguments); i++) {
        if (!span_starts(span_text(text), span_text(arguments[i])))
            continue;
        buf_text(out, "the argument ");
        return text + strlen(arguments[i]);
    }
    return strncmp(text, ": ", 2) == 0 ? text + 2 : text;
}

/* Returns the command line option that a server message such as "/type: must be ..." refers to, or
 * NULL if the user gave no such option. */
static const char *find_option_of_pointer(const struct options *o, const char *text)
{
    char name[32];
    if (text[0] != '/')
        return NULL;
    snprintf(name, sizeof(name), "%.*s", (int)strcspn(text + 1, ":/"), text + 1);
    for (char *at = name; (at = strchr(at, '_')) != NULL;)
        *at = '-';
    return given_value(o, name) ? o->verb->options[verb_find_option(o->verb, name)]->name : NULL;
}

/* Appends a hint for an error that has no entry in `hints`, based on the command's table of
 * verbs. */
static void write_general_hint(const struct options *o, enum err e, const char *text,
                               struct buf *out)
{
    static const char *const list[] = { "list" };
    int n = verb_name_length(o->verb);
    const struct cli_verb *lists = command_find_verb(o->of, list, 1);
    const char *option = find_option_of_pointer(o, text);
    if (e == ERR_NOT_FOUND && space_separated_list_contains("project cluster", o->of->name) &&
        space_separated_list_contains("member key metric notify", o->args[0]))
        buf_format(out, "; see confman %s %s list", o->of->name, o->args[0]);
    else if (option)
        buf_format(out, "; correct --%s", option);
    else if (span_starts(span_text(text), SPAN(INSTANCE_POINTER)))
        buf_text(out, "; see confman service list NAME --any");
    else if (e == ERR_NOT_FOUND && lists && verb_name_length(lists) && lists != o->verb &&
             !strstr(text, "see confman"))
        buf_format(out, "; see confman %s list", o->of->name);
    else if (e == ERR_BAD_REQUEST || e == ERR_BODY_NOT_JSON || err_http(e) == 422)
        buf_format(out, "; see confman help %s%s%.*s", o->of->name, n ? " " : "", n,
                   o->verb->usage);
}

static enum err find_error(const char *code, const char *text)
{
    return code ? err_from_code(code) : err_from_text(text);
}

/* True if --references-as-text might fix the error, and the command has that option but was run
 * without it. An application's own ${...} placeholder causes such errors when the server reads it
 * as a reference. */
static bool may_be_placeholder(const struct options *o, enum err e)
{
    return (e == ERR_REFERENCE_INVALID || e == ERR_REFERENCE_UNKNOWN || e == ERR_CYCLE) &&
           o->verb && verb_find_option(o->verb, "references-as-text") >= 0 &&
           !option_flag(o, "references-as-text");
}

static const char *find_hint(const struct options *o, enum err e)
{
    char verb[64];
    snprintf(verb, sizeof(verb), "%s/%.*s", o->of->name, verb_name_length(o->verb), o->verb->usage);
    for (size_t i = 0; i < sizeof(verb_hints) / sizeof(*verb_hints); i++)
        if (verb_hints[i].error == e &&
            (space_separated_list_contains(verb_hints[i].verbs, o->of->name) ||
             space_separated_list_contains(verb_hints[i].verbs, verb)))
            return verb_hints[i].hint;
    return hints[e];
}

/* True if the error means that the CLI failed to log in again with the context's password file.
 * That automatic login prints no error of its own. The only sign of its failure is that the server
 * rejects the old token. */
static bool is_failed_renewal(const struct options *o, enum err e)
{
    return e == ERR_AUTH_TOKEN && !o->token && !o->user && o->context &&
           o->context->login_is_renewable;
}

/* True if the credential is a key or a JWT that the user has supplied, and so no login. */
static bool uses_key(const struct options *o)
{
    struct span token = span_text(o->token ? o->token : "");
    return credentials_key_project(o).len || span_starts(token, SPAN("cmk_")) ||
           span_starts(token, SPAN("eyJ"));
}

void cli_print_server_error_hint(const struct options *o, const char *code, const char *text)
{
    struct buf b;
    enum err e = find_error(code, text);
    const char *hint = o->verb ? find_hint(o, e) : hints[e];
    /* This error shares the code guard_raw with another, so only its text identifies it. */
    if (strstr(text, "depend on a key that has a lease"))
        hint = "write that key again without a lease";
    if (e == ERR_PERMISSION_DENIED && o->verb && !o->project &&
        space_separated_list_contains("config flag secret", o->of->name) && isatty(STDERR_FILENO))
        cli_error(EXIT_DONE, "no project is selected; if this name belongs to one, give --project "
                             "or set CONFMAN_PROJECT");
    /* This refusal has no error code. */
    if (strstr(text, "no gRPC at this address"))
        hint = "--endpoint names a port for metrics or probes; give the port for clients";
    if (e == ERR_AUTH_TOKEN && uses_key(o))
        hint = "give a valid key or token in CONFMAN_TOKEN or --token; a project's members see its "
               "keys with `confman project key list`";
    if (may_be_placeholder(o, e))
        hint = "if ${...} in this file is not meant as a reference to a config, add "
               "--references-as-text";
    if (is_failed_renewal(o, e)) {
        cli_error(EXIT_DONE,
                  "the session has ended: check that %s has the current password of user %s, and "
                  "run `confman login`",
                  o->context->password_file, o->context->user);
        return;
    }
    if (!hint || cli_explain_not_found(o, e))
        return;
    buf_open(&b, &cli_heap);
    write_hint(o, hint, &b);
    cli_error(EXIT_DONE, "%.*s", SPAN_ARG(buf_all(&b)));
    buf_close(&b);
}

/* Appends the command line option whose value caused the error. */
static void write_culprit(const struct options *o, enum err e, struct buf *out)
{
    static const char *const culprits[ERR_COUNT] = { [ERR_LEASE_NOT_FOUND] = "lease",
                                                     [ERR_SECRET_NOT_FOUND] = "version",
                                                     [ERR_REVISION_FUTURE] = "revision",
                                                     [ERR_COMPACTED] = "revision" };
    if (culprits[e] && given_value(o, culprits[e]))
        buf_format(out, " with --%s %s", culprits[e], given_value(o, culprits[e]));
}

/* etcd's API returns the same error for two causes: a permission's key range is empty, or the
 * request would remove root's user or role. Infers the cause from the subcommand and returns a
 * message for it. Returns NULL if the subcommand fits neither cause. */
static const char *explain_auth_error(const struct options *o)
{
    bool is_role = strcmp(o->of->name, "role") == 0;
    if (is_role && strcmp(o->args[0], "grant-permission") == 0)
        return "the key range is empty; give a KEY, and a --range-end that sorts after it";
    if (strcmp(o->of->name, "user") == 0 || (is_role && strcmp(o->args[0], "delete") == 0))
        return "root must keep its user and role while authentication is enabled; run confman "
               "auth disable first";
    return NULL;
}

int cli_print_server_error(const struct options *o, int status, const char *code, const char *text)
{
    struct buf b;
    enum err e = find_error(code, text);
    buf_open(&b, &cli_heap);
    if (o->verb && !cli_error_prefix_is_set()) {
        cli_describe_failed_command(o, &b);
        write_culprit(o, e, &b);
        /* Omit the description of the failed command if it consists only of the command's name. */
        if (span_is(buf_all(&b), o->of->name))
            buf_reset(&b);
        else
            buf_text(&b, ": ");
    }
    if (e == ERR_AUTH_FAILED && o->user && o->endpoint)
        buf_format(&b, "user %.*s at %s: ", (int)strcspn(o->user, ":"), o->user, o->endpoint);
    if (e == ERR_AUTH_MGMT && !code && o->verb && explain_auth_error(o))
        buf_text(&b, explain_auth_error(o));
    /* The APIs of etcd and Vault send no error code, and use the same message for a rate limit
     * (ERR_RATE_LIMITED) as for overload. So name both causes. */
    else if (e == ERR_TOO_MANY_REQUESTS && !code)
        buf_text(&b, "too many requests: a rate quota is exceeded, or the server is busy; try "
                     "again later, and see confman quota list");
    else
        err_translate(skip_pointer(text, &b), &b);
    if (o->verb && !hints[e] && !strstr(text, "see errors"))
        write_general_hint(o, e, text, &b);
    const struct span field = SPAN(" see errors"); /* The response's errors are printed below. */
    if (b.len > field.len && span_equal(span_from(buf_all(&b), b.len - field.len), field))
        b.len -= field.len;
    cli_error(status, "%.*s", SPAN_ARG(buf_all(&b)));
    buf_close(&b);
    return status;
}

int cli_print_grpc_error(const struct options *o, int status, struct span text)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_span(&b, text);
    buf_u8(&b, 0);
    cli_print_server_error(o, status, NULL, (const char *)b.data);
    cli_print_server_error_hint(o, NULL, (const char *)b.data);
    buf_close(&b);
    return status;
}

void cli_explain_empty_result(const struct options *o, const char *explanation)
{
    if (!o->json && isatty(STDERR_FILENO))
        cli_print_server_error(o, EXIT_DONE, NULL, explanation);
}

static bool same_field(const json_t *a, const json_t *b, const char *name)
{
    const json_t *x = json_object_get(a, name), *y = json_object_get(b, name);
    return x == y || json_equal(x, y);
}

/* True if this error would print the same as an earlier one. Two errors may differ only in a field
 * that is not printed, such as a guard's name. */
static bool repeats_earlier_error(const json_t *errors, size_t at)
{
    const json_t *a = json_array_get(errors, at);
    for (size_t i = 0; i < at; i++) {
        const json_t *b = json_array_get(errors, i);
        if (same_field(a, b, "key") && same_field(a, b, "pointer") && same_field(a, b, "detail"))
            return true;
    }
    return false;
}

/* Returns the error's JSON Pointer for printing. Returns NULL if the error has none, or if its
 * "detail" text already starts with the pointer. */
static const char *pointer_to_print(const json_t *error)
{
    const char *at = jsonr_get_string(error, "pointer"), *what = jsonr_get_string(error, "detail");
    size_t n = strlen(at);
    bool repeated = n && strncmp(what, at, n) == 0 && (what[n] == ':' || what[n] == '/');
    return repeated ? NULL : json_string_value(json_object_get(error, "pointer"));
}

void cli_print_error_list(const json_t *errors, const char *headline)
{
    size_t i;
    json_t *one;
    json_array_foreach(errors, i, one)
    {
        const char *at = pointer_to_print(one);
        const char *what = json_string_value(json_object_get(one, "detail"));
        size_t n = at ? strlen(at) : 0;
        bool in_headline = at && what && strncmp(headline, at, n) == 0 &&
                           strncmp(headline + n, ": ", 2) == 0 &&
                           strcmp(headline + n + 2, what) == 0;
        const char *key = json_string_value(json_object_get(one, "key"));
        if (repeats_earlier_error(errors, i))
            continue;
        if (what && !in_headline && (key || n || strcmp(headline, what) != 0))
            cli_print_error_detail("%s%s%s%s%s", key ? key : "", key && n ? " " : "", at ? at : "",
                                   key || n ? ": " : "", what);
    }
}
