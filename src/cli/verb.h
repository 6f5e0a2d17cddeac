/* verb: the tables in which a command declares its verbs (subcommands), and in which each verb
 * declares its arguments and options. The parser, help, the reference pages and shell completion
 * all read these tables. request.h has an example. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "base/arena.h"

enum { VERB_OPTIONS_MAX = 32, VERB_ARGS_MAX = 34, COMMAND_VERBS_MAX = 48 };

/* The verbs that every noun accepts, itself or through an alias. */
#define COMMON_VERBS "list", "get", "set", "delete", "history"

enum option_type {
    OPTION_FLAG,    /* --name, --name=true or --name=false */
    OPTION_TEXT,    /* any text */
    OPTION_LIST,    /* text that may be given many times */
    OPTION_NUMBER,  /* a non-negative integer */
    OPTION_HEX,     /* a 64-bit ID in hexadecimal */
    OPTION_SECONDS, /* a duration such as 1h30m; a bare number counts seconds */
    OPTION_MINUTES, /* a duration; a bare number counts minutes */
    /* A duration that may have milliseconds, such as 500ms; a bare number still counts seconds. */
    OPTION_MS,
    OPTION_SIZE, /* bytes, or a size such as 2GiB */
};

/* What a verb's names stand for if the project "shop" is selected (cli/cmd/short_names.h). */
enum name_kind {
    NAMES_NONE,    /* projects do not concern the verb, so it rejects --project */
    NAMES_FULL,    /* the names stay as they are; the handler reads options.project */
    NAMES_PROJECT, /* the argument is a project, and may be left out */
    NAMES_CONFIG,  /* workers is shop/workers; with --flag or --flags, it is a flag */
    NAMES_FLAG,    /* new-checkout is shop.new-checkout */
    NAMES_SECRET,  /* db with -e prod is prod/db in the namespace shop */
    NAMES_SERVICE, /* -e selects the environment's namespace */
    NAMES_ANY, /* like NAMES_CONFIG, but the full name of a flag or of the guard stays as it is */
    NAMES_RESOURCE, /* a config, flag, secret or service, by --kind or by the action before it */
};

/* If several verbs of a command declare an option with the same name, they must give it the same
 * type. */
struct cli_option {
    const char *name;
    enum option_type type;
    const char *value; /* what help shows for the value, such as FILE or a|b; NULL for a flag */
    const char *text;
    /* Space-separated names of the options that cannot be combined with this option. */
    const char *excludes;
    bool sends_zero; /* 0 is a value for the server, and does not ask for the default (request.h) */
    bool always;     /* a flag that names what the command does anyway, so that false is refused */
    enum name_kind names; /* what each value starts with, in a verb that has verb_names.option */
};

/* What a verb does to the cluster's data, or to the user's contexts and logins. */
enum verb_effect {
    VERB_READS,
    VERB_WRITES,
    /* Removes data that a rollback cannot restore, so it asks for confirmation on a terminal. */
    VERB_DESTROYS,
};

struct options;
struct cli_request;
struct json_t;

struct verb_names {
    enum name_kind kind;
    int arg;     /* the position of the name in options.args; if it repeats, of the first */
    int count;   /* the number of names from there on, if the verb has several */
    bool or_all; /* without the name, the verb covers the whole project */
    bool spans_environments; /* without -e, the verb covers all environments */
    /* If set, the verb's names are in its options, and this one holds a prefix. */
    const char *option;
    /* For a list that the server cannot limit to a project: true if the item is the project's. */
    bool (*keeps)(const struct options *o, const struct json_t *item);
};

