package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/deploy/opening"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// restoreCluster makes this machine the first node of a restored cluster.
func (r *restoreCommand) restoreCluster(cmd *cobra.Command, args []string) error {
	if r.region == "" {
		return usageErrorf("--region is missing: give the region of this machine, for example --region fra, or restore into a running cluster with --function")
	}
	m := restoredCluster{clusterFiles: newClusterFiles(r.dir, r.region), Pending: []pendingRestore{}, Drill: r.drill}
	settings, err := r.settings.parseFirstNode(m.Config)
	if err != nil {
		return err
	}

	key, err := r.recoveryKey(r.target, m.Config)
	if err != nil {
		return err
	} else if key == nil {
		return fmt.Errorf("%s not found: a restore needs an operator key of the cluster: name the key file with --key, or an operator's login with --context", m.OperatorKey)
	}
	if m.files, err = r.open(cmd, r.target, args, key, nil); err != nil {
		return err
	}

	source, show := m.files[0], display.NewProgress(cmd.ErrOrStderr())
	if err := r.checkLaterChanges(cmd, source, record.KeyIDOf(key.Public().(ed25519.PublicKey))); err != nil {
		return err
	}
	if r.drill {
		err = checkDrillAddress(source, settings)
	} else {
		err = checkSurvivors(cmd, source, settings)
	}
	if err != nil {
		return err
	}

	secrets, err := r.chooseSecrets(cmd, source)
	if err != nil {
		return err
	}
	if r.secrets {
		r.repeatFlags = " --secrets"
	}

	cfg := join.RestoreConfig{
		FoundConfig: join.FoundConfig{
			Dir:    join.Dir(m.Data),
			ID:     perigee.NodeID(r.id),
			Region: perigee.Region(r.region),
			Zone:   r.zone,
			Labels: r.labels,
		},
		Operator:  key,
		Secrets:   secrets,
		Drill:     r.drill,
		Offsite:   source.Offsite,
		Later:     source.Later,
		Overrides: source.LaterOverrides(),
		Progress:  func(function string) { show.ShowPending("downloading %s", function) },
	}
	for _, older := range m.files[1:] { // its node may have been on the other side of a partition
		cfg.Later = append(cfg.Later, older.Backup)
	}
	if r.drill { // the commands that are printed must not reach the context of production
		m.selectFlag = " --config " + suggest.Quote(m.Config)
		r.repeatFlags += m.selectFlag
	}

	if source.Offsite != nil {
		m.resumeArgs = r.repeat(source)
	} else {
		f, err := os.Open(source.Path)
		if err != nil {
			return err
		}
		defer f.Close()
		cfg.Backup = f
	}

	done := r.bucket.showProgress(show)
	err = m.write(cmd, &r.settings, cfg)
	done()
	if err != nil {
		return err
	}

	r.target.suggestNewCluster(m.Config)
	if err := m.saveOldSettings(cmd.Context(), source); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the settings of the old nodes were not saved: %v\n", err)
	}
	m.printWarnings(cmd)
	incomplete := r.findEarlierParts(cmd.Context(), source, m.Pending)
	if err := m.printRestoreSummary(r.target, cmd); err != nil || len(m.Unreadable) == 0 {
		return cmp.Or(err, incomplete)
	}
	return fmt.Errorf("the cluster is restored, except for:\n%s\nstart the node, then run `perigee restore --resume %s --at TIME` with a good time", strings.Join(m.Unreadable, "\n"), m.resumeArgs)
}

// findEarlierParts completes the pending parts that only an earlier epoch has, and returns an error if there are any. They
// are not loaded automatically, because they lack the writes since that epoch.
func (r *restoreCommand) findEarlierParts(ctx context.Context, source *restore.Source, pending []pendingRestore) (incomplete error) {
	for i, p := range pending {
		e, err := source.FindEarlier(ctx, join.Pending{Function: p.Function, Kind: p.Kind})
		if err != nil {
			return fmt.Errorf("the cluster is restored, but its earlier epochs could not be searched for the pending parts: %w", err)
		} else if e == nil {
			continue
		}
		pending[i].Earlier = e.Fingerprint
		pending[i].step = fmt.Sprintf("epoch %d ran until at least %s without saving it, but epoch %d has it as of %s; to accept that, start the node and run: perigee restore --resume %s",
			source.Backup.Epoch, source.Backup.Made.Format(time.RFC3339), e.Number, e.End.Format(time.RFC3339), r.repeatFor(source, e.Fingerprint))
		incomplete = fmt.Errorf("the cluster is restored, except for parts that only an earlier epoch has: load them with `perigee restore --resume %s`", r.repeatFor(source, e.Fingerprint))
	}
	return incomplete
}

