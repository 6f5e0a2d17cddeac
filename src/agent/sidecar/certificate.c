/* `confman service certificate`: writes the service's mesh certificate and key to files, for
 * applications without Envoy.
 *
 * It also runs a local xDS relay for gRPC applications. These need the relay because gRPC's own xDS
 * client does not fail over from a dead cluster member, and under Node.js it cannot log in. */
#include <poll.h>
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "cli/message.h"
#include "cli/options.h"
#include "io/process/process.h"

enum { STEP_MS = 500 };

/* Starts the --exec command. Returns its process ID, or 0. */
static int start_exec_hook(struct cert_renewer *k)
{
    char shell[] = "/bin/sh", option[] = "-c";
    int id;
    if (!option_text(k->options, "exec"))
        return 0;
    char *argv[] = { shell, option,
                     arena_text(&k->scratch, span_text(option_text(k->options, "exec"))), NULL };
    return process_spawn(argv, environ, &id) == ERR_OK ? id : 0;
}

static int renew_until_stopped(struct sidecar *s, int *relay)
{
    struct cert_renewer *k = &s->renewer;
    struct pollfd signals = { .fd = process_signals(false), .events = POLLIN };
    int64_t reported_generation = 0;
    int running = 0, id, status, number;
    for (bool typed, ended;;) {
        status = cert_renewer_refresh_if_due(k);
        if (!k->held.chain.len && status != EXIT_DONE && status != EXIT_UNREACHABLE)
            return status;
        if (k->held.chain.len)
            xds_relay_ensure_running(s, relay);
        if (cert_renewer_has_valid_cert(k) && reported_generation != k->held.generation &&
            !running) {
            reported_generation = k->held.generation;
            running = start_exec_hook(k);
            process_notify("READY=1");
        }
        poll(&signals, 1, STEP_MS);
        while (process_signal_next(signals.fd, &number, &typed, &ended))
            if (!ended)
                return EXIT_DONE;
        while (process_reap(&id, &status)) {
            if (id == running && status)
                SIDECAR_LOG("--exec ended with status %d", status);
            *relay = id == *relay ? 0 : *relay;
            running = id == running ? 0 : running;
        }
    }
}

int sidecar_run_certificate_command(const struct options *o, struct arena *arena)
{
    struct sidecar s = { .options = o, .arena = arena };
    struct cert_renewer *k = &s.renewer;
    int relay = 0, ignored;
    int status = cert_renewer_open(k, o, arena);
    if (status == EXIT_DONE && !option_flag(o, "once"))
        status = xds_relay_open_listeners(&s, k->dir);
    if (status == EXIT_DONE && !option_flag(o, "once"))
        status = sidecar_write_grpc_bootstrap(k, arena);
    if (status == EXIT_DONE && !option_text(o, "dir"))
        SIDECAR_LOG("the files are in %s", k->dir);
    if (status == EXIT_DONE)
        status =
            option_flag(o, "once") ? cert_renewer_renew_cert(k) : renew_until_stopped(&s, &relay);
    if (status == EXIT_DONE && option_flag(o, "once") && start_exec_hook(k))
        process_wait(&status);
    /* The relay process must exit too, because it has inherited the lock on the certificate
     * directory. */
    if (relay) {
        process_kill(relay);
        process_wait(&ignored);
    }
    cert_renewer_close(k);
    return status;
}
