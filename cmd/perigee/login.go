package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/join"
)

func newLogin(t *clusterTarget) *cobra.Command {
	name := "default"
	c := &cobra.Command{
		Use:   "login TOKEN",
		Short: "Log in to a cluster with a token",
		Long: "Login redeems a token from `perigee key create` or `perigee token create` and saves a context. It\n" +
			"generates a key on this machine and sends only the public key to the cluster. Use \"-\" as TOKEN to\n" +
			"read the token from standard input.\n\n" +
			"A token works only once, so CI jobs do not log in. Create a reusable credential with\n" +
			"`perigee key create --ci` instead, and set PERIGEE_CREDENTIAL to it.",
		Example: "  perigee login pgt1_…\n" +
			"  perigee login - --name production < token.txt",
		RunE: func(cmd *cobra.Command, args []string) error {
			token, err := identity.ParseToken(args[0])
			if args[0] == "-" {
				token, err = readToken(cmd.InOrStdin())
			}
			if strings.HasPrefix(args[0], "pgc") {
				return fmt.Errorf("this is a CI credential, which needs no login: set %s to it", credentialEnvVar)
			}
			if err != nil {
				return err
			}
			if err := checkContextName(name, token); err != nil {
				return err
			}

			in, err := join.Login(cmd.Context(), token)
			if err != nil {
				return err
			}
			if err := saveContext(name, in); err != nil {
				return fmt.Errorf("the token is used up, but its key could not be stored: %w: fix the problem and ask "+
					"for another token", err)
			}
			if err := useContext(name); err != nil {
				return err
			}

			return t.printResult(cmd, map[string]any{"context": name, "cluster": in.Cluster, "role": in.Role, "key": in.ID},
				"logged in to cluster %s with role %s (key %s), context %q\nnext: perigee status, perigee deploy DIR%s\n", in.Cluster, in.Role, in.ID, name, contextOverrideNote())
		},
	}

	c.Flags().StringVar(&name, "name", name, "save the context under this `NAME`")
	return c
}

// readToken reads lines until they form a valid token, because a pasted token may have been wrapped.
func readToken(in io.Reader) (token identity.Token, err error) {
	f, ok := in.(*os.File)
	typed := ok && term.IsTerminal(int(f.Fd()))
	lines := bufio.NewReader(io.LimitReader(in, 32<<10))
	var text []byte
	for {
		line, end := lines.ReadBytes('\n')
		text = append(text, line...)
		if token, err = identity.ParseToken(string(text)); err == nil || end != nil || typed {
			return token, err
		}
	}
}

// checkContextName checks, before the token is redeemed, that the key can be stored without replacing another cluster's
// key.
func checkContextName(name string, token identity.Token) error {
	dir, err := contextDir(name)
	if err != nil {
		return usageError{err}
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return fmt.Errorf("create the directory for the key: %w: set PERIGEE_HOME to a directory that you may write to", err)
	}
	c, err := loadContext(name)
	if err == nil && record.ID(c.Genesis) != token.Genesis {
		return fmt.Errorf("context %s belongs to another cluster, or to this one before a restore, and its key for cluster %s "+
			"would be lost: choose another name with --name", name, c.Cluster)
	}
	return nil // the context is missing, unreadable or for the same cluster
}