// checkLaterChanges keeps a restore to an earlier time from silently reviving a key or lifting a restriction.
func (r *restoreCommand) checkLaterChanges(cmd *cobra.Command, source *restore.Source, key perigee.KeyID) error {
	var problem error
	if source.LaterErr != nil {
		problem = fmt.Errorf("keys that were revoked after %s may become valid again, because the newest records cannot be read: %w", cmp.Or(r.at, "the fork"), source.LaterErr)
	} else if slices.ContainsFunc(source.Later, func(b *join.Backup) bool { return b.Revoked(key) }) {
		problem = fmt.Errorf("key %s was revoked later, and the restore makes it valid again", key)
	}
	if problem != nil && !r.allowRevokedKey {
		return fmt.Errorf("%w: use another operator key, or accept this with --allow-revoked-key", problem)
	} else if problem != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %v\n", problem)
	}

	var effects sideEffects
	overrides := source.LaterOverrides()
	for _, fn := range source.Backup.Desired().ByName() {
		newest, regions := source.Newest(fn.Name)
		restored := &perigee.Function{Live: source.Serving(fn), Placement: cmp.Or(overrides[fn.Name], fn.Policy())}
		change := opening.Change{Before: opening.InEffect(newest), After: opening.InEffect(restored), Regions: regions}
		effects.warnings = append(effects.warnings, change.Opens(opening.All)...)
		effects.opensAccess = effects.opensAccess || len(change.Opens(opening.Publishes)) > 0

		if rule := placement.Loosens(fn.Policy(), newest.Policy(), regions); rule != "" {
			if _, allowed := placement.Allowed(fn.Policy(), source.Machine.Claims, regions); allowed {
				if err := source.CheckMachine(fn.Name); err != nil {
					return fmt.Errorf("by a rule from after %s, %w", cmp.Or(r.at, "the fork"), err)
				}
			}
			if overrides[fn.Name] != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "note: %s got the rule %s later, and its placement override stays in effect\n", fn.Name, rule)
				continue
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s got the rule %s later: set it again with `perigee placement set` before other nodes join\n", fn.Name, rule)
		}
	}
	return effects.confirm(cmd)
}

// pendingRestore is the code or the state of a function that is not on the first node.
type pendingRestore struct {
	Function string `json:"function"`
	Kind     string `json:"kind"`
	Rule     string `json:"rule,omitempty"`    // the placement rule that excludes the first node
	File     string `json:"file,omitempty"`    // the backup that contains it, if any
	Earlier  string `json:"earlier,omitempty"` // the fingerprint of an earlier epoch that has it

	step string // how to load it from there
}

func (p pendingRestore) nextStep(resumeArgs, selectFlag string) string {
	switch {
	case p.step != "":
		return p.step
	case p.File != "" && resumeArgs != "":
		return fmt.Sprintf("join an allowed node (%s), and run there: perigee restore --resume %s", p.Rule, resumeArgs)
	case p.File != "" && p.Rule != "":
		return fmt.Sprintf("will be loaded from %s when an allowed node joins (%s); leave the file in place until then", p.File, p.Rule)
	case p.File != "":
		return fmt.Sprintf("will be loaded from %s when the node starts; leave the file in place until then", p.File)
	case p.Kind == "code":
		return "not in this backup; load another with `perigee restore --resume SOURCE" + selectFlag + "`, or deploy again"
	}
	return fmt.Sprintf("not in this backup; load another with `perigee restore --resume SOURCE%s`, or start empty with `perigee state reset %s%[1]s`", selectFlag, p.Function)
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

	Drill         bool                  `json:"drill,omitempty"`
	Secrets       []string              `json:"secrets,omitempty"`      // the secrets and certificates that were loaded
	OldSettings   string                `json:"old_settings,omitempty"` // the directory with the settings of the old nodes
	NotRolledBack []backupfile.Fallback `json:"not_rolled_back,omitempty"`
	Revoked       []perigee.KeyID       `json:"revoked,omitempty"`    // the keys that were revoked after the restored time
	Unreadable    []string              `json:"unreadable,omitempty"` // the damage that has left functions pending

	files      []*restore.Source
	selectFlag string // selects a drill in later commands
	resumeArgs string // the arguments that select the continuous backup; "" for files
}

