/* Import: what is asked, and the file. Whatever the format, it is a tree of JSON first. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/check.h"
#include "core/flagset/export.h"
#include "wire/docfile/docfile.h"

/* ---- what is asked ---- */

/* An import with what only the reader of its file needs. change_set.import points to it. */
struct file_import {
    struct import import;
    struct span select;
};

static struct span *selection_of(struct import *import)
{
    return &((struct file_import *)import)->select;
}

struct asking {
    struct rest_call *call;
    struct import *import;
    enum docfile_format format;
    const char **detail;
    bool has_format, has_prefix;
};

bool format_read(struct span name, enum rest_format *out)
{
    static const char *const names[FORMAT_COUNT] = {
        [FORMAT_JSON] = "json", [FORMAT_YAML] = "yaml", [FORMAT_ENV] = "env"
    };
    for (enum rest_format f = FORMAT_JSON; f < FORMAT_COUNT; f++) {
        *out = f;
        if (span_is(name, names[f]))
            return true;
    }
    return false;
}

static enum err take_yes(struct asking *a, struct span name, struct span value)
{
    struct change_set *c = a->call->change;
    const struct {
        const char *name;
        bool *out;
    } all[] = { { "nested", &a->import->nested },
                { "numbers_as_text", &a->import->numbers_as_text },
                { "references_as_text", &a->import->references_as_text },
                { "replace", &a->import->replace },
                { "retype", &a->import->retypes },
                { "new_environment", &a->call->consent.assumes_environment },
                { "confirm", &a->call->consent.confirmed },
                { "force", &a->call->consent.forced } };
    if (span_is(name, "dry_run"))
        return change_dry_run_read(a->call, value, a->detail);
    if (change_is_way_parameter(name))
        return change_read_way(c, name, value, a->detail);
    for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++) {
        if (!span_is(name, all[i].name))
            continue;
        *a->detail = "nested, numbers_as_text, references_as_text, replace, retype, "
                     "new_environment, confirm and force must be true or false";
        return query_parse_bool(value, all[i].out);
    }
    *a->detail =
        "unknown query parameter; known are: format environment prefix change_log dry_run as title "
        "if_plan parts nested numbers_as_text references_as_text select replace retype "
        "keep new_environment confirm force";
    return ERR_BAD_REQUEST;
}

static enum err take_pair(void *context, struct span name, struct span value)
{
    struct asking *a = context;
    struct change_set *c = a->call->change;
    if (span_is(name, "format")) {
        a->has_format = true;
        a->import->flags = span_is(value, "flags");
        *a->detail =
            "format must be " DOCFILE_FORMAT_NAMES " for configs, or flags for feature flags";
        a->format = DOCFILE_JSON;
        return a->import->flags || docfile_format_parse(value, &a->format) ? ERR_OK
                                                                           : ERR_BAD_REQUEST;
    }
    if (span_is(name, "environment")) {
        c->environment = value;
        a->call->names_environment = true;
        *a->detail = ENVIRONMENT_RULE;
        return environment_name_is_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "prefix") || span_is(name, "keep")) {
        a->has_prefix |= span_is(name, "prefix");
        *(span_is(name, "keep") ? &a->import->keep : &a->import->prefix) = value;
        *a->detail = "the prefix is longer than 256 bytes";
        return value.len <= CONFIG_KEY_MAX ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "select")) {
        *selection_of(a->import) = value;
        *a->detail = "select must have 1 to 256 bytes";
        return value.len && value.len <= CONFIG_KEY_MAX ? ERR_OK : ERR_BAD_REQUEST;
    }
    if (span_is(name, "change_log")) {
        c->log = value;
        *a->detail = "the change_log is longer than 1000 bytes";
        return value.len <= CHANGE_LOG_MAX ? ERR_OK : ERR_BAD_REQUEST;
    }
    return take_yes(a, name, value);
}

/* ---- the file ---- */

static struct span warnings_json(const struct docfile *file, struct arena *arena)
{
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (size_t i = 0; i < file->n_warnings; i++)
        jsonw_text(&w, span_text(file->warnings[i]));
    jsonw_array_end(&w);
    return arena_take(arena, &b);
}

/* Aliases can expand a few kilobytes to 100,000 configs, too many for one step of the core. */
static bool may_have_aliases(enum docfile_format format, struct span body)
{
    return (format == DOCFILE_YAML || format == DOCFILE_CONFIGMAP) && body.len &&
           memchr(body.data, '&', body.len) && memchr(body.data, '*', body.len);
}

