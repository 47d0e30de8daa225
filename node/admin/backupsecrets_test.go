package admin

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestExistingDestinationGetsSecretsOnlyWithConsent(t *testing.T) {
	s := BackupStatus{Retentions: map[string]perigee.Duration{"old": 1, "agreed": 1}, WithSecrets: []string{"agreed"}}
	for service, want := range map[string]bool{"old": false, "agreed": true, "new": true} {
		for choice, want := range map[*bool]bool{nil: want, new(true): true, new(false): false} {
			if got, err := s.includesSecrets(service, choice); got != want || err != nil {
				t.Errorf("%s: got %v, %v", service, got, err)
			}
		}
	}
	s.OlderNodes = []string{"fra-2"}
	byDefault, _ := s.includesSecrets("new", nil)
	if _, err := s.includesSecrets("new", new(true)); byDefault || err == nil {
		t.Error("a cluster with an older node promises secrets")
	}
}
