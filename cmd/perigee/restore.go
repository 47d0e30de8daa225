package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/backup"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/node/join"
)

func newRestore(t *clusterTarget) *cobra.Command {
	var dir, zone, region, id string
	var check, resume bool
	var labels map[string]string
	var set nodeConfigFlags
	c := &cobra.Command{
		Use: "restore FILE... --region REGION", Short: "Restore a cluster from backups, with this machine as its first node",
		Long: "Restore recreates a cluster whose nodes are permanently lost. It verifies the backups, writes\n" +
			"node.toml, a new root CA and the first node's data directory, and exits. It needs an operator key\n" +
			"(--key, or operator.key in --dir). The cluster keeps its name, functions and user keys. Old nodes\n" +
			"cannot rejoin, and secrets must be set again.\n\n" +
			"If a function's placement excludes this machine, its code and state stay in the backup file. Leave\n" +
			"the file in place: the node sends them to an allowed node as soon as one joins. `perigee status`\n" +
			"lists what is pending. If you take one backup per residency, name all of them. The newest one\n" +
			"supplies the configuration.\n\n" +
			"--resume loads missing code and state into a running cluster, from any machine. It never overwrites\n" +
			"existing state, and it exits with status 1 if anything is still pending, or if code that it loaded\n" +
			"lacks a secret or does not pass its canary.\n\n" +
			nodeConfigFlagsHelp,
		Example: "  perigee restore eu.backup --region fra --key operator.key\n  perigee restore --resume us.backup\n  perigee restore --check eu.backup",
		Args:    func(cmd *cobra.Command, args []string) error { return exactArgs("FILE")(cmd, args[:min(len(args), 1)]) },
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
				if resume && f.Changed && f.Name != "resume" {
					err = usageErrorf("--%s cannot be used with --resume", f.Name)
				}
			})
			if err != nil {
				return err
			}
			files, err := openBackups(args)
			switch {
			case err != nil:
				return err
			case check:
				for _, f := range files {
					err = errors.Join(err, reportBackup(t, cmd, f.Backup, f.Path+" is valid and has ", files))
				}
				return err
			case resume:
				return t.resumeRestore(cmd, files)
			case region == "":
				return usageErrorf("--region is missing: give the region of this machine, for example --region fra")
			}
			f, err := os.Open(files[0].Path)
			if err != nil {
				return err
			}
			defer f.Close()
			m := restoredCluster{clusterFiles: newClusterFiles(dir, region), files: files, Pending: []pendingRestore{}}
			if _, err := set.parse(m.Config); err != nil {
				return err
			}
			if err := m.write(cmd, t, &set, join.RestoreConfig{
				FoundConfig: join.FoundConfig{Dir: join.Dir(m.Data), ID: perigee.NodeID(id), Region: perigee.Region(region), Zone: zone, Labels: labels}, Backup: f,
			}); err != nil {
				return err
			}
			for i, f := range files {
				for _, s := range f.Backup.Stale {
					if !slices.ContainsFunc(files[:i], func(newer *restore.File) bool { return newer.Backup.HasState(s.Function) }) {
						warnIfStale(cmd, f.Backup, s.Function)
					}
				}
			}
			return m.printRestoreSummary(t, cmd)
		},
	}
	f := c.Flags()
	f.BoolVar(&check, "check", false, "verify the backups and change nothing")
	f.BoolVar(&resume, "resume", false, "load missing code and state into a running cluster")
	f.StringVar(&region, "region", "", "`REGION` code of this machine (required)")
	f.StringVar(&dir, "dir", ".", "`DIR` in which to create the node's files")
	f.StringVar(&id, "id", "", "node `ID` (default the region and a number)")
	f.StringVar(&zone, "zone", "", "availability `ZONE` within the region")
	addLabelFlag(f, &labels)
	set.register(f)
	return c
}

// openBackups verifies backups of one cluster and sorts them, newest first.
func openBackups(paths []string) (files []*restore.File, err error) {
	for _, path := range paths {
		f, err := restore.Open(path)
		if err != nil {
			return nil, err
		}
		if files = append(files, f); f.Backup.Cluster != files[0].Backup.Cluster {
			return nil, fmt.Errorf("%s and %s are backups of different clusters", paths[0], path)
		}
	}
	slices.SortStableFunc(files, func(a, b *restore.File) int { return b.CreatedAt.Compare(a.CreatedAt) })
	return files, nil
}

// pendingRestore is the code or the state of a function that is not on the first node.
type pendingRestore struct {
	Function string `json:"function"`
	Kind     string `json:"kind"`
	Rule     string `json:"rule,omitempty"` // the placement rule that excludes the first node
	File     string `json:"file,omitempty"` // the backup that contains it, if any
}

