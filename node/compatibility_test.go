package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/placement"
)

// The records of both functions look alike, and the node that is asked may not store their bundles.
func TestRedeployKeepsTheReleaseThatBuiltTheBundle(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra", "syd"), t.Context()
	p := f.Operator()
	for name, tt := range map[string]struct{ content, want string }{"older": {"", "0.3"}, "newer": {"perigee_watches_client", "0.4"}} {
		policy := perigee.Policy{Near: perigee.NearClient, Pin: []string{"syd"}}
		fn := pack(t, name, wasmtest.Answer(name+tt.content), policy)
		s, err := p.Status(ctx)
		noError(t, err)
		rev, revision, err := record.Sign(p.Key, p.Cluster, p.Epoch, s.Now, nil, &record.Revision{Manifest: *fn.Manifest, Bundle: fn.Digest, Size: perigee.Bytes(fn.Size)})
		noError(t, err)
		_, pointer, err := record.Sign(p.Key, p.Cluster, p.Epoch, rev.HLC+1, nil, &record.Pointer{Function: name, Revision: record.ID(revision), Rollout: placement.RolloutAll})
		noError(t, err)
		last, err := p.Client.Deploy(ctx, revision, pointer, fn.Open(), nil)
		noError(t, err)
		warm(t, f, name, last.Revision)
		eventually(t, time.Minute, "a replica inspects the bundle", func() error {
			if got, err := p.Compatibility(ctx, fn.Manifest); err != nil || got.Assumed {
				return fmt.Errorf("got %+v, %v", got, err)
			}
			return nil
		})

		_, _, err = deployAs(ctx, p, pack(t, name, wasmtest.Answer("next"), policy))
		noError(t, err)
		live, _, err := p.Function(ctx, name)
		noError(t, err)
		if got := live.Live.Manifest.Compatibility; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
