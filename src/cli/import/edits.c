/* Keeps an import of configs from undoing what was changed in confman.
 *
 * Each write of an import has a reason that starts with "import KIND". If the newest entry in a
 * config's history has another reason, somebody else has written or deleted that config. The import
 * then sends what the cluster has in place of what the source has. */
#include "base/format.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/import/import_int.h"
#include "cli/message.h"
#include "cli/output.h"

enum { NAMED_MAX = 50 };

struct search {
    struct import_session *h;
    const struct import_target *target;
    struct client *client;
    json_t *unit;
    int status;
    size_t spared;
};

/* Returns NULL for the status 404, and after an error. Closes `path`. */
static const struct jdoc *get(struct search *s, struct buf *path)
{
    struct arena *arena = &s->h->arena;
    struct jdoc_fault error;
    struct jdoc *doc = NULL;
    struct span answer;
    path_query(path, "environment", s->target->environment);
    const char *text = arena_take_text(arena, path);
    if (s->status != EXIT_DONE)
        return NULL;
    s->status = client_http(s->client, "GET", text, SPAN_NONE, &answer);
    if (s->status == EXIT_REFUSED && client_http_status(s->client) == 404)
        s->status = EXIT_DONE;
    else if (s->status != EXIT_DONE && client_http_status(s->client))
        s->status = client_print_last_error_response(s->client);
    else if (s->status == EXIT_DONE &&
             jdoc_read_large(arena_copy(arena, answer), arena, &doc, &error) != ERR_OK)
        s->status = cli_report_malformed_response();
    return s->status == EXIT_DONE ? doc : NULL;
}

/* Returns what somebody else has done to the config, or NULL if its last change was an import's. */
static const char *find_edit(struct search *s, const char *key)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/history/");
    path_add(&path, key, "");
    path_query(&path, "page_size", "1");
    const struct jdoc *versions = jdoc_get_typed(get(s, &path), "items", JDOC_ARRAY);
    if (!versions || !versions->n)
        return NULL;
    struct span reason = jdoc_get_text(&versions->items[0], "change_log");
    if (span_is(span_cut(&reason, ':'), s->target->reason))
        return NULL;
    return jdoc_get_bool(&versions->items[0], "deleted") ? "deleted" : "written";
}

/* A stored config keeps its type, so the text "5" counts as equal to the number 5. */
static bool is_equal(struct arena *arena, struct span source, const struct jdoc *here)
{
    struct jdoc_fault error;
    struct jdoc *value;
    uint64_t steps = 0;
    if (jdoc_read_large(source, arena, &value, &error) != ERR_OK)
        return false;
    return jdoc_compare(value, here, &steps, UINT64_MAX) == 0 ||
           (value->type == JDOC_STRING && here->type != JDOC_STRING &&
            span_equal(value->text, jdoc_serialize(here, arena)));
}

/* `here` is the config's value in the cluster, or NULL. */
static void spare_if_edited(struct search *s, const char *name, const struct jdoc *here)
{
    struct arena *arena = &s->h->arena;
    const char *key = arena_format(arena, "%s%s", s->target->below, name);
    const char *edit = find_edit(s, key);
    if (!edit)
        return;
    const char *id = arena_format(arena, "%s in %s", key, s->target->environment);
    if (s->spared++ < NAMED_MAX && !json_object_get(s->h->named_edits, id)) {
        json_object_set_new_nocheck(s->h->named_edits, id, json_true());
        cli_error(EXIT_DONE, "left out: %s was %s here; --overwrite makes it equal to the source",
                  terminal_escape_single_line(id), edit);
    }
    if (here)
        json_object_set_new_nocheck(s->unit, name, jsonr_new_string(jdoc_serialize(here, arena)));
    else
        json_object_del(s->unit, name);
}

static void compare(struct search *s, const struct jdoc *all)
{
    struct arena *arena = &s->h->arena;
    const struct import_target *t = s->target;
    json_t *absent = json_copy(s->unit), *value;
    const char *name;
    bool is_repeated = false;
    for (const struct jdoc *here = all->items; here < all->items + all->n; here++) {
        name = arena_text(arena, here->name);
        value = json_object_get(s->unit, name);
        is_repeated = json_object_del(absent, name) == 0 || is_repeated;
        if (value ? !is_equal(arena, jsonr_string_to_span(value), here)
                  : t->deletes && !(t->keep && span_starts(here->name, span_text(t->keep))))
            spare_if_edited(s, name, here);
    }
    /* If the cluster has none of the source's configs, this is a first import, or the earlier one
     * was undone. That also saves a request for each config. */
    json_object_foreach(absent, name, value)
    {
        if (is_repeated)
            spare_if_edited(s, name, NULL);
    }
    json_decref(absent);
}

int import_spare_edits(struct import_session *h, const struct import_target *target, json_t *unit,
                       size_t *spared)
{
    struct options home = *h->o;
    struct buf path;
    home.quiet = true;
    home.consistency = "home";
    struct search s = { .h = h, .target = target, .client = client_borrow(&home), .unit = unit };
    if (!s.client)
        return EXIT_UNREACHABLE;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/export?format=json&own=true");
    path_query(&path, "prefix", target->below[0] ? target->below : NULL);
    const struct jdoc *all = get(&s, &path);
    if (all)
        compare(&s, all);
    if (s.spared > NAMED_MAX && !h->quiet)
        cli_error(EXIT_DONE, "left out: %zu more configs in %s", s.spared - NAMED_MAX,
                  terminal_escape_single_line(target->environment));
    client_release(s.client);
    cli_clear_session_token_unless_user_set(h->o);
    *spared += s.spared;
    return s.status;
}
