/* options: one parsed command line, and how a verb reads its options. */
#pragma once
#include <stdint.h>
#include "cli/verb.h"

enum { OPTIONS_LIST_MAX = 64 };

struct option_list {
    const char *items[OPTIONS_LIST_MAX];
    int n;
};

struct option_value {
    /* The option's values as the user typed them. Only an OPTION_LIST can have more than one. */
    struct option_list given;
    int64_t number; /* the parsed value of an option that is not text; 0 or 1 for a flag */
};

/* A parsed command line. To send a request to another server or with other settings, modify a copy
 * of this struct. */
struct options {
    const struct cli_command *of;
    const struct cli_verb *verb;         /* the subcommand to run; can be NULL only with --help */
    const char *args[VERB_ARGS_MAX + 1]; /* includes the subcommand's name; ends with NULL */
    int n_args;
    char **command;     /* the NULL-terminated arguments after "--", or NULL */
    bool empty_command; /* nothing follows the "--" */
    struct option_value values[VERB_OPTIONS_MAX]; /* in the order of verb->options */

    /* The global options. The parser sets those given on the command line, and
     * connection_resolve_options fills in the rest. */
    const char *endpoint, *cacert, *cert, *key;
    const char *user, *password_file, *token;
    const char *token_file, *token_command; /* only as typed; they supply `token` */
    const char *session, *consistency;
    int64_t timeout_ms;
    int64_t confirm_deletions;
    bool insecure_skip_verify, json, help, dry_run, yes;
    bool insecure_given, timeout_given; /* by an option or a variable */
    bool timeout_typed;                 /* by --timeout */
    /* The project that --project, CONFMAN_PROJECT or the context selects. NULL if there is none, or
     * if the verb declares no cli_verb.names. */
    const char *project;
    const char *own_environment;   /* of the project, in which the server looks services up */
    bool project_typed;            /* by --project */
    struct json_t *project_record; /* as GET /v1/projects lists it; not set for NAMES_PROJECT */
    const char *context_name;      /* the value of --context */
    const struct context *context; /* NULL if none applies */
    /* The name of the current context, if its CA was not used because the context does not list the
     * endpoint. After a TLS failure, a hint tells the user so. */
    const char *unused_context;
    /* The endpoint that the user chose, which is also the address under which the stored login is
     * looked up. When copying the options to contact another member of the same cluster, leave this
     * field unchanged. For another cluster, use connection_resolve_source. */
    const char *named_endpoint;
    /* The context's endpoints followed by its other members, or NULL. See connection_endpoints. */
    const char *failover;
    /* True if these options are for a second cluster, from which the command reads data. */
    bool is_source;

    const char *precondition; /* the name of a header to send with the value *, or NULL */
    bool quiet;               /* if true, the server's error responses are not printed */
    bool previewed;           /* if true, the user has just seen and confirmed the changes */
    bool patient; /* if true, wait longer than --timeout, for requests that may take minutes */
    /* If set, and the login fails because the cluster has no quorum, REST requests carry the
     * password instead of a token (HTTP Basic authentication). gRPC calls have no such fallback,
     * and fail. */
    bool basic_fallback;
};

/* ---- parse.c ---- */

/* Holds the global options, which every command accepts. */
extern const struct cli_verb cli_globals;

/* Parses the words that follow a command's name. Prints an error and returns EXIT_USAGE if they do
 * not match the verbs, arguments and options that the command declares. */
int options_parse(const struct cli_command *c, int argc, char **argv, struct options *out);
/* The number of words at the start that are global options or their values. */
int argv_count_leading_global_options(int argc, char **argv);
/* Moves the command's name to the front of argv, ahead of any global options.
 * `n_global_option_words` is the number of words that those options occupy. */
void argv_move_command_to_front(char **argv, int n_global_option_words);
/* The name of the option that a word such as --limit=3 or -e stands for, or NULL. The result is
 * valid until the next call. */
const char *option_name_from_arg(const char *arg);
/* For a short option with an attached value, such as -eprod or -ojson, returns the option's long
 * name. Returns NULL for any other word. */
const char *option_long_name_from_short_arg(const char *arg);
/* If `arg` is a global option mistyped with one dash, such as -json or -env, returns the option's
 * name. Otherwise returns NULL. */
const char *option_find_single_dash_typo(const char *arg);
char option_short_letter_for_name(
    const char *name); /* returns the letter of an option's short form, or 0 */
/* Finds an option by name, among the global options and those of all the command's verbs. Returns
 * NULL if there is none. */
const struct cli_option *option_lookup(const struct cli_command *c, const char *name);
/* Prints which arguments the verb needs, or which verbs there are. Returns EXIT_USAGE. */
int cli_report_usage_error(const struct options *o);

/* ---- options.c ---- */

/* These getters return an option's value, or false, NULL, 0 or an empty list if the option was not
 * given. They abort if the verb does not declare the option with that type, because that is a
 * bug. */
bool option_flag(const struct options *o, const char *name);
const char *option_text(const struct options *o, const char *name);
/* Returns the value of an option that is a number, a duration or a size. */
int64_t option_number(const struct options *o, const char *name);
const struct option_list *option_list(const struct options *o, const char *name);
/* True if the option was given, even with the value false or 0. */
bool option_given(const struct options *o, const char *name);
/* Like option_text and option_number, but return `otherwise` if the option was not given. */
const char *option_text_or(const struct options *o, const char *name, const char *otherwise);
int64_t option_number_or(const struct options *o, const char *name, int64_t otherwise);

/* These getters treat an option that the verb does not declare as not given, instead of aborting.
 * They are for code that several verbs share. */
bool option_flag_if_declared(const struct options *o, const char *name);
const char *option_text_if_declared(const struct options *o, const char *name);
int64_t option_number_if_declared(const struct options *o, const char *name);

/* Replaces the value of a declared option. Returns false if the text does not fit its type. */
bool option_set(struct options *o, const char *name, const char *text);
/* Parses an option's value according to its type. *number is 0 for the text types. */
bool option_parse(enum option_type type, const char *text, int64_t *number);
bool options_number(const char *text, int64_t *out); /* a decimal number, possibly negative */
