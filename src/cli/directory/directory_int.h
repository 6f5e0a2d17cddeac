/* directory_int: the state that the files of this folder share. */
#pragma once
#include "api/rest/directory/directory.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/directory/directory.h"
#include "cli/message.h"
#include "cli/output.h"

#define DIRECTORY_MANIFEST "confman"
#define DIRECTORY_EXPORTED ".confman-exported"

enum { DIRECTORY_DEPTH_MAX = 16 /* deepest nesting of folders */ };

struct source_file {
    const char *path;
    struct span text;
};

struct file_object {
    const struct object_kind *kind;
    struct span name; /* ENVIRONMENT/KEY for a config or flag */
    const struct source_file *file;
    const struct jdoc *node; /* the object's value in that file */
};

struct directory_command {
    struct options options; /* a copy of the command's options, with `quiet` set */
    struct arena *arena;
    struct arena scratch;

    /* What the files say. */
    VEC(struct file_object) objects; /* sorted by kind and name */
    struct span name, project;
    const struct jdoc *owns;
    /* The path of an empty file, field or folder, or NULL. If it is set, a plan with deletions is
     * refused, because the content may have been removed by accident. */
    const char *empty_path;
    size_t errors;

    const struct jdoc *saved_plan; /* the file given to apply --plan, or NULL */
    struct span body, digest;      /* of the request, and of the objects in it */
    bool has_change_log;

    /* The last response. */
    struct client *client;
    int http_status;
    const struct jdoc *answer, *plan; /* either may be NULL */
    bool is_writing;
    bool uncertain; /* It was a write that may take effect although it failed. */

    struct span messages; /* what was printed on standard error to explain a refusal */
    const char *advice;   /* what the user must do to satisfy the guards, or NULL */
    bool forbidden;       /* The caller lacks the permission for a dry run. */
};

/* ---- files.c ---- */

int directory_read_files(struct directory_command *r, const char *path);
/* True for hidden files and documentation, which a directory may contain. */
bool directory_is_ignored_file(const char *file_name);
const struct file_object *directory_find_in_files(const struct directory_command *r,
                                                  const struct object_kind *kind, struct span name);
/* Prints an error about an object, with its file and line if it has any. `kind` may be NULL. */
void directory_report(struct directory_command *r, const struct object_kind *kind, struct span name,
                      struct directory_error error);

/* ---- request.c ---- */

void directory_command_open(struct directory_command *r, const struct options *o,
                            struct arena *arena);
void directory_command_close(struct directory_command *r);
void directory_disconnect(struct directory_command *r);
/* Loads the files, and builds r->body. */
int directory_prepare(struct directory_command *r);
/* Sends a request, and keeps its response in `r`. A refusal is not printed. */
int directory_send(struct directory_command *r, const char *method, const char *path,
                   struct span body);
/* Sends r->body to /v1/apply, with this query and that of the command's options. */
int directory_send_files(struct directory_command *r, const char *query);
bool directory_error_is(const struct directory_command *r, enum err e);
/* Prints the last refusal, if `status` is one, and returns the exit status for it. */
int directory_explain(struct directory_command *r, int status);
/* Refuses a plan with deletions if the directory has an empty file or folder. */
int directory_check_empty_path(struct directory_command *r);
/* Call this after a guard has demanded a draft or a rollout. If the changes cannot form one,
 * returns the reason and what the user can do instead, and otherwise NULL. */
const char *directory_explain_no_way(struct directory_command *r, bool as_rollout);

/* ---- print.c ---- */

/* Returns a list of the plan, which is empty if the plan lacks it. */
const struct jdoc *directory_plan_list(const struct jdoc *plan, const char *field);
/* Returns the label of an item with the fields "kind" and "name". */
const char *directory_label_of(const struct jdoc *item, struct arena *arena);
void directory_print_plan_text(struct directory_command *r, bool valid);
void directory_print_plan_markdown(struct directory_command *r, bool valid);
/* Prints the errors of an invalid directory, for which there is no plan. */
void directory_print_errors(struct directory_command *r);
/* Writes the plan as fields of the JSON object that is open in `w`. */
void directory_write_plan_json(struct directory_command *r, bool valid, struct jsonw *w);
