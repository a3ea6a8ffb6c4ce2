// go-redis' cluster client. See ../../../test_clients.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const keys = 100

var ctx = context.Background()

func main() {
	options := must(redis.ParseClusterURL(os.Args[1]))
	// Otherwise every node's certificate must name the host in the URL.
	options.TLSConfig.ServerName = ""
	cluster := redis.NewClusterClient(options)
	job(cluster, "before")
	fmt.Println("ready")
	fmt.Scanln()
	errors := 0
	for number := range keys {
		value, err := cluster.Get(ctx, key(number)).Result()
		for err != nil && err != redis.Nil {
			log.Print("go-redis: ", err)
			errors++
			time.Sleep(100 * time.Millisecond)
			value, err = cluster.Get(ctx, key(number)).Result()
		}
		expect(value, "before")
	}
	job(cluster, "after")
	fmt.Println(errors)
}

func job(cluster *redis.ClusterClient, value string) {
	for number := range keys {
		must(cluster.Set(ctx, key(number), value, 0).Result())
	}
	pipeline := cluster.Pipeline()
	for number := range keys {
		pipeline.Get(ctx, key(number))
	}
	for _, reply := range must(pipeline.Exec(ctx)) {
		expect(reply.(*redis.StringCmd).Val(), value)
	}
	var scanned atomic.Int64
	expect(cluster.ForEachMaster(ctx, func(ctx context.Context, primary *redis.Client) error {
		scan := primary.Scan(ctx, 0, "go-redis:*", 0).Iterator()
		for scan.Next(ctx) {
			scanned.Add(1)
		}
		return scan.Err()
	}), nil)
	expect(scanned.Load(), int64(keys))

	first, second := "{go-redis}"+value+":1", "{go-redis}"+value+":2"
	transaction := cluster.TxPipeline()
	transaction.Incr(ctx, first)
	transaction.IncrBy(ctx, second, 2)
	must(transaction.Exec(ctx))
	expect(must(cluster.MGet(ctx, first, second).Result()), []any{"1", "2"})
	expect(strings.HasPrefix(fmt.Sprint(cluster.MGet(ctx, key(0), key(1)).Err()), "CROSSSLOT"), true)
	script := redis.NewScript("return redis.call('GET', KEYS[1])")
	for number := range 20 {
		expect(must(script.Run(ctx, cluster, []string{key(number)}).Text()), value)
	}

	plain, sharded := cluster.Subscribe(ctx, first), cluster.SSubscribe(ctx, second)
	defer plain.Close()
	defer sharded.Close()
	must(plain.Receive(ctx))
	must(sharded.Receive(ctx))
	must(cluster.Publish(ctx, first, "plain").Result())
	must(cluster.SPublish(ctx, second, "sharded").Result())
	expect(must(plain.ReceiveMessage(ctx)).Payload, "plain")
	expect(must(sharded.ReceiveMessage(ctx)).Payload, "sharded")
}

func key(number int) string {
	return fmt.Sprint("go-redis:", number)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(found, expected any) {
	if !reflect.DeepEqual(found, expected) {
		log.Panicf("found %v, expected %v", found, expected)
	}
}
