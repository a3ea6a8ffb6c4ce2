/* An SQLite prompt for telnet. All clients share one database file, and each has its own transactions. */
#include "server.h"
#include <sqlite3.h>

enum { STEPS_MAX = 20 * 1000 * 1000, RESULT_BYTES_MAX = 4 << 20, HEAP_BYTES_MAX = 64 << 20 };

/* One client's endless query must not stop the server. */
static int interrupt(void *unused) { return (void)unused, 1; }

static int print_row(void *context, int count, char **values, char **names) {
    Buffer *out = context;
    (void)names;
    for (int i = 0; i < count && out->length <= RESULT_BYTES_MAX; i++) {
        append_text(out, values[i] ? values[i] : "NULL");
        append_text(out, i + 1 < count ? "|" : "\r\n");
    }
    return out->length > RESULT_BYTES_MAX;
}

static void execute(Client *client, const char *sql) {
    if (sqlite3_exec(client->state, sql, print_row, &client->output, NULL) != SQLITE_OK)
        append_format(&client->output, "Error: %.200s\r\n", sqlite3_errmsg(client->state));
}

/* A request ends with the first line that completes a statement. */
static size_t handle(Client *client, char *data, size_t length) {
    for (char *end = data; (end = memchr(end, '\n', data + length - end)); *end++ = '\n') {
        *end = 0;
        if (!strncmp(data, ".quit", 5)) client->closing = true;
        else if (!strncmp(data, ".tables", 7)) execute(client, "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name");
        else if (*data == '.' || sqlite3_complete(data)) execute(client, data);
        else if (data[strspn(data, " \r")]) continue;
        if (!client->closing) append_text(&client->output, "sqlite> ");
        return end + 1 - data;
    }
    return 0;
}

static void connected(Client *client) {
    sqlite3 *database;
    /* WASI has no fcntl() locks, so SQLite locks by making a directory. */
    client->closing = sqlite3_open_v2("guest.db", &database, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, "unix-dotfile") != SQLITE_OK;
    client->state = database;
    if (client->closing) {
        append_format(&client->output, "Error: %.200s\r\n", sqlite3_errmsg(database));
        return;
    }
    sqlite3_limit(database, SQLITE_LIMIT_LENGTH, RESULT_BYTES_MAX);
    sqlite3_progress_handler(database, STEPS_MAX, interrupt, NULL);
    append_text(&client->output, "SQLite " SQLITE_VERSION ". Enter SQL, .tables or .quit\r\nsqlite> ");
}

static void disconnected(Client *client) { sqlite3_close(client->state); }

int main(void) {
    sqlite3_hard_heap_limit64(HEAP_BYTES_MAX);
    return serve();
}
