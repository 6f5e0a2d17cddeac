/* pki_int: what the files of core/pki share. */
#pragma once
#include "core/pki/pki.h"

enum { PKI_HOST_BYTES_MAX = 253, PKI_TEXT_BYTES_MAX = 1024, PKI_BACKDATE_S = 30 };

/* ---- name.c: the syntax of names ---- */

/* Letters, digits and inner hyphens in labels of 1 to 63 bytes (RFC 1123 2.1), without a final dot.
 * The first label may be "*" if others follow. */
bool pki_is_host(struct span name);
bool pki_is_email(struct span name);
bool pki_is_uri(struct span name);
/* Returns an IP address in its canonical form, or nothing if the text is none. */
struct span pki_canonical_ip(struct span text, struct arena *arena);
/* True if the name has an ASCII character that no client would take as part of a host's name. */
bool pki_is_free_text(struct span name);
/* True if free text can be a common name. */
bool pki_is_common_name(struct span name);
/* Returns the start of a user's text for a message, with escapes for unprintable bytes. */
const char *pki_quote(struct span text, struct arena *arena);

/* ---- role.c ---- */

struct pki_role pki_default_role(void);
const char *pki_check_role(const struct pki_role *role, struct arena *arena);
/* Sets the usages of a profile. */
const char *pki_read_usages(const struct pki_role *role, struct arena *arena,
                            struct cert_profile *out);

/* ---- grant.c ---- */

const char *pki_check_grant(const struct pki_role *role, struct arena *arena);
