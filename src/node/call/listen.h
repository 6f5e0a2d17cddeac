/* listen: what other modules need from the client listeners before the member is ready. */
#pragma once
#include <stdbool.h>

struct node;

/* Validates the listeners of a member that will have authentication, and opens no socket. */
bool listen_check_settings(struct node *n);
/* While this is set, the member is not ready. */
void listen_set_awaits_certificate(struct node *n, bool awaits);
/* Makes the client listeners load changed TLS files now, instead of at the next tick. */
void listen_reload_certificates(struct node *n);
