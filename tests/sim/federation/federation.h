/* federation: declarations shared by the files of sim_federation, which runs three regions of whole
 * nodes in the simulated world. */
#pragma once
#include "../world/http.h"

enum { REGIONS = 3, ALL_REGIONS = (1 << REGIONS) - 1, ANY_REGION = -1 };
enum { PEER_PORT = 2380 };

/* ---- main.c ---- */

/* Records that a property does not hold. The run goes on, so that it reports every property that is
 * broken, and fails at its end. */
__attribute__((format(printf, 2, 3))) void report(const char *property, const char *format, ...);

/* ---- regions.c: the hosts, and the links between them ---- */

extern const char *const region_names[REGIONS];
extern int members; /* of each region */

void regions_create(int members_each); /* starts three clusters, which are not yet regions */
struct host *member_of(int region, int index);
void start_members(int region); /* those that are down */
void block_link(int from, int to, bool blocked);
void reset_link(int a, int b); /* breaks the connections between two regions */
void delay_link(int from, int to, int64_t delay_us);
void heal_links(void);
void set_clock_error(struct host *h, int64_t error_us);
void run_for(int64_t min_us, int64_t max_us);

/* ---- operator.c: what an operator does, through the API ---- */

void federation_found(void);
/* Waits until the regions in the bit set are up and have each other's writes. While clients write,
 * that means the writes from before the call. Returns false after a timeout. */
bool await_replication(unsigned regions);
void move_home(int asked, int to, bool force);
bool expel(int asked, int region);
void rejoin(int region);
/* Tells the workloads about all conflicts of a region, and returns them as a JSON array. */
const struct jdoc *read_conflicts(int region);
bool restore_conflict(int region, const struct jdoc *conflict, bool force);
void restore_all(int writer); /* as `confman region restore-all` does, in every region */

/* ---- fault.c ---- */

bool faults_choose(const char *names); /* limits the faults to these, separated by commas */
void faults_run(int64_t for_us);       /* heals everything before it returns */
void faults_print(void);

/* ---- clients.c ---- */

struct client {
    struct exchange exchange;
    const struct workload *workload;
    int region;  /* of its current operation */
    bool parked; /* until the workloads resume */
    void (*then)(struct client *c, const struct response *r);
    int64_t sent_us;
    void *operation; /* belongs to the workload */
};

struct workload {
    const char *name;
    bool roams; /* clients choose a region for each operation; otherwise each stays in one */
    void (*open)(void);
    void (*step)(struct client *c); /* begins an operation */
    /* The following two may be NULL. The second is called before a conflict is restored. */
    void (*on_conflict)(const struct jdoc *conflict);
    void (*on_restore)(const struct jdoc *conflict);
    size_t (*check)(void); /* after healing; returns how many operations it has verified */
};
extern const struct workload key_workload, config_workload, session_workload, quorum_workload,
    secret_workload, transit_workload, access_workload, change_workload;

/* Sends the query to c->region. The operation ends when `then` sends nothing more. */
void client_send(struct client *c, struct query q,
                 void (*then)(struct client *c, const struct response *r));
void workloads_start(void);
void workloads_stop(void); /* waits for the operations in progress */
void workloads_resume(void);
void workloads_on_conflict(const struct jdoc *conflict);
void workloads_on_restore(const struct jdoc *conflict);
void workloads_check(void);
bool workloads_print(void); /* false if one of them has verified nothing in any run */

/* ---- converge.c ---- */

/* Checks that all regions become equal, apply new writes and end their alarms. Returns false if
 * they do not become equal. */
bool check_convergence(void);
