package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/admin"
)

func newSecret(t *clusterTarget) *cobra.Command {
	commands := []*cobra.Command{newSecretSet(t), newSecretImport(t), newSecretLs(t), newSecretRm(t)}
	for _, c := range commands {
		addAllPreviewsFlag(t, c)
	}
	return newCommandGroup("secret", "Manage encrypted secrets", commands...)
}

func newSecretSet(t *clusterTarget) *cobra.Command {
	var dir, file string
	c := &cobra.Command{
		Use:   "set FUNCTION NAME",
		Short: "Set a secret from standard input",
		Long: "Set reads a value from standard input or --file, or prompts for it on a terminal, and removes one trailing\n" +
			"newline. It encrypts the value on this machine for the nodes that the function's hard placement\n" +
			"rules allow.\n\n" +
			"The function receives the value as an environment variable if its manifest has secrets = [\"NAME\"].\n" +
			"A new value needs no deploy. One replica first starts the function with it and sends a probe. If that\n" +
			"fails, the old value remains. Otherwise the command waits until the replicas use the value, and names\n" +
			"those that do not. Change values that belong together with `perigee secret import`.\n\n" +
			"Before the first deploy, the placement rules come from the manifest in the current directory or in\n" +
			"--dir. For a copy that you will deploy with --name, --dir is required.",
		Example: "  perigee secret set shop DB_URL < db-url.txt\n  pass show db | perigee secret set shop DB_URL --dir .",
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[1]
			if err := perigee.CheckEnvName(name); err != nil {
				return usageErrorf("NAME: %v", err)
			}

			if cmd.Flags().Changed("file") {
				f, err := os.Open(file)
				if err != nil {
					return fmt.Errorf("--file: %w", err)
				}
				defer f.Close()
				cmd.SetIn(f)
			}

			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			policy, _, err := t.placementPolicyForSecrets(cmd, p, args[0], []string{name}, dir)
			if err != nil {
				return err
			}

			value, err := readSecret(cmd, name)
			if err != nil {
				return err
			}
			change, err := t.changeSecrets(cmd, p, args[0], map[string][]byte{name: value}, policy)
			if err != nil {
				return err
			}

			t.warnOfUnusedSecret(cmd, p, args[0], name, dir)
			return t.printResult(cmd, change, "%s of %s is set, readable by %s; change recorded on %s\n", name, args[0], display.List(change.Sealed), display.List(change.Stored))
		},
	}

	c.Flags().StringVar(&file, "file", "", "read the value from this `FILE`, as PowerShell needs for any text that is not ASCII")
	c.Flags().StringVar(&dir, "dir", "", "read the placement rules from the manifest in this `DIR`")
	addSecretChangeFlags(c)
	return c
}

// warnOfUnusedSecret says if a deployed function does not receive a secret. It would run without it silently.
func (t *clusterTarget) warnOfUnusedSecret(cmd *cobra.Command, p *admin.UserClient, function, name, dir string) {
	fn, _, err := p.Function(cmd.Context(), function)
	if err != nil || slices.Contains(fn.Live.Manifest.SecretNames(), name) {
		return
	}

	// The project may be ahead of the live revision. Without --dir, the current directory may be any project.
	local, err := loadProject(cmp.Or(dir, "."), t.projectOptions(""))
	isOwnProject := err == nil && (dir != "" || local.Name == function)
	_, isVariable := fn.Live.Manifest.Env[name]

	switch stderr := cmd.ErrOrStderr(); {
	case isOwnProject && slices.Contains(local.SecretNames(), name):
		fmt.Fprintf(stderr, "note: %s gets %s with its next deploy\n", function, name)
	case isVariable:
		fmt.Fprintf(stderr, "warning: %s gets %s as a plain variable, not this secret: remove the variable, list the name under secrets in perigee.toml, and deploy again\n", function, name)
	default:
		fmt.Fprintf(stderr, "warning: %s does not get %s yet: list it under secrets in perigee.toml, unless this is a Wrangler project that lists none, and deploy again\n", function, name)
	}
}

// placementPolicyForSecrets returns the placement rules that decide which nodes may decrypt a function's secrets, and
// the manifest that they come from.
func (t *clusterTarget) placementPolicyForSecrets(cmd *cobra.Command, p *admin.UserClient, function string, secrets []string, dir string) (*perigee.Policy, *perigee.Manifest, error) {
	if isForAllPreviews(cmd) {
		return placementPolicyForPreviews(cmd.Context(), p, function, dir)
	}
	live, _, err := p.Function(cmd.Context(), function)
	if err != nil && !errors.Is(err, admin.ErrNotFound) {
		return nil, nil, err
	}
	if dir == "" && live != nil {
		return live.Policy(), &live.Live.Manifest, nil
	}
	var m *perigee.Manifest
	loaded, _, err := loadForCluster(cmd.Context(), p, cmp.Or(dir, "."), t.projectOptions(""))
	if err == nil {
		m = loaded.Manifest
	}
	switch {
	case dir == "" && (err != nil || m.Name != function):
		return nil, nil, fmt.Errorf("function %s is not deployed yet, so its placement is unknown: name the directory of its manifest with --dir", function)
	case err != nil:
		return nil, nil, err
	case m.Name != function && !slices.ContainsFunc(secrets, func(s string) bool { return slices.Contains(m.SecretNames(), s) }): // a copy made with --name has another name
		return nil, nil, fmt.Errorf("the manifest in %s is for %s, not %s, and does not use the secret %s: check --dir", dir, m.Name, function, secrets[0])
	case m.Name != function && live != nil: // the wrong directory must not widen a function's residency
		return live.Policy(), &live.Live.Manifest, nil
	}
	// Rules from `perigee placement set` outlast a deploy, so they take precedence here too.
	named := *m
	named.Name = function
	_, override, err := p.Predecessor(cmd.Context(), admin.DeployOptions{Placement: admin.PlacementKeep}, &named, live)
	return cmp.Or(override, &m.Placement), m, err
}

