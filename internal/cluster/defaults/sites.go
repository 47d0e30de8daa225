package defaults

import "github.com/perigee-edge/perigee"

// IsPlainSite reports whether a function serves static files without the rules of [assets].
func IsPlainSite(m *perigee.Manifest) bool {
	return m.Files != "" && m.Assets.IsZero() && (m.Next == "" || m.Next == "files")
}

func hasRuleFiles(m *perigee.Manifest) bool { return hasAssets(m) || IsPlainSite(m) }

// mayPackFiles is true for every module, because the manifest does not list the default directories of a Go program.
func mayPackFiles(m *perigee.Manifest) bool {
	if hasImage(m) {
		return addsFolder(m)
	}
	return m.Files != "" || len(m.Include) > 0 || isModule(m)
}
