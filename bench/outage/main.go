// One writer on etcd's own client at its defaults. See Failover in rows.py for its input and output.
// It takes its certificates from the variables of etcdctl.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	files := transport.TLSInfo{TrustedCAFile: os.Getenv("ETCDCTL_CACERT"), CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
	config, err := files.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Args[1], ","), TLS: config})
	if err != nil {
		log.Fatal(err)
	}
	var stop atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop.Store(true)
	}()
	prefix := fmt.Sprintf("quorate-bench/outage-%d/", time.Now().UnixNano())
	acknowledged := map[string]bool{}
	var last time.Time
	var gap time.Duration
	errors := 0
	for number := 0; ; number++ {
		key := fmt.Sprint(prefix, number)
		if _, err := client.Put(context.Background(), key, "x"); err != nil {
			errors++
			continue
		}
		if len(acknowledged) == 0 {
			fmt.Println("ready")
		} else {
			gap = max(gap, time.Since(last))
		}
		acknowledged[key], last = true, time.Now()
		if stop.Load() {
			break
		}
	}
	stored, err := client.Get(context.Background(), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		log.Fatal(err)
	}
	for _, kv := range stored.Kvs {
		delete(acknowledged, string(kv.Key))
	}
	fmt.Printf(`{"gap_ms": %.1f, "errors": %d, "lost": %d}`+"\n", gap.Seconds()*1000, errors, len(acknowledged))
}
