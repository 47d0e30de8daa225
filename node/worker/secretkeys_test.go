package worker

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// Only a current member that the current placement allows gets the key.
func TestKeyForFunctionSecretsIsGivenOnlyToNodesThatMayRunIt(t *testing.T) {
	s := newSingle(t)
	s.Start()
	p := s.pack("shop", wasmtest.Answer("hi"), perigee.Policy{Residency: []string{"eu"}})
	s.declare(p)
	at := s.Now()
	env, err := identity.Seal([]byte("hunter2"), []identity.Recipient{{Node: s.ID(), Key: s.Identity.SealingKey()}}, identity.SecretContext(s.Identity.Cluster(), "shop", "DB", uint64(at)))
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := env.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	_, secret, err := record.Sign(s.Operator, s.Identity.Cluster(), 1, at, nil, &record.Secret{Function: "shop", Name: "DB", Sealed: sealed})
	if err != nil {
		t.Fatal(err)
	}
	s.submit(secret)
	version := strconv.FormatUint(s.View().Desired.Secrets["shop"]["DB"].Version, 10)
	ask := func(id perigee.NodeID, region perigee.Region) error {
		_, err := s.secrets.wrapKeyFor(perigee.NodeClaims{ID: id, Region: region}, "shop", "DB", version)
		return err
	}
	if err := ask(s.ID(), "fra"); err != nil {
		t.Errorf("a node that may run it: %v", err)
	}
	member.WantErr(t, "one outside the residency", ask(s.ID(), "wdc"), "may not run shop", "residency")
	s.Write(&record.Revoke{Node: "fra-9"})
	member.WantErr(t, "one that was removed", ask("fra-9", "fra"), "was removed from the cluster")
}

// After a placement change, an excluded node keeps neither the values nor their keys.
func TestExcludedNodeDeletesSecrets(t *testing.T) {
	s := newSingle(t)
	function := func(name string, policy perigee.Policy) *perigee.Function {
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name, Placement: policy}}}
	}
	d := &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{
		"stays": function("stays", perigee.Policy{Residency: []string{"eu"}}), "goes": function("goes", perigee.Policy{Forbid: []string{"eu"}}),
	}}
	for _, name := range []string{"stays", "goes"} {
		s.secrets.decrypted[secretVersionID{name, "DB", 1}] = "hunter2"
		s.secrets.saveKey(filepath.Join(s.secrets.keyDir, name+".DB"), 1, []byte("key"))
	}
	s.secrets.Leave(d)
	left, err := os.ReadDir(s.secrets.keyDir)
	if err != nil || len(left) != 1 || left[0].Name() != "stays.DB" {
		t.Errorf("keys left: %v, %v", left, err)
	}
	if _, ok := s.secrets.decrypted[secretVersionID{"stays", "DB", 1}]; !ok || len(s.secrets.decrypted) != 1 {
		t.Errorf("%d values left", len(s.secrets.decrypted))
	}
}

// A node has received the keys of many functions. It must keep those of the functions that still exist.
func TestSecretKeyCleanupKeepsKeysOfExistingFunctions(t *testing.T) {
	s := newSingle(t)
	d := &perigee.Desired{Regions: perigee.BuiltinRegions(), Secrets: map[string]map[string]*perigee.Secret{"shop": {"DB": {Name: "DB"}}}}
	for i := range maxKeyFilesBeforeCleanup {
		s.secrets.saveKey(filepath.Join(s.secrets.keyDir, "pr-"+strconv.Itoa(i)+".KEY"), 1, []byte("key"))
	}
	s.secrets.saveKey(filepath.Join(s.secrets.keyDir, "shop.DB"), 1, []byte("key"))
	s.secrets.Leave(d)
	left, err := os.ReadDir(s.secrets.keyDir)
	if err != nil || len(left) != 1 || left[0].Name() != "shop.DB" {
		t.Errorf("%d keys left, %v", len(left), err)
	}
}
