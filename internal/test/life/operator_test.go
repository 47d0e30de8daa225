//go:build linux

package life

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	commandTime = 10 * time.Minute
	readingTime = 2 * time.Second // no operator follows advice that is gone sooner
	adviceTime  = time.Minute     // in which a remedy must end its problem
)

var (
	// remedyPattern matches the commands with which an operator accepts a loss and carries on.
	remedyPattern = regexp.MustCompile("`perigee ((?:state (?:promote|discard|move)|node rm|restore --resume|backup (?:resolve|enable)) [^`]+)`")
	cellPattern   = regexp.MustCompile(`^state (promote|move) \S+@`)

	// These problems describe the recent past or the test's machine, and need no remedy.
	passingProblems = []admin.ProblemKind{
		admin.ProblemFunctionErrors, admin.ProblemObjectsFailing, admin.ProblemReplicaEjected, admin.ProblemWritesRefused, admin.ProblemCPUSaturated,
		admin.ProblemRouteErrors, admin.ProblemResponsesBroken, admin.ProblemRequestsAbandoned, admin.ProblemWorkflowOverdue,
	}
)

// perigee runs a command that must succeed, and returns its output.
func (r *run) perigee(args ...string) string {
	r.t.Helper()
	out, err := r.tryOn(r.fleet.console(), args...)
	r.must(err)
	return out
}

func (r *run) tryOn(m *machine, args ...string) (string, error) {
	r.logf("%s$ perigee %s", m.ID, strings.Join(args, " "))
	ctx, cancel := context.WithTimeout(r.ctx, commandTime)
	defer cancel()
	return m.Exec(ctx, args...)
}

// settle follows the advice of the status until no problem is left, and all data has its replicas.
func (r *run) settle() {
	r.fleet.setImpaired()
	advised, tried := map[string]time.Time{}, map[string]bool{}
	var left []admin.Problem
	err := r.retry(patience, func() error {
		left = r.problems()
		for _, p := range left {
			command := r.remedy(p)
			advised[command] = cmp.Or(advised[command], time.Now())
			if command != "" && !tried[command] && time.Since(advised[command]) > readingTime {
				tried[command] = true
				r.checkOnce("failed_advice", r.follow(p, command))
				break
			}
		}
		if len(left) > 0 {
			return fmt.Errorf("%s: %s", left[0].Kind, left[0].Message)
		}
		return r.checkReplicas()
	})
	for _, p := range left {
		r.unresolved[p.Kind] = true
	}
	r.checkOnce("lasting_problems", err)
	r.fleet.lostAt = time.Time{}
}

func (r *run) problems() []admin.Problem {
	var s admin.Status
	r.await("the status", func() (err error) {
		s, err = r.status()
		return err
	})
	return filter(s.Problems, func(p admin.Problem) bool {
		needsRemedy := p.Severity != admin.SeverityInfo && !slices.Contains(passingProblems, p.Kind)
		return needsRemedy && !r.unresolved[p.Kind] && !r.awaitsWeeklyLimit(p)
	})
}

// awaitsWeeklyLimit reports whether a problem is a private key that cannot be replaced this week. Each removal of a node
// costs a certificate, so this warning rightly remains after the fifth.
func (r *run) awaitsWeeklyLimit(p admin.Problem) bool {
	if p.Kind != admin.ProblemCertificate || !strings.Contains(p.Message, "may no longer hold it") {
		return false
	}

	out, err := r.tryOn(r.fleet.console(), "cert", "ls")
	return err == nil && strings.Contains(out, "certificates in a week")
}

// remedy returns the command that a problem advises, or "". The operator knows which machines are lost, and gives up no other.
func (r *run) remedy(p admin.Problem) string {
	match := remedyPattern.FindStringSubmatch(p.Message)
	switch {
	case match == nil,
		(strings.HasPrefix(match[1], "state promote") || strings.HasPrefix(match[1], "restore")) && r.fleet.lostAt.IsZero(),
		slices.ContainsFunc(r.fleet.members(), func(m *machine) bool { return match[1] == "node rm "+string(m.ID) }):
		return ""
	}
	return match[1]
}

func (r *run) follow(p admin.Problem, command string) error {
	r.logf("the status says: %s", p.Message)
	if err := r.operate(command); err != nil {
		return err
	}
	return r.retry(adviceTime, func() error {
		remains := slices.ContainsFunc(r.problems(), func(now admin.Problem) bool { return now.Kind == p.Kind && r.remedy(now) == command })
		return errorIf(remains, "`perigee %s` did not end this problem: %s", command, p.Message)
	})
}

// operate runs a command. If that is refused with a next step, it takes the step and tries again.
func (r *run) operate(command string) error {
	taken := map[string]bool{command: true}
	for {
		err := r.runRemedy(command)
		if err == nil {
			return nil
		}
		next := remedyPattern.FindStringSubmatch(err.Error())
		if next == nil || taken[next[1]] || strings.HasPrefix(next[1], command) {
			return err
		}
		r.logf("%v", err)
		taken[next[1]] = true
		if err := r.runRemedy(next[1]); err != nil {
			return err
		}
	}
}

func (r *run) runRemedy(command string) error {
	console := r.fleet.console()
	r.checkOnce("commands_for_cells", errorIf(cellPattern.MatchString(command), "the owner has to run `perigee %s`", command))
	args := strings.Fields(strings.NewReplacer("FUNCTION", club, "SOURCE", "s3:vault", "NODE", string(console.ID)).Replace(command))
	_, err := r.tryOn(console, args...)
	if strings.HasPrefix(command, "state promote") && !r.fleet.lostAt.IsZero() {
		r.journal.announceLoss(r.fleet.lostAt.Add(-allowing(replicationLag)))
	}
	return err
}

func (r *run) checkReplicas() error {
	want := min(3, len(r.fleet.members()))
	for name, primary := range r.state().Groups() {
		g := primary.Replication
		if g == nil || g.Changing || len(filter(g.Replicas, func(c perigee.Replica) bool { return c.Current })) < want {
			return fmt.Errorf("%s does not have %d current replicas: %v", name, want, g)
		}
	}
	return nil
}
