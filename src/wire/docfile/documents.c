/* Makes one document of a YAML file that has several: the ConfigMaps or objects of a Kubernetes
 * manifest, or else the documents that Spring Boot would apply, merged in order.
 *
 * A manifest with one ConfigMap gives its entries, and one with several gives CONFIGMAP/KEY.
 * Without a ConfigMap, or with the format "yaml", each object becomes KIND/NAME. Spring's documents
 * with on-cloud-platform are skipped. The documents of any other file are merged only if they give
 * no name two different values. */
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "wire/docfile/docfile_int.h"

enum { LISTED_BYTES_MAX = 200, PROPERTY_BYTES_MAX = 256, EXPRESSION_DEPTH_MAX = 32 };
/* Each profile is looked up in each document, so both are limited. */
enum { MERGED_DOCUMENTS_MAX = 1000, PROFILES_BYTES_MAX = 1024 };

static void list_add(struct buf *list, struct span name)
{
    if (list->len < LISTED_BYTES_MAX)
        buf_format(list, "%s%.*s", list->len ? ", " : "",
                   SPAN_ARG(utf8_truncate(name, DOCFILE_QUOTED_BYTES_MAX)));
    else if (list->data[list->len - 1] != '.')
        buf_text(list, ", ...");
}

static void set_json(struct docfile_reader *r, struct docfile_node *node, const struct jdoc *v)
{
    node->kind = NODE_JSON;
    node->text = jdoc_serialize(v, &r->scratch);
}

/* ---- Kubernetes ---- */

static struct span object_name(const struct jdoc *object)
{
    return jdoc_get_text(jdoc_get(object, "metadata"), "name");
}

static struct span object_label(struct docfile_reader *r, const struct jdoc *object)
{
    return ARENA_JOIN(&r->scratch, jdoc_get_text(object, "kind"), SPAN("/"), object_name(object));
}

static bool is_wanted(struct docfile_reader *r, const struct jdoc *object)
{
    struct span wanted = r->options.select;
    if (r->options.format == DOCFILE_CONFIGMAP && !docfile_is_configmap(object))
        return false;
    return !wanted.len || span_equal(wanted, object_name(object)) ||
           span_equal(wanted, object_label(r, object));
}

/* Adds a ConfigMap's entries as NAME/KEY to the same field of the ConfigMap `root`. */
static bool add_entries(struct docfile_reader *r, const struct jdoc *map, const char *field,
                        struct docfile_node *root)
{
    const struct jdoc *entries = jdoc_get(map, field);
    struct docfile_node *all = docfile_find_child(root, span_text(field));
    if (!entries || entries->type == JDOC_NULL)
        return true;
    if (entries->type != JDOC_OBJECT)
        return docfile_fail(r, NULL, "data and binaryData of a ConfigMap must be mappings");
    all = all ? all : docfile_add_child(r, root, span_text(field), NULL);
    for (uint32_t i = 0; all && i < entries->n; i++) {
        struct span name =
            ARENA_JOIN(&r->scratch, object_name(map), SPAN("/"), entries->items[i].name);
        struct docfile_node *node = docfile_add_child(r, all, name, NULL);
        if (!node)
            return false;
        set_json(r, node, &entries->items[i]);
    }
    return all != NULL;
}

static bool add_object(struct docfile_reader *r, struct jdoc *object, bool alone,
                       struct docfile_node *root)
{
    const char *secret = docfile_check_for_kubernetes_secret(&(struct docfile){ .root = object });
    if (secret)
        return docfile_fail(r, NULL, "%s", secret);
    if (!alone && (!object_name(object).len || object_name(object).len > PROPERTY_BYTES_MAX))
        return docfile_fail(r, NULL, "document %u lacks a valid metadata.name", object->place + 1);
    if (!alone && r->options.format == DOCFILE_CONFIGMAP)
        return add_entries(r, object, "data", root) && add_entries(r, object, "binaryData", root);
    struct docfile_node *node =
        alone ? root : docfile_add_child(r, root, object_label(r, object), NULL);
    if (node)
        set_json(r, node, object);
    return node != NULL;
}

static void add_text(struct docfile_reader *r, struct docfile_node *root, const char *name,
                     const char *text)
{
    struct docfile_node *node = docfile_add_child(r, root, span_text(name), NULL);
    if (node)
        docfile_set_value(r, node, NODE_STRING, span_text(text));
}

