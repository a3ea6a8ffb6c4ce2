// Writers on the newest etcd's own client, which spreads calls over all servers and sends a write again only if it knows that it was not taken.
//
//	writers ENDPOINT,ENDPOINT,...
//
// Each puts a key of its own as fast as it is answered, until the input ends. Prints {"acknowledged":[...],"errors":[...]}, numbers by writer.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"local/etcd/credentials"
)

const writers = 8

func main() {
	client, err := clientv3.New(clientv3.Config{TLS: credentials.TLS(), Endpoints: strings.Split(os.Args[1], ","), DialTimeout: 5 * time.Second})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer client.Close()
	stop := make(chan struct{})
	acknowledged := make([]int, writers)
	errors := make([][]string, writers)
	var done sync.WaitGroup
	for writer := range writers {
		done.Go(func() {
			key := fmt.Sprintf("rolling/%d", writer)
			for {
				select {
				case <-stop:
					return
				default:
				}
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
				_, err := client.Put(ctx, key, "x")
				cancel()
				if err == nil {
					acknowledged[writer]++
				} else {
					errors[writer] = append(errors[writer], err.Error())
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	close(stop)
	done.Wait()
	told := []string{}
	for _, of := range errors {
		told = append(told, of...)
	}
	_ = json.NewEncoder(os.Stdout).Encode(map[string]any{"acknowledged": acknowledged, "errors": told})
}
