/* etcd_int: what the files of api/etcd share. */
#pragma once
#include "api/etcd/etcd.h"
#include "wire/protobuf/etcd_pb.h"

enum request_type etcd_type(const struct grpc_method *m); /* what its messages ask for */

static inline struct pb_key_value etcd_pair_of(const struct kv_version *v, bool keys_only)
{
    return (struct pb_key_value){ .key = kv_key(v),
                                  .create_revision = kv_create_revision(v),
                                  .mod_revision = v->mod_revision,
                                  .version = kv_version(v),
                                  .value = keys_only ? SPAN_NONE : kv_value(v),
                                  .lease = kv_lease(v) };
}