static bool read_manifest(struct docfile_reader *r, const struct jdoc *all, struct buf *skipped,
                          struct docfile_node *root)
{
    bool configmaps = r->options.format == DOCFILE_CONFIGMAP;
    size_t n = 0;
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++) {
        if (is_wanted(r, v))
            n++;
        else
            list_add(skipped, object_label(r, v));
    }
    if (!n)
        return docfile_fail(r, NULL, "there is no %s to import; the file has %.*s",
                            configmaps ? "such ConfigMap" : "such object",
                            SPAN_ARG(buf_all(skipped)));
    if (n > 1 && configmaps) {
        add_text(r, root, "apiVersion", "v1");
        add_text(r, root, "kind", "ConfigMap");
    }
    for (struct jdoc *v = all->items; v < all->items + all->n; v++)
        if (is_wanted(r, v) && !add_object(r, v, n == 1, root))
            return false;
    if (n > 1)
        docfile_warn(r, NULL, "the configs are named %s; to import one object, give --select NAME",
                     configmaps ? "CONFIGMAP/KEY" : "KIND/NAME");
    if (skipped->len && !r->options.select.len)
        docfile_warn(r, NULL, "only ConfigMaps are imported, not %.*s", SPAN_ARG(buf_all(skipped)));
    return true;
}

/* ---- Spring's profiles ---- */

/* Finds a property, whose name the file may split into mappings at any of its dots. */
static const struct jdoc *find_property(const struct jdoc *v, struct span name)
{
    const struct jdoc *found = jdoc_member(v, name);
    for (size_t i = 0; v && !found && i < name.len; i++)
        if (name.data[i] == '.')
            found = find_property(jdoc_member(v, span_of(name.data, i)), span_from(name, i + 1));
    return found;
}

/* Returns a document's profile expression, or NULL. The second name is of Spring Boot 2.3. */
static const struct jdoc *find_condition(const struct jdoc *document)
{
    const struct jdoc *v = find_property(document, SPAN("spring.config.activate.on-profile"));
    v = v ? v : find_property(document, SPAN("spring.profiles"));
    return v && v->type != JDOC_OBJECT && v->type != JDOC_NULL ? v : NULL;
}

/* Returns a property's text, with commas between the items of a list. */
static struct span text_of(struct docfile_reader *r, const struct jdoc *v)
{
    struct buf b;
    if (v->type != JDOC_ARRAY)
        return v->text;
    buf_open(&b, r->arena->alloc);
    for (uint32_t i = 0; i < v->n; i++) {
        buf_text(&b, i ? "," : "");
        buf_span(&b, v->items[i].text);
    }
    return arena_take(&r->scratch, &b);
}

/* Removes and returns the next operator or profile name. */
static struct span take_token(struct span *s)
{
    size_t len = 0;
    while (s->len && s->data[0] == ' ')
        *s = span_from(*s, 1);
    while (len < s->len && !strchr(" ,|&!()", s->data[len]))
        len++;
    struct span token = span_of(s->data, len ? len : s->len > 0);
    *s = span_from(*s, token.len);
    return token;
}

static bool has_token(struct span s, struct span wanted)
{
    while (s.len)
        if (span_equal(take_token(&s), wanted))
            return true;
    return false;
}

/* Evaluates an expression such as "prod & !(eu | us)" up to `end`. Returns -1 if it is malformed.
 * As in Spring, "&" and "|" can be mixed only with parentheses. */
static int evaluate(struct span *s, struct span active, const char *end, int depth)
{
    int result = 0;
    for (uint8_t joint = 0; depth < EXPRESSION_DEPTH_MAX;) {
        bool negated = false;
        struct span token = take_token(s);
        for (; span_is(token, "!"); token = take_token(s))
            negated = !negated;
        if (!token.len || strchr(",|&)", token.data[0]))
            return -1;
        int value =
            span_is(token, "(") ? evaluate(s, active, ")", depth + 1) : has_token(active, token);
        if (value < 0)
            return -1;
        result = joint == '&' ? result && value != negated : result || value != negated;
        token = take_token(s);
        if (span_is(token, end))
            return result;
        if (!token.len || !strchr(",|&", token.data[0]) ||
            (joint && (joint == '&') != (token.data[0] == '&')))
            return -1;
        joint = token.data[0];
    }
    return -1;
}

/* ---- merging ---- */

struct merger {
    struct docfile_reader *r;
    /* The values by property name, since "a.b" and "b" in "a" are one property. Each child's
     * `first` is the value's node. */
    struct docfile_node properties;
    struct buf name;
    const struct jdoc *condition; /* of the current document; it is not imported */
    bool overrides;
};

/* A mapping of the result, which is created when it gets its first value. */
struct place {
    struct place *parent;
    struct span name;
    struct docfile_node *node;
};

