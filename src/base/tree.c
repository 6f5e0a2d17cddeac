#include "base/tree.h"
#include "base/check.h"

static int32_t height(const struct tree_node *n)
{
    return n ? n->height : 0;
}

static void settle(const struct tree_type *type, struct tree_node *n)
{
    int32_t a = height(n->child[0]), b = height(n->child[1]);
    n->height = 1 + (a > b ? a : b);
    if (type->update)
        type->update(n);
}

/* Lifts the child of n on the given side to n's place. */
static struct tree_node *rotate(const struct tree_type *type, struct tree_node *n, int side)
{
    struct tree_node *up = n->child[side];
    n->child[side] = up->child[!side];
    up->child[!side] = n;
    settle(type, n);
    settle(type, up);
    return up;
}

static struct tree_node *balance(const struct tree_type *type, struct tree_node *n)
{
    int32_t lean = height(n->child[1]) - height(n->child[0]);
    CHECK(lean >= -2 && lean <= 2);
    if (lean > -2 && lean < 2) {
        settle(type, n);
        return n;
    }
    int side = lean > 0;
    struct tree_node *c = n->child[side];
    if (height(c->child[!side]) > height(c->child[side]))
        n->child[side] = rotate(type, c, !side);
    return rotate(type, n, side);
}

/* The links that lead from the root to a changed node. */
struct trail {
    struct tree_node **links[TREE_HEIGHT_MAX];
    size_t n;
};

static struct tree_node **follow(struct trail *trail, struct tree_node **link, int side)
{
    CHECK(trail->n < TREE_HEIGHT_MAX);
    trail->links[trail->n++] = link;
    return &(*link)->child[side];
}

/* Returns the link to the node with this key, or the empty link where that node belongs. */
static struct tree_node **find_link(struct tree *t, const void *key, struct trail *trail)
{
    struct tree_node **link = &t->root;
    int c;
    trail->n = 0;
    while (*link && (c = t->type->compare(key, *link)) != 0)
        link = follow(trail, link, c > 0);
    return link;
}

/* Rebalances upwards. It stops at the first subtree that keeps its height, which is usually a level
 * or two above the change, unless the nodes keep sums. */
static void rebalance(const struct tree_type *type, const struct trail *trail)
{
    for (size_t i = trail->n; i-- > 0;) {
        struct tree_node **link = trail->links[i];
        int32_t before = (*link)->height;
        *link = balance(type, *link);
        if ((*link)->height == before && !type->update)
            return;
    }
}

void tree_insert(struct tree *t, const void *key, struct tree_node *node)
{
    struct trail trail;
    struct tree_node **link = find_link(t, key, &trail);
    CHECK(!*link);
    node->child[0] = node->child[1] = NULL;
    settle(t->type, node);
    *link = node;
    rebalance(t->type, &trail);
}

/* Replaces the node at `link`, which has a larger child, with the next larger node. */
static void replace_with_successor(struct tree_node **link, struct trail *trail)
{
    struct tree_node **next = follow(trail, link, 1);
    size_t below = trail->n;
    while ((*next)->child[0])
        next = follow(trail, next, 0);
    struct tree_node *successor = *next;
    *next = successor->child[1];
    *successor = **link;
    *link = successor;
    if (below < trail->n) /* That link was part of the removed node. */
        trail->links[below] = &successor->child[1];
}

struct tree_node *tree_remove(struct tree *t, const void *key)
{
    struct trail trail;
    struct tree_node **link = find_link(t, key, &trail), *found = *link;
    if (!found)
        return NULL;
    if (found->child[1])
        replace_with_successor(link, &trail);
    else
        *link = found->child[0];
    rebalance(t->type, &trail);
    return found;
}

struct tree_node *tree_find(const struct tree *t, const void *key)
{
    struct tree_node *n = t->root;
    int c;
    while (n && (c = t->type->compare(key, n)) != 0)
        n = n->child[c > 0];
    return n;
}

struct tree_node *tree_first(const struct tree *t)
{
    struct tree_node *n = t->root;
    while (n && n->child[0])
        n = n->child[0];
    return n;
}

static void walk(struct tree_node *n, void (*visit)(struct tree_node *, void *), void *context)
{
    if (!n)
        return;
    struct tree_node *larger = n->child[1];
    walk(n->child[0], visit, context);
    visit(n, context);
    walk(larger, visit, context);
}

void tree_walk(const struct tree *t, void (*visit)(struct tree_node *node, void *context),
               void *context)
{
    walk(t->root, visit, context);
}

static void descend(struct tree_path *p, struct tree_node *n)
{
    for (; n; n = n->child[0]) {
        CHECK(p->n < TREE_HEIGHT_MAX);
        p->node[p->n++] = n;
    }
}

void tree_path_open(const struct tree *t, struct tree_path *out)
{
    out->n = 0;
    descend(out, t->root);
}

struct tree_node *tree_path_next(struct tree_path *p)
{
    if (!p->n)
        return NULL;
    struct tree_node *n = p->node[--p->n];
    descend(p, n->child[1]);
    return n;
}
