// Package remote has the operations on a cluster that several commands share, such as deploying a bundle and waiting for
// its replicas. They use only the admin API, so they work on a real cluster and on that of `perigee dev`.
package remote

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// RecordVisibilityTimeout is how long a new record may take to appear in the View of the node that wrote it.
const RecordVisibilityTimeout = 2 * time.Second

// Deployed is the result of DeployAndWait.
type Deployed struct {
	admin.Deployed

	// ProbeFailed is also set without an error, because a revision that replaces no working one goes live regardless.
	ProbeFailed bool
	ProbeResult string // describes the probe if it has failed without an error
}

// failedProbePattern matches the refusal of a revision whose own code has failed its probe. Nodes send no error code for it.
var failedProbePattern = regexp.MustCompile(`(?s)the probe on \S+ failed: .*: fix the function`)

// DeployAndWait deploys a function and polls until the requested replicas are warm or the wait times out.
func DeployAndWait(ctx context.Context, p *admin.UserClient, opt admin.DeployOptions, m *perigee.Manifest, archive *bundle.Archive, wait WaitCondition, show *display.Progress) (d Deployed, _ *admin.FunctionStatus, err error) {
	defer show.ClearPending()
	body := archive.Open()
	defer body.Close()
	if e := engine.Find(m.Engine); e != nil {
		opt.Engine = e.Component
	}
	opt.Archive, opt.RetryTime = archive, wait.Timeout
	prepared := "compiled"
	if m.Container != nil {
		opt.Layer, prepared = archive.OpenLayer, "unpacked"
		show.ShowPending("looking for the layers of %s in the cluster", m.Name)
	} else {
		show.ShowPending("sending %s (%s), to be checked and compiled", m.Name, display.Size(perigee.Bytes(archive.Size)))
	}
	showUpload := UploadProgress(show)
	var release *admin.DeployEvent // set while the release command runs
	d.Deployed, err = p.DeployWith(ctx, opt, m, archive.Digest, perigee.Bytes(archive.Size), body, func(e admin.DeployEvent) {
		showUpload(e)
		switch e.Step {
		case admin.StepUploaded:
			show.PrintStep("sent %s (%s) to %s", e.Detail, display.Size(e.Sent), e.Node)
			if e.Sent > 0 {
				show.ShowPending("unpacking and starting %s", m.Name)
			}
		case admin.StepCopying:
			show.ShowPending("copying layers to %s", e.Node)
		case admin.StepAdmitted:
			show.PrintStep("checked, %s and stored on %s", prepared, e.Node)
		case admin.StepAnswered:
			warning := ""
			if e.Failed {
				warning, d.ProbeFailed = "warning: ", true
				d.ProbeResult = e.Detail
			}
			show.PrintStep("%sprobed on %s: %s", warning, e.Node, e.Detail)
		case admin.StepRelease:
			release = &e
			show.PrintStep("running the release command on %s: %s", e.Node, e.Detail)
		case admin.StepOutput:
			show.PrintOutput(e.Data)
		case admin.StepReleased:
			release = nil
			show.PrintStep("the release command succeeded")
		case admin.StepCopied:
			show.PrintStep("copied to %s", e.Node)
		case admin.StepWaiting:
			show.PrintStep("%s cannot accept the bundle now: %s", e.Node, e.Detail)
		}
	})
	if err != nil && release != nil {
		err = interruptedRelease(ctx, p, m.Name, release, err)
	}
	if err != nil {
		d.ProbeFailed = failedProbePattern.MatchString(err.Error())
		return d, nil, err
	}
	if d.Changed {
		show.PrintStep("recorded on %s", display.List(d.Stored))
	} else if opt.Split == nil {
		show.PrintStep("revision %s is live already: nothing to do", d.Revision)
	} else {
		show.PrintStep("revision %s is deployed already: nothing to do", d.Revision)
	}
	if opt.Split != nil {
		s, err := awaitSplit(ctx, p, m.Name, d.Revision, wait, show)
		return d, s, err
	}
	s, err := AwaitRevision(ctx, p, m.Name, d.Revision, wait, show)
	return d, s, err
}

// UploadProgress returns a function that shows the uploads among a deploy's events.
func UploadProgress(show *display.Progress) func(admin.DeployEvent) {
	var transfer *display.Transfer
	return func(e admin.DeployEvent) {
		switch e.Step {
		case admin.StepSending, admin.StepUploading:
			if transfer == nil || e.Sent == 0 {
				transfer = show.StartTransfer("sending "+cmp.Or(e.Detail, "layers"), int64(e.Total))
			}
			transfer.Update(e.Sent)
		case admin.StepResuming:
			show.ShowPending("retrying the upload: %s", e.Detail)
		}
	}
}

