/* Builds the journal entry for an applied command that changes something other than keys. */
#include "core/machine/journaling.h"
#include "base/check.h"
#include "base/format.h"
#include "core/region/state.h"

struct journaling_prior_state journaling_capture_state(const struct machine *m)
{
    return (struct journaling_prior_state){ .alarms = m->alarms.n, .level = m->level };
}

/* Formats a permission: "write app" for a key, "write app*" for a prefix, else "write app to b". */
static struct span format_permission(const struct auth_permission *p, bool with_right,
                                     struct arena *arena)
{
    static const char *const permission_names[AUTH_RIGHTS] = { "read ", "write ",
                                                               "read and write " };
    struct buf b;
    buf_open(&b, arena->alloc);
    if (with_right && p->right >= 0 && p->right < AUTH_RIGHTS)
        buf_text(&b, permission_names[p->right]);
    buf_span(&b, p->key);
    bool prefix = p->range_end.len && span_equal(p->range_end, kv_prefix_end(p->key, arena));
    if (prefix || span_equal(p->range_end, SPAN("\0")))
        buf_text(&b, "*");
    else if (p->range_end.len) {
        buf_text(&b, " to ");
        buf_span(&b, p->range_end);
    }
    return arena_take(arena, &b);
}

static struct span format_quota(const struct limit_rule *r, struct arena *arena)
{
    const struct {
        int64_t value;
        const char *text;
    } bounds[] = { { r->keys_max, "keys" }, { r->bytes_max, "bytes" }, { r->rate, "requests/s" } };
    struct buf b;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < sizeof(bounds) / sizeof(*bounds); i++)
        if (bounds[i].value)
            buf_format(&b, "%s%lld %s", b.len ? ", " : "", (long long)bounds[i].value,
                       bounds[i].text);
    return arena_take(arena, &b);
}

static struct span format_member(uint64_t id, struct arena *arena)
{
    return arena_format_span(arena, "member %llx", (unsigned long long)id);
}

static struct span format_cluster_version(const struct machine *m, struct arena *arena)
{
    return arena_format_span(arena, "%u", m->level);
}

/* Builds the entry for a command on users, roles or authentication. */
static void describe_auth(const struct request *r, struct journal_entry *out, struct arena *arena)
{
    static const uint8_t lines[REQUEST_TYPE_COUNT] = {
        [REQUEST_AUTH_ENABLE] = JOURNAL_AUTH_ENABLE,
        [REQUEST_AUTH_DISABLE] = JOURNAL_AUTH_DISABLE,
        [REQUEST_USER_ADD] = JOURNAL_USER_ADD,
        [REQUEST_USER_DELETE] = JOURNAL_USER_DELETE,
        [REQUEST_USER_PASSWORD] = JOURNAL_USER_PASSWORD,
        [REQUEST_USER_GRANT] = JOURNAL_USER_GRANT,
        [REQUEST_USER_REVOKE] = JOURNAL_USER_REVOKE,
        [REQUEST_ROLE_ADD] = JOURNAL_ROLE_ADD,
        [REQUEST_ROLE_DELETE] = JOURNAL_ROLE_DELETE,
        [REQUEST_ROLE_GRANT] = JOURNAL_ROLE_GRANT,
        [REQUEST_ROLE_REVOKE] = JOURNAL_ROLE_REVOKE,
    };
    const struct auth_request *q = &r->auth;
    bool about_role = r->type >= REQUEST_ROLE_ADD && r->type <= REQUEST_ROLE_REVOKE;
    out->what = lines[r->type]; /* 0 for a login, which is not journaled */
    out->name = about_role ? q->role : q->user;
    if (r->type == REQUEST_USER_GRANT || r->type == REQUEST_USER_REVOKE)
        out->more = q->role;
    if (r->type == REQUEST_ROLE_REVOKE || (r->type == REQUEST_ROLE_GRANT && q->has_permission))
        out->more = format_permission(&q->permission, r->type == REQUEST_ROLE_GRANT, arena);
}

