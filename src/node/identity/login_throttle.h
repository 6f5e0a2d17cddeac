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
    THROTTLE_SETS = 1024,
    THROTTLE_WAYS = 8,
    /* Failed logins are counted for this long, starting at the first failure. */
    THROTTLE_WINDOW_MS = 60000,
    THROTTLE_ADDRESS_FACTOR = 10, /* an address may fail this many times the per-user limit */
    THROTTLE_SUCCESS_MS = 24 * 3600 * 1000, /* how long a successful login is remembered */
};

struct login_throttle {
    struct login_throttle_place {
        uint64_t who;
        int64_t since_ms; /* 0 if the entry is free */
        uint32_t wrong;
    } places[THROTTLE_SETS][THROTTLE_WAYS], met[THROTTLE_SETS][THROTTLE_WAYS];
};

/* Returns how long a client must wait before its next login attempt if it has failed max times, or
 * 0 if it may try now. The client is identified by a salted hash of its source address, with or
 * without the user name. */
int64_t login_throttle_wait_ms(const struct login_throttle *t, uint64_t who, uint32_t max,
                               int64_t now_ms);
void login_throttle_record_failure(struct login_throttle *t, uint64_t who, int64_t now_ms);
/* Records a successful login, and clears the failures counted under the same hash. */
void login_throttle_record_success(struct login_throttle *t, uint64_t who, int64_t now_ms);
bool login_throttle_has_recent_success(const struct login_throttle *t, uint64_t who,
                                       int64_t now_ms);
