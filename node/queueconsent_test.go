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
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// The test follows the queues of one team, with senders of its own and of another team.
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
	deployNow := func(p *admin.UserClient, fn function) admin.Deployed {
		t.Helper()
		body := fn.Open()
		defer body.Close()
		d, err := p.DeployWith(ctx, admin.DeployOptions{Rollout: placement.RolloutAll}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
		noError(t, err)
		warm(t, f, fn.Name, d.Revision)
		return d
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

	shop, blog, billing := sender("shop"), sender("blog"), pack(t, "billing", nil, perigee.Policy{})
	billing.On = []perigee.Trigger{{Queue: "refunds"}, {Queue: "payouts", Path: "/payouts"}}
	deployNow(teamA, shop)
	deployNow(teamA, blog)
	deployNow(teamB, billing)
	wantSend("shop", "refunds", http.StatusForbidden, "allowed_senders.refunds")
	wantSend("blog", "payouts", http.StatusForbidden, "allowed_senders.payouts")

	// The owner's list admits only those that it names.
	billing.AllowedSenders = map[string][]string{"refunds": {}, "payouts": {"bl*"}}
	deployNow(teamB, billing)
	wantSend("shop", "refunds", http.StatusForbidden, "allowed_senders.refunds")
	wantSend("blog", "payouts", http.StatusAccepted, "")
	wantSend("blog", "refunds", http.StatusForbidden, "allowed_senders.refunds")

	// The owner's own functions need no consent, even after their key is revoked.
	deployNow(teamB, sender("ledger"))
	_, err := operator.Revoke(ctx, record.Revoke{Key: record.KeyIDOf(teamB.Key.Public().(ed25519.PublicKey))})
	noError(t, err)
	wantSend("ledger", "refunds", http.StatusAccepted, "")

	// allowed_callers overrides both scope and consent.
	billing.Private, billing.AllowedCallers = true, []string{"shop"}
	deployNow(operator, billing)
	wantSend("ledger", "refunds", http.StatusForbidden, "allowed_callers")
	wantSend("blog", "payouts", http.StatusForbidden, "allowed_callers")
}
