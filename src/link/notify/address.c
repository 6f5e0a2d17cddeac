/* Checks a target's URL. It accepts only URLs that every parser reads alike, because the host that
 * we find here is compared with the permitted ones, and libcurl then decides where to connect. */
#include "base/format.h"
#include "base/text.h"
#include "base/url.h"
#include "link/notify/notify.h"

#define LETTERS_AND_DIGITS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
/* A message would hide the query of a whole URL, as it does that of a real one. */
#define MAIL_FORM "after HOST:PORT, write ?from=ADDRESS&to=ADDRESS,ADDRESS"

enum { HOST_MAX = 253, MAILBOX_MAX = 254 };

static const char *const kind_names[NOTIFY_KINDS] = {
    "webhook", "slack", "mattermost", "teams", "discord", "google-chat", "email",
};

/* A name that begins with a dot stands for all hosts below it. */
static const struct {
    const char *host;
    enum notify_kind kind;
} vendors[] = {
    { "hooks.slack.com", NOTIFY_SLACK },
    { "hooks.slack-gov.com", NOTIFY_SLACK },
    { ".cloud.mattermost.com", NOTIFY_MATTERMOST },
    { ".api.powerplatform.com", NOTIFY_TEAMS },
    { ".logic.azure.com", NOTIFY_TEAMS },
    { "discord.com", NOTIFY_DISCORD },
    { "discordapp.com", NOTIFY_DISCORD },
    { "chat.googleapis.com", NOTIFY_GOOGLE_CHAT },
};

const char *notify_kind_name(enum notify_kind kind)
{
    return kind_names[kind];
}

static bool consists_of(struct span text, const char *allowed)
{
    for (size_t i = 0; i < text.len; i++)
        if (!text.data[i] || !strchr(allowed, text.data[i]))
            return false;
    return text.len > 0;
}

static enum notify_kind kind_of_host(const char *host)
{
    size_t length = strlen(host);
    for (size_t i = 0; i < sizeof(vendors) / sizeof(*vendors); i++) {
        const char *name = vendors[i].host;
        size_t skipped = name[0] == '.' && length > strlen(name) ? length - strlen(name) : 0;
        if (strcmp(host + skipped, name) == 0)
            return vendors[i].kind;
    }
    return NOTIFY_WEBHOOK;
}

static struct span decode(struct span text, struct arena *arena)
{
    uint8_t *bytes = arena_alloc(arena, text.len + 1);
    return span_of(bytes, percent_decode(text, bytes));
}

static bool is_mailbox(struct span address)
{
    struct span domain = address, local = span_cut(&domain, '@');
    return address.len <= MAILBOX_MAX && consists_of(local, LETTERS_AND_DIGITS "._+-=#'") &&
           consists_of(domain, LETTERS_AND_DIGITS ".-");
}

static bool are_mailboxes(struct span list)
{
    if (!list.len || list.data[list.len - 1] == ',')
        return false;
    for (size_t n = 1; list.len; n++)
        if (n > NOTIFY_RECIPIENTS_MAX || !is_mailbox(span_cut(&list, ',')))
            return false;
    return true;
}

static const char *parse_mail(const struct url *u, struct arena *arena, struct notify_address *out)
{
    struct span from = SPAN_NONE, to = SPAN_NONE, password = u->login;
    for (struct span query = u->query; query.len;) {
        struct span value = span_cut(&query, '&'), name = span_cut(&value, '=');
        struct span *field = span_is(name, "from") ? &from : span_is(name, "to") ? &to : NULL;
        if (!field || field->data)
            return "an e-mail URL takes `from` and `to`, once each: " MAIL_FORM;
        *field = decode(value, arena);
    }
    if (u->path.len)
        return "an e-mail URL has no path; in a password, write a slash as %2F";
    if (!is_mailbox(from))
        return "an e-mail URL needs one plain address as `from`: " MAIL_FORM;
    if (!are_mailboxes(to))
        return arena_format(arena,
                            "an e-mail URL needs 1 to %d plain addresses as `to`: " MAIL_FORM,
                            NOTIFY_RECIPIENTS_MAX);
    struct span user = decode(span_cut(&password, ':'), arena);
    password = decode(password, arena);
    if (u->has_login && (!user.len || !password.len || ascii_has_control_char(user) ||
                         ascii_has_control_char(password)))
        return "the URL's login needs a user and a password, without control characters";
    struct buf url;
    buf_open(&url, arena->alloc);
    buf_format(&url, "%.*s://", SPAN_ARG(u->scheme));
    if (u->has_login) {
        percent_encode(user, "", &url);
        buf_u8(&url, ':');
        percent_encode(password, "", &url);
        buf_u8(&url, '@');
    }
    buf_span(&url, u->hosts);
    out->url = arena_text(arena, buf_all(&url));
    buf_close_wiped(&url);
    out->mail_from = arena_text(arena, from);
    out->mail_to = out->shown = arena_text(arena, to);
    return NULL;
}

