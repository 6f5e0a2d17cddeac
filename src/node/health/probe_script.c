/* Script checks, which run a file that the operator has put in the member's --check-scripts folder.
 * As with Nagios plugins, exit status 0 is passing, 1 is a warning, and anything else is
 * critical. */
#include <stdio.h>
#include <sys/stat.h>
#include "base/check.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"
#include "node/health/probe_int.h"

enum { SCRIPT_ENV_VARS = 6, SCRIPT_ENV_BYTES = 1200 };
/* Maximum consecutive reads of a script's output, so that a script that prints without end cannot
 * block the event loop. */
enum { SCRIPT_READS_MAX = 32 };

struct script {
    int id, output, ended;
    struct buf says;
};

/* Writes the script's path to `out`. Returns NULL, or the reason why the script cannot run. The
 * path cannot leave the --check-scripts folder, because probe_parse_target accepts only plain file
 * names. */
static const char *path_of(const struct probe *p, char *out, size_t size)
{
    const char *folder = p->node->params.check_scripts;
    struct stat s;
    if (!folder[0])
        return "this member runs no scripts (see check-scripts)";
    int len = snprintf(out, size, "%s/%.*s", folder, SPAN_ARG(p->target.path));
    if (len < 0 || (size_t)len >= size || stat(out, &s) != 0 || !S_ISREG(s.st_mode))
        return "this member has no such script";
    return NULL;
}

static void read_output(struct probe *p)
{
    uint8_t bytes[4096];
    long got = -1;
    struct script *s = p->script;
    for (int i = 0; i < SCRIPT_READS_MAX; i++) {
        if ((got = process_script_read_output(s->output, bytes, sizeof(bytes))) <= 0)
            break;
        probe_append_script_output(&s->says, span_of(bytes, (size_t)got));
    }
    if (got == 0)
        loop_change(p->node->loop, s->output, 0);
}

static void on_output(void *context, int fd, int events)
{
    (void)fd, (void)events;
    read_output(context);
}

void probe_kill_script(struct probe *p)
{
    struct script *s = p->script;
    loop_unwatch(p->node->loop, s->output);
    loop_unwatch(p->node->loop, s->ended);
    tcp_close(s->output);
    tcp_close(s->ended);
    if (s->id)
        process_script_kill_nowait(s->id);
    buf_close(&s->says);
    mem_free(&p->node->alloc, s, sizeof(*s));
    p->script = NULL;
}

static void on_ended(void *context, int fd, int events)
{
    struct probe *p = context;
    struct script *s = p->script;
    (void)fd, (void)events;
    read_output(p);
    CHECK(s->id != 0);
    int status = process_script_kill_and_wait(s->id);
    s->id = 0;
    while (s->says.len && s->says.data[s->says.len - 1] == '\n')
        s->says.len--;
    struct span output = arena_copy(&p->arena, buf_all(&s->says));
    probe_finish(p,
                 status == 0   ? CATALOG_PASSING
                 : status == 1 ? CATALOG_WARNING
                               : CATALOG_CRITICAL,
                 false, output);
}

const char *probe_start_health_check_script(struct probe *p, const struct catalog_instance *i)
{
    static char path[4096], why[PROCESS_WHY_MAX], words[SCRIPT_ENV_VARS][SCRIPT_ENV_BYTES];
    char *environment[SCRIPT_ENV_VARS + 1] = { NULL };
    const char *wrong = path_of(p, path, sizeof(path));
    struct node *n = p->node;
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
    struct script *s = mem_zero(&n->alloc, sizeof(*s));
    if (process_script_start(path, environment, &s->id, &s->output, &s->ended, why) != ERR_OK) {
        mem_free(&n->alloc, s, sizeof(*s));
        return why;
    }
    buf_open(&s->says, &n->alloc);
    CHECK(!p->script);
    p->script = s;
    loop_watch_patient(n->loop, s->output, LOOP_READ, on_output, p);
    loop_watch_patient(n->loop, s->ended, LOOP_READ, on_ended, p);
    return NULL;
}
