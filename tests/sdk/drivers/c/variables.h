/* variables: options from the CONFMAN_ variables, which libconfman does not read by itself. */
#pragma once
#include <confman.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static inline const char *read_password(const char *path)
{
    static char password[256];
    FILE *f = path ? fopen(path, "r") : NULL;
    if (!f)
        return NULL;
    char *line = fgets(password, sizeof(password), f);
    fclose(f);
    password[strcspn(password, "\n")] = 0;
    return line;
}

static inline struct confman_options options_from_variables(void)
{
    struct confman_options o = CONFMAN_OPTIONS;
    const char *timeout_s = getenv("CONFMAN_TIMEOUT");
    o.endpoints = getenv("CONFMAN_ENDPOINT");
    o.ca_file = getenv("CONFMAN_CACERT");
    o.cert_file = getenv("CONFMAN_CERT");
    o.key_file = getenv("CONFMAN_KEY");
    o.token = getenv("CONFMAN_TOKEN");
    o.user = getenv("CONFMAN_USER");
    o.password = read_password(getenv("CONFMAN_PASSWORD_FILE"));
    o.client = getenv("CONFMAN_CLIENT");
    o.instance = getenv("CONFMAN_INSTANCE");
    o.timeout_ms = timeout_s ? atoll(timeout_s) * 1000 : 5000;
    return o;
}
