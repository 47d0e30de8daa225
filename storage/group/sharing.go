package group

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// This file decides where a function may use another function's bucket, database or blob store, and keeps a deploy from
// creating an empty store where its author expects an existing one. It does no I/O.

// ResolveStore returns the manifest that owns a store which m declares, and the store's declaration there. If that is another
// function, it must consent, and its hard rules must allow the nodes.
func ResolveStore(v *perigee.View, m *perigee.Manifest, s manifest.Store, nodes ...perigee.NodeClaims) (*perigee.Manifest, manifest.Store, *manifest.SharingRefusal) {
	if s.Owner == "" {
		return m, s, nil
	}
	owner, own, refusal := manifest.FindOwner(v, m, s)
	if refusal != nil {
		return nil, own, refusal
	}
	for _, node := range nodes {
		if rule, ok := MayHandle(v, s.Owner, node); !ok {
			return nil, own, &manifest.SharingRefusal{Forbidden: true, Message: fmt.Sprintf(
				"the %s may not be used on %s, which the placement of its owner %s excludes (%s): give %s the same rule in [placement]", s, node.ID, s.Owner, rule, m.Name)}
		}
	}
	return owner, own, nil
}

// CheckDeployedStores returns an error if a new revision could not use its stores on the given nodes, or would get an empty store with
// the ID of an existing one. Package manifest checks the classes of Durable Objects.
func CheckDeployedStores(v *perigee.View, m *perigee.Manifest, ids []perigee.NodeID) error {
	var nodes []perigee.NodeClaims
	for _, id := range ids {
		if p := v.Observed.Nodes[id]; p != nil {
			nodes = append(nodes, p.NodeClaims)
		}
	}
	for _, s := range manifest.Stores(m) {
		if s.Kind == manifest.Objects {
			continue
		}
		if _, _, refusal := ResolveStore(v, m, s, nodes...); refusal != nil {
			return refusal
		}
		if err := checkSoleOwner(v, m, s); err != nil {
			return err
		}
	}
	return nil
}

func checkSoleOwner(v *perigee.View, m *perigee.Manifest, s manifest.Store) error {
	function := m.Name
	var live *perigee.Manifest
	if fn := v.Desired.Functions[function]; fn != nil {
		live = &fn.Live.Manifest
	}
	if !s.NeedsUniqueID(live) {
		return nil
	}
	for _, fn := range v.Desired.Functions {
		switch existing, ok := s.Kind.WithID(&fn.Live.Manifest, s.ID); {
		case !ok:
		case fn.Name != function:
			return fmt.Errorf("the %s with the ID %s belongs to %s, and %s would get an empty one. To share it, %s. For a separate %[1]s, set %[6]s.id to another value",
				s.Kind.Noun, s.ID, fn.Name, function, manifest.SharingAdvice(m, s, &fn.Live.Manifest, existing), s.KeyIn(m))
		case s.Kind == manifest.SQL && existing.Stored != s.Stored: // for a bucket, the command asks as for any removed store
			return fmt.Errorf("the database with the ID %s is stored as %s, and under the name %s it would be empty: keep its data by adding [sql.%[2]s] with binding = %[4]q to perigee.toml, or [sql.%[3]s] with stored_as = %[2]q",
				s.ID, existing.Stored, s.Name, s.Binding)
		}
	}
	return nil
}
