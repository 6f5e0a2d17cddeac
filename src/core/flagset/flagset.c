#include "core/flagset/flagset_int.h"
#include "base/check.h"
#include "base/format.h"
#include "core/flag/flag_int.h"
#include "core/flagset/segment.h"
#include "wire/protobuf/protobuf.h"

/* ---- keys ---- */

bool flagset_key_split(struct span key, struct span *environment, struct span *name)
{
    static const struct span root = { (const uint8_t *)FLAGSET_FLAGS, sizeof(FLAGSET_FLAGS) - 1 };
    if (!span_starts(key, root) || segment_is_key(key))
        return false;
    struct span rest = span_from(key, root.len);
    const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
    if (!slash)
        return false;
    *environment = span_of(rest.data, (size_t)(slash - rest.data));
    *name = span_from(rest, environment->len + 1);
    return utf8_valid(*name);
}

static struct span joined(struct arena *arena, struct span root, struct span environment,
                          const char *between, struct span name)
{
    size_t gap = strlen(between), len = root.len + environment.len + gap + name.len;
    uint8_t *p = arena_alloc(arena, len + 1), *at = p;
    struct span parts[4] = { root, environment, span_of(between, gap), name };
    for (int i = 0; i < 4; i++) {
        if (parts[i].len)
            memcpy(at, parts[i].data, parts[i].len);
        at += parts[i].len;
    }
    return span_of(p, len);
}

struct span flagset_key(struct arena *arena, struct span environment, struct span name)
{
    return joined(arena, SPAN(FLAGSET_FLAGS), environment, "/", name);
}

struct span flagset_shared_key(struct arena *arena, struct span environment)
{
    return joined(arena, SPAN(FLAGSET_SHARED), environment, "", SPAN_NONE);
}

bool flagset_parse_selector(struct span s, struct span *environment, enum flagset_hash *hash)
{
    while (s.len) {
        const uint8_t *comma = memchr(s.data, ',', s.len);
        struct span part = span_of(s.data, comma ? (size_t)(comma - s.data) : s.len);
        s = span_from(s, part.len + (comma != NULL));
        if (span_starts(part, SPAN("flagSetId=")))
            *environment = span_from(part, sizeof("flagSetId=") - 1);
        else if (span_is(part, "bucketing=flagd3") || span_is(part, "bucketing=flagd2"))
            *hash = part.data[part.len - 1] == '3' ? FLAGSET_FLAGD3 : FLAGSET_FLAGD2;
        else if (!part.len || memchr(part.data, '=', part.len))
            return false;
        else
            *environment = part;
    }
    return true;
}

/* ---- one flag ---- */

static struct entry *entry_new(struct flagsets *f, struct span name, int64_t revision)
{
    struct entry *e = mem_zero(f->alloc, sizeof(*e) + name.len);
    memcpy(e + 1, name.len ? name.data : (const uint8_t *)"", name.len);
    e->name = span_of(e + 1, name.len);
    e->revision = revision;
    arena_open(&e->arena, f->alloc);
    return e;
}

static void entry_clear(struct entry *e)
{
    arena_close(&e->arena);
    e->compiled = false;
    e->flag = NULL;
    e->stable = (struct flagset_period){ 0 };
}

static void entry_free(struct flagsets *f, struct entry *e)
{
    arena_close(&e->arena);
    mem_free(f->alloc, e, sizeof(*e) + e->name.len);
}

