package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/join"
)

const rootCAFile = "root.pem"

func newCluster(t *clusterTarget) *cobra.Command {
	return newCommandGroup("cluster", "Create or join a cluster", newClusterInit(t), newClusterJoin(t))
}

func newClusterInit(t *clusterTarget) *cobra.Command {
	var dir, zone, domain, region, id, keyName string
	var labels map[string]string
	var start bool
	var place firstRegionFlags
	var set nodeConfigFlags
	c := &cobra.Command{
		Use:   "init --region REGION",
		Short: "Create a cluster with this machine as its first node",
		Long: "Init writes node.toml, the operator key, the root CA and the first node's data directory, and prints the DNS\n" +
			"records to create. With --start, it puts the files where the systemd service expects them and starts it, so\n" +
			"the first example is all that a server needs after the package. Open its TCP ports 80 and 443, and its UDP\n" +
			"ports 443 and 7443. Behind NAT, as in most clouds, add --advertise PUBLIC_IP:7443.\n\n" +
			"`perigee region ls --builtin` lists the regions. For another city, choose a code and add --at and --country.\n\n" +
			"Outside /etc/perigee, it also creates the context \"local\", so that commands reach this cluster from any\n" +
			"directory. The context is selected unless you already use another one.\n\n" +
			nodeConfigFlagsHelp,
		Example: "  sudo perigee cluster init --start --region fra --domain fn.example.com --acme-email you@example.com\n" +
			"  perigee cluster init --region hel --at 60.17,24.94 --country FI --city Helsinki\n" +
			"  perigee cluster init --region fra --domain fn.example.com --advertise 203.0.113.7:7443\n" +
			"  perigee cluster init --region fra --domain fn.example.com --dns 203.0.113.7:53 --dns-servers ns1.example.com,ns2.example.com",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if region == "" {
				return usageErrorf("--region is missing: specify this machine's region, for example --region fra")
			}
			newRegion, err := place.define(perigee.Region(region))
			if err != nil {
				return err
			}

			if start {
				if cmd.Flags().Changed("dir") && !isSystemConfig(filepath.Join(dir, localConfigFile)) {
					return usageErrorf("--start uses the systemd service, which reads %s: leave out --dir", systemConfigFile)
				}
				if os.Geteuid() != 0 {
					return errors.New("--start sets up a system service: run the command with sudo")
				}
				dir = filepath.Dir(systemConfigFile)
			}

			m := newClusterFiles(dir, region)
			if t.configFile != "" && filepath.Clean(t.configFile) != m.Config { // not an error, because earlier releases accepted it
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: --config is ignored, and the settings go to %s: choose their directory with --dir\n", m.Config)
			}
			set.inherited.DNSWildcard = true // otherwise each preview would count against the CA's weekly limit
			cfg, err := set.parseFirstNode(m.Config)
			if err != nil {
				return err
			}
			if len(set.dnsServers) > 0 && domain == join.DefaultDomain {
				return usageErrorf("--dns needs a domain that you can delegate, such as --domain fn.example.com")
			}
			if start {
				if err := checkServiceCanStart(cmd.Context(), cfg); err != nil {
					return err
				}
			}

			if err := m.write(&set, join.FoundConfig{
				Dir:          join.Dir(m.Data),
				ID:           perigee.NodeID(id),
				Region:       perigee.Region(region),
				Zone:         zone,
				Labels:       labels,
				Domain:       domain,
				OperatorName: keyName,
				NewRegion:    newRegion,
			}); err != nil {
				return err
			}

			m.createContext(cmd.ErrOrStderr())
			if !m.ContextSelected {
				t.suggestNewCluster(m.Config)
			}
			if start {
				if err = startService(cmd.Context(), adminSocketPath(m.Config, cfg)); err == nil {
					m.Started, m.NextCommand = true, "sudo perigee token create --role operator"
				}
			}

			err = errors.Join(err, m.printSummary(t, cmd))
			printWildcardRecord(cmd.ErrOrStderr(), domain, cfg)
			printDelegation(cmd.ErrOrStderr(), domain, set.dnsServers)
			return err
		},
	}

	f := c.Flags()
	f.Var((*regionFlag)(&region), "region", "`REGION` code of this machine (required)")
	f.StringVar(&dir, "dir", ".", "`DIR` in which to create the files; with /etc/perigee, the data goes to /var/lib/perigee")
	f.StringVar(&id, "id", "", "node `ID` (default: the region and a number)")
	f.StringVar(&zone, "zone", "", "availability `ZONE` of this machine within its region")
	addLabelFlag(f, &labels)
	f.StringVar(&domain, "domain", join.DefaultDomain, "`DOMAIN` for the default host names of functions, NAME.DOMAIN; it cannot be changed later, but routes can name any host")
	f.StringVar(&keyName, "key-name", "operator", "`NAME` of the operator key, as shown in the history")
	f.BoolVar(&start, "start", false, "write the files to /etc/perigee, then enable and start the systemd service")
	place.register(f)
	set.register(f)
	return c
}

