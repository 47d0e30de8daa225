package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// A backup counts as behind after these times. The shorter one applies if uploads are known to fail.
const (
	maxBackupLag        = time.Minute
	maxFailingBackupLag = 10 * time.Second
)

// BackupProblems reports a continuous backup that is behind or has forked, and the data that it omits.
func BackupProblems(s admin.BackupStatus) (out []admin.Problem) {
	for _, d := range s.Destinations {
		out = append(out, destinationProblems(d)...)
	}
	for _, service := range s.Suspended {
		out = append(out, backupProblem(admin.ProblemBackupUncovered, admin.SeverityWarning, nil,
			"continuous backup to %s has been off since the cluster was restored: unless this is a drill, run `perigee backup enable %[1]s`, or `perigee backup disable %[1]s` to do without it", service))
	}
	var functions []string
	for _, name := range s.Uncovered {
		key := group.KeyNamed(name)
		if key.Cell == 0 {
			functions = append(functions, name)
			continue
		}
		out = append(out, backupProblem(admin.ProblemBackupUncovered, admin.SeverityWarning, []string{key.Function},
			"continuous backup omits the objects and tenants of %s, whose jurisdiction %q allows none of its destinations: enable an S3 service in %s", key, key.Jurisdiction(), key.Jurisdiction().Group()))
	}
	if len(functions) > 0 {
		out = append(out, backupProblem(admin.ProblemBackupUncovered, admin.SeverityWarning, functions,
			"continuous backup omits the code and state of %s, whose hard rules allow none of its destinations: enable an S3 service in an allowed region", Abbreviate(functions)))
	}
	for _, name := range s.External {
		function, store, _ := strings.Cut(name, "/")
		out = append(out, backupProblem(admin.ProblemBackupUncovered, admin.SeverityInfo, []string{function},
			"continuous backup omits the blob store %s of %s, which is in S3: use the versioning or replication of that service", store, function))
	}
	return out
}

func destinationProblems(d admin.BackupDestination) (out []admin.Problem) {
	out = forkProblems(d)
	if isBackupBehind(d.Records, 0) {
		out = append(out, backupProblem(admin.ProblemBackupBehind, admin.SeverityWarning, nil, "the backup of the cluster's records to %s %s", d.Service, describeLag(d.Records)))
	}
	for _, id := range d.Unconfigured {
		out = append(out, backupProblem(admin.ProblemBackupUncovered, admin.SeverityWarning, nil,
			"the backup to %s stops if %s becomes a primary, because that node lacks the service: add it to s3_services in its node.toml, and restart the node", d.Service, id))
	}
	var stranded []string
	for _, f := range d.Parts() {
		function := group.KeyNamed(f.Function).Function
		if isBackupBehind(f.BackupProgress, time.Duration(d.Interval)) {
			out = append(out, backupProblem(admin.ProblemBackupBehind, admin.SeverityWarning, []string{function}, "the backup of %s to %s %s", f.Function, d.Service, describeLag(f.BackupProgress)))
		}
		if f.Stranded && !slices.Contains(stranded, function) {
			stranded = append(stranded, function)
		}
	}
	if len(stranded) > 0 {
		out = append(out, backupProblem(admin.ProblemBackupStranded, admin.SeverityWarning, stranded,
			"the S3 service %s has earlier backups of %s, whose hard rules now forbid %s: they expire once an allowed destination has a copy, and after that you can also delete them from the bucket", d.Service, Abbreviate(stranded), d.Region))
	}
	return out
}

// forkProblems returns one problem for each further history and each rival epoch.
func forkProblems(d admin.BackupDestination) (out []admin.Problem) {
	for i, f := range d.Forks {
		same := func(g admin.BackupFork) bool { return g.History == f.History && g.Fingerprint == f.Fingerprint }
		if slices.IndexFunc(d.Forks, same) < i {
			continue
		}
		var functions []string
		for _, g := range d.Forks {
			if same(g) && g.Function != "" {
				functions = append(functions, group.KeyNamed(g.Function).Function)
			}
		}
		functions = slices.Compact(slices.Sorted(slices.Values(functions)))
		text, severity, flag := DescribeFork(f), admin.SeverityCritical, "--history NUMBER"
		if len(functions) > 1 || (len(functions) == 1 && f.Function == "") {
			text += " (this affects " + Abbreviate(functions) + ")"
		}
		// Records that are missing, such as a revocation, do not come back with the data of a function.
		if j := slices.IndexFunc(d.Forks, func(g admin.BackupFork) bool { return same(g) && g.Function == "" }); j > i {
			text += "; " + DescribeFork(d.Forks[j])
		}
		if f.Fingerprint != "" { // it may be a drill
			severity, flag = admin.SeverityWarning, "--fingerprint "+f.Fingerprint
		}
		out = append(out, backupProblem(admin.ProblemBackupForked, severity, functions,
			"the backup at %s has forked, and keeps both sides: %s: get any data that you need with `perigee restore s3:%[1]s %[3]s --function NAME`, then choose this cluster's data with `perigee backup resolve %[1]s`", d.Service, text, flag))
	}
	return out
}

// DescribeFork names both sides of a fork with their times.
func DescribeFork(f admin.BackupFork) string {
	began, end := f.Began.UTC().Format(time.RFC3339Nano), f.OtherEnd.UTC().Format(time.RFC3339Nano)
	if f.Fingerprint != "" {
		return fmt.Sprintf("epoch %d (%s) ran from %s until at least %s, and has writes that this cluster lacks", f.Epoch, f.Fingerprint, began, end)
	}
	text := fmt.Sprintf("history 1 has changes to %s until %s that %s lacked when it began history %d at %s", cmp.Or(f.Function, "the cluster's records"), end, f.Node, f.History, began)
	if len(f.Missing) > 0 {
		text += ", and data of functions that this cluster does not have: " + strings.Join(f.Missing, ", ")
	}
	return text
}

func isBackupBehind(p admin.BackupProgress, interval time.Duration) bool {
	return time.Duration(p.Lag) > interval+maxBackupLag || (p.Error != "" && time.Duration(p.Lag) > maxFailingBackupLag)
}

func describeLag(p admin.BackupProgress) string {
	lag, cause := time.Duration(p.Lag).Round(time.Second), cmp.Or(p.Error, "the upload is still running")
	if !p.Complete {
		return fmt.Sprintf("has been incomplete for %v: %s", lag, cause)
	}
	return fmt.Sprintf("is %v behind: %s", lag, cause)
}

func backupProblem(kind admin.ProblemKind, severity admin.Severity, functions []string, format string, args ...any) admin.Problem {
	p := admin.Problem{
		Kind:      kind,
		Severity:  severity,
		Functions: functions,
		Message:   fmt.Sprintf(format, args...),
		Command:   "perigee backup status",
	}
	if len(functions) == 1 {
		p.Subject.Function = functions[0]
	}
	return p
}
