package node_test

import (
	"crypto/ed25519"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// The test follows the queues of one team through an upgrade, with senders of its own and of another team.
func TestOtherTeamsNeedConsentToSendToQueue(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra"), t.Context()
	n, operator := f.Members()[0].Node(), f.Operator()
	teamA := loginWith(t, f, record.Scope{Functions: []string{"shop", "blog"}}).UserClient
	teamB := loginWith(t, f, record.Scope{Functions: []string{"billing", "ledger"}}).UserClient
	sender := func(name string) function {
		fn := pack(t, name, nil, perigee.Policy{})
		fn.Outbound = []string{"fn:billing"}
		return fn
	}
	deployNow := func(p *node.Person, fn function) node.Deployed {
		t.Helper()
		body := fn.Open()
		defer body.Close()
		d, err := p.DeployWith(ctx, node.DeployOptions{Rollout: placement.RolloutAll}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
		noError(t, err)
		warm(t, f, fn.Name, d.Revision)
		return d
	}
	// sign returns the records of a first deploy with exactly the given manifest, as an earlier release's command would.
	sign := func(p *node.Person, fn function) (revision, pointer []byte) {
		s, err := p.Status(ctx)
		noError(t, err)
		rev, revision, err := record.Sign(p.Key, p.Cluster, p.Epoch, s.Now, nil, &record.Revision{Manifest: *fn.Manifest, Bundle: fn.Digest, Size: perigee.Bytes(fn.Size)})
		noError(t, err)
		_, pointer, err = record.Sign(p.Key, p.Cluster, p.Epoch, rev.HLC+1, nil, &record.Pointer{Function: fn.Name, Revision: record.ID(revision), Rollout: placement.RolloutAll})
		noError(t, err)
		return revision, pointer
	}
	deployVerbatim := func(p *node.Person, fn function) error {
		revision, pointer := sign(p, fn)
		body := fn.Open()
		defer body.Close()
		last, err := p.Client.Deploy(ctx, revision, pointer, body, nil)
		if err == nil {
			warm(t, f, fn.Name, last.Revision)
		}
		return err
	}
	wantSend := func(from, queue string, want int, text string) {
		t.Helper()
		eventually(t, time.Minute, fmt.Sprintf("%s gets %d from %s", from, want, queue), func() error {
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://"+queue+".billing.queue.internal/", strings.NewReader("hello"))
			resp, err := n.QueueTransport(from).RoundTrip(r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); resp.StatusCode != want || !strings.Contains(string(body), text) {
				return fmt.Errorf("%d %s", resp.StatusCode, body)
			}
			return nil
		})
	}
	wantListed := func(want string) {
		t.Helper()
		h, err := operator.Health(ctx)
		noError(t, err)
		got := ""
		for _, p := range h.Problems {
			if p.Kind == admin.ProblemQueueExemption {
				got += p.Message
			}
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("status lists %q, want %q", got, want)
		}
	}

	shop, blog, billing := sender("shop"), sender("blog"), pack(t, "billing", nil, perigee.Policy{})
	billing.On = []perigee.Trigger{{Queue: "refunds"}}
	noError(t, deployVerbatim(teamA, shop))
	noError(t, deployVerbatim(teamB, billing))
	wantSend("shop", "refunds", http.StatusAccepted, "")

	// The pair outlasts redeploys of both sides, but does not extend to a new queue.
	if d, _, err := deployAs(ctx, teamA, shop); err != nil || d.Changed {
		t.Errorf("an unchanged deploy after the upgrade: %+v, %v", d, err)
	}
	billing.On = append(billing.On, perigee.Trigger{Queue: "payouts", Path: "/payouts"})
	deployNow(teamB, billing)
	shop.Env = map[string]string{"RELEASE": "2"}
	deployNow(teamA, shop)
	wantSend("shop", "refunds", http.StatusAccepted, "")
	wantSend("shop", "payouts", http.StatusForbidden, "allowed_senders.payouts")

	// A new sender cannot pass for an existing one.
	wantError(t, "deploy with an earlier command", deployVerbatim(teamA, blog), "upgrade the command")
	blog.QueueExemptions = &perigee.QueueExemptions{Receivers: []string{"billing"}}
	wantError(t, "claim an exemption", deployVerbatim(teamA, blog), "may not exempt blog")
	revision, _ := sign(teamA, blog)
	_, err := teamA.Submit(ctx, revision)
	wantError(t, "submit the record directly", err, "may not exempt blog")
	deployNow(teamA, blog)
	wantSend("blog", "refunds", http.StatusForbidden, "allowed_senders.refunds")
	wantListed("(shop to refunds)")

	// The owner's list replaces the exemption.
	billing.AllowedSenders = map[string][]string{"refunds": {}, "payouts": {"bl*"}}
	deployNow(teamB, billing)
	wantSend("shop", "refunds", http.StatusForbidden, "allowed_senders.refunds")
	wantSend("blog", "payouts", http.StatusAccepted, "")
	wantSend("blog", "refunds", http.StatusForbidden, "allowed_senders.refunds")
	wantListed("")

	// The owner's own functions need no consent, even after their key is revoked.
	deployNow(teamB, sender("ledger"))
	_, err = operator.Revoke(ctx, record.Revoke{Key: record.KeyIDOf(teamB.Key.Public().(ed25519.PublicKey))})
	noError(t, err)
	wantSend("ledger", "refunds", http.StatusAccepted, "")

	// allowed_callers overrides both scope and consent.
	billing.Private, billing.AllowedCallers = true, []string{"shop"}
	deployNow(operator, billing)
	wantSend("ledger", "refunds", http.StatusForbidden, "allowed_callers")
	wantSend("blog", "payouts", http.StatusForbidden, "allowed_callers")
}
