/* Encrypts and decrypts with an AES key in a PKCS #11 token. */
#include "io/pkcs11/pkcs11.h"
#include <p11-kit-1/p11-kit/pkcs11.h>
#include <stdio.h>
#include "io/cipher/cipher.h"
#include "io/library/library.h"

enum { SLOTS_MAX = 256 };

struct module {
    struct pkcs11 *p;
    CK_FUNCTION_LIST *f;
    CK_SESSION_HANDLE session;
    CK_OBJECT_HANDLE key;
};

static bool fail(struct module *m, const char *why, const char *detail)
{
    snprintf(m->p->why, PKCS11_WHY_MAX, "%.80s%.200s", why, detail);
    return false;
}

static bool ok(struct module *m, const char *function, CK_RV result)
{
    if (result == CKR_PIN_INCORRECT || result == CKR_PIN_LEN_RANGE)
        return fail(m, PKCS11_WRONG_PIN, "");
    if (result == CKR_PIN_LOCKED)
        return fail(m, "the PIN is locked", "");
    if (result != CKR_OK)
        snprintf(m->p->why, PKCS11_WHY_MAX, "%s failed with 0x%lx", function, result);
    return result == CKR_OK;
}

/* AWS CloudHSM has no read-only sessions, and a write-protected token has no others. */
static CK_RV open_slot(struct module *m, CK_SLOT_ID slot)
{
    if (m->f->C_OpenSession(slot, CKF_SERIAL_SESSION, NULL, NULL, &m->session) == CKR_OK)
        return CKR_OK;
    return m->f->C_OpenSession(slot, CKF_SERIAL_SESSION | CKF_RW_SESSION, NULL, NULL, &m->session);
}

static bool open_session(struct module *m)
{
    CK_SLOT_ID slots[SLOTS_MAX];
    CK_ULONG n = SLOTS_MAX;
    CK_TOKEN_INFO info;
    if (!ok(m, "C_GetSlotList", m->f->C_GetSlotList(CK_TRUE, slots, &n)))
        return false;
    for (CK_ULONG i = 0; i < n; i++) {
        if (m->f->C_GetTokenInfo(slots[i], &info) != CKR_OK)
            continue;
        struct span label = span_of(info.label, sizeof(info.label));
        while (label.len && label.data[label.len - 1] <= ' ')
            label.len--;
        if (span_is(label, m->p->token))
            return ok(m, "C_OpenSession", open_slot(m, slots[i])) &&
                   ok(m, "C_Login",
                      m->f->C_Login(m->session, CKU_USER, (void *)(uintptr_t)m->p->pin,
                                    strlen(m->p->pin)));
    }
    return fail(m, "no token has the label ", m->p->token);
}

static bool find_key(struct module *m)
{
    CK_KEY_TYPE aes = CKK_AES;
    CK_ATTRIBUTE wanted[] = { { CKA_KEY_TYPE, &aes, sizeof(aes) },
                              { CKA_LABEL, (void *)(uintptr_t)m->p->key, strlen(m->p->key) } };
    CK_OBJECT_HANDLE found[2] = { 0 };
    CK_ULONG n = 0;
    if (!ok(m, "C_FindObjectsInit", m->f->C_FindObjectsInit(m->session, wanted, 2)) ||
        !ok(m, "C_FindObjects", m->f->C_FindObjects(m->session, found, 2, &n)) ||
        !ok(m, "C_FindObjectsFinal", m->f->C_FindObjectsFinal(m->session)))
        return false;
    m->key = found[0];
    return n == 1 ||
           fail(m, n ? "several AES keys have the label " : "no AES key has the label ", m->p->key);
}

static CK_GCM_PARAMS gcm_params(uint8_t nonce[CIPHER_NONCE])
{
    return (CK_GCM_PARAMS){ .pIv = nonce,
                            .ulIvLen = CIPHER_NONCE,
                            .ulIvBits = 8UL * CIPHER_NONCE,
                            .ulTagBits = 8UL * CIPHER_TAG };
}

