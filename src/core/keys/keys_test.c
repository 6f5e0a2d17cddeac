/* Tests the table of reserved prefixes and the functions that look keys up in it. */
#include "base/test.h"
#include "core/keys/keys.h"

TEST(keys_that_keep_their_history)
{
    EXPECT(keys_is_history_retained(SPAN("confman/config/prod/a")));
    EXPECT(keys_is_history_retained(SPAN("confman/log/config/prod/a")));
    EXPECT(!keys_is_history_retained(SPAN("confman/secret/secret/a")));
    EXPECT(!keys_is_history_retained(SPAN("confman/config")) &&
           !keys_is_history_retained(SPAN("/registry/a")));
    EXPECT(!keys_is_history_retained(SPAN_NONE));
}

TEST(keys_ranges_that_keep_their_history)
{
    struct span configs = SPAN("confman/config/");
    EXPECT(keys_range_keeps_history(configs, SPAN("confman/config0")));
    EXPECT(keys_range_keeps_history(SPAN("confman/config/a/"), SPAN("confman/config/a0")));
    EXPECT(!keys_range_keeps_history(configs, SPAN("confman/config1")));
    EXPECT(!keys_range_keeps_history(configs, SPAN("confman/env/")));
    EXPECT(!keys_range_keeps_history(configs, SPAN("\0")));
    EXPECT(!keys_range_keeps_history(SPAN("a"), SPAN("confman/config/b")));
    EXPECT(!keys_range_keeps_history(SPAN("confman/secret/"), SPAN("confman/secret0")));
}

TEST(keys_raw_protection_of_ranges)
{
    EXPECT(keys_get_range_protection_level(SPAN("a"), SPAN("confman/")) == KEYS_RAW_OPEN);
    EXPECT(keys_get_range_protection_level(SPAN("confman0"), SPAN("\0")) == KEYS_RAW_OPEN);
    EXPECT(keys_get_range_protection_level(SPAN_NONE, SPAN("\0")) == KEYS_RAW_HIDDEN);
    EXPECT(keys_get_range_protection_level(SPAN("confman/flag"), SPAN("confman/flah")) ==
           KEYS_RAW_OPEN);
    EXPECT(keys_get_range_protection_level(SPAN("confman/flag/"), SPAN("confman/h")) ==
           KEYS_RAW_READ);
    EXPECT(keys_get_range_protection_level(SPAN("confman/config/"), SPAN("confman/d")) ==
           KEYS_RAW_HIDDEN);
    EXPECT(keys_get_range_protection_level(SPAN("confman/seal-config"), SPAN("confman/seal0")) ==
           KEYS_RAW_HIDDEN);
}

/* Walks the reserved prefixes whose history is retained. The walk would miss a prefix if the table
 * in keys.def were not sorted. */
TEST(keys_walk_with_history)
{
    struct span at = SPAN_NONE, last = SPAN_NONE;
    size_t n = 0;
    while ((at = keys_seek_next_prefix_with_history(at)).len) {
        EXPECT(span_compare(last, at) < 0 && keys_is_history_retained(at));
        last = at;
        uint8_t behind[64];
        EXPECT(at.len < sizeof(behind));
        memcpy(behind, at.data, at.len);
        behind[at.len - 1]++;
        at = keys_seek_next_prefix_with_history(span_of(behind, at.len));
        n++;
        if (!at.len)
            break;
    }
    EXPECT(n == 8 && keys_seek_next_prefix_with_history(SPAN("zz")).len == 0);
    EXPECT(span_is(keys_seek_next_prefix_with_history(SPAN("confman/env/eu")), "confman/env/eu"));
}

/* Looking up each row's prefix must return that same row, which proves that no prefix hides
 * another. */
TEST(keys_rows_are_in_order_and_apart)
{
    for (int i = 0; i < KEYS_COUNT; i++) {
        EXPECT(!i || span_compare(keys_rows[i - 1].prefix, keys_rows[i].prefix) < 0);
        EXPECT(keys_find_reserved_prefix(keys_rows[i].prefix) == i);
        EXPECT(keys_find_reserved_prefix(keys_prefix_end((enum keys_prefix_id)i)) != i);
    }
    EXPECT(keys_find_reserved_prefix(SPAN("confman/")) < 0 &&
           keys_find_reserved_prefix(SPAN("/registry/a")) < 0);
}

