#include "base/test.h"
#include "core/bearer/bearer.h"

TEST(bearer_token_keeps_its_origin)
{
    struct bearer_token t = { .user = SPAN("ann"), .extended = true }, again;
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    bearer_token_write(&t, &b);
    EXPECT(b.data[0] == 2); /* the format that members of cluster version 9 can read */
    buf_reset(&b);
    t.origin = (struct bearer_origin){ BEARER_ORIGIN_SESSION, SPAN("id"), SPAN("password"), 77 };
    bearer_token_write(&t, &b);
    EXPECT(bearer_token_read(buf_all(&b), &again) == ERR_OK && again.extended);
    EXPECT(again.origin.kind == BEARER_ORIGIN_SESSION && again.origin.ends_ms == 77);
    EXPECT(span_is(again.origin.id, "id") && span_is(again.origin.password, "password"));
    for (size_t i = 0; i < b.len; i++)
        EXPECT(bearer_token_read(span_of(b.data, i), &again) == ERR_CORRUPT);
    buf_close(&b);
}

TEST(bearer_token_keeps_its_bounds)
{
    struct bearer_token t = { .extended = true, .unknown_names = SPAN("a"), .creators = SPAN("b") };
    struct bearer_token again;
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    for (int with_origin = 0; with_origin < 2; with_origin++) {
        t.origin.kind = with_origin ? BEARER_ORIGIN_KEY : BEARER_ORIGIN_UNKNOWN;
        t.user_roles = with_origin ? SPAN("c,d") : SPAN_NONE;
        buf_reset(&b);
        bearer_token_write(&t, &b);
        EXPECT(bearer_token_read(buf_all(&b), &again) == ERR_OK);
        EXPECT(span_equal(again.user_roles, t.user_roles));
        EXPECT(span_is(again.unknown_names, "a") && span_is(again.creators, "b"));
        EXPECT(again.origin.kind == t.origin.kind);
    }
    buf_close(&b);
}

TEST(bearer_token_round)
{
    struct bearer_token t = { .user = SPAN("ann"),
                              .accessor = SPAN("acc"),
                              .display = SPAN("d"),
                              .path = SPAN("auth/x"),
                              .created_ms = 10,
                              .expires_ms = 110,
                              .ttl_ms = 100,
                              .max_ms = 150,
                              .renewable = true };
    struct bearer_token again;
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    bearer_token_write(&t, &b);
    EXPECT(bearer_token_read(buf_all(&b), &again) == ERR_OK && again.renewable);
    EXPECT(span_is(again.user, "ann") && again.expires_ms == 110 && again.max_ms == 150);
    for (size_t i = 0; i < b.len; i++)
        EXPECT(bearer_token_read(span_of(b.data, i), &again) == ERR_CORRUPT);
    b.data[0] = 5;
    EXPECT(bearer_token_read(buf_all(&b), &again) == ERR_FORMAT);
    EXPECT(bearer_renewed(&t, 0, 20) == 120 && bearer_renewed(&t, 30, 20) == 50);
    EXPECT(bearer_renewed(&t, 500, 20) == 150 && bearer_renewed(&t, 0, 20) == 120);
    buf_close(&b);
    EXPECT(heap.used == 0);
}

TEST(bearer_role_round)
{
    static struct bearer_role r, again;
    struct alloc heap;
    struct buf b;
    r = (struct bearer_role){ .role_id = SPAN("id"), .token_ttl_ms = 7, .n = 2 };
    r.ids[0] = (struct bearer_secret_id){ .hash = { 1 }, .accessor = SPAN("a"), .expires_ms = 50 };
    r.ids[1] = (struct bearer_secret_id){ .hash = { 2 }, .accessor = SPAN("b"), .uses = 3 };
    alloc_heap(&heap);
    buf_open(&b, &heap);
    bearer_role_write(&r, &b);
    EXPECT(bearer_role_read(buf_all(&b), &again) == ERR_OK && again.n == 2);
    EXPECT(again.ids[1].uses == 3 && bearer_find(&again, r.ids[1].hash) == &again.ids[1]);
    for (size_t i = 0; i < b.len; i++)
        EXPECT(bearer_role_read(span_of(b.data, i), &again) == ERR_CORRUPT);
    EXPECT(!bearer_role_prune(&r, 49) && bearer_role_prune(&r, 50) && r.n == 1);
    EXPECT(!bearer_find(&r, (uint8_t[BEARER_HASH]){ 1 }));
    buf_close(&b);
    EXPECT(heap.used == 0);
}

