package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/node"
)

const rootCAFile = "root.pem"

func newCluster(t *clusterTarget) *cobra.Command {
	return newCommandGroup("cluster", "Create a cluster", newClusterInit(t))
}

func newClusterInit(t *clusterTarget) *cobra.Command {
	var dir, zone, domain, region, id, keyName string
	var labels map[string]string
	var set nodeConfigFlags
	c := &cobra.Command{
		Use: "init --region REGION", Short: "Create a cluster with this machine as its first node",
		Long: "Init writes node.toml, the operator key, the root CA and the first node's data directory, then\n" +
			"exits. Run `perigee region ls --builtin` to list the available regions.\n\n" +
			nodeConfigFlagsHelp,
		Example: "  perigee cluster init --region fra\n  perigee cluster init --region fra --domain fn.example.com --advertise 203.0.113.7:7443",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if region == "" {
				return usageErrorf("--region is missing: specify this machine's region, for example --region fra")
			}
			if _, ok := perigee.BuiltinRegions().Lookup(perigee.Region(region)); !ok {
				return fmt.Errorf("there is no region %q: `perigee region ls --builtin` lists the regions available "+
					"to a new cluster; you can add others later", region)
			}
			m := newClusterFiles(dir, region)
			if _, err := set.parse(m.Config); err != nil {
				return err
			}
			if err := m.write(&set, node.FoundConfig{
				Dir: node.Dir(m.Data), ID: perigee.NodeID(id), Region: perigee.Region(region), Zone: zone, Labels: labels, Domain: domain,
				OperatorName: keyName,
			}); err != nil {
				return err
			}
			return m.printSummary(t, cmd)
		},
	}
	f := c.Flags()
	f.StringVar(&region, "region", "", "`REGION` code of this machine (required)")
	f.StringVar(&dir, "dir", ".", "`DIR` in which to create the files")
	f.StringVar(&id, "id", "", "node `ID` (default: the region and a number)")
	f.StringVar(&zone, "zone", "", "availability `ZONE` of this machine within its region")
	addLabelFlag(f, &labels)
	f.StringVar(&domain, "domain", node.DefaultDomain, "`DOMAIN` for the default host names of functions, NAME.DOMAIN")
	f.StringVar(&keyName, "key-name", "operator", "`NAME` of the operator key, as shown in the history")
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
}

func newClusterFiles(dir, region string) clusterFiles {
	return clusterFiles{Region: region, Config: filepath.Join(dir, localConfigFile), OperatorKey: filepath.Join(dir, operatorKeyFile), Root: filepath.Join(dir, rootCAFile), Data: filepath.Join(dir, "data")}
}

// write creates the cluster and its files. It never overwrites a file.
func (m *clusterFiles) write(set *nodeConfigFlags, found node.FoundConfig) error {
	if err := m.prepareDir(m.Config, m.OperatorKey, m.Root); err != nil {
		return err
	}
	founded, err := node.Found(found)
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
	if err := os.MkdirAll(filepath.Dir(m.Config), 0o700); err != nil {
		return err
	}
	for _, path := range files {
		if exists(path) {
			return fmt.Errorf("%s already exists: use another --dir, or remove it to start over", path)
		}
	}
	return nil
}

// saveCAAndConfig writes the root CA and node.toml.
func (m *clusterFiles) saveCAAndConfig(set *nodeConfigFlags, founded *node.Founded) error {
	if err := identity.SaveSecret(m.Root, founded.Root); err != nil {
		return err
	}
	m.Cluster, m.Node, m.NextCommand = founded.Cluster, founded.Node, "perigee node run"
	if m.Config != localConfigFile {
		m.NextCommand += " --config " + m.Config
	}
	return set.write(m.Config)
}

func (m *clusterFiles) printSummary(t *clusterTarget, cmd *cobra.Command) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), m)
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "cluster %s created; this machine is its first node, %s in %s\n\n", m.Cluster, m.Node, m.Region)
	out := &table{}
	out.addRow("  "+m.Config, "this node's settings")
	out.addRow("  "+m.OperatorKey, "the operator key: grants full control of the cluster")
	out.addRow("  "+m.Root, "the root CA: needed to sign a new intermediate CA")
	out.addRow("  "+m.Data, "the node's own key, certificate and state")
	if err := out.write(w); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, `
back up %s and %s now, then take %s off this machine
next: %s
then, for each further machine: perigee token create --region REGION
`, operatorKeyFile, rootCAFile, rootCAFile, m.NextCommand)
	return err
}
