/* etcdstart: builds the parameters of a node that is started with etcd's flags, using etcd's
 * defaults and checks. */
#pragma once
#include "node/offline/etcdflag.h"
#include "node/params/param.h"

/* Returns ERR_BAD_REQUEST, with the reason in why (PARAM_WHY_MAX bytes), if a flag is unsupported
 * or the flags conflict. */
enum err etcdstart_convert_to_params(const struct etcd_given *g, struct params *p,
                                     char *why) MUST_CHECK;

/* Logs each etcd command-line flag that was given but that confman ignores. */
void etcdstart_log_ignored_options(const struct etcd_given *g);
