/* Makes a key with its signing request, and writes the folder of a certificate.
 *
 * The files are links through `.current`, which leads to one of two folders in turn. So one rename
 * replaces them all, and a crash or a full disk leaves either the old pair or the new one. */
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include "agent/run/files.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/message.h"
#include "io/file/file.h"
#include "io/x509/ca.h"
#include "wire/json/json.h"

enum { COMMON_NAME_MAX = 64, FOLDER_MODE = 0755 };

const char *const certificate_files[CERTIFICATE_FILES] = { "key.pem", "both.pem", "cert.pem",
                                                           "trust.pem" };

enum cert_name_type certificate_name_type(const char *name)
{
    return strstr(name, "://")                                       ? CERT_URI
           : strchr(name, '@')                                       ? CERT_EMAIL
           : strchr(name, ':') || !name[strspn(name, "0123456789.")] ? CERT_IP
                                                                     : CERT_DNS;
}

const char *certificate_order_write(const struct certificate_order *order, struct arena *arena,
                                    struct span *key, struct span *body)
{
    struct cert_profile profile = { .is_ca = false };
    struct cert_list *lists = profile.names.of;
    struct span *names[CERT_NAME_TYPES];
    struct x509_key_pair pair;
    struct buf b;
    struct jsonw w;
    for (int type = 0; type < CERT_NAME_TYPES; type++)
        lists[type].items = names[type] = ARENA_ARRAY(arena, struct span, strlen(order->names) + 1);
    for (struct span rest = span_text(order->names); rest.len;) {
        struct span name = span_cut(&rest, ',');
        enum cert_name_type type = certificate_name_type(arena_text(arena, name));
        names[type][lists[type].n++] = name;
    }
    if (lists[CERT_DNS].n && names[CERT_DNS][0].len <= COMMON_NAME_MAX)
        profile.names.common_name = names[CERT_DNS][0];
    const char *why = x509_make_key((struct cert_key){ CERT_KEY_EC, 0 }, false, arena, &pair);
    if (why)
        return why;
    struct span csr = x509_make_csr(*key = pair.private_key, &profile, arena);
    if (!csr.len || !order->names[0])
        return arena_format(arena,
                            "\"%s\" is not a list of host names, IP addresses, URIs or e-mail "
                            "addresses, separated by commas",
                            order->names);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "csr", csr);
    jsonw_put_string_if_set(&w, "ca", order->ca);
    if (order->ttl_s >= 0)
        jsonw_put_number(&w, "ttl_s", order->ttl_s);
    jsonw_object_end(&w);
    *body = arena_take(arena, &b);
    return NULL;
}

static int fail(const char *path)
{
    return cli_error(EXIT_REFUSED, "the certificate cannot be written to %s: %s", path,
                     strerror(errno));
}

static bool leads_to(const char *path, const char *target)
{
    char found[32];
    ssize_t n = readlink(path, found, sizeof(found));
    return n > 0 && span_is(span_of(found, (size_t)n), target);
}

int certificate_dir_open(const struct certificate_dir *d, struct arena *arena)
{
    struct stat s;
    if (mkdir(d->path, FOLDER_MODE) != 0 && errno != EEXIST)
        return fail(d->path);
    int fd = open(d->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC); /* locked until the exit */
    if (fd < 0 || faccessat(fd, ".", W_OK, AT_EACCESS) != 0)
        return fail(d->path);
    if (flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return cli_error(EXIT_REFUSED,
                         "another confman keeps a certificate in %s; give each its own folder",
                         d->path);
    for (int i = 0; i < CERTIFICATE_FILES; i++) {
        const char *path = arena_format(arena, "%s/%s", d->path, certificate_files[i]);
        if (lstat(path, &s) == 0 &&
            !leads_to(path, arena_format(arena, ".current/%s", certificate_files[i])))
            return cli_error(EXIT_REFUSED,
                             "%s was not written by confman; remove it, or name another folder",
                             path);
    }
    return EXIT_DONE;
}

/* Another user who can write to the folder must not be able to redirect the key. */
static bool make_own_folder(const char *path)
{
    struct stat s;
    if ((mkdir(path, FOLDER_MODE) != 0 && errno != EEXIST) || lstat(path, &s) != 0)
        return false;
    errno = EPERM;
    return S_ISDIR(s.st_mode) && s.st_uid == geteuid() && chmod(path, FOLDER_MODE) == 0;
}

int certificate_dir_write(const struct certificate_dir *d, struct span key, const json_t *issued,
                          const char *note, struct arena *arena)
{
    const char *current = arena_format(arena, "%s/.current", d->path);
    const char *link = arena_format(arena, "%s/.next", d->path);
    const char *next = leads_to(current, ".a") ? ".b" : ".a";
    const char *folder = arena_format(arena, "%s/%s", d->path, next);
    struct span chain =
        ARENA_JOIN(arena, jsonr_get_text(issued, "certificate"), jsonr_get_text(issued, "chain"));
    struct span texts[] = { key, ARENA_JOIN(arena, chain, key), chain,
                            jsonr_get_text(issued, "trust") };
    struct x509_signer *pair = x509_signer_open(chain, key);
    if (!pair)
        return cli_report_malformed_response();
    x509_signer_close(pair);
    if (!make_own_folder(folder))
        return fail(folder);
    for (int i = 0; i < CERTIFICATE_FILES; i++) {
        const char *name = certificate_files[i];
        const char *path = arena_format(arena, "%s/%s", d->path, name);
        int status = files_write_as(d->files, path, arena_format(arena, "%s/%s", folder, name),
                                    i < CERTIFICATE_CHAIN, texts[i]);
        if (status != EXIT_DONE)
            return status;
        if (symlink(arena_format(arena, ".current/%s", name), path) != 0 && errno != EEXIST)
            return fail(path);
    }
    unlink(link);
    if (write_private_file(arena_format(arena, "%s/order", folder), span_text(note)) != ERR_OK ||
        file_sync_dir(folder) != ERR_OK || symlink(next, link) != 0 || rename(link, current) != 0)
        return fail(folder);
    return EXIT_DONE;
}
