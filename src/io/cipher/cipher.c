#include "io/cipher/cipher.h"
#include <fcntl.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>
#include "base/check.h"
#include "base/text.h"

/* OpenSSL takes longer to look an algorithm up than to open a key's box, so it is asked once. */
static struct algorithms {
    EVP_CIPHER *aes;
    EVP_MD *sha;
} fetched;

static void fetch_algorithms(void)
{
    fetched.aes = EVP_CIPHER_fetch(NULL, "AES-256-GCM", NULL);
    fetched.sha = EVP_MD_fetch(NULL, "SHA256", NULL);
}

static const struct algorithms *algorithms(void)
{
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;
    CHECK(CRYPTO_THREAD_run_once(&once, fetch_algorithms) == 1 && fetched.aes && fetched.sha);
    return &fetched;
}

void cipher_hash(struct span data, uint8_t out[CIPHER_HASH])
{
    CHECK(EVP_Digest(data.data, data.len, out, NULL, algorithms()->sha, NULL) == 1);
}

void cipher_wipe(void *data, size_t len)
{
    if (len)
        OPENSSL_cleanse(data, len);
}

void cipher_random(void *out, size_t len)
{
    CHECK(RAND_bytes(out, (int)len) == 1); /* without it no key may be made */
}

void cipher_seal(const uint8_t key[CIPHER_KEY], struct span bound, struct span plain,
                 struct buf *out)
{
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    uint8_t *box = buf_room(out, plain.len + CIPHER_NONCE + CIPHER_TAG);
    uint8_t *sealed = box + CIPHER_NONCE;
    int n = 0;
    CHECK(ctx != NULL && plain.len <= INT32_MAX);
    cipher_random(box, CIPHER_NONCE);
    CHECK(EVP_EncryptInit_ex(ctx, algorithms()->aes, NULL, key, box) == 1);
    CHECK(EVP_EncryptUpdate(ctx, NULL, &n, bound.data, (int)bound.len) == 1);
    if (plain.len)
        CHECK(EVP_EncryptUpdate(ctx, sealed, &n, plain.data, (int)plain.len) == 1);
    CHECK(EVP_EncryptFinal_ex(ctx, sealed + plain.len, &n) == 1 && n == 0);
    CHECK(EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_GCM_GET_TAG, CIPHER_TAG, sealed + plain.len) == 1);
    EVP_CIPHER_CTX_free(ctx); /* wipes what it had of the key */
    out->len += plain.len + CIPHER_NONCE + CIPHER_TAG;
}

bool cipher_open(const uint8_t key[CIPHER_KEY], struct span bound, struct span box, struct buf *out)
{
    uint8_t tag[CIPHER_TAG];
    int n = 0;
    if (box.len < CIPHER_NONCE + CIPHER_TAG || box.len > INT32_MAX)
        return false;
    size_t len = box.len - CIPHER_NONCE - CIPHER_TAG;
    uint8_t *plain = buf_room(out, len + 1);
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    CHECK(ctx != NULL);
    memcpy(tag, box.data + CIPHER_NONCE + len, CIPHER_TAG);
    CHECK(EVP_DecryptInit_ex(ctx, algorithms()->aes, NULL, key, box.data) == 1);
    CHECK(EVP_DecryptUpdate(ctx, NULL, &n, bound.data, (int)bound.len) == 1);
    if (len)
        CHECK(EVP_DecryptUpdate(ctx, plain, &n, box.data + CIPHER_NONCE, (int)len) == 1);
    CHECK(EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_GCM_SET_TAG, CIPHER_TAG, tag) == 1);
    bool good = EVP_DecryptFinal_ex(ctx, plain + len, &n) == 1;
    EVP_CIPHER_CTX_free(ctx);
    if (good)
        out->len += len;
    else
        cipher_wipe(plain, len);
    return good;
}

void cipher_id(const uint8_t key[CIPHER_KEY], uint8_t id[CIPHER_ID])
{
    uint8_t digest[CIPHER_HASH];
    cipher_hash(span_of(key, CIPHER_KEY), digest);
    memcpy(id, digest, CIPHER_ID);
    cipher_wipe(digest, sizeof(digest));
}

void cipher_prove(const uint8_t key[CIPHER_KEY], uint8_t proof[CIPHER_HASH])
{
    static const char label[] = "confman unseal";
    uint8_t input[sizeof(label) - 1 + CIPHER_KEY];
    memcpy(input, label, sizeof(label) - 1);
    memcpy(input + sizeof(label) - 1, key, CIPHER_KEY);
    cipher_hash(span_of(input, sizeof(input)), proof);
    cipher_wipe(input, sizeof(input));
}

/* ---- the key of a file ---- */

enum { FILE_MAX = 128, HEX = 2 * CIPHER_KEY, BASE64 = (CIPHER_KEY + 2) / 3 * 4 };

static bool from_base64(const char *text, uint8_t *key)
{
    uint8_t out[BASE64 / 4 * 3 + 1];
    bool good = text[BASE64 - 1] == '=' && text[BASE64 - 2] != '=' &&
                EVP_DecodeBlock(out, (const uint8_t *)text, BASE64) == BASE64 / 4 * 3;
    if (good)
        memcpy(key, out, CIPHER_KEY);
    cipher_wipe(out, sizeof(out));
    return good;
}

