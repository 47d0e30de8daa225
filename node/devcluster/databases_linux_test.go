//go:build !race

// This file is excluded under the race detector, which makes compiling the example take minutes.

package devcluster_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// databaseHost is where the servers of this test listen.
const databaseHost = "127.0.67.1"

// examples/database uses unmodified pgx and go-redis against a real PostgreSQL and a real Valkey or Redis. The operator
// has allowed both by address and port. Another port on the same host must stay unreachable.
func TestGuestReachesPostgresAndRedisOverTLS(t *testing.T) {
	need.Long(t)
	t.Parallel()
	postgres, initdb := program(t, "postgres"), program(t, "initdb")
	valkey := program(t, "valkey-server", "redis-server")
	dir := databaseDir(t)
	certificate(t, dir)
	pg, vk := freePort(t), freePort(t)
	run := func(stdin, name string, args ...string) {
		t.Helper()
		cmd := databaseCommand(dir, name, args...)
		cmd.Stdin = strings.NewReader(stdin)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}
	data := filepath.Join(dir, "data")
	run("", initdb, "-D", data, "-U", "anna", "--pwfile", filepath.Join(dir, "password"), "-A", "scram-sha-256", "--no-sync", "--no-locale", "-E", "UTF8")
	run("create table notes (id serial, text text)\n", postgres, "--single", "-D", data, "postgres")
	serve(t, dir, pg, postgres, "-D", data, "-h", databaseHost, "-p", pg, "-k", "", "-F",
		"-c", "ssl=on", "-c", "ssl_cert_file="+filepath.Join(dir, "cert.pem"), "-c", "ssl_key_file="+filepath.Join(dir, "key.pem"))
	serve(t, dir, vk, valkey, "--bind", databaseHost, "--port", "0", "--tls-port", vk, "--tls-auth-clients", "no", "--requirepass", "secret", "--save", "",
		"--tls-cert-file", filepath.Join(dir, "cert.pem"), "--tls-key-file", filepath.Join(dir, "key.pem"), "--tls-ca-cert-file", filepath.Join(dir, "cert.pem"))

	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra"}, OutboundAllow: []string{net.JoinHostPort(databaseHost, pg), net.JoinHostPort(databaseHost, vk)}})
	closed := freePort(t) // listed in the manifest, not allowed by the operator
	ask := deployDatabase(t, f, dir, []string{pg, vk, closed}, "postgres://anna:secret@"+net.JoinHostPort(databaseHost, pg)+"/postgres?sslmode=verify-full",
		"rediss://:secret@"+net.JoinHostPort(databaseHost, vk))
	for _, text := range []string{"milk", "Brötchen"} {
		if status, body := ask("POST", "/", text); status != http.StatusCreated {
			t.Fatalf("%d %s", status, body)
		}
	}
	before := 0
	for range 2 {
		var reads int
		status, body := ask("GET", "/", "")
		count, notes, _ := strings.Cut(body, "\n")
		if _, err := fmt.Sscanf(count, "read %d times", &reads); err != nil || status != http.StatusOK || reads <= before || notes != "milk\nBrötchen\n" {
			t.Errorf("%d %q", status, body)
		}
		before = reads
	}
}

// deployDatabase deploys the example for the given ports, and returns a function that calls it.
func deployDatabase(t *testing.T, f *devcluster.Cluster, dir string, ports []string, database, valkey string) func(method, path, body string) (int, string) {
	t.Helper()
	example := filepath.Join(dir, "example")
	ca, err := os.ReadFile(filepath.Join(dir, "cert.pem"))
	if err != nil {
		t.Fatal(err)
	}
	manifest := "name = \"database\"\nwasm = \"database.wasm\"\nfiles = \"files\"\noutbound = ["
	for _, p := range ports {
		manifest += fmt.Sprintf("%q, ", "tcp://"+net.JoinHostPort(databaseHost, p))
	}
	manifest += fmt.Sprintf("]\n[env]\nSSL_CERT_FILE = \"/ca.pem\"\nDATABASE_URL = %q\nVALKEY_URL = %q\n", database, valkey)
	if err := errors.Join(os.MkdirAll(filepath.Join(example, "files"), 0o755), os.WriteFile(filepath.Join(example, "files", "ca.pem"), ca, 0o644)); err != nil {
		t.Fatal(err)
	}
	return deployClient(t, f, example, manifest, ".")
}

