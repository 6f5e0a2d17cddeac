/* flagset: the flags of each environment, compiled once and kept until a key that they were made of
 * changes.
 *
 * Keys: "confman/flag/<environment>/<name>" is one flag; "confman/flagset/<environment>" holds what
 * they share, {"$evaluators": {name: rule}}. A flag, or a shared rule, that an environment does not
 * have is that of the nearest environment it inherits from, and sees what is shared as the heir
 * has it. Whoever applies changes tells them here (flagsets_changed), so what is kept is always of
 * the store's newest revision: a change of one flag forgets that flag in all sets that look there,
 * a change of what is shared, or of what an environment inherits from, the whole sets. So an
 * evaluation never looks through environments.
 *
 * A set begins as the names of its flags; a flag is compiled when it is first asked for. Sets that
 * were not asked for lately go when there are more than FLAGSETS_MAX, or more bytes than allowed.
 * An evaluation of a flag that is compiled takes no memory.
 *
 * Not for more than one thread. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/flag/flag.h"
#include "core/kv/kv.h"

#define FLAGSET_FLAGS "confman/flag/"
#define FLAGSET_SHARED "confman/flagset/"
#define FLAGSET_ENVIRONMENTS "confman/env/" /* whose change may change what is inherited */

enum {
    FLAGSETS_MAX = 256,        /* environments kept at a time */
    FLAGSET_FLAGS_MAX = 10000, /* of one environment: those behind them are compiled anew for each
                                * question, and all of them at once are not told */
    FLAGSET_LEVELS_MAX = 8,    /* environments that a set looks through */
    FLAGSET_DOCUMENT_MAX = 4 << 20, /* bytes; gRPC's clients take no longer message by default */
};

struct flagsets;
struct flagset;

/* Counted up there; all may be the same. */
struct flagset_counts {
    uint64_t *compiled;  /* flags */
    uint64_t *evaluated; /* flags, but prerequisites */
    uint64_t *evicted;   /* sets that made room for others */
};

/* An environment and those it inherits from, nearest first; how many. NULL: none inherits. */
typedef size_t flagset_chain(const struct kv *kv, struct span environment, struct arena *arena,
                             struct span out[FLAGSET_LEVELS_MAX]);

/* bytes_max: of the allocator, which should be nobody else's. */
struct flagsets *flagsets_open(struct alloc *alloc, size_t bytes_max, struct flagset_counts counts,
                               flagset_chain *chain);
/* From now on the definition of a flag is the one that serve gives in place of the stored one. When
 * its answer changes, flagsets_changed has to be told of the flag. It is asked for the flag's key
 * in each environment, nearest first, with stored NULL where the flag is only inherited. */
typedef const struct kv_version *flagset_serve(const void *context, const struct kv *kv,
                                               struct span key, const struct kv_version *stored);
void flagsets_serve(struct flagsets *f, flagset_serve *serve, const void *context);
/* From now on, evaluations are counted in the table, also those of prerequisites. Explanations are
 * not. The table must be told of every change that the sets are told of. */
struct usage_table;
void flagsets_count_in(struct flagsets *f, struct usage_table *usage);
void flagsets_seed(struct flagsets *f, uint64_t seed); /* for the operation "random" */
void flagsets_close(struct flagsets *f);
void flagsets_changed(struct flagsets *f, const struct kv_change *changes, size_t n);
void flagsets_flag_changed(struct flagsets *f, struct span key); /* only how it is served */
void flagsets_forget(struct flagsets *f); /* the store has become another one */
size_t flagsets_count(const struct flagsets *f);
/* Changes whenever the generation of a set that flagsets_get has returned may have changed. */
uint64_t flagsets_epoch(const struct flagsets *f);

/* Valid until the next call of a flagsets_ function. */
struct flagset *flagsets_get(struct flagsets *f, const struct kv *kv, struct span environment);

size_t flagset_levels(const struct flagset *s);
struct span flagset_level(const struct flagset *s, size_t i); /* 0: the environment itself */
/* The flag as it stands, nearest first; NULL: there is none. *level (may be NULL): where. */
const struct kv_version *flagset_find(struct flagset *s, struct span name, size_t *level);

/* {name: rule}: what all levels share, each rule from the nearest that has it. */
const struct fval *flagset_shared(const struct flagset *s);
struct shared_rules *flagset_shared_rules(struct flagset *s);
/* Returns the definition as it is served, or a span without data if there is none. */
struct span flagset_definition(const struct flagset *s, struct span name);
/* Returns NULL if there is no such flag, or if it is not valid; *why then has the reason. This does
 * not count as an evaluation. */
const struct flag *flagset_flag(struct flagset *s, struct span name, const char **why);

size_t flagset_count(const struct flagset *s);
bool flagset_over(const struct flagset *s); /* there are more than FLAGSET_FLAGS_MAX */
/* Another number as soon as anything may be evaluated to something else. */
uint64_t flagset_generation(const struct flagset *s);
struct span flagset_name(const struct flagset *s, size_t i); /* in order of name */
int64_t flagset_revision(const struct flagset *s, size_t i); /* when it was written */

/* What is asked: *c needs only values, now_ms, explain and steps. The result is valid
 * as long as the set. A definition that no flag can be made of gives FLAG_FAILED, FLAG_PARSE. */
