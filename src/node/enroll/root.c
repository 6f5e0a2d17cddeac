/* The server's side of `confman reset-root`. That command writes a password hash to a file in
 * --managed-tls-dir, and the server makes it root's password. This needs no login, because anyone
 * who can write to that directory already has the member's private key. The server removes the file
 * after the change has been applied, which signals success to the command. */
#include "io/file/file.h"
#include "node/enroll/enroll_int.h"

/* Reports a permanent failure to reset root's password. Logs the reason, and writes it to the file
 * that `confman reset-root` polls. */
static void refuse(struct node *n, const char *why)
{
    struct file *f = NULL;
    slog(SLOG_ERROR, "root's password cannot be reset", "error=%s", slog_quote(why));
    if (file_open(enroll_tls_file_path(n, ENROLL_RESET_REFUSAL_FILE), FILE_CREATE, &f) != ERR_OK)
        return;
    /* If this write fails, `confman reset-root` times out instead of showing the reason. */
    (void)!file_write(f, 0, span_text(why));
    file_close(f);
}

static void on_reply(struct waiter *w, const struct reply *reply)
{
    const struct password_reset *reset = (struct password_reset *)w;
    struct node *n = reset->node;
    struct span stored = SPAN_NONE;
    bool no_password;
    if (!span_is(enroll_read_tls_file(n, ENROLL_RESET_FILE, &n->turn), reset->hash))
        /* The file no longer holds the password hash that was proposed, so the `confman reset-root`
         * run that wrote it has given up. Leave the file alone, since it may belong to a newer
         * run. */
        return;
    if (reply->err == ERR_REGION_ELSEWHERE)
        refuse(n, "users are changed in the home region; run this on one of its members");
    else if (reply->err == ERR_USER_NOT_FOUND)
        refuse(n, "the user root does not exist; create it with confman user add root");
    else if (reply->err != ERR_OK)
        slog(SLOG_ERROR, "root's password cannot be reset", "error=%s",
             slog_quote(err_text(reply->err)));
    else if (!auth_user_secret(n->machine.auth, SPAN("root"), &stored, &no_password) || no_password)
        refuse(n, "root was added with --no-password");
    else if (file_remove(enroll_tls_file_path(n, ENROLL_RESET_FILE)) != ERR_OK ||
             file_sync_dir(n->params.managed_tls_dir) != ERR_OK)
        slog(SLOG_ERROR, "the request to reset root's password cannot be removed", "error=%s",
             slog_quote(file_why()));
    else
        slog(SLOG_WARN, "root's password was reset on this machine", "dir=%s",
             slog_quote(n->params.managed_tls_dir));
}

void enroll_reset_root_password_if_requested(struct node *n)
{
    static const struct waiter_ops ops = { .replied = on_reply };
    struct password_reset *reset = &n->state.enroll->reset;
    struct request r = { .type = REQUEST_USER_PASSWORD,
                         .author = SPAN("reset-root"),
                         .auth_revision = REQUEST_BY_NODE };
    if (reset->waiter.waiting || !replica_leader_id(n) || replica_is_stalled(n))
        return;
    r.auth.user = SPAN("root");
    r.auth.hash = enroll_read_tls_file(n, ENROLL_RESET_FILE, &n->turn);
    if (!span_starts(r.auth.hash, SPAN("$2")) || r.auth.hash.len >= sizeof(reset->hash))
        return;
    *reset = (struct password_reset){ .waiter.ops = &ops, .node = n };
    memcpy(reset->hash, r.auth.hash.data, r.auth.hash.len);
    enum err e = replica_propose(n, &r, &reset->waiter, 0);
    if (e != ERR_OK && node_is_copy(n) && region_is_on_standby(n))
        refuse(n, "this cluster is a test copy of a region, so its users cannot be changed");
    if (e != ERR_OK)
        return;
    audit_log_internal_write(n, &r, "reset-root");
    node_schedule_immediate_loop_iteration(n);
}
