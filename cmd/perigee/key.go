package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

func newKey(t *clusterTarget) *cobra.Command {
	return newCommandGroup("key", "Manage the keys of users and CI systems", newKeyCreate(t), newKeyLs(t), newKeyRename(t), newKeyRevoke(t))
}

func newKeyCreate(t *clusterTarget) *cobra.Command {
	spec := admin.TokenSpec{Kind: record.TokenDeploy}
	var ci bool
	var addrs []string
	c := &cobra.Command{
		Use:   "create",
		Short: "Create a deploy key for a user or a CI system",
		Long: "Create prints a secret, single-use token. `perigee login` exchanges it for a key that is generated\n" +
			"on the user's machine. The flags limit the key to certain functions, hosts, places and billing\n" +
			"accounts.\n\n" +
			"With --ci, it prints a reusable credential instead. Set PERIGEE_CREDENTIAL to that value, and\n" +
			"commands work without a login or a home directory, in any number of jobs at once, until you run\n" +
			"`perigee key revoke`. The credential lists the addresses of up to 16 nodes and needs one of them to\n" +
			"respond. If you replace nodes often, add a DNS name with --addr. PERIGEE_ADDRS overrides the list.\n\n" +
			"With --placements, every revision must list only those places in placement.residency, or only those\n" +
			"in placement.pin. Names are compared literally, so include both the groups and the regions that you\n" +
			"allow.",
		Example: "  perigee key create --name ci --functions 'shop-staging,shop-preview-*' --hosts staging.example.com --ci\n" +
			"  perigee key create --name shop-team --functions 'shop-*' --hosts '*.shop.example.com' --placements eu27,fra,ams\n" +
			"  perigee key create --functions 'shop-*' --accounts sales\n" +
			"  perigee key create --functions 'shop-*' --placements eu27 --placement-only    # for on-call staff",
		PreRunE: func(cmd *cobra.Command, _ []string) error { return checkKeyFlags(cmd.Flags(), spec.Name, ci, addrs) },
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			if err := resolveScopePlaces(cmd.Context(), p, &spec.Scope); err != nil {
				return err
			}
			if ci {
				spec.Name = cmp.Or(spec.Name, "ci")
				return createCredential(t, cmd, p, spec, addrs)
			}

			token, err := p.CreateToken(cmd.Context(), spec)
			if err != nil {
				return err
			}

			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), map[string]any{"token": token.SecretString(), "id": token.ID(), "signer": token.Signer, "scope": spec.Scope, "use": "perigee login TOKEN"})
			}
			fmt.Fprintln(cmd.OutOrStdout(), token.SecretString())
			fmt.Fprintf(cmd.ErrOrStderr(), "single use, valid for %s while %s is up; use it with: perigee login TOKEN\n", display.Duration(spec.TTL), token.Signer)
			return nil
		}),
	}

	f := c.Flags()
	f.DurationVar(&spec.TTL, "ttl", time.Hour, "`DURATION` until the token expires; the key itself does not expire")
	f.StringVar(&spec.Name, "name", "", "`NAME` of the key, as shown in the history (default with --ci: ci)")
	f.BoolVar(&ci, "ci", false, "print a reusable credential for PERIGEE_CREDENTIAL instead of a token")
	f.StringSliceVar(&addrs, "addr", nil, "with --ci, try this `HOST:PORT` of a node's mesh port before the nodes' current addresses")
	addScopeFlags(f, &spec.Scope)
	return c
}

// checkKeyFlags rejects invalid flag values and combinations.
func checkKeyFlags(f *pflag.FlagSet, name string, ci bool, addrs []string) error {
	switch nameErr, addrsErr := record.CheckKeyName(name), identity.CheckCredentialAddrs(addrs); {
	case f.Changed("name") && nameErr != nil:
		return usageError{nameErr}
	case ci && f.Changed("ttl"):
		return usageErrorf("--ttl does not apply to --ci: a credential works until you run `perigee key revoke`")
	case f.Changed("addr") && !ci:
		return usageErrorf("--addr requires --ci")
	case f.Changed("addr") && addrsErr != nil:
		return usageErrorf("--addr: %w", addrsErr)
	}
	return nil
}

func newKeyLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List keys and their scopes",
		Example: "  perigee key ls",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			tokens, err := listTokensAndKeys(cmd.Context(), p)
			if err != nil {
				return err
			}

			keys := []admin.TokenStatus{}
			out := display.NewTable("KEY", "ROLE", "FUNCTIONS", "HOSTS", "PLACEMENTS", "STATE", "ACCOUNTS", "NAME")
			for _, k := range tokens {
				if k.Redeemed == "" || k.Kind == record.TokenNode {
					continue
				}
				keys = append(keys, k)

				state := "good"
				if k.KeyRevoked {
					state = "revoked"
				}
				role := string(k.Kind)
				if k.Scope.PlacementOnly {
					role = "placement"
				} else if k.Scope.Containers {
					role += "+containers"
				}
				accounts := formatPatterns(k.Scope.Accounts)
				if len(k.Scope.Accounts) == 0 && len(k.Scope.Functions) > 0 {
					accounts = "(unshared)"
				}
				out.AddRow(k.Redeemed, role, formatPatterns(k.Scope.Functions), formatPatterns(k.Scope.Hosts), formatPatterns(k.Scope.Placements), state, accounts, k.Name)
			}

			return t.printTable(cmd, keys, out)
		}),
	}
}