// clusterFiles describes a new cluster and the paths of its files.
type clusterFiles struct {
	Cluster     perigee.ClusterID `json:"cluster"`
	Node        perigee.NodeID    `json:"node"`
	Region      string            `json:"region"`
	Config      string            `json:"config"`
	OperatorKey string            `json:"operator_key"`
	Root        string            `json:"root"`
	Data        string            `json:"data"`
	NextCommand string            `json:"next"` // the command to run next

	Context         string `json:"context,omitempty"` // the context that was created
	ContextSelected bool   `json:"context_selected,omitempty"`
	Started         bool   `json:"started,omitempty"` // the service is running
}

func newClusterFiles(dir, region string) clusterFiles {
	config := filepath.Join(dir, localConfigFile)
	return clusterFiles{
		Region:      region,
		Config:      config,
		OperatorKey: filepath.Join(dir, operatorKeyFile),
		Root:        filepath.Join(dir, rootCAFile),
		Data:        resolvePath(config, newDataDir(config)),
	}
}

// write creates the cluster and its files. It never overwrites a file.
func (m *clusterFiles) write(set *nodeConfigFlags, found join.FoundConfig) error {
	if err := m.prepareDir(m.Config, m.OperatorKey, m.Root); err != nil {
		return err
	}
	founded, err := join.Create(found, time.Now())
	if err != nil {
		return err
	}
	if err := identity.SaveKey(m.OperatorKey, founded.Operator); err != nil {
		return err
	}
	return m.saveCAAndConfig(set, founded)
}

// prepareDir creates the directory and checks that none of the files exists.
func (m *clusterFiles) prepareDir(files ...string) error {
	if err := makeConfigDir(m.Config); err != nil {
		return err
	}
	for _, path := range files {
		if exists(path) {
			return fmt.Errorf("%s already exists: use another --dir, or move it away to start over", path)
		}
	}
	return nil
}

// saveCAAndConfig writes the root CA and node.toml.
func (m *clusterFiles) saveCAAndConfig(set *nodeConfigFlags, founded *join.Founded) error {
	if err := identity.SaveSecret(m.Root, founded.Root); err != nil {
		return err
	}
	m.Cluster, m.Node, m.NextCommand = founded.Cluster, founded.Node, startCommand(m.Config)
	return errors.Join(set.write(m.Config), giveToDirOwner(m.Data))
}

// createContext creates a context for the new cluster. The cluster works without one, so a failure is only a warning.
func (m *clusterFiles) createContext(warn io.Writer) {
	if isSystemConfig(m.Config) {
		return // commands find this file by themselves
	}
	name, selected, err := saveLocalContext(m.Config, m.Cluster)
	if err != nil {
		fmt.Fprintf(warn, "warning: no context was created, so commands in other directories need --config: %v\n", err)
		return
	}
	m.Context, m.ContextSelected = name, selected
}

func (m *clusterFiles) printSummary(t *clusterTarget, cmd *cobra.Command) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), m)
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "cluster %s created; this machine is its first node, %s in %s\n\n", m.Cluster, m.Node, m.Region)
	out := &display.Table{}
	out.AddRow("  "+m.Config, "this node's settings")
	out.AddRow("  "+m.OperatorKey, "the operator key: grants full control of the cluster")
	out.AddRow("  "+m.Root, "the root CA: needed to sign a new intermediate CA")
	out.AddRow("  "+m.Data, "the node's own key, certificate and state")
	if err := out.Write(w); err != nil {
		return err
	}
	switch {
	case m.Started:
		fmt.Fprintln(w, "\nthe node is running; to deploy from your own machine, create a token here and pass it to `perigee login` there")
	case m.ContextSelected:
		fmt.Fprintf(w, "\ncommands in any directory now go to this cluster, through the context %s\n", m.Context)
	case m.Context != "":
		fmt.Fprintf(w, "\nto reach this cluster from other directories: perigee context use %s\n", m.Context)
	}
	_, err := fmt.Fprintf(w, `
back up %s and %s now, then take %s off this machine
next: %s
then, for each further machine: perigee token create --region REGION
put the second machine near this one, because each write waits for its nearest copy
`, operatorKeyFile, rootCAFile, rootCAFile, m.NextCommand)
	return err
}
