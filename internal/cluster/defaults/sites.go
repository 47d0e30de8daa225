package defaults

import "github.com/perigee-edge/perigee"

// IsPlainSite reports whether a function serves static files without the rules of [assets].
func IsPlainSite(m *perigee.Manifest) bool {
	return m.Files != "" && m.Assets.IsZero() && (m.Next == "" || m.Next == "files")
}
