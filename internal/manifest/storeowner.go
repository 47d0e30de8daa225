package manifest

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
)

// SharingRefusal says why a function cannot use another function's store.
type SharingRefusal struct {
	Forbidden bool // otherwise the store does not exist
	Message   string
}

func (r *SharingRefusal) Error() string { return r.Message }

// FindStoreOwner returns the manifest that owns a store which the function user binds, and the store's declaration there. It fails
// unless isListed (see consent.go) accepts the store's allowed_functions. The owner's live revision decides, so
// withdrawing the consent needs no deploy of user.
func FindStoreOwner(v *perigee.View, user string, s Store, isListed func(owner *perigee.Manifest, patterns []string) bool) (*perigee.Manifest, Store, *SharingRefusal) {
	s.Name = s.Name[strings.LastIndexByte(s.Name, '.')+1:] // a class may be declared as FUNCTION.CLASS
	fn := v.Desired.Functions[s.Owner]
	if fn == nil {
		return nil, Store{}, &SharingRefusal{Message: fmt.Sprintf("the %s belongs to %s, which is not deployed: deploy that function first", s, s.Owner)}
	}
	own, ok := s.declarationIn(&fn.Live.Manifest)
	if !ok {
		return nil, Store{}, &SharingRefusal{Message: fmt.Sprintf("%s owns no %s: use the name from its manifest", s.Owner, s)}
	}
	if !isListed(&fn.Live.Manifest, own.Allowed) {
		return nil, Store{}, &SharingRefusal{Forbidden: true, Message: fmt.Sprintf(
			"%s does not let %s use its %s: add %[2]q to %[4]s.allowed_functions in the perigee.toml of %[1]s", s.Owner, user, own, own.Key())}
	}
	return &fn.Live.Manifest, own, nil
}

// declarationIn finds a store in its owner's manifest by its ID, its name, or its name before a rename. As on Workers, a
// renamed class has only its new name.
func (s Store) declarationIn(owner *perigee.Manifest) (Store, bool) {
	if own, ok := s.Kind.WithID(owner, s.ID); ok {
		return own, true
	}
	if own, ok := s.Kind.Named(owner, s.Name); ok || s.Kind == Objects {
		return own, ok && own.IsOwn()
	}
	return s.Kind.StoredAs(owner, s.Name)
}

// SharingAdvice says how the function user can replace its store s with the store own of the function owner.
func SharingAdvice(user *perigee.Manifest, s Store, owner *perigee.Manifest, own Store) string {
	allow := fmt.Sprintf("%s.allowed_functions = [%q]", own.KeyIn(owner), user.Name)
	bind := fmt.Sprintf("%s.function = %q", s.KeyIn(user), owner.Name)
	if projectOf(user) == projectOf(owner) {
		return fmt.Sprintf("set %s and %s in perigee.toml, and deploy %s first", allow, bind, owner.Name)
	}
	return fmt.Sprintf("set %s in the perigee.toml of %s, and %s in that of %s", allow, projectOf(owner), bind, projectOf(user))
}

// KeyIn is like Key, but returns the place in perigee.toml that applies only to the environment of m.
func (s Store) KeyIn(m *perigee.Manifest) string {
	if m.Environment.Name == "" {
		return s.Key()
	}
	return "environments." + m.Environment.Name + "." + s.Key()
}

// projectOf returns the function whose perigee.toml has the settings of m.
func projectOf(m *perigee.Manifest) string { return cmp.Or(m.Environment.Of, m.Name) }

// NeedsUniqueID reports whether a deploy is refused if another function owns a store with the ID of s. live is the function's
// current manifest, or nil. Releases before 0.6 gave each Worker its own bucket, and such Workers must remain deployable.
// The store is not shared instead, because an ID is no secret: any deploy key could then read any bucket.
func (s Store) NeedsUniqueID(live *perigee.Manifest) bool {
	if !s.IsOwn() || s.ID == "" {
		return false
	}
	if s.Kind != Bucket {
		return true
	}
	if live != nil {
		if _, exists := Bucket.StoredAs(live, s.Stored); exists {
			return false
		}
	}
	return isNamespaceID(s.ID)
}

// isNamespaceID reports whether an ID looks as if Cloudflare had assigned it to a KV namespace. Unrelated templates share
// placeholders such as "<YOUR_ID>" or a row of zeros.
func isNamespaceID(id string) bool {
	return len(id) == 32 && strings.Trim(id, "0123456789abcdef") == "" && strings.Count(id, id[:1]) < 24
}
