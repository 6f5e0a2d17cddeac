/* Linked into the binary of `make cover`. gcov would rewrite a thousand files at the exit of each
 * process, and lose the counts of one that is killed. So all processes count in one shared file,
 * and only a last one, which has CONFMAN_COVER_DUMP set, writes gcov's files. */
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#ifndef COUNTERS_FILE
#define COUNTERS_FILE "build/cov/counters"
#endif

extern char counters_start[], counters_end[];

/* The linker sends the calls of libgcov's exit function here. */
void gcov_exit(void) __asm__("__real___gcov_exit");
void on_gcov_exit(void) __asm__("__wrap___gcov_exit");

void on_gcov_exit(void)
{
    if (getenv("CONFMAN_COVER_DUMP"))
        gcov_exit();
}

/* A process that cannot reach the file, such as one of another user, counts for nobody. */
__attribute__((constructor)) static void share_counters(void)
{
    size_t bytes = (size_t)(counters_end - counters_start);
    struct stat file;
    int fd = open(COUNTERS_FILE, O_RDWR | O_CREAT | O_CLOEXEC, 0644);
    if (fd < 0)
        return;
    if (fstat(fd, &file) == 0 && ((size_t)file.st_size == bytes || !ftruncate(fd, (off_t)bytes)) &&
        mmap(counters_start, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) ==
            MAP_FAILED)
        abort();
    close(fd);
}
