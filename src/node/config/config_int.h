/* config_int: internals of the config module. */
#pragma once
#include "base/buf.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "api/etcd/etcd.h"
#include "api/flagd/flagd.h"
#include "api/rest/config/list_tag.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/call.h"

struct config {
    struct config_list_tags list_tags;
    uint64_t changes; /* number of store changes so far that can affect a list of configs */
    struct alloc flag_alloc;
    struct flagsets *flags;
    struct usage_table *usage;
    struct schemas *schemas;
    struct rollout_index *rollouts;
    struct links *links;
};
