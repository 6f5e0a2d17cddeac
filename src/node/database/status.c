/* Describes rotations for the REST API, the doctor and the metrics. */
#include "node/database/database_int.h"

enum {
    HOLDERS_SHOWN_MAX = 20,
    /* Instances normally need a moment to apply a version, so only a longer wait is a problem. */
    PATIENCE_MS = 60000
};

static bool is_paused(struct node *n, const struct rotation *r)
{
    struct database_record d;
    return database_load(n, r->database, &d) && database_is_paused(n, &d);
}

static const char *describe_holder(struct node *n, const struct holder *h)
{
    return arena_format(&n->turn, "%.*s %s", SPAN_ARG(h->name), holder_state_text(h->state));
}

void rotation_write_json(struct node *n, const struct rotation *r, struct jsonw *w)
{
    struct span name_space = SPAN_NONE, path = SPAN_NONE;
    struct holders holders = rotation_list_holders(n, r);
    rotation_get_secret(r, &name_space, &path);
    jsonw_put_text(w, "name", r->name);
    jsonw_put_text_if_set(w, "namespace", name_space);
    jsonw_put_text_if_set(w, "path", path);
    jsonw_put_text(w, "database", r->database);
    jsonw_put_texts(w, "accounts", r->accounts, rotation_has_two_accounts(r) ? 2 : 1);
    jsonw_put_number(w, "every_seconds", r->period_ms / 1000);
    jsonw_put_number(w, "grace_seconds", r->grace_ms / 1000);
    jsonw_put_string(w, "state", is_paused(n, r) ? "paused" : rotation_phase_name(r->phase));
    jsonw_put_number(w, "rotations", r->count);
    jsonw_put_bool(w, "requested", r->requested);
    if (r->count) {
        jsonw_put_text(w, "account", r->accounts[r->active]);
        jsonw_put_number(w, "version", r->version);
        jsonw_put_time(w, "rotated", r->published_ms);
    }
    if (r->count && r->period_ms)
        jsonw_put_time(w, "next", r->published_ms + r->period_ms);
    if (r->phase == ROTATION_WAITING)
        jsonw_put_time(w, "grace_ends", r->published_ms + r->grace_ms);
    jsonw_put_text_if_set(w, "error", r->error);
    jsonw_put_array(w, "waiting_for");
    for (size_t i = 0; i < holders.n && i < HOLDERS_SHOWN_MAX; i++)
        jsonw_text(w, span_text(describe_holder(n, &holders.items[i])));
    jsonw_array_end(w);
    jsonw_put_number(w, "waiting_for_count", (int64_t)holders.n);
}

/* Returns the holders that an operator should look at. */
static struct holders overdue_holders(struct node *n, const struct rotation *r)
{
    struct holders all = r->confirmed ? (struct holders){ 0 } : rotation_list_holders(n, r);
    bool late = loop_wall_ms(n->loop) - r->published_ms >= PATIENCE_MS;
    /* A restart is routine, and matters only if it delays the retirement. */
    bool in_grace = loop_wall_ms(n->loop) - r->published_ms < r->grace_ms + PATIENCE_MS;
    size_t kept = 0;
    for (size_t i = 0; i < all.n && kept < HOLDERS_SHOWN_MAX; i++)
        if ((late && !(all.items[i].state == HOLDER_STARTING && in_grace)) ||
            (all.items[i].state >= HOLDER_NEEDS_RESTART && all.items[i].state <= HOLDER_OLD_SDK))
            all.items[kept++] = all.items[i];
    all.n = kept;
    return all;
}

const char *rotation_find_problem(struct node *n, const struct rotation *r, const char **action)
{
    struct span name_space, path;
    struct buf b;
    if (is_paused(n, r)) {
        *action =
            arena_format(&n->turn, "If the original cluster is gone: confman database resume %.*s",
                         SPAN_ARG(r->database));
        return secrets_withholds_login(n, r)
                   ? "is paused after a restore, and applications cannot read its password"
                   : "is paused, because the cluster was restored from a backup";
    }
    if (r->error.len) {
        *action = "Check the database and its accounts. The step is repeated until it succeeds.";
        return arena_format(&n->turn, "is failing: %.*s", SPAN_ARG(r->error));
    }
    struct holders holders = overdue_holders(n, r);
    if (!holders.n || !rotation_get_secret(r, &name_space, &path))
        return NULL;
    *action = arena_format(&n->turn,
                           "Restart or upgrade them. If none uses the old password: confman "
                           "rotation confirm %.*s --namespace %.*s",
                           SPAN_ARG(path), SPAN_ARG(name_space));
    buf_open(&b, &n->alloc);
    for (size_t i = 0; i < holders.n; i++)
        buf_format(&b, "%s%s", i ? "; " : "keeps the old password valid: ",
                   describe_holder(n, &holders.items[i]));
    return arena_take_text(&n->turn, &b);
}

static void write_label(struct buf *out, const char *start, struct span value)
{
    buf_format(out, "%s=\"", start);
    for (size_t i = 0; i < value.len; i++) {
        if (value.data[i] == '"' || value.data[i] == '\\')
            buf_u8(out, '\\');
        buf_u8(out, value.data[i] < ' ' ? ' ' : value.data[i]);
    }
    buf_u8(out, '"');
}

/* Only the acting leader writes samples, so that an alert fires once. */
void rotations_write_series(struct node *n, struct buf *out)
{
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    struct rotation r;
    if (!replica_is_home_region_leader(n))
        found.n = 0;
    buf_text(out, "# HELP confman_rotation_stalled 1 if the rotation is failing or paused\n"
                  "# TYPE confman_rotation_stalled gauge\n");
    for (size_t i = 0; i < found.n && rotation_read(kv_value(found.items[i]), &r); i++) {
        write_label(out, "confman_rotation_stalled{rotation", r.name);
        buf_format(out, "} %d\n", r.error.len || is_paused(n, &r));
    }
    buf_text(out, "# HELP confman_rotation_waiting 1 for a client that keeps an old password "
                  "valid; a client that is only late counts after a minute\n# TYPE "
                  "confman_rotation_waiting gauge\n");
    for (size_t i = 0; i < found.n && rotation_read(kv_value(found.items[i]), &r); i++) {
        struct holders holders = overdue_holders(n, &r);
        for (size_t k = 0; k < holders.n; k++) {
            if (k && span_equal(holders.items[k].name, holders.items[k - 1].name))
                continue;
            write_label(out, "confman_rotation_waiting{rotation", r.name);
            write_label(out, ",client", holders.items[k].name);
            buf_format(out, ",reason=\"%s\"} 1\n", holder_state_text(holders.items[k].state));
        }
    }
}
