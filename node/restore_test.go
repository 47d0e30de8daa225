package node

import (
	"bytes"
	"crypto/ed25519"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
)

// Only an operator's key can restore. The first node gets only the data that it is allowed to store.
func TestRestoringBackupNeedsOperatorKeyAndInvalidatesOldTokens(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	here := s.pack("here", guest("hi"), perigee.Policy{})
	s.declare(here)
	s.declare(s.pack("away", guest("hi"), perigee.Policy{Pin: []string{"syd"}}))
	if err := s.bundleStore.Put(t.Context(), here.Archive.Digest, here.Archive.Size, here.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	unused, err := identity.NewToken(record.TokenNode, s.membership.GenesisDigest, "fra-1", []string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	_, token, err := record.Sign(s.operator, s.membership.Genesis.Cluster, 1, s.gossip.Now(), nil, &record.Token{
		Kind: record.TokenNode, Public: unused.Key().Public().(ed25519.PublicKey), Signer: "fra-1", Expires: time.Now().Add(time.Hour).Unix(), Region: "fra",
	})
	if err == nil {
		_, err = s.gossip.Submit(t.Context(), token)
	}
	var file bytes.Buffer
	if err == nil {
		err = s.adminAPI.Backups.Write(t.Context(), &file, adminapi.BackupOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	b, err := join.ReadBackup(bytes.NewReader(file.Bytes()))
	if err != nil || b.Functions != 2 || b.Bundles != 1 || b.Epoch != 1 || !slices.Equal(b.Missing, []string{"away"}) {
		t.Fatalf("the backup has %+v, %v", b, err)
	}

	cfg := join.RestoreConfig{FoundConfig: join.FoundConfig{Dir: join.Dir(t.TempDir()), Region: "fra"}, Operator: mustKey(t), Backup: bytes.NewReader(file.Bytes())}
	_, err = join.Restore(t.Context(), cfg)
	member.WantErr(t, "with a stranger's key", err, "not an operator key")
	if cfg.Dir.Member() {
		t.Error("a directory was written with a stranger's key")
	}
	cut := cfg
	cut.Operator, cut.Backup = s.operator, bytes.NewReader(file.Bytes()[:file.Len()-1])
	_, err = join.Restore(t.Context(), cut)
	member.WantErr(t, "of a cut file", err, "invalid backup file")

	cfg.Operator, cfg.Backup = s.operator, bytes.NewReader(file.Bytes())
	r, err := join.Restore(t.Context(), cfg)
	if err != nil || r.Epoch != 2 || r.Cluster != s.membership.Genesis.Cluster || !slices.Equal(r.Missing, []string{"away"}) {
		t.Fatalf("restored %+v, %v", r, err)
	}
	cfg.Backup = bytes.NewReader(file.Bytes())
	_, err = join.Restore(t.Context(), cfg)
	member.WantErr(t, "again", err, "already belongs to a cluster")

	again := &single{t: t, dir: cfg.Dir, operator: s.operator}
	again.open()
	functions := again.View().Desired.Functions
	if functions["here"] == nil || functions["away"] == nil || !again.bundleStore.Has(functions["here"].Live.Bundle) {
		t.Errorf("the node starts with %v", functions)
	}
	again.run()
	unused.Genesis, unused.Addrs = again.membership.GenesisDigest, []string{again.advertisedAddr.String()}
	_, err = join.Join(t.Context(), joiner(t, unused))
	member.WantErr(t, "a token of the epoch before", err, "does not know this token")
	if raw, err := join.Follow(t.Context(), unused.Addrs, s.membership.GenesisRecord); err != nil || !bytes.Equal(raw, again.membership.GenesisRecord) {
		t.Errorf("the cluster's present epoch: %v", err)
	}
}

func TestRestoredClusterDoesNotRepeatAFinishedRollout(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.declare(s.pack("shop", guest("old"), perigee.Policy{}))
	live := s.declare(s.pack("shop", guest("new"), perigee.Policy{}))
	var file bytes.Buffer
	if err := s.adminAPI.Backups.Write(t.Context(), &file, adminapi.BackupOptions{}); err != nil {
		t.Fatal(err)
	}
	cfg := join.RestoreConfig{FoundConfig: join.FoundConfig{Dir: join.Dir(t.TempDir()), Region: "fra"}, Operator: s.operator, Backup: bytes.NewReader(file.Bytes())}
	if _, err := join.Restore(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	again := &single{t: t, dir: cfg.Dir, operator: s.operator}
	again.open()
	fn := again.View().Desired.Functions["shop"]
	rollout := placement.NewRollouts(again.View()).Of(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1", "syd-1"}}, "")
	if fn.Live.ID != live.ID || rollout != nil || len(fn.Kept) != 1 {
		t.Errorf("revision %s is live with the rollout %+v and %d others, want %s everywhere and one other", fn.Live.ID, rollout, len(fn.Kept), live.ID)
	}
	if journal := again.adminAPI.Backups.Journal.Export(); !bytes.Contains(journal, []byte("kept the live revision")) {
		t.Errorf("the history does not explain the restore's record: %s", journal)
	}
}

func TestBackupIsIncompleteOnlyIfMissingCodeWasAllowedOnItsNode(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.declare(s.pack("lost", guest("hi"), perigee.Policy{}))
	s.declare(s.pack("away", guest("hi"), perigee.Policy{Pin: []string{"syd"}}))
	var file bytes.Buffer
	if err := s.adminAPI.Backups.Write(t.Context(), &file, adminapi.BackupOptions{}); err != nil {
		t.Fatal(err)
	}
	if b, err := join.ReadBackup(&file); err != nil || len(b.Missing) != 2 || !slices.Equal(b.Unfetched, []string{"lost"}) {
		t.Fatalf("the backup has %+v, %v", b, err)
	}
}
