/* migration: records once, after each upgrade, what old objects must keep.
 *
 * Old objects get today's rules. Where a rule would cut running traffic or erase data, a
 * subsystem's `migrate` callback for that release writes the present state into a visible field.
 * The leader of the home region runs these callbacks once its cluster has the release's feature,
 * one transaction at a time. When none has work left, it puts the release's marker
 * (core/machine/feature.def), and only then begins with the next release. The marker is replicated
 * behind the records, and makes machine_has_migrated true in every region.
 *
 * A new leader starts again, so a callback must find its work in the store. It must not wait for a
 * person, or for a sealed member. */
#pragma once

struct subsystem;

extern const struct subsystem migration_subsystem;
