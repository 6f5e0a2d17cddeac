/* Prevents a range deletion from removing secrets, encryption keys and CAs, which a rollback cannot
 * restore. */
#include "cli/own_keys.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

static const struct {
    const char *prefix, *contents;
} protected_keys[] = {
    { "confman/secret", "secrets" },
    { "confman/seal", "the seal and its keys" },
    { "confman/keyring", "encryption keys" },
    { "confman/transit", "transit keys" },
    { "confman/cluster/ca", "the cluster CA" },
    { "confman/mesh", "the CA of the mesh" },
};

int count_keys(const struct options *o, struct span key, struct span end, struct arena *arena,
               int64_t *count)
{
    struct pb_range_request q = { .key = key, .range_end = end, .count_only = true };
    struct pb_range_response r = { .count = -1 };
    struct buf request;
    struct span answer;
    struct client *c = client_borrow(o);
    if (!c)
        return EXIT_UNREACHABLE;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&q, &request);
    client_expect(c, ERR_PERMISSION_DENIED);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &answer);
    if (client_expect(c, ERR_OK))
        status = EXIT_DONE;
    else if (status == EXIT_DONE && pb_range_response_decode(answer, arena, &r) != ERR_OK)
        status = cli_error(EXIT_UNREACHABLE, "the server's response cannot be decoded");
    *count = r.count;
    buf_close(&request);
    client_release(c);
    return status;
}

int dry_run_add_key_count_to_report(const struct options *o,
                                    const struct pb_delete_range_request *m, struct arena *arena)
{
    int64_t count = -1;
    int status = count_keys(o, m->key, m->range_end, arena, &count);
    if (count >= 0)
        dry_run_add_detail("keys that match now: %lld", (long long)count);
    return status;
}

/* Counts the keys under the protected `prefix` that a range deletion would remove.
 *
 * If the whole range lies within the prefix, the user presumably means to delete those keys, so
 * *count is set to 0. Set `named_too` to count the keys in that case as well. */
static int count_included(const struct options *o, const struct pb_delete_range_request *m,
                          const char *prefix, bool named_too, struct arena *arena, int64_t *count)
{
    struct span start = span_text(prefix), end = prefix_end_of(&start, arena);
    bool starts_before = span_compare(m->key, start) < 0;
    bool ends_after = span_equal(m->range_end, SPAN("\0")) || span_compare(m->range_end, end) > 0;
    start = starts_before ? start : m->key;
    end = ends_after ? end : m->range_end;
    *count = 0;
    if ((!named_too && !starts_before && !ends_after) || span_compare(start, end) >= 0)
        return EXIT_DONE;
    return count_keys(o, start, end, arena, count);
}

int cli_reject_delete_if_range_has_secrets(const struct options *o,
                                           const struct pb_delete_range_request *m,
                                           struct arena *arena)
{
    for (size_t i = 0; i < sizeof(protected_keys) / sizeof(*protected_keys); i++) {
        int64_t count;
        int status = count_included(o, m, protected_keys[i].prefix, false, arena, &count);
        if (status != EXIT_DONE)
            return status;
        if (count > 0)
            return cli_error(EXIT_REFUSED,
                             "del: the range includes %s (%s...); nothing was deleted. Narrow "
                             "the range, or add --force to delete all of it",
                             protected_keys[i].contents, protected_keys[i].prefix);
    }
    return EXIT_DONE;
}

int cli_reject_write_if_range_has_secrets(const struct options *o, struct span key, struct span end,
                                          struct arena *arena)
{
    const struct pb_delete_range_request range = { .key = key, .range_end = end };
    for (size_t i = 0; i < sizeof(protected_keys) / sizeof(*protected_keys); i++) {
        int64_t count;
        int status = count_included(o, &range, protected_keys[i].prefix, true, arena, &count);
        if (status != EXIT_DONE)
            return status;
        if (count > 0)
            return cli_error(
                EXIT_REFUSED,
                "--overwrite would replace or delete %s (%s...) at the target; nothing was "
                "changed. Narrow the prefix, or restore a backup to copy a whole cluster",
                protected_keys[i].contents, protected_keys[i].prefix);
    }
    return EXIT_DONE;
}
