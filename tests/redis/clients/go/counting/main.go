// go-redis' cluster client counts at half of its full rate, until a line arrives. See ../../../test_clients.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const counters, unpaced = 50, 500

func main() {
	options, err := redis.ParseClusterURL(os.Args[1])
	if err != nil {
		log.Panic(err)
	}
	// Otherwise every node's certificate must name the host in the URL.
	options.TLSConfig.ServerName = ""
	cluster := redis.NewClusterClient(options)
	calls := 0
	count := func() {
		value, err := cluster.Incr(context.Background(), fmt.Sprint("go-redis:", calls%counters)).Result()
		if err != nil || value != int64(calls/counters+1) {
			log.Panicf("call %d has returned %d, %v", calls, value, err)
		}
		calls++
	}
	began := time.Now()
	for range unpaced {
		count()
	}
	pause := time.Since(began) / unpaced
	var isStopping atomic.Bool
	go func() {
		fmt.Println("ready")
		fmt.Scanln()
		isStopping.Store(true)
	}()
	for !isStopping.Load() {
		count()
		time.Sleep(pause)
	}
	fmt.Println("go-redis:", calls, "writes")
}
