/* Sends a change of any size, and prints its result. */
#include "cli/changes.h"
#include "cli/message.h"
#include "cli/output.h"

const struct cli_option opt_parts = {
    "parts", OPTION_FLAG,
    .text = "write a change that is too large for one revision as several; it is then not atomic",
    .excludes = "draft rollout"
};

int cli_send_bulk_write(const struct options *o, struct buf *path, struct span body, json_t **out)
{
    struct options patient = *o;
    patient.patient = true;
    path_query(path, "parts", option_flag_if_declared(o, "parts") ? "true" : NULL);
    int status = door_write(&patient, path, body, false, out);
    if (status == EXIT_DONE)
        cli_print_change_result_warnings(o, *out);
    return status;
}

void cli_print_write_result(const struct options *o, const json_t *result)
{
    long long n = jsonr_get_integer(result, "changed"),
              same = jsonr_get_integer(result, "unchanged");
    bool dry = jsonr_get_bool(result, "dry_run");
    if (o->json) {
        door_print(result, false);
        putchar('\n');
        return;
    }
    if (!o->previewed)
        cli_print_changes(result);
    printf("%s: %lld", dry ? "would be changed" : "changed", n);
    if (same)
        printf(", the same already: %lld", same);
    if (jsonr_get_bool(result, "parts"))
        printf(", in parts");
    if (!dry && n)
        printf(", revision %lld", jsonr_get_integer(result, "revision"));
    putchar('\n');
}

int cli_run_bulk_write(const struct options *o, struct buf *path, struct span body)
{
    json_t *a;
    if (cli_change_way(o))
        return cli_submit_change(o, path, body);
    int status = cli_send_bulk_write(o, path, body, &a);
    if (status == EXIT_DONE && a)
        cli_print_write_result(o, a);
    json_decref(a);
    return status;
}
