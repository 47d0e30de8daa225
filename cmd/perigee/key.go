package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node"
)

func newKey(t *clusterTarget) *cobra.Command {
	return newCommandGroup("key", "Manage the keys of users and CI systems", newKeyCreate(t), newKeyLs(t), newKeyRevoke(t))
}

func newKeyCreate(t *clusterTarget) *cobra.Command {
	spec := node.TokenSpec{Kind: record.TokenDeploy}
	c := &cobra.Command{
		Use: "create", Short: "Create a login token for a new deploy key", Args: exactArgs(),
		Long: "Create prints a secret, single-use token. `perigee login` exchanges it for a key that is generated\n" +
			"on the user's machine. The flags limit the key to certain functions, hosts, places and billing\n" +
			"accounts. For use in CI, see `perigee login --help`.\n\n" +
			"With --placements, every revision must list only those places in placement.residency, or only those\n" +
			"in placement.pin. Names are compared literally, so include both the groups and the regions that you\n" +
			"allow.",
		Example: "  perigee key create --functions 'shop-*' --hosts '*.shop.example.com' --placements eu,fra,ams\n" +
			"  perigee key create --functions 'shop-*' --accounts sales\n" +
			"  perigee key create --functions 'shop-*' --placements eu --placement-only    # for on-call staff",
		RunE: func(cmd *cobra.Command, _ []string) error {
			p, err := t.signingClient(cmd.Context())
			if err != nil {
				return err
			}
			token, err := p.CreateToken(cmd.Context(), spec)
			if err != nil {
				return err
			}
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), map[string]any{"token": token.SecretString(), "id": token.ID(), "signer": token.Signer, "scope": spec.Scope, "use": "perigee login TOKEN"})
			}
			fmt.Fprintln(cmd.OutOrStdout(), token.SecretString())
			fmt.Fprintf(cmd.ErrOrStderr(), "single use, valid for %s while %s is up; use it with: perigee login TOKEN\n", formatDuration(spec.TTL), token.Signer)
			return nil
		},
	}
	f := c.Flags()
	f.DurationVar(&spec.TTL, "ttl", time.Hour, "`DURATION` until the token expires; the key itself does not expire")
	addScopeFlags(f, &spec.Scope)
	return c
}

func newKeyLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use: "ls", Short: "List keys and their scopes", Args: exactArgs(),
		Example: "  perigee key ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			tokens, err := p.Tokens(cmd.Context())
			if err != nil {
				return err
			}
			status, err := p.Status(cmd.Context())
			if err != nil {
				return err
			}
			tokens = append(tokens, foundingOperatorKeys(status, tokens)...)
			keys := []node.TokenStatus{}
			out := newTable("KEY", "ROLE", "FUNCTIONS", "HOSTS", "PLACEMENTS", "STATE", "ACCOUNTS")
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
				}
				accounts := formatPatterns(k.Scope.Accounts)
				if len(k.Scope.Accounts) == 0 && len(k.Scope.Functions) > 0 {
					accounts = "(unshared)"
				}
				out.addRow(k.Redeemed, role, formatPatterns(k.Scope.Functions), formatPatterns(k.Scope.Hosts), formatPatterns(k.Scope.Placements), state, accounts)
			}
			return t.printTable(cmd, keys, out)
		},
	}
}

// foundingOperatorKeys returns the operator keys that created or restored the cluster. These keys have no token.
func foundingOperatorKeys(status node.Status, tokens []node.TokenStatus) (keys []node.TokenStatus) {
	epochs, _ := record.OpenGenesis(status.Record) // an invalid record yields no keys
	for _, e := range epochs {
		key := record.KeyIDOf(e.Genesis.Operator)
		if !slices.ContainsFunc(slices.Concat(tokens, keys), func(k node.TokenStatus) bool { return k.Redeemed == string(key) }) {
			keys = append(keys, node.TokenStatus{
				Kind: record.TokenOperator, Redeemed: string(key),
				KeyRevoked: status.Operators != nil && !slices.Contains(status.Operators, key), // the first release does not report operators
			})
		}
	}
	return keys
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
	c.Use, c.Short, c.Args = "revoke KEY-ID", "Permanently revoke a key", exactArgs("KEY-ID")
	c.Long = "Revoke takes an ID from `perigee key ls`. As each node receives the revocation, it closes the key's\n" +
		"connections and rejects its requests. Unused tokens that the key created become invalid. Functions\n" +
		"that it deployed keep running. An operator key can be revoked only by another operator key."
	c.Example = "  perigee key revoke k3f9a1b2c4d5e6f70"
	return c
}
