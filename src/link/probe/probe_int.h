/* probe_int: declarations shared by the files of this folder. */
#pragma once
#include "link/probe/probe.h"

/* ---- http.c: HTTP/1 ---- */

void probe_http_write_request(const struct probe_target *t, const struct probe_options *options,
                              struct buf *out);
/* True if the line "Name: value" has this name, in any letter case. */
bool probe_header_has_name(struct span header, const char *name);

/* ---- rpc.c: gRPC's health service ---- */

struct probe_grpc;
struct probe_grpc *probe_grpc_open(struct alloc *alloc, const struct probe_target *t,
                                   struct buf *out);
void probe_grpc_close(struct probe_grpc *probe);
bool probe_grpc_receive(struct probe_grpc *probe, struct span in, struct buf *out);
enum probe_verdict probe_grpc_get_result(const struct probe_grpc *probe, bool status_only,
                                         struct buf *check_output);
