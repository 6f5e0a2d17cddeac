/* issuer: the issuers that are registered in the cluster, and the tokens of theirs that act as
 * projects' keys (core/account/issuer.h). Each member fetches an issuer's signing keys itself. */
#pragma once
#include "core/account/account.h"
#include "core/account/issuer.h"

struct node;
struct oidc;

/* ---- registered.c ---- */

/* Returns why this member's last attempt to get the issuer's keys has failed, or NULL. */
const char *issuer_last_error(const struct node *n, struct span name);

/* Tries to get the keys of an issuer that is not stored yet. Unless the trial is over at once,
 * `done` is called when it is. Returns NULL if too many trials are running. */
struct oidc *issuer_trial_start(struct node *n, const struct issuer *i, void (*done)(void *),
                                void *context);
/* Once the trial is over, *why is the reason of its failure, or NULL. */
bool issuer_trial_is_over(const struct oidc *trial, const char **why);
void issuer_trial_end(struct oidc *trial);

/* ---- bound.c ---- */

/* A project's key to which a subject is bound. */
struct binding {
    struct span account; /* its name */
    struct account_key key;
    int64_t revision; /* of the account's record */
};
/* Counts the project's unexpired keys for this subject, and puts one of them into *out. */
size_t binding_find(struct node *n, struct span project, struct span issuer, struct span subject,
                    struct binding *out);
/* Returns the user as which a token would act, or an empty span. It does not verify the token. */
struct span binding_claimed_user(struct node *n, struct span token);
