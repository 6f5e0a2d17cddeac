/* Turns the FILE of `confman snapshot` into a plain local file: downloads it if it is a URL, and
 * decrypts it if it is encrypted. The temporary files have no name, so no plaintext is left behind
 * if the command is killed. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "base/time.h"
#include "node/backup/backup.h"
#include "node/backup/upload.h"
#include "node/host/host.h"
#include "node/secrets/secrets.h"
#include "wire/json/json.h"

#define MIXED                                                                                      \
    "the prefix has backups of several clusters, so the newest may be the wrong one. Choose one "  \
    "with confman snapshot list, and give its URL"

/* S3 refuses requests from a clock that is wrong by half of this. */
enum { FUTURE_S = 1800 };

static enum err fail(struct backup_input *in, enum err e, const char *why)
{
    snprintf(in->why, sizeof(in->why), "%s: %.900s", in->name, why);
    return e;
}

static enum err fail_locally(struct backup_input *in, const char *why)
{
    snprintf(in->why, sizeof(in->why), "%s: %.400s; TMPDIR needs space for two copies of it",
             in->name, why);
    return ERR_IO;
}

/* Makes in->path a new, empty temporary file. Files that are open stay readable. */
static enum err create_temporary(struct backup_input *in, struct file **out)
{
    const char *base = getenv("TMPDIR");
    snprintf(in->path, sizeof(in->path), "%.400s/confman-XXXXXX", base && base[0] ? base : "/tmp");
    int fd = mkstemp(in->path);
    if (fd < 0)
        return fail_locally(in, strerror(errno));
    (void)unlink(in->path);
    backup_input_close(in);
    in->fd = fd;
    snprintf(in->path, sizeof(in->path), "/proc/self/fd/%d", fd);
    return file_open(in->path, FILE_CREATE, out) == ERR_OK ? ERR_OK : fail_locally(in, file_why());
}

/* ---- buckets ---- */

static void format_url(const char *prefix, const char *name, char out[BACKUP_URL_BYTES])
{
    size_t query_at = strcspn(prefix, "?"), len = query_at;
    while (prefix[len - 1] == '/')
        len--;
    snprintf(out, BACKUP_URL_BYTES, "%.*s/%s%s", (int)len, prefix, name, prefix + query_at);
}

static bool names_a_file(const char *url)
{
    size_t len = strcspn(url, "?"), suffix = strlen(BACKUP_SUFFIX);
    return len > suffix && strncmp(url + len - suffix, BACKUP_SUFFIX, suffix) == 0;
}

/* Replaces the URL of a prefix by that of its newest backup. */
static enum err choose_newest(struct backup_input *in, const char *prefix, bool restores)
{
    struct s3 s = { .url = prefix };
    struct backup_listing l;
    struct backup_name newest = { 0 };
    char name[BACKUP_NAME_BYTES];
    bool good = backup_listing_read(&l, &s), mixed = false;
    for (size_t i = 0; good && i < l.objects.n; i++) {
        struct backup_name one = l.objects.items[i].name;
        mixed = mixed || one.cluster != l.objects.items[0].name.cluster;
        newest = one.at_s <= time(NULL) + FUTURE_S ? one : newest;
    }
    backup_listing_close(&l);
    if (!newest.at_s)
        return fail(in, ERR_NOT_FOUND,
                    good ? "there is no scheduled backup under this prefix" : s.why);
    if (mixed && restores)
        return fail(in, ERR_BAD_REQUEST, MIXED);
    if (mixed)
        fputs("warning: " MIXED "\n", stderr);
    backup_name_format(newest, BACKUP_SUFFIX, name);
    format_url(prefix, name, in->name);
    fprintf(stderr, "The newest backup is %s\n", in->name);
    return ERR_OK;
}

struct download {
    struct file *to;
    uint64_t size_bytes;
    enum err err;
};

static bool append(void *context, struct span bytes)
{
    struct download *d = context;
    d->err = file_write(d->to, d->size_bytes, bytes);
    d->size_bytes += bytes.len;
    return d->err == ERR_OK;
}

