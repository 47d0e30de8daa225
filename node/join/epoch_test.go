package join

import (
	"context"
	"crypto/ed25519"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// A node follows its cluster into the next epoch only if a trusted operator signed it.
func TestNodeFollowsRestoredClusterOnlyIfKnownOperatorSignedRestore(t *testing.T) {
	s := first(t)
	cfg := FoundConfig{Dir: Dir(filepath.Join(t.TempDir(), "data")), Region: "fra", Domain: "localhost"}
	next := clusterBootstrap{id: s.m.Genesis.Cluster, epoch: 2, previousGenesis: s.m.GenesisRecord, previousEpochEnd: s.Now(), operatorKey: s.operator}
	if _, err := cfg.createCluster(&next, perigee.BuiltinRegions(), time.Now(), func(*clusterBootstrap) error { return nil }); err != nil {
		t.Fatal(err)
	}
	again := open(t, cfg.Dir, s.operator)
	again.Start()
	for name, c := range map[string]struct {
		known   perigee.Digest
		trusted bool
		want    string // part of the error; "" = no error
	}{
		"an operator's word": {s.m.GenesisDigest, true, ""},
		"a stranger's word":  {s.m.GenesisDigest, false, "is not a known operator key"},
		"of another cluster": {perigee.Digest{1}, true, "was not restored from a backup"},
		"for a node of it":   {again.m.GenesisDigest, true, "was not restored from a backup"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		e, err := fetchLaterEpoch(ctx, again.Addr.String(), c.known, func(key ed25519.PublicKey) bool { return c.trusted && key.Equal(s.operator.Public()) })
		cancel()
		if c.want != "" {
			member.WantErr(t, name, err, c.want)
		} else if err != nil || e.Number != 2 {
			t.Errorf("%s: epoch %d, %v", name, e.Number, err)
		}
	}
}
