package node_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestEveryGatewayChecksThePassword protects a function that runs only in wdc, so that fra cannot read the secret.
func TestEveryGatewayChecksThePassword(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := cluster(t, "fra", "wdc")
	ctx, op := t.Context(), f.Operator()
	shop := pack(t, "shop", wasmtest.Answer("plans"), perigee.Policy{Pin: []string{"wdc"}})
	deploy(t, f, shop)

	setPassword := func(value string) {
		t.Helper()
		if _, readers, err := op.SetSecret(ctx, "shop", "PASSWORD", []byte(value), &shop.Placement); err != nil || len(readers) != 1 {
			t.Fatalf("sealed to %v: %v", readers, err)
		}
	}
	expect := func(method, path, password string, status int, text string) {
		t.Helper()
		for _, m := range f.Members() {
			eventually(t, time.Minute, fmt.Sprintf("%s answers %s with the password %q", m.ID(), path, password), func() error {
				client := f.Client(m)
				defer client.CloseIdleConnections()
				r, _ := http.NewRequestWithContext(ctx, method, "https://shop.localhost"+path, nil)
				r.SetBasicAuth("", password)
				resp, err := client.Do(r)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				if body, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !strings.Contains(string(body), text) {
					return fmt.Errorf("got %d %q", resp.StatusCode, body)
				}
				return nil
			})
		}
	}

	shop.PasswordSecret, shop.Health = "PASSWORD", "/"
	_, _, err := deployAs(ctx, op, shop)
	wantError(t, "deploying without the secret", err, "secret PASSWORD has no value")

	setPassword("first")
	shop.Blobs = map[string]perigee.BlobStore{"files": {}}
	shop.On = []perigee.Trigger{{Webhook: "github", Secret: "PASSWORD", Path: "/hook"}}
	deploy(t, f, shop)
	expect("GET", "/", "first", http.StatusOK, "plans")
	expect("GET", "/hook", "wrong", http.StatusUnauthorized, "requires a password")
	expect("POST", "/hook", "", http.StatusUnauthorized, "rejected this github webhook")
	expect("GET", "/.well-known/perigee/blob/a?perigee-signature=shop.a.b", "", http.StatusForbidden, "URL")

	caller := pack(t, "front", []byte(devcluster.PassThroughModule), perigee.Policy{Pin: []string{"fra"}})
	caller.Next = "fn:shop"
	deploy(t, f, caller)
	served(t, f, "front", "plans")
	for function, want := range map[string]int{"shop": http.StatusOK, "front": http.StatusUnauthorized} {
		user := loginWith(t, f, record.Scope{Functions: []string{function}})
		if got, body := user.send(t, "POST /v1/invoke/shop/", "", nil); got != want {
			t.Errorf("invoke with a key for %s: got %d %q, want %d", function, got, body, want)
		}
	}

	_, err = op.Rollback(ctx, "shop", admin.DeployOptions{})
	wantError(t, "rolling back to the public revision", err, "the previous revision has none")

	setPassword("second")
	expect("GET", "/", "second", http.StatusOK, "plans")
	expect("GET", "/", "first", http.StatusUnauthorized, "")

	if _, err := op.RemoveSecret(ctx, "shop", "PASSWORD"); err != nil {
		t.Fatal(err)
	}
	expect("GET", "/", "second", http.StatusServiceUnavailable, "cannot check it")
}