/* systemd gives a unit's user the right to read its credentials by an access list, which stat shows
 * as the group's (systemd.exec(5), CREDENTIALS_DIRECTORY). Nobody else reaches that folder. */
static bool is_credential(const char *path)
{
    const char *folder = getenv("CREDENTIALS_DIRECTORY");
    size_t len = folder ? strlen(folder) : 0;
    return len && strncmp(path, folder, len) == 0 && path[len] == '/' && !strstr(path, "/../");
}

/* A key file of root's may be readable by its group, as in PostgreSQL. That is how Kubernetes
 * mounts a Secret for a process that does not run as root. */
static const char *read_key(int fd, bool credential, uint8_t *key)
{
    char text[FILE_MAX + 1] = { 0 };
    struct stat st;
    if (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))
        return "this is no file:";
    mode_t allowed = credential || st.st_uid == 0 ? S_IRGRP : 0;
    if (st.st_mode & (S_IRWXG | S_IRWXO) & ~allowed)
        return "other users can access it (chmod 600, or 440 if root owns it):";
    ssize_t n = read(fd, text, FILE_MAX);
    bool good = n == CIPHER_KEY;
    if (good)
        memcpy(key, text, CIPHER_KEY);
    else if (n > 0 && text[n - 1] == '\n')
        text[--n] = 0;
    if (!good && n == HEX)
        good = hex_decode(span_of(text, HEX), key);
    else if (!good && n == BASE64)
        good = from_base64(text, key);
    cipher_wipe(text, sizeof(text));
    return good ? NULL : "it must have 32 bytes, as they are, in hexadecimal or in base64:";
}

enum err cipher_key_file(const char *path, uint8_t key[CIPHER_KEY], char *why)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    const char *wrong = fd < 0 ? "cannot open" : read_key(fd, is_credential(path), key);
    if (fd >= 0)
        close(fd);
    if (wrong)
        snprintf(why, CIPHER_WHY_MAX, "%s %.200s", wrong, path);
    return wrong ? ERR_BAD_REQUEST : ERR_OK;
}

static bool write_key(int fd)
{
    uint8_t key[CIPHER_KEY];
    cipher_random(key, sizeof(key));
    bool ok = write(fd, key, sizeof(key)) == (ssize_t)sizeof(key) && fsync(fd) == 0;
    cipher_wipe(key, sizeof(key));
    return ok;
}

enum err cipher_make_key_file(const char *path, char *why)
{
    char part[1024];
    if (access(path, F_OK) == 0)
        return ERR_OK;
    snprintf(part, sizeof(part), "%.1000s.part", path);
    int fd = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, S_IRUSR | S_IWUSR);
    bool ok = fd >= 0 && write_key(fd);
    if (fd >= 0)
        close(fd);
    ok = ok && rename(part, path) == 0;
    if (!ok)
        snprintf(why, CIPHER_WHY_MAX, "cannot make %.200s", path);
    return ok ? ERR_OK : ERR_IO;
}

static const char *read_line(int fd, char *out, size_t max)
{
    struct stat st;
    size_t len = 0;
    ssize_t n;
    if (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))
        return "this is no file:";
    if (st.st_mode & S_IRWXO)
        return "everybody may use it (chmod 600):";
    while (len < max && (n = read(fd, out + len, max - len)) > 0)
        len += (size_t)n;
    const char *end = memchr(out, '\n', len);
    size_t line = end ? (size_t)(end - out) : len;
    if (line && out[line - 1] == '\r')
        line--;
    bool fits = line < max;
    while (line && !out[line - 1])
        line--;
    if (memchr(out, 0, line)) { /* callers would use only the text before it */
        cipher_wipe(out, max);
        return "its first line has a NUL byte; save it as UTF-8 text:";
    }
    cipher_wipe(out + (fits ? line : 0), max - (fits ? line : 0));
    return !fits ? "its first line is too long:" : line ? NULL : "its first line is empty:";
}

enum err cipher_text_file(const char *path, char *out, size_t max, char *why)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    const char *wrong = fd < 0 ? "cannot open" : read_line(fd, out, max);
    if (fd >= 0)
        close(fd);
    if (wrong)
        snprintf(why, CIPHER_WHY_MAX, "%s %.200s", wrong, path);
    return wrong ? ERR_BAD_REQUEST : ERR_OK;
}

int64_t cipher_file_stamp(const char *path)
{
    struct stat st;
    if (stat(path, &st) != 0)
        return 0;
    return (int64_t)st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec + (int64_t)st.st_ino;
}

/* ---- memory ---- */

static size_t whole_pages(size_t size)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);
    return (size + page - 1) / page * page;
}

void *cipher_pages(size_t size)
{
    size_t all = whole_pages(size);
    void *p = mmap(NULL, all, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(p != MAP_FAILED);
    CHECK(madvise(p, all, MADV_DONTDUMP) == 0);
    (void)!mlock(p, all); /* RLIMIT_MEMLOCK may forbid it */
    return p;
}

void cipher_pages_close(void *pages, size_t size)
{
    cipher_wipe(pages, size);
    munmap(pages, whole_pages(size));
}

void cipher_no_dump(void)
{
    struct rlimit none = { 0, 0 };
    setrlimit(RLIMIT_CORE, &none);
    prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
}