static bool decrypt_gcm(struct module *m, struct span in, struct buf *out)
{
    uint8_t nonce[CIPHER_NONCE], result[PKCS11_INPUT_MAX];
    CK_ULONG len = sizeof(result);
    CK_GCM_PARAMS gcm = gcm_params(nonce);
    CK_MECHANISM how = { CKM_AES_GCM, &gcm, sizeof(gcm) };
    uint8_t *data = (uint8_t *)(uintptr_t)in.data;
    memcpy(nonce, data, CIPHER_NONCE);
    bool good =
        ok(m, "C_DecryptInit", m->f->C_DecryptInit(m->session, &how, m->key)) &&
        ok(m, "C_Decrypt",
           m->f->C_Decrypt(m->session, data + CIPHER_NONCE, in.len - CIPHER_NONCE, result, &len));
    buf_put(out, result, good ? len : 0);
    cipher_wipe(result, sizeof(result));
    return good;
}

/* Encrypts with a random nonce, or with zeros for the module to replace. The nonce is read only
 * after the operation, because the module may overwrite it. `out` may be NULL. */
static bool try_encrypt(struct module *m, bool random_nonce, struct span in, struct buf *out)
{
    static const uint8_t zeros[CIPHER_NONCE];
    uint8_t nonce[CIPHER_NONCE] = { 0 }, result[PKCS11_INPUT_MAX + 2 * CIPHER_TAG];
    CK_ULONG len = sizeof(result);
    CK_GCM_PARAMS gcm = gcm_params(nonce);
    CK_MECHANISM how = { CKM_AES_GCM, &gcm, sizeof(gcm) };
    if (random_nonce)
        cipher_random(nonce, CIPHER_NONCE);
    bool good =
        ok(m, "C_EncryptInit", m->f->C_EncryptInit(m->session, &how, m->key)) &&
        ok(m, "C_Encrypt",
           m->f->C_Encrypt(m->session, (uint8_t *)(uintptr_t)in.data, in.len, result, &len));
    if (good && memcmp(nonce, zeros, CIPHER_NONCE) == 0)
        good = fail(m, "the module neither accepts a nonce for AES-GCM nor generates one", "");
    if (good && out) {
        buf_put(out, nonce, CIPHER_NONCE);
        buf_put(out, result, len);
    }
    cipher_wipe(result, sizeof(result));
    return good;
}

/* Some modules, such as AWS CloudHSM, refuse every nonce but zeros, which they replace. A repeated
 * nonce breaks GCM, so random data is encrypted first, and discarded, to see that they do. */
static bool encrypt_gcm(struct module *m, struct span in, struct buf *out)
{
    uint8_t probe[CIPHER_KEY];
    if (try_encrypt(m, true, in, out))
        return true;
    cipher_random(probe, sizeof(probe));
    return try_encrypt(m, false, span_of(probe, sizeof(probe)), NULL) &&
           try_encrypt(m, false, in, out);
}

bool pkcs11_encrypt_or_decrypt(struct pkcs11 *p, bool decrypt, struct span in, struct buf *out)
{
    static const char *const names[] = { "C_GetFunctionList", NULL };
    CK_C_GetFunctionList list;
    CK_C_INITIALIZE_ARGS args = { .flags = CKF_OS_LOCKING_OK };
    struct module m = { .p = p };
    if (in.len <= CIPHER_NONCE || in.len > PKCS11_INPUT_MAX)
        return fail(&m, "the input has the wrong length", "");
    const char *why = library_load(p->module, names, &list);
    if (why)
        return fail(&m, "", why);
    if (!ok(&m, names[0], list(&m.f)) || !ok(&m, "C_Initialize", m.f->C_Initialize(&args)))
        return false;
    bool good =
        open_session(&m) && find_key(&m) && (decrypt ? decrypt_gcm : encrypt_gcm)(&m, in, out);
    m.f->C_Finalize(NULL);
    return good;
}
