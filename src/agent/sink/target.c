/* Code shared by all kinds of sink target. It sets up and frees a target, reports an unexpected
 * feed position, and compares the target's content with the cluster's. */
#include <inttypes.h>
#include <stdio.h>
#include "agent/sink/sink.h"
#include "base/crc.h"
#include "cli/output.h"
#include "io/cipher/cipher.h"

const struct target_ops *sink_target_get_ops(const struct sink_settings *settings)
{
    static const struct target_ops *const targets[] = { &postgres_target, &redis_target,
                                                        &kafka_target, &webhook_target };
    return targets[settings->type];
}

void sink_target_init(struct sink_target *t, const struct sink_settings *settings, const char *name)
{
    *t = (struct sink_target){ .settings = settings, .name = name };
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    arena_open(&t->scratch, &t->heap);
    sink_entries_open(&t->content, &t->heap);
}

void sink_target_free(struct sink_target *t)
{
    sink_entries_close(&t->content);
    arena_close(&t->scratch);
    arena_close(&t->arena);
}

bool sink_target_read_password(struct sink_target *t)
{
    const struct sink_settings *s = t->settings;
    const char *file = s->secret_file ? s->secret_file : s->password_file;
    char why[CIPHER_WHY_MAX];
    return !file || cipher_text_file(file, t->password, sizeof(t->password), why) == ERR_OK ||
           sink_set_error(&t->error, true, "%s", why);
}

void sink_copy_feed_position(char out[POSITION_MAX], struct span text)
{
    snprintf(out, POSITION_MAX, "%.*s", SPAN_ARG(text));
}

void sink_format_feed_position_prefix(const struct sink_target *t, struct buf *out)
{
    const struct sink_settings *s = t->settings;
    uint32_t scope = crc32c(s->flags, s->prefix, strlen(s->prefix));
    for (size_t i = 0; i < s->n_environments; i++)
        scope += crc32c(2, s->environments[i], strlen(s->environments[i]));
    buf_open(out, &cli_heap);
    buf_format(out, "%s%08" PRIx32 ":", t->cluster, scope);
}

bool sink_fail_with_feed_position_mismatch(struct sink_target *t)
{
    return sink_set_error(
        &t->error, false,
        "the target's position has changed: it lost writes, or another runner wrote");
}

bool sink_target_check_owner(struct sink_target *t, const char *stored_feed_position)
{
    return !stored_feed_position[0] ||
           span_starts(span_text(stored_feed_position), span_text(t->cluster)) ||
           t->settings->overwrite ||
           sink_set_error(
               &t->error, true,
               "the target holds data from another cluster; set overwrite to take it over");
}

bool sink_entry_is_up_to_date(struct sink_target *t, const struct sink_entry *e,
                              const struct feed_change *c)
{
    if (!e || !e->present || e->version != c->version)
        return false;
    uint64_t digest = sink_target_get_ops(t->settings)->digest(t, c);
    arena_reset(&t->scratch);
    return e->digest == digest;
}

bool sink_target_entry_matches_change(struct sink_target *t, const struct sink_entry *e,
                                      const struct feed_change *c)
{
    return (e && e->present && e->version == c->version && e->updated_ms == c->updated_ms) ||
           sink_entry_is_up_to_date(t, e, c);
}

bool sink_entry_exists_and_is_in_scope(const struct sink_target *t, const struct sink_entry *e)
{
    const struct feed_change c = { .flag = e->flag, .environment = e->environment, .key = e->key };
    return e->present && sink_should_export_change(t->settings, &c);
}

struct sink_entry *sink_find_next_entry_in_scope(const struct sink_target *t, struct sink_entry *e)
{
    while (e && !sink_entry_exists_and_is_in_scope(t, e))
        e = e->next;
    return e;
}

const struct sink_entry *sink_find_first_entry_of_unknown_origin(const struct sink_target *t)
{
    struct sink_entry *e = sink_find_next_entry_in_scope(t, t->content.first);
    while (e && e->verified)
        e = sink_find_next_entry_in_scope(t, e->next);
    return e;
}

struct sink_entry *sink_record_existing_target_message(struct sink_target *t, struct feed_change *c,
                                                       struct span message)
{
    sink_parse_message_version(message, c);
    struct sink_entry *e = sink_entries_upsert_from_change(&t->content, c);
    e->digest = message.len ? sink_hash_message_for_comparison(message) : 0;
    return e;
}

uint64_t sink_hash_feed_change(struct sink_target *t, const struct feed_change *c)
{
    struct buf message;
    buf_open(&message, &t->heap);
    sink_encode_change_as_json(c, &message);
    uint64_t digest = sink_hash_message_for_comparison(buf_all(&message));
    buf_close(&message);
    return digest;
}