static bool conflict(struct merger *m)
{
    return docfile_fail(m->r, NULL,
                        "the documents give %.*s values that cannot be merged; give --select with "
                        "the number of one document",
                        SPAN_ARG(utf8_truncate(buf_all(&m->name), DOCFILE_QUOTED_BYTES_MAX)));
}

static struct docfile_node *create(struct merger *m, struct place *p)
{
    struct docfile_node *parent = p->node ? NULL : create(m, p->parent);
    if (!parent)
        return p->node;
    struct docfile_node *node = docfile_find_child(parent, p->name);
    if (node && node->kind != NODE_OBJECT && !span_is(node->text, "null")) {
        conflict(m);
        return NULL;
    }
    p->node = node ? node : docfile_add_child(m->r, parent, p->name, NULL);
    if (p->node)
        p->node->kind = NODE_OBJECT;
    return p->node;
}

static bool merge_value(struct merger *m, const struct jdoc *v, struct place *in)
{
    struct span name = buf_all(&m->name);
    struct docfile_node *known = docfile_find_child(&m->properties, name);
    struct docfile_node *parent = known ? NULL : create(m, in);
    if (!known && !parent)
        return false;
    struct docfile_node *node = known ? known->first : docfile_find_child(parent, v->name);
    if (node && node->kind == NODE_OBJECT)
        return v->type == JDOC_NULL || conflict(m);
    if (node && !m->overrides)
        return span_equal(node->text, jdoc_serialize(v, &m->r->scratch)) || conflict(m);
    node = node ? node : docfile_add_child(m->r, parent, v->name, NULL);
    if (node && !known && name.len <= PROPERTY_BYTES_MAX &&
        (known = docfile_add_child(m->r, &m->properties, name, NULL)) != NULL)
        known->first = node;
    if (node)
        set_json(m->r, node, v);
    return !m->r->out->why;
}

static bool merge(struct merger *m, const struct jdoc *mapping, struct place *in)
{
    size_t len = m->name.len;
    bool good = mapping->n || create(m, in);
    for (uint32_t i = 0; good && i < mapping->n; i++) {
        const struct jdoc *v = &mapping->items[i];
        buf_text(&m->name, len ? "." : "");
        buf_span(&m->name, v->name);
        if (v->type == JDOC_OBJECT)
            good = merge(m, v, &(struct place){ in, v->name, NULL });
        else if (v != m->condition)
            good = merge_value(m, v, in);
        m->name.len = len;
    }
    return good;
}

/* Returns the last value of spring.profiles.NAME in the documents that are for all profiles. */
static struct span find_profiles(struct docfile_reader *r, const struct jdoc *all, struct span name)
{
    struct span property = ARENA_JOIN(&r->scratch, SPAN("spring.profiles."), name);
    for (uint32_t i = all->n; i-- > 0;) {
        const struct jdoc *v = find_property(&all->items[i], property);
        if (v && !find_condition(&all->items[i])) {
            struct span list = text_of(r, v);
            /* A placeholder gets its value only when the application starts. */
            return span_contains(list, SPAN("${")) ? SPAN_NONE : list;
        }
    }
    return SPAN_NONE;
}

static struct span find_group(struct docfile_reader *r, const struct jdoc *all, struct span name)
{
    return find_profiles(r, all, ARENA_JOIN(&r->scratch, SPAN("group."), name));
}

/* Adds the profiles of `list` that `active` lacks. Returns false if there are too many. */
static bool activate(struct docfile_reader *r, struct span list, struct span *active)
{
    if (active->len + list.len > PROFILES_BYTES_MAX)
        return docfile_fail(r, NULL, "the names of the active profiles have over 1,024 bytes");
    while (list.len) {
        struct span name = take_token(&list);
        if (name.len && !span_is(name, ",") && !has_token(*active, name))
            *active = active->len ? ARENA_JOIN(&r->scratch, *active, SPAN(","), name) : name;
    }
    return true;
}

/* Finds the profiles as Spring does: those selected or else activated by the file, and those that
 * it includes; without any, the default ones. Each then activates the members of its group. */
static bool find_active_profiles(struct docfile_reader *r, const struct jdoc *all,
                                 struct span *active)
{
    struct span select = r->options.select;
    *active = SPAN_NONE;
    bool good = activate(r, select.len ? select : find_profiles(r, all, SPAN("active")), active) &&
                activate(r, find_profiles(r, all, SPAN("include")), active);
    if (good && !active->len)
        good = activate(r, find_profiles(r, all, SPAN("default")), active);
    if (!active->len)
        *active = SPAN("default");
    for (size_t done = 0; good && done < active->len;) {
        struct span rest = span_from(*active, done), name = take_token(&rest);
        done += name.len + 1;
        good = activate(r, find_group(r, all, name), active);
    }
    return good;
}