TEST(keys_that_stand_for_rights)
{
    struct keys_buffer from, to;
    EXPECT(keys_get_acl_range_for_permission(KEYS_PUT, SPAN("confman/config/prod/a"), SPAN_NONE, 4,
                                             &from, &to));
    EXPECT(span_is(from.key, "confman/put/prod/a") && !to.key.len);
    EXPECT(keys_get_acl_range_for_permission(KEYS_DELETE, SPAN("confman/flag/p/"),
                                             SPAN("confman/flag/p0"), 4, &from, &to));
    EXPECT(span_is(from.key, "confman/delete/p/") && span_is(to.key, "confman/delete/p0"));
    EXPECT(!keys_get_acl_range_for_permission(KEYS_PUT, SPAN("confman/config/prod/a"), SPAN_NONE, 3,
                                              &from, &to));
    EXPECT(!keys_get_acl_range_for_permission(KEYS_PUT, SPAN("confman/config/a"),
                                              SPAN("confman/config0"), 4, &from, &to));
    EXPECT(!keys_get_acl_range_for_permission(KEYS_PUT, SPAN("confman/env/prod"), SPAN_NONE, 4,
                                              &from, &to));
    EXPECT(!keys_get_acl_range_for_permission(KEYS_PUT, SPAN("confman/config/"), SPAN_NONE, 4,
                                              &from, &to));
}

TEST(keys_that_tell_of_others)
{
    struct keys_buffer of;
    EXPECT(keys_parse_change_log_key(SPAN("confman/log/config/prod/a"), &of));
    EXPECT(span_is(of.key, "confman/config/prod/a") &&
           !keys_parse_change_log_key(SPAN("confman/env/a"), &of));
    EXPECT(keys_is_draft_state_key(SPAN("confman/draft/07"), SPAN("confman/draft/07/state")));
    EXPECT(!keys_is_draft_state_key(SPAN("confman/draft/07"), SPAN("confman/draft/08/state")));
    EXPECT(!keys_is_draft_state_key(SPAN("confman/config/a"), SPAN("confman/config/a/state")));
}

/* Checks how each reserved prefix is replicated between regions. The expected values must never
 * change, because that would break existing federations. */
TEST(keys_of_other_regions)
{
    static const struct {
        const char *key;
        enum keys_region region;
    } rows[] = {
        { "confman/config/prod/a", KEYS_REGION_HOME },
        { "confman/draft-due/1", KEYS_REGION_HOME },
        { "confman/seal", KEYS_REGION_HOME },
        { "confman/seal/secret", KEYS_REGION_HOME },
        { "confman/seal-config", KEYS_REGION_LOCAL },
        { "confman/keyring/seal//1", KEYS_REGION_REPLICATED },
        { "confman/keyring-new/seal//1", KEYS_REGION_LOCAL },
        { "confman/conflict/1", KEYS_REGION_LOCAL },
        { "confman/token/a", KEYS_REGION_LOCAL },
        { "confman/service/default/web/1", KEYS_REGION_LOCAL },
        { "confman/services/default", KEYS_REGION_LOCAL },
        { "confman/kv-lock/k", KEYS_REGION_LOCAL },
        { "confman/revoked/a", KEYS_REGION_REPLICATED },
        { "confman/mesh/revoked/a", KEYS_REGION_REPLICATED },
        { "confman/mesh/ca/eu", KEYS_REGION_OWN },
        { "confman/catalog/eu/default/web/0", KEYS_REGION_OWN },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
        int row = keys_find_reserved_prefix(span_text(rows[i].key));
        EXPECT(row >= 0 && keys_rows[row].region == rows[i].region);
    }
}

TEST(keys_internal_records)
{
    EXPECT(keys_is_internal(SPAN("confman/rollout-state/1")));
    EXPECT(keys_is_internal(SPAN("confman/fence")));
    EXPECT(keys_is_internal(SPAN("confman/database/lease/a")));
    EXPECT(keys_is_internal(SPAN("confman/draft/1/state")));
    EXPECT(keys_is_internal(SPAN("confman/vault/mounts")));
    EXPECT(!keys_is_internal(SPAN("confman/vault/mounts2")));
    EXPECT(!keys_is_internal(SPAN("confman/database/server/a")));
    EXPECT(!keys_is_internal(SPAN("confman/draft/1")));
    EXPECT(!keys_is_internal(SPAN("confman/config/default/state")));
    EXPECT(!keys_is_internal(SPAN("orders/state")));
}
