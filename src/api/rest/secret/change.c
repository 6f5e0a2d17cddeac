/* Describes the secrets of a change, without their values. */
#include "api/rest/secret/secret.h"
#include "core/config/restore/secret_change.h"

void rest_write_secret_change(struct jsonw *w, const struct change *x)
{
    if (x->fields) {
        jsonw_name(w, "fields");
        config_write_jdoc_as_json(w, x->fields);
        return;
    }
    jsonw_put_number_if_set(w, "version", secret_record_version(x->value));
    jsonw_put_number_if_set(w, "restores", x->restores);
}

void rest_write_secrets_left(struct jsonw *w, const struct change_set *c)
{
    if (!c->secrets || !c->project)
        return;
    jsonw_put_array(w, "secrets_left");
    for (const struct secret_left *x = c->secrets->left; x; x = x->next) {
        if (!x->why)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "key", x->key);
        jsonw_put_string(w, "why", x->why);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "more_secrets_left", c->secrets->n_left > SECRETS_LEFT_NAMED_MAX);
}
