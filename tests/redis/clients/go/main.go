// go-redis over RESP3: competing transactions, a script, a sorted set, a consumer group and Pub/Sub.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log"
	"net"
	"os"
	"reflect"

	"github.com/redis/go-redis/v9"
)

var ctx = context.Background()

func main() {
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2])})
	defer client.Close()
	for _, job := range []func(*redis.Client, string){count, rank, consume, publish} {
		job(client, "go-redis-"+rand.Text())
	}
}

func count(client *redis.Client, key string) {
	const writers = 10
	must(client.Set(ctx, key, 0, 0).Result())
	done := make(chan error)
	for range writers {
		go func() { done <- increment(client, key) }()
	}
	for range writers {
		expect(<-done, nil)
	}
	double := redis.NewScript("return 2 * redis.call('get', KEYS[1])")
	expect(must(double.Run(ctx, client, []string{key}).Int()), 2*writers)
}

// increment reads and writes under WATCH until no other writer interferes.
func increment(client *redis.Client, key string) error {
	for {
		err := client.Watch(ctx, func(tx *redis.Tx) error {
			pipe := tx.TxPipeline()
			pipe.Set(ctx, key, must(tx.Get(ctx, key).Int())+1, 0)
			_, err := pipe.Exec(ctx)
			return err
		}, key)
		if !errors.Is(err, redis.TxFailedErr) {
			return err
		}
	}
}

func rank(client *redis.Client, key string) {
	low, high := redis.Z{Score: 1.5, Member: "b"}, redis.Z{Score: 2, Member: "a"}
	must(client.ZAdd(ctx, key, high, low).Result())
	expect(must(client.ZRangeWithScores(ctx, key, 0, -1).Result()), []redis.Z{low, high})
}

func consume(client *redis.Client, key string) {
	values := map[string]any{"job": "resize"}
	must(client.XGroupCreateMkStream(ctx, key, "workers", "$").Result())
	id := must(client.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: values}).Result())
	read := &redis.XReadGroupArgs{Group: "workers", Consumer: "one", Streams: []string{key, ">"}}
	expect(must(client.XReadGroup(ctx, read).Result())[0].Messages, []redis.XMessage{{ID: id, Values: values}})
	expect(must(client.XAck(ctx, key, "workers", id).Result()), 1)
}

func publish(client *redis.Client, channel string) {
	subscription := client.Subscribe(ctx, channel)
	defer subscription.Close()
	must(subscription.Receive(ctx))
	expect(must(client.Publish(ctx, channel, "hi").Result()), 1)
	expect(must(subscription.ReceiveMessage(ctx)).Payload, "hi")
}

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func expect[T any](found, wanted T) {
	if !reflect.DeepEqual(found, wanted) {
		log.Panicf("found %v, wanted %v", found, wanted)
	}
}
