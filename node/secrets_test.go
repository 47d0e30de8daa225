package node_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// ownersURL replaces the address that a node would add, whose port differs between the nodes of a test.
var ownersURL = map[string]string{"PERIGEE_URL": "https://shop.test"}

// said returns the response of the guest when it has one secret and ownersURL in its environment.
func said(value string) string { return "DB=" + value + "\x00PERIGEE_URL=https://shop.test\x00" }

// TestSecretsReachOnlyAllowedNodes follows a secret from the user who sets it to the guests, and to a node that is
// allowed later. No other node can read it, and no disk has it in plaintext.
func TestSecretsReachOnlyAllowedNodes(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "fra", "wdc")
	op := f.Operator()
	fn := pack(t, "shop", wasmtest.Environ(), perigee.Policy{Residency: []string{"eu"}, Warm: map[string]int{"fra": 2}})
	fn.Env, fn.Secrets = ownersURL, []string{"DB"}
	_, _, err := deployAs(t.Context(), op, fn)
	wantError(t, "deploy without a value", err, "secret DB has no value", "perigee secret set shop DB")
	_, to, err := op.SetSecret(t.Context(), "shop", "DB", []byte("hunter2"), &fn.Placement)
	if err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(to) != "[fra-1 fra-2]" {
		t.Errorf("sealed to %v, want the nodes of the residency", to)
	}
	deploy(t, f, fn)
	served(t, f, "shop", said("hunter2"))

	// A new value reaches the running guests.
	if _, _, err := op.SetSecret(t.Context(), "shop", "DB", []byte("correct horse"), &fn.Placement); err != nil {
		t.Fatal(err)
	}
	served(t, f, "shop", said("correct horse"))

	// A node that joins later receives the secret's key only if it may run the function.
	later, err := f.Join(t.Context(), "fra")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.WaitInSync(t.Context()); err != nil {
		t.Fatal(err)
	}
	fn.Placement.Warm = map[string]int{"fra": 3}
	next := deploy(t, f, fn)
	if w := later.View().Observed.Nodes[later.ID()].Revisions[next.Revision]; w != perigee.Warm {
		t.Errorf("the new node has it %s", w)
	}
	served(t, f, "shop", said("correct horse"))

	for _, m := range f.Members() {
		err := filepath.WalkDir(string(m.Dir), func(path string, e os.DirEntry, err error) error {
			if err != nil || !e.Type().IsRegular() {
				return nil
			}
			b, err := os.ReadFile(path)
			if err == nil && (bytes.Contains(b, []byte("hunter2")) || bytes.Contains(b, []byte("correct horse"))) {
				t.Errorf("%s has a value in clear", path)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	list, err := op.Secrets(t.Context(), "shop")
	if err != nil || len(list) != 1 || list[0].Name != "DB" || !list[0].Used || len(list[0].Secret.Sealed) != 0 {
		t.Errorf("%+v, %v", list, err)
	}
}

// The nodes that have a secret's key may be removed before a replica that only stores the function has to load it.
func TestReplicaThatOnlyStoresAFunctionGetsItsSecrets(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	fn := pack(t, "shop", wasmtest.Environ(), perigee.Policy{Warm: map[string]int{"fra": 1}})
	fn.Env, fn.Secrets = ownersURL, []string{"DB"}
	if _, _, err := f.Operator().SetSecret(t.Context(), "shop", "DB", []byte("hunter2"), &fn.Placement); err != nil {
		t.Fatal(err)
	}
	live := deploy(t, f, fn)

	later, err := f.Join(t.Context(), "ams")
	if err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the new node stores the function", func() bool {
		return later.View().Observed.Nodes[later.ID()].Revisions[live.Revision] == perigee.Held
	})
	if _, err := os.Stat(filepath.Join(string(later.Dir), "secrets", "shop.DB")); err != nil {
		t.Errorf("the new node lacks the key: %v", err)
	}
}
