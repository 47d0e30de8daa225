package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
)

// defaultSignerCount is the default number of signers. With several, joins and certificate renewal survive the loss of
// one.
const defaultSignerCount = 3

func newToken(t *clusterTarget) *cobra.Command {
	return newCommandGroup("token", "Manage join and login tokens", newTokenCreate(t), newTokenLs(t), newTokenRevoke(t))
}

func newTokenCreate(t *clusterTarget) *cobra.Command {
	var spec admin.TokenSpec
	var region, role, signer string
	var ttl time.Duration
	c := &cobra.Command{
		Use:   "create --region REGION | --role deploy",
		Short: "Create a single-use token for a node or user",
		Long: "Create prints a secret token. Anyone who has the token can use it, once. A node token fixes the\n" +
			"region, zone and labels in the new node's certificate. A deploy token can be limited to certain\n" +
			"functions, hosts, places and billing accounts.",
		Example: "  perigee token create --region syd                          # then: perigee node run --join TOKEN\n" +
			"  perigee token create --role deploy --functions 'shop-*'    # then: perigee login TOKEN",
		PreRunE: func(cmd *cobra.Command, _ []string) error { return checkTokenFlags(cmd.Flags(), role, signer, ttl) },
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			spec.Region, spec.Kind, spec.TTL = perigee.Region(region), record.TokenKind(role), ttl

			if err := resolveScopePlaces(cmd.Context(), p, &spec.Scope); err != nil {
				return err
			}
			if spec.Kind == record.TokenNode {
				if err := completeNodeTokenSpec(cmd, p, &spec, signer); err != nil {
					return err
				}
			}

			token, err := p.CreateToken(cmd.Context(), spec)
			if err != nil {
				return err
			}

			use := "perigee login TOKEN"
			if spec.Kind == record.TokenNode {
				use = "perigee node run --join TOKEN"
			}
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), map[string]any{"token": token.SecretString(), "id": token.ID(), "signer": token.Signer, "kind": spec.Kind, "ttl": perigee.Duration(ttl), "use": use})
			}
			fmt.Fprintln(cmd.OutOrStdout(), token.SecretString())
			fmt.Fprintf(cmd.ErrOrStderr(), "single use, valid for %s while %s is up; use it with: %s\n", display.Duration(ttl), token.Signer, use)
			return nil
		}),
	}

	f := c.Flags()
	f.Var((*regionFlag)(&region), "region", "`REGION` of the node that will join")
	f.StringVar(&role, "role", "node", "`ROLE` to grant: node, deploy or operator")
	f.DurationVar(&ttl, "ttl", time.Hour, "`DURATION` until the token expires")
	f.StringVar(&spec.Zone, "zone", "", "availability `ZONE` of the node within its region")
	addLabelFlag(f, &spec.Labels)
	f.StringVar(&signer, "signer", "auto", "whether the node may issue certificates: `yes|no|auto`; auto aims for three signers, counting unused tokens")
	f.StringVar(&spec.Name, "name", "", "`NAME` of the user's key, as shown in the history")
	addScopeFlags(f, &spec.Scope)
	return c
}

// addScopeFlags adds the flags that restrict a deploy key.
func addScopeFlags(f *pflag.FlagSet, scope *record.Scope) {
	f.StringSliceVar(&scope.Functions, "functions", nil, "allow only functions that match this `PATTERN`, like shop-* (default: all)")
	f.StringSliceVar(&scope.Hosts, "hosts", nil, "allow only routes whose host matches this `PATTERN` (default: all)")
	f.StringSliceVar(&scope.Placements, "placements", nil, "require residency or pin to list only these `PLACES`, like eu27 (default: anywhere)")
	f.StringSliceVar(&scope.Accounts, "accounts", nil, "require an account that matches this `PATTERN`, and allow its budgets to be set and read (default: accounts with no functions outside --functions)")
	f.BoolVar(&scope.Containers, "containers", false, "also allow deploys, secrets and commands of functions with [container] or on V8, which run native code on the nodes")
	f.BoolVar(&scope.PlacementOnly, "placement-only", false, "allow only placement changes, not changes to code or secrets")
}

// checkTokenFlags rejects invalid flag values and combinations.
func checkTokenFlags(f *pflag.FlagSet, role, signer string, ttl time.Duration) error {
	switch {
	case role != string(record.TokenNode) && role != string(record.TokenDeploy) && role != string(record.TokenOperator):
		return usageErrorf("--role %q: use node, deploy or operator", role)
	case role == string(record.TokenNode) && !f.Changed("region"):
		return usageErrorf("--region is missing: a node token needs the new node's region; for a user, specify --role deploy")
	case role == string(record.TokenNode) && f.Changed("name"):
		return usageErrorf("--name names a user's key and requires --role deploy or --role operator; a node gets its name from `perigee node run --id`")
	case f.Changed("containers") && f.Changed("placement-only"):
		return usageErrorf("--containers allows deploys, and --placement-only forbids them: use one of them")
	case ttl <= 0:
		return usageErrorf("--ttl %v: use a positive duration like 30m", ttl)
	case signer != "auto" && signer != "yes" && signer != "no":
		return usageErrorf("--signer %q: use yes, no or auto", signer)
	}
	deployFlags := []string{"functions", "hosts", "placements", "accounts", "containers", "placement-only"}
	for _, flag := range append([]string{"region", "zone", "label", "signer"}, deployFlags...) {
		of := record.TokenNode
		if slices.Contains(deployFlags, flag) {
			of = record.TokenDeploy
		}
		if f.Changed(flag) && role != string(of) {
			return usageErrorf("--%s requires --role %s, not --role %s", flag, of, role)
		}
	}
	return nil
}

