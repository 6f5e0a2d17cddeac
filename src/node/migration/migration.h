/* migration: records once, after an upgrade from release 0.4, what old objects must keep.
 *
 * Old objects get today's rules. Where a rule would cut running traffic or erase data, a
 * subsystem's `migrate` callback writes the present state into a visible field. The leader of the
 * home region runs these callbacks once its cluster has FEATURE_0_5, one transaction at a time.
 * When none has work left, it puts the key confman/migrated. That key is replicated behind the
 * records, and gives every region FEATURE_MIGRATED.
 *
 * A new leader starts again, so a callback must find its work in the store. It must not wait for a
 * person, or for a sealed member. */
#pragma once

struct subsystem;

extern const struct subsystem migration_subsystem;
