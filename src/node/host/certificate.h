/* certificate: the node's TLS certificate files, for clients and for peers. */
#pragma once
#include <stdbool.h>

struct node;
struct params;
struct tls_context;

/* True if the URL's scheme implies TLS. Returns if_no_scheme if it has none. */
bool certificate_url_uses_tls(const char *url, bool if_no_scheme);
/* Creates data_dir/fixtures/kind/{cert,key}.pem for the hosts in addresses, if they are missing or
 * about to expire. Returns the paths in cert_file and key_file (PARAM_TEXT_MAX bytes each). Logs
 * the reason and returns false on failure. */
bool certificate_ensure_self_signed(const struct params *p, const char *kind, const char *addresses,
                                    char *cert_file, char *key_file);
/* Reloads the TLS context's files if they have changed. log_name names the context in log
 * messages. */
void certificate_reload_if_changed(struct node *n, struct tls_context *c, const char *log_name);
