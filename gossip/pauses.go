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

// beginsPause reports whether a record begins a pause. Unlike a secret, it refers to no node, so it survives a restore.
// A resumption need not survive, because a backup lacks the pause that it ended. It must not, because earlier releases
// refuse it, and may return to a cluster once nothing is paused.
func beginsPause(rec *record.Record) bool {
	body, err := rec.Open()
	s, isSecret := body.(*record.Secret)
	return err == nil && isSecret && s.IsPause() && !s.Pause.Resumed
}
