package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/group"
)

func newBackupVerify(t *clusterTarget) *cobra.Command {
	var flags backupFlags
	var function string
	c := &cobra.Command{
		Use:   "verify SOURCE",
		Short: "Test a backup by restoring it to a temporary directory",
		Long: backupSourceHelp + "\n\n" +
			"Verify checks all signatures and digests, rebuilds the data of one function at a time in TMPDIR, reads every\n" +
			"value, blob and object, and runs SQLite's integrity check on each database. It needs no cluster, runs no\n" +
			"function, trigger or alarm, and writes nothing to S3. A function with hard rules is unpacked only if they\n" +
			"allow --region.\n\n" +
			"The exit status is 1 if anything is damaged, missing, outdated or not allowed on this machine. A continuous\n" +
			"backup that is switched off, or has had no upload for two hours, is outdated unless you name a time with --at.",
		Example: "  perigee backup verify s3:vault --region fra\n  perigee backup verify eu.backup --function shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := flags.recoveryKey(t, t.nodeConfigPath())
			if err != nil && (isDestination(args[0]) || cmd.Flags().Changed("key")) { // a file can be verified without a key
				return err
			}
			sources, err := flags.open(cmd, t, args, key, nil)
			if err != nil {
				return err
			}

			source, functions := sources[0], sources[0].Backup.Desired().ByName()
			if function != "" {
				functions = slices.DeleteFunc(slices.Clone(functions), func(fn *perigee.Function) bool { return fn.Name != function })
				if len(functions) == 0 {
					return fmt.Errorf("%s has no function %s as of %s", source.Path, function, source.Moment())
				}
			}

			show := display.NewProgress(cmd.ErrOrStderr())
			verifier := restore.Verifier{
				Source:        source,
				CheckDatabase: sqltool.CheckIntegrity,
				Progress:      func(name string) { show.ShowPending("verifying %s", name) },
			}
			done := flags.bucket.showProgress(show)
			verdicts, err := verifier.Verify(cmd.Context(), functions)
			done()
			if err != nil {
				return err
			}

			if source.CheckCurrent() == nil { // otherwise it is an error
				warnIfOutdated(cmd, source, function)
			}
			noteExternalStores(cmd, source.Backup, function)
			remedy := secretsInFile
			if source.Offsite != nil {
				remedy = secretsInDestination
			}
			warnOfOmittedSecrets(cmd, source.Backup, functions, remedy)
			return reportVerdicts(t, cmd, source, verdicts, function != "")
		},
	}

	flags.register(c.Flags())
	c.Flags().StringVar(&function, "function", "", "verify only this `FUNCTION`")
	return c
}

// reportVerdicts returns an error that lists the problems. An excluded function is one if it was named, or if a
// file was meant to have everything.
func reportVerdicts(t *clusterTarget, cmd *cobra.Command, source *restore.Source, verdicts []*restore.Verdict, named bool) error {
	var errs []error
	ended := source.CheckCurrent()
	if ended != nil {
		errs = append(errs, ended)
	}

	var gaps []join.Gap
	if source.Offsite == nil && !source.Backup.IsPartial() {
		gaps = source.Backup.Gaps()
	}

	out := display.NewTable("FUNCTION", "STORES", "SIZE", "DATA AS OF", "RESULT")
	out.EmptyMessage = "the records are intact, and the cluster has no functions"
	for _, v := range verdicts {
		warnIfStale(cmd, source.Backup, v.Function)
		result, asOf := "ok", "-"
		if key := group.KeyNamed(v.Function); v.Excluded && key.Cell != 0 {
			result = fmt.Sprintf("kept out of this backup by its jurisdiction %q", key.Jurisdiction())
		} else if v.Excluded {
			result = "kept out of this backup by its hard rules"
		}

		if v.Excluded && named {
			errs = append(errs, fmt.Errorf("%s is %s", v.Function, result))
		} else if v.Excluded && slices.ContainsFunc(gaps, func(g join.Gap) bool { return g.Name == v.Function }) {
			errs = append(errs, fmt.Errorf("%s is %s: take one backup for each residency with `perigee backup create --node NODE FILE`", v.Function, result))
		}
		for _, problem := range v.Problems {
			result, errs = "not verified", append(errs, errors.New(problem))
		}
		if ended != nil && result == "ok" {
			result, v.Outdated = "outdated", true
		}
		if v.Outdated && len(v.Problems) == 1 {
			result = "outdated"
		}

		if !v.Time.IsZero() {
			asOf = v.Time.Format(time.RFC3339)
		}
		out.AddRow(v.Function, strconv.Itoa(v.Stores), display.Size(perigee.Bytes(v.Bytes)), asOf, result)
	}

	for _, object := range source.Bypassed {
		errs = append(errs, fmt.Errorf("backup object %s is damaged or missing, although a restore can do without it", object))
	}
	if source.LaterErr != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: later changes of the hard rules are unknown: %v\n", source.LaterErr)
	}

	result := map[string]any{"cluster": source.Backup.Cluster, "functions": verdicts, "bypassed": append([]string{}, source.Bypassed...), "ok": len(errs) == 0}
	return errors.Join(append(errs, t.printTable(cmd, result, out))...)
}
