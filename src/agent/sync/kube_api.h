/* kube_api: GET requests to a Kubernetes API server, one at a time.
 *
 * A request runs on a thread of its own, so events pile up while the caller writes to the registry,
 * and are then applied together. Files of credentials are read again for each request, because the
 * kubelet replaces a pod's token before it expires. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "io/fetch/fetch.h"

struct kube_api;

/* Uses the pod's service account if `kubeconfig` is NULL; `context` may be NULL too. Prints an
 * error and returns NULL on failure. The arena must outlive the result. */
struct kube_api *kube_api_open(const char *kubeconfig, const char *context, struct arena *arena);
void kube_api_close(struct kube_api *k);

struct kube_result {
    int status; /* 200 only for a complete response; 0 if there was none, or it broke off */
    int64_t retry_after_s;
    char why[FETCH_WHY_MAX]; /* for any other status than 200 */
};

void kube_api_begin(struct kube_api *k, const char *path, int64_t timeout_ms);
/* Waits briefly, and appends what has arrived of the body of a successful response. Returns false
 * once the request has ended. */
bool kube_api_read(struct kube_api *k, struct buf *body);
/* Cancels the request if it is still running. */
void kube_api_end(struct kube_api *k, struct kube_result *out);
