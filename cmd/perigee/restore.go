package main

import (
	"errors"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee/node/join"
)

// restoreCommand is one run of `perigee restore`.
type restoreCommand struct {
	target *clusterTarget
	backupFlags
	check, resume, secrets bool

	// Flags for a whole cluster.
	dir, zone       string
	settings        nodeConfigFlags
	allowRevokedKey bool
	drill           bool

	// Flags for a part of a running cluster.
	function, store, item, undoPath string
	dataOnly, noUndo                bool
}

func newRestore(t *clusterTarget) *cobra.Command {
	r := &restoreCommand{target: t}
	c := &cobra.Command{
		Use:   "restore SOURCE...",
		Short: "Restore a cluster, a function, a store or a blob from a backup",
		Long: backupSourceHelp + "\n\n" +
			"With --region alone, restore recreates a cluster whose nodes are permanently lost. It writes node.toml, a\n" +
			"new root CA and the first node's data directory, and exits. It needs an operator key (--key,\n" +
			"operator.key in --dir, or your login). The cluster keeps its name, functions and user keys. Old nodes cannot\n" +
			"rejoin, and s3_services must be set again. Functions whose placement excludes this machine stay pending.\n" +
			"If you take one backup file per residency, name all of them. The newest one supplies the configuration.\n\n" +
			"Secrets are loaded only with --secrets, or after a question that --yes answers with no. In a running\n" +
			"cluster, --secrets adds those that have no value.\n\n" +
			"With --drill, the restored cluster runs no trigger or alarm, makes no outbound call, orders no certificate,\n" +
			"writes nothing to S3 and contacts no old node. It cannot become production later.\n\n" +
			"--resume loads missing code and state into a running cluster. It never overwrites existing state, and it\n" +
			"exits with status 1 if anything is still pending, or if code that it loaded lacks a secret or does not pass\n" +
			"its canary.\n\n" +
			"--function returns one function of a running cluster to the code and data of the backup. --store and --item\n" +
			"narrow that. Restore asks for confirmation on a terminal, and prints the commands that undo it. The data is\n" +
			"unpacked in this machine's temporary directory, which the function's hard rules must allow.\n\n" +
			nodeConfigFlagsHelp,
		Example: "  perigee restore eu.backup --region fra --key operator.key\n" +
			"  perigee restore s3://backups/perigee --endpoint https://s3.example.com --credentials s3-keys --region fra\n" +
			"  perigee restore s3:vault --at 2h --function shop\n" +
			"  perigee restore eu.backup --function shop --store photos --item cats/1.jpg\n" +
			"  perigee restore --resume us.backup\n  perigee restore --check eu.backup",
		RunE: r.run,
	}

	f := c.Flags()
	r.register(f)
	f.BoolVar(&r.check, "check", false, "check that backup files are intact and, together, complete; change nothing")
	f.BoolVar(&r.resume, "resume", false, "load missing code and state into a running cluster")
	f.BoolVar(&r.secrets, "secrets", false, "also load the secret values and imported certificates")
	f.StringVar(&r.dir, "dir", ".", "`DIR` in which to create the node's files")
	f.StringVar(&r.zone, "zone", "", "availability `ZONE` within the region")
	f.BoolVar(&r.allowRevokedKey, "allow-revoked-key", false, "with --at, proceed although --key was revoked later, or later revocations cannot be read")
	f.BoolVar(&r.drill, "drill", false, "create a copy for practice, which cannot affect production")
	r.settings.register(f)
	addAllowAccessFlag(c)

	f.StringVar(&r.function, "function", "", "restore only this `FUNCTION`, into the running cluster")
	f.BoolVar(&r.dataOnly, "data-only", false, "with --function, keep the live revision")
	f.StringVar(&r.store, "store", "", "with --function, restore only the database, bucket or blob store with this `NAME`, or a tenant such as tenants/acme")
	f.StringVar(&r.item, "item", "", "with --store, restore only the blob or the value with this `KEY`")
	f.StringVar(&r.undoPath, "undo-file", "", "save the replaced values or blobs in this new `FILE` (default: beside the contexts)")
	f.BoolVar(&r.noUndo, "no-undo", false, "with --store, do not keep the replaced data; a database also loses its history")
	return c
}

