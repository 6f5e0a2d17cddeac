/* `confman region restore-all` and `discard-all`. A region's writes are set aside as conflicts if
 * it has been expelled, or is no longer the home region of their keys. These commands resolve all
 * such conflicts of one region. This file also lists the conflicts for `what-if-lost`.
 *
 * Key rings are restored first, and then the other keys one at a time, oldest first, even those of
 * one transaction. Without --force, a conflict is skipped if it may undo a revocation, or its key
 * has a newer value. One that cannot be decrypted within 3 s is left. A restore that times out may
 * have been applied although its conflict is still listed. */
#include <string.h>
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/secret/secret.h"

static bool was_written_in(const json_t *c, const char *region)
{
    return strcmp(jsonr_get_string(json_object_get(c, "lost"), "region"), region) == 0;
}

/* Returns a new array of the conflicts whose reason matches --reason. Without that option, selects
 * the reasons "expelled" and "moved", and warns if other conflicts are skipped. */
static json_t *select_by_reason(const struct options *o, const json_t *conflicts)
{
    json_t *selected = json_array();
    const char *reason = option_text(o, "reason");
    for (size_t i = 0; i < json_array_size(conflicts); i++) {
        json_t *c = json_array_get(conflicts, i);
        struct span why = jsonr_get_text(c, "why");
        if (reason ? span_is(why, reason) : span_is(why, "expelled") || span_is(why, "moved"))
            json_array_append(selected, c);
    }
    size_t skipped = json_array_size(conflicts) - json_array_size(selected);
    if (skipped && !reason)
        fprintf(stderr, "warning: conflicts with other reasons are skipped: %zu; see --reason\n",
                skipped);
    return selected;
}

static bool is_known_reason(const char *reason)
{
    static const char *const known[] = { "expelled", "moved",      "local",   "revoked",
                                         "repair",   "concurrent", "replaced" };
    for (size_t i = 0; i < sizeof(known) / sizeof(*known); i++)
        if (strcmp(reason, known[i]) == 0)
            return true;
    return false;
}

static bool is_only_in(const json_t *c, const char *region)
{
    const json_t *holders = json_object_get(c, "regions");
    return json_array_size(holders) == 1 &&
           span_is(jsonr_string_to_span(json_array_get(holders, 0)), region);
}

static bool has_denied_access(const json_t *answer, const json_t *region)
{
    const json_t *names = json_object_get(answer, "denied");
    for (size_t i = 0; i < json_array_size(names); i++)
        if (json_equal(json_array_get(names, i), region))
            return true;
    return false;
}

void region_warn_about_unreachable_regions(const json_t *answer)
{
    const json_t *names = json_object_get(answer, "unreachable");
    for (size_t i = 0; i < json_array_size(names); i++) {
        const json_t *name = json_array_get(names, i);
        if (json_is_string(name))
            fprintf(stderr, "warning: %s region %s; its conflicts are not included\n",
                    has_denied_access(answer, name) ? "access denied by" : "no answer from",
                    terminal_escape_single_line(json_string_value(name)));
    }
}

/* Fetches conflicts and appends them to the array `found`, oldest first and without their values.
 * `matches` filters them; it receives a conflict and the region named on the command line. `scope`
 * is "*" to query all regions, or NULL for only the connected region. Sets *incomplete if some
 * region did not answer. */
static int fetch_conflicts(const struct options *o, const char *scope,
                           bool (*matches)(const json_t *, const char *), json_t *found,
                           bool *incomplete)
{
    json_t *page = NULL;
    int status;
    do {
        struct buf path;
        buf_open(&path, &cli_heap);
        buf_text(&path, "/v1/conflicts");
        path_query(&path, "region", scope);
        path_query(&path, "prefix", o->n_args > 2 ? o->args[2] : NULL);
        path_query(&path, "page_token", page ? jsonr_get_string(page, "next_page_token") : NULL);
        json_decref(page);
        status = door_read(o, "GET", &path, SPAN_NONE, &page);
        buf_close(&path);
        region_warn_about_unreachable_regions(page);
        *incomplete |= json_array_size(json_object_get(page, "unreachable")) > 0;
        const json_t *items = json_object_get(page, "items");
        for (size_t i = 0; i < json_array_size(items); i++) {
            json_t *c = json_array_get(items, i);
            json_object_del(c, "value");
            json_object_del(c, "current");
            if (matches(c, o->args[1]))
                json_array_append(found, c);
        }
    } while (jsonr_get_string(page, "next_page_token")[0]);
    json_decref(page);
    return status;
}

int cli_print_local_conflicts(const struct options *o, const json_t *data_loss_report)
{
    const char *name = o->args[1];
    if (!json_object_get(data_loss_report, "conflicts")) {
        printf("conflicts that only %s has are not counted: that region did not report them\n",
               name);
        return 0;
    }
    if (!jsonr_get_integer(data_loss_report, "conflicts"))
        return 0;
    json_t *found = json_array();
    bool incomplete = false;
    int status = fetch_conflicts(o, "*", is_only_in, found, &incomplete);
    size_t n = json_array_size(found), limit = (size_t)option_number(o, "limit");
    for (size_t i = 0; i < n && (!limit || i < limit); i++) {
        const json_t *c = json_array_get(found, i);
        printf("conflict %s  ", terminal_escape_single_line(jsonr_get_string(c, "id")));
        puts(terminal_escape_single_line(jsonr_get_string(c, "key")));
    }
    if (!status)
        printf("conflicts that only %s has: %zu%s\n", name, n,
               incomplete ? ", not counting regions that did not answer"
               : n        ? "; restore or discard them, see confman region conflicts"
                          : "");
    json_decref(found);
    return status;
}

