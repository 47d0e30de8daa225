package admin

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestExistingDestinationGetsSecretsOnlyWithConsent(t *testing.T) {
	s := BackupStatus{Retentions: map[string]perigee.Duration{"old": 1, "agreed": 1}, WithSecrets: []string{"agreed"}}
	for service, want := range map[string]bool{"old": false, "agreed": true, "new": true} {
		for choice, want := range map[*bool]bool{nil: want, new(true): true, new(false): false} {
			if got := s.includesSecrets(service, choice); got != want {
				t.Errorf("%s: got %v", service, got)
			}
		}
	}
}
