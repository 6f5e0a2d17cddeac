/* Runs database jobs for requests, and lets requests wait for the leader's jobs. */
#include "base/text.h"
#include "node/vault/database/database.h"
#include "wire/text/text.h"

enum {
    POLL_MS = 50,
    WAIT_MS = DATABASE_JOB_SETTLE_MS + 10000, /* The leader may first let an earlier job settle. */
    STATEMENTS_BYTES_MAX = 8 << 10,
    STATEMENTS_MAX = 100,
};

enum err vault_sql_start(struct node *n, const struct database_record *d, struct database_job job,
                         json_t *statements, database_job_done *done, void *context)
{
    struct span *texts = ARENA_ARRAY(&n->turn, struct span, json_array_size(statements) + 1);
    enum err e = database_decrypt(n, d->name, d->password, &job.user_password);
    if (e != ERR_OK)
        return e;
    for (; job.n_statements < json_array_size(statements); job.n_statements++)
        texts[job.n_statements] =
            jsonr_string_to_span(json_array_get(statements, job.n_statements));
    job.statements = texts;
    job.driver = d->driver;
    job.url = d->url;
    job.user = d->user;
    database_job_start(n, &job, done, context);
    cipher_wipe((void *)(uintptr_t)job.user_password.data, job.user_password.len);
    return ERR_OK;
}

static void on_job_done(struct node *n, void *context, const struct database_result *result)
{
    struct vault_sql *sql = context;
    struct vault_work *w = sql->work;
    struct vault_sql **at = &n->state.vault->running;
    while (*at != sql)
        at = &(*at)->next;
    *at = sql->next;
    sql->done = true;
    sql->outcome = result->outcome;
    sql->why = VAULT_TEXT(w, "%s", result->why);
    if (sql->abandon && (result->outcome != DATABASE_OK || w->call->ended || !w->call->conn))
        sql->abandon(sql);
    if (call_release_hold(w->call))
        call_resume(&w->pipeline);
}

bool vault_sql_run(struct vault_work *w, struct vault_sql *sql, const struct database_record *d,
                   struct database_job job, json_t *statements)
{
    if (database_job_count(w->node, d->url, on_job_done) >= VAULT_JOBS_MAX) {
        w->node->metrics.vault_jobs_full++;
        return vault_check_err(w, ERR_OVERLOADED);
    }
    sql->work = w;
    sql->done = false;
    if (vault_check_err(w, vault_sql_start(w->node, d, job, statements, on_job_done, sql))) {
        w->waits = true;
        call_hold(w->call);
        sql->next = w->node->state.vault->running;
        w->node->state.vault->running = sql;
    }
    return false;
}

void vault_sql_stop(struct vault_state *s)
{
    while (s->running) {
        struct vault_work *w = s->running->work;
        s->running = s->running->next;
        if (call_release_hold(w->call))
            call_refuse(&w->pipeline, ERR_STOPPED);
    }
}

/* Vault also takes statements in base64, and as the text of a JSON list. Returns a list. */
static json_t *decode_statements(struct vault_work *w, json_t *given)
{
    struct span text = jsonr_string_to_span(given);
    struct buf b;
    if (!json_is_string(given))
        return vault_autorelease(w, json_pack("[O]", given));
    buf_open(&b, w->arena->alloc);
    bool is_base64 = base64_decode(text, false, &b);
    struct span decoded = vault_move_buf_to_arena(w->arena, &b);
    if (is_base64 && utf8_valid(decoded) && span_contains(decoded, SPAN(" ")))
        text = decoded;
    text = text_without_mark(text);
    json_t *list = vault_parse_json(w, text);
    return json_is_array(list)
               ? list
               : vault_autorelease(w, json_pack("[o]", vault_json_string_from_span(text)));
}

bool vault_sql_read_statements(struct vault_work *w, const char *field, json_t *record)
{
    json_t *given = json_object_get(w->in, field), *list = vault_autorelease(w, json_array());
    json_t *all = vault_autorelease(w, json_array());
    size_t bytes = 0, n = json_is_array(given) ? json_array_size(given) : 1;
    if (!given)
        return true;
    for (size_t i = 0; i < n && i <= STATEMENTS_MAX; i++)
        json_array_extend(
            all, decode_statements(w, json_is_array(given) ? json_array_get(given, i) : given));
    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *one = json_array_get(all, i);
        if (!json_is_string(one) || strlen(json_string_value(one)) != json_string_length(one))
            return VAULT_BAD(w, "%s must be a string or a list of strings, in UTF-8", field);
        bytes += json_string_length(one);
        if (http_trim(jsonr_string_to_span(one)).len)
            json_array_append(list, one);
    }
    json_object_set(record, field, list);
    return (bytes <= STATEMENTS_BYTES_MAX && n <= STATEMENTS_MAX &&
            json_array_size(all) <= STATEMENTS_MAX) ||
           VAULT_BAD(w, "%s is limited to %d strings and %d bytes", field, STATEMENTS_MAX,
                     STATEMENTS_BYTES_MAX);
}

bool vault_wait_has_timed_out(struct vault_work *w, int64_t *deadline_ms)
{
    int64_t now_ms = loop_now_ms(w->node->loop);
    if (!*deadline_ms)
        *deadline_ms = now_ms + WAIT_MS;
    if (now_ms >= *deadline_ms)
        return true;
    w->waits = true;
    call_suspend(&w->pipeline, POLL_MS);
    return false;
}
