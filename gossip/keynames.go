package gossip

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// KeyName returns the current name of a user key or a token, or "" if it has none. Revoked keys keep their names.
func (g *Gossip) KeyName(id perigee.KeyID) string { return g.currentState.Load().auth.keyName(id) }

func (a *authState) keyName(id perigee.KeyID) string {
	name, assigned := a.assignedNames[id]
	if !assigned {
		for _, g := range a.grantsOf(id) {
			if g.inEffect && g.name != "" {
				name = g.name
			}
		}
	}
	if name == "" {
		if t := a.tokenOf(id); t != nil && t.token != nil {
			name = t.token.Name
		}
	}
	// Earlier releases accept a record with any name, so this release must store it too, and can only ignore the name.
	if record.CheckKeyName(name) != nil {
		return ""
	}
	return name
}
