package main

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

func newSandbox(t *clusterTarget) *cobra.Command {
	var config sandbox.Config
	var check bool
	cmd := &cobra.Command{
		Use:   "sandbox",
		Short: "Run the service that starts containers for this machine's nodes",
		Long: `Run the service that starts containers for this machine's nodes.

Usually systemd runs it, as the unit perigee-sandbox. The service first starts a test container. If
the machine lacks something, the service names it with the remedy, and exits. Stopping the service
kills all containers, and nodes start them again once it is back.`,
		Example: "  perigee sandbox --check\n  perigee sandbox --development --dir sandbox --socket sandbox/socket",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !check {
				return runSandbox(cmd, config)
			}
			for _, name := range []string{"dir", "runtime", "development"} {
				if cmd.Flags().Changed(name) {
					return usageErrorf("--check tests the running service, so --%s does not apply", name)
				}
			}
			return checkSandbox(cmd, t, config.Socket)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&check, "check", false, "start a test container in the running service, and print its features")
	f.StringVar(&config.Socket, "socket", sandbox.DefaultSocket, "`PATH` of the service's Unix socket")
	f.StringVar(&config.Dir, "dir", "/var/cache/perigee-sandbox", "keep unpacked layers and written files in this `DIR`")
	f.StringVar(&config.Runtime, "runtime", "runc", "`NAME` or path of the OCI runtime: runc, crun or runsc (gVisor)")
	f.BoolVar(&config.Development, "development", false, "run without limits on memory, CPU and processes")
	return cmd
}

func runSandbox(cmd *cobra.Command, config sandbox.Config) error {
	config.Logger = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	service, err := sandbox.Start(cmd.Context(), config)
	if err != nil {
		return err
	}
	info := service.Info
	config.Logger.Info("sandbox service is ready", "socket", service.Socket, "runtime", info.Runtime, "limits", info.Limits, "users", info.Users)
	if err := handover.NotifySystemd("READY=1"); err != nil {
		service.Close()
		return err
	}
	select {
	case <-cmd.Context().Done():
	case <-service.Done():
	}
	return service.Close()
}

func checkSandbox(cmd *cobra.Command, t *clusterTarget, socket string) error {
	client := sandbox.NewClient(socket, "self-test")
	if err := client.Check(cmd.Context()); err != nil {
		return err
	}
	info, err := client.Info(cmd.Context())
	if err != nil {
		return err
	}
	files, err := checkSandboxFiles(cmd.Context(), client)
	if err != nil {
		return err
	}
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), struct {
			sandbox.Info
			Files string `json:"files"`
		}{info, files})
	}
	limits, users := "enforced", "USER and switching users work"
	if !info.Limits {
		limits = "not enforced, because the service runs with --development"
	}
	if !info.Users {
		users = "only root, because the service has no subordinate IDs; its log names the remedy"
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s ran a test container\nlimits: %s\nusers:  %s\nfiles:  %s\n", info.Runtime, limits, users, files)
	return err
}

// checkSandboxFiles tests both kinds of writable layer, and describes the result. Only a fault of the default is an error.
func checkSandboxFiles(ctx context.Context, client *sandbox.Client) (string, error) {
	fallback, err := client.CheckFiles(ctx, true)
	if err != nil {
		return "", err
	}
	if fallback != "" {
		return "only in memory: " + fallback, nil
	}
	if _, err := client.CheckFiles(ctx, false); err != nil {
		return "on disk; in memory, " + err.Error(), nil
	}
	return "on disk or in memory", nil
}
