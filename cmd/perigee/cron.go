package main

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/node/admin"
)

func newCron(t *clusterTarget) *cobra.Command {
	return newCommandGroup("cron", "Manage scheduled runs", newCronLs(t), newCronRun(t), newCronPause(t), newCronResume(t))
}

func newCronLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [FUNCTION]",
		Short: "List schedules with their recent and next runs",
		Long: "List the schedules of one function or of all functions. LAST shows the time and response status of recent\n" +
			"runs, newest first. See docs/write/triggers.md for how to declare a schedule.",
		Example: "  perigee cron ls digest",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			list, err := p.Schedules(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			out := display.NewTable("FUNCTION", "CRON", "ZONE", "PATH", "NEXT", "LAST")
			out.EmptyMessage = "no function has a schedule within this key's scope"
			for _, s := range list {
				var last []string
				for _, run := range s.Runs {
					last = append(last, run.Slot.Format(minuteLayout)+" "+formatRunStatus(&run))
				}
				if s.Trouble != "" {
					last = append(last, s.Trouble)
				}
				next := s.Next.Format("2006-01-02 15:04 MST")
				if s.Paused != nil {
					next = describePause(s.Paused)
				}
				out.AddRow(s.Function, s.Cron, cmp.Or(s.Zone, "UTC"), cmp.Or(s.Path, "/"), next, cmp.Or(strings.Join(last, ", "), "-"))
			}
			return t.printTable(cmd, list, out)
		}),
	}
}

// formatRunStatus describes the state of a run.
func formatRunStatus(r *schedule.Run) string {
	switch {
	case !r.Ended.IsZero():
		return fmt.Sprint(r.Status)
	case time.Since(r.Seen) > schedule.Lease:
		return "interrupted"
	case r.Status != 0:
		return fmt.Sprintf("%d, retrying", r.Status)
	}
	return "running"
}

func newCronRun(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "run FUNCTION PATH",
		Short: "Run a scheduled handler now",
		Long: "Send a cron request to a path of a function and print the response, as `perigee invoke` does. The path\n" +
			"does not need to have a schedule. The request does not affect scheduled runs, and\n" +
			"`perigee cron ls` does not list it.",
		Example: "  perigee cron run digest /nightly",
		RunE: withFunctionClient(t.clientInsideResidency, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			r, err := newRequest(cmd, http.MethodPost, args[1], "", []string{edgeproxy.HeaderTrigger + ": " + perigee.TriggerCron})
			if err != nil {
				return err
			}
			return t.invoke(cmd, p, args[0], r)
		}),
	}
}

func newCronPause(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "pause FUNCTION [PATH|CRON]",
		Short: "Stop scheduled runs without a deploy",
		Long: "Pause all schedules of a function, or those with a path or a cron expression. The pause lasts through\n" +
			"deploys, restarts and failovers. A run in progress continues, and `perigee cron run` still works.",
		Example: "  perigee cron pause digest\n  perigee cron pause digest /nightly\n  perigee cron pause digest '30 2 * * *'",
		RunE:    func(cmd *cobra.Command, args []string) error { return t.pauseTriggers(cmd, perigee.TriggerCron, args) },
	}
}

func newCronResume(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "resume FUNCTION [PATH|CRON]",
		Short: "Resume paused schedules",
		Long: "Resume all schedules of a function, or only those with a path or a cron expression. Each schedule\n" +
			"continues with its next time. Runs that were missed during the pause are skipped.",
		Example: "  perigee cron resume digest",
		RunE:    func(cmd *cobra.Command, args []string) error { return t.resumeTriggers(cmd, perigee.TriggerCron, args) },
	}
}
