// A load generator for any WebHDFS server. Each client sends one request at a time over persistent connections.
//
//	go build webhdfs-load.go
//	webhdfs-load http://127.0.0.1:9870 create 16 10s                    new files of 1 KiB, for 10 seconds
//	webhdfs-load -user FOLDER https://127.0.0.1:9870 create 16 100000   100,000 of them, with TLS
//
// Verbs: create, append (one file for each client), open, stat, mkdirs. All paths are under /user/bench/load.
// It prints one line of JSON, or exits with 1 at the first error.
package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var (
	user   = flag.String("user", "", "a folder with ca.pem, user.pem and user.key")
	size   = flag.Int("size", 1024, "the bytes of a file")
	config *tls.Config
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

type connection struct {
	net.Conn
	reader *bufio.Reader
}

// client holds connections by host:port. An http.Client would take much of the CPU that the servers need.
type client map[string]connection

func (c client) exchange(host string, request []byte) (*http.Response, error) {
	kept := c[host]
	if _, err := kept.Write(request); err != nil {
		return nil, err
	}
	for {
		reply, err := http.ReadResponse(kept.reader, nil)
		if err != nil {
			return nil, err
		}
		if reply.StatusCode == http.StatusContinue { // A DataNode sends this unasked.
			continue
		}
		_, err = io.Copy(io.Discard, reply.Body)
		if reply.Close {
			kept.Close()
			delete(c, host)
		}
		return reply, err
	}
}

// send repeats a request on a new connection if it fails on a reused one.
func (c client) send(method, url string, body []byte) *http.Response {
	scheme, rest, _ := strings.Cut(url, "://")
	host, target, _ := strings.Cut(rest, "/")
	request := fmt.Appendf(nil, "%s /%s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s", method, target, host, len(body), body)
	if kept, ok := c[host]; ok {
		if reply, err := c.exchange(host, request); err == nil {
			return reply
		}
		kept.Close()
	}
	var stream net.Conn
	if scheme == "https" {
		stream = must(tls.Dial("tcp", host, config))
	} else {
		stream = must(net.Dial("tcp", host))
	}
	c[host] = connection{stream, bufio.NewReader(stream)}
	return must(c.exchange(host, request))
}

// call follows the redirect to the server that has the data.
func (c client) call(method, path, op string, body []byte) {
	url := flag.Arg(0) + "/webhdfs/v1/user/bench/load/" + path + "?user.name=bench&op=" + op
	reply := c.send(method, url, nil)
	if reply.StatusCode == http.StatusTemporaryRedirect {
		reply = c.send(method, reply.Header.Get("Location"), body)
	}
	if reply.StatusCode/100 != 2 {
		log.Fatalf("%s for %s %s", reply.Status, method, url)
	}
}

func main() {
	flag.Parse()
	log.SetFlags(0)
	debug.SetGCPercent(800)
	body := make([]byte, *size)
	verb, isKnown := map[string]struct {
		method, op string
		isNew      bool
		body       []byte
	}{
		"create": {"PUT", "CREATE", true, body},
		"append": {"POST", "APPEND", false, body},
		"open":   {"GET", "OPEN", false, nil},
		"stat":   {"GET", "GETFILESTATUS", false, nil},
		"mkdirs": {"PUT", "MKDIRS", true, nil},
	}[flag.Arg(1)]
	if !isKnown || flag.NArg() != 4 {
		log.Fatal("webhdfs-load [-user FOLDER] [-size BYTES] URL create|append|open|stat|mkdirs CLIENTS SECONDSs|COUNT")
	}
	if *user != "" {
		config = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(*user+"/user.pem", *user+"/user.key"))}}
		config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*user + "/ca.pem")))
	}
	duration, count := time.Duration(math.MaxInt64), int64(math.MaxInt64)
	if strings.HasSuffix(flag.Arg(3), "s") {
		duration = must(time.ParseDuration(flag.Arg(3)))
	} else {
		count = must(strconv.ParseInt(flag.Arg(3), 10, 64))
	}

	run, clients := time.Now().UnixMilli(), must(strconv.Atoi(flag.Arg(2)))
	var ready, running sync.WaitGroup
	var turns atomic.Int64
	began := sync.OnceValue(time.Now)
	ready.Add(clients)
	running.Add(clients)
	for i := 0; i < clients; i++ {
		go func(c client, path string) {
			defer running.Done()
			c.call("PUT", path, "CREATE", body)
			ready.Done()
			ready.Wait()
			for time.Since(began()) < duration {
				turn := turns.Add(1)
				if turn > count {
					return
				}
				if verb.isNew {
					path = fmt.Sprintf("%s/%d/%d/%d", flag.Arg(1), run, turn/1000, turn)
				}
				c.call(verb.method, path, verb.op, verb.body)
			}
		}(client{}, fmt.Sprintf("own/%d-%d", run, i))
	}
	running.Wait()
	fmt.Printf(`{"operations": %d, "seconds": %f}`+"\n", min(turns.Load(), count), time.Since(began()).Seconds())
}
