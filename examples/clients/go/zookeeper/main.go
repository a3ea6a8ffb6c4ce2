// Writes and reads a znode over TLS, with a user's token. See docs/using/clients.md.
package main

import (
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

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
	// The library resolves host names before it dials, so server certificates must include their IP addresses.
	dial := func(network, address string, timeout time.Duration) (net.Conn, error) {
		return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, network, address, config)
	}
	client, _, err := zk.Connect(strings.Split(os.Getenv("ZK_SERVERS"), ","), 10*time.Second, zk.WithDialer(dial))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.AddAuth("digest", []byte("app:"+os.Getenv("APP_PASSWORD"))); err != nil {
		return err
	}

	const anyVersion = -1
	if _, err := client.Set("/app", []byte("hello from Go"), anyVersion); err != nil {
		return err
	}
	data, _, err := client.Get("/app")
	if err != nil {
		return err
	}
	fmt.Println(string(data))
	return nil
}
