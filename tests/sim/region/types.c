/* Values that merge. The oracle states each type as a function of the operations that a vector
 * covers, and of what each of them had seen. There is one key of each type. */
#include <stdio.h>
#include <stdlib.h>
#include "sim.h"

enum { ELEMENTS = 3 };

static struct span key_of(int type)
{
    static const char *const keys[REGION_TYPES] = { "",     "tc/k", "tb/k", "te/k",
                                                    "ts/k", "tf/k", "tx/k", "tn/k" };
    return span_text(keys[type]);
}

void types_share(void)
{
    for (int type = 1; type < REGION_TYPES; type++)
        CHECK(!change(A, (struct region_change){ .kind = REGION_CHANGE_RULE,
                                                 .prefix = span_of(key_of(type).data, 3),
                                                 .rule_kind = REGION_REPLICATED,
                                                 .rule_type = (uint8_t)type }));
}

const char *typed_shown(int i, int type)
{
    const struct kv_version *v = kv_get(world.sites[i].machine.kv, key_of(type), 0);
    return v ? arena_text(&world.scratch, kv_value(v)) : "";
}

enum err typed_put(int i, int type, const char *text, int amount)
{
    struct write *w = &world.writes[world.n_writes];
    struct request r = { .type = REQUEST_DELETE, .del.key = key_of(type) };
    char name[16];
    CHECK(world.n_writes < WRITES_MAX);
    snprintf(name, sizeof(name), "w%d", world.n_writes);
    site_flush(i);
    *w = (struct write){ .group = 1,
                         .type = type,
                         .amount = amount,
                         .deletes = { !text },
                         .saw = world.sites[i].disk.known };
    if (text)
        r = (struct request){ .type = REQUEST_PUT,
                              .put = { .key = key_of(type), .value = span_text(text) } };
    int best = atoi(typed_shown(i, type));
    if (!*typed_shown(i, type) || (amount > best) == (type == REGION_TYPE_MAX))
        best = amount;
    r.author = span_text(name);
    enum err err = site_request(i, r).err;
    trace("%c: %s %s: %s, now %s", 'a' + i, (const char *)key_of(type).data,
          text ? text : "deleted", err_code(err), typed_shown(i, type));
    if (type >= REGION_TYPE_MAX) /* such a write confirms the best value that its region has */
        w->amount = best;
    world.n_writes += w->number > 0;
    return err;
}

/* A sibling in place of all that are shown. */
static void write_sibling(int i, int value, struct buf *b)
{
    const char *comma = "";
    buf_format(b, "{\"value\":%d,\"replaces\":[", value);
    for (const char *at = typed_shown(i, REGION_TYPE_SIBLINGS); (at = strstr(at, "\"id\":"));
         comma = ",") {
        at += strlen("\"id\":");
        buf_format(b, "%s%.*s", comma, (int)strcspn(at, ","), at);
    }
    buf_text(b, "]}");
}

void typed_random(int i)
{
    site_flush(i);
    /* During a comparison nobody can say what a removal has seen. */
    bool vague = region_is_catching_up(site_state(i), 1) && !world.branched;
    int type = 1 + pick(vague || pick(2) ? REGION_TYPE_BOUNDED : REGION_TYPES - 1),
        amount = pick(19) - 9;
    struct buf b;
    buf_open(&b, &world.heap);
    if (type == REGION_TYPE_BOUNDED && !pick(3)) {
        buf_format(&b, "{\"give\":%d,\"to\":\"%c\"}", 1 + pick(5), 'a' + pick(3));
        amount = 0;
    } else if (type <= REGION_TYPE_BOUNDED) {
        buf_format(&b, "{\"add\":%d}", amount);
    } else if (type == REGION_TYPE_SET) {
        amount = (1 + pick(ELEMENTS)) * (pick(3) ? 1 : -1);
        buf_format(&b, "{\"%s\":[\"%d\"]}", amount > 0 ? "add" : "remove", abs(amount));
    } else if (type == REGION_TYPE_SIBLINGS) {
        write_sibling(i, amount = world.n_writes, &b);
    } else {
        buf_format(&b, "%d", amount);
    }
    typed_put(i, type, !vague && !pick(6) ? NULL : arena_text(&world.arena, buf_all(&b)), amount);
    buf_close(&b);
}