struct cli_verb {
    /* The usage string. Its leading lower-case words are the verb's name. A command without
     * subcommands has one cli_verb, whose usage has no such words. The remaining words are
     * arguments: KEY is required, [KEY] optional, and KEY... repeats. "-- COMMAND..." takes all
     * that follows "--". An argument named VALUE or ELEMENT may start with a dash. */
    const char *usage;
    enum verb_effect effect;
    /* Returns the exit status. The number of arguments has been checked against the usage. NULL
     * for a verb that only sends its request and prints the response. */
    int (*run)(const struct options *o, struct arena *arena);
    const char *text; /* the subcommand's help text; NULL if the command has no subcommands */
    const struct cli_option *options[VERB_OPTIONS_MAX];
    struct verb_names names;
    /* The verb's REST request; request.h has the syntax. `body` may be NULL. */
    const char *method, *path, *body;
    /* Checks the arguments, or adds to the request what the row cannot express. Returns an exit
     * status. May be NULL. */
    int (*prepare)(const struct options *o, struct cli_request *r);
    /* Without --output json, `print` prints the response, and then the verb prints the line `says`,
     * in which {name} stands for a field of the response. */
    void (*print)(const struct json_t *answer);
    const char *says;
    /* Describes a writing verb's effect, for --dry-run and the confirmation prompt. $1 stands for
     * args[1], and @1 for the part of args[1] before a colon. If this is NULL, the verb rejects
     * --dry-run, unless it declares and handles that option itself (dry_run.h). */
    const char *would;
    /* Space-separated names of options that make the verb destructive (VERB_DESTROYS). */
    const char *destroys_with;
    /* Inspects the stored data, and returns true if this run of the verb would destroy some of it
     * (VERB_DESTROYS). Called only when the command runs on a terminal. */
    bool (*destroys_if)(const struct options *o);
    /* If set, a VERB_WRITES verb asks for confirmation on a terminal, and shows this sentence about
     * the consequence. */
    const char *risk;
    /* The verb concerns the specific member that it connects to, so it must not fail over to
     * another. */
    bool per_member;
    /* The server needs no login for the verb, so it never asks for the context's password. */
    bool anonymous;
    /* The verb calls cli_prompt_confirmation itself, once it knows what it would destroy. */
    bool confirms;
    bool offline;  /* like cli_command.offline, for one verb of a command */
    bool expert;   /* the command's help only names the verb, and omits its options */
    bool patient;  /* the request may take minutes, so the verb waits longer than --timeout */
    bool forwards; /* the verb's etcd requests are forwarded to the home region of their keys */
};

enum command_group {
    GROUP_PROJECTS,
    GROUP_CONFIGS,
    GROUP_FEATURES,
    GROUP_KEYS,
    GROUP_ACCESS,
    GROUP_OPERATIONS,
    GROUP_OTHERS,
};

struct cli_command {
    const char *name;
    enum command_group group;
    const char *summary, *text, *example;
    /* Ends with an empty row. NULL for a command that parses its own arguments and is declared only
     * to appear in the help. */
    const struct cli_verb *verbs;
    bool own_names; /* the help lists the verbs as declared, not under their common names */
    bool offline;   /* connects to no server, so --help is its only global option */
    /* Uses the global options as typed, without defaults from environment variables or the stored
     * context. */
    bool local;
    /* The command is read from a line of a file instead of the command line. It accepts neither
     * global options nor short options. */
    bool embedded;
};

/* True if the word is in the list, whose words are separated by spaces. The list may be NULL. */
bool space_separated_list_contains(const char *list, const char *word);

/* The length of the verb's name at the start of its usage; 0 if it has none. */
int verb_name_length(const struct cli_verb *v);
/* Returns the rest of the usage string, starting at word number `words_to_skip`, or "" if it has
 * fewer words. */
const char *verb_get_usage_suffix(const struct cli_verb *v, int words_to_skip);
/* Gets the minimum and maximum number of arguments. The words of the verb's name, such as "quota
 * set", count as arguments. */
void verb_get_arg_count_range(const struct cli_verb *v, int *min, int *max);
/* True if the argument at this position is a value, which may start with a dash. */
bool verb_arg_may_start_with_dash(const struct cli_verb *v, int position);
/* True if the first `n` typed words agree with the verb's name, even if either has more words than
 * the other. For example, "quota" matches the verb "quota set". */
bool verb_name_matches_leading_words(const struct cli_verb *v, const char *const *words, int n);
/* The index of an option in v->options, or -1. */
int verb_find_option(const struct cli_verb *v, const char *name);

/* True if the verb makes use of the global option `name`. False if the verb lists it as ignored, or
 * if it is --dry-run, --yes or --project and would have no effect on this verb. */
bool verb_uses_global_option(const struct cli_verb *v, const char *name);

bool command_has_verbs(const struct cli_command *c);
/* Returns the verb that the arguments name. If none matches, returns the command's default verb,
 * which has no name, or NULL if there is none. */
const struct cli_verb *command_find_verb(const struct cli_command *c, const char *const *args,
                                         int n);
/* Returns the word of the verb that args[n] stands for, such as "show" for "get", or args[n] itself
 * if it is no alias. The words before it must have been resolved. */
const char *command_resolve_alias(const struct cli_command *c, const char *const *args, int n);
/* Returns the name under which the verb declares the option `name` or its synonym, or NULL. */
const char *verb_resolve_option(const struct cli_verb *v, const char *name);
/* True if the verb removes or reverts something, so that no message may guess that it was meant. */
bool verb_is_destructive(const struct cli_command *c, const struct cli_verb *v);
/* Finds an option by name among all of the command's verbs. Returns NULL if there is none. */
const struct cli_option *command_find_option(const struct cli_command *c, const char *name);
