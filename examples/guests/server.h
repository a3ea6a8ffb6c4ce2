/* A small poll() server for the examples in C. It is plain POSIX, and expects its listening socket on descriptor 3. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#ifdef __wasi__
#define MSG_NOSIGNAL 0 /* WASI has no signals. */
#endif

enum { LISTENER = 3, CLIENTS_MAX = 1000, READ_BYTES = 64 << 10, REQUEST_BYTES_MAX = 4 << 20, UNSENT_BYTES_MAX = 256 << 10 };

typedef struct {
    char *data;
    size_t length, capacity;
} Buffer;

typedef struct {
    int fd;
    Buffer input, output;
    bool closing; /* Disconnect once the output is sent. */
    void *state;  /* For the program. */
} Client;

/* Defined by the program. handle() answers the first request in `data` and returns its length, or 0 if it is incomplete. */
static size_t handle(Client *client, char *data, size_t length);
static void connected(Client *client);
static void disconnected(Client *client);

/* Returns the end of the buffer, with room for `more` bytes and a NUL. */
static char *reserve(Buffer *buffer, size_t more) {
    if (buffer->length + more >= buffer->capacity) {
        buffer->capacity = 2 * buffer->length + more + 1;
        if (!(buffer->data = realloc(buffer->data, buffer->capacity))) abort();
    }
    return buffer->data + buffer->length;
}

static void append(Buffer *buffer, const char *data, size_t length) {
    char *end = reserve(buffer, length);
    if (length) memcpy(end, data, length);
    end[length] = 0;
    buffer->length += length;
}

static inline void append_text(Buffer *buffer, const char *text) { append(buffer, text, strlen(text)); }

/* For short texts: the result is cut at 255 bytes. */
__attribute__((format(printf, 2, 3))) static void append_format(Buffer *buffer, const char *format, ...) {
    char text[256];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    append_text(buffer, text);
}

static void consume(Buffer *buffer, size_t length) {
    buffer->length -= length;
    if (length) memmove(buffer->data, buffer->data + length, buffer->length + 1);
}

static ssize_t receive(int fd, Buffer *buffer) {
    static char bytes[READ_BYTES];
    ssize_t length = recv(fd, bytes, sizeof bytes, 0);
    if (length > 0) append(buffer, bytes, length);
    return length;
}

static int accept_from(int listener) {
    struct sockaddr_storage peer;
    socklen_t size = sizeof peer;
    return accept(listener, (struct sockaddr *)&peer, &size);
}

static void answer_requests(Client *client) {
    size_t done = 0, length = 1;
    while (length && done < client->input.length && !client->closing && client->output.length < UNSENT_BYTES_MAX)
        done += length = handle(client, client->input.data + done, client->input.length - done);
    consume(&client->input, done);
}

/* Reads only when all output is sent, so a slow client slows only itself. Returns whether the client stays. */
static bool serve_client(Client *client) {
    if (!client->output.length) {
        ssize_t length = receive(client->fd, &client->input);
        if (length <= 0) return length < 0 && errno == EAGAIN;
    }
    for (answer_requests(client); client->output.length; answer_requests(client)) {
        ssize_t sent = send(client->fd, client->output.data, client->output.length, MSG_NOSIGNAL);
        if (sent < 0) return errno == EAGAIN;
        consume(&client->output, sent);
    }
    return !client->closing && client->input.length <= REQUEST_BYTES_MAX;
}

static void drop_client(Client *client) {
    disconnected(client);
    close(client->fd);
    free(client->input.data);
    free(client->output.data);
}

static int serve(void) {
    static Client clients[CLIENTS_MAX];
    static struct pollfd fds[CLIENTS_MAX + 1];
    for (int count = 0, fd;;) {
        for (int i = 0; i < count; i++) fds[i] = (struct pollfd){clients[i].fd, clients[i].output.length ? POLLOUT : POLLIN, 0};
        fds[count] = (struct pollfd){LISTENER, POLLIN, 0};
        if (poll(fds, count + (count < CLIENTS_MAX), -1) < 0 && errno != EINTR) return perror("poll"), 1;
        short waiting = fds[count].revents;
        if (waiting & POLLNVAL) return fputs("descriptor 3 must be a listening socket\n", stderr), 1;
        for (int i = count - 1; i >= 0; i--) {
            if (!fds[i].revents || serve_client(&clients[i])) continue;
            drop_client(&clients[i]);
            clients[i] = clients[--count];
        }
        if (waiting && (fd = accept_from(LISTENER)) >= 0) {
            fcntl(fd, F_SETFL, O_NONBLOCK);
            clients[count] = (Client){.fd = fd};
            connected(&clients[count++]);
        }
    }
}
