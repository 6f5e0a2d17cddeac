/* `confman flag disable` and `confman flag enable`. */
#include "base/text.h"
#include "cli/changes.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/options.h"

/* An inherited flag has no version in this environment yet. */
static int64_t own_version(const json_t *flag)
{
    return json_object_get(flag, "from") ? 0 : jsonr_get_integer(flag, "version");
}

/* A project refuses such a change and lists its environments. To read the flag first would
 * only find that "default" lacks it. */
static bool lacks_environment(const struct options *o)
{
    return o->project_record && !option_given(o, "environment");
}

/* The flag is read first for --own, and for the message that explains a missing flag. */
int flag_run_disable(const struct options *o, struct arena *arena)
{
    json_t *flag = NULL;
    int status = lacks_environment(o) ? EXIT_DONE : flag_read_stored(o, true, arena, &flag);
    if (status == EXIT_DONE) {
        json_t *change = flag_operation(o, "switch_off", NULL);
        const char *variant = option_text(o, "off-variant");
        if (variant) /* The server refuses the false that stands for text which is not UTF-8. */
            json_object_set_new(change, "off_variant",
                                utf8_valid(span_text(variant)) ? json_string(variant)
                                                               : json_false());
        status = flag_send_change(o, change, NULL);
    }
    json_decref(flag);
    return status;
}

/* Fails after a concurrent change, because that change may be a kill. */
int flag_run_enable(const struct options *o, struct arena *arena)
{
    json_t *flag = NULL;
    int status = lacks_environment(o) ? EXIT_DONE : flag_read_stored(o, true, arena, &flag);
    if (status == EXIT_DONE &&
        cli_flag_is_overridden_in_region(o, option_text(o, "environment"), o->args[1]))
        status = cli_error(EXIT_REFUSED,
                           "flag enable %s: it is switched off in this region only, and stays off "
                           "until the home region has that change. When the home is reachable, run "
                           "confman flag disable there, then enable it",
                           o->args[1]);
    if (status == EXIT_DONE) {
        json_t *change = flag_operation(o, "switch_on", NULL);
        json_object_set_new(change, "if_version", json_integer(own_version(flag)));
        status = flag_send_change(o, change, NULL);
    }
    json_decref(flag);
    return status;
}
