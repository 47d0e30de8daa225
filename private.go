package perigee

import (
	"path"
	"slices"
)

// AllowsCaller reports whether the named function may call a function with this manifest. Every function may call a
// public function, and a private function may always call itself.
func (m *Manifest) AllowsCaller(function string) bool {
	return !m.Private || function == m.Name || slices.ContainsFunc(m.AllowedCallers, func(pattern string) bool {
		ok, err := path.Match(pattern, function)
		return ok && err == nil
	})
}
