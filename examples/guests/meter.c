/* The workloads of bench/guests.py. Each request is a line with a letter and a number:
 *   c N   compute for N rounds, and answer with a checksum
 *   m N   fill N more MiB of memory, and answer with N
 *   r N   receive the N bytes that follow, without an answer
 *   t N   transmit N bytes, up to 1 MiB
 */
#include "server.h"

enum { NUMBERS = 10000, MIB = 1 << 20 };

static int compare(const void *a, const void *b) {
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

/* Sorting and formatting make many direct and indirect calls, which is what instrumentation could slow down. */
static uint32_t compute(size_t rounds) {
    static uint32_t numbers[NUMBERS];
    uint32_t state = 1;
    char text[32];
    while (rounds--) {
        for (int i = 0; i < NUMBERS; i++) numbers[i] = state = state * 1664525 + 1013904223;
        qsort(numbers, NUMBERS, sizeof *numbers, compare);
        for (int i = 0; i < NUMBERS; i++) state = state * 31 + snprintf(text, sizeof text, "%x", numbers[i]);
    }
    return state;
}

static void append_filler(Buffer *buffer, size_t length) {
    memset(reserve(buffer, length), 'x', length);
    buffer->length += length;
}

static size_t handle(Client *client, char *data, size_t length) {
    static Buffer ballast;
    size_t *expected = client->state;
    if (*expected) {
        if (length > *expected) length = *expected;
        *expected -= length;
        return length;
    }
    char *end = memchr(data, '\n', length);
    if (!end) return 0;
    size_t number = strtoul(data + 1, NULL, 10);
    if (*data == 'c') append_format(&client->output, "%u\n", compute(number));
    else if (*data == 'm' && number <= 1024) append_filler(&ballast, number * MIB), append_format(&client->output, "%zu\n", number);
    else if (*data == 'r') *expected = number;
    else if (*data == 't' && number <= MIB) append_filler(&client->output, number);
    else client->closing = true;
    return end + 1 - data;
}

static void connected(Client *client) {
    if (!(client->state = calloc(1, sizeof(size_t)))) abort();
}

static void disconnected(Client *client) { free(client->state); }

int main(void) { return serve(); }
