/* Tests the journal entries that applied commands write. */
#include "core/machine/machine.h"
#include "base/test.h"

struct fixture {
    struct alloc heap;
    struct arena arena;
    struct buf bytes;
    struct machine m;
    struct reply reply;
};

static void fixture_open(struct fixture *t)
{
    *t = (struct fixture){ 0 };
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    buf_open(&t->bytes, &t->heap);
    machine_open(&t->m, &t->heap);
}

static bool fixture_close(struct fixture *t)
{
    machine_close(&t->m);
    buf_close(&t->bytes);
    arena_close(&t->arena);
    return t->heap.used == 0;
}

static enum err apply(struct fixture *t, struct request r)
{
    const struct kv_change *changes;
    size_t n;
    r.author = SPAN("ann");
    buf_reset(&t->bytes);
    machine_command(&r, 1700000000000, 1, &t->bytes);
    enum err e = machine_apply(&t->m, t->m.applied_index + 1, 1, buf_all(&t->bytes), 0, &t->arena,
                               &t->reply, &changes, &n);
    return e ? e : t->reply.err;
}

/* True if the journal has n entries, and the last has the given fields. */
static bool last_entry_is(struct fixture *t, size_t n, uint8_t what, const char *name,
                          const char *more)
{
    if (journal_count(t->m.journal) != n)
        return false;
    struct journal_entry l = journal_get_entry(t->m.journal, n - 1);
    return l.what == what && span_is(l.name, name) && span_is(l.more, more) &&
           l.at_ms == 1700000000000 && l.revision == kv_revision(t->m.kv);
}

TEST(machine_leaves_a_line_for_what_is_no_key)
{
    struct fixture t;
    fixture_open(&t);
    struct request user = { .type = REQUEST_USER_ADD, .auth = { .user = SPAN("bob") } };
    /* Nothing is journaled yet, because the cluster version is too old for the journal. */
    EXPECT(apply(&t, user) == ERR_OK && journal_count(t.m.journal) == 0);
    struct request level = { .type = REQUEST_LEVEL, .level = MACHINE_LEVEL };
    EXPECT(apply(&t, level) == ERR_OK && journal_count(t.m.journal) == 1);
    EXPECT(!journal_get_entry(t.m.journal, 0).who.len);
    EXPECT(apply(&t, level) == ERR_OK && journal_count(t.m.journal) == 1);
    struct request role = { .type = REQUEST_ROLE_ADD, .auth = { .role = SPAN("dev") } };
    EXPECT(apply(&t, role) == ERR_OK && last_entry_is(&t, 2, JOURNAL_ROLE_ADD, "dev", ""));
    EXPECT(apply(&t, role) != ERR_OK && journal_count(t.m.journal) == 2);
    struct request grant = { .type = REQUEST_USER_GRANT,
                             .auth = { .user = SPAN("bob"), .role = SPAN("dev") } };
    EXPECT(apply(&t, grant) == ERR_OK && last_entry_is(&t, 3, JOURNAL_USER_GRANT, "bob", "dev"));
    EXPECT(span_is(journal_get_entry(t.m.journal, 2).who, "ann"));
    struct request may = { .type = REQUEST_ROLE_GRANT,
                           .auth = { .role = SPAN("dev"),
                                     .has_permission = true,
                                     .permission = { AUTH_WRITE, SPAN("app/"), SPAN("app0") } } };
    EXPECT(apply(&t, may) == ERR_OK &&
           last_entry_is(&t, 4, JOURNAL_ROLE_GRANT, "dev", "write app/*"));
    may.auth.permission = (struct auth_permission){ AUTH_READ, SPAN("a"), SPAN_NONE };
    EXPECT(apply(&t, may) == ERR_OK && last_entry_is(&t, 5, JOURNAL_ROLE_GRANT, "dev", "read a"));
    struct request quota = { .type = REQUEST_LIMIT_SET,
                             .limit = { .kind = LIMIT_PREFIX, .name = SPAN("p/"), .keys_max = 3 } };
    EXPECT(apply(&t, quota) == ERR_OK && last_entry_is(&t, 6, JOURNAL_QUOTA_SET, "p/", "3 keys"));
    struct request alarm = { .type = REQUEST_ALARM, .alarm = { { 10, ALARM_NOSPACE }, false } };
    EXPECT(apply(&t, alarm) == ERR_OK &&
           last_entry_is(&t, 7, JOURNAL_ALARM_RAISE, "NOSPACE", "member a"));
    EXPECT(apply(&t, alarm) == ERR_OK && journal_count(t.m.journal) == 7);
    EXPECT(fixture_close(&t));
}

