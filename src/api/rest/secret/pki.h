/* pki: the REST requests about the CAs for projects and their certificates. */
#pragma once
#include "api/rest/rest.h"
#include "wire/jdoc/jdoc.h"

struct pki_rest_request {
    struct span name;                 /* from the path: a CA, or a serial number */
    struct span project, environment; /* from the query; each may be empty */
    bool forced;
    const struct jdoc *body; /* NULL, or an object whose fields are known and have their types */
};
