/* public_int: declarations shared by the files of node/public. */
#pragma once
#include "api/rest/flag/public.h"
#include "base/map.h"
#include "base/vec.h"
#include "core/account/public.h"
#include "node/call/pipeline.h"
#include "node/public/public.h"

/* The use that one address makes of this member. */
struct visitor {
    int64_t full_us; /* when its token bucket will be full again */
    uint32_t streams;
    uint32_t refetches; /* requests that its streams have asked for, which are not counted */
};

struct visitors {
    struct visitor *slots; /* by a hash of the address; NULL before the first request */
    uint64_t seed;
    int64_t full_us; /* like that of a visitor, for the time of the core thread */
    struct map keys; /* from the hash of an account's name to its struct public_key */
    VEC(struct public_key *) key_list;
    VEC(struct public_stream *) streams;
    struct loop_timer timer; /* of the next step of a pass over the streams */
    size_t unvisited;        /* the streams that this pass has yet to visit; 0 between passes */
    bool again;              /* another pass must follow */
    int64_t next_pass_ms;
    uint64_t epoch; /* of the flags when the last pass was requested */
    unsigned ticks;
};

/* ---- key.c ---- */

struct public_token {
    struct span account, id;
    uint8_t hash[ACCOUNT_HASH];
};

/* A cached account, with the flags that its keys evaluate. */
struct public_key {
    struct arena arena;
    struct span name, prefix;
    struct account account;
    int64_t revision;    /* of the account */
    uint64_t generation; /* of the flag set; 0 if `flags` is not listed */
    uint64_t epoch;      /* of the flag cache, when `flags` was last found current */
    struct flagset_public flags;
    struct flagset *set; /* valid until the next use of the flag cache */
};

/* Returns NULL unless the token is a valid public key now. */
const struct public_key *public_key_find(struct node *n, const struct public_token *token);
void public_keys_forget(struct node *n);

/* ---- rate.c ---- */

struct visitor *public_find_visitor(struct node *n, struct span address);
/* Counts a request. Returns 0, or the milliseconds after which the visitor may try again. */
int64_t public_admit(struct node *n, struct visitor *v);
/* Counts the time that the core thread has spent on a request. */
void public_charge(struct node *n, struct visitor *v, int64_t took_us);
/* True if the remaining connections are reserved for other clients. */
bool public_is_crowded(const struct node *n);
enum err public_admit_stream(const struct node *n, const struct visitor *v) MUST_CHECK;
void public_close_visitors(struct node *n);

/* ---- stream.c ---- */

/* The token must live as long as the call. */
void public_stream_open(struct call *call, const struct public_token *token, struct visitor *v);
/* Has every stream check its key and its flags soon. */
void public_streams_check(struct node *n);
void public_streams_end(struct node *n);
