// Package certs loads the TLS files that both examples use.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
)

// Load returns a mutual TLS configuration for the client "app" from the files in dir.
func Load(dir string) (*tls.Config, error) {
	certificate, err := tls.LoadX509KeyPair(dir+"/app.pem", dir+"/app.key")
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(dir + "/ca.pem")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("no certificate in %s/ca.pem", dir)
	}
	return &tls.Config{Certificates: []tls.Certificate{certificate}, RootCAs: roots}, nil
}
