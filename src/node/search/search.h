/* search: finds configs, flags, secrets and services by name, among those that the caller may read.
 *
 * There is no search index. A search scans the state in steps of bounded cost, one per event loop
 * iteration, until it has a full page or reaches the end. The cursor of a page is its last result,
 * so the cursor never reveals a name that the caller may not read. The steps do not share a
 * snapshot, so an item that is written during a search may be missed. Secrets are never
 * decrypted. */
#pragma once

struct call;

void search_handle_rest(struct call *call); /* GET /v1/search */
