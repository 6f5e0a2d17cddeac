/* service: what main.c (heartbeats, leaders that die) and programs.c (checks by members) share. */
#pragma once
#include "../world/world.h"

struct host *leader(void); /* NULL: nobody leads */

void programs_open(void);  /* before the members start */
void programs_begin(void); /* registers them */
void programs_look(int step);
/* Stops all programs while a member is down. The others must take over its checks and notice. */
void programs_check_takeover(void);
void programs_end(void);
void programs_print(void);
