// Package certs loads the CA that both examples use.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
)

// Load returns a TLS configuration that trusts the CA in the user's folder dir.
func Load(dir string) (*tls.Config, error) {
	ca, err := os.ReadFile(dir + "/ca.pem")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("no certificate in %s/ca.pem", dir)
	}
	return &tls.Config{RootCAs: roots}, nil
}
