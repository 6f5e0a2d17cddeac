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
            return ok(m, "C_OpenSession",
                      m->f->C_OpenSession(slots[i], CKF_SERIAL_SESSION, NULL, NULL, &m->session)) &&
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

/* Encrypts or decrypts with AES-GCM. When encrypting, the nonce is copied to the output only after
 * the operation, because some PKCS #11 modules overwrite it with one of their own. */
static bool run_gcm(struct module *m, bool decrypt, struct span in, struct buf *out)
{
    uint8_t nonce[CIPHER_NONCE], result[PKCS11_INPUT_MAX + 2 * CIPHER_TAG];
    CK_ULONG len = sizeof(result);
    CK_GCM_PARAMS gcm = { .pIv = nonce,
                          .ulIvLen = CIPHER_NONCE,
                          .ulIvBits = 8UL * CIPHER_NONCE,
                          .ulTagBits = 8UL * CIPHER_TAG };
    CK_MECHANISM how = { CKM_AES_GCM, &gcm, sizeof(gcm) };
    uint8_t *data = (uint8_t *)(uintptr_t)in.data;
    bool good;
    if (decrypt) {
        memcpy(nonce, data, CIPHER_NONCE);
        good = ok(m, "C_DecryptInit", m->f->C_DecryptInit(m->session, &how, m->key)) &&
               ok(m, "C_Decrypt",
                  m->f->C_Decrypt(m->session, data + CIPHER_NONCE, in.len - CIPHER_NONCE, result,
                                  &len));
    } else {
        cipher_random(nonce, CIPHER_NONCE);
        good = ok(m, "C_EncryptInit", m->f->C_EncryptInit(m->session, &how, m->key)) &&
               ok(m, "C_Encrypt", m->f->C_Encrypt(m->session, data, in.len, result, &len));
        buf_put(out, nonce, CIPHER_NONCE);
    }
    buf_put(out, result, good ? len : 0);
    cipher_wipe(result, sizeof(result));
    return good;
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
    bool good = open_session(&m) && find_key(&m) && run_gcm(&m, decrypt, in, out);
    m.f->C_Finalize(NULL);
    return good;
}