/* The first place whose name is not below; whether it is that name. */
static bool place_of(const struct flagset *s, struct span name, size_t *out)
{
    size_t low = 0, high = s->entries.n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (span_compare(s->entries.items[middle]->name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *out = low;
    return low < s->entries.n && span_equal(s->entries.items[low]->name, name);
}

static const struct kv_version *find_version(const struct flagset *s, struct span name,
                                             size_t *level)
{
    for (size_t i = 0; i < s->n_levels; i++) {
        struct span key = flagset_key(&s->all->spare, s->levels[i], name);
        const struct kv_version *v = kv_get(s->kv, key, 0);
        *level = i;
        if (v)
            return v;
    }
    return NULL;
}

const struct kv_version *flagset_find(struct flagset *s, struct span name, size_t *level)
{
    size_t unused;
    return find_version(s, name, level ? level : &unused);
}

struct span flagset_definition(const struct flagset *s, struct span name)
{
    size_t level;
    const struct kv_version *v = find_version(s, name, &level);
    for (size_t i = 0; v && s->all->serve && i <= level; i++) {
        struct span key = flagset_key(&s->all->spare, s->levels[i], name);
        const struct kv_version *served =
            s->all->serve(s->all->serve_context, s->kv, key, i == level ? v : NULL);
        if (served)
            return kv_value(served);
    }
    return v ? kv_value(v) : SPAN_NONE;
}

static const struct flag *compile(struct flagset *s, struct span name, struct span definition,
                                  struct arena *arena, char **why)
{
    const struct flag *flag;
    char fault[FLAG_WHY_MAX] = "";
    *why = NULL;
    ++*s->all->counts.compiled;
    flagset_load_segments(s, definition);
    struct span withheld = flagset_find_withheld(s, name, definition);
    enum err e = flag_compile(name, arena_copy(arena, definition), withheld.len ? NULL : s->rules,
                              arena, &flag, fault);
    if (e == ERR_OK && (!withheld.len || flag->disabled || flag->killed))
        return flag;
    struct span text = span_text(fault[0] ? fault : "the definition is too large");
    if (withheld.len)
        text = ARENA_JOIN(arena, SPAN("the segment "), withheld,
                          SPAN(" is no longer shared; remove it from the rules"));
    *why = arena_text(arena, text);
    return NULL;
}

static const struct flag *flag_of(struct flagset *s, struct entry *e)
{
    if (!e->compiled) {
        struct span definition = flagset_definition(s, e->name);
        CHECK(definition.data); /* what is deleted is told */
        arena_open_sized(&e->arena, s->all->alloc, 320 + 4 * definition.len); /* most fit */
        e->flag = compile(s, e->name, definition, &e->arena, &e->why);
        e->compiled = true;
    }
    return e->flag;
}

size_t flagset_uncompiled_bytes(const struct flagset *s, size_t i)
{
    const struct entry *e = s->entries.items[i];
    return e->compiled ? 0 : flagset_definition(s, e->name).len;
}

/* Of one that is not kept, for this question alone. */
static const struct flag *flag_behind(struct flagset *s, struct span name, char **why)
{
    struct arena *spare = &s->all->spare;
    struct span definition = s->over ? flagset_definition(s, name) : SPAN_NONE;
    *why = NULL;
    if (!definition.data)
        return NULL;
    s->uncached_bytes += definition.len;
    return compile(s, arena_copy(spare, name), definition, spare, why);
}

const struct flag *flagset_flag(struct flagset *s, struct span name, const char **why)
{
    size_t i;
    char *reason = NULL;
    struct entry *e = place_of(s, name, &i) ? s->entries.items[i] : NULL;
    const struct flag *flag = e ? flag_of(s, e) : flag_behind(s, name, &reason);
    *why = e ? e->why : reason;
    return flag;
}

bool flagset_sound(struct flagset *s, struct span name)
{
    const char *why;
    return flagset_flag(s, name, &why);
}

struct shared_rules *flagset_shared_rules(struct flagset *s)
{
    return s->rules;
}

const struct fval *flagset_shared(const struct flagset *s)
{
    return &s->shared;
}

/* ---- sets ---- */

static void set_free(struct flagset *s)
{
    struct flagsets *f = s->all;
    for (size_t i = 0; i < s->entries.n; i++)
        entry_free(f, s->entries.items[i]);
    VEC_CLOSE(&s->entries, f->alloc);
    for (int i = 0; i < FLAGSET_HASHES; i++)
        buf_close(&s->document[i]);
    buf_close(&s->part.text);
    arena_close(&s->arena);
    mem_free(f->alloc, s, sizeof(*s));
    f->n--;
}

/* The rules that one environment shares; NULL: none. */
static const struct fval *shared_by(struct flagset *s, struct span environment)
{
    struct fval *all = ARENA_NEW(&s->arena, struct fval);
    char why[FLAG_WHY_MAX];
    const struct kv_version *v = kv_get(s->kv, flagset_shared_key(&s->all->spare, environment), 0);
    const struct fval *rules = NULL;
    if (v && fval_read(arena_copy(&s->arena, kv_value(v)), &s->arena, all, why) == ERR_OK &&
        all->type == FVAL_OBJECT)
        rules = fval_find(all, SPAN("$evaluators"));
    return rules && rules->type == FVAL_OBJECT ? rules : NULL;
}

/* Of all levels, each name from the nearest that has it. */
static void take_shared(struct flagset *s)
{
    s->shared = (struct fval){ .type = FVAL_OBJECT };
    for (size_t i = 0; i < s->n_levels; i++) {
        const struct fval *rules = shared_by(s, s->levels[i]);
        uint32_t n = s->shared.n;
        if (!rules || !n) {
            s->shared = rules ? *rules : s->shared;
            continue;
        }
        struct fval_member *both = ARENA_ARRAY(&s->arena, struct fval_member, n + rules->n);
        struct fval merged = { .type = FVAL_OBJECT, .n = n, .members = both };
        const struct shared_rules *nearer = shared_rules_open(&s->shared, &s->all->spare);
        memcpy(both, s->shared.members, n * sizeof(*both));
        for (uint32_t k = 0; k < rules->n; k++)
            if (shared_rules_find(nearer, rules->members[k].name) < 0)
                both[merged.n++] = rules->members[k];
        s->shared = fval_make_object(both, merged.n, &s->arena);
    }
}

/* What a level has that no nearer one does. */
static void take_flags(struct flagset *s, struct span environment)
{
    struct flagsets *f = s->all;
    struct span root = flagset_key(&f->spare, environment, SPAN_NONE);
    struct kv_range all = { .key = root,
                            .range_end = kv_prefix_end(root, &f->spare),
                            .limit = FLAGSET_FLAGS_MAX,
                            .keys_only = true };
    struct kv_range_result r;
    enum err e = kv_range(s->kv, &all, &f->spare, &r);
    CHECK(e == ERR_OK); /* the newest revision is never compacted */
    struct entry **nearer = ARENA_ARRAY(&f->spare, struct entry *, s->entries.n + 1);
    size_t n = s->entries.n, at = 0;
    if (n)
        memcpy(nearer, s->entries.items, n * sizeof(struct entry *));
    s->entries.n = 0;
    VEC_RESERVE(&s->entries, f->alloc, n + r.n);
    for (size_t i = 0; i < r.n; i++) {
        struct span name = span_from(kv_key(r.items[i]), root.len);
        if (!utf8_valid(name) || segment_is_key(kv_key(r.items[i])))
            continue; /* JSON cannot express a name that is not UTF-8. */
        while (at < n && span_compare(nearer[at]->name, name) < 0)
            s->entries.items[s->entries.n++] = nearer[at++];
        if (at == n || !span_equal(nearer[at]->name, name))
            s->entries.items[s->entries.n++] = entry_new(f, name, r.items[i]->mod_revision);
    }
    while (at < n)
        s->entries.items[s->entries.n++] = nearer[at++];
    s->over = s->over || r.more || s->entries.n > FLAGSET_FLAGS_MAX;
    while (s->entries.n > FLAGSET_FLAGS_MAX)
        entry_free(f, s->entries.items[--s->entries.n]);
}

static struct flagset *set_new(struct flagsets *f, const struct kv *kv, struct span environment)
{
    struct flagset *s = mem_zero(f->alloc, sizeof(*s));
    s->all = f;
    s->kv = kv;
    s->generation = ++f->generation;
    arena_open(&s->arena, f->alloc);
    for (int i = 0; i < FLAGSET_HASHES; i++)
        buf_open(&s->document[i], f->alloc);
    buf_open(&s->part.text, f->alloc);
    s->environment = s->levels[0] = arena_copy(&s->arena, environment);
    s->n_levels = f->chain ? f->chain(kv, s->environment, &s->arena, s->levels) : 1;
    CHECK(s->n_levels > 0 && s->n_levels <= FLAGSET_LEVELS_MAX);
    take_shared(s);
    flagset_take_segments(s);
    for (size_t i = 0; i < s->n_levels; i++)
        take_flags(s, s->levels[i]);
    f->n++;
    return s;
}

static struct flagset **find_set(struct flagsets *f, struct span environment)
{
    struct flagset **at = &f->first;
    while (*at && !span_equal((*at)->environment, environment))
        at = &(*at)->next;
    return at;
}

static void drop(struct flagset **at)
{
    struct flagset *s = *at;
    *at = s->next;
    set_free(s);
}

/* The last in the list goes until there is room; the first may be too large alone. */
static void make_room(struct flagsets *f)
{
    while (f->first && (f->n >= FLAGSETS_MAX || f->alloc->used > f->bytes_max)) {
        struct flagset **last = &f->first;
        while ((*last)->next)
            last = &(*last)->next;
        drop(last);
        ++*f->counts.evicted;
    }
}

struct flagset *flagsets_get(struct flagsets *f, const struct kv *kv, struct span environment)
{
    arena_reset(&f->spare);
    if (f->alloc->used > f->bytes_max || (f->n == FLAGSETS_MAX && !*find_set(f, environment)))
        make_room(f);
    struct flagset **at = find_set(f, environment), *s = *at;
    if (s)
        *at = s->next;
    else
        s = set_new(f, kv, environment);
    s->kv = kv;
    s->next = f->first;
    f->first = s;
    return s;
}

struct flagsets *flagsets_open(struct alloc *alloc, size_t bytes_max, struct flagset_counts counts,
                               flagset_chain *chain)
{
    struct flagsets *f = mem_zero(alloc, sizeof(*f));
    f->alloc = alloc;
    f->bytes_max = bytes_max;
    f->counts = counts;
    f->chain = chain;
    arena_open(&f->spare, alloc);
    f->scratch = mem_alloc(alloc, FLAG_SCRATCH_BYTES);
    return f;
}

void flagsets_serve(struct flagsets *f, flagset_serve *serve, const void *context)
{
    CHECK(!f->first);
    f->serve = serve;
    f->serve_context = context;
}

void flagsets_count_in(struct flagsets *f, struct usage_table *usage)
{
    CHECK(!f->first);
    f->usage = usage;
}

void flagsets_seed(struct flagsets *f, uint64_t seed)
{
    f->random.state = seed;
}

static void end_epoch(struct flagsets *f, struct flagset_change c)
{
    struct recent_change *r = &f->recent[f->epoch++ % RECENT_CHANGES];
    *r = (struct recent_change){ .is_segment = c.is_segment };
    if (!c.environment.len || c.environment.len + c.name.len > sizeof(r->text))
        return;
    r->environment_len = (uint8_t)c.environment.len;
    r->name_len = (uint8_t)c.name.len;
    memcpy(r->text, c.environment.data, c.environment.len);
    if (c.name.len)
        memcpy(r->text + c.environment.len, c.name.data, c.name.len);
}

struct flagset_change flagsets_change_after(const struct flagsets *f, uint64_t epoch)
{
    const struct recent_change *r = &f->recent[epoch % RECENT_CHANGES];
    CHECK(epoch < f->epoch);
    if (f->epoch - epoch > RECENT_CHANGES)
        return (struct flagset_change){ .is_segment = false };
    return (struct flagset_change){ span_of(r->text, r->environment_len),
                                    span_of(r->text + r->environment_len, r->name_len),
                                    r->is_segment };
}

void flagsets_forget(struct flagsets *f)
{
    end_epoch(f, (struct flagset_change){ .is_segment = false });
    while (f->first)
        drop(&f->first);
}

void flagsets_close(struct flagsets *f)
{
    flagsets_forget(f);
    CHECK(f->n == 0);
    arena_close(&f->spare);
    mem_free(f->alloc, f->scratch, FLAG_SCRATCH_BYTES);
    mem_free(f->alloc, f, sizeof(*f));
}

size_t flagsets_count(const struct flagsets *f)
{
    return f->n;
}

uint64_t flagsets_epoch(const struct flagsets *f)
{
    return f->epoch;
}

/* ---- changes ---- */

static void remove_at(struct flagset *s, size_t i)
{
    entry_free(s->all, s->entries.items[i]);
    s->entries.n--;
    memmove(s->entries.items + i, s->entries.items + i + 1,
            (s->entries.n - i) * sizeof(s->entries.items[0]));
}

static void insert_at(struct flagset *s, size_t i, struct entry *e)
{
    VEC_PUSH(&s->entries, s->all->alloc, e);
    memmove(s->entries.items + i + 1, s->entries.items + i,
            (s->entries.n - 1 - i) * sizeof(s->entries.items[0]));
    s->entries.items[i] = e;
}

static bool looks_through(const struct flagset *s, struct span environment)
{
    bool does = false;
    for (size_t i = 0; i < s->n_levels; i++)
        does = does || span_equal(s->levels[i], environment);
    return does;
}

/* As it is now, wherever it stands. False: the set has not all of its flags, so it is to be made
 * anew when one goes: another takes its place. */
static bool flag_changed(struct flagset *s, struct span name)
{
    size_t i, level;
    bool here = place_of(s, name, &i);
    const struct kv_version *now = find_version(s, name, &level);
    memset(s->documented, 0, sizeof(s->documented));
    s->generation = ++s->all->generation;
    s->stable = (struct flagset_period){ 0 };
    if (!now && s->over)
        return false;
    if (!now && here) {
        remove_at(s, i);
    } else if (here) {
        entry_clear(s->entries.items[i]);
        s->entries.items[i]->revision = now->mod_revision;
    } else if (now && (s->over || s->entries.n == FLAGSET_FLAGS_MAX)) {
        s->over = true;
    } else if (now) {
        insert_at(s, i, entry_new(s->all, name, now->mod_revision));
    }
    return true;
}

static void apply_change(struct flagsets *f, struct flagset_change c)
{
    bool is_flag = c.name.len && !c.is_segment;
    end_epoch(f, c);
    for (struct flagset **at = &f->first; *at;) {
        if (looks_through(*at, c.environment) && !(is_flag && flag_changed(*at, c.name)))
            drop(at);
        else
            at = &(*at)->next;
    }
}

void flagsets_flag_changed(struct flagsets *f, struct span key)
{
    struct flagset_change c = { .is_segment = false };
    if (flagset_key_split(key, &c.environment, &c.name))
        apply_change(f, c);
    arena_reset(&f->spare);
}

void flagsets_changed(struct flagsets *f, const struct kv_change *changes, size_t n)
{
    struct span shared = SPAN(FLAGSET_SHARED), records = SPAN(FLAGSET_ENVIRONMENTS);
    struct span own = SPAN("confman/env-own/"); /* One can come back with another parent. */
    if (!f->generation)                         /* There has never been a set. */
        return;
    for (size_t i = 0, flags = 0; i < n; i++) {
        struct span key = kv_key(changes[i].now), environment, name;
        /* Each flag moves the entries behind it, so after many it is cheaper to load anew. */
        if (flagset_key_split(key, &environment, &name))
            apply_change(f, (struct flagset_change){
                                environment, flags++ < KV_OPS_MAX ? name : SPAN_NONE, false });
        else if (segment_key_split(key, &environment, &name))
            apply_change(f, (struct flagset_change){ environment, name, true });
        else if (span_starts(key, shared))
            apply_change(f, (struct flagset_change){ .environment = span_from(key, shared.len) });
        else if (span_starts(key, records))
            apply_change(f, (struct flagset_change){ .environment = span_from(key, records.len) });
        else if (span_starts(key, own))
            apply_change(f, (struct flagset_change){ .environment = span_from(key, own.len) });
    }
    arena_reset(&f->spare);
}

/* ---- questions ---- */

size_t flagset_levels(const struct flagset *s)
{
    return s->n_levels;
}

struct span flagset_level(const struct flagset *s, size_t i)
{
    CHECK(i < s->n_levels);
    return s->levels[i];
}

size_t flagset_count(const struct flagset *s)
{
    return s->entries.n;
}

bool flagset_over(const struct flagset *s)
{
    return s->over;
}

size_t flagset_uncached_compiled_bytes(const struct flagset *s)
{
    return s->uncached_bytes;
}

uint64_t flagset_generation(const struct flagset *s)
{
    return s->generation;
}

struct span flagset_name(const struct flagset *s, size_t i)
{
    return s->entries.items[i]->name;
}

int64_t flagset_revision(const struct flagset *s, size_t i)
{
    return s->entries.items[i]->revision;
}

static const struct flag *use(struct flagset *s, struct entry *e)
{
    if (s->counting_ms && !e->usage)
        e->usage = usage_record_of(s->all->usage, s->environment, e->name);
    if (s->counting_ms)
        usage_count(e->usage, 1, s->counting_ms);
    return flag_of(s, e);
}

static const struct flag *use_uncached(struct flagset *s, struct span name, char **why)
{
    const struct flag *flag = flag_behind(s, name, why);
    if (s->counting_ms && (flag || *why))
        usage_count(usage_record_of(s->all->usage, s->environment, name), 1, s->counting_ms);
    return flag;
}

static void begin_counting(struct flagset *s, const struct flag_context *c)
{
    s->counting_ms = c->explain || !s->all->usage ? 0 : c->now_ms;
}

static const struct flag *find(void *user, struct span name)
{
    struct flagset *s = user;
    char *why;
    size_t i;
    return place_of(s, name, &i) ? use(s, s->entries.items[i]) : use_uncached(s, name, &why);
}

static void answer(struct flagset *s, const struct flag *flag, const char *why,
                   struct flag_context *c, struct flag_result *out)
{
    ++*s->all->counts.evaluated;
    c->environment = s->environment;
    c->find = find;
    c->user = s;
    c->scratch = s->all->scratch;
    c->alloc = s->all->alloc;
    c->random = &s->all->random;
    if (flag)
        flag_evaluate(flag, c, out);
    else
        *out = (struct flag_result){ .reason = FLAG_FAILED, .error = FLAG_PARSE, .detail = why };
}

static void evaluate(struct flagset *s, size_t i, struct flag_context *c, struct flag_result *out)
{
    struct entry *e = s->entries.items[i];
    CHECK(i < s->entries.n);
    begin_counting(s, c);
    const struct flag *flag = use(s, e);
    answer(s, flag, e->why, c, out);
    s->counting_ms = 0;
}

static void prefetch(const void *at, size_t bytes)
{
    for (size_t i = 0; i < bytes; i += 64)
        __builtin_prefetch((const void *)((uintptr_t)at + i));
}

/* Who asks by number goes through all, and thousands of flags do not fit the processor's cache. */
void flagset_evaluate(struct flagset *s, size_t i, struct flag_context *c, struct flag_result *out)
{
    if (i + 4 < s->entries.n) {
        const struct entry *soon = s->entries.items[i + 2];
        prefetch(s->entries.items[i + 4], sizeof(*soon) + 16);
        prefetch(soon->usage, 160);
        if (soon->flag) /* its definition stands before it, and its rule behind */
            prefetch((const void *)((uintptr_t)soon->flag - 192), 1024);
    }
    evaluate(s, i, c, out);
}

void flagset_try(struct flagset *s, struct span name, struct span definition,
                 struct flag_context *c, struct flag_result *out)
{
    char *why;
    const struct flag *flag = compile(s, name, definition, &s->all->spare, &why);
    answer(s, flag, why, c, out);
}

bool flagset_evaluate_named(struct flagset *s, struct span name, struct flag_context *c,
                            struct flag_result *out)
{
    size_t i;
    char *why;
    if (place_of(s, name, &i)) {
        evaluate(s, i, c, out);
        return true;
    }
    begin_counting(s, c);
    const struct flag *flag = use_uncached(s, name, &why);
    if (flag || why)
        answer(s, flag, why, c, out);
    s->counting_ms = 0;
    return flag || why;
}
