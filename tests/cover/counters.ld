/* Gives gcov's counters pages of their own, which counters.c maps to a file. */
SECTIONS {
  .counters (NOLOAD) : ALIGN(65536) {
    counters_start = .;
    *(.bss.__gcov0.*)
    . = ALIGN(65536);
    counters_end = .;
  }
}
INSERT BEFORE .bss;