// deployClient builds a program in the example's module and deploys it from a directory. It returns a function that
// calls it.
func deployClient(t *testing.T, f *devcluster.Cluster, example, manifest, program string) func(method, path, body string) (int, string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(example, bundle.ManifestName), []byte(manifest), 0o644); err != nil {
		t.Fatal(err)
	}
	wasm := testprog.Build(t, testprog.Reactor, "../../examples/database", program)
	if err := os.WriteFile(filepath.Join(example, "database.wasm"), wasm, 0o644); err != nil {
		t.Fatal(err)
	}
	m, err := bundle.LoadManifest(example)
	if err != nil {
		t.Fatal(err)
	}
	archive, err := bundle.Pack(example, m)
	if err != nil {
		t.Fatal(err)
	}
	deploy(t, f, m, archive)
	client := f.Client(f.Members()[0])
	t.Cleanup(client.CloseIdleConnections)
	return func(method, path, body string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), method, "https://database.localhost"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(b)
	}
}

// program finds the first of several programs, or skips the test.
func program(t *testing.T, names ...string) string {
	t.Helper()
	for _, name := range names {
		places, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name) // Debian does not put them on PATH
		for _, place := range append([]string{name}, places...) {
			if path, err := exec.LookPath(place); err == nil {
				return path
			}
		}
	}
	t.Skipf("needs %s: install Debian's packages postgresql and valkey-server or redis-server", strings.Join(names, " or "))
	return ""
}

// databaseDir returns a directory for the servers, which an unprivileged user can reach.
func databaseDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "perigee-database-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.WriteFile(filepath.Join(dir, "password"), []byte("secret\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	return dir
}

// certificate writes a self-signed certificate for databaseHost.
func certificate(t *testing.T, dir string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.ParseIP(databaseHost)},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	cert, err := x509.CreateCertificate(rand.Reader, c, c, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, "cert.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o644),
		os.WriteFile(filepath.Join(dir, "key.pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600),
		own(dir),
	); err != nil {
		t.Fatal(err)
	}
}

// serve runs a server until the end of the test, and waits until it listens.
func serve(t *testing.T, dir, port, name string, args ...string) {
	t.Helper()
	var said bytes.Buffer
	cmd := databaseCommand(dir, name, args...)
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { defer close(ended); _ = cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt) // PostgreSQL's fast shutdown, which also stops its child processes
		<-ended
		if t.Failed() {
			t.Logf("%s said:\n%s", name, said.Bytes())
		}
	})
	eventually(t, time.Minute, name+" listens", func() error {
		select {
		case <-ended:
			t.Fatalf("%s ended", name)
		default:
		}
		c, err := net.Dial("tcp", net.JoinHostPort(databaseHost, port))
		if err == nil {
			c.Close()
		}
		return err
	})
}

// freePort returns a port of databaseHost on which nothing listens.
func freePort(t *testing.T) string {
	t.Helper()
	need.Loopback(t, databaseHost)
	port, err := freeport.Port(databaseHost)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// nobody is the user that runs the servers if the test runs as root, which PostgreSQL refuses.
const nobody = 65534

// databaseCommand returns a command that runs without root privileges.
func databaseCommand(dir, name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if os.Getuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return cmd
}

// own gives a directory to the user of databaseCommand.
func own(dir string) error {
	if os.Getuid() != 0 {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chown(path, nobody, nobody)
	})
}