func (p pendingRestore) nextStep() string {
	switch {
	case p.File != "" && p.Rule != "":
		return fmt.Sprintf("will be loaded from %s when an allowed node joins (%s); leave the file in place until then", p.File, p.Rule)
	case p.File != "":
		return fmt.Sprintf("will be loaded from %s when the node starts; leave the file in place until then", p.File)
	case p.Kind == "code":
		return "not in this backup; load another with `perigee restore --resume FILE`, or deploy again"
	}
	return fmt.Sprintf("not in this backup; load another with `perigee restore --resume FILE`, or start empty with `perigee state reset %s`", p.Function)
}

// restoredCluster is the result of a restore.
type restoredCluster struct {
	clusterFiles
	Epoch          uint32           `json:"epoch"`
	Backup         *join.Backup     `json:"backup"`
	MissingBundles []string         `json:"missing"` // functions whose bundle is not on the first node
	SecretsToSet   []string         `json:"unset"`   // secrets to set again
	Pending        []pendingRestore `json:"pending"`
	EndedSplits    []string         `json:"ended_splits,omitempty"` // functions whose traffic split the restore ended

	NotRolledBack []backup.Fallback `json:"not_rolled_back,omitempty"`

	files []*restore.File
}

// write creates the files of the first node. It never overwrites existing files.
func (m *restoredCluster) write(cmd *cobra.Command, t *clusterTarget, set *nodeConfigFlags, cfg join.RestoreConfig) error {
	key := t.keyFile
	if key == "" {
		key = m.OperatorKey
	}
	if !exists(key) {
		return fmt.Errorf("%s not found: a restore needs an operator key of the cluster: name the key file with --key", key)
	}
	var err error
	if cfg.Operator, err = identity.LoadKey(key); err != nil {
		return err
	}
	if err := m.prepareDir(m.Config, m.Root); err != nil {
		return err
	}
	done, err := join.Restore(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	m.Epoch, m.Backup, m.MissingBundles, m.SecretsToSet = done.Epoch, done.Backup, done.Missing, done.Unset
	m.EndedSplits, m.NotRolledBack = done.EndedSplits, done.NotRolledBack
	for _, p := range done.Pending {
		pending := pendingRestore{Function: p.Function, Kind: p.Kind, Rule: p.Rule}
		for _, f := range slices.Backward(m.files) {
			if f.Backup.HasBundle(p.Bundle) || p.Kind == "state" && f.Backup.HasState(p.Function) {
				pending.File = f.Path
			}
		}
		m.Pending = append(m.Pending, pending)
	}
	if err := m.saveCAAndConfig(set, done.Founded); err != nil || len(m.Pending) == 0 {
		return err
	}
	return restore.SavePendingBackups(cfg.Dir, m.files)
}

func (m *restoredCluster) printRestoreSummary(t *clusterTarget, cmd *cobra.Command) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), m)
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "cluster %s restored to epoch %d from the backup that %s took at %s; this machine is its first node, %s in %s\n",
		m.Cluster, m.Epoch, m.Backup.Node, m.Backup.Made.Format("2006-01-02 15:04:05 MST"), m.Node, m.Region)
	for _, f := range m.Backup.Fallbacks {
		fmt.Fprintf(w, "%s: rolled back to revision %s, which was serving because the rollout of %s had failed or had no result yet\n", f.Function, f.Serving, f.Failed)
	}
	for _, f := range m.NotRolledBack {
		fmt.Fprintf(w, "%s: revision %s had not passed its canary, but stays live because %s admits more callers: deploy a fix, or accept that with `perigee promote %[1]s %[3]s`\n", f.Function, f.Failed, f.Serving)
	}
	for _, name := range m.EndedSplits {
		fmt.Fprintf(w, "%s: its traffic split has ended, and the live revision serves all clients\n", name)
	}
	for _, p := range m.Pending {
		fmt.Fprintf(w, "pending: %s of %s: %s\n", p.Kind, p.Function, p.nextStep())
	}
	keyFlag := ""
	if key, err := filepath.Abs(t.keyFile); err == nil && t.keyFile != "" && !exists(m.OperatorKey) {
		keyFlag = " --key " + key // later commands look for a key only next to node.toml
	}
	for _, s := range m.SecretsToSet {
		function, name, _ := strings.Cut(s, "/")
		fmt.Fprintf(w, "set this secret again once a node that may run the function is up: perigee secret set %s %s%s\n", function, name, keyFlag)
	}
	_, err := fmt.Fprintf(w, "back up %s now, then remove it from this machine; never start a node of the old epoch "+
		"again: delete its data directory\nnext: %s\n", filepath.Base(m.Root), m.NextCommand)
	return err
}
