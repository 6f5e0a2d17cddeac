/* Evaluates the flag new-checkout for one user. */
#include "variables.h"

int main(void)
{
    struct confman_options options = options_from_variables();
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman_attribute user = { "targetingKey", CONFMAN_STRING, "user-7", 0, 0 };
    struct confman *client;
    struct confman_copy *copy;
    struct confman_error e;
    int on = 0;
    what.environment = getenv("CONFMAN_ENVIRONMENT");
    what.configs = 0;
    what.flags = 1;
    if (confman_open(&options, &client, &e) || confman_copy_open(client, &what, &copy, &e) ||
        confman_copy_wait(copy, CONFMAN_LIVE, options.timeout_ms, &e)) {
        fprintf(stderr, "%s\n", e.text);
        return 1;
    }
    enum confman_code code = confman_flag_boolean(copy, "new-checkout", &user, 1, &on, NULL);
    printf("new-checkout %s\n", on ? "true" : "false");
    confman_copy_close(copy);
    confman_close(client);
    return code != CONFMAN_OK;
}