// listTokensAndKeys returns all tokens, followed by the keys that have no token.
func listTokensAndKeys(ctx context.Context, p *admin.UserClient) ([]admin.TokenStatus, error) {
	tokens, err := p.Tokens(ctx)
	if err != nil {
		return nil, err
	}
	status, err := p.Status(ctx)
	if err != nil {
		return nil, err
	}
	return append(tokens, foundingOperatorKeys(status, tokens)...), nil
}

// resolveKeyName returns the ID of the key with the given name, preferring keys that are not revoked. It returns any
// other argument unchanged.
func resolveKeyName(arg string, tokens []admin.TokenStatus) (string, error) {
	var good, revoked []string
	for _, k := range tokens {
		switch {
		case k.Name != arg || arg == "" || k.Redeemed == "":
		case k.KeyRevoked:
			revoked = append(revoked, k.Redeemed)
		default:
			good = append(good, k.Redeemed)
		}
	}
	if len(good) == 0 {
		good = revoked
	}
	if len(good) > 1 {
		return "", fmt.Errorf("%d keys are named %s: give one of the IDs %s (oldest first)", len(good), arg, strings.Join(good, ", "))
	}
	return append(good, arg)[0], nil
}

func newKeyRename(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "rename KEY NAME",
		Short: "Change the name of a key",
		Long: "Rename takes an ID or a name from `perigee key ls`, and requires an operator key. The new name also\n" +
			"appears next to the key's earlier changes in `perigee history` and `perigee show`.",
		Example: "  perigee key rename k3f9a1b2c4d5e6f70 release-bot",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := record.CheckKeyName(args[1]); err != nil {
				return usageError{err}
			}
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			tokens, err := listTokensAndKeys(cmd.Context(), p)
			if err != nil {
				return err
			}
			id, err := resolveKeyName(args[0], tokens)
			if err != nil {
				return err
			}
			if id == "" || !slices.ContainsFunc(tokens, func(k admin.TokenStatus) bool { return k.Redeemed == id && k.Kind != record.TokenNode }) {
				return fmt.Errorf("there is no key %q: `perigee key ls` lists them", args[0])
			}
			ack, err := p.RenameKey(cmd.Context(), perigee.KeyID(id), args[1])
			if err != nil {
				return err
			}
			return t.printResult(cmd, ack, "%s is now named %s; recorded on %s\n", id, args[1], display.List(ack.Stored))
		},
	}
}

// foundingOperatorKeys returns the operator keys that created or restored the cluster. These keys have no token.
func foundingOperatorKeys(status admin.Status, tokens []admin.TokenStatus) (keys []admin.TokenStatus) {
	epochs, _ := record.OpenGenesis(status.Record) // an invalid record yields no keys
	for _, e := range epochs {
		key := record.KeyIDOf(e.Genesis.Operator)
		if !slices.ContainsFunc(slices.Concat(tokens, keys), func(k admin.TokenStatus) bool { return k.Redeemed == string(key) }) {
			keys = append(keys, admin.TokenStatus{
				Kind:       record.TokenOperator,
				Redeemed:   string(key),
				Name:       status.FounderNames[key],
				KeyRevoked: !slices.Contains(status.Operators, key),
			})
		}
	}
	return keys
}

// formatAuthor formats the key that deployed one of a function's revisions, with its name if it has one.
func formatAuthor(f *admin.FunctionStatus, key perigee.KeyID) string {
	for _, r := range f.Revisions {
		if r.Author == key && r.AuthorName != "" {
			return fmt.Sprintf("%s (%s)", r.AuthorName, key)
		}
	}
	return string(key)
}

// formatPatterns formats the patterns of a scope. An empty list allows everything.
func formatPatterns(patterns []string) string {
	if len(patterns) == 0 {
		return "all"
	}
	return strings.Join(patterns, " ")
}

func newKeyRevoke(t *clusterTarget) *cobra.Command {
	c := newTokenRevoke(t)
	c.Use, c.Short = "revoke KEY", "Permanently revoke a key"
	c.Long = "Revoke takes an ID or a name from `perigee key ls`. As each node receives the revocation, it closes\n" +
		"the key's connections and rejects its requests. Unused tokens that the key created become invalid.\n" +
		"Functions that it deployed keep running. An operator key can be revoked only by another operator key.\n\n" + revokedOperatorHelp
	c.Example = "  perigee key revoke k3f9a1b2c4d5e6f70\n  perigee key revoke ci"
	return c
}
