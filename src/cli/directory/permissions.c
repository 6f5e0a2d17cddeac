/* Checks whether the caller has the permissions to undo an apply. An undo needs different
 * permissions than the apply, because it deletes what was added and writes what was deleted. */
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"

enum { QUESTIONS_MAX = 100 };

static struct span folder_of(struct span name)
{
    while (name.len && name.data[name.len - 1] != '/')
        name.len--;
    return name;
}

/* True if two changes probably need the same permission, so that checking one is enough. Grants
 * usually cover whole folders. */
static bool is_like(const struct planned_change *a, const struct planned_change *b)
{
    return a && a->kind == b->kind && !a->after == !b->after &&
           span_equal(folder_of(a->name), folder_of(b->name));
}

static bool is_denied(struct directory_command *r, const struct planned_change *c, const char *verb)
{
    struct span environment, key = directory_split_env_and_name(c->kind, c->name, &environment);
    const struct jdoc *answer;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_format(&path, "/v1/can-i?verb=%s&kind=%s&environment=", verb, c->kind->txn_kind);
    percent_encode(environment, "", &path);
    buf_text(&path, "&resource=");
    percent_encode(key, "", &path);
    int status =
        directory_send_request(r, "GET", arena_take_text(&r->scratch, &path), SPAN_NONE, &answer);
    r->http_status = 0;
    return status == EXIT_DONE && !jdoc_get_bool(answer, "allowed") &&
           !span_is(jdoc_get_text(answer, "decided_by"), "guard");
}

void directory_warn_of_undo_access(struct directory_command *r)
{
    const struct planned_change *last_checked = NULL;
    if (r->steps.n < 2)
        return;
    size_t questions = 0, n = r->changes.n - r->steps.items[r->steps.n - 1].n;
    for (size_t i = 0; i < n && questions < QUESTIONS_MAX; i++) {
        const struct planned_change *c = r->changes.items[i];
        const char *verb = c->after ? "delete" : "put";
        if (c->kind->scope != SCOPE_IN_ENVIRONMENT || (c->before && c->after) ||
            is_like(last_checked, c))
            continue;
        last_checked = c;
        questions++;
        if (!is_denied(r, c, verb))
            continue;
        directory_warn(r,
                       arena_format(&r->scratch,
                                    "you may not %s %s, so a failed apply could not be undone "
                                    "completely; get the verb write",
                                    verb, directory_object_label(c->kind, c->name, &r->scratch)));
        return;
    }
}
