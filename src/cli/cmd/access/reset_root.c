/* `confman reset-root`: gives root a new password without a login. It writes the password's hash to
 * a file in the member's directory. The running server then sets the password and removes the
 * file. */
#include <errno.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/message.h"
#include "cli/user_file.h"
#include "core/enroll/enroll.h"
#include "io/cipher/cipher.h"
#include "io/password/password.h"
#include "io/process/process.h"

enum { POLL_MS = 50, WAIT_S = 20, BCRYPT_COST = 10, REFUSAL_MAX = 256 };

/* Writes the new password's hash to the file `path`, for the server to pick up. The file gets the
 * same owner as its directory, because the server may run as another user. */
static int leave_request(const char *dir, const char *path, struct span password,
                         struct arena *arena)
{
    const char *temporary = arena_format(arena, "%s.%d", path, (int)getpid());
    char hash[PASSWORD_HASH_MAX];
    uint8_t salt[PASSWORD_SALT];
    struct stat s;
    if (stat(dir, &s) != 0)
        return cli_error(EXIT_REFUSED,
                         "%s: %s; run this on a member that confman init or join has set up, as "
                         "root and with its --dir",
                         dir, strerror(errno));
    cipher_random(salt, sizeof(salt));
    password_hash(password, BCRYPT_COST, salt, hash);
    bool good = cli_replace_file(temporary, span_text(hash)) &&
                (s.st_uid == geteuid() || lchown(temporary, s.st_uid, s.st_gid) == 0) &&
                link(temporary, path) == 0;
    int error = errno;
    (void)unlink(temporary);
    if (!good && error == EEXIST)
        return cli_error(EXIT_REFUSED, "another reset is waiting; if none runs, remove %s", path);
    return good ? EXIT_DONE
                : cli_error(EXIT_REFUSED, "%s cannot be written: %s", path, strerror(error));
}

/* Reads why the member rejected the reset. Returns false if it has written no reason. */
static bool read_refusal(const char *path, char why[REFUSAL_MAX])
{
    FILE *f = fopen(path, "re");
    bool found = f && fgets(why, REFUSAL_MAX, f);
    if (f)
        fclose(f);
    return found;
}

static int await_server(const char *path, const char *refusal, int64_t wait_s)
{
    char why[REFUSAL_MAX] = "";
    const struct timespec pause = { .tv_nsec = POLL_MS * 1000000L };
    for (int64_t waited_ms = 0; waited_ms / 1000 < wait_s; waited_ms += POLL_MS)
        if (access(path, F_OK) != 0 || read_refusal(refusal, why) || process_stop_was_requested() ||
            nanosleep(&pause, NULL) != 0)
            break;
    if (unlink(path) != 0 && errno == ENOENT)
        return EXIT_DONE;
    (void)unlink(refusal);
    if (why[0])
        return cli_error(EXIT_REFUSED, "reset-root: %s", why);
    return cli_error(EXIT_UNREACHABLE,
                     "reset-root: the member has not confirmed the change. It must be running "
                     "and have a quorum, and its region must not be on standby. Check its log, "
                     "and see docs/runbooks/root-password.md");
}

static int run_reset_root(const struct options *o, struct arena *arena)
{
    const char *dir = arena_format(arena, "%s/tls", option_text_or(o, "dir", SETUP_DEFAULT_DIR));
    const char *path = arena_format(arena, "%s/" ENROLL_RESET_FILE, dir);
    const char *refusal = arena_format(arena, "%s/" ENROLL_RESET_REFUSAL_FILE, dir);
    struct span password;
    int64_t wait_s = option_number_or(o, "wait", WAIT_S);
    if (wait_s < 1)
        return cli_error(EXIT_USAGE, "reset-root: --wait must be at least 1 second");
    int status = setup_read_or_generate_root_password(o, arena, &password);
    (void)unlink(refusal); /* remove the refusal file of an earlier request */
    process_catch_stop();  /* an interrupt ends the wait, which withdraws the request */
    if (status == EXIT_DONE)
        status = leave_request(dir, path, password, arena);
    if (status == EXIT_DONE)
        status = await_server(path, refusal, wait_s);
    if (status == EXIT_DONE && !option_given(o, "root-password-file"))
        printf("%.*s\n", SPAN_ARG(password));
    return status;
}

static const struct cli_option opt_wait = { "wait", OPTION_SECONDS, "DURATION",
                                            .text = "how long to wait for the member (default: "
                                                    "20s)" };

static const struct cli_verb reset_root_verbs[] = {
    { "", VERB_WRITES, run_reset_root,
      .options = { &opt_member_dir, &opt_root_password_file, &opt_wait } },
    { 0 },
};

const struct cli_command reset_root_command = {
    .name = "reset-root",
    .group = GROUP_ACCESS,
    .summary = "give root a new password, on a member's machine",
    .text = "set a new password for the user root and print it. The command needs no login, only "
            "write access to the directory of a running member. That member must have been set up "
            "by confman init or confman join",
    .example = "confman reset-root --dir /var/lib/confman",
    .verbs = reset_root_verbs,
    .offline = true,
};