/* Refuses a selected profile that the file does not name, because it is probably mistyped. */
static bool check_selection(struct docfile_reader *r, const struct jdoc *all,
                            struct span conditions, struct span listed)
{
    for (struct span rest = r->options.select; rest.len;) {
        struct span name = take_token(&rest);
        if (name.len && !span_is(name, ",") && !span_is(name, "default") &&
            !has_token(conditions, name) && !find_group(r, all, name).len)
            return docfile_fail(r, NULL, "no document is for the profile %.*s%s%.*s",
                                SPAN_ARG(name), listed.len ? "; the file has " : "",
                                SPAN_ARG(listed));
    }
    return true;
}

static bool merge_documents(struct merger *m, const struct jdoc *all, struct buf *skipped,
                            struct docfile_node *root)
{
    struct docfile_reader *r = m->r;
    struct span active;
    if (!find_active_profiles(r, all, &active))
        return false;
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++) {
        m->condition = find_condition(v);
        struct span expression = m->condition ? text_of(r, m->condition) : SPAN_NONE;
        struct span rest = expression;
        int applies = m->condition ? evaluate(&rest, active, "", 0) : 1;
        const struct jdoc *platform =
            find_property(v, SPAN("spring.config.activate.on-cloud-platform"));
        if (applies < 0)
            return docfile_fail(r, NULL, "document %u has a malformed profile expression",
                                v->place + 1);
        if (platform)
            docfile_warn(r, NULL, "document %u is skipped, because it needs a cloud platform",
                         v->place + 1);
        else if (!applies)
            list_add(skipped, expression);
        else if (!merge(m, v, &(struct place){ .node = root }))
            return false;
    }
    if (m->overrides && !r->options.select.len)
        docfile_warn(r, NULL, "the file is read for the profile %.*s%s%.*s; --select names others",
                     SPAN_ARG(active), skipped->len ? ", without the documents for " : "",
                     SPAN_ARG(buf_all(skipped)));
    return true;
}

static bool read_profiles(struct docfile_reader *r, const struct jdoc *all, struct buf *skipped,
                          struct docfile_node *root)
{
    struct merger m = { .r = r, .properties = docfile_new_root() };
    struct buf conditions;
    if (all->n > MERGED_DOCUMENTS_MAX)
        return docfile_fail(r, NULL, "more than 1,000 documents cannot be merged");
    buf_open(&m.name, r->arena->alloc);
    buf_open(&conditions, r->arena->alloc);
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++) {
        const struct jdoc *condition = find_condition(v);
        /* Only in a file of Spring's is it certain that a later value replaces an earlier one. */
        m.overrides |= condition || find_property(v, SPAN("spring.config.activate"));
        if (!condition)
            continue;
        struct span expression = text_of(r, condition);
        if (expression.len > PROPERTY_BYTES_MAX)
            docfile_fail(r, NULL, "the profile expression of document %u has over 256 bytes",
                         v->place + 1);
        buf_span(&conditions, expression);
        buf_u8(&conditions, ',');
        list_add(skipped, expression);
    }
    bool good = !r->out->why && check_selection(r, all, buf_all(&conditions), buf_all(skipped));
    buf_reset(skipped);
    good = good && merge_documents(&m, all, skipped, root);
    buf_close(&conditions);
    buf_close(&m.name);
    return good;
}

/* ---- all files ---- */

bool docfile_combine_documents(struct docfile_reader *r, const struct jdoc *all,
                               struct docfile_node *root)
{
    bool is_manifest = false;
    int64_t number;
    struct buf skipped;
    if (number_read(r->options.select, &number) && number > 0 && number <= all->n) {
        r->out->has_configmap = docfile_is_configmap(&all->items[number - 1]);
        set_json(r, root, &all->items[number - 1]);
        return true;
    }
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++) {
        if (v->type != JDOC_OBJECT)
            return docfile_fail(r, NULL, "document %u is not a mapping of names to values",
                                v->place + 1);
        is_manifest |= jdoc_get_text(v, "apiVersion").len && jdoc_get_text(v, "kind").len;
        r->out->has_configmap |= docfile_is_configmap(v) && is_wanted(r, v);
    }
    buf_open(&skipped, r->arena->alloc);
    bool good =
        is_manifest ? read_manifest(r, all, &skipped, root) : read_profiles(r, all, &skipped, root);
    buf_close(&skipped);
    return good;
}
