/* login_throttle: counts recent failed logins by user and source address.
 *
 * The counts are in a fixed-size table in this node's memory. Each set has eight entries, and the
 * oldest is evicted. Successful logins have a separate table, so that no number of failures can
 * evict them. Keys are salted hashes, so an attacker cannot choose collisions. The code is pure;
 * times are from loop_now_ms. */
#pragma once
#include <stdbool.h>
#include <stdint.h>

enum {
    TRIES_SETS = 1024,
    TRIES_WAYS = 8,
    TRIES_WINDOW_MS = 60000,         /* the counting window, from the first failure */
    TRIES_ADDRESS_TIMES = 10,        /* an address may fail this many times the per-user limit */
    TRIES_MET_MS = 24 * 3600 * 1000, /* how long a successful login is remembered */
};

struct login_throttle {
    struct login_throttle_place {
        uint64_t who;
        int64_t since_ms; /* 0 if the entry is free */
        uint32_t wrong;
    } places[TRIES_SETS][TRIES_WAYS], met[TRIES_SETS][TRIES_WAYS];
};

/* Returns how long the key who must wait if it has failed max times, or 0 if it may try now. */
int64_t login_throttle_wait_ms(const struct login_throttle *t, uint64_t who, uint32_t max,
                               int64_t now_ms);
void login_throttle_wrong(struct login_throttle *t, uint64_t who, int64_t now_ms);
/* Clears the failures of the key who and records its successful login. */
void login_throttle_right(struct login_throttle *t, uint64_t who, int64_t now_ms);
bool login_throttle_met(const struct login_throttle *t, uint64_t who, int64_t now_ms);