static const char *parse_http(const struct url *u, struct arena *arena, struct notify_address *out)
{
    if (u->has_login)
        return "the URL has a login, which only an e-mail URL can have; remove it";
    /* Unless it is asked to wait, Discord reports success for a message that it then drops. */
    bool adds_wait = out->kind == NOTIFY_DISCORD && !span_contains(u->query, SPAN("wait=true"));
    const char *wait = span_contains(u->target, SPAN("?")) ? "&wait=true" : "?wait=true";
    out->url = arena_format(arena, "%.*s://%.*s%.*s%s", SPAN_ARG(u->scheme), SPAN_ARG(u->hosts),
                            SPAN_ARG(u->target), adds_wait ? wait : "");
    out->shown = arena_text(arena, u->hosts);
    return NULL;
}

static const char *choose_kind(struct span name, bool is_mail, struct notify_address *out)
{
    enum notify_kind by_host = kind_of_host(out->host);
    out->is_vendors = !is_mail && by_host != NOTIFY_WEBHOOK && out->port == 443;
    out->kind = is_mail ? NOTIFY_EMAIL : by_host;
    if (!name.len)
        return NULL;
    for (out->kind = 0; !span_is(name, kind_names[out->kind]);)
        if (++out->kind == NOTIFY_KINDS)
            return "the kind must be slack, mattermost, teams, discord, google-chat, email or "
                   "webhook";
    if (is_mail != (out->kind == NOTIFY_EMAIL))
        return "the kind does not fit the URL: email needs smtp:// or smtps://, and the others "
               "https://";
    return NULL;
}

const char *notify_parse_url(struct span url, struct span kind, struct arena *arena,
                             struct notify_address *out)
{
    struct url u;
    struct span host;
    *out = (struct notify_address){ 0 };
    if (url.len > NOTIFY_URL_MAX)
        return arena_format(arena, "the URL has more than %d bytes", NOTIFY_URL_MAX);
    if (!url_parse(url, &u))
        u.scheme = SPAN_NONE;
    u.scheme = ascii_lower_copy(u.scheme, arena);
    out->port = span_is(u.scheme, "https")   ? 443
                : span_is(u.scheme, "http")  ? 80
                : span_is(u.scheme, "smtps") ? 465
                : span_is(u.scheme, "smtp")  ? 25
                                             : 0;
    if (!out->port)
        return "the URL must begin with https://, or for e-mail with smtp:// or smtps://";
    if (!consists_of(url, LETTERS_AND_DIGITS "-._~:/?[]@!$&'()*+,;=%"))
        return "the URL has a space, a # or another character that must be written as %XX";
    bool is_mail = u.scheme.data[0] == 's', bracketed = span_starts(u.hosts, SPAN("["));
    if (!url_parse_host(u.hosts, &host, &out->port) || host.len > HOST_MAX ||
        !consists_of(host, bracketed ? "0123456789abcdefABCDEF:." : LETTERS_AND_DIGITS "._-"))
        return "the URL's host or port is malformed; in a password, write / as %2F and ? as %3F";
    out->host = arena_text(arena, ascii_lower_copy(host, arena));
    const char *error = choose_kind(kind, is_mail, out);
    return error ? error : is_mail ? parse_mail(&u, arena, out) : parse_http(&u, arena, out);
}
