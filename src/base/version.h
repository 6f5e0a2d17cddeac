/* version: what this build calls itself. */
#pragma once

#define CONFMAN_VERSION "0.5.0"
#define ETCD_CLUSTER_VERSION "3.6"
#define ETCD_STORAGE_VERSION "3.6.0"
#define ETCD_VERSION "3.6.14" /* whose API we speak; clients decide by it what they may use */
