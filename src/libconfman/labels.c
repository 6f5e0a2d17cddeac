/* Builds the X-Confman-Client header, whose labels let the server decide in which wave of a rollout
 * this client gets a change. It is sent with every request. */
#include <stdlib.h>
#include "libconfman/confman_int.h"
#include "libconfman/run_labels.h"
#include "wire/protobuf/protobuf.h"

static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./~";

static bool add_label(struct buf *header, struct span name, struct span value)
{
    char text[NAME_MAX_BYTES + 1] = "";
    if (!name.len || name.len > NAME_MAX_BYTES || value.len > NAME_MAX_BYTES ||
        !utf8_valid(value) || strspn((const char *)name.data, plain) < name.len)
        return false;
    memcpy(text, value.data, value.len);
    buf_format(header, "; %.*s=", SPAN_ARG(name));
    path_escape(header, text);
    return true;
}

/* Adds a list such as "zone=a,tier=canary". Newlines separate labels just as commas do. */
static bool add_list(struct buf *header, const char *list)
{
    for (size_t len; list && *list; list += len + (list[len] != 0)) {
        size_t equals = strcspn(list, "=,\r\n");
        len = strcspn(list, ",\r\n");
        if (!http_trim(span_of(list, len)).len)
            continue;
        if (equals == len || !add_label(header, http_trim(span_of(list, equals)),
                                        http_trim(span_of(list + equals + 1, len - equals - 1))))
            return false;
    }
    return true;
}

static bool fits(struct span header)
{
    size_t labels = 1;
    for (size_t i = 0; i < header.len; i++)
        labels += header.data[i] == ';';
    return labels <= LABELS_MAX && header.len <= LABELS_BYTES_MAX;
}

/* Builds the header's labels. Returns an error message, or NULL. The order matters: if two labels
 * have the same name, the server uses the first. */
const char *labels_init_from_options(struct confman *c, const char *given, const char *host)
{
    path_escape(&c->labels, c->name[0] ? c->name : "program");
    add_label(&c->labels, SPAN("instance"), span_text(c->instance));
    if (!add_list(&c->labels, given))
        return "labels must be NAME=VALUE,...; a name has letters, digits and ._~/-, a value at "
               "most 128 bytes of UTF-8";
    if (!add_list(&c->labels, secure_getenv("CONFMAN_LABELS")))
        return "CONFMAN_LABELS must be NAME=VALUE,...; a name has letters, digits and ._~/-, a "
               "value at most 128 bytes of UTF-8";
    add_label(&c->labels, SPAN("host"), span_text(host));
    if (!fits(buf_all(&c->labels)))
        return "there are more than 29 labels, or 2048 bytes of them";
    /* Add a random boot_id label if it fits. It stays the same across reconnections, so a rollout
     * can tell from a new value that the application has restarted. */
    size_t without = c->labels.len;
    buf_format(&c->labels, "; boot_id=%08x", (unsigned)(c->random >> 16));
    if (!fits(buf_all(&c->labels)))
        c->labels.len = without;
    return NULL;
}

bool labels_merge_from_server(struct confman *c, struct span more)
{
    size_t before = c->labels.len;
    for (size_t i = 0; i < more.len; i++)
        if (more.data[i] < ' ' || more.data[i] > '~')
            return false;
    if (span_starts(more, SPAN("; ")))
        buf_span(&c->labels, more);
    if (!fits(buf_all(&c->labels)))
        c->labels.len = before;
    return c->labels.len > before;
}

static bool describes_unit(struct span name)
{
    return !span_is(name, "boot_id") && !span_is(name, "restarts") && !span_is(name, "passive") &&
           !span_starts(name, SPAN("run.")) && name.len + SPAN("run.").len <= NAME_MAX_BYTES;
}

void labels_for_program(struct confman *c, struct buf *list)
{
    size_t n = 0;
    for (size_t i = 0; i < list->len; i++)
        n += list->data[i] == ',' || list->data[i] == '\n';
    monitor_enter(c->monitor);
    struct span rest = buf_all(&c->labels), name = SPAN("client"), value = span_cut(&rest, ';');
    while (name.len && n < LABELS_MAX / 2 && list->len < LABELS_BYTES_MAX / 4) {
        if (describes_unit(name) && value.len && value.len <= NAME_MAX_BYTES) {
            buf_format(list, "%srun.%.*s=%.*s", list->len ? "," : "", SPAN_ARG(name),
                       SPAN_ARG(value));
            n++;
        }
        value = http_trim(span_cut(&rest, ';'));
        name = span_cut(&value, '=');
    }
    monitor_leave(c->monitor);
}
