/* draft_outline: what lists need to know of a large draft, without parsing its record each time.
 *
 * Outlines are derived from the records, and kept in memory. They grant nothing: the reader's
 * permissions are checked against the outline's keys each time. */
#pragma once
#include "core/config/change/draft.h"

/* The changes of one kind, in one environment and project. Their keys are in [first, end), and
 * `first` is one of them. If it is the only one, `end` is empty. */
struct draft_part {
    struct span first, end;
};

struct draft_outline {
    const struct draft_part *parts;
    size_t n_parts, n_changes;
    struct span text; /* a record that has one change of each part, without a value */
};

struct draft_outlines;
struct draft_outlines *draft_outlines_open(struct alloc *alloc);
void draft_outlines_close(struct draft_outlines *all);
/* Call when another store has taken the place of the one that had the records. */
void draft_outlines_clear(struct draft_outlines *all);
/* Returns the outline of a record, valid until the next call. A draft has none if it has at most
 * TXN_CHANGES_MAX changes or too many parts, is malformed, or if `all` is NULL. Sets *has_parsed to
 * true if the record had to be parsed. */
const struct draft_outline *draft_outline_of(struct draft_outlines *all,
                                             const struct kv_version *record, struct arena *scratch,
                                             bool *has_parsed);
/* Like draft_find, but out->changes has only the outline's changes. That suffices for
 * draft_matches_environment, and to tell the draft's projects. */
bool draft_find_outlined(const struct kv *kv, int64_t id, const struct draft_outline *outline,
                         struct arena *arena, struct draft *out);
