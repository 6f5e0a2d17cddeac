/* Writes a message in the format of each chat service. Where a service has a form that takes text
 * literally, we use that; elsewhere the text is escaped. */
#include "base/format.h"
#include "link/notify/notify_int.h"
#include "wire/json/json.h"

#define LINK_LABEL "Open in confman"
/* The word joiner is invisible, and breaks up syntax for which a service has no escape. */
#define JOINER "\u2060"

/* Returns the replacement of the byte at `i`, or NULL if it stays. */
typedef const char *escape_fn(struct span text, size_t i, struct arena *arena);

static struct span escape(const struct notify_digest *d, struct span text, escape_fn *replace)
{
    struct buf out;
    buf_open(&out, d->arena->alloc);
    for (size_t i = 0; i < text.len; i++) {
        const char *replacement = replace(text, i, d->arena);
        buf_span(&out, replacement ? span_text(replacement) : span_of(text.data + i, 1));
    }
    return arena_take(d->arena, &out);
}

static const char *as_html(struct span text, size_t i, struct arena *arena)
{
    (void)arena;
    uint8_t c = text.data[i];
    return c == '&' ? "&amp;" : c == '<' ? "&lt;" : c == '>' ? "&gt;" : NULL;
}

/* Even in plain text, Teams looks for <at> and {{DATE()}}, and Google Chat for <users/all>. */
static const char *as_plain(struct span text, size_t i, struct arena *arena)
{
    (void)arena;
    bool opens_macro = span_starts(span_from(text, i), SPAN("{{"));
    return text.data[i] == '<' ? "<" JOINER : opens_macro ? "{" JOINER : NULL;
}

static bool is_alphanumeric(uint8_t c)
{
    return (c >= '0' && c <= '9') || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
}

/* Inside a word, only Discord's @here and @everyone are mentions. Any other "@" there is left
 * alone, so that people can copy a mail address. */
static bool may_mention(struct span text, size_t i)
{
    struct span rest = span_from(text, i);
    return text.data[i] == '@' &&
           (!i || !is_alphanumeric(text.data[i - 1]) || span_starts(rest, SPAN("@here")) ||
            span_starts(rest, SPAN("@everyone")));
}

/* A mention is found after Markdown's escapes have been removed, so it needs the joiner. A ":" or
 * "." inside a word is escaped, because an automatic link would swallow the escapes after it. */
static const char *as_markdown(struct span text, size_t i, struct arena *arena)
{
    uint8_t c = text.data[i];
    bool ends_word = i + 1 == text.len || text.data[i + 1] == ' ';
    if (may_mention(text, i))
        return "@" JOINER;
    if (strchr("\\`*_~|[]<>&$#", c) || (strchr(":.", c) && !ends_word))
        return arena_format(arena, "\\%c", c);
    return NULL;
}

/* Mattermost rewrites Slack's <url|label> before it reads Markdown, also after a backslash. */
static const char *as_mattermost(struct span text, size_t i, struct arena *arena)
{
    return text.data[i] == '<' ? "&lt;" : as_markdown(text, i, arena);
}

static void open_typed(struct jsonw *w, const char *type)
{
    jsonw_object(w);
    jsonw_put_string(w, "type", type);
}

static void close_list_and_object(struct jsonw *w)
{
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static struct span both_lines(const struct notify_digest *d, const struct notify_entry *e)
{
    return e->reason.len ? ARENA_JOIN(d->arena, e->text, SPAN("\n"), e->reason) : e->text;
}

/* Rich text is literal: a mention or a link is an element of its own. The top-level text is what
 * a phone's notification shows. */
void notify_write_slack(const struct notify_digest *d, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "text", escape(d, d->title, as_html));
    jsonw_put_bool(&w, "mrkdwn", false);
    jsonw_put_bool(&w, "unfurl_links", false);
    jsonw_put_bool(&w, "unfurl_media", false);
    jsonw_put_array(&w, "blocks");
    for (const struct notify_entry *e = d->entries; e < d->entries + d->n; e++) {
        open_typed(&w, "rich_text");
        jsonw_put_array(&w, "elements");
        open_typed(&w, "rich_text_section");
        jsonw_put_array(&w, "elements");
        open_typed(&w, "text");
        jsonw_put_text(&w, "text",
                       ARENA_JOIN(d->arena, both_lines(d, e), span_text(e->link.len ? "\n" : "")));
        jsonw_object_end(&w);
        if (e->link.len) {
            open_typed(&w, "link");
            jsonw_put_text(&w, "url", e->link);
            jsonw_put_string(&w, "text", LINK_LABEL);
            jsonw_object_end(&w);
        }
        close_list_and_object(&w);
        close_list_and_object(&w);
    }
    close_list_and_object(&w);
}