static void describe_other(const struct machine *m, const struct request *r,
                           struct journaling_prior_state before, struct journal_entry *out,
                           struct arena *arena)
{
    if (r->type == REQUEST_ALARM && m->alarms.n != before.alarms) {
        out->what = r->alarm.drop ? JOURNAL_ALARM_DISARM : JOURNAL_ALARM_RAISE;
        out->name = span_text(alarm_name(r->alarm.which.type));
        out->more = format_member(r->alarm.which.member, arena);
    } else if (r->type == REQUEST_LIMIT_SET || r->type == REQUEST_LIMIT_DELETE) {
        out->what = r->type == REQUEST_LIMIT_SET ? JOURNAL_QUOTA_SET : JOURNAL_QUOTA_DELETE;
        out->name = r->limit.name;
        if (r->type == REQUEST_LIMIT_SET)
            out->more = format_quota(&r->limit, arena);
    } else if (r->type == REQUEST_LEVEL && m->level != before.level) {
        out->what = JOURNAL_LEVEL;
        out->who = SPAN_NONE; /* no user: the cluster version is raised automatically */
        out->more = format_cluster_version(m, arena);
    }
}

/* Builds the journal entry for a cluster event. A restore from backup gets one entry, when the
 * first leader reports the new cluster id. Starting a new cluster gets no entry. */
static void describe_event(struct machine *m, const struct request *r, struct journal_entry *out)
{
    uint64_t was = journal_get_cluster_id(m->journal);
    if (r->tell.what == JOURNAL_RESTORE) {
        journal_set_cluster_id(m->journal, r->tell.cluster);
        if (!was || was == r->tell.cluster)
            return;
    }
    out->what = r->tell.what;
    out->name = r->tell.name;
    out->more = r->tell.more;
}

/* Records the users that a region command has deleted. After a restart, these journal entries keep
 * the deleted users' tokens invalid, even if new users have taken the same names
 * (node/identity/deleted_users.h). */
static void add_replicated_user_deletions(struct machine *m, struct journal_entry line)
{
    size_t count;
    const struct span *logged_out = region_get_users_to_log_out(m->region, &count);
    line.what = JOURNAL_USER_DELETE;
    line.who = SPAN_NONE;
    line.more = SPAN("in another region");
    struct span from_marker = region_just_deleted_user(m->region);
    for (size_t i = 0; i < count; i++) {
        line.name = logged_out[i];
        if (!auth_who(m->auth, line.name) && !span_equal(line.name, from_marker))
            journal_add(m->journal, &line);
    }
    line.name = from_marker;
    if (from_marker.len)
        journal_add(m->journal, &line);
}

void journal_add_entries_for_applied_command(struct machine *m, const struct command *c,
                                             struct journaling_prior_state before,
                                             struct auth_changes changes, struct arena *arena)
{
    const struct request *r = &c->request;
    struct journal_entry line = { .at_ms = c->now_ms,
                                  .revision = kv_revision(m->kv),
                                  .who = r->author };
    if (m->level < MACHINE_LEVEL_JOURNAL)
        return;
    for (size_t i = 0; i < changes.n; i++) {
        struct request one = request_for_auth_change(&changes.items[i]);
        struct journal_entry entry = line;
        describe_auth(&one, &entry, arena);
        journal_add(m->journal, &entry);
    }
    if (r->type == REQUEST_REGION && m->level >= MACHINE_LEVEL_REMOTE_USER_DELETES)
        add_replicated_user_deletions(m, line);
    if (r->goal)
        return;
    if (request_of_auth(r->type))
        describe_auth(r, &line, arena);
    else if (r->type == REQUEST_TELL)
        describe_event(m, r, &line);
    else
        describe_other(m, r, before, &line, arena);
    if (line.what)
        journal_add(m->journal, &line);
}