func (r *restoreCommand) run(cmd *cobra.Command, args []string) error {
	if err := r.checkFlags(cmd); err != nil {
		return err
	}
	switch {
	case r.check:
		return r.checkFiles(cmd, args)
	case !r.resume && r.function == "":
		if err := refuseOnWindows("restoring a whole cluster"); err != nil {
			return err
		}
		return r.restoreCluster(cmd, args)
	}

	p, err := r.target.adminClient(cmd.Context())
	if err != nil {
		return err
	}
	if _, err := r.resolveTime(cmd); err != nil {
		return err
	}
	if !r.resume {
		saveRecentWrites(cmd, p, r.function)
	}

	sources, err := r.openForCluster(cmd, r.target, p, args)
	if err != nil {
		return err
	}
	warnIfOutdated(cmd, sources[0], r.function)
	defer warnOfBypassed(cmd, sources[0])

	c := r.target.forRestore(cmd, p)
	for _, s := range sources {
		s.Meter = func(label string, size int64) io.Writer { return c.show.StartTransfer(label, size) }
	}
	r.warnIfNoSecrets(cmd, sources[0])
	defer r.bucket.showProgress(c.show)()

	if r.resume {
		warnOfLags(cmd, sources[0])
		return errors.Join(r.loadSecrets(cmd, c, sources[0]), r.target.resumeRestore(cmd, c, sources))
	}

	source, err := c.Select(cmd.Context(), sources, r.function, r.store == "")
	if err != nil {
		return err
	}
	for _, name := range append([]string{r.function}, source.Backup.Cells(r.function)...) {
		warnIfStale(cmd, source.Backup, name)
	}

	if r.store != "" {
		return r.restoreStore(cmd, c, source)
	}
	if r.secrets {
		return r.restoreWithSecrets(cmd, c, source)
	}
	return r.restoreFunction(cmd, c, source)
}

// checkFlags rejects the flags that the selected kind of restore would ignore.
func (r *restoreCommand) checkFlags(cmd *cobra.Command) (err error) {
	if err := rejectEmptyFlags(cmd, "function", "store", "item", "undo-file"); err != nil {
		return err
	}
	mode, allowed := "", append([]string{"at", "region", "id", "label", "other-key", "yes", "env", "preview"}, destinationFlags...)
	switch {
	case r.resume:
		mode, allowed = "--resume", append(allowed, "resume", "secrets")
	case r.function == "":
		return rejectFlags(cmd, "needs --function", "store", "item", "data-only", "undo-file", "no-undo")
	case r.store == "":
		mode, allowed = "a whole function", append(allowed, "function", "data-only", "secrets", allowAccessFlag)
	case r.noUndo:
		mode, allowed = "--store and --no-undo", append(allowed, "function", "data-only", "store", "item", "no-undo")
	default:
		mode, allowed = "--store", append(allowed, "function", "data-only", "store", "item", "undo-file")
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed && !slices.Contains(allowed, f.Name) {
			err = usageErrorf("--%s cannot be used with %s", f.Name, mode)
		}
	})
	return err
}

// rejectEmptyFlags keeps an unset variable in a script from widening a command.
func rejectEmptyFlags(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
			return usageErrorf("--%s is empty", name)
		}
	}
	return nil
}

func (r *restoreCommand) checkFiles(cmd *cobra.Command, args []string) error {
	if slices.ContainsFunc(args, isDestination) {
		return usageErrorf("--check is for files: use `perigee backup verify`")
	}
	files, err := r.open(cmd, r.target, args, nil, nil)
	if err != nil {
		return err
	}

	var others []*join.Backup
	for _, f := range files {
		others = append(others, f.Backup)
		if err := reportBackup(r.target, cmd, f.Backup, f.Path+" is valid and has "); err != nil {
			return err
		}
	}
	newest := files[0] // a restore takes the configuration from it
	return checkGaps(cmd, newest.Path, newest.Backup, newest.Backup.Gaps(others...), len(files) == 1 && newest.Backup.IsPartial())
}
