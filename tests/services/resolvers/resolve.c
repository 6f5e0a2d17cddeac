/* Prints each name and its addresses, as the C library's getaddrinfo finds them. */
#include <netdb.h>
#include <stdio.h>

int main(int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        struct addrinfo hints = { .ai_socktype = SOCK_STREAM }, *list = NULL;
        char host[64];
        int error = getaddrinfo(argv[i], NULL, &hints, &list);
        printf("%s", argv[i]);
        if (error)
            fprintf(stderr, "%s: %s\n", argv[i], gai_strerror(error));
        for (struct addrinfo *a = list; a; a = a->ai_next)
            if (!getnameinfo(a->ai_addr, a->ai_addrlen, host, sizeof(host), NULL, 0,
                             NI_NUMERICHOST))
                printf(" %s", host);
        printf("\n");
        if (list)
            freeaddrinfo(list);
    }
    return 0;
}