TEST(bearer_revoked)
{
    uint8_t hash[BEARER_HASH], again[BEARER_HASH];
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (size_t i = 0; i < BEARER_HASH; i++)
        hash[i] = (uint8_t)(i * 37);
    struct span key = bearer_revoked_key(hash, &arena);
    EXPECT(bearer_revoked_hash(key, again) && memcmp(hash, again, BEARER_HASH) == 0);
    EXPECT(!bearer_revoked_hash(span_of(key.data, key.len - 1), again));
    EXPECT(!bearer_revoked_hash(bearer_token_key(hash, &arena), again));
    ((uint8_t *)(uintptr_t)key.data)[key.len - 1] = 0;
    EXPECT(!bearer_revoked_hash(key, again));
    ((uint8_t *)(uintptr_t)key.data)[key.len - 1] = 'A';
    EXPECT(!bearer_revoked_hash(key, again));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(bearer_texts)
{
    struct span hashed;
    uint64_t index;
    EXPECT(bearer_text(SPAN("hvs.abc.12"), &hashed, &index) && index == 12);
    EXPECT(span_is(hashed, "hvs.abc"));
    EXPECT(!bearer_text(SPAN("hvs.abc"), &hashed, &index));
    EXPECT(!bearer_text(SPAN("hvs.abc."), &hashed, &index));
    EXPECT(!bearer_text(SPAN("hvs..1"), &hashed, &index));
    EXPECT(!bearer_text(SPAN("hvs.abc.1x"), &hashed, &index));
    EXPECT(!bearer_text(SPAN("abc.12"), &hashed, &index));
    EXPECT(bearer_name_good(SPAN("my-app_1.x")) && !bearer_name_good(SPAN("")));
    EXPECT(!bearer_name_good(SPAN("a/b")));
}

TEST(bearer_ends_with_its_parent)
{
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct span parent = bearer_token_key((uint8_t[BEARER_HASH]){ 7 }, &arena);
    struct bearer_token t = { .path = bearer_path_below(parent, &arena) };
    EXPECT(span_equal(bearer_parent(&t, &arena), parent));
    EXPECT(span_is(bearer_path(&t), "auth/token/create"));
    t.path = SPAN("auth/token/create");
    EXPECT(!bearer_parent(&t, &arena).len && span_is(bearer_path(&t), "auth/token/create"));
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(bearer_extended_token_round)
{
    struct bearer_token again, t = { .extended = true,
                                     .chosen = true,
                                     .batch = true,
                                     .policies = SPAN("a,b"),
                                     .parent = SPAN("p"),
                                     .uses = 3 };
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    bearer_token_write(&t, &b);
    for (size_t i = 0; i < b.len; i++)
        EXPECT(bearer_token_read(span_of(b.data, i), &again) == ERR_CORRUPT);
    EXPECT(bearer_token_read(buf_all(&b), &again) == ERR_OK && again.uses == 3);
    EXPECT(again.chosen && again.batch && !again.wrapping && !again.within_user);
    EXPECT(span_is(again.policies, "a,b") && span_is(bearer_parent(&again, NULL), "p"));
    buf_close(&b);
}

TEST(bearer_networks)
{
    static const char *const in[] = { "10.127.0.1", "10.0.0.0/9", "192.0.2.7", "2001:db8::1" };
    static const char *const out[] = { "10.128.0.1", "10.0.0.0/8", "192.0.2.6", "a00::",
                                       "unix",       "",           "10.0.0.1/", "10.0.0.1/33" };
    struct span networks = SPAN("10.0.0.0/9,192.0.2.7,2001:db8::/32");
    for (size_t i = 0; i < sizeof(in) / sizeof(in[0]); i++)
        EXPECT(bearer_networks_have(networks, span_text(in[i])));
    for (size_t i = 0; i < sizeof(out) / sizeof(out[0]); i++)
        EXPECT(!bearer_networks_have(networks, span_text(out[i])));
}