// write creates the files of the first node. It never overwrites existing files.
func (m *restoredCluster) write(cmd *cobra.Command, set *nodeConfigFlags, cfg join.RestoreConfig) error {
	if err := m.prepareDir(m.Config, m.Root); err != nil {
		return err
	}
	done, err := join.Restore(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	m.Epoch, m.Backup, m.MissingBundles, m.SecretsToSet = done.Epoch, done.Backup, done.Missing, done.Unset
	m.EndedSplits, m.NotRolledBack = done.EndedSplits, done.NotRolledBack
	m.Revoked, m.Unreadable, m.Secrets = done.Revoked, done.Unreadable, done.Secrets
	m.files[0].Backup, m.files[0].Bypassed = done.Backup, append(m.files[0].Bypassed, done.Bypassed...)
	for _, p := range done.Pending {
		pending := pendingRestore{Function: p.Function, Kind: p.Kind, Rule: p.Rule}
		for _, f := range slices.Backward(m.files) {
			if f.Offsite != nil && p.Rule == "" { // the download has failed
				continue
			}
			if f.Backup.HasBundle(p.Bundle) || (p.Kind == "state" && f.Backup.HasState(p.Function)) {
				pending.File = f.Path
			}
		}
		m.Pending = append(m.Pending, pending)
	}
	if err := m.saveCAAndConfig(set, done.Founded); err != nil || len(m.Pending) == 0 || cfg.Offsite != nil {
		return err
	}
	return restore.SavePendingBackups(cfg.Dir, m.files)
}

func (m *restoredCluster) printWarnings(cmd *cobra.Command) {
	warnIfOutdated(cmd, m.files[0], "")
	warnOfLags(cmd, m.files[0])
	warnOfBypassed(cmd, m.files[0])
	noteExternalStores(cmd, m.Backup, "")
	for i, f := range m.files {
		for _, s := range f.Backup.Stale {
			if !slices.ContainsFunc(m.files[:i], func(newer *restore.Source) bool { return newer.Backup.HasState(s.Function) }) {
				warnIfStale(cmd, f.Backup, s.Function)
			}
		}
	}
}

func (m *restoredCluster) printRestoreSummary(t *clusterTarget, cmd *cobra.Command) error {
	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), m)
	}

	w := cmd.OutOrStdout()
	from := fmt.Sprintf("the backup that %s took at", m.Backup.Node)
	if m.resumeArgs != "" {
		from = m.files[0].Path + ", with the changes until"
	}
	fmt.Fprintf(w, "cluster %s restored to epoch %d from %s %s; this machine is its first node, %s in %s\n",
		m.Cluster, m.Epoch, from, m.Backup.Made.Format("2006-01-02 15:04:05 MST"), m.Node, m.Region)

	for _, f := range m.Backup.Fallbacks {
		fmt.Fprintf(w, "%s: rolled back to revision %s, which was serving because the rollout of %s had failed or had no result yet\n", f.Function, f.Serving, f.Failed)
	}
	for _, f := range m.NotRolledBack {
		fmt.Fprintf(w, "%s: revision %s had not passed its canary, but stays live because %s admits more callers: deploy a fix, or accept that with `perigee promote %[1]s %[3]s`\n", f.Function, f.Failed, f.Serving)
	}
	for _, name := range m.EndedSplits {
		fmt.Fprintf(w, "%s: its traffic split has ended, and the live revision serves all clients\n", name)
	}
	for _, fn := range m.Backup.Desired().ByName() {
		fmt.Fprint(w, restoredWorkflowNotes(&fn.Live.Manifest))
	}
	for _, p := range m.Pending {
		fmt.Fprintf(w, "pending: %s of %s: %s\n", p.Kind, p.Function, p.nextStep(m.resumeArgs, m.selectFlag))
	}
	for _, key := range m.Revoked {
		fmt.Fprintf(w, "key %s was revoked later, and stays revoked\n", key)
	}

	if len(m.Secrets) > 0 {
		fmt.Fprintf(w, "loaded these secrets: %s\n", display.List(m.Secrets))
	}
	if m.OldSettings != "" {
		fmt.Fprintf(w, "the settings of the old nodes are in %s, without credentials: copy those that you need to node.toml\n", m.OldSettings)
	}
	if len(m.Backup.Services) > 0 {
		fmt.Fprintf(w, "add these s3_services to the node.toml of each node before you start it: %s\n", strings.Join(m.Backup.Services, ", "))
	}
	if m.resumeArgs != "" && !m.Drill {
		fmt.Fprintln(w, "continuous backup is off: unless this is a drill, run `perigee backup enable SERVICE` once the node is up")
	}

	keyFlag := ""
	if key, err := filepath.Abs(t.keyFile); err == nil && t.keyFile != "" && !exists(m.OperatorKey) {
		keyFlag = " --key " + suggest.Quote(key) // later commands look for a key only next to node.toml
	}
	if len(m.SecretsToSet) > 0 && m.Backup.WithSecrets {
		fmt.Fprintln(w, "before you set a secret again, try `perigee restore --resume SOURCE --secrets"+m.selectFlag+"` on a machine that its function allows")
	}
	for _, s := range m.SecretsToSet {
		function, name, _ := strings.Cut(s, "/")
		fmt.Fprintf(w, "set this secret again once a node that may run the function is up: perigee secret set %s %s%s\n", function, name, m.selectFlag+keyFlag)
	}

	if m.Drill {
		_, err := fmt.Fprintf(w, "this is a drill: triggers, alarms, outbound calls, certificate orders and writes to S3 are off\n"+
			"give every command%s, so that it cannot reach production\nnext: %s\n", m.selectFlag+keyFlag, m.NextCommand)
		return err
	}
	_, err := fmt.Fprintf(w, "back up %s now, then remove it from this machine; nodes of the old epoch cannot rejoin, "+
		"but may have newer writes, which `perigee node export FILE` saves\nnext: %s\n", filepath.Base(m.Root), m.NextCommand)
	return err
}
