/* The rules for values that come from the cluster, and for showing values. */
#include <string.h>
#include "base/format.h"
#include "base/redact.h"
#include "base/text.h"
#include "base/url.h"
#include "node/params/param_int.h"

const char *param_source_name(enum param_source source)
{
    static const char *const names[] = { [FROM_DEFAULT] = "default",
                                         [FROM_FILE] = "file",
                                         [FROM_VARIABLE] = "variable",
                                         [FROM_OPTION] = "option",
                                         [FROM_CLUSTER] = "cluster" };
    return names[source];
}

bool param_is_related(const struct param *a, const struct param *b)
{
    return strncmp(a->name, b->name, strcspn(a->name, "-") + 1) == 0;
}

const char *param_explain_not_stored(const struct param *row)
{
    if (param_scope_of(row) == PARAM_STORED)
        return NULL;
    if (strcasestr(row->unit, "file") || strstr(row->unit, "directory") ||
        row == &param_table[PARAM_ROW_reference_env])
        return "it lets a member run a program, or use its files or variables";
    if (param_scope_of(row) == PARAM_OF_MEMBER)
        return "it belongs to one member";
    return "it applies only at a member's start, or a wrong value could not be undone";
}

static struct span find_endpoint(const char *text)
{
    struct url url;
    struct span found = SPAN("");
    if (!url_parse(span_text(text), &url))
        return found;
    while (url.query.len) {
        struct span value = span_cut(&url.query, '&');
        if (span_is(span_cut(&value, '='), "endpoint"))
            found = value;
    }
    return found;
}

enum err param_check_address(const struct params *p, const struct param *row, const char *own,
                             char *why)
{
    const char *credential = NULL;
    switch (row - param_table) {
    case PARAM_ROW_rollout_metrics:
        if (p->rollout_metrics_headers_file[0])
            credential = "rollout-metrics-headers-file";
        break;
    case PARAM_ROW_oidc_issuer:
        if (p->oidc_client_secret_file[0])
            credential = "oidc-client-secret-file";
        break;
    case PARAM_ROW_backup_url:
        if (!p->backup_url[0] || span_equal(find_endpoint(p->backup_url), find_endpoint(own)))
            return ERR_OK;
        return param_refuse(why,
                            "a stored backup-url must keep the ?endpoint= of the member's own, "
                            "because the member's credentials go there; set the endpoint in each "
                            "member's file, or in its variable AWS_ENDPOINT_URL");
    default:
        break;
    }
    if (!credential || param_is_default(p, row) || param_has_value(p, row, own))
        return ERR_OK;
    return param_refuse(why,
                        "a stored %s would send the member's %s to a new address; change %s in "
                        "each member's file",
                        row->name, credential, row->name);
}

/* ---- credentials ---- */

const char *param_hide_url_details(const char *text, struct arena *arena)
{
    char *copy = arena_text(arena, span_text(text));
    redact_urls(copy);
    for (char *at = copy; (at = strstr(at, "://")) != NULL;) {
        at += 3 + strcspn(at + 3, "/, \"");
        size_t len = strcspn(at, ", \"");
        if (len < 2)
            continue;
        at[1] = '*';
        memmove(at + 2, at + len, strlen(at + len) + 1);
    }
    return copy;
}

const char *param_hide_credentials(const struct param *row, const char *value, struct arena *arena)
{
    if (row == &param_table[PARAM_ROW_seal_transit_role_id] && value[0])
        return "*";
    /* The path of a webhook is often its password. */
    if (row == &param_table[PARAM_ROW_rollout_hooks])
        return param_hide_url_details(value, arena);
    if (!strstr(value, "://") || strncmp(row->unit, "claim", 5) == 0)
        return value;
    return row == &param_table[PARAM_ROW_backup_url]
               ? redact_url_if_sensitive(span_text(value), arena)
               : redact_urls_into_arena(span_text(value), arena);
}

const char *param_explain_unfit_url(const struct param *row, const char *value, struct arena *arena)
{
    if (!strstr(row->unit, "url"))
        return NULL;
    if (strstr(value, "/*") || strstr(value, "?*"))
        return "has a * in place of a part that is never shown; give the whole URL";
    bool has_credential = strchr(value, '@') != NULL;
    /* The query of backup-url has only a region and an endpoint, whose names may be anything. */
    for (struct span list = span_text(value);
         list.len && row != &param_table[PARAM_ROW_backup_url];) {
        struct span url = span_cut(&list, ',');
        has_credential = has_credential || !span_is(url, redact_url_if_sensitive(url, arena));
    }
    return has_credential ? "has a user, a password or a token in a URL, and stored settings are "
                            "not encrypted; set it in each member's file, and restart the members"
                          : NULL;
}
