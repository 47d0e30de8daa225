package defaults

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
)

// HasUnscopedWildcards reports whether a function consents with a wildcard that matches in every environment.
func HasUnscopedWildcards(m *perigee.Manifest) bool {
	return hasWildcardConsent(m) && !ScopedWildcards.AppliesTo(m)
}

func hasWasmSecrets(m *perigee.Manifest) bool { return m.Container == nil && len(m.Secrets) > 0 }

func hasWildcardConsent(m *perigee.Manifest) bool {
	patterns := slices.Clone(m.AllowedCallers)
	for _, senders := range m.AllowedSenders {
		patterns = append(patterns, senders...)
	}
	for _, s := range storekind.Own(m) {
		patterns = append(patterns, s.Allowed...)
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool { return strings.Contains(pattern, "*") })
}
