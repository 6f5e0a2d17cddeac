/* settings_int: what the files of node/settings share. */
#pragma once
#include "core/keys/keys.h"
#include "node/settings/settings.h"

enum {
    SETTINGS_WAIT_MS = 5000, /* for the members' reports */
    SETTINGS_PAUSE_MS = 100, /* A pause doubles until it exceeds this. */
    SETTINGS_HISTORY_MAX = 1000,
};

struct setting_ignored {
    struct setting_ignored *next;
    const char *name, *why;
};

struct settings {
    bool begun;
    struct arena local_arena, ignored_arena;
    /* The member's own values of the settings that can be stored; NULL for the others. */
    const char *local[PARAM_COUNT];
    uint8_t local_sources[PARAM_COUNT];
    struct setting_ignored *ignored;
    struct settings_survey *surveys;
};

/* ---- record.c ---- */

/* A version of a setting's key, which is JSON. Unsetting writes a record without a value, because a
 * deletion could not keep the reason. */
struct setting_record {
    struct span name, reason;
    const char *value; /* NULL if the setting is not stored */
    bool is_malformed;
};

struct setting_record setting_read_record(const struct kv_version *v, struct arena *arena);
void setting_write_record(const char *value, struct span reason, struct buf *out);
struct span setting_key(struct span name, struct arena *arena);
struct kv_range_result settings_list_keys(const struct node *n, struct arena *arena);
/* Returns the new value in an item of settings_request.changes, or NULL if it unsets. */
const char *setting_value_of_change(const struct jdoc *change, struct arena *arena);
/* Returns the row of a setting that can be stored. Otherwise returns NULL, and writes `why`. */
const struct param *setting_find_storable(struct span name, char *why);

/* ---- effective.c ---- */

/* Returns why this member could not use the changes, or NULL. */
const char *settings_check_changes(struct node *n, const struct jdoc *changes, struct arena *arena);

/* ---- survey.c ---- */

struct surveyed_member {
    uint64_t id;
    const char *name;
    const struct jdoc *report; /* may be NULL */
    const char *error;         /* why the report is missing or outdated, or NULL */
    bool awaited, behind;
};

/* Collects the report of each member, once that member has applied `revision`. */
struct settings_survey {
    /* The caller sets these. */
    struct node *node;
    struct arena *arena;
    const struct jdoc *changes; /* to check; may be NULL */
    int64_t revision;
    void (*done)(void *context); /* never called from within settings_survey_start */
    void *context;

    struct surveyed_member members[RAFT_MEMBERS_MAX];
    size_t n_members;
    uint64_t id;                /* 0 unless it is running */
    int64_t until_ms, pause_ms; /* The pause is before a member that is behind is asked again. */
    struct loop_timer timer;
    struct settings_survey *next;
};

void settings_survey_start(struct settings_survey *s);
void settings_survey_stop(struct settings_survey *s);
bool settings_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);

/* ---- answer.c ---- */

struct jsonw;
void settings_write_list(const struct settings_survey *s, bool all, struct span name,
                         struct jsonw *w);
/* Writes who uses the changes, after they were stored. */
void settings_write_outcome(struct settings_survey *s, const struct jdoc *changes, struct jsonw *w);
void settings_write_history(const struct node *n, struct span name, struct arena *arena,
                            struct jsonw *w);