/* ---- the oracle ---- */

struct operations {
    const struct write *items[WRITES_MAX];
    int n;
};

static bool cancels(const struct write *later, const struct write *w)
{
    return set_has(&later->saw, (int)(w - world.writes)) &&
           (later->deletes[0] || w->type == REGION_TYPE_SIBLINGS ||
            (w->type == REGION_TYPE_SET && later->amount == -w->amount));
}

/* Those that the vector covers, and that no covered one has seen and cancelled. */
static void standing(int i, int type, struct operations *out)
{
    struct operations all;
    all.n = out->n = 0;
    for (const struct write *w = world.writes; w < world.writes + world.n_writes; w++)
        if (w->type == type &&
            w->number <=
                version_vector_get(region_applied_version_vector(site_state(i), 1), w->origin))
            all.items[all.n++] = w;
    for (int j = 0; j < all.n; j++) {
        bool stands = !all.items[j]->deletes[0];
        for (int k = j + 1; k < all.n && stands; k++)
            stands = !cancels(all.items[k], all.items[j]);
        if (stands)
            out->items[out->n++] = all.items[j];
    }
}

static void check_counter(const struct operations *ops, const char *text)
{
    int sum = 0;
    for (int j = 0; j < ops->n; j++)
        sum += ops->items[j]->amount;
    MUST(atoi(text + (text[0] == '{' ? strlen("{\"value\":") : 0)) == sum, "P3");
}

static void check_set(const struct operations *ops, const char *text)
{
    for (int element = 1; element <= ELEMENTS; element++) {
        bool there = false;
        for (int j = 0; j < ops->n; j++)
            there = there || ops->items[j]->amount == element;
        MUST(there == (strchr(text, '0' + element) != NULL), "P3");
    }
}

static void check_siblings(const struct operations *ops, const char *text)
{
    char wanted[32];
    int n = 0;
    for (const char *at = text; *at; at++)
        n += *at == '{';
    MUST(n == ops->n, "P3");
    for (int j = 0; j < ops->n; j++) {
        snprintf(wanted, sizeof(wanted), "\"value\":%d}", ops->items[j]->amount);
        MUST(strstr(text, wanted), "P3");
    }
}

static void check_winner(const struct operations *ops, int type, const char *text)
{
    const struct write *best = ops->items[0];
    for (int j = 1; j < ops->n; j++) {
        const struct write *w = ops->items[j];
        bool earlier = w->hlc != best->hlc ? w->hlc < best->hlc : w->origin < best->origin;
        if (type == REGION_TYPE_FIRST ? earlier
                                      : (w->amount > best->amount) == (type == REGION_TYPE_MAX))
            best = w;
    }
    MUST(atoi(text) == best->amount, "P3");
}

void types_check(int i)
{
    struct operations ops;
    if (!site_in(i, 1) || region_is_catching_up(site_state(i), 1))
        return;
    for (int type = 1; type < REGION_TYPES; type++) {
        const char *text = typed_shown(i, type);
        standing(i, type, &ops);
        MUST(type == REGION_TYPE_SET || (ops.n > 0) == (text[0] != 0), "P3");
        MUST(type != REGION_TYPE_BOUNDED || !strchr(text, '-'), "P13");
        if (type <= REGION_TYPE_BOUNDED)
            check_counter(&ops, text);
        else if (type == REGION_TYPE_SET)
            check_set(&ops, text);
        else if (type == REGION_TYPE_SIBLINGS)
            check_siblings(&ops, text);
        else if (ops.n)
            check_winner(&ops, type, text);
    }
}

bool types_equal(int i, int j)
{
    for (int type = 1; type < REGION_TYPES; type++)
        if (strcmp(typed_shown(i, type), typed_shown(j, type)) != 0) {
            trace("%c has %s, %c has %s", 'a' + i, typed_shown(i, type), 'a' + j,
                  typed_shown(j, type));
            return false;
        }
    return true;
}