void flagset_evaluate(struct flagset *s, size_t i, struct flag_context *c, struct flag_result *out);
/* By name; false: there is none. */
bool flagset_evaluate_named(struct flagset *s, struct span name, struct flag_context *c,
                            struct flag_result *out);

/* Evaluates a definition that is not stored, with the shared rules and prerequisites of the set. */
void flagset_try(struct flagset *s, struct span name, struct span definition,
                 struct flag_context *c, struct flag_result *out);

/* A period in which time alone changes no result. Its bounds come from schedules, and from rules
 * that compare $flagd.timestamp with a constant. Without a bound, they are 0 and INT64_MAX. */
struct flagset_period {
    int64_t from_ms, until_ms;
};
/* Returns the period that contains now_ms, for all flags and shared rules, or for flag i alone. */
struct flagset_period flagset_cacheable_period(struct flagset *s, int64_t now_ms);
struct flagset_period flagset_get_cacheable_period_of_flag(struct flagset *s, size_t i,
                                                           int64_t now_ms);

/* By which hash a client that evaluates by itself deals out users: flagd's core before 0.19, and
 * from then on. */
enum flagset_hash { FLAGSET_FLAGD2, FLAGSET_FLAGD3, FLAGSET_HASHES };

/* Parses flagd's selector, a comma-separated list of NAME, flagSetId=NAME and bucketing=HASH. It
 * sets only what the selector names. Returns false for anything else, such as flagd's source=. */
bool flagset_parse_selector(struct span s, struct span *environment, enum flagset_hash *hash);

/* All as one JSON document in flagd's own form, for clients that evaluate themselves:
 * {"flags": {...}, "$evaluators": {...}, "metadata": {"flagSetId", "version"}}. What flagd's form
 * cannot say of a flag is turned into what it can (schedules, shorthands, kill switches); a flag
 * for which that is not possible (prerequisites, splits by another hash) is left out, so
 * that clients fall back to their own default and not to a wrong value. Made once for each change;
 * valid as long as the set. ERR_ANSWER_TOO_LARGE: more flags, or more bytes, than are told. */
enum err flagset_document(struct flagset *s, enum flagset_hash hash, struct span *out) MUST_CHECK;

/* Appends one definition that evaluates as `after` where the rule `condition` holds, and as
 * `before` elsewhere. NULL, or why there is no such definition. */
const char *flagset_build_conditional(struct span before, struct span after, struct span condition,
                                      struct arena *arena, struct buf *out);
/* Whether the definition switches its flag off for everybody. */
bool flagset_is_flag_switched_off(struct span definition, struct arena *arena);

#define FLAG_STILL_ON_WARNING                                                                      \
    "a flag with \"enabled\": false or \"kill\": true serves its default variant, which is on "    \
    "here; to switch it off, use confman flag disable"

/* True if the flag is killed, but serves a default variant that means "on" and is not its off
 * variant. */
bool flagset_is_killed_but_on(struct span definition, struct arena *arena);

/* The state machine applies log entries with the functions from here on (core/region and
 * core/reserve), so their results must never change. Requests use switch.h.
 *
 * These return the definition switched, or an empty span if it is no object. Off, it serves its
 * off variant to everybody; the result is also empty if it has none. Disabled, it serves no value.
 * Switching on reverses both. */
struct span flagset_switch_off(struct span definition, struct arena *arena);
struct span flagset_disable(struct span definition, struct arena *arena);
struct span flagset_switch_on(struct span definition, struct arena *arena);
/* If `now` was switched off or disabled, returns `next` switched in the same way. Otherwise the
 * result is empty, also for "enabled": false, which is an ordinary value. */
struct span flagset_keep_kill_switch(struct span now, struct span next, struct arena *arena);
/* True if flagset_switch_off would change nothing. */
bool flagset_serves_off_variant(struct span definition, struct arena *arena);
/* Keeps only the last of the fields with the same name, at every depth. A stored flag may repeat a
 * field, but a transaction may not. The remaining text is unchanged. */
struct span flagset_drop_repeated_fields(struct span definition, struct arena *arena);
/* True if `after` switches the flag off, as flagset_switch_off does or with one field, and differs
 * from `before` in nothing else. A kill that can switch somebody on, because the variant that it
 * serves is true or "on", does not count. */
bool flagset_change_is_kill_switch(struct span before, struct span after, struct arena *arena);
/* Returns `definition`, switched off in the way that `off` is. It is disabled instead if a kill
 * could switch somebody on. If `definition` is no JSON object, returns `off`. */
struct span flagset_apply_kill_switch(struct span definition, struct span off, struct arena *arena);
/* True if the flag is switched off, and then serves false or no value at all. */
bool flagset_flag_is_off_and_serves_false(struct span definition, struct arena *arena);

/* Where the key of a flag has its environment and name; false: it is none of a flag, or the name is
 * not UTF-8 (such flags are passed over). */
bool flagset_key_split(struct span key, struct span *environment, struct span *name);
struct span flagset_key(struct arena *arena, struct span environment, struct span name);
struct span flagset_shared_key(struct arena *arena, struct span environment);
/* Returns the size of the definition that evaluating flag i has to compile first, or 0. */
size_t flagset_uncompiled_bytes(const struct flagset *s, size_t i);
/* Flags beyond FLAGSET_FLAGS_MAX are not cached, so each evaluation compiles them again. Returns
 * the total size of the definitions that this set has compiled in that way. */
size_t flagset_uncached_compiled_bytes(const struct flagset *s);
