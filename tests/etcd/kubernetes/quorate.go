// Added to k8s.io/apiserver's test server by build.sh: each storage test gets a fresh node of the binary $QUORATE.

package testserver

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

// translate turns the etcd settings that the tests change into a Quorate configuration.
func translate(etcd *embed.Config, ports []int) string {
	text := fmt.Sprintf(`node = 1
data_dir = "data"
[[members]]
id = 1
admin = "127.0.0.1:%d"
member = "127.0.0.1:%d"
zookeeper = "127.0.0.1:%d"
etcd = "127.0.0.1:%s"
[etcd]
`, ports[0], ports[1], ports[2], etcd.ListenClientUrls[0].Port())
	if interval := etcd.WatchProgressNotifyInterval; interval > 0 {
		// etcd raises shorter intervals to 100 ms.
		text += fmt.Sprintf("progress_notify_ms = %d\n", max(interval.Milliseconds(), 100))
	}
	if etcd.QuotaBackendBytes > 0 {
		text += fmt.Sprintf("quota_bytes = %d\n", etcd.QuotaBackendBytes)
	}
	if tls := etcd.ClientTLSInfo; tls.CertFile != "" {
		text += fmt.Sprintf("[etcd.tls]\ncertificate = %q\nkey = %q\nca = %q\nclient_certificate = \"want\"\n",
			tls.CertFile, tls.KeyFile, tls.TrustedCAFile)
	}
	return text
}

// startQuorate starts a node that stops when the test ends, and waits until it is healthy.
func startQuorate(t testing.TB, etcd *embed.Config) {
	ports, err := getAvailablePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	binary, file := os.Getenv("QUORATE"), filepath.Join(etcd.Dir, "quorate.toml")
	if err := os.WriteFile(file, []byte(translate(etcd, ports)), 0o600); err != nil {
		t.Fatal(err)
	}
	format := exec.Command(binary, "format", "--dir", filepath.Join(etcd.Dir, "data"), "--node", "1")
	if output, err := format.CombinedOutput(); err != nil {
		t.Fatalf("quorate format: %v: %s", err, output)
	}
	server, log := exec.Command(binary, "serve", "--config", file), &strings.Builder{}
	server.Stdout, server.Stderr = log, log
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
		t.Logf("node log:\n%s", log)
	})
	for range 6000 {
		if response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/health", ports[0])); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("the node did not become healthy")
}
