/* The workload of users and roles. Each user and role is created once, and each grant is tried
 * once, so an acknowledged revocation or deletion can never be followed by a legitimate grant.
 *
 * - Users and roles are equal in all regions, and no user has a role that does not exist.
 * - Whatever was revoked or deleted stays so, also if another home changed it at the same time. */
#include "federation.h"

enum { NAMES_MAX = 64, RECENT = 4, PERMISSIONS = 4 };

/* Whether something was granted or created, and then revoked or deleted. */
enum stage { UNUSED, TRIED, GRANTED, REVOKED };

static struct {
    enum stage users[NAMES_MAX], roles[NAMES_MAX];
    enum stage memberships[NAMES_MAX][NAMES_MAX], permissions[NAMES_MAX][PERMISSIONS];
    size_t acknowledged;
} model;

static void open_access(void)
{
    memset(&model, 0, sizeof(model));
}

/* ---- operations ---- */

static void on_granted(struct client *c, const struct response *r)
{
    enum stage *stage = c->operation;
    if (succeeded(r) && *stage == TRIED)
        *stage = GRANTED;
    else if (r->status == NOT_SENT && *stage == TRIED)
        *stage = UNUSED;
    model.acknowledged += succeeded(r);
}

static void on_revoked(struct client *c, const struct response *r)
{
    if (succeeded(r))
        *(enum stage *)c->operation = REVOKED;
    model.acknowledged += succeeded(r);
}

struct change {
    enum stage *stage;
    const char *grant_path, *grant_body, *revoke_path, *revoke_body;
    int revoke_percent;
};

static void send_change(struct client *c, struct change change)
{
    bool grants = *change.stage == UNUSED;
    if (!grants && (*change.stage != GRANTED || !world_chance(change.revoke_percent)))
        return;
    if (grants)
        *change.stage = TRIED;
    c->operation = change.stage;
    const char *path = grants ? change.grant_path : change.revoke_path;
    client_send(c,
                (struct query){ .line = FORMAT("POST /v3/auth/%s?consistency=home", path),
                                .body = grants ? change.grant_body : change.revoke_body },
                grants ? on_granted : on_revoked);
}

/* Chooses among the first few names that are in use or still to be created. */
static int choose_name(const enum stage *stages)
{
    int i = 0;
    for (uint64_t skip = world_below(RECENT); i < NAMES_MAX - 1; i++)
        if ((stages[i] == UNUSED || stages[i] == GRANTED) && skip-- == 0)
            break;
    return i;
}

static const char *permission_key(int permission)
{
    return to_base64(FORMAT("p%d", permission));
}

static void step_access(struct client *c)
{
    int u = choose_name(model.users), r = choose_name(model.roles);
    int p = (int)world_below(PERMISSIONS);
    uint64_t dice = world_below(100);
    if (model.users[u] == UNUSED || dice < 10)
        send_change(
            c, (struct change){ &model.users[u], "user/add",
                                FORMAT("{\"name\":\"u%d\",\"options\":{\"no_password\":true}}", u),
                                "user/delete", FORMAT("{\"name\":\"u%d\"}", u), 100 });
    else if (model.roles[r] == UNUSED || dice < 20)
        send_change(c,
                    (struct change){ &model.roles[r], "role/add", FORMAT("{\"name\":\"r%d\"}", r),
                                     "role/delete", FORMAT("{\"role\":\"r%d\"}", r), 100 });
    else if (dice < 70)
        send_change(c, (struct change){ &model.memberships[u][r], "user/grant",
                                        FORMAT("{\"user\":\"u%d\",\"role\":\"r%d\"}", u, r),
                                        "user/revoke",
                                        FORMAT("{\"name\":\"u%d\",\"role\":\"r%d\"}", u, r), 80 });
    else
        send_change(
            c, (struct change){
                   &model.permissions[r][p], "role/grant",
                   FORMAT("{\"name\":\"r%d\",\"perm\":{\"key\":\"%s\"}}", r, permission_key(p)),
                   "role/revoke", FORMAT("{\"role\":\"r%d\",\"key\":\"%s\"}", r, permission_key(p)),
                   80 });
}

/* ---- the check ---- */

/* Returns the user's roles or the role's permissions as JSON, or NULL if it does not exist. */
static const char *describe(int region, bool user, int number)
{
    struct query q = { region, .line = user ? "POST /v3/auth/user/get" : "POST /v3/auth/role/get",
                       .body = user ? FORMAT("{\"name\":\"u%d\"}", number)
                                    : FORMAT("{\"role\":\"r%d\"}", number) };
    struct response r = ask(q);
    const struct jdoc *list = jdoc_get(r.json, user ? "roles" : "perm");
    if (!succeeded(&r) && !strstr(r.body, "not found"))
        report("access", "%s does not answer %s: %s", region_names[region], q.body, r.body);
    if (!succeeded(&r))
        return NULL;
    return list ? arena_text(&memory, jdoc_serialize(list, &memory)) : "[]";
}

static const char *check_equal(bool user, int number)
{
    const char *name = FORMAT("%s%d", user ? "user u" : "role r", number);
    const char *first = describe(0, user, number);
    for (int region = 1; region < REGIONS; region++) {
        const char *other = describe(region, user, number);
        if (strcmp(first ? first : "", other ? other : "") != 0)
            report("access", "%s is %s in %s and %s in %s", name, first ? first : "absent",
                   region_names[0], other ? other : "absent", region_names[region]);
    }
    if (first && (user ? model.users : model.roles)[number] == REVOKED)
        report("revocation", "%s was deleted, and is back", name);
    return first;
}

static size_t check_access(void)
{
    bool role_exists[NAMES_MAX] = { false };
    for (int r = 0; r < NAMES_MAX; r++) {
        const char *permissions = model.roles[r] == UNUSED ? NULL : check_equal(false, r);
        role_exists[r] = permissions != NULL;
        for (int p = 0; permissions && p < PERMISSIONS; p++)
            if (model.permissions[r][p] == REVOKED && strstr(permissions, permission_key(p)))
                report("revocation", "role r%d has the revoked permission p%d", r, p);
    }
    for (int u = 0; u < NAMES_MAX; u++) {
        const char *roles = model.users[u] == UNUSED ? NULL : check_equal(true, u);
        for (int r = 0; roles && r < NAMES_MAX; r++)
            if (strstr(roles, FORMAT("\"r%d\"", r)) &&
                (model.memberships[u][r] == REVOKED || !role_exists[r]))
                report("revocation", "user u%d has the %s role r%d", u,
                       role_exists[r] ? "revoked" : "deleted", r);
    }
    return model.acknowledged;
}

const struct workload access_workload = { "changes of users and roles", .open = open_access,
                                          .step = step_access, .check = check_access };
