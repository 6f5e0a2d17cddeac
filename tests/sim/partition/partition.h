/* partition: what stories are told with. Members are numbers; each call lets the world run. */
#pragma once
#include "../world/world.h"

enum { MEMBERS = 3, INSTANCES = 8, OUT = -1, ABSENT = 0 };

void stage_open(uint64_t seed, bool traces); /* member 0 leads */
void stage_close(void);
void pass(int64_t us);
struct host *member(int m);
void link_members(int a, int b, bool up);
void isolate(int m);
void all_apart(void);
void restart(int m); /* after a loss of power */
void heal(void);     /* until all have a leader */
void settle(void);   /* heals, and waits until nothing is provisional and all are equal */
void reach_programs(int m, bool up);
void program(int port, bool listens);

/* By REST; they fail the run unless the member acknowledges. ttl_s 0: no checks. */
void enter(int m, int instance, int port, int ttl_s);
void enter_as(int m, int instance, const char *service); /* the others use the service "web" */
/* Uses Consul's API, with a TTL of 10 s and a DeregisterCriticalServiceAfter of one minute. */
void register_with_removal(int m, int instance);
/* Registers through Consul's API with replace-existing-checks, which ends a maintenance. */
void register_replacing(int m, int instance, int port);
void leave(int m, int instance);
void maintain(int m, int instance, bool on);
bool try_leave(int m, int instance); /* false: the member does not know it */
bool beat(int m, int instance);      /* false: the member does not know it */
void report_status(int m, int instance, bool passing);
void beat_for(int m, int instance, int seconds);
bool was_provisional(void); /* the last answer */

int port_at(int m, int instance); /* or OUT, or ABSENT */
int port_in(int m, int instance, const char *service);
size_t pending_at(int m);
uint64_t index_at(int m);
#define EXPECT(what) ((what) ? (void)0 : violated("%s, line %d: %s", __func__, __LINE__, #what))

struct story {
    const char *name;
    void (*run)(void);
};
extern const struct story stories[];
