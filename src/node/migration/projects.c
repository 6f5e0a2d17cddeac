/* Gives the projects of release 0.4 the role auditor. The state machine adds the role when it
 * applies the new record. */
#include "core/project/plan.h"
#include "node/host/host.h"
#include "node/migration/migration_int.h"
#include "wire/json/json.h"

bool migrate_projects(struct node *n, struct txn *t)
{
    struct kv_range_result all = project_list(n->machine.kv, t->arena);
    for (size_t i = 0; i < all.n && t->n_ops < TXN_MAX; i++) {
        struct project p;
        struct jsonw w;
        struct buf b;
        if (!project_parse_listed(all.items[i], t->arena, &p) ||
            !project_add_auditor(&p, n->machine.auth, t->arena))
            continue;
        buf_open(&b, t->arena->alloc);
        jsonw_open(&w, &b);
        jsonw_object(&w);
        project_write_record(&w, &p);
        jsonw_object_end(&w);
        txn_require_unchanged(t, n->machine.kv, kv_key(all.items[i]));
        txn_put(t, kv_key(all.items[i]), &b);
        t->ops[t->n_ops - 1].put.type = KV_JSON;
    }
    return t->n_ops > 0;
}
