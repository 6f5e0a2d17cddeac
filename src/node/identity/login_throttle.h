/* login_throttle: counts recent failed logins by user and source address.
 *
 * The counts are in a fixed-size table in this node's memory. Each set has eight entries, and the
 * oldest is evicted. Successful logins have a separate table, so that no number of failures can
 * evict them. Keys are salted hashes, so an attacker cannot choose collisions. The code is pure;
 * times are from loop_now_ms.
 *
 * An address that reaches its limit for all users together blocks only the users who have not
 * logged in from it within THROTTLE_SUCCESS_MS. */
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
    /* The guesses that have not proved right, and their counts by user and by address. */
    struct login_throttle_place guesses[THROTTLE_SETS][THROTTLE_WAYS];
};

/* The keys of a login attempt. All are 0 if throttling is off. */
struct login_guess {
    uint64_t where; /* the address */
    uint64_t who;   /* the address and the user */
    uint64_t what;  /* the address, the user and the password */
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

/* Returns true if the guess may use the fast path: a cached password, or another login's check.
 *
 * A caller who gets no fast answer knows that the guess is wrong, and can disconnect before it
 * counts as a failure. So a guess is counted here on arrival, with the same limits as failures.
 * Repeating it costs nothing, and login_throttle_refund_password_attempt takes it back if it proves
 * right. */
bool login_throttle_count_password_attempt(struct login_throttle *t, struct login_guess g,
                                           uint32_t max, int64_t now_ms);
void login_throttle_refund_password_attempt(struct login_throttle *t, struct login_guess g,
                                            int64_t now_ms);
