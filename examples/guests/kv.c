/* A key/value server for Redis clients: strings and counters in a hash table, with no thought of failures. */
#include "server.h"
#include <strings.h>

enum { BUCKETS = 1 << 16, WORDS_MAX = 1024 };

typedef struct Entry {
    struct Entry *next;
    Buffer key, value;
} Entry;

typedef struct {
    Client *client;
    Buffer *out;
    int count;
    Buffer *words; /* They point into the client's input. */
} Request;

static Entry *buckets[BUCKETS];
static long long keys;

/* Returns the link that points to the key's entry, or the empty one at the end of its bucket. */
static Entry **find(Buffer key) {
    uint32_t hash = 2166136261u;
    for (size_t i = 0; i < key.length; i++) hash = (hash ^ (uint8_t)key.data[i]) * 16777619u;
    Entry **link = &buckets[hash % BUCKETS];
    while (*link && ((*link)->key.length != key.length || memcmp((*link)->key.data, key.data, key.length))) link = &(*link)->next;
    return link;
}

static Buffer *find_or_add(Buffer key) {
    Entry **link = find(key);
    if (!*link) {
        if (!(*link = calloc(1, sizeof(Entry)))) abort();
        append(&(*link)->key, key.data, key.length);
        keys++;
    }
    return &(*link)->value;
}

static bool erase(Entry **link) {
    Entry *entry = *link;
    if (!entry) return false;
    *link = entry->next;
    free(entry->key.data);
    free(entry->value.data);
    free(entry);
    keys--;
    return true;
}

static bool is(Buffer word, const char *name) { return word.length == strlen(name) && !strncasecmp(word.data, name, word.length); }

static bool to_number(Buffer word, long long *number) {
    char *end;
    errno = 0;
    *number = strtoll(word.data, &end, 10);
    return word.length && !errno && end == word.data + word.length;
}

static void reply_number(Request *r, long long number) { append_format(r->out, ":%lld\r\n", number); }

static void reply_string(Request *r, Buffer text) {
    append_format(r->out, "$%zu\r\n", text.length);
    append(r->out, text.data, text.length);
    append_text(r->out, "\r\n");
}

/* A client's state is set once it has chosen RESP3. */
static void hello(Request *r) {
    if (r->count > 1) r->client->state = is(r->words[1], "3") ? buckets : NULL;
    append_text(r->out, r->client->state ? "%1\r\n$5\r\nproto\r\n:3\r\n" : "*2\r\n$5\r\nproto\r\n:2\r\n");
}

static void ok(Request *r) { append_text(r->out, "+OK\r\n"); }
static void echo(Request *r) { r->count > 1 ? reply_string(r, r->words[1]) : append_text(r->out, "+PONG\r\n"); }
static void size(Request *r) { reply_number(r, keys); }
static void exists(Request *r) { reply_number(r, *find(r->words[1]) != NULL); }

static void quit(Request *r) {
    r->client->closing = true;
    ok(r);
}

static void get(Request *r) {
    Entry *entry = *find(r->words[1]);
    entry ? reply_string(r, entry->value) : append_text(r->out, r->client->state ? "_\r\n" : "$-1\r\n");
}

static void set(Request *r) {
    Buffer *value = find_or_add(r->words[1]);
    value->length = 0;
    append(value, r->words[2].data, r->words[2].length);
    ok(r);
}

static void extend(Request *r) {
    Buffer *value = find_or_add(r->words[1]);
    append(value, r->words[2].data, r->words[2].length);
    reply_number(r, value->length);
}

static void count(Request *r) {
    Entry *entry = *find(r->words[1]);
    long long number = 0, step = 1;
    bool valid = (!entry || to_number(entry->value, &number)) && (r->count < 3 || to_number(r->words[2], &step));
    bool down = !strncasecmp(r->words[0].data, "DECR", 4);
    if (!valid || (down ? __builtin_sub_overflow(number, step, &number) : __builtin_add_overflow(number, step, &number))) {
        append_text(r->out, "-ERR value is not an integer or out of range\r\n");
        return;
    }
    Buffer *value = find_or_add(r->words[1]);
    value->length = 0;
    append_format(value, "%lld", number);
    reply_number(r, number);
}

static void del(Request *r) {
    int erased = 0;
    for (int i = 1; i < r->count; i++) erased += erase(find(r->words[i]));
    reply_number(r, erased);
}

static void flush(Request *r) {
    for (int i = 0; i < BUCKETS; i++)
        while (erase(&buckets[i])) {}
    ok(r);
}

static const struct Command {
    const char *name;
    int words_min, words_max;
    void (*run)(Request *);
} commands[] = {
    {"GET", 2, 2, get},         {"SET", 3, 3, set},       {"APPEND", 3, 3, extend}, {"INCR", 2, 2, count},
    {"INCRBY", 3, 3, count},    {"DECR", 2, 2, count},    {"DECRBY", 3, 3, count},  {"DBSIZE", 1, 1, size},
    {"DEL", 2, WORDS_MAX, del}, {"EXISTS", 2, 2, exists}, {"PING", 1, 2, echo},     {"ECHO", 2, 2, echo},
    {"FLUSHALL", 1, 2, flush},  {"HELLO", 1, 2, hello},   {"QUIT", 1, 1, quit},     {NULL, 0, 0, NULL},
};

static void execute(Request *r) {
    const struct Command *command = commands;
    while (command->name && !is(r->words[0], command->name)) command++;
    if (!command->name) append_text(r->out, "-ERR unknown command\r\n");
    else if (r->count < command->words_min || r->count > command->words_max) append_text(r->out, "-ERR wrong number of arguments\r\n");
    else command->run(r);
}

/* Each parser returns the end of what it read, or NULL if the input is incomplete or invalid. */
static char *parse_length(Request *r, char *at, char *end, char tag, long max, long *length) {
    char *newline = memchr(at, '\n', end - at);
    if (!newline) return NULL;
    *length = strtol(at + 1, NULL, 10);
    if (*at == tag && *length >= 0 && *length <= max) return newline + 1;
    append_text(r->out, "-ERR Protocol error\r\n");
    r->client->closing = true;
    return NULL;
}

static char *parse_array(Request *r, char *at, char *end) {
    long words, length;
    for (at = parse_length(r, at, end, '*', WORDS_MAX, &words); at && r->count < words; at += length + 2) {
        at = parse_length(r, at, end, '$', REQUEST_BYTES_MAX, &length);
        if (!at || end - at < length + 2) return NULL;
        r->words[r->count++] = (Buffer){at, length, 0};
    }
    return at;
}

static char *parse_line(Request *r, char *at, char *end) {
    if (!(end = memchr(at, '\n', end - at))) return NULL;
    *end = 0;
    for (char *word = strtok(at, " \r"); word && r->count < WORDS_MAX; word = strtok(NULL, " \r"))
        r->words[r->count++] = (Buffer){word, strlen(word), 0};
    return end + 1;
}

static size_t handle(Client *client, char *data, size_t length) {
    static Buffer words[WORDS_MAX];
    Request request = {client, &client->output, 0, words};
    char *end = *data == '*' ? parse_array(&request, data, data + length) : parse_line(&request, data, data + length);
    if (end && request.count) execute(&request);
    return end ? end - data : 0;
}

static void connected(Client *client) { (void)client; }
static void disconnected(Client *client) { (void)client; }

int main(void) { return serve(); }