static struct span markdown(const struct notify_digest *d, escape_fn *replace)
{
    struct buf text;
    buf_open(&text, d->arena->alloc);
    for (const struct notify_entry *e = d->entries; e < d->entries + d->n; e++) {
        buf_text(&text, text.len ? "\n\n" : "");
        buf_span(&text, escape(d, both_lines(d, e), replace));
        if (e->link.len)
            buf_format(&text, "\n[" LINK_LABEL "](%.*s)", SPAN_ARG(e->link));
    }
    return arena_take(d->arena, &text);
}

void notify_write_mattermost(const struct notify_digest *d, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "text", markdown(d, as_mattermost));
    jsonw_object_end(&w);
}

void notify_write_discord(const struct notify_digest *d, struct buf *out)
{
    enum { SUPPRESS_EMBEDS = 1 << 2 };
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "content", markdown(d, as_markdown));
    jsonw_put_raw(&w, "allowed_mentions", SPAN("{\"parse\":[]}"));
    jsonw_put_number(&w, "flags", SUPPRESS_EMBEDS);
    jsonw_object_end(&w);
}

/* Unlike a TextBlock, a TextRun is not read as Markdown. */
static void write_text_run(struct jsonw *w, struct span text, struct span link, const char *spacing)
{
    open_typed(w, "RichTextBlock");
    jsonw_put_string(w, "spacing", spacing);
    jsonw_put_array(w, "inlines");
    open_typed(w, "TextRun");
    jsonw_put_text(w, "text", text);
    if (link.len) {
        jsonw_name(w, "selectAction");
        open_typed(w, "Action.OpenUrl");
        jsonw_put_text(w, "url", link);
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
    close_list_and_object(w);
}

void notify_write_teams(const struct notify_digest *d, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    open_typed(&w, "message");
    jsonw_put_array(&w, "attachments");
    jsonw_object(&w);
    jsonw_put_string(&w, "contentType", "application/vnd.microsoft.card.adaptive");
    jsonw_name(&w, "content");
    open_typed(&w, "AdaptiveCard");
    jsonw_put_string(&w, "version", "1.2");
    jsonw_put_array(&w, "body");
    for (const struct notify_entry *e = d->entries; e < d->entries + d->n; e++) {
        write_text_run(&w, escape(d, e->text, as_plain), SPAN_NONE, "medium");
        if (e->reason.len)
            write_text_run(&w, escape(d, e->reason, as_plain), SPAN_NONE, "none");
        if (e->link.len)
            write_text_run(&w, SPAN(LINK_LABEL), e->link, "none");
    }
    close_list_and_object(&w);
    jsonw_object_end(&w);
    close_list_and_object(&w);
}

/* A text message has no escapes, but a card's paragraph is HTML, which has. */
void notify_write_google_chat(const struct notify_digest *d, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "fallbackText", escape(d, d->title, as_plain));
    jsonw_put_array(&w, "cardsV2");
    jsonw_object(&w);
    jsonw_put_string(&w, "cardId", "events");
    jsonw_put_object(&w, "card");
    jsonw_put_array(&w, "sections");
    for (const struct notify_entry *e = d->entries; e < d->entries + d->n; e++) {
        struct span html = escape(d, e->text, as_html);
        if (e->reason.len)
            html = ARENA_JOIN(d->arena, html, SPAN("<br>"), escape(d, e->reason, as_html));
        if (e->link.len)
            html = ARENA_JOIN(d->arena, html, SPAN("<br><a href=\""), escape(d, e->link, as_html),
                              SPAN("\">" LINK_LABEL "</a>"));
        jsonw_object(&w);
        jsonw_put_array(&w, "widgets");
        jsonw_object(&w);
        jsonw_put_object(&w, "textParagraph");
        jsonw_put_text(&w, "text", html);
        jsonw_object_end(&w);
        jsonw_object_end(&w);
        close_list_and_object(&w);
    }
    close_list_and_object(&w);
    jsonw_object_end(&w);
    close_list_and_object(&w);
}
