/* `confman __pkcs11 wrap|unwrap MODULE TOKEN KEY PIN_FILE`: the helper command that a server runs
 * to encrypt (wrap) or decrypt its seal key with a hardware security module (HSM). The wrapped key
 * records the label of the HSM key that encrypted it. It can therefore still be decrypted if the
 * server is configured with a new label before `confman seal rewrap` has run. */
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/cipher/cipher.h"
#include "io/pkcs11/pkcs11.h"

enum { PIN_MAX = 256, LABEL_MAX = 1024 };

/* Encrypts (wraps) or decrypts (unwraps) a key with the HSM. Returns NULL or an error message.
 * Before base64 encoding, a wrapped key is the length-prefixed label of the HSM key, followed by
 * the ciphertext. */
static const char *wrap_or_unwrap(struct pkcs11 *p, bool unwraps, struct span in, struct buf *out,
                                  struct arena *arena)
{
    struct span label = span_text(p->key);
    if (!unwraps)
        buf_sized(out, label);
    else if (!span_sized(&in, LABEL_MAX, &label))
        return "the seal key was not wrapped by PKCS#11";
    p->key = arena_text(arena, label);
    return pkcs11_encrypt_or_decrypt(p, unwraps, in, out) ? NULL : p->why;
}

int cli_run_pkcs11_command(int argc, char **argv)
{
    char pin[PIN_MAX], why[CIPHER_WHY_MAX];
    struct buf text, in, out;
    struct arena arena;
    if (argc != 5)
        return cli_error(EXIT_USAGE, "__pkcs11 is started by the server");
    struct pkcs11 p = { .module = argv[1], .token = argv[2], .key = argv[3], .pin = pin };
    cipher_no_dump();
    cli_heap.wipes = true;
    arena_open(&arena, &cli_heap);
    buf_open(&text, &cli_heap);
    buf_open(&in, &cli_heap);
    buf_open(&out, &cli_heap);
    const char *error = cipher_text_file(argv[4], pin, sizeof(pin), why) == ERR_OK ? NULL : why;
    if (!error && (door_file("-", &text) != EXIT_DONE || !text.len ||
                   !base64_decode(span_of(text.data, text.len - 1), false, &in)))
        error = "the input is not a line of base64";
    if (!error)
        error = wrap_or_unwrap(&p, strcmp(argv[0], "unwrap") == 0, buf_all(&in), &out, &arena);
    buf_reset(&text);
    base64_encode(buf_all(&out), false, &text);
    if (error)
        fprintf(stderr, "%s\n", error);
    else
        print_bytes(buf_all(&text));
    cipher_wipe(pin, sizeof(pin));
    buf_close(&text);
    buf_close(&in);
    buf_close(&out);
    arena_close(&arena);
    return error ? EXIT_REFUSED : EXIT_DONE;
}
