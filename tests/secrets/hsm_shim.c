/* A PKCS #11 module around SoftHSM that acts like AWS CloudHSM: it has no read-only sessions,
 * refuses every GCM nonce but zeros, and writes its own nonce over them. If $SHIM_KEEPS_ZEROS names
 * a file, the module leaves the zeros in place, and adds a line to the file for each encryption. */
#include <dlfcn.h>
#include <p11-kit-1/p11-kit/pkcs11.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

static CK_FUNCTION_LIST *real, shim;

static CK_RV open_session(CK_SLOT_ID slot, CK_FLAGS flags, void *application, CK_NOTIFY notify,
                          CK_SESSION_HANDLE *session)
{
    if (!(flags & CKF_RW_SESSION))
        return CKR_FUNCTION_FAILED;
    return real->C_OpenSession(slot, flags, application, notify, session);
}

static CK_RV encrypt_init(CK_SESSION_HANDLE session, CK_MECHANISM *how, CK_OBJECT_HANDLE key)
{
    static const unsigned char zeros[12];
    const CK_GCM_PARAMS *gcm = how->pParameter;
    const char *path = getenv("SHIM_KEEPS_ZEROS");
    if (gcm->ulIvLen != sizeof(zeros) || memcmp(gcm->pIv, zeros, sizeof(zeros)) != 0)
        return CKR_MECHANISM_PARAM_INVALID;
    FILE *log = path ? fopen(path, "a") : NULL;
    if (log) {
        fputs("encrypted\n", log);
        fclose(log);
    } else if (getentropy(gcm->pIv, sizeof(zeros)) != 0) {
        return CKR_FUNCTION_FAILED;
    }
    return real->C_EncryptInit(session, how, key);
}

CK_RV C_GetFunctionList(CK_FUNCTION_LIST **list)
{
    void *library = dlopen("/usr/lib/softhsm/libsofthsm2.so", RTLD_NOW);
    void *symbol = library ? dlsym(library, "C_GetFunctionList") : NULL;
    CK_C_GetFunctionList get;
    memcpy(&get, &symbol, sizeof(get));
    if (!symbol || get(&real) != CKR_OK)
        return CKR_GENERAL_ERROR;
    shim = *real;
    shim.C_OpenSession = open_session;
    shim.C_EncryptInit = encrypt_init;
    *list = &shim;
    return CKR_OK;
}
