package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/join"
)

// clusterContext is a saved login. It is stored with the user's key in <home>/contexts/<name>/.
type clusterContext struct {
	Name    string            `json:"name"`
	Cluster perigee.ClusterID `json:"cluster"`
	Role    string            `json:"role"`
	Addrs   []string          `json:"addrs"` // node addresses, in the order in which they were learned
	Genesis []byte            `json:"genesis"`

	// Nodes has the node that was first seen at each of Addrs. A node that is compromised later cannot change it.
	Nodes map[string]perigee.NodeID `json:"nodes,omitempty"`

	// Config is the absolute path of a node.toml, in a context from `perigee cluster init`. Such a context uses the
	// node's admin socket, and has no addresses or key of its own.
	Config string `json:"config,omitempty"`
}

const (
	contextFile    = "context.json"
	contextKeyFile = "key.pem"
)

// configHomeDir returns the directory for contexts: PERIGEE_HOME, or "perigee" in the user's configuration directory.
func configHomeDir() (string, error) {
	if isEmptyVariable(homeEnvVar) {
		return "", fmt.Errorf("%s is empty: set it to the directory of your contexts, or unset it", homeEnvVar)
	}
	if h := os.Getenv(homeEnvVar); h != "" {
		return h, nil
	}
	dir, err := osfile.ConfigDir()
	if err != nil {
		return "", fmt.Errorf("locate the configuration directory: %w: set PERIGEE_HOME", err)
	}
	return filepath.Join(dir, "perigee"), nil
}

func contextDir(name string) (string, error) {
	h, err := configHomeDir()
	if err != nil {
		return "", err
	}
	if err := perigee.CheckLabel(name); err != nil {
		return "", fmt.Errorf("context: %w", err)
	}
	return filepath.Join(h, "contexts", name), nil
}

func (c clusterContext) keyPath() string {
	dir, err := contextDir(c.Name)
	if err != nil {
		return "" // the name is invalid
	}
	return filepath.Join(dir, contextKeyFile)
}

// saveContext stores a login. It replaces any context of that name, including its key.
func saveContext(name string, in *join.LoggedIn) error {
	dir, err := contextDir(name)
	if err != nil {
		return err
	}
	return saveContextIn(dir, in)
}

func saveContextIn(dir string, in *join.LoggedIn) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	made, err := os.MkdirTemp(filepath.Dir(dir), ".new-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(made)
	if err := identity.SaveKey(filepath.Join(made, contextKeyFile), in.Key); err != nil {
		return err
	}
	c := clusterContext{
		Name:    filepath.Base(dir),
		Cluster: in.Cluster,
		Role:    string(in.Role),
		Addrs:   in.Addrs,
		Genesis: in.Genesis,
	}
	if err := c.write(made); err != nil {
		return err
	}
	if err := osfile.RemoveAll(dir); err != nil {
		return err
	}
	return osfile.Rename(made, dir)
}

// save writes the context without changing its key.
func (c clusterContext) save() error {
	dir, err := contextDir(c.Name)
	if err != nil {
		return err
	}
	return c.write(dir)
}

func (c clusterContext) write(dir string) error {
	b, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return osfile.WriteAtomic(filepath.Join(dir, contextFile), append(b, '\n'))
}

func loadContext(name string) (c clusterContext, err error) {
	dir, err := contextDir(name)
	if err != nil {
		return c, err
	}
	b, err := os.ReadFile(filepath.Join(dir, contextFile))
	if errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("there is no context %q: `perigee context ls` lists them, `perigee login TOKEN` creates one", name)
	}
	if err == nil {
		err = json.Unmarshal(strict.NormalizeEncoding(b), &c)
	}
	if err != nil {
		return c, fmt.Errorf("context %s: %w: log in again with `perigee login TOKEN --name %s`", name, err, name)
	}
	c.Name = name
	return c, nil
}

func useContext(name string) error {
	h, err := configHomeDir()
	if err != nil {
		return err
	}
	return osfile.WriteAtomic(filepath.Join(h, "current"), []byte(name+"\n"))
}

var errNoCurrentContext = errors.New("no context is selected")

// currentContext returns the name of the selected context. The error is errNoCurrentContext only if none was selected.
// That includes a service account, whose default configuration directory may be undefined or inaccessible.
func currentContext() (string, error) {
	_, explicit := os.LookupEnv(homeEnvVar)
	h, err := configHomeDir()
	if err != nil && explicit {
		return "", err
	} else if err != nil {
		return "", errNoCurrentContext
	}
	file := filepath.Join(h, "current")
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) || (err != nil && !explicit) {
		return "", errNoCurrentContext
	}
	b, err := os.ReadFile(file)
	name := strings.TrimSpace(string(strict.NormalizeEncoding(b)))
	if err == nil {
		err = perigee.CheckLabel(name)
	}
	if err != nil {
		return "", fmt.Errorf("cannot read the current context from %s: %w: select one with `perigee context use`", file, err)
	}
	return name, nil
}

