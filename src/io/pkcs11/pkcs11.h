/* pkcs11: AES-GCM with a key inside a hardware security module (PKCS #11 2.40). It loads the
 * vendor's library, so it is meant for a short-lived process and not for the server. */
#pragma once
#include "base/buf.h"

enum { PKCS11_WHY_MAX = 300, PKCS11_INPUT_MAX = 256 };
#define PKCS11_WRONG_PIN "the PIN is wrong"

struct pkcs11 {
    /* token and key are the PKCS #11 labels of the token and of the AES key. */
    const char *module, *token, *key, *pin;
    char why[PKCS11_WHY_MAX];
};

/* Encrypts the input and appends nonce, ciphertext and tag; or decrypts input in that format. */
bool pkcs11_encrypt_or_decrypt(struct pkcs11 *p, bool decrypt, struct span in, struct buf *out);
