package runtime_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/zoneinfo"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// TestPythonLibraryCallsSucceedAndShareNoStateBetweenRequests runs the checks in testdata/library. Each runs twice,
// because the first request must leave no trace and must not share random values with the second.
func TestPythonLibraryCallsSucceedAndShareNoStateBetweenRequests(t *testing.T) {
	e := enginetest.Python(t)
	echo := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Client-Certificates", strconv.Itoa(len(r.TLS.PeerCertificates)))
		_, _ = w.Write(body)
	}))
	echo.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	echo.StartTLS()
	defer echo.Close()
	_, port, _ := net.SplitHostPort(echo.Listener.Addr().String())
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: echo.Certificate().Raw})
	der, err := x509.MarshalPKCS8PrivateKey(echo.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})

	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/library")); err != nil {
		t.Fatal(err)
	}
	p, err := source.Bundle(dir, "app.py", source.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "py", runtime.Spec{
		Function: "py", Digest: e.Digest, Limits: perigee.Limits{Memory: perigee.DefaultMemory},
		Files: zoneinfo.Files(engine.InMemoryFS(nil)),
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		},
		Program: &runtime.Program{
			Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files:    engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), map[string]string{"PORT": port, "CA": string(ca), "KEY": string(key)}),
			Modified: time.Now().Add(-time.Hour),
		},
	}); err != nil {
		t.Fatal(err)
	}
	for _, check := range []string{"draws", "start_files", "files", "imports", "unix_modules", "dates", "recursion", "compression", "passwords", "tls", "tls_asyncio", "tls_verification"} {
		t.Run(check, func(t *testing.T) {
			seen := map[any]bool{}
			for range 2 {
				w, _, err := invoke(t, r, "py", get("/"+check))
				var values []any
				if err != nil || w.Code != http.StatusOK || json.Unmarshal(w.Body.Bytes(), &values) != nil {
					t.Fatalf("status %d, %v\n%s", w.Code, err, w.Body)
				}
				for i, v := range values {
					if seen[v] {
						t.Errorf("random value %d repeats: %v", i, v)
					}
					seen[v] = true
				}
			}
		})
	}
}