func newContext(t *clusterTarget) *cobra.Command {
	c := newCommandGroup("context", "Switch between the clusters that you have logged in to", newContextLs(t), newContextUse(t), newContextRm(t))
	c.SuggestFor = []string{"logout"}
	return c
}

// listedContext is an entry in the output of `perigee context ls`.
type listedContext struct {
	Name    string            `json:"name"`
	Current bool              `json:"current"`
	Cluster perigee.ClusterID `json:"cluster,omitempty"`
	Role    string            `json:"role,omitempty"`
	Addrs   []string          `json:"addrs"`
	Config  string            `json:"config,omitempty"` // the node.toml of a local context
	Error   string            `json:"error,omitempty"`  // why the context is unusable
}

func newContextLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List saved contexts",
		Example: "  perigee context ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			list, err := listContexts()
			if err != nil {
				return err
			}
			out := display.NewTable("CURRENT", "NAME", "CLUSTER", "ROLE", "NODES")
			out.EmptyMessage = "no contexts: `perigee login TOKEN` creates one"
			for _, c := range list {
				mark, nodes := "", cmp.Or(c.Config, strings.Join(c.Addrs, " "))
				if c.Current {
					mark = "*"
				}
				if c.Error != "" {
					nodes = c.Error
				}
				out.AddRow(mark, c.Name, string(c.Cluster), c.Role, nodes)
			}
			return t.printTable(cmd, list, out)
		},
	}
}

func listContexts() ([]listedContext, error) {
	h, err := configHomeDir()
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(filepath.Join(h, "contexts"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	current, _ := currentContext() // there may be no current context
	list := []listedContext{}
	for _, e := range entries {
		if perigee.CheckLabel(e.Name()) != nil {
			continue
		}
		l := listedContext{Name: e.Name(), Current: e.Name() == current, Addrs: []string{}}
		if c, err := loadContext(e.Name()); err != nil {
			l.Error = err.Error()
		} else {
			l.Cluster, l.Role, l.Addrs, l.Config = c.Cluster, c.Role, c.Addrs, c.Config
		}
		list = append(list, l)
	}
	return list, nil
}

func newContextUse(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "use NAME",
		Short:   "Select the default context",
		Example: "  perigee context use production",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := loadContext(args[0])
			if err != nil {
				return err
			}
			if err := useContext(c.Name); err != nil {
				return err
			}
			return t.printResult(cmd, listedContext{
				Name:    c.Name,
				Current: true,
				Cluster: c.Cluster,
				Role:    c.Role,
				Addrs:   c.Addrs,
			},
				"commands now go to cluster %s, as %s%s\n", c.Cluster, c.Role, contextOverrideNote())
		},
	}
}

func newContextRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "rm NAME",
		Short:   "Log out by deleting a context and its key",
		Long:    "Rm changes only this machine. If the key may have been copied, run `perigee key revoke` first.",
		Example: "  perigee context rm production",
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := contextDir(args[0])
			if err != nil {
				return err
			}
			if !exists(dir) {
				return fmt.Errorf("there is no context %q: `perigee context ls` lists them", args[0])
			}
			if exists(filepath.Join(dir, contextKeyFile)) {
				warning := "removing context " + args[0] + " deletes its key: logging in again needs a new token, and reading a continuous backup needs another operator's key"
				if err := confirmOutage(cmd, warning); err != nil {
					return err
				}
			}
			if current, _ := currentContext(); current == args[0] { // there may be no current context
				if err := os.Remove(filepath.Join(dir, "..", "..", "current")); err != nil {
					return err
				}
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "removed context %s\n", args[0])
		},
	}
}

// contextOverrideNote returns a note if the environment or a node.toml takes precedence over the current context.
func contextOverrideNote() string {
	switch {
	case usesCredential():
		return fmt.Sprintf(" (but %s takes precedence)", credentialEnvVar)
	case os.Getenv(contextEnvVar) != "":
		return fmt.Sprintf(" (but %s=%s takes precedence)", contextEnvVar, os.Getenv(contextEnvVar))
	case isPresent(localConfigFile):
		return fmt.Sprintf(" (but in this directory %s takes precedence)", localConfigFile)
	}
	return ""
}
