/* levels: the cluster versions at which the rules of the state machine changed.
 *
 * An old entry is always applied by the rules of its version, so these numbers are permanent. Only
 * core/machine and core/region compare them. All other code asks machine_supports. */
#pragma once
#include "core/machine/machine.h"

enum {
    MACHINE_LEVEL_FIRST = 3,         /* of a state that tells none: before there were levels */
    MACHINE_LEVEL_TOLD = 4,          /* checkpoints tell it from here on */
    MACHINE_LEVEL_VERBS = 4,         /* put, delete, propose and publish are rights of their own */
    MACHINE_LEVEL_KEEPS = 5,         /* the history of configs outlives compactions */
    MACHINE_LEVEL_BIRTHS = 7,        /* a config keeps its creation time and author */
    MACHINE_LEVEL_JOURNAL = 8,       /* what is changed besides keys leaves a line (core/journal) */
    MACHINE_LEVEL_0_2 = 9,           /* the cluster version of release 0.2 */
    MACHINE_LEVEL_RECORD_BYTES = 10, /* a write whose region record is too large is refused */
    MACHINE_LEVEL_GUARDS = 11,       /* guards for flags and raw writes; the fence key */
    MACHINE_LEVEL_PUT_PROPOSES = 11, /* the verbs put and delete allow writing drafts */
    MACHINE_LEVEL_RECOVERY = 12,     /* see region_features.data_loss_recovery */
    /* the region table can be upgraded: see regions_all_confirmed_version */
    MACHINE_LEVEL_REGIONS = 12,
    MACHINE_LEVEL_NO_PASSWORD = 13, /* a password for a user that cannot have one is refused */
    MACHINE_LEVEL_JOINING = 13,     /* joining other regions revokes the cluster's Vault tokens */
    MACHINE_LEVEL_REVOCATIONS = 13, /* see region_features.revocations */
    MACHINE_LEVEL_DIGESTS = 15,     /* the REST version of a replicated key depends on its value */
    MACHINE_LEVEL_CASCADE = 15,     /* see region_features.cascading_deletes */
    MACHINE_LEVEL_VAULT_MERGE = 16, /* see region_features.vault_conflicts */
    MACHINE_LEVEL_REWINDS = 17,     /* see region_features.disk_rollback */
    MACHINE_LEVEL_FAILOVER = 18,    /* see region_features.failover */
    MACHINE_LEVEL_ERAS = 20,        /* see region_features.unique_key_versions */
    MACHINE_LEVEL_CONFLICTS = 21,   /* see region_features.erases_destroyed_secrets */
    MACHINE_LEVEL_CLOCKS = 22,      /* see region_features.clock_correction */
    MACHINE_LEVEL_DENYLISTS = 22,   /* see region_features.denylists */
    MACHINE_LEVEL_RESTORES = 23,    /* see region_features.repeated_restores */
    MACHINE_LEVEL_RESTAMPS = 24,    /* see region_features.cancels_clock_correction */
    MACHINE_LEVEL_ARCHIVES = 24,    /* see region_features.saves_deleted_transit_keys */
    MACHINE_LEVEL_REJOINS = 25,     /* see region_features.rejoin_after_failover */
    MACHINE_LEVEL_HOME_TIES = 28,   /* see region_features.breaks_home_ties */
    /* See region_features.skips_past_deletions. */
    MACHINE_LEVEL_PAST_DELETIONS = 28,
    MACHINE_LEVEL_CANCELS = 28, /* see region_features.revokes_after_cancel */
    MACHINE_LEVEL_PURGES = 29,  /* see MACHINE_REJOIN_KEY */
    MACHINE_LEVEL_HIDDEN = 29,  /* see region_features.saves_anti_entropy_losers */
    /* See region_features.crdt_puts_await_copy. */
    MACHINE_LEVEL_CRDT_COPIES = 29,
    MACHINE_LEVEL_HOME_UNDO = 29, /* see region_features.keeps_superseded_home_moves */
    /* The journal records the deletions of users that arrive from other regions. */
    MACHINE_LEVEL_REMOTE_USER_DELETES = 31,
    MACHINE_LEVEL_0_4 = 32, /* every command, rule and format that came after release 0.3 */
    MACHINE_LEVEL_0_5 = 33, /* the same after release 0.4; later ones are in feature.def */
};
