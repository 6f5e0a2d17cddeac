#include "base/test.h"
#include "core/auth/auth.h"

/* Returns the number of changes that were applied, or -1 if the goal is refused. */
static int reach(struct auth *a, const struct auth_goal *g)
{
    struct alloc heap;
    struct arena arena;
    struct auth_changes changes;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    enum err e = auth_goal_plan(a, g, &arena, &changes);
    auth_apply_changes(a, changes);
    arena_close(&arena);
    return e == ERR_OK ? (int)changes.n : -1;
}

TEST(auth_goal_of_a_user)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct auth *a = auth_open(&heap);
    const struct span two[] = { SPAN("r1"), SPAN("r2") }, other[] = { SPAN("r3") };
    struct auth_goal goal = { .user = SPAN("ann"), .roles = two, .n_roles = 2 };
    EXPECT(reach(a, &goal) == -1 && !auth_who(a, SPAN("ann"))); /* the roles are missing */
    EXPECT(auth_role_add(a, SPAN("r1")) == ERR_OK && auth_role_add(a, SPAN("r2")) == ERR_OK &&
           auth_role_add(a, SPAN("r3")) == ERR_OK);
    EXPECT(reach(a, &goal) == 3 && auth_has_role(a, SPAN("ann"), SPAN("r2")));
    EXPECT(reach(a, &goal) == 0);
    EXPECT(auth_user_grant(a, SPAN("ann"), SPAN("r3")) == ERR_OK);
    EXPECT(reach(a, &goal) == 0); /* what it does not speak of stays */
    goal.roles_taken = other;
    goal.n_roles_taken = 1;
    EXPECT(reach(a, &goal) == 1 && !auth_has_role(a, SPAN("ann"), SPAN("r3")));
    goal = (struct auth_goal){ .user = SPAN("ann"), .roles = other, .n_roles = 1, .exact = true };
    EXPECT(reach(a, &goal) == 3 && !auth_has_role(a, SPAN("ann"), SPAN("r1")));
    auth_close(a);
    EXPECT(heap.used == 0);
}

TEST(auth_goal_of_a_role)
{
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct auth *a = auth_open(&heap);
    struct auth_permissions has;
    const struct auth_permission x[] = { { AUTH_READ, SPAN("x"), SPAN("y") } };
    const struct auth_permission xw[] = { { AUTH_WRITE, SPAN("x"), SPAN("y") } };
    const struct auth_permission z[] = { { AUTH_READ_WRITE, SPAN("z"), SPAN_NONE } };
    struct auth_goal goal = { .role = SPAN("r"), .permissions = x, .n_permissions = 1 };
    EXPECT(reach(a, &goal) == 2 && reach(a, &goal) == 0);
    goal.permissions = xw; /* what is added does not take what is there */
    EXPECT(reach(a, &goal) == 1);
    EXPECT(auth_role_permissions(a, SPAN("r"), &arena, &has) == ERR_OK && has.n == 1 &&
           has.items[0].right == AUTH_READ_WRITE);
    goal.exact = true;
    EXPECT(reach(a, &goal) == 1);
    EXPECT(auth_role_permissions(a, SPAN("r"), &arena, &has) == ERR_OK && has.n == 1 &&
           has.items[0].right == AUTH_WRITE);
    goal.permissions = z;
    EXPECT(reach(a, &goal) == 2);
    EXPECT(auth_role_permissions(a, SPAN("r"), &arena, &has) == ERR_OK && has.n == 1 &&
           span_is(has.items[0].key, "z"));
    goal = (struct auth_goal){ .role = SPAN("r"), .taken = z, .n_taken = 1 };
    EXPECT(reach(a, &goal) == 1 && reach(a, &goal) == 0);
    EXPECT(auth_role_permissions(a, SPAN("r"), &arena, &has) == ERR_OK && has.n == 0);
    auth_close(a);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

TEST(auth_goal_protects_root)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct auth *a = auth_open(&heap);
    const struct span root[] = { AUTH_ROOT, AUTH_ROOT };
    struct auth_goal goal = { .user = AUTH_ROOT, .roles = root, .n_roles = 2, .exact = true };
    EXPECT(reach(a, &goal) == 2 && auth_enable(a) == ERR_OK);
    goal.n_roles = 0;
    EXPECT(reach(a, &goal) == -1);
    goal.deletes_user = true;
    EXPECT(reach(a, &goal) == -1 && auth_has_role(a, AUTH_ROOT, AUTH_ROOT));
    auth_disable(a);
    EXPECT(reach(a, &goal) == 1 && reach(a, &goal) == 0 && !auth_who(a, AUTH_ROOT));
    auth_close(a);
    EXPECT(heap.used == 0);
}

TEST(auth_goal_at_the_size_limit)
{
    static uint8_t bytes[AUTH_KEY_MAX + AUTH_GOAL_ITEMS_MAX];
    struct auth_permission all[AUTH_GOAL_ITEMS_MAX];
    struct alloc heap;
    alloc_heap(&heap);
    struct auth *a = auth_open(&heap);
    for (size_t i = 0; i < AUTH_GOAL_ITEMS_MAX; i++) {
        bytes[i] = (uint8_t)i;
        all[i] = (struct auth_permission){ AUTH_READ, span_of(bytes + i, AUTH_KEY_MAX), SPAN_NONE };
    }
    struct auth_goal goal = { .role = SPAN("r"), .permissions = all, .exact = true };
    goal.n_permissions = AUTH_GOAL_ITEMS_MAX;
    EXPECT(reach(a, &goal) == -1 && auth_size_bytes(a) == 0);
    goal.n_permissions--;
    EXPECT(reach(a, &goal) == AUTH_GOAL_ITEMS_MAX);
    goal.permissions++; /* The new permission fits only after the revocation. */
    EXPECT(reach(a, &goal) == 2);
    auth_close(a);
    EXPECT(heap.used == 0);
}
