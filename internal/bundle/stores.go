package bundle

import (
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

const maxStoreLabel = 128 // bytes of a binding, an ID or a table name

// checkStores checks the keys that several kinds of store have.
func (c *manifestChecker) checkStores(m *perigee.Manifest) {
	for _, kind := range manifest.StoreKinds {
		stores := kind.All(m)
		if len(stores) > max(maxBuckets, maxDatabases, maxBlobStores, maxObjectClasses) {
			continue // the kind's own check reports the number
		}
		used := map[[2]string]string{}
		for _, s := range stores {
			c.checkSharing(m.Name, s)
			c.checkEmptyOrOneOf(s.Key()+".reads", s.Reads, "primary", "local")
			if s.External != "" && m.Environment.Name == perigee.PreviewEnvironment {
				c.addProblem(s.Key()+".store", "a preview cannot use an external store, because its data must be deleted when it expires: remove this key")
			}
			if s.Binding != "" && (len(s.Binding) > maxStoreLabel || !bindingNamePattern.MatchString(s.Binding)) {
				c.addProblem(s.Key()+".binding", "%s is not a valid name: use letters, digits and underscores, as in USER_DATA", quote(s.Binding))
			}
			if len(s.ID) > maxStoreLabel {
				c.addProblem(s.Key()+".id", "the ID has %d bytes: use at most %d", len(s.ID), maxStoreLabel)
			}
			for _, value := range [][2]string{{"binding", s.Binding}, {"id", s.ID}} {
				if other := used[value]; other != "" && value[1] != "" {
					c.addProblem(s.Key()+"."+value[0], "the %s has the same value: choose another", other)
				}
				used[value] = s.String()
			}
		}
		if kind != manifest.Objects { // namespaces have other rules
			c.checkStoredNames(m, stores)
		}
	}
}

func (c *manifestChecker) checkSharing(self string, s manifest.Store) {
	key := s.Key()
	if s.Owner == "" {
		c.checkFunctionPatterns(key+".allowed_functions", s.Allowed)
		return
	}
	if err := perigee.CheckLabel(s.Owner); err != nil {
		c.addProblem(key+".function", "%v", err)
	} else if s.Owner == self {
		c.addProblem(key+".function", "this key names another function that owns the %s: remove it", s.Kind.Noun)
	}
	if s.HasOwnerKeys {
		c.addProblem(key, "only the owner sets %s: move them to the manifest of %s", s.Kind.OwnerKeys, quote(s.Owner))
	}
	if s.Reads == "local" {
		c.addProblem(key+".reads", "only the owner of a %s can read it locally: remove this key", s.Kind.Noun)
	}
}

// checkStoredNames checks stored_as in the tables of one kind. Commands accept both names of a store, so no two stores may
// have any name in common.
func (c *manifestChecker) checkStoredNames(m *perigee.Manifest, stores []manifest.Store) {
	used := map[string]bool{}
	for _, s := range stores {
		key := s.Key() + ".stored_as"
		_, declared := s.Kind.Named(m, s.Stored)
		switch err := perigee.CheckLabel(s.Stored); {
		case s.Stored == s.Name:
		case err != nil:
			c.addProblem(key, "%v", err)
		case declared || used[s.Stored]:
			c.addProblem(key, "another table under [%s] uses the name %s too: remove that table, or give it another name", s.Kind.Table, quote(s.Stored))
		}
		used[s.Stored] = true
	}
}

// isolateStore keeps an environment's store on the nodes, and shares it only with the same environment of other functions.
func isolateStore(s *manifest.Store, e perigee.Environment) {
	allowed := s.Allowed
	s.ID, s.External, s.Allowed = "", "", nil
	for _, pattern := range allowed {
		other := Counterpart(pattern, e)
		if strings.Contains(pattern, "*") {
			other = wildcardIn(pattern, e)
		}
		if other != "" && len(other) <= perigee.MaxLabel {
			s.Allowed = append(s.Allowed, other)
		}
	}
	switch {
	case s.Owner == "":
	case s.Kind == manifest.Objects: // only the owner has the class's code
		s.Owner = RequiredCounterpart(s.Owner, e)
	default:
		s.Owner = Counterpart(s.Owner, e) // if that name is too long, the environment gets a store of its own
	}
}

// wildcardIn returns a pattern for the counterparts in e of the functions that pattern matches.
func wildcardIn(pattern string, e perigee.Environment) string {
	if e.IsPreview() { // the branch may be shortened in a name, but the hash at its end is not
		name := Counterpart("x", e)
		return pattern + "-" + e.Name + "*" + name[strings.LastIndexByte(name, '-'):]
	}
	return pattern + "-" + e.Name
}
