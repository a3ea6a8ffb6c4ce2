// Package credentials reads the user's certificate from the variables that etcdctl reads.
package credentials

import (
	"crypto/tls"
	"log"
	"os"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// TLS ends the program if a file cannot be read.
func TLS() *tls.Config {
	files := transport.TLSInfo{TrustedCAFile: os.Getenv("ETCDCTL_CACERT"), CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY")}
	config, err := files.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	return config
}
