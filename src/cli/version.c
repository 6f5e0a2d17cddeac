/* `confman version`. This is a separate file because it is recompiled for every commit. */
#include <stdio.h>
#include "base/version.h"
#include "cli/commit.h"
#include "cli/help.h"
#include "cli/message.h"

int cli_print_version(bool json)
{
    if (json)
        printf("{\"version\":\"%s\",\"commit\":\"%s\"}\n", CONFMAN_VERSION, CONFMAN_COMMIT);
    else
        printf("confman %s (commit %s)\n", CONFMAN_VERSION, CONFMAN_COMMIT);
    return EXIT_DONE;
}