// AwaitRevision polls until a revision that was made live has passed its canary and the requested replicas are warm,
// or until its rollout stops or the wait times out. It then waits for any new hard rules.
func AwaitRevision(ctx context.Context, p *admin.UserClient, name string, id perigee.RevisionID, wait WaitCondition, show *display.Progress) (*admin.FunctionStatus, error) {
	defer show.ClearPending()
	start := time.Now()
	s, err := PollFunction(ctx, p, name, max(wait.Timeout, RecordVisibilityTimeout), 100*time.Millisecond, func(s *admin.FunctionStatus) bool {
		if RolloutStopped(s, id) || (s.Live.ID == id && ((wait.Satisfied(s) && !CanaryPending(s)) || time.Since(start) >= wait.Timeout)) {
			return true
		}
		if wait.Satisfied(s) && CanaryPending(s) {
			show.ShowPending("waiting for the result of the canary")
		} else {
			show.ShowPending("warm on %s", ReplicaReadiness(s))
		}
		return false
	})
	if err == nil && wait.Satisfied(s) {
		err = AwaitRules(ctx, p, s, wait.Timeout, show)
	}
	return s, err
}

// CanaryPending reports whether canary runs in progress could still stop the rollout. Requests cannot fail a function's
// first revision.
func CanaryPending(s *admin.FunctionStatus) bool {
	r := s.Rollout
	if r == nil || (r.Before == "" && (s.Function == nil || len(s.Kept) == 0)) || r.Stage == placement.StageStopped {
		return false
	}
	against := 0 // includes the results that Rollout lacks, because Replicas can be more recent
	for _, h := range s.Replicas {
		justPassed := h.Planned && h.Canary == perigee.CanaryNone && h.Warmth >= perigee.Held && !slices.Contains(r.Passed, h.Node)
		if h.State == perigee.NodeAlive && (h.Canary == perigee.Trying || h.Canary == perigee.CanaryFailed || justPassed) {
			against++
		}
	}
	return against > 0 && against >= len(r.Passed)
}

// awaitSplit polls until a new split runs and the requested replicas of its candidate are ready, or the wait times
// out. In the status that it returns, Replicas describes the candidate.
func awaitSplit(ctx context.Context, p *admin.UserClient, name string, candidate perigee.RevisionID, wait WaitCondition, show *display.Progress) (*admin.FunctionStatus, error) {
	start := time.Now()
	return PollFunction(ctx, p, name, max(wait.Timeout, RecordVisibilityTimeout), 100*time.Millisecond, func(f *admin.FunctionStatus) bool {
		s := f.SplitStatus
		if s == nil || s.Candidate != candidate {
			return (f.Live.ID == candidate && s == nil) || time.Since(start) >= RecordVisibilityTimeout
		}
		nodes, err := p.Nodes(ctx)
		if err != nil {
			return false // the next poll reports the error
		}
		for i, h := range f.Replicas {
			f.Replicas[i].Warmth, f.Replicas[i].Canary = perigee.Absent, perigee.CanaryNone
			if at := slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.ID == h.Node }); at >= 0 {
				f.Replicas[i].Warmth, f.Replicas[i].Canary = nodes[at].Revisions[candidate], nodes[at].Canaries[candidate]
			}
		}
		show.ShowPending("warm on %s", ReplicaReadiness(f))
		return s.State == placement.SplitRolledBack || (s.Running() && wait.Satisfied(f)) || time.Since(start) >= wait.Timeout
	})
}

// PollFunction fetches a function's status until done returns true or the timeout has passed, and returns the last one.
func PollFunction(ctx context.Context, p *admin.UserClient, name string, timeout, interval time.Duration, done func(*admin.FunctionStatus) bool) (*admin.FunctionStatus, error) {
	for deadline := time.Now().Add(timeout); ; {
		s, _, err := p.Function(ctx, name)
		if err != nil || done(s) || !time.Now().Before(deadline) {
			return s, err
		}
		if !backoff.Sleep(ctx, min(interval, time.Until(deadline))) {
			return nil, ctx.Err()
		}
	}
}

// RolloutStopped reports whether the rollout of a revision ended before it ran everywhere.
func RolloutStopped(s *admin.FunctionStatus, id perigee.RevisionID) bool {
	return s.Rollout != nil && s.Rollout.Stage == placement.StageStopped && s.Rollout.Live == id
}

// ReplicaReadiness summarizes the replicas, for example "2 of 3: waiting for syd-1".
func ReplicaReadiness(s *admin.FunctionStatus) string {
	var missing []string
	warm, wanted, cold := 0, 0, 0
	for _, h := range s.Replicas {
		switch h.Wanted {
		case perigee.Warm:
			wanted++
			if h.Warmth == perigee.Warm {
				warm++
			}
		case perigee.Held:
			cold++
		}
		if h.Warmth < h.Wanted {
			missing = append(missing, string(h.Node))
		}
	}
	text := fmt.Sprintf("%d of %d", warm, wanted)
	if cold > 0 {
		text += fmt.Sprintf(", stored but not loaded on %d more", cold)
	}
	if len(missing) > 0 {
		text += ": waiting for " + strings.Join(missing, ", ")
	}
	return text
}
