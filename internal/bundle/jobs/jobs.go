// Package jobs keeps clients and probes from running the code of a function's triggers. The build records which paths lead to
// such code (perigee.Jobs). For a revision without that record, the rules close only what a correct function cannot need.
package jobs

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// MaxWait is how long a trigger may wait, unless the manifest has a timeout. Workers and Lambda allow as much.
const MaxWait = 15 * time.Minute

// Timeout returns how long a trigger's request may be silent, or 0 if there is no limit.
func Timeout(m *perigee.Manifest) time.Duration {
	if manifest.IsPatient(m) {
		return max(MaxWait, time.Duration(m.Limits.Timeout))
	}
	return time.Duration(m.Limits.Timeout)
}

// MayProbe reports whether a request for a revision's first route is sure not to run a job.
func MayProbe(m *perigee.Manifest) bool {
	if m.Jobs != nil {
		return !m.Jobs.Unprobed
	}

	paths := assumedPaths(m)
	mayBeLambda := m.Source != "" || (m.Container != nil && m.Container.Protocol == perigee.ProtocolLambda)
	runsOnAnyPath := m.Private || mayBeLambda
	return len(paths) == 0 || !(runsOnAnyPath || slices.Contains(paths, "/"))
}

// MayBeOpen reports whether clients may still be able to run a job of a revision.
func MayBeOpen(m *perigee.Manifest) bool {
	hasOpenWebhook := slices.ContainsFunc(m.On, func(t perigee.Trigger) bool { return t.IsWebhookWithoutPath() })
	isPublic := !m.Private && !m.Unpublished
	return m.Jobs == nil && isPublic && (len(assumedPaths(m)) > 0 || hasOpenWebhook)
}

// assumedPaths stands in for perigee.Jobs.Paths in a revision that lacks them.
func assumedPaths(m *perigee.Manifest) (paths []string) {
	if c := m.Container; m.IsBackgroundWorker() || (c != nil && c.Events != nil && c.Events.HTTP == "off") {
		return nil
	}
	for _, t := range m.On {
		if t.Webhook == "" && !isFromOtherPlatform(m, t) {
			paths = append(paths, t.Where())
		}
	}
	return paths
}

// isFromOtherPlatform recognizes the paths that the build makes up for the triggers of a Wrangler file or a Lambda template.
// Such a trigger has a handler of its own.
func isFromOtherPlatform(m *perigee.Manifest, t perigee.Trigger) bool {
	if t.Queue != "" {
		return t.Batch > 0 && t.Path == "/queues/"+t.Queue
	}

	isFirstOfWorker := m.RPCSessions && cmp.Or(t.Path, "/") == "/"
	return t.Cron != "" && (isFirstOfWorker || strings.HasPrefix(t.Path, "/scheduled/") || strings.HasPrefix(t.Path, "/workflows/"))
}
