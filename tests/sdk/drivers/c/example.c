/* Prints the config app/timeout, and again after each change. */
#include <unistd.h>
#include "variables.h"

static void on_change(void *context, struct confman_copy *copy)
{
    struct confman_config *timeout = NULL;
    (void)context;
    if (confman_copy_get(copy, "app/timeout", &timeout) == CONFMAN_OK &&
        timeout->type == CONFMAN_NUMBER)
        printf("timeout %s\n", timeout->value);
    else if (confman_report(copy, confman_copy_revision(copy), "app/timeout is no number"))
        abort();
    fflush(stdout);
    confman_config_free(timeout);
}

int main(void)
{
    struct confman_options options = options_from_variables();
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman *client;
    struct confman_copy *copy;
    struct confman_error e;
    what.environment = getenv("CONFMAN_ENVIRONMENT");
    what.prefix = "app/";
    what.resolve = 1;
    what.on_change = on_change;
    if (confman_open(&options, &client, &e) || confman_copy_open(client, &what, &copy, &e) ||
        confman_copy_wait(copy, CONFMAN_LIVE, options.timeout_ms, &e)) {
        fprintf(stderr, "%s\n", e.text);
        return 1;
    }
    for (;;)
        pause();
}
