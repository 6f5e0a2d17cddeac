/* database: the REST requests about databases and the rotations of secrets. */
#pragma once
#include "api/rest/rest.h"
#include "core/database/database.h"

enum database_verb {
    DATABASE_ASK_LIST,
    DATABASE_ASK_GET,
    DATABASE_ASK_PUT,
    DATABASE_ASK_DELETE,
    DATABASE_ASK_ROTATE,
    DATABASE_ASK_RESUME,  /* of a database */
    DATABASE_ASK_CONFIRM, /* of a rotation */
};

struct database_request {
    enum database_verb verb;
    bool of_rotation;
    bool force; /* stops a rotation although that may break logins */
    struct span retiring; /* if set, a confirmation may end only this account */
    bool has_version;
    int64_t version; /* that the database's record must have; 0 if it must not exist */
    /* The fields that the request gives. The password is not encrypted. An omitted text is
     * SPAN_NONE, and an omitted duration is -1. */
    struct database_record database;
    struct rotation rotation;
    struct span name_space, path; /* of the rotation's secret; a list may have neither */
};

void rest_write_database(const struct database_record *d, bool paused, struct jsonw *w);
