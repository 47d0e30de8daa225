package node_test

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestOnlyADeployWithConsentEndsOlderDefaults(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra"), t.Context()
	p := f.Operator()
	for name, release := range map[string]string{"unrecorded": "", "recorded": "0.6"} {
		packAs := func(compatibility, answer string) function {
			fn := pack(t, name, wasmtest.Answer(answer), perigee.Policy{})
			fn.Compatibility = compatibility
			return fn
		}
		send := func(fn function, opt admin.DeployOptions) error {
			body := fn.Open()
			defer body.Close()
			opt.Rollout = placement.RolloutAll
			_, err := p.DeployWith(ctx, opt, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
			return err
		}
		wantLive := func(step, compatibility string) *admin.FunctionStatus {
			t.Helper()
			s, _, err := p.Function(ctx, name)
			noError(t, err)
			if m := s.Live.Manifest; m.Compatibility != compatibility || m.QueueExemptions == nil {
				t.Fatalf("%s, %s: the record has the release %q and the exemptions %v", name, step, m.Compatibility, m.QueueExemptions)
			}
			warm(t, f, name, s.Live.ID)
			return s
		}
		advice := []string{"nothing was changed", "migrations", "release command", "publish", `set compatibility = "0.10"`}

		noError(t, send(packAs(release, "old"), admin.DeployOptions{Restores: "0123456789ab"}))
		old := wantLive("a restore", release)

		wantError(t, "a deploy", send(packAs("", "new"), admin.DeployOptions{}), advice...)
		wantError(t, "a split", send(packAs("", "new"), admin.DeployOptions{Split: &perigee.SplitSettings{Percent: 10}}), advice...)

		// A command of 0.10 signs the release of the live revision, or 0.3 if it cannot find that out.
		for _, inherited := range []string{"", "0.3", "0.6"} {
			fn := packAs(inherited, "new")
			revision, pointer := signDeploy(t, p, fn, old.Heads)
			_, err := p.Client.Deploy(ctx, revision, pointer, fn.Open(), nil)
			wantError(t, "a command of 0.10", err, advice...)
		}

		_, err := p.SetPlacement(ctx, name, &perigee.Policy{Pin: []string{"fra"}}, "")
		noError(t, err)
		wantLive("a change of placement", release)

		noError(t, send(packAs(manifest.CurrentCompatibility, "new"), admin.DeployOptions{}))
		wantLive("a deploy with consent", manifest.CurrentCompatibility)
		noError(t, send(packAs("", "newer"), admin.DeployOptions{}))
		wantLive("the next deploy", manifest.CurrentCompatibility)

		_, err = p.Promote(ctx, name, old.Live.ID, admin.DeployOptions{Rollout: placement.RolloutAll})
		noError(t, err)
		wantLive("a rollback", release)
		wantError(t, "a deploy after the rollback", send(packAs("", "new"), admin.DeployOptions{}), advice...)
	}
}
