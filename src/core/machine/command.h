/* command: the bytes of a command in the log, read back.
 *
 * The first byte is the command's number, then now_ms, the author, and the body, which is fixed by
 * the number: a new field is a new number. Numbers are varints (negative ones as 64 bits), bytes
 * have their length before them.
 *
 * When the author was proven, COMMAND_PROVEN and the revision of auth stand before all that.
 * A request id stands first of all, behind COMMAND_WITH_ID.
 * Between the two may stand COMMAND_RESERVE and a byte: the class, plus 4 if it passes quotas.
 * COMMAND_FENCED directly before the number means that a struct request_fence follows the body. */
#pragma once
#include "core/machine/levels.h"

enum {
    COMMAND_PROVEN = 16,                /* of the numbers in command.def, but no command */
    COMMAND_WITH_ID = 51,               /* the same */
    COMMAND_RESERVE = 52,               /* the same */
    COMMAND_FENCED = 53,                /* the same */
    COMMAND_DEPTH_MAX = KV_OPS_MAX + 1, /* of nested transactions: each level takes an op */
};

struct command {
    enum command_number number;
    int64_t now_ms;         /* wall clock, when it was proposed */
    struct request request; /* its spans point into the bytes, its arrays into the arena */
};

/* The level in force may have risen: what it brings to the store begins, if it has not. */
void machine_level_begins(struct machine *m);

/* ERR_CORRUPT, ERR_FORMAT: as machine_apply. Takes memory in proportion to the bytes, at most. */
enum err command_decode(struct span bytes, struct arena *arena, struct command *out) MUST_CHECK;
