/* verb: how a command declares its verbs, and a verb its arguments and options. The parser, help,
 * the reference pages and shell completion all read these tables. HACKING.md has an example. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "base/arena.h"

enum { VERB_OPTIONS_MAX = 32, VERB_ARGS_MAX = 34, COMMAND_VERBS_MAX = 48 };

enum option_type {
    OPTION_FLAG,    /* --name, --name=true or --name=false */
    OPTION_TEXT,    /* any text */
    OPTION_LIST,    /* text that may be given many times */
    OPTION_NUMBER,  /* a non-negative integer */
    OPTION_HEX,     /* a 64-bit ID in hexadecimal */
    OPTION_SECONDS, /* a duration such as 1h30m; a bare number counts seconds */
    OPTION_MINUTES, /* the same in minutes */
    OPTION_MS,      /* a duration in milliseconds, such as 500ms; a bare number counts seconds */
    OPTION_SIZE,    /* bytes, or a size such as 2GiB */
};

/* Verbs of one command may have different options of one name, but these must have one type. */
struct cli_option {
    const char *name;
    enum option_type type;
    const char *value; /* what help shows for the value, such as FILE or a|b; NULL for a flag */
    const char *text;
    const char *excludes; /* options that must not be given with it, separated by spaces */
};

/* What a verb does to the cluster's data, or to the user's contexts and logins. */
enum verb_effect {
    VERB_READS,
    VERB_WRITES,
    VERB_DESTROYS, /* removes something that no rollback restores, so it asks on a terminal */
};

struct options;

struct cli_verb {
    /* The lower-case words at the start name the verb; a command without verbs has one row with
     * none. The rest are its arguments: KEY is required, [KEY] optional, and KEY... repeats.
     * "-- COMMAND..." takes all that follows "--". A VALUE or ELEMENT may start with a dash. */
    const char *usage;
    enum verb_effect effect;
    /* Returns the exit status. The number of arguments has been checked against the usage. */
    int (*run)(const struct options *o, struct arena *arena);
    const char *text; /* NULL in a command without verbs */
    const struct cli_option *options[VERB_OPTIONS_MAX];
    const char *ignores; /* like cli_command.ignores, for this verb only */
    /* For a verb that writes: the description of its effect in --dry-run and in the confirmation.
     * $1 stands for args[1], and @1 for its part before a colon. A verb without it refuses
     * --dry-run, unless it declares that option and handles it itself (dry_run.h). */
    const char *would;
    const char *destroys_with; /* options that make a VERB_WRITES a VERB_DESTROYS */
    /* The same where it depends on the stored data. It is called only on a terminal. */
    bool (*destroys_if)(const struct options *o);
    /* Makes a VERB_WRITES ask on a terminal, with this sentence about the consequence. */
    const char *risk;
    /* It is about the member that answers, so another member's answer is no substitute. */
    bool per_member;
    bool confirms; /* it calls dry_run_confirm itself, once it knows what it would destroy */
    bool forwards; /* its etcd requests go to the home region of their keys */
};

enum command_group {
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
    /* Ends with an empty row. NULL for a command that is only listed, and parses its own words. */
    const struct cli_verb *verbs;
    /* A verb refuses the options of the command's other verbs, except these, which only cause a
     * warning. The list is for options that a release has accepted and that cannot do harm. */
    const char *ignores;
    bool offline;  /* connects to no server, so --help is its only global option */
    bool local;    /* gets the global options as typed, without variables and the context */
    bool embedded; /* is a line of a file, and has neither global nor short options */
};

/* True if the word is in the list, whose words are separated by spaces. The list may be NULL. */
bool word_is_listed(const char *list, const char *word);

/* The length of the verb's name at the start of its usage; 0 if it has none. */
int verb_name_length(const struct cli_verb *v);
/* The usage from the word at this position on; "" if it has fewer words. */
const char *verb_word(const struct cli_verb *v, int position);
/* The least and the greatest number of arguments, including the words of the name. */
void verb_count_args(const struct cli_verb *v, int *min, int *max);
/* True if the argument at this position is a value, which may start with a dash. */
bool verb_takes_value_at(const struct cli_verb *v, int position);
/* True if the words match the verb's name, up to the end of the shorter of the two. */
bool verb_starts_with(const struct cli_verb *v, const char *const *words, int n);
/* The index of an option in v->options, or -1. */
int verb_find_option(const struct cli_verb *v, const char *name);

/* False for a global option that the verb ignores, and for --dry-run and --yes if they mean nothing
 * to it. */
bool verb_uses_global(const struct cli_verb *v, const char *name);

bool command_has_verbs(const struct cli_command *c);
/* The verb that the arguments name, or else the row without a name, or NULL. */
const struct cli_verb *command_find_verb(const struct cli_command *c, const char *const *args,
                                         int n);
/* Translates "ls" and "rm" to the command's verb; returns any other word as it is. */
const char *command_resolve_alias(const struct cli_command *c, const char *word);
/* The option of that name of any of the command's verbs, or NULL. */
const struct cli_option *command_find_option(const struct cli_command *c, const char *name);
