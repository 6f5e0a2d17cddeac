/* Says what a cluster can do at its version, and which migrations its data has had. */
#include "core/machine/levels.h"

static const struct {
    uint8_t level;
    struct span marker;
} features[FEATURE_COUNT] = {
#define FEATURE(NAME, level, marker) { level, { (const uint8_t *)(marker), sizeof(marker) - 1 } },
#include "core/machine/feature.def"
#undef FEATURE
};

bool machine_supports(const struct machine *m, enum machine_feature feature)
{
    return m->level >= features[feature].level;
}

bool machine_began_with(const struct machine *m, enum machine_feature feature)
{
    return m->first_level >= features[feature].level;
}

struct span machine_marker(enum machine_feature feature)
{
    return features[feature].marker;
}

bool machine_has_migrated(const struct machine *m, enum machine_feature feature)
{
    bool has_only_new_data = machine_began_with(m, feature) && !m->has_joined;
    return machine_supports(m, feature) &&
           (has_only_new_data || kv_get(m->kv, machine_marker(feature), 0));
}

bool machine_is_new(const struct machine *m)
{
    return m->level == MACHINE_LEVEL_FIRST && (m->was_imported || kv_revision(m->kv) <= 1);
}

/* A cluster counts as having begun with the version that follows the first. If that were 33 or
 * more, its old data would pass for new, and miss the migrations. */
uint8_t machine_next_level_to_floor(const struct machine *m)
{
    return m->level == MACHINE_LEVEL_FIRST ? MACHINE_LEVEL_0_4 : MACHINE_LEVEL_FLOOR;
}
