package manifest

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// This file decides whether a list such as allowed_callers, allowed_senders or allowed_functions admits a function. It
// does no I/O.

// User is a function that needs the consent of another one.
type User struct {
	Name        string
	Environment perigee.Environment
}

// UserOf returns the function that a manifest describes.
func UserOf(m *perigee.Manifest) User { return User{m.Name, m.Environment} }

// MayCall reports whether the user may call a function.
func (u User) MayCall(callee *perigee.Manifest) bool {
	return !callee.Private || u.Name == callee.Name || u.IsListed(callee, callee.AllowedCallers)
}

// FindOwner is manifest.FindStoreOwner for a store that user binds.
func FindOwner(v *perigee.View, user *perigee.Manifest, s Store) (*perigee.Manifest, Store, *SharingRefusal) {
	return FindStoreOwner(v, user.Name, s, UserOf(user).IsListed)
}

// IsListed reports whether one of the patterns in owner's manifest admits the user.
func (u User) IsListed(owner *perigee.Manifest, patterns []string) bool {
	own, theirs := u.Environment, owner.Environment
	isSameEnvironment := own.Name == theirs.Name && own.Branch == theirs.Branch

	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if ok, _ := path.Match(pattern, u.Name); !ok { // an invalid pattern matches nothing
			return false
		}
		isExplicit := pattern == u.Name || namesEnvironment(pattern, own.Name)
		return isSameEnvironment || isExplicit
	})
}

// namesEnvironment reports whether a pattern spells out an environment, as shop-preview-* and *-staging do. The names of
// previews are not known in advance, so there is no other way to admit them.
func namesEnvironment(pattern, environment string) bool {
	return environment != "" && strings.HasSuffix(strings.TrimRight(pattern, "-*"), "-"+environment)
}

type environmentKey struct{}

// WithCallerEnvironment records the environment of the function that makes a call. The View cannot supply it, because a probe or a
// release command runs before the first deploy is recorded.
func WithCallerEnvironment(ctx context.Context, e *perigee.Environment) context.Context {
	return context.WithValue(ctx, environmentKey{}, e)
}

// Caller returns the function on this node that made a request. Its name is empty for a client.
func Caller(ctx context.Context) User {
	u := User{Name: perigee.CallerFrom(ctx)}
	if e, ok := ctx.Value(environmentKey{}).(*perigee.Environment); ok {
		u.Environment = *e
	}
	return u
}
