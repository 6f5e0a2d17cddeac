/* grant: the tables of verbs and ranges, which grant.c and summary.c share. */
#pragma once
#include "api/rest/rest_int.h"
#include "core/keys/keys.h"

enum verb_bit {
    VERB_READ = 1,
    VERB_WRITE = 2,
    VERB_APPROVE = 4,
    VERB_REVEAL = 8,
    VERB_ADMIN = 16,
    VERB_PUT = 32, /* write is these three, and propose */
    VERB_DELETE = 64,
    VERB_PUBLISH = 128,
    VERB_PROPOSE = 256,
    VERB_OVERRIDE = 512,
};
#define VERBS_ALONE (VERB_PUT | VERB_DELETE | VERB_PUBLISH) /* rights of their own: core/keys */
#define VERBS_DRAFT (VERB_APPROVE | VERB_PUBLISH | VERB_PROPOSE)
#define VERBS_LOOK (VERB_READ | VERBS_ALONE | VERBS_DRAFT)

struct grant_word {
    const char *name;
    unsigned bit, of;
};
enum { GRANT_WORDS = 10 };
extern const struct grant_word grant_words[GRANT_WORDS];

/* Finds which kind of grant has ranges of the form ROOT/PLACE below this root. */
bool grant_kind_of_keys(int keys, enum grant_of *out);
/* Returns the ranges that these verbs give on the grant's place and prefix, without those that all
 * grants share. */
struct grants *grant_own_ranges(struct grant g, unsigned verbs, struct arena *arena);