// completeNodeTokenSpec checks the region and decides whether the node becomes a signer.
func completeNodeTokenSpec(cmd *cobra.Command, p *admin.UserClient, spec *admin.TokenSpec, signer string) error {
	regions, err := p.Regions(cmd.Context())
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(regions, func(r perigee.RegionInfo) bool { return r.Code == spec.Region }) {
		return fmt.Errorf("this cluster has no region %q: `perigee region ls` lists its regions, `perigee region add "+
			"%s --at LAT,LON --country CODE` adds it", spec.Region, spec.Region)
	}
	if signer == "auto" {
		if signer, err = resolveAutoSignerFlag(cmd.Context(), p); err != nil {
			return err
		}
	}
	if signer == "yes" {
		spec.Roles = append(spec.Roles, perigee.RoleSigner, perigee.RoleIssuer)
	}
	return nil
}

// resolveAutoSignerFlag returns "yes" if the cluster needs another signer. It counts unused signer tokens as signers.
func resolveAutoSignerFlag(ctx context.Context, p *admin.UserClient) (string, error) {
	s, err := p.Status(ctx)
	if err != nil {
		return "", err
	}
	tokens, err := p.Tokens(ctx)
	if err != nil {
		return "", err
	}
	n := s.Signers
	for _, k := range tokens {
		if slices.Contains(k.Roles, perigee.RoleSigner) && k.Redeemed == "" && !k.Revoked && time.Now().Before(k.Expires) {
			n++
		}
	}
	if n < defaultSignerCount {
		return "yes", nil
	}
	return "no", nil
}

func newTokenLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List tokens",
		Example: "  perigee token ls",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			tokens, err := p.Tokens(cmd.Context())
			if err != nil {
				return err
			}
			out := display.NewTable("TOKEN", "KIND", "REGION", "SIGNER", "STATE")
			out.EmptyMessage = "no tokens: `perigee token create` creates one"
			for _, k := range tokens {
				state := "valid until " + k.Expires.Local().Format(secondLayout)
				switch {
				case k.Revoked:
					state = "revoked"
				case k.KeyRevoked:
					state = "used by " + k.Redeemed + ", whose key is revoked"
				case k.Redeemed != "":
					state = "used by " + k.Redeemed
				case time.Now().After(k.Expires):
					state = "expired"
				}
				out.AddRow(string(k.ID), string(k.Kind), string(k.Region), string(k.Signer), state)
			}
			return t.printTable(cmd, tokens, out)
		}),
	}
}

const revokedOperatorHelp = "A revoked operator key can still decrypt the backups from before its revocation, including any\n" +
	"secrets and certificates. If it was stolen, replace those and the bucket's credentials. It cannot read later\n" +
	"backups, so keep another operator key away from the cluster."

func newTokenRevoke(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke TOKEN-ID | KEY-ID",
		Short: "Revoke an unused token or a key",
		Long: "Revoke takes an ID from `perigee token ls`: either an unused token or the key that redeemed a token.\n" +
			"Functions that the key deployed keep running. To remove a node, use `perigee node rm`.",
		Example: "  perigee token revoke k3f9a1b2c4d5e6f70",
		RunE: withClient(t.signingClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			tokens, err := listTokensAndKeys(cmd.Context(), p)
			if err != nil {
				return err
			}
			id, err := resolveKeyName(args[0], tokens)
			if err != nil {
				return err
			}
			if err := checkRevocable(id, tokens); err != nil {
				return err
			}
			ack, err := p.Revoke(cmd.Context(), record.Revoke{Key: perigee.KeyID(id)})
			if err != nil {
				return err
			}
			if slices.ContainsFunc(tokens, func(k admin.TokenStatus) bool { return k.Redeemed == id && k.Kind == record.TokenOperator }) {
				fmt.Fprintln(cmd.ErrOrStderr(), revokedOperatorHelp)
			}
			return t.printResult(cmd, ack, "%s revoked; recorded on %s\n", id, display.List(ack.Stored))
		}),
	}
}

// checkRevocable returns an error unless id is an unused token or a user's key.
func checkRevocable(id string, tokens []admin.TokenStatus) error {
	for _, k := range tokens {
		switch {
		case k.Redeemed == id && k.Kind == record.TokenNode:
			return fmt.Errorf("%s is a node: remove it with `perigee node rm %s`", id, id)
		case k.Redeemed == id:
			return nil
		case string(k.ID) != id:
		case k.Redeemed != "" && k.Kind == record.TokenNode:
			return fmt.Errorf("token %s was already used: remove its node with `perigee node rm %s`", id, k.Redeemed)
		case k.Redeemed != "":
			return fmt.Errorf("token %s was already used: revoke its key with `perigee key revoke %s`", id, k.Redeemed)
		default:
			return nil
		}
	}
	return fmt.Errorf("there is no token or key %q: `perigee token ls` lists them", id)
}
