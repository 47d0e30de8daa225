package diagnosis

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// lockedDatabaseWarnings explains the SQLITE_BUSY errors of the databases whose primary is this node.
func (s *Snapshot) lockedDatabaseWarnings() (out []admin.Problem) {
	for _, c := range s.LockedDatabases {
		out = append(out, functionProblem(admin.ProblemDatabaseLocked, admin.SeverityWarning, c.Function, "perigee logs", fmt.Sprintf(
			"writers time out waiting for the database %s of %s (SQLITE_BUSY; %d so far, the last at %s): it runs one transaction at a time, so keep transactions short and do not wait for other services inside them",
			c.Database, c.Function, c.Timeouts, c.Last.UTC().Format(time.RFC3339))))
	}
	return out
}

// refusedWriteWarnings names the functions whose excess writes this node has recently refused.
func (s *Snapshot) refusedWriteWarnings() (out []admin.Problem) {
	for _, o := range s.WriteOverloads {
		out = append(out, functionProblem(admin.ProblemWritesRefused, admin.SeverityWarning, o.Function, "perigee state ls", fmt.Sprintf(
			"writes to the %s of %s were refused in the last minute, because they arrived faster than the replicas stored them: write less, or check the disks, CPUs and network of the replicas",
			o.Stores, o.Function)))
	}
	return out
}

// failingObjectWarnings explains why callers of the objects on this node have recently seen errors, and which alarms were lost.
func (s *Snapshot) failingObjectWarnings() (out []admin.Problem) {
	for _, f := range s.ObjectFailures {
		if f.Workflow != "" {
			out = append(out, overdueWorkflowWarning(f))
			continue
		}
		what := "were reset or turned calls away"
		if f.DroppedAlarm {
			what = "lost alarms that failed on every retry, and have to set them again"
		} else if f.LateAlarm {
			what = "had late alarms, so the node needs more CPU time or memory, or the alarms should be spread out"
		}
		out = append(out, functionProblem(admin.ProblemObjectsFailing, admin.SeverityWarning, f.Function, "perigee logs", fmt.Sprintf(
			"Durable Objects of %s %s (%d so far, the last at %s, in %s): %q",
			f.Function, what, f.Count, f.Last.UTC().Format(time.RFC3339), f.Object, f.Reason)))
	}
	return out
}

// failingInstanceWarnings explains why the clients of a single instance on this node have recently lost their sockets.
func (s *Snapshot) failingInstanceWarnings() (out []admin.Problem) {
	for _, f := range s.InstanceFailures {
		out = append(out, functionProblem(admin.ProblemInstanceFailing, admin.SeverityWarning, f.Function, "perigee logs", fmt.Sprintf(
			"the single instance of %s failed at %s, and lost its variables and WebSockets: %.300q", f.Function, f.At.UTC().Format(time.RFC3339), f.Reason)))
	}
	return out
}

// SpentBudgets reports the functions whose budget is spent.
func SpentBudgets(spent map[string]admin.BudgetState) (out []admin.Problem) {
	for _, name := range slices.Sorted(maps.Keys(spent)) {
		b, severity, effect := spent[name], admin.SeverityCritical, "requests to "+name+" are refused with 503"
		switch b.Terms.Then {
		case perigee.BudgetThrottle:
			severity, effect = admin.SeverityWarning, "requests to "+name+" are throttled"
		case perigee.BudgetWarn:
			severity, effect = admin.SeverityWarning, name+" costs more than planned"
		}
		p := functionProblem(admin.ProblemBudgetSpent, severity, name, "", fmt.Sprintf(
			"the monthly budget of %s (%s) is spent, so %s: raise budget.amount in the manifest and deploy, or wait for the next month", b.Budget, b.Terms.Amount, effect))
		p.Command = "perigee budget"
		out = append(out, p)
	}
	return out
}

// MissingCertificates ignores hosts for which nothing was ordered. A cluster without a public CA uses its own on purpose.
func MissingCertificates(d *perigee.Desired, certs []admin.CertStatus, now time.Time) (out []admin.Problem) {
	for _, c := range certs {
		p := admin.Problem{
			Kind:     admin.ProblemCertificateMissing,
			Severity: admin.SeverityCritical,
			Command:  "perigee cert ls",
		}
		remedy := fmt.Sprintf("run `perigee cert renew %s`, or import one with `perigee cert import`", c.Host)
		if c.Error != "" {
			remedy = fmt.Sprintf("the last order failed (%s): fix that, and then %s", c.Error, remedy)
		}
		switch {
		case c.Expires.IsZero() && c.Error != "":
			p.Message = fmt.Sprintf("%s has no public certificate, so browsers refuse to connect: %s", c.Host, remedy)
		case !c.Expires.IsZero() && c.Expires.Before(now):
			p.Message, p.Since = fmt.Sprintf("the certificate of %s has expired, so browsers refuse to connect: %s", c.Host, remedy), c.Expires
		default:
			continue
		}
		for _, fn := range d.FunctionsAt(c.Host) {
			p.Functions = append(p.Functions, fn.Name)
		}
		slices.Sort(p.Functions)
		if p.Functions = slices.Compact(p.Functions); len(p.Functions) > 0 {
			out = append(out, p)
		}
	}
	return out
}
