package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/join"
)

// chooseSecrets returns the secrets to load into a new cluster. --yes does not count as consent, so that an existing script for
// a drill never gets the credentials of production.
func (r *restoreCommand) chooseSecrets(cmd *cobra.Command, source *restore.Source) ([]backup.Secret, error) {
	r.warnIfNoSecrets(cmd, source)
	secrets, err := source.Secrets(cmd.Context())
	if source.Offsite == nil && !r.secrets && errors.Is(err, backup.ErrWrongKey) { // the rest of a file needs no decryption
		return nil, nil
	}
	if err != nil || len(secrets) == 0 || r.secrets {
		return secrets, err
	}
	ask, err := mayAsk(cmd)
	if err != nil || cmd.Flags().Changed("secrets") {
		return nil, err
	}
	count := display.Plural(len(secrets), "secret")
	if !ask {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: leaving out the backup's %s: add --secrets, now or later with --resume\n", count)
		return nil, nil
	}
	err = awaitAnswer(cmd, fmt.Sprintf("The backup has %s, including any imported certificates. Give the restored cluster these credentials?", count))
	if errors.Is(err, errDeclined) {
		return nil, nil
	}
	r.secrets = true
	return secrets, err
}

func (r *restoreCommand) warnIfNoSecrets(cmd *cobra.Command, source *restore.Source) {
	if r.secrets && !source.Backup.WithSecrets {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s has no secrets: set them with `perigee secret set`\n", source.Path)
	}
}

// warnOfOmittedSecrets names the functions that cannot run from a backup that is not meant to have secrets.
func warnOfOmittedSecrets(cmd *cobra.Command, b *join.Backup, functions []*perigee.Function, remedy string) {
	var names []string
	for _, fn := range functions {
		if len(fn.Live.Manifest.SecretNames()) > 0 && b.MayHold(fn) {
			names = append(names, fn.Name)
		}
	}
	if len(names) > 0 && !b.WithSecrets {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the backup lacks the secrets of %s: keep them elsewhere, or %s\n", display.List(names), remedy)
	}
}

// The remedies of warnOfOmittedSecrets.
const (
	secretsInFile        = "run `perigee backup create` on a node of release 0.11 or later"
	secretsInDestination = "run `perigee backup enable SERVICE --secrets`"
)

// loadSecrets adds the missing secrets to a running cluster, if --secrets asks for that.
func (r *restoreCommand) loadSecrets(cmd *cobra.Command, c restoreTarget, source *restore.Source) error {
	if !r.secrets {
		return nil
	}
	loaded, err := c.LoadSecrets(cmd.Context(), source, r.function)
	if len(loaded) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "loaded these secrets: %s\n", display.List(loaded))
	}
	return err
}

// restoreWithSecrets loads twice: code cannot be deployed without its secrets, nor a certificate imported before its host is served.
func (r *restoreCommand) restoreWithSecrets(cmd *cobra.Command, c restoreTarget, source *restore.Source) error {
	if err := c.Confirm(fmt.Sprintf("%s first gets the secrets that it lacks, and keeps them if the restore is canceled or undone", r.function)); err != nil {
		return err
	}
	if err := r.loadSecrets(cmd, c, source); err != nil {
		return err
	}
	if err := r.restoreFunction(cmd, c, source); err != nil {
		return err
	}
	return r.loadSecrets(cmd, c, source)
}