static enum err download(struct backup_input *in, const char *url, bool restores)
{
    struct download d = { 0 };
    struct s3 s = { .url = in->name };
    enum err e = names_a_file(url) ? ERR_OK : choose_newest(in, url, restores);
    if (e == ERR_OK)
        e = create_temporary(in, &d.to);
    if (e != ERR_OK)
        return e;
    if (!s3_get(&s, append, &d))
        e = d.err == ERR_OK ? fail(in, ERR_IO, s.why) : fail_locally(in, file_why());
    file_close(d.to);
    return e;
}

enum err backup_print_list(const char *url, bool json, char *why)
{
    struct s3 s = { .url = url };
    struct backup_listing l;
    struct buf out;
    struct jsonw w;
    bool good = backup_listing_read(&l, &s);
    buf_open(&out, &l.alloc);
    jsonw_open(&w, &out);
    jsonw_object(&w);
    jsonw_put_array(&w, "backups");
    for (size_t i = 0; good && i < l.objects.n; i++) {
        const struct backup_object *o = &l.objects.items[i];
        char name[BACKUP_NAME_BYTES], file[BACKUP_URL_BYTES], at[RFC3339_BYTES], series[17];
        backup_name_format(o->name, BACKUP_SUFFIX, name);
        format_url(url, name, file);
        rfc3339_format(o->name.at_s * 1000, at);
        snprintf(series, sizeof(series), "%016llx", (unsigned long long)o->name.cluster);
        jsonw_object(&w);
        jsonw_put_time(&w, "time", o->name.at_s * 1000);
        jsonw_put_string(&w, "series", series);
        jsonw_put_number(&w, "size_bytes", (int64_t)o->size_bytes);
        jsonw_put_string(&w, "url", file);
        jsonw_object_end(&w);
        if (!json)
            printf("%.19sZ  %12llu  %s\n", at, (unsigned long long)o->size_bytes, file);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    if (good && json)
        printf("%.*s\n", SPAN_ARG(out));
    else if (good && !l.objects.n)
        fputs("There is no scheduled backup under this prefix.\n", stderr);
    snprintf(why, STORAGE_WHY_MAX, "%s", s.why);
    buf_close(&out);
    backup_listing_close(&l);
    return good ? ERR_OK : ERR_IO;
}

/* ---- whether an object is what its name says ---- */

#define RENAMED                                                                                    \
    "Somebody has copied or renamed it. Choose another with confman snapshot list; to use it "     \
    "anyway, download it and name the file"

/* Returns the cluster part of the name that the decrypted backup had when it was uploaded. */
static uint64_t read_series(const struct backup_input *in, struct alloc *alloc)
{
    char why[STORAGE_WHY_MAX];
    struct storage_load l;
    struct machine m;
    struct span piece, records;
    if (storage_open_checkpoint_file(&l, in->path, why) != ERR_OK)
        return 0;
    machine_open(&m, alloc);
    while (!m.usage_since_ms && storage_read_checkpoint_piece(&l, &piece, why) == ERR_OK &&
           !machine_piece_store(piece, &records) && machine_load(&m, piece) == ERR_OK)
        ;
    uint64_t series = backup_name_series(l.cluster, m.usage_since_ms);
    machine_close(&m);
    storage_close_checkpoint(&l);
    return series;
}

static bool note_format(void *context, struct span start)
{
    *(bool *)context |= envelope_has_name(start);
    return true;
}

/* An upload of release 0.4 does not say when it was made. But a cluster never returns to that
 * format, so such an upload cannot be newer than one that does. */
static enum err check_undated(struct backup_input *in, const char *prefix,
                              struct backup_name claimed)
{
    char name[BACKUP_NAME_BYTES], url[BACKUP_URL_BYTES];
    struct s3 s = { .url = prefix };
    struct backup_listing l;
    bool good = backup_listing_read(&l, &s), follows_dated = false;
    s.url = url;
    for (size_t i = l.objects.n; good && !follows_dated && i-- > 0;) {
        struct backup_name other = l.objects.items[i].name;
        if (other.cluster != claimed.cluster || other.at_s >= claimed.at_s)
            continue;
        backup_name_format(other, BACKUP_SUFFIX, name);
        format_url(prefix, name, url);
        /* An object that cannot be read, as in an archive tier, must not prevent a restore. */
        (void)s3_get_start(&s, ENVELOPE_START_BYTES, note_format, &follows_dated);
    }
    backup_listing_close(&l);
    if (follows_dated)
        return fail(in, ERR_CORRUPT, "is older than its name says. " RENAMED);
    fputs(
        "warning: the backup was uploaded at cluster version 32, so its time cannot be verified\n",
        stderr);
    return ERR_OK;
}

/* `actual` is the authenticated name. An object that is not named like a scheduled backup claims
 * no time, and is never taken for the newest. */
static enum err check_name(struct backup_input *in, struct backup_name actual, struct alloc *alloc)
{
    char prefix[BACKUP_URL_BYTES], text[BACKUP_NAME_BYTES + 1], why[400];
    struct backup_name claimed;
    int end = (int)strcspn(in->name, "?"), start = end;
    while (in->name[start - 1] != '/')
        start--;
    snprintf(text, sizeof(text), "%.*s", end - start, in->name + start);
    if (!backup_name_parse(text, BACKUP_SUFFIX, &claimed) ||
        (actual.at_s == claimed.at_s && actual.cluster == claimed.cluster))
        return ERR_OK;
    if (actual.at_s) {
        backup_name_format(actual, BACKUP_SUFFIX, text);
        snprintf(why, sizeof(why), "was uploaded as %s. " RENAMED, text);
        return fail(in, ERR_CORRUPT, why);
    }
    if (read_series(in, alloc) != claimed.cluster)
        return fail(in, ERR_CORRUPT, "is from another cluster than its name says. " RENAMED);
    snprintf(prefix, sizeof(prefix), "%.*s%s", start, in->name, in->name + end);
    return check_undated(in, prefix, claimed);
}

/* ---- opening ---- */

enum err backup_input_open(struct backup_input *in, const char *name, bool restores)
{
    struct file *f;
    struct stat st;
    *in = (struct backup_input){ .fd = -1 };
    snprintf(in->name, sizeof(in->name), "%s", name);
    snprintf(in->path, sizeof(in->path), "%s", name);
    in->from_bucket = s3_is_url(name);
    enum err e = in->from_bucket ? download(in, name, restores) : ERR_OK;
    /* If the file cannot be opened, the code that reads it reports why. */
    if (e == ERR_OK && stat(in->path, &st) == 0 && S_ISREG(st.st_mode) &&
        file_open(in->path, FILE_CACHED, &f) == ERR_OK) {
        in->encrypted = envelope_is_encrypted(f);
        file_close(f);
    }
    return e;
}

enum err backup_input_decrypt(struct backup_input *in, struct node *n, struct span shares)
{
    char why[SECRETS_WHY_MAX] = "";
    struct envelope envelope;
    struct file *from, *to;
    struct buf wrapped;
    if (file_open(in->path, FILE_CACHED, &from) != ERR_OK)
        return fail(in, ERR_IO, file_why());
    buf_open(&wrapped, &n->alloc);
    enum err e = envelope_read_header(from, &envelope, &wrapped);
    if (e == ERR_OK)
        e = secrets_unwrap_backup_key(n, buf_all(&wrapped), shares, envelope.key, why);
    if (e == ERR_OK && (e = create_temporary(in, &to)) == ERR_OK) {
        e = envelope_decrypt(from, &wrapped, &envelope, to);
        file_close(to);
    }
    cipher_wipe(envelope.key, sizeof(envelope.key));
    buf_close(&wrapped);
    file_close(from);
    if (e == ERR_OK)
        return in->from_bucket ? check_name(in, envelope.name, &n->alloc) : e;
    if (in->why[0])
        return e;
    if (e == ERR_SEALED || e == ERR_SHARE)
        snprintf(in->why, sizeof(in->why), "%s is encrypted, and %s", in->name, why);
    else if (e == ERR_CORRUPT || e == ERR_FORMAT)
        fail(in, e,
             e == ERR_FORMAT ? "was written by a newer version of confman; use that one"
                             : "is damaged or truncated; use another backup");
    else
        fail_locally(in, file_why());
    return e;
}

void backup_input_close(struct backup_input *in)
{
    if (in->fd >= 0)
        close(in->fd);
    in->fd = -1;
}
