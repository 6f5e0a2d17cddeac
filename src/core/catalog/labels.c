/* Indexes hosts by their labels, so that a query for a few hosts need not visit the others. A label
 * is a pair of the host's metadata, or the status "warning" or "critical" of a check on the host.
 * "passing" is no label, because nearly all hosts would have it. */
#include "base/check.h"
#include "core/catalog/catalog_int.h"

struct label_key {
    enum catalog_status status; /* CATALOG_PASSING for a pair */
    struct catalog_pair pair;
};

struct label {
    struct tree_node node;
    struct label_key key; /* The pair's bytes follow the struct. */
    struct tree uses;     /* in the order of the namespace's agents */
    size_t n;
};

/* A label on one host. */
struct catalog_label_use {
    struct tree_node node;
    struct label *label;
    struct catalog_agent *agent;
    struct catalog_label_use *next; /* of the same host */
    uint32_t refs;                  /* for a status, the number of records that have it */
};

static int compare_label(const void *key, const struct tree_node *node)
{
    const struct label_key *a = key, *b = &((const struct label *)node)->key;
    if (a->status != b->status)
        return a->status < b->status ? -1 : 1;
    int order = span_compare(a->pair.name, b->pair.name);
    return order ? order : span_compare(a->pair.value, b->pair.value);
}

static int compare_use(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key,
                        ((const struct catalog_label_use *)node)->agent->text);
}

const struct tree_type catalog_label_order = { .compare = compare_label };
static const struct tree_type uses = { .compare = compare_use };

static size_t label_bytes(const struct label_key *key)
{
    return sizeof(struct label) + key->pair.name.len + key->pair.value.len;
}

static struct span copy_to(uint8_t *to, struct span s)
{
    if (s.len)
        memcpy(to, s.data, s.len);
    return span_of(to, s.len);
}

static struct label *find_or_add_label(struct catalog *c, struct catalog_ns *ns,
                                       const struct label_key *key)
{
    struct label *l = (struct label *)tree_find(&ns->labels, key);
    if (l)
        return l;
    l = mem_zero(c->alloc, label_bytes(key));
    l->key.status = key->status;
    l->key.pair.name = copy_to((uint8_t *)(l + 1), key->pair.name);
    l->key.pair.value = copy_to((uint8_t *)(l + 1) + key->pair.name.len, key->pair.value);
    l->uses.type = &uses;
    tree_insert(&ns->labels, key, &l->node);
    return l;
}

static void add(struct catalog *c, struct catalog_agent *a, struct label_key key)
{
    struct label *l = find_or_add_label(c, a->ns, &key);
    struct catalog_label_use *u = (struct catalog_label_use *)tree_find(&l->uses, &a->text);
    if (!u) {
        u = mem_alloc(c->alloc, sizeof(*u));
        *u = (struct catalog_label_use){ .label = l, .agent = a, .next = a->labels };
        a->labels = u;
        tree_insert(&l->uses, &a->text, &u->node);
        l->n++;
    }
    u->refs++;
}

static void drop(struct catalog *c, struct catalog_label_use **link)
{
    struct catalog_label_use *u = *link;
    struct label *l = u->label;
    *link = u->next;
    tree_remove(&l->uses, &u->agent->text);
    if (--l->n == 0) {
        tree_remove(&u->agent->ns->labels, &l->key);
        mem_free(c->alloc, l, label_bytes(&l->key));
    }
    mem_free(c->alloc, u, sizeof(*u));
}

bool catalog_instance_lists_status(const struct catalog_instance *i, enum catalog_status status)
{
    bool has = status == CATALOG_CRITICAL && i->own == CATALOG_MAINTENANCE;
    for (size_t k = 0; k < i->n_checks && !has; k++)
        has = catalog_get_check_status(i, k) == status;
    return has && !i->hidden;
}

void catalog_add_labels(struct catalog *c, const struct catalog_instance *i,
                        const struct catalog_record *r)
{
    for (enum catalog_status s = CATALOG_WARNING; s <= CATALOG_CRITICAL; s++)
        if (catalog_instance_lists_status(i, s))
            add(c, i->agent, (struct label_key){ .status = s });
    for (size_t k = 0; !i->service && k < r->n_meta; k++)
        add(c, i->agent, (struct label_key){ .pair = r->meta[k] });
}

void catalog_remove_labels(struct catalog *c, const struct catalog_instance *i)
{
    for (struct catalog_label_use **link = &i->agent->labels; *link;) {
        enum catalog_status s = (*link)->label->key.status;
        if (s == CATALOG_PASSING ? !i->service
                                 : catalog_instance_lists_status(i, s) && --(*link)->refs == 0)
            drop(c, link);
        else
            link = &(*link)->next;
    }
}

static void free_use(struct tree_node *node, void *context)
{
    mem_free(((struct catalog *)context)->alloc, node, sizeof(struct catalog_label_use));
}

static void free_label(struct tree_node *node, void *context)
{
    struct label *l = (struct label *)node;
    tree_walk(&l->uses, free_use, context);
    mem_free(((struct catalog *)context)->alloc, l, label_bytes(&l->key));
}

void catalog_free_labels(struct catalog *c, struct catalog_ns *ns)
{
    tree_walk(&ns->labels, free_label, c);
}

/* ---- queries ---- */

static bool has_label(const struct catalog_agent *a, struct label_key key)
{
    const struct catalog_label_use *u = a->labels;
    while (u && compare_label(&key, &u->label->node) != 0)
        u = u->next;
    return u != NULL;
}

bool catalog_node_matches(const struct catalog_agent *a, const struct catalog_node_query *q)
{
    bool has =
        q->status == CATALOG_PASSING || has_label(a, (struct label_key){ .status = q->status });
    for (size_t k = 0; has && k < q->n_meta; k++)
        has = has_label(a, (struct label_key){ .pair = q->meta[k] });
    return has;
}

/* Returns the label with fewer hosts: `rarest`, which may be NULL, or the one with this key. */
static const struct label *rarer(const struct catalog_ns *ns, const struct label *rarest,
                                 struct label_key key)
{
    static const struct label unused = { .uses = { .type = &uses } };
    const struct label *l = ns ? (const struct label *)tree_find(&ns->labels, &key) : NULL;
    l = l ? l : &unused;
    return rarest && rarest->n <= l->n ? rarest : l;
}

void catalog_iterate_nodes(const struct catalog *c, struct span ns, struct catalog_node_query q,
                           struct catalog_node_iterator *out)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    const struct label *rarest = NULL;
    CHECK(q.status <= CATALOG_CRITICAL);
    if (q.status != CATALOG_PASSING)
        rarest = rarer(in, rarest, (struct label_key){ .status = q.status });
    for (size_t k = 0; k < q.n_meta; k++)
        rarest = rarer(in, rarest, (struct label_key){ .pair = q.meta[k] });
    out->query = q;
    out->by_label = rarest != NULL;
    if (rarest)
        tree_path_open(&rarest->uses, &out->walk.path);
    else
        catalog_iterate_agents(c, ns, &out->walk);
}

const struct catalog_agent *catalog_next_node(struct catalog_node_iterator *iterator)
{
    if (!iterator->by_label)
        return catalog_next_agent(&iterator->walk);
    const struct catalog_label_use *u;
    do
        u = (const struct catalog_label_use *)tree_path_next(&iterator->walk.path);
    while (u && !catalog_node_matches(u->agent, &iterator->query));
    return u ? u->agent : NULL;
}