/* Sends a request about a conflict to all regions, and closes `path`. Sets *incomplete if a region
 * did not respond, because that region may still list the conflict. Returns the answer, or NULL on
 * failure. */
static json_t *resolve_conflict(const struct options *o, const char *method, struct buf *path,
                                bool *incomplete)
{
    json_t *answer;
    path_query(path, "region", "*");
    int status = door_read(o, method, path, SPAN_NONE, &answer);
    if (!*incomplete)
        region_warn_about_unreachable_regions(answer);
    *incomplete |= json_array_size(json_object_get(answer, "unreachable")) > 0;
    buf_close(path);
    if (status)
        json_decref(answer);
    return status ? NULL : answer;
}

static void open_conflict_path(struct buf *path, const json_t *c)
{
    buf_open(path, &cli_heap);
    buf_text(path, "/v1/conflicts/");
    path_add(path, jsonr_get_string(c, "id"), "");
}

static bool discard_write(const struct options *o, const json_t *c, bool *incomplete)
{
    struct buf path;
    open_conflict_path(&path, c);
    json_t *answer = resolve_conflict(o, "DELETE", &path, incomplete);
    bool done = answer;
    json_decref(answer);
    return done;
}

/* Restores the losing write of the conflict `c`. Returns true on success.
 *
 * One key can have several conflicts, so this command may have tried to restore the key already.
 * `outcomes` maps each such key to the response to its last restore, or to false if that restore
 * failed. After a failed restore, `c` is skipped. After a successful one, `c` may overwrite the
 * restored value, but not a value that someone has written since. */
static bool restore_write(const struct options *o, const json_t *c, json_t *outcomes,
                          bool *incomplete)
{
    const json_t *key = json_object_get(c, "key");
    if (strcmp(jsonr_get_string(c, "kind"), "key") != 0) {
        fputs("a conflict does not keep the lost state of a user or role: make the change again, "
              "and discard the conflict\n",
              stderr);
        return false;
    }
    if (!json_is_string(key))
        return false;
    const json_t *earlier =
        json_object_getn(outcomes, json_string_value(key), json_string_length(key));
    if (json_is_false(earlier))
        return false;
    if (jsonr_get_bool(c, "recreated"))
        return earlier && discard_write(o, c, incomplete);
    struct buf path;
    open_conflict_path(&path, c);
    buf_text(&path, ":restore");
    if (option_flag(o, "force")) {
        path_query(&path, "force", "true");
    } else if (earlier && !jsonr_get_bool(c, "may_undo_revocation")) {
        path_query(&path, "force", "true");
        path_query(&path, "unchanged_since", json_string_value(json_object_get(earlier, "stamp")));
    } else if (!earlier) {
        path_query(&path, "unchanged_since", json_string_value(json_object_get(c, "stamp")));
    }
    json_t *answer = resolve_conflict(o, "POST", &path, incomplete);
    json_object_setn_new(outcomes, json_string_value(key), json_string_length(key),
                         answer ? answer : json_false());
    return answer;
}

/* True if two conflicts come from the same write. Their IDs then differ only after the last
 * hyphen. */
static bool is_same_write(const json_t *a, const json_t *b)
{
    const char *id = jsonr_get_string(a, "id"), *end = strrchr(id, '-');
    return end && strncmp(id, jsonr_get_string(b, "id"), (size_t)(end - id) + 1) == 0;
}

/* Reorders the conflicts from each write so that key deletions come last. This matters for a
 * deleted CRDT set, which has conflicts for the removal of its elements and for the deletion of its
 * key. If the key's deletion were restored first, restoring an element's removal would create the
 * key again. */
static void order_deletions_last(json_t *conflicts)
{
    json_t *ordered = json_array(), *deletions = json_array();
    for (size_t i = 0; i < json_array_size(conflicts); i++) {
        json_t *c = json_array_get(conflicts, i);
        json_array_append(jsonr_get_bool(c, "deleted") ? deletions : ordered, c);
        if (!is_same_write(c, json_array_get(conflicts, i + 1))) {
            json_array_extend(ordered, deletions);
            json_array_clear(deletions);
        }
    }
    json_array_clear(conflicts);
    json_array_extend(conflicts, ordered);
    json_decref(ordered);
    json_decref(deletions);
}

/* Prevents a restore of conflicts from deleting a secret that was later written again. The list can
 * hold a secret's deletion followed by newer writes of that secret, and restoring the deletion
 * would erase the new versions. This function marks such a deletion as "recreated" and moves it to
 * the end of the list. The deletion is then discarded after the writes have been restored. */
