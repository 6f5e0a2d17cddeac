/* search: finds configs, flags, secrets and services by name, among those that the caller may read.
 *
 * A search has no index. It scans the state in steps of bounded cost, one for each event loop
 * iteration, until it has a full page or reaches the end. The cursor of a page is its last result,
 * so it never reveals a name that the caller may not read. Each step sees the state of its own
 * moment: an item that is written during a search may be missed. Secrets are never decrypted. */
#pragma once

struct call;

void search_handle_rest(struct call *call); /* GET /v1/search */
