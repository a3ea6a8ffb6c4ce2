// The Go half of test_failover.py: etcd's own client at its defaults. No call is repeated here.
//
//	failover PREFIX ENDPOINT...
//
// Prints "ready" once every worker has finished a cycle. When the input ends, prints the workers' reports as JSON.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sys/unix"
	"local/etcd/credentials"
)

// A worker makes one call at a time.
type worker struct {
	client  *clientv3.Client
	prefix  string
	id      int
	seen    string           // the register's value at the last read
	Calls   int              `json:"calls"`
	Longest int64            `json:"longest_ns"`
	Errors  []string         `json:"errors"`
	History []map[string]any `json:"history"`
}

// now reads the clock that the Python clients read too.
func now() int64 {
	var at unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &at)
	return at.Nano()
}

// call times one call, and reports whether it succeeded.
func (w *worker) call(name string, run func(context.Context) error) bool {
	time.Sleep(time.Millisecond)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	began := now()
	err := run(ctx)
	w.Calls++
	w.Longest = max(w.Longest, now()-began)
	if err != nil {
		w.Errors = append(w.Errors, fmt.Sprintf("%s: %v", name, err))
	}
	return err == nil
}

// useRegister makes one random call on the key that all workers share.
func (w *worker) useRegister() {
	key, value := w.prefix+"register", fmt.Sprintf("%d.%d", w.id, w.Calls)
	f := []string{"read", "write", "cas"}[rand.Intn(3)]
	op := map[string]any{"client": w.id, "f": f, "key": key}
	w.call(f, func(ctx context.Context) (err error) {
		op["call"] = now()
		switch f {
		case "read":
			var reply *clientv3.GetResponse
			op["result"] = nil
			if reply, err = w.client.Get(ctx, key); err == nil && len(reply.Kvs) > 0 {
				w.seen = string(reply.Kvs[0].Value)
				op["result"] = w.seen
			}
		case "write":
			op["value"] = value
			_, err = w.client.Put(ctx, key, value)
		case "cas":
			var reply *clientv3.TxnResponse
			op["value"] = []string{w.seen, value}
			isSeen := clientv3.Compare(clientv3.Value(key), "=", w.seen)
			if reply, err = w.client.Txn(ctx).If(isSeen).Then(clientv3.OpPut(key, value)).Commit(); err == nil {
				op["result"] = reply.Succeeded
			}
		}
		if err == nil {
			op["return"] = now()
		}
		return err
	})
	w.History = append(w.History, op)
}

// writeOnce makes calls whose replies would differ if one of them were applied twice.
func (w *worker) writeOnce() {
	key := fmt.Sprintf("%sonce/%d.%d", w.prefix, w.id, w.Calls)
	var lease clientv3.LeaseID
	var events clientv3.WatchChan
	watching, stopWatching := context.WithCancel(context.Background())
	defer stopWatching()
	_ = w.call("grant", func(ctx context.Context) error {
		reply, err := w.client.Grant(ctx, 60)
		if err == nil {
			lease = reply.ID
		}
		return err
	}) && w.call("put", func(ctx context.Context) error {
		reply, err := w.client.Put(ctx, key, "x", clientv3.WithLease(lease), clientv3.WithPrevKV())
		if err != nil {
			return err
		}
		events = w.client.Watch(watching, key, clientv3.WithRev(reply.Header.Revision+1))
		return expect(reply.PrevKv == nil, reply)
	}) && w.call("keep-alive", func(ctx context.Context) error {
		_, err := w.client.KeepAliveOnce(ctx, lease)
		return err
	}) && w.call("delete", func(ctx context.Context) error {
		reply, err := w.client.Delete(ctx, key, clientv3.WithPrevKV())
		if err != nil {
			return err
		}
		return expect(reply.Deleted == 1 && reply.PrevKvs[0].Version == 1, reply)
	}) && w.call("watch", func(ctx context.Context) error {
		select {
		case reply := <-events:
			return expect(len(reply.Events) == 1 && reply.Events[0].Type == clientv3.EventTypeDelete, reply)
		case <-ctx.Done():
			return ctx.Err()
		}
	}) && w.lock(key, lease) && w.call("revoke", func(ctx context.Context) error {
		_, err := w.client.Revoke(ctx, lease)
		return err
	})
}

func (w *worker) lock(name string, lease clientv3.LeaseID) bool {
	session, _ := concurrency.NewSession(w.client, concurrency.WithLease(lease))
	defer session.Orphan()
	mutex := concurrency.NewMutex(session, name)
	return w.call("lock", mutex.Lock) && w.call("unlock", mutex.Unlock)
}

func expect(isRight bool, reply any) error {
	if isRight {
		return nil
	}
	return fmt.Errorf("wrong reply: %v", reply)
}

func main() {
	var workers []*worker
	var ready, done sync.WaitGroup
	var stop atomic.Bool
	for _, endpoint := range os.Args[2:] {
		client, err := clientv3.New(clientv3.Config{TLS: credentials.TLS(), Endpoints: []string{endpoint}})
		if err != nil {
			log.Fatal(err)
		}
		for _, cycle := range []func(*worker){(*worker).useRegister, (*worker).writeOnce} {
			w := &worker{client: client, prefix: os.Args[1], id: len(workers), seen: "none", Errors: []string{}, History: []map[string]any{}}
			workers = append(workers, w)
			ready.Add(1)
			done.Go(func() {
				cycle(w)
				ready.Done()
				for !stop.Load() {
					cycle(w)
				}
			})
		}
	}
	ready.Wait()
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	stop.Store(true)
	done.Wait()
	_ = json.NewEncoder(os.Stdout).Encode(workers)
}