/* The first cluster id is recorded. A different id later means that the cluster was restored. */
TEST(machine_tells_that_a_cluster_was_restored)
{
    struct fixture t;
    fixture_open(&t);
    struct request tell = {
        .type = REQUEST_TELL, .tell = { .what = JOURNAL_RESTORE, .cluster = 5, .more = SPAN("r 1") }
    };
    EXPECT(apply(&t, (struct request){ .type = REQUEST_LEVEL, .level = MACHINE_LEVEL }) == ERR_OK);
    EXPECT(apply(&t, tell) == ERR_OK && journal_count(t.m.journal) == 1);
    tell.tell.cluster = 6;
    EXPECT(apply(&t, tell) == ERR_OK && last_entry_is(&t, 2, JOURNAL_RESTORE, "", "r 1"));
    EXPECT(apply(&t, tell) == ERR_OK && journal_count(t.m.journal) == 2);
    EXPECT(fixture_close(&t));
}

TEST(machine_journals_each_change_of_a_goal)
{
    struct fixture t;
    fixture_open(&t);
    const struct span roles[] = { SPAN("dev"), SPAN("missing") };
    struct auth_permission may = { AUTH_READ, SPAN("a"), SPAN_NONE };
    struct auth_goal goal = { .user = SPAN("bob"),
                              .roles = roles,
                              .n_roles = 2,
                              .role = roles[0],
                              .permissions = &may,
                              .n_permissions = 1,
                              .exact = true };
    struct request update = { .type = REQUEST_AUTH_UPDATE, .goal = &goal };
    EXPECT(apply(&t, (struct request){ .type = REQUEST_LEVEL, .level = MACHINE_LEVEL }) == ERR_OK);
    EXPECT(apply(&t, update) == ERR_ROLE_NOT_FOUND && auth_size_bytes(t.m.auth) == 0);
    goal.n_roles = 1;
    EXPECT(apply(&t, update) == ERR_OK && last_entry_is(&t, 5, JOURNAL_USER_GRANT, "bob", "dev"));
    EXPECT(apply(&t, update) == ERR_OK && journal_count(t.m.journal) == 5);
    may.key = SPAN("b");
    EXPECT(apply(&t, update) == ERR_OK &&
           last_entry_is(&t, 7, JOURNAL_ROLE_GRANT, "dev", "read b"));
    EXPECT(journal_get_entry(t.m.journal, 5).what == JOURNAL_ROLE_REVOKE);
    for (size_t len = 0; len < t.bytes.len; len++)
        EXPECT(machine_command_read(span_of(t.bytes.data, len), &t.arena, &update) == ERR_CORRUPT);
    EXPECT(fixture_close(&t));
}

TEST(machine_applies_a_transaction_and_its_goal_together)
{
    struct fixture t;
    fixture_open(&t);
    const struct span role = SPAN("missing");
    struct auth_goal goal = { .user = SPAN("bob"), .roles = &role, .n_roles = 1 };
    struct kv_compare compare = { .key = SPAN("k"), .target = KV_IF_MOD, .result = KV_IF_EQUAL };
    const struct kv_op put = { .type = KV_OP_PUT, .put.key = SPAN("k") };
    struct request txn = { .type = REQUEST_TXN,
                           .goal = &goal,
                           .txn = { &compare, &put, NULL, 1, 1, 0 } };
    EXPECT(apply(&t, (struct request){ .type = REQUEST_LEVEL, .level = MACHINE_LEVEL }) == ERR_OK);
    EXPECT(apply(&t, txn) == ERR_ROLE_NOT_FOUND && !kv_get(t.m.kv, SPAN("k"), 0));
    goal.n_roles = 0;
    EXPECT(apply(&t, txn) == ERR_OK && kv_get(t.m.kv, SPAN("k"), 0));
    EXPECT(last_entry_is(&t, 2, JOURNAL_USER_ADD, "bob", ""));
    EXPECT(machine_command_of_auth(buf_all(&t.bytes)));
    goal.deletes_user = true;
    EXPECT(apply(&t, txn) == ERR_OK && !t.reply.txn.succeeded && auth_who(t.m.auth, goal.user));
    compare.number = kv_revision(t.m.kv);
    EXPECT(apply(&t, txn) == ERR_OK && last_entry_is(&t, 3, JOURNAL_USER_DELETE, "bob", ""));
    EXPECT(fixture_close(&t));
}

TEST(machine_accepts_a_goal_only_from_an_administrator)
{
    struct fixture t;
    fixture_open(&t);
    const struct span root = AUTH_ROOT;
    struct auth_goal goal = { .user = root, .roles = &root, .n_roles = 1 };
    struct request r = { .type = REQUEST_AUTH_UPDATE, .goal = &goal };
    EXPECT(apply(&t, r) == ERR_OK);
    goal.user = SPAN("ann"); /* the user who sends every command in this test */
    EXPECT(auth_user_add(t.m.auth, goal.user, SPAN("h"), false) == ERR_OK);
    EXPECT(auth_enable(t.m.auth) == ERR_OK);
    r.auth_revision = auth_revision(t.m.auth);
    EXPECT(apply(&t, r) == ERR_PERMISSION_DENIED);
    r.type = REQUEST_TXN;
    EXPECT(apply(&t, r) == ERR_PERMISSION_DENIED && !auth_has_role(t.m.auth, goal.user, root));
    EXPECT(fixture_close(&t));
}
