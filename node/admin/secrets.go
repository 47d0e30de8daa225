package admin

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/placement"
)

// SetSecret encrypts a secret for the nodes that the policy allows and stores it. Node locations and keys come from
// each node's signed status, which is verified against the cluster's CA.
func (p *UserClient) SetSecret(ctx context.Context, function, name string, value []byte, policy *perigee.Policy) (Ack, []perigee.NodeID, error) {
	return p.SetSecrets(ctx, function, map[string][]byte{name: value}, policy)
}

// SetSecrets is like SetSecret for several secrets. It submits them together, so a node accepts all of them or none.
func (p *UserClient) SetSecrets(ctx context.Context, function string, values map[string][]byte, policy *perigee.Policy) (Ack, []perigee.NodeID, error) {
	return p.sendSecrets(ctx, function, values, policy, p.Submit)
}

// TrySecrets returns an error unless the function starts and passes its probe with these values. It changes nothing.
func (p *UserClient) TrySecrets(ctx context.Context, function string, values map[string][]byte, policy *perigee.Policy) error {
	_, _, err := p.sendSecrets(ctx, function, values, policy, func(ctx context.Context, records ...[]byte) (Ack, error) {
		var body bytes.Buffer
		if err := WriteFrames(&body, records...); err != nil {
			return Ack{}, err
		}
		return Ack{}, p.notify(ctx, "/v1/functions/"+url.PathEscape(function)+"/secrets/try", &body)
	})
	return err
}

// MissingRules maps each secret of a manifest that is the URL of a database to the outbound rules which the manifest lacks for
// it. The list is empty if the host cannot be shown.
func (c *Client) MissingRules(ctx context.Context, m *perigee.Manifest) (missing map[string][]string, err error) {
	return c.postJSON[map[string][]string](ctx, "/v1/functions/"+url.PathEscape(m.Name)+"/secrets/rules", m)
}

// LateReplica is a node that is not known to run a function with its current secrets.
type LateReplica struct {
	Node    perigee.NodeID `json:"node"`
	Reason  string         `json:"reason"`
	Pending bool           `json:"pending,omitempty"` // it may catch up without help
}

// LateReplicas lists the nodes that do not yet use the values which some secrets got after a time. since is Status.Now from
// before the change.
func (c *Client) LateReplicas(ctx context.Context, function string, names []string, since record.HLC) (late []LateReplica, err error) {
	query := url.Values{"name": names, "since": {strconv.FormatUint(uint64(since), 10)}}
	return c.get[[]LateReplica](ctx, "/v1/functions/"+url.PathEscape(function)+"/secrets/late?"+query.Encode())
}

func (p *UserClient) sendSecrets(ctx context.Context, function string, values map[string][]byte, policy *perigee.Policy, send func(context.Context, ...[]byte) (Ack, error)) (Ack, []perigee.NodeID, error) {
	regions, err := p.Regions(ctx)
	if err != nil {
		return Ack{}, nil, err
	}
	status, err := p.statusForSigning(ctx)
	if err != nil {
		return Ack{}, nil, err
	}
	rows, err := p.rowsIncluding(ctx, status.Node)
	if err != nil {
		return Ack{}, nil, err
	}
	to, err := p.secretRecipients(rows, policy, perigee.NewRegions(regions), status.Now.Time())
	if err != nil {
		return Ack{}, nil, err
	}
	var records [][]byte
	for name, value := range values {
		b, err := p.signSecret(function, name, value, to, status.Now)
		if err != nil {
			return Ack{}, nil, err
		}
		records = append(records, b)
	}
	ack, err := send(ctx, records...)
	ids := make([]perigee.NodeID, len(to))
	for i := range to {
		ids[i] = to[i].Node
	}
	return ack, ids, err
}

// rowsIncluding returns the nodes' signed statuses. A node that has just started answers before it has signed its own, so
// this waits up to five seconds for that one.
func (p *UserClient) rowsIncluding(ctx context.Context, node perigee.NodeID) ([][]byte, error) {
	isOwn := func(raw []byte) bool {
		_, row, err := record.DecodeRow(raw)
		return err == nil && row.Node == node
	}
	for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		if rows, err := p.Rows(ctx); err != nil || slices.ContainsFunc(rows, isOwn) || time.Now().After(deadline) {
			return rows, err
		}
	}
}

func (p *UserClient) signSecret(function, name string, value []byte, to []identity.Recipient, hlc record.HLC) ([]byte, error) {
	env, err := identity.Seal(value, to, identity.SecretContext(p.Cluster, function, name, uint64(hlc)))
	if err != nil {
		return nil, err
	}
	sealed, err := env.Marshal()
	if err != nil {
		return nil, err
	}
	_, b, err := record.Sign(p.Key, p.Cluster, p.Epoch, hlc, nil, &record.Secret{Function: function, Name: name, Sealed: sealed})
	return b, err
}

// secretRecipients verifies the signed node statuses and returns the nodes that the policy allows.
func (p *UserClient) secretRecipients(rows [][]byte, policy *perigee.Policy, regions *perigee.Regions, now time.Time) (to []identity.Recipient, err error) {
	for _, raw := range rows {
		signed, row, err := record.DecodeRow(raw)
		if err != nil {
			return nil, err
		}
		claims, leaf, err := identity.VerifyNode(p.Root, p.Cluster, signed.Chain, now)
		if err != nil {
			continue // a node with an expired certificate cannot serve either
		}
		key, ok := leaf.PublicKey.(ed25519.PublicKey)
		if !ok || signed.VerifyRow(key) != nil || claims.ID != row.Node {
			return nil, fmt.Errorf("the status of node %.80q is not signed by that node: connect to another node", row.Node)
		}
		if _, ok := placement.Allowed(policy, claims, regions); ok && len(row.Sealing) > 0 && len(to) < identity.MaxRecipients {
			to = append(to, identity.Recipient{Node: claims.ID, Key: row.Sealing})
		}
	}
	if len(to) == 0 {
		return nil, errors.New("no running node is allowed to run the function, so none could decrypt the secret: " +
			"start one, or change the placement")
	}
	return to, nil
}

// RemoveSecret deletes a secret.
func (p *UserClient) RemoveSecret(ctx context.Context, function, name string) (Ack, error) {
	return p.signAndSubmit(ctx, nil, &record.Secret{Function: function, Name: name})
}
