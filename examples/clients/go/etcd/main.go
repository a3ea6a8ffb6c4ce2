// Writes and reads a key over TLS, with a user's token. See docs/using/clients.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"examples/certs"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	config, err := certs.Load(os.Getenv("CERTS"))
	if err != nil {
		return err
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Getenv("ETCD_SERVERS"), ","),
		DialTimeout: 10 * time.Second,
		TLS:         config,
		Username:    "app",
		Password:    os.Getenv("APP_PASSWORD"),
	})
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if _, err := client.Put(ctx, "/app", "hello from Go"); err != nil {
		return err
	}
	response, err := client.Get(ctx, "/app")
	if err != nil {
		return err
	}
	for _, pair := range response.Kvs {
		fmt.Println(string(pair.Value))
	}
	return nil
}
