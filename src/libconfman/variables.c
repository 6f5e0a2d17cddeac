/* Completes a client's options from the CONFMAN_ variables, by the same rules as the SDKs. */
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include "base/time.h"
#include "libconfman/confman_int.h"

enum { PASSWORD_MAX = 1024 };

const char *variable_value(const char *name)
{
    const char *value = secure_getenv(name);
    return value && value[0] ? value : NULL;
}

static void default_to(const char **option, const char *name)
{
    if (!*option)
        *option = variable_value(name);
}

static bool read_switch(const char *name, int *option, struct confman_error *error)
{
    const char *value = variable_value(name);
    if (!value || *option || strcmp(value, "0") == 0 || strcasecmp(value, "false") == 0)
        return true;
    *option = strcmp(value, "1") == 0 || strcasecmp(value, "true") == 0;
    if (!*option)
        error_set(error, CONFMAN_INVALID, "%s must be true or false", name);
    return *option;
}

static enum confman_code read_password(struct confman_options *o, struct arena *arena,
                                       struct confman_error *error)
{
    const char *path = variable_value("CONFMAN_PASSWORD_FILE");
    if (!path)
        return CONFMAN_OK;
    char *line = arena_alloc(arena, PASSWORD_MAX + sizeof("\r\n"));
    FILE *f = fopen(path, "re");
    bool read = f && fgets(line, PASSWORD_MAX + sizeof("\r\n"), f);
    if (f)
        fclose(f);
    if (!read)
        return error_set(error, CONFMAN_INVALID,
                         "CONFMAN_PASSWORD_FILE: %.150s is empty or cannot be read", path);
    line[strcspn(line, "\r\n")] = 0;
    o->password = line;
    return CONFMAN_OK;
}

static enum confman_code read_credentials(struct confman_options *o, struct arena *arena,
                                          struct confman_error *error)
{
    if (!o->token && !o->token_file && !o->user) {
        const char *user = variable_value("CONFMAN_USER"), *colon = user ? strchr(user, ':') : NULL;
        o->token = variable_value("CONFMAN_TOKEN");
        o->token_file = variable_value("CONFMAN_TOKEN_FILE");
        o->user = colon ? arena_text(arena, span_of(user, (size_t)(colon - user))) : user;
        if (colon && !o->password)
            o->password = colon + 1;
    }
    return o->user && !o->password && !o->token ? read_password(o, arena, error) : CONFMAN_OK;
}

enum confman_code variables_complete_options(struct confman_options *o, struct arena *arena,
                                             struct confman_error *error)
{
    const char *timeout = o->timeout_ms > 0 ? NULL : variable_value("CONFMAN_TIMEOUT");
    default_to(&o->endpoints, "CONFMAN_ENDPOINT");
    default_to(&o->ca_file, "CONFMAN_CACERT");
    default_to(&o->cert_file, "CONFMAN_CERT");
    default_to(&o->key_file, "CONFMAN_KEY");
    default_to(&o->client, "CONFMAN_CLIENT");
    default_to(&o->instance, "CONFMAN_INSTANCE");
    default_to(&o->project, "CONFMAN_PROJECT");
    default_to(&o->environment, "CONFMAN_ENVIRONMENT");
    if (!read_switch("CONFMAN_INSECURE_SKIP_TLS_VERIFY", &o->insecure_skip_verify, error) ||
        !read_switch("CONFMAN_STRICT_READS", &o->strict_reads, error))
        return error->code;
    if (timeout && (!duration_parse_ms(span_text(timeout), DURATION_FRACTIONS | DURATION_SECONDS,
                                       &o->timeout_ms) ||
                    !o->timeout_ms))
        return error_set(error, CONFMAN_INVALID,
                         "CONFMAN_TIMEOUT must be a duration such as 500ms or 30s");
    return read_credentials(o, arena, error);
}
