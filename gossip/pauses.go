package gossip

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// reducePauses returns the latest pause or resumption of each target among a function's secret records, oldest first.
func reducePauses(secrets []*recordEntry, auth *authState) (pauses []perigee.Pause) {
	for _, e := range excludeEntries(secrets, obsoleteSecrets(secrets, auth)) {
		s := e.body.(*record.Secret)
		if !s.IsPause() || auth.checkAuthorized(e) != nil {
			continue
		}
		pauses = append(pauses, perigee.Pause{
			Kind:       s.Pause.Kind,
			Target:     s.Pause.Target,
			Resumed:    s.Pause.Resumed,
			At:         e.rec.HLC.Time().UTC(),
			Author:     e.rec.Key,
			AuthorName: auth.keyName(e.rec.Key),
		})
	}
	return pauses
}

// isActivePause reports whether a record begins a pause. Unlike a secret, it refers to no node, so it survives a restore.
func isActivePause(rec *record.Record) bool {
	body, err := rec.Open()
	s, isSecret := body.(*record.Secret)
	return err == nil && isSecret && s.IsPause() && !s.Pause.Resumed
}