static void defer_removals_of_recreated_secrets(json_t *conflicts)
{
    json_t *written = json_object();
    for (size_t i = json_array_size(conflicts); i-- > 0;) {
        json_t *c = json_array_get(conflicts, i);
        const char *key = jsonr_get_string(c, "key");
        if (!span_starts(span_text(key), SPAN(SECRET_ROOT)))
            continue;
        if (!jsonr_get_bool(c, "deleted")) {
            json_object_set_new(written, key, json_true());
        } else if (json_object_get(written, key)) {
            json_object_set_new(c, "recreated", json_true());
            json_array_append(conflicts, c);
            json_array_remove(conflicts, i);
        }
    }
    json_decref(written);
}

/* Moves the conflicts of the keys that start with `prefix` to the front, in the same order. If
 * `exact` is set, the key must equal `prefix`. */
static void move_to_front(json_t *conflicts, const char *prefix, bool exact)
{
    for (size_t i = 0, moved = 0; i < json_array_size(conflicts); i++) {
        json_t *c = json_array_get(conflicts, i);
        struct span key = jsonr_get_text(c, "key");
        if (exact ? span_is(key, prefix) : span_starts(key, span_text(prefix))) {
            json_array_insert(conflicts, moved++, c);
            json_array_remove(conflicts, i + 1);
        }
    }
}

/* Adds the conflicts that are missing from `found`, by fetching them from the region that the
 * command is connected to.
 *
 * `found` comes from a query of all regions. That query hides a conflict as long as the key's
 * current value equals the losing value. A hidden conflict must still be resolved, or it would
 * reappear when the key changes. */
static int add_hidden_conflicts(const struct options *o, json_t *found, bool *incomplete)
{
    json_t *local = json_array(), *ids = json_object();
    int status = fetch_conflicts(o, NULL, was_written_in, local, incomplete);
    for (size_t i = 0; i < json_array_size(found); i++)
        json_object_set_new(ids, jsonr_get_string(json_array_get(found, i), "id"), json_true());
    for (size_t i = 0; i < json_array_size(local); i++)
        if (!json_object_get(ids, jsonr_get_string(json_array_get(local, i), "id")))
            json_array_append(found, json_array_get(local, i));
    json_decref(local);
    json_decref(ids);
    return status;
}

/* Restores or discards each conflict and prints the counts. Returns how many are left. */
static size_t settle_all(const struct options *o, const json_t *found, bool restore,
                         bool *incomplete)
{
    json_t *outcomes = json_object();
    size_t left = 0, dropped = 0, all = json_array_size(found);
    for (size_t i = 0; i < all; i++) {
        const json_t *c = json_array_get(found, i);
        bool drops = restore && jsonr_get_bool(c, "internal");
        if (restore && !drops ? restore_write(o, c, outcomes, incomplete)
                              : discard_write(o, c, incomplete)) {
            dropped += drops;
            continue;
        }
        fprintf(stderr, "left for review: %s\n",
                terminal_escape_single_line(jsonr_get_string(c, "key")));
        left++;
    }
    json_decref(outcomes);
    if (dropped)
        fprintf(stderr, "internal records of the server, discarded: %zu\n", dropped);
    printf(o->json ? "{\"%s\":%zu,\"left\":%zu}\n" : "%s: %zu, left: %zu\n",
           restore ? "restored" : "discarded", all - left - dropped, left);
    return left;
}

static int review(const struct options *o, bool restore)
{
    if (!is_known_reason(option_text_or(o, "reason", "moved")))
        return cli_error(EXIT_USAGE,
                         "--reason must be expelled, moved, local, revoked, repair, concurrent "
                         "or replaced");
    json_t *written = json_array();
    bool incomplete = false;
    int status = fetch_conflicts(o, "*", was_written_in, written, &incomplete);
    if (!status && !restore)
        status = add_hidden_conflicts(o, written, &incomplete);
    json_t *found = select_by_reason(o, written);
    json_decref(written);
    order_deletions_last(found);
    defer_removals_of_recreated_secrets(found);
    /* Restore encryption keys before the data that they encrypt. Restoring in the order of the
     * original writes would not do that, because a key rotation makes the keys the newest write. */
    move_to_front(found, SECRET_MESH, false);
    move_to_front(found, SECRET_SEAL "/", false);
    move_to_front(found, SECRET_SEAL, true);
    size_t left = 0, all = json_array_size(found);
    if (!status && !all && !incomplete)
        cli_error(
            EXIT_DONE,
            "warning: no write of a region named %s awaits review; see confman region conflicts",
            o->args[1]);
    if (!status && dry_run_is_active()) {
        dry_run_add_detail("writes that await review: %zu", all);
        status = dry_run_print("permissions, and the present values of the keys");
    }
    if (!status)
        left = settle_all(o, found, restore, &incomplete);
    json_decref(found);
    return status ? status : left || incomplete;
}

int region_restore_all_conflicts(const struct options *o, struct arena *arena)
{
    (void)arena;
    return review(o, true);
}

int region_discard_all_conflicts(const struct options *o, struct arena *arena)
{
    (void)arena;
    return review(o, false);
}
