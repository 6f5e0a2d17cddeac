/* Prevents a range deletion from removing secrets and the keys that encrypt them, which a rollback
 * cannot restore. */
#include "cli/client.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

/* The protected keys are adjacent: confman/seal, confman/seal-config, confman/secret/. */
#define SEALED_START SPAN("confman/seal")
#define SEALED_END SPAN("confman/secret0")

/* Counts the keys in a range. The count is -1 if the caller lacks read permission; the server still
 * authorizes the deletion itself. */
static int count_keys(const struct options *o, struct span key, struct span end,
                      struct arena *arena, int64_t *count)
{
    struct pb_range_request q = { .key = key, .range_end = end, .count_only = true };
    struct pb_range_response r = { .count = -1 };
    struct buf request;
    struct span answer;
    struct client *c = client_open(o);
    if (!c)
        return EXIT_UNREACHABLE;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&q, &request);
    client_expect(c, ERR_PERMISSION_DENIED);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &answer);
    if (client_expect(c, ERR_OK))
        status = EXIT_DONE;
    else if (status == EXIT_DONE && pb_range_response_decode(answer, arena, &r) != ERR_OK)
        status = cli_complain(EXIT_UNREACHABLE, "the server's response cannot be decoded");
    *count = r.count;
    buf_close(&request);
    client_close(c);
    return status;
}

int report_key_count(const struct options *o, const struct pb_delete_range_request *m,
                     struct arena *arena)
{
    int64_t count = -1;
    int status = count_keys(o, m->key, m->range_end, arena, &count);
    if (count >= 0)
        dry_run_detail("keys that match now: %lld", (long long)count);
    return status;
}

int own_keys_check(const struct options *o, const struct pb_delete_range_request *m,
                   struct arena *arena)
{
    bool open = span_equal(m->range_end, SPAN("\0"));
    int64_t count = 0;
    if (span_compare(m->key, OWN_PREFIX) >= 0 ||
        (!open && span_compare(m->range_end, SEALED_START) <= 0))
        return EXIT_DONE;
    struct span end =
        open || span_compare(m->range_end, SEALED_END) > 0 ? SEALED_END : m->range_end;
    int status = count_keys(o, SEALED_START, end, arena, &count);
    if (status != EXIT_DONE || count <= 0)
        return status;
    return cli_complain(
        EXIT_REFUSED,
        "del: the range includes %lld keys below confman/ that hold secrets or the seal; "
        "nothing was deleted. Narrow "
        "the range, or add --force to delete them too",
        (long long)count);
}
