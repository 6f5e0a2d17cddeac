/* Starts script checks, which run a file from the member's --check-scripts folder. */
#include <stdio.h>
#include <sys/stat.h>
#include "io/process/process.h"
#include "node/health/probe_int.h"

enum { SCRIPT_ENV_VARS = 6, SCRIPT_ENV_BYTES = 1200 };

/* Writes the script's path to `out`. Returns NULL, or the reason why the script cannot run. The
 * path cannot leave the --check-scripts folder, because probe_parse_target accepts only plain file
 * names. */
static const char *path_of(const struct probe *p, char *out, size_t size)
{
    const char *folder = p->node->params.check_scripts;
    struct stat s;
    if (!folder[0])
        return "this member runs no scripts (see check-scripts)";
    int len = snprintf(out, size, "%s/%.*s", folder, SPAN_ARG(p->run.target.path));
    if (len < 0 || (size_t)len >= size || stat(out, &s) != 0 || !S_ISREG(s.st_mode))
        return "this member has no such script";
    return NULL;
}

const char *probe_start_health_check_script(struct probe *p, const struct catalog_instance *i)
{
    static char path[4096], why[PROCESS_WHY_MAX], words[SCRIPT_ENV_VARS][SCRIPT_ENV_BYTES];
    char *environment[SCRIPT_ENV_VARS + 1] = { NULL };
    const char *wrong = path_of(p, path, sizeof(path));
    struct span host = p->record.address.len ? p->record.address : i->agent->text;
    struct span id = catalog_instance_id(i);
    if (wrong)
        return wrong;
    snprintf(words[0], SCRIPT_ENV_BYTES, "PATH=/usr/local/bin:/usr/bin:/bin");
    snprintf(words[1], SCRIPT_ENV_BYTES, "CONFMAN_SERVICE=%.*s", SPAN_ARG(p->record.name));
    snprintf(words[2], SCRIPT_ENV_BYTES, "CONFMAN_ID=%.*s", SPAN_ARG(id));
    snprintf(words[3], SCRIPT_ENV_BYTES, "CONFMAN_HOST=%.*s", SPAN_ARG(host));
    snprintf(words[4], SCRIPT_ENV_BYTES, "CONFMAN_PORT=%u", i->port);
    for (int k = 0; k < 5; k++)
        environment[k] = words[k];
    const char *const argv[] = { path, NULL };
    return checker_start_script(&p->run, argv, environment, why) == ERR_OK ? NULL : why;
}
