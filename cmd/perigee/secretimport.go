package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/dotenv"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// maxImportedSecrets is the number of secrets that a manifest may declare, and of records that a node accepts at once.
const maxImportedSecrets = 64

func newSecretImport(t *clusterTarget) *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use:   "import FUNCTION FILE",
		Short: "Set several secrets from a .env file",
		Long: "Import sets a secret for each NAME=VALUE entry of a file such as .env or .dev.vars. If FILE is -, it reads\n" +
			"standard input. Values may be quoted and may span several lines. Secrets that the file does not name stay\n" +
			"as they are.\n\n" +
			"If any entry is invalid or ambiguous, nothing is set. Otherwise all values change at the same time.\n" +
			"They are encrypted and checked as described for `perigee secret set`.",
		Example: "  perigee secret import shop .env.production\n  perigee secret import shop .env.staging --env staging\n  sops -d secrets.env | perigee secret import shop -",
		RunE: func(cmd *cobra.Command, args []string) error {
			function := args[0]
			values, err := readSecretsFile(cmd, args[1])
			if err != nil {
				return err
			}
			names := slices.Sorted(maps.Keys(values))

			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			policy, m, err := t.placementPolicyForSecrets(cmd, p, function, names, dir)
			if err != nil {
				return err
			}

			change, err := t.changeSecrets(cmd, p, function, values, policy)
			if err != nil {
				return err
			}

			if unused := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(m.SecretNames(), name) }); len(unused) > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s does not receive %s until you deploy a manifest that lists them under secrets\n", function, display.List(unused))
			}
			return t.printResult(cmd, struct {
				secretChange
				Names []string `json:"names"`
			}{change, names}, "set %s of %s, readable by %s; change recorded on %s\n", display.List(names), function, display.List(change.Sealed), display.List(change.Stored))
		},
	}

	c.Flags().StringVar(&dir, "dir", "", "read the placement rules from the manifest in this `DIR`")
	addSecretChangeFlags(c)
	return c
}

// readSecretsFile returns the values in a .env file, or every reason why they cannot be secrets.
func readSecretsFile(cmd *cobra.Command, file string) (map[string][]byte, error) {
	in := cmd.InOrStdin()
	if file == "-" {
		file = "standard input"
	} else {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, dotenv.MaxBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}

	entries, problems := dotenv.Parse(file, text)
	values := map[string][]byte{}
	for _, e := range entries {
		problem := ""
		switch err := perigee.CheckEnvName(e.Name); {
		case err != nil:
			problem = err.Error()
		case e.Value == "":
			problem = "a secret cannot be empty: give it a value, or remove the line"
		case len(e.Value) > identity.MaxPlaintextBytes:
			problem = fmt.Sprintf("the value has more than %d bytes", identity.MaxPlaintextBytes)
		}
		values[e.Name] = []byte(e.Value)
		if problem != "" {
			problems = append(problems, strict.Problem{File: file, Line: e.Line, Column: 1, Key: e.Name, Text: problem})
		}
	}

	slices.SortStableFunc(problems, func(a, b strict.Problem) int { return cmp.Compare(a.Line, b.Line) })
	switch {
	case len(problems) > 0:
		return nil, fmt.Errorf("nothing was set:\n%w", problems)
	case len(values) == 0:
		return nil, fmt.Errorf("%s has no NAME=VALUE entries", file)
	case len(values) > maxImportedSecrets:
		return nil, fmt.Errorf("nothing was set: %s has %d entries, and a function can use at most %d secrets", file, len(values), maxImportedSecrets)
	}
	return values, nil
}
