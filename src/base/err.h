/* err: how the world or a caller can make us fail, in one table: HTTP status, gRPC code and
 * text. */
#pragma once

enum err {
#define ERR(name, http, grpc, ...) ERR_##name,
#include "base/err.def"
#undef ERR
    ERR_COUNT
};

#define MUST_CHECK __attribute__((warn_unused_result))

struct buf;

const char *err_text(enum err e);        /* for the APIs of etcd, Consul, Vault and Eureka */
const char *err_native_text(enum err e); /* for the REST API and the command line */
/* Appends a message in which the err_text of an error, at the start or after ": ", is replaced by
 * its native text. etcd's prefixes are removed from texts that are not in the table. */
void err_translate(const char *message, struct buf *out);
/* Each returns ERR_OK if there is no such error. The message must start with either text. */
enum err err_from_text(const char *message);
enum err err_from_code(const char *code);
const char *err_code(enum err e); /* the stable name, lower case: "key_empty" */
int err_http(enum err e);
int err_grpc(enum err e);
