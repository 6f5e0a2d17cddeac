/* project: projects, their members and their keys over REST. */
#pragma once
#include "api/rest/access/access.h"
#include "core/project/plan.h"

enum project_verb {
    PROJECT_LIST,
    PROJECT_GET,
    PROJECT_PUT,
    PROJECT_DELETE,
    PROJECT_MEMBER_SET, /* This verb and the following ones are for the project's owners too. */
    PROJECT_MEMBER_REMOVE,
    PROJECT_KEY_ADD,
    PROJECT_KEY_ROTATE,
    PROJECT_KEY_SET,
    PROJECT_KEY_REMOVE,
};

struct project_member {
    struct span user;
    enum project_role_kind kind;
};

struct project_request {
    enum project_verb verb;
    struct span name;
    const struct jdoc *fields;     /* the body of a PUT */
    bool forced;                   /* A PUT may end a review, or remove an environment. */
    struct span user;              /* the member, or the owner that a PUT names */
    struct span key;               /* the name of the key within the project */
    struct project_role role;      /* of the member or of the new key */
    struct auth_names origins;     /* of a public key */
    struct span issuer, subject;   /* whose tokens act as the new key, or empty */
    struct span audience;          /* that those tokens need; the node fills it in */
    struct access_request account; /* the change of the key's service account */
    /* Set by the node: the users whom a change of a member concerns, with their roles before it. */
    struct project_member *former;
    size_t n_former;
    struct project_names missing_secrets; /* in the environment of a new key */
};

/* Names a new key after the short name of its environment, unless the body gives a name. */
void project_name_new_key(struct project_request *r, struct arena *arena);

/* What a response is built from. */
struct project_view {
    const struct kv *kv;
    const struct auth *auth;
    struct span caller;
    bool sees_all; /* The caller is root, or authentication is off. */
    /* The role of the caller's application key, which is known without authentication too. */
    struct project_role key;
    const struct journal *journal;
    int64_t now_ms;
    struct span cors; /* this member's --cors */
};

/* The result of a PUT. */
struct project_change {
    struct project project;
    bool creates;
    const char *warning;
    struct project_adoption adopted; /* only if it creates the project */
    /* The rules of single sign-on that name one of its roles, as "claim=value". */
    struct project_rule {
        struct span condition;
        struct project_role role;
    } * rules;
    size_t n_rules;
    struct project_plan plan;
};

/* `records` are those that the caller may read. */
void project_answer_list(const struct rest_call *call, const struct project_view *view,
                         const struct kv_range_result *records, struct arena *arena,
                         struct http_answer *out);
void project_answer_one(const struct project_view *view, const struct project *p,
                        struct arena *arena, struct http_answer *out);
void project_answer_put(const struct rest_call *call, const struct project_view *view,
                        const struct project_change *change, struct arena *arena,
                        struct http_answer *out);
/* Answers a deletion, or a change of a member or key. */
void project_answer_done(const struct project_view *view, const struct project_request *r,
                         struct arena *arena, struct http_answer *out);
