// rueidis with client-side caching. See ../../../test_clients.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"
)

func main() {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: os.Args[1:],
		Sentinel:    rueidis.SentinelOption{MasterSet: "mymaster"},
	})
	if err != nil {
		log.Fatal(err)
	}
	job(client, "before")
	fmt.Println("ready")
	fmt.Scanln()
	job(client, "after")
}

func job(client rueidis.Client, expected string) {
	ctx := context.Background()
	caches := func(key, value string) func() bool {
		return func() bool {
			result := client.DoCache(ctx, client.B().Get().Key(key).Cache(), time.Hour)
			text, _ := result.ToString()
			return text == value && result.IsCacheHit()
		}
	}
	eventually(caches("shared", expected))
	for _, value := range []string{"old", "new"} {
		eventually(func() bool { return client.Do(ctx, client.B().Set().Key("own").Value(value).Build()).Error() == nil })
		eventually(caches("own", value))
	}
}

func eventually(condition func() bool) {
	for range 600 {
		if condition() {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	log.Fatal("the condition never held")
}
