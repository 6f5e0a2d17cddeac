/* library: shared libraries that are loaded only when they are needed. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

/* For a list X(name) of functions: members of a struct of pointers, and their names. */
#define LIBRARY_POINTER(name) __typeof__(name) *(name);
#define LIBRARY_NAME(name) #name,

/* Fills the struct with the functions of those names, which end with NULL.
 * The library stays loaded. Returns NULL, or what went wrong. */
const char *library_load(const char *file, const char *const *names, void *pointers);
