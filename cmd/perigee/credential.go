package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/subprocess"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

const (
	credentialEnvVar = subprocess.CredentialEnvVar
	addrsEnvVar      = "PERIGEE_ADDRS" // replaces the addresses in a credential or a login

	// nextAddrDelay is how long a connection attempt runs alone before the next address is tried as well. A credential
	// cannot forget the addresses of former nodes, so each of them must cost much less than a timeout.
	nextAddrDelay = 500 * time.Millisecond
)

// usesCredential reports whether the environment has a CI credential. Commands then keep no files in PERIGEE_HOME.
func usesCredential() bool { return os.Getenv(credentialEnvVar) != "" }

// createCredential registers a new key and prints it as a CI credential. addrs may be empty.
func createCredential(t *clusterTarget, cmd *cobra.Command, p *admin.UserClient, spec admin.TokenSpec, addrs []string) error {
	nodes, err := p.Nodes(cmd.Context())
	if err != nil {
		return err
	}
	token, err := p.CreateToken(cmd.Context(), spec)
	if err != nil {
		return err
	}
	in, err := join.Login(cmd.Context(), token)
	if err != nil {
		return fmt.Errorf("register the key with signer %s: %w", token.Signer, err)
	}
	addrs = credentialAddrs(addrs, nodes)
	secret, err := identity.Credential{Key: in.Key, Addrs: addrs, Genesis: in.Genesis}.SecretString()
	if err != nil {
		return err
	}
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), map[string]any{"credential": secret, "key": in.ID, "name": spec.Name, "scope": spec.Scope, "addrs": addrs})
	}
	fmt.Fprintln(cmd.OutOrStdout(), secret)
	fmt.Fprintf(cmd.ErrOrStderr(), "created key %s (%s), which connects to %s\nstore this value as the CI secret %s; it is not shown again, and works until `perigee key revoke %[2]s`\n",
		spec.Name, in.ID, strings.Join(addrs, ", "), credentialEnvVar)
	return nil
}

// credentialAddrs returns the given addresses followed by those of running nodes. It takes one node from each region
// before it takes a second, so that the credential outlives the loss of a region.
func credentialAddrs(given []string, nodes []admin.NodeStatus) []string {
	nodes = slices.Clone(nodes)
	if self := slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.Self }); self > 0 {
		nodes[0], nodes[self] = nodes[self], nodes[0]
	}
	rank, inRegion := map[perigee.NodeID]int{}, map[perigee.Region]int{}
	nodes = slices.DeleteFunc(nodes, func(n admin.NodeStatus) bool { return n.State != perigee.NodeAlive && !n.Self })
	for _, n := range nodes {
		rank[n.ID] = inRegion[n.Region]
		inRegion[n.Region]++
	}
	slices.SortStableFunc(nodes, func(a, b admin.NodeStatus) int { return cmp.Compare(rank[a.ID], rank[b.ID]) })
	addrs := slices.Clone(given)
	for _, n := range nodes {
		if a := n.Addr.String(); len(addrs) < identity.MaxCredentialAddrs && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// connectViaCredential connects to a cluster's mesh port with the credential in the environment. It writes no files.
func (t *clusterTarget) connectViaCredential(ctx context.Context) (*admin.UserClient, func(), error) {
	if os.Getenv(contextEnvVar) != "" {
		return nil, nil, fmt.Errorf("%s and %s both name a cluster: unset one of them", credentialEnvVar, contextEnvVar)
	}
	c, err := identity.ParseCredential(os.Getenv(credentialEnvVar))
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", credentialEnvVar, err)
	}
	if c.Addrs, err = overrideAddrs(c.Addrs); err != nil {
		return nil, nil, err
	}
	if t.keyFile != "" {
		if c.Key, err = loadKey(t.keyFile); err != nil {
			return nil, nil, err
		}
	}
	p, done, err := dialFirst(ctx, c.Addrs, func(ctx context.Context, addr string) (*admin.UserClient, func(), error) {
		p, done, err := admin.Dial(ctx, []string{addr}, c.Key, c.Genesis)
		if !errors.Is(err, identity.ErrUnknownCA) {
			return p, done, err
		}
		genesis, err := join.Follow(ctx, []string{addr}, c.Genesis) // the cluster may have been restored from a backup
		if err != nil {
			return nil, nil, err
		}
		return admin.Dial(ctx, []string{addr}, c.Key, genesis)
	})
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w\nif the nodes have moved, set %s=HOST:PORT, or create a new credential with `perigee key create --ci`", credentialEnvVar, err, addrsEnvVar)
	}
	p, done, _, err = t.avoidRevoked(ctx, p, done, c.Addrs)
	return p, done, err
}

// overrideAddrs returns the addresses in the environment, or else the saved ones.
func overrideAddrs(saved []string) ([]string, error) {
	list := os.Getenv(addrsEnvVar)
	if list == "" {
		return saved, nil
	}

	addrs := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if err := identity.CheckCredentialAddrs(addrs); err != nil {
		return nil, fmt.Errorf("%s: %w", addrsEnvVar, err)
	}
	return addrs, nil
}

// dialFirst returns the first connection that succeeds. It starts the next attempt when one fails or after
// nextAddrDelay.
func dialFirst(ctx context.Context, addrs []string, dial func(context.Context, string) (*admin.UserClient, func(), error)) (*admin.UserClient, func(), error) {
	type attempt struct {
		person *admin.UserClient
		close  func()
		err    error
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan attempt)
	var lines []string // each attempt's error repeats the same first line
	for started, failed := 0, 0; failed < len(addrs); {
		var next <-chan time.Time
		if started < len(addrs) {
			go func(addr string) {
				p, done, err := dial(ctx, addr)
				select {
				case results <- attempt{p, done, err}:
				case <-ctx.Done():
					if err == nil {
						done()
					}
				}
			}(addrs[started])
			started++
			next = time.After(nextAddrDelay)
		}

		select {
		case a := <-results:
			if a.err == nil {
				return a.person, a.close, nil
			}
			failed++
			for line := range strings.SplitSeq(a.err.Error(), "\n") {
				if !slices.Contains(lines, line) {
					lines = append(lines, line)
				}
			}
		case <-next:
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
	return nil, nil, errors.New(strings.Join(lines, "\n"))
}