static enum err read_document(const struct rest_call *call, struct span body, const char *code_page,
                              struct arena *arena, const char **detail)
{
    struct import *m = call->change->import;
    struct docfile_options options = { .format = (enum docfile_format)call->format,
                                       .numbers_as_text = m->numbers_as_text,
                                       .references_as_text = m->references_as_text,
                                       .combines = true,
                                       .select = *selection_of(m),
                                       .code_page = code_page };
    struct docfile file;
    enum err e = docfile_read(body, options, arena, &file);
    *detail = file.why;
    if (e != ERR_OK)
        return e;
    *detail = "the file must be names with values: an object, a mapping";
    if (file.root->type != JDOC_OBJECT)
        return ERR_BAD_REQUEST;
    /* Only JSON and YAML have an explicit empty document, {}. Any other may be truncated. */
    *detail = "the file defines nothing, so replace would delete every config below the prefix; "
              "if that is intended, import {} as JSON";
    if (m->replace && !file.root->n && options.format != DOCFILE_JSON &&
        options.format != DOCFILE_YAML)
        return ERR_BAD_REQUEST;
    *detail = docfile_check_for_kubernetes_secret(&file);
    if (*detail)
        return ERR_BAD_REQUEST;
    const struct jdoc *root = file.root;
    if (m->flags && (*detail = flagset_read_export(&root, arena)) != NULL)
        return ERR_BAD_REQUEST;
    m->document = root;
    import_convert_file_to_changes(call->change, arena);
    if (file.n_warnings)
        call->change->file_warnings = warnings_json(&file, arena);
    return ERR_OK;
}

/* Plans the read that authorizes the import and brings the state up to date. Flags have no common
 * prefix, so each is also authorized when the import is planned. */
static void read_first(struct rest_call *c, struct arena *arena)
{
    const struct import *m = c->change->import;
    if (m->flags && !m->replace) {
        c->change->items = m->file ? m->file->items : NULL;
        c->change->n = m->file && !m->file->n_faults ? m->file->n : 0;
        change_read_first(c, arena);
        return;
    }
    struct kv_op *look = ARENA_NEW(arena, struct kv_op);
    look->type = KV_OP_RANGE;
    look->range = (struct kv_range){ .key = import_get_target_key_prefix(c->change, arena),
                                     .limit = 1,
                                     .keys_only = true };
    look->range.range_end = kv_prefix_end(look->range.key, arena);
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = look, .n_success = 1 };
}

static bool ends_in_word(struct span text)
{
    uint8_t last = text.len ? text.data[text.len - 1] : 0, lower = last | 0x20;
    return (last >= '0' && last <= '9') || (lower >= 'a' && lower <= 'z');
}

static const char *find_unfit_option(struct import *m, enum docfile_format format)
{
    if (m->flags && (m->prefix.len || m->keep.len || m->nested || m->references_as_text))
        return "prefix, keep, nested and references_as_text are not for flags";
    if (m->numbers_as_text && format != DOCFILE_YAML && format != DOCFILE_TOML)
        return "numbers_as_text applies only to yaml and toml";
    if (selection_of(m)->len && format != DOCFILE_YAML && format != DOCFILE_CONFIGMAP)
        return "select applies only to yaml and configmap";
    return NULL;
}

enum err rest_parse_import_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct change_set *x = change_begin(c, arena);
    struct import *m = x->import = &ARENA_NEW(arena, struct file_import)->import;
    struct asking a = { .call = c, .import = m, .detail = detail };
    x->environment = SPAN("default");
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, take_pair, &a);
    if (e != ERR_OK)
        return e;
    *detail = "format says what the file is: " DOCFILE_FORMAT_NAMES "; or flags, of feature flags";
    if (!a.has_format)
        return ERR_BAD_REQUEST;
    *detail = find_unfit_option(m, a.format);
    if (*detail)
        return ERR_BAD_REQUEST;
    if (c->consent.assumes_environment && !x->dry_run)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "new_environment needs dry_run; create the environment before the "
                           "real import");
    if (m->replace && !m->flags && !a.has_prefix)
        return http_refuse(
            detail, ERR_BAD_REQUEST,
            "replace deletes every config that the file lacks, so it needs a prefix: "
            "give --below PREFIX (prefix= over REST), or an empty one for all configs");
    if (m->replace && ends_in_word(m->prefix))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "replace would also delete the configs whose names only begin with this "
                           "word; end the prefix with a separator, such as a slash");
    c->format = (int)a.format;
    m->no_bytes = !docfile_format_supports_binary(a.format);
    x->gathers = true;
    x->verb = "Import";
    /* Only the worker thread converts other encodings, because that loads files. */
    x->large = http->body.len > IMPORT_INLINE_BYTES || may_have_aliases(a.format, http->body) ||
               !utf8_valid(http->body);
    e = x->large ? ERR_OK : read_document(c, http->body, NULL, arena, detail);
    if (e != ERR_OK)
        return e;
    x->plan = change_set_plan_import;
    read_first(c, arena);
    return ERR_OK;
}

enum err rest_parse_import_file(const struct rest_call *call, struct span file,
                                const char *code_page, struct arena *arena, const char **detail)
{
    return read_document(call, file, code_page, arena, detail);
}
