package blob

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/internal/storage/group"
)

// A function may bind the store of another one, under the same rules as a database. The owner's live revision decides on every
// request, so withdrawing the consent needs no deploy of the other function.

// openForGuest returns the store behind the entry [blob.NAME] of a guest's manifest. The result is not nil even with an error.
func (s *Service) openForGuest(m *perigee.Manifest, name string) (*located, error) {
	l := s.open(m.Name, name, m)
	declared, ok := m.Blobs[name]
	if !ok {
		return l, l.errNoSuchStore()
	}
	if declared.Function == "" {
		return l, nil
	}
	v := s.cfg.View()
	owner, ownName, err := findOwner(v, m, name)
	if err == nil {
		err = checkOwnerAllows(v, m, name, s.cfg.Self)
	}
	if err != nil {
		return l, err
	}
	return s.open(owner.Name, ownName, owner), nil
}

// findOwner returns the manifest that owns a store which m binds, and the store's name there. It fails unless the owner consents.
func findOwner(v *perigee.View, m *perigee.Manifest, name string) (owner *perigee.Manifest, ownName string, _ error) {
	fn := v.Desired.Functions[m.Blobs[name].Function]
	if fn == nil {
		return nil, "", &Error{http.StatusBadRequest, codeNoSuchStore, fmt.Sprintf(
			"the blob store %s belongs to %s, which is not deployed: deploy that function first", name, m.Blobs[name].Function)}
	}
	owner = &fn.Live.Manifest
	ownName = storename.Declared(owner.Blobs, name)
	own, declared := owner.Blobs[ownName]
	allows := func(pattern string) bool {
		ok, _ := path.Match(pattern, m.Name) // an invalid pattern matches nothing
		return ok
	}
	switch {
	case !declared || own.Function != "":
		return nil, "", &Error{http.StatusBadRequest, codeNoSuchStore, fmt.Sprintf("%s owns no blob store %s: use the name from its manifest", fn.Name, name)}
	case own.AllowedFunctions == nil || !slices.ContainsFunc(*own.AllowedFunctions, allows):
		return nil, "", &Error{http.StatusForbidden, codeAccessDenied, fmt.Sprintf(
			"%s does not let %s use its blob store %s: add %[2]q to blob.%[3]s.allowed_functions in the manifest of %[1]s", fn.Name, m.Name, ownName)}
	}
	return owner, ownName, nil
}

// checkOwnerAllows returns an error if the hard rules of a store's owner exclude a node.
func checkOwnerAllows(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) error {
	owner := m.Blobs[name].Function
	if rule, ok := group.MayHandle(v, owner, node); !ok {
		return &Error{http.StatusForbidden, codeAccessDenied, fmt.Sprintf(
			"the blob store %s may not be used on %s, which the placement of its owner %s excludes (%s): give %s the same rule in [placement]", name, node.ID, owner, rule, m.Name)}
	}
	return nil
}

// CheckSharing returns an error if a new revision could not use the stores of other functions on the given nodes.
func CheckSharing(v *perigee.View, m *perigee.Manifest, nodes []perigee.NodeID) error {
	for _, name := range slices.Sorted(maps.Keys(m.Blobs)) {
		if m.Blobs[name].Function == "" {
			continue
		}
		if _, _, err := findOwner(v, m, name); err != nil {
			return err
		}
		for _, id := range nodes {
			if p := v.Observed.Nodes[id]; p != nil {
				if err := checkOwnerAllows(v, m, name, p.NodeClaims); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// checkOperatorAccess refuses a store that its function only binds, because the operator's key may not cover the owner.
func (s *Service) checkOperatorAccess(function, name string) error {
	if fn := s.cfg.View().Desired.Functions[function]; fn != nil && fn.Live.Manifest.Blobs[name].Function != "" {
		return &Error{http.StatusConflict, codeNoSuchStore, fmt.Sprintf("blob store %s belongs to %s: name that function instead", name, fn.Live.Manifest.Blobs[name].Function)}
	}
	return nil
}