// readSecret reads a value from standard input. Arguments are not accepted because other processes can see them.
func readSecret(cmd *cobra.Command, name string) ([]byte, error) {
	if f, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s: ", name)
		value, err := term.ReadPassword(int(f.Fd()))
		fmt.Fprintln(cmd.ErrOrStderr())
		return value, err
	}
	value, err := io.ReadAll(io.LimitReader(strict.NewTextReader(cmd.InOrStdin()), identity.MaxPlaintextBytes+3)) // CRLF, and a byte too many
	if err != nil {
		return nil, fmt.Errorf("read the value of %s: %w", name, err)
	}
	if line, ok := bytes.CutSuffix(value, []byte("\n")); ok {
		value = bytes.TrimSuffix(line, []byte("\r"))
	}
	switch {
	case len(value) == 0:
		return nil, fmt.Errorf("the value of %s is empty: provide it on standard input or with --file", name)
	case len(value) > identity.MaxPlaintextBytes:
		return nil, fmt.Errorf("the value of %s has more than %d bytes", name, identity.MaxPlaintextBytes)
	case bytes.IndexByte(value, 0) >= 0:
		return nil, fmt.Errorf("the value of %s contains a NUL byte: encode it, for example as base64", name)
	}
	return value, nil
}

func newSecretLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls FUNCTION",
		Short:   "List a function's secrets without their values",
		Example: "  perigee secret ls shop",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			m := cmp.Or(t.selected, &perigee.Manifest{Name: args[0]})
			if fn, _, err := p.Function(cmd.Context(), args[0]); err == nil {
				m = &fn.Live.Manifest
			}
			list, err := remote.Secrets(cmd.Context(), p, m)
			if err != nil {
				return err
			}
			keys, err := listTokensAndKeys(cmd.Context(), p)
			if err != nil {
				return err
			}

			out := display.NewTable("SECRET", "AGE", "KEY", "USED", "SEALED TO")
			out.EmptyMessage = fmt.Sprintf("no secrets: `perigee secret set %s NAME` creates one", args[0])
			for _, s := range list {
				used := "no"
				if s.Used {
					used = "yes"
				}
				author := string(s.Author)
				for _, k := range keys {
					if k.Redeemed == string(s.Author) && k.Name != "" {
						author = fmt.Sprintf("%s (%s)", k.Name, s.Author)
					}
				}
				if s.Shared {
					s.Name += " (all previews)"
				}
				out.AddRow(s.Name, display.Age(s.Created), author, used, display.List(s.Sealed))
			}
			return t.printTable(cmd, list, out)
		}),
	}
}

func newSecretRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "rm FUNCTION NAME",
		Short: "Delete a secret",
		Long: "Rm deletes a secret's value. A container that needs it stops.\n" +
			"Other running instances keep it until they are reloaded. Nodes and backups may still have the encrypted\n" +
			"value, so also rotate the underlying credential.",
		Example: "  perigee secret rm shop DB_URL",
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			list, err := p.Secrets(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			for _, s := range list {
				if s.Name == args[1] {
					warning, err := secretRemovalWarning(cmd, p, args[0], args[1])
					if err != nil {
						return err
					}
					if s.Used && isForAllPreviews(cmd) {
						warning = "running previews need " + s.Name + ", and cannot be loaded again without it"
					}
					if err := confirmOutage(cmd, warning); err != nil {
						return err
					}
					ack, err := p.RemoveSecret(cmd.Context(), args[0], args[1])
					if err != nil {
						return err
					}
					return t.printResult(cmd, ack, "%s of %s removed; recorded on %s\n", args[1], args[0], display.List(ack.Stored))
				}
			}
			return fmt.Errorf("%s has no secret %q: `perigee secret ls %s` lists its secrets", args[0], args[1], args[0])
		}),
	}
}

// secretRemovalWarning names a revision that gets requests and needs the secret, or else the loss of its value.
func secretRemovalWarning(cmd *cobra.Command, p *admin.UserClient, function, name string) (string, error) {
	loss := fmt.Sprintf("deleting the secret %s of %s cannot be undone", name, function)
	fn, _, err := p.Function(cmd.Context(), function)
	if errors.Is(err, admin.ErrNotFound) {
		return loss, nil
	} else if err != nil {
		return "", err
	}
	for _, rev := range servingRevisions(fn) {
		if rev.Manifest.PasswordSecret == name {
			return fmt.Sprintf("%s is the password of %s, which refuses all clients without it", name, function), nil
		}
		if manifest.ChecksSecrets(&rev.Manifest) && slices.Contains(rev.Manifest.Secrets, name) {
			return fmt.Sprintf("revision %s of %s needs %s, and stops without it", rev.ID, function, name), nil
		}
		if slices.Contains(rev.Manifest.SecretNames(), name) {
			return fmt.Sprintf("revision %s of %s needs %s, and cannot be loaded again without it", rev.ID, function, name), nil
		}
	}
	return loss, nil
}
