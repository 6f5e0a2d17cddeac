/* Reads and writes a sidecar's files. The key and the certificate are replaced together atomically:
 * each update is written to a new folder, and a rename then points the symlink "now" at that
 * folder. */
#include <errno.h>
#include <limits.h>
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/charset/charset.h"
#include "io/file/file.h"
#include "io/x509/x509.h"

static const char *const names[] = { "identity.pem", "identity.key", "roots.pem", "crl.pem",
                                     "state" };
enum { FILES = sizeof(names) / sizeof(*names) };

struct span sidecar_read_file(const char *dir, const char *name, struct arena *arena)
{
    const char *path = arena_format(arena, "%s/%s", dir, name);
    struct span out = SPAN_NONE;
    struct buf b;
    buf_open(&b, arena->alloc);
    if (access(path, F_OK) == 0 && door_file(path, &b) == EXIT_DONE)
        out = arena_copy(arena, buf_all(&b));
    buf_close(&b);
    return out;
}

int sidecar_read_trimmed_file(const char *path, struct arena *arena, struct span *out)
{
    struct buf raw;
    struct span text = SPAN_NONE;
    const char *why;
    buf_open(&raw, arena->alloc);
    int status = door_file(path, &raw);
    if (status == EXIT_DONE && (why = charset_decode(buf_all(&raw), NULL, arena, &text)) != NULL)
        status = cli_error(EXIT_USAGE, "%s: %s", path, why);
    while (text.len && text.data[text.len - 1] <= ' ')
        text.len--;
    while (text.len && text.data[0] <= ' ')
        text = span_from(text, 1);
    if (status == EXIT_DONE && !text.len)
        status = cli_error(EXIT_USAGE, "%s is empty", path);
    *out = span_of(arena_text(arena, text), text.len);
    buf_close(&raw);
    return status;
}

bool sidecar_write_file(const char *dir, const char *name, struct span data)
{
    char path[PATH_MAX], beside[PATH_MAX + 8];
    struct file *f = NULL;
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    snprintf(beside, sizeof(beside), "%s.new", path);
    bool opened = file_open(beside, FILE_CREATE, &f) == ERR_OK;
    bool good = opened && file_write(f, 0, data) == ERR_OK && file_sync(f) == ERR_OK &&
                file_rename(beside, path) == ERR_OK;
    if (!good)
        SIDECAR_LOG("%s", file_why());
    if (opened)
        file_close(f);
    return good;
}

static const char *folder_of(const char *dir, int64_t generation, struct arena *arena)
{
    return arena_format(arena, "%s/now.%lld", dir, (long long)generation);
}

bool sidecar_load_tls_credentials(const char *dir, struct arena *arena, struct tls_credentials *out)
{
    struct span state = sidecar_read_file(dir, "now/state", arena);
    struct span *texts[] = { &out->chain, &out->key, &out->roots, &out->crl };
    struct x509_cert_info facts;
    *out = (struct tls_credentials){ 0 };
    bool good = number_read(span_cut(&state, ' '), &out->generation) &&
                number_read(span_cut(&state, ' '), &out->version) &&
                number_read(span_cut(&state, '\n'), &out->epoch);
    for (size_t i = 0; good && i < FILES - 1; i++) {
        *texts[i] = sidecar_read_file(folder_of(dir, out->generation, arena), names[i], arena);
        good = texts[i]->len > 0;
    }
    if (!good || !x509_parse_cert(out->chain, SPAN_NONE, arena, &facts) ||
        !x509_verify_signature(out->chain, out->chain, x509_sign(out->key, out->chain, arena))) {
        *out = (struct tls_credentials){ .generation = out->generation };
        return false;
    }
    out->from_s = facts.from_s;
    out->until_s = facts.until_s;
    out->uri = facts.uri;
    return true;
}

bool sidecar_store_tls_credentials(const char *dir, const struct tls_credentials *c,
                                   struct arena *arena)
{
    const struct span texts[FILES] = { c->chain, c->key, c->roots, c->crl,
                                       arena_format_span(
                                           arena, "%lld %lld %lld\n", (long long)c->generation,
                                           (long long)c->version, (long long)c->epoch) };
    const char *folder = folder_of(dir, c->generation, arena),
               *link = arena_format(arena, "%s/now.new", dir);
    bool good = file_make_dir(folder) == ERR_OK;
    for (size_t i = 0; good && i < FILES; i++)
        good = sidecar_write_file(folder, names[i], texts[i]);
    if (good)
        unlink(link);
    if (!good || file_sync_dir(folder) != ERR_OK || symlink(strrchr(folder, '/') + 1, link) != 0 ||
        file_rename(link, arena_format(arena, "%s/now", dir)) != ERR_OK ||
        file_sync_dir(dir) != ERR_OK) {
        SIDECAR_LOG("cannot store the certificate in %s: %s", dir, strerror(errno));
        return false;
    }
    /* Deletes the certificate folder from two updates ago. The previous one is kept, because it may
     * still be in use. */
    folder = folder_of(dir, c->generation - 2, arena);
    for (size_t i = 0; i < FILES; i++)
        unlink(arena_format(arena, "%s/%s", folder, names[i]));
    rmdir(folder);
    return true;
}
