/* version: what this build calls itself, and how an upgrade is held. */
#pragma once

#define CONFMAN_VERSION "0.6.0"
/* The cluster version of release 0.5: the lowest at which this release serves. */
#define CONFMAN_FLOOR 33
#define ETCD_CLUSTER_VERSION "3.6"
#define ETCD_STORAGE_VERSION "3.6.0"
#define ETCD_VERSION "3.6.14" /* whose API we speak; clients decide by it what they may use */

/* The key that overrules when the cluster version rises. Its value names the version for which it
 * was written, and means nothing at any other. The previous release reads it too. Below this prefix
 * it is local to the region, only root can write it, and nothing scans it. A count's key has a
 * further slash. */
#define UPGRADE_KEY "confman/transit-count/cluster-version"
#define UPGRADE_HOLD "hold %u"   /* The version stays. */
#define UPGRADE_RAISE "raise %u" /* It rises, even in spite of --hold-level. */
