/* convert: converts the versions of a transit key between formats, on a worker thread.
 *
 * OpenSSL needs up to 2 ms to convert an RSA or ECDSA key, and a transit key has up to 1,000
 * versions. A handler calls vault_convert_key for each version, and then
 * vault_await_key_conversions. Until then, it must not use the results or have any side effect.
 * Both functions use w->state. */
#pragma once
#include "node/vault/vault_int.h"

/* Appends the converted key to `out`, or returns false. It may run on any thread. */
typedef bool vault_key_converter(const struct crypto_key_type *type, struct span input,
                                 struct buf *out);

/* Converts a key, and returns false if that fails. The conversion may instead be queued for the
 * worker thread; the result is then true and *out is empty. `input` must be in the call's arena,
 * and a request must use only one converter. */
bool vault_convert_key(struct vault_work *w, vault_key_converter *convert,
                       const struct crypto_key_type *type, struct span input, struct span *out);
/* Returns true if all conversions have returned their results, or the request has failed. Otherwise
 * it starts the worker thread, and the handler runs again when the results are ready. */
bool vault_await_key_conversions(struct vault_work *w);
