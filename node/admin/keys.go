package admin

import (
	"context"
	"crypto/ed25519"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// RenameKey gives a key a new name, which then also appears in its earlier changes. It requires an operator key.
func (p *UserClient) RenameKey(ctx context.Context, key perigee.KeyID, name string) (Ack, error) {
	if err := record.CheckKeyName(name); err != nil {
		return Ack{}, err
	}
	discarded, err := identity.NewKey()
	if err != nil {
		return Ack{}, err
	}
	return p.signAndSubmit(ctx, nil, &record.Token{
		Kind:    record.TokenDeploy,
		Public:  discarded.Public().(ed25519.PublicKey),
		Signer:  "none",
		Expires: 1,
		Name:    name,
		Renames: key,
	})
}
