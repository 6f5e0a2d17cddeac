/* listen: what other modules need from the client listeners before the member is ready. */
#pragma once
#include <stdbool.h>

struct node;

/* Validates the listener settings as if authentication were enabled, without opening any socket. */
bool listen_check_settings(struct node *n);
/* Sets whether the member is waiting for its certificate. While it waits, it is not ready. */
void listen_set_awaits_certificate(struct node *n, bool awaits);
/* Makes the client listeners load changed TLS files now, instead of at the next tick. */
void listen_reload_certificates(struct node *n);
