package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"filippo.io/age"
	"filippo.io/age/agessh"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/placement"
)

// The records have each secret in an envelope that only certain nodes can open. Those nodes add its content key to their own
// streams, and to backup files. The envelope commits to that key, so no node can substitute another value.

// Secret is a function's secret, or a certificate with its private key.
type Secret struct {
	Owner   string // the name under which a function's secret is stored; "" for a certificate
	Name    string // for a certificate, the host
	Version uint64
	Expires time.Time           // of a certificate
	Users   []*perigee.Function // the functions whose hard rules apply
	Sealed  []byte
	Value   []byte // set by NodeData.Open
}

// SecretsOf returns the secrets and certificates of deployed functions. The hard rules of any others are unknown.
func SecretsOf(d *perigee.Desired) (list []Secret) {
	for owner, secrets := range d.Secrets {
		users := d.SecretUsers(owner)
		for _, s := range secrets {
			list = append(list, Secret{Owner: owner, Name: s.Name, Version: s.Version, Users: users, Sealed: s.Sealed})
		}
	}
	for _, e := range d.Web {
		if e.Item == perigee.WebCertificate {
			list = append(list, Secret{
				Name:    e.Name,
				Version: e.Version,
				Expires: e.Expires,
				Users:   d.FunctionsAt(e.Name),
				Sealed:  e.Sealed,
			})
		}
	}
	slices.SortFunc(list, func(a, b Secret) int { return cmp.Or(cmp.Compare(a.Owner, b.Owner), cmp.Compare(a.Name, b.Name)) })
	return slices.DeleteFunc(list, func(s Secret) bool { return len(s.Users) == 0 })
}

// IsCertificate reports whether s is a certificate.
func (s Secret) IsCertificate() bool { return s.Owner == "" }

// String names the secret without revealing it.
func (s Secret) String() string {
	if s.IsCertificate() {
		return "the certificate of " + s.Name
	}
	return s.Owner + "/" + s.Name
}

// Context returns the associated data of the envelope.
func (s Secret) Context(cluster perigee.ClusterID) identity.SealContext {
	if s.IsCertificate() {
		return identity.WebContext(cluster, perigee.WebName{Item: perigee.WebCertificate, Name: s.Name}, s.Version)
	}
	return identity.SecretContext(cluster, s.Owner, s.Name, s.Version)
}

// AllowedAt reports whether the hard rules of all Users allow a place. As on gateways, only a residency binds a certificate.
func (s Secret) AllowedAt(d *perigee.Desired, place perigee.NodeClaims) bool {
	if s.IsCertificate() {
		_, ok := placement.Terminates(d, s.Name, place)
		return ok
	}
	return !slices.ContainsFunc(s.Users, func(fn *perigee.Function) bool {
		_, ok := placement.Allowed(fn.Policy(), place, d.Regions)
		return !ok
	})
}

// NodeData is the part of the nodes' streams that differs between nodes.
type NodeData struct {
	Settings map[perigee.NodeID]string // each node.toml, without credentials

	keys map[perigee.Digest][]byte // by commitment
}

// NodeData reads the streams of all nodes. One that stopped long ago may be the only one within a function's residency.
func (r *Reader) NodeData(ctx context.Context) (*NodeData, error) {
	data := &NodeData{Settings: map[perigee.NodeID]string{}, keys: map[perigee.Digest][]byte{}}
	for _, sp := range slices.Backward(r.nodes) {
		var node nodeContents
		_, err := r.replay(ctx, sp, &node)
		if err != nil && asDamage(err) == nil && !errors.Is(err, ErrWrongKey) { // other streams may have the keys, and Open tells
			return nil, err
		}
		for _, key := range node.secretKeys {
			data.keys[identity.KeyCommitment(key)] = key
		}
		if node.settings != "" {
			data.Settings[sp.last.Author] = node.settings
		}
	}
	return data, nil
}

// SealKeys encrypts content keys for a backup file.
func (s *Sealer) SealKeys(keys [][]byte) ([]byte, error) {
	list, err := json.Marshal(keys)
	if err != nil {
		return nil, err
	}
	sealed, err := s.encrypt(list, 0)
	if err != nil {
		return nil, err
	}
	return sealed.Bytes(), nil
}

// AddKeys adds a result of SealKeys. It returns ErrWrongKey unless one of the operator keys can decrypt it.
func (n *NodeData) AddKeys(sealed []byte, operators []ed25519.PrivateKey) error {
	for _, operator := range operators {
		id, err := agessh.NewEd25519Identity(operator)
		if err != nil {
			return err
		}
		list, err := decrypt(sealed, id)
		if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
			continue
		}

		var keys [][]byte
		if err := cmp.Or(err, json.Unmarshal(list, &keys)); err != nil {
			return fmt.Errorf("decrypt the keys of the secrets: %w", err)
		}
		if n.keys == nil {
			n.keys = map[perigee.Digest][]byte{}
		}
		for _, key := range keys {
			n.keys[identity.KeyCommitment(key)] = key
		}
		return nil
	}
	return ErrWrongKey
}

// Open sets the Value of a secret, and reports whether the backup has it.
func (n *NodeData) Open(cluster perigee.ClusterID, s *Secret) bool {
	env, err := identity.ParseEnvelope(s.Sealed)
	if err != nil || n.keys[env.Commitment] == nil {
		return false
	}
	s.Value, err = env.Open(n.keys[env.Commitment], s.Context(cluster))
	return err == nil
}
