/* people: what a person may do after joining or leaving: groups, disabled users, and the expiry of
 * the roles that an issuer no longer confirms. */
#pragma once
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "node/identity/oidc_int.h"

/* ---- disabled.c ---- */

void disabled_users_reload(struct node *n); /* Call it when the whole state has been replaced. */
void disabled_users_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);
/* Like disabled_user_load, but costs nothing in a cluster that has never disabled a user. */
struct disabled_user disabled_user_of(const struct node *n, struct span user);
/* Returns why an issuer's token with this "iat" cannot authenticate the user, or NULL. */
const char *disabled_user_refusal(const struct node *n, struct span user, int64_t issued_s);

/* ---- logins.c ---- */

/* Stores the simple token that the call has just been issued, if it is a person's. */
void stored_logins_add(struct call *call, struct span letters, struct span user);
void stored_logins_reload(struct node *n); /* Call it when the whole state has been replaced. */
void stored_logins_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);
void stored_logins_delete_expired(struct node *n);

/* ---- groups.c ---- */

/* Adds the token's groups to *c. It skips the work if the cluster has no groups. */
void oidc_read_groups(const struct oidc *o, struct span claims, struct span info,
                      struct arena *arena, struct oidc_claims *c);
/* Adds to the goal the groups that its user joins and leaves. If `records` is set, it also records
 * that the issuer has confirmed the user's roles. Returns the Unix time in milliseconds at which
 * the result may change, or 0 if it lasts as long as the token. */
int64_t oidc_plan_groups(const struct call *call, const struct oidc_claims *c, bool records,
                         struct arena *arena, struct auth_goal *goal);
/* Records a renewal's confirmation. Returns false if the user has left a group instead. */
bool oidc_confirm_renewal(const struct oidc *o, const struct oidc_claims *c, struct span user);
/* Makes cached tokens be verified again if groups have changed, so that new groups apply. */
void oidc_follow_groups(struct node *n);

/* ---- expiry.c ---- */

/* A token can confirm the rules of --oidc-map and say nothing about groups, so each source of roles
 * has its own record, "confman/confirmed/SOURCE/USER". The value is "MS ISSUED UNTIL". */
enum role_source { FROM_MAP, FROM_GROUPS, ROLE_SOURCES };
struct confirmation {
    struct span key;
    int64_t at_ms;    /* 0 if there is no record */
    int64_t issued_s; /* the "iat" of the newest token that was recorded */
    int64_t until_s;  /* when the last token that listed the groups expires, with the skew */
};
struct confirmation confirmation_load(struct node *n, enum role_source source, struct span user);
/* Stores the current time, unless the record is recent and `forced` is false. */
void confirmation_renew(struct node *n, struct confirmation c, bool forced);
/* Returns how long a token in use may go without confirming its user's roles again. */
int64_t confirmation_interval_ms(const struct node *n);
/* Lists the user's own roles that come from the source. The names last until roles change. */
struct auth_names oidc_mapped_roles(const struct oidc *o, enum role_source source, struct span user,
                                    struct arena *arena);
bool oidc_map_has_role(const struct oidc *o, struct span role);
/* Deletes the key if `value` is NULL. A write that fails is repeated by the next token or scan. */
void oidc_write_record(struct node *n, struct span key, const char *value);
void oidc_revoke_roles(struct node *n, struct span user, struct auth_names roles, const char *why);
void oidc_expire_roles(struct node *n); /* Call it on every tick. */

/* ---- mapping.c ---- */

#define MAPPED_ROLES "confman/confirmed/roles/" /* then the user */
/* Proposes the next revocations and records, and returns their number. */
size_t oidc_follow_map(struct node *n, struct auth_names users, size_t writes_max);
