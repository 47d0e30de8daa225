package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/storage/blob"
)

const backupSourceHelp = "SOURCE is a backup file or a continuous backup. The latter is s3://BUCKET/PREFIX with --endpoint and\n" +
	"--credentials, or s3:NAME for a service in this machine's node.toml, and needs an operator's key or login."

// backupFlags select a backup and a time, and describe this machine.
type backupFlags struct {
	at, fingerprint, otherKey string
	history                   uint16
	s3                        blob.S3Config
	retry                     time.Duration

	region, id string
	labels     map[string]string

	repeatFlags  string // further flags for the result of repeat
	knownGenesis []byte // the genesis record of the login that has supplied the key

	bucket meteredBucket // the bucket of a continuous backup, once it is open
}

var (
	s3AddressFlags   = []string{"endpoint", "credentials", "signing-region"}
	destinationFlags = append([]string{"fingerprint", "history", "retry"}, s3AddressFlags...)
)

func (b *backupFlags) register(f *pflag.FlagSet) {
	f.StringVar(&b.at, "at", "", "use the backup as of this `TIME`, such as 2026-01-31T09:00:00Z, or an age such as 90m (default: the newest)")
	f.StringVar(&b.s3.Endpoint, "endpoint", "", "`URL` of the S3 service")
	f.StringVar(&b.s3.Credentials, "credentials", "", "`FILE` with the S3 keys, in the format of ~/.aws/credentials")
	f.StringVar(&b.s3.SigningRegion, "signing-region", "", "the S3 service's own `NAME` for its region (default: detected)")
	f.StringVar(&b.fingerprint, "fingerprint", "", "select the cluster with this `FINGERPRINT` from perigee backup status")
	f.Uint16Var(&b.history, "history", 0, "if the backup has forked, use the history with this `NUMBER`")
	f.StringVar(&b.otherKey, "other-key", "", "`FILE` with an earlier or later operator key, for times at which --key was not valid")
	f.DurationVar(&b.retry, "retry", backup.DefaultPatience, "if the S3 service fails during the download, keep trying for this `DURATION`")
	f.Var((*regionFlag)(&b.region), "region", "`REGION` code of this machine")
	f.StringVar(&b.id, "id", "", "node `ID` of this machine (default for a new node: the region and a number)")
	addLabelFlag(f, &b.labels)
}

func isDestination(source string) bool { return strings.HasPrefix(strings.ToLower(source), "s3:") }

// rejectFlags returns a usage error if any of the flags is set.
func rejectFlags(cmd *cobra.Command, reason string, names ...string) error {
	if i := slices.IndexFunc(names, cmd.Flags().Changed); i >= 0 {
		return usageErrorf("--%s %s", names[i], reason)
	}
	return nil
}

// resolveTime returns --at, or zero. It replaces an age, which would mean another time after a wait or in the next command.
func (b *backupFlags) resolveTime(cmd *cobra.Command) (at time.Time, err error) {
	if !cmd.Flags().Changed("at") {
		return at, nil
	}
	if at, err = parsePastTime(b.at, time.Now()); err == nil {
		b.at = at.Format(time.RFC3339Nano)
	}
	return at, err
}

// open returns the sources as of --at, newest first. key and genesis, the record of a running cluster, may be nil.
func (b *backupFlags) open(cmd *cobra.Command, t *clusterTarget, args []string, key ed25519.PrivateKey, genesis []byte) (sources []*restore.Source, err error) {
	at, err := b.resolveTime(cmd)
	if err != nil {
		return nil, err
	}
	keys, err := b.operatorKeys(key)
	if err != nil {
		return nil, err
	}

	switch {
	case !slices.ContainsFunc(args, isDestination):
		if err := rejectFlags(cmd, "is only for a continuous backup", destinationFlags...); err != nil {
			return nil, err
		}
		sources, err = openBackupFiles(args, at)
		restore.Unlock(sources, keys)
	case len(args) > 1:
		return nil, usageErrorf("name one continuous backup and nothing else: `perigee restore --resume` loads others afterwards")
	default:
		sources, err = b.openDestination(cmd, t, args[0], keys, backup.Options{
			At:      at,
			Genesis: genesis,
			Known:   b.knownGenesis,
			History: int(b.history),
		})
	}
	for _, s := range sources {
		s.Machine.Claims = perigee.NodeClaims{ID: perigee.NodeID(b.id), Region: perigee.Region(b.region), Labels: b.labels}
	}
	return sources, err
}

// operatorKeys returns key and that of --other-key, each unless it is absent.
func (b *backupFlags) operatorKeys(key ed25519.PrivateKey) ([]ed25519.PrivateKey, error) {
	other, err := loadKey(b.otherKey)
	return slices.DeleteFunc([]ed25519.PrivateKey{key, other}, func(k ed25519.PrivateKey) bool { return k == nil }), err
}

// openBackupFiles verifies backups of one cluster. It returns those that are not newer than at, unless that is zero.
func openBackupFiles(paths []string, at time.Time) (files []*restore.Source, err error) {
	for _, path := range paths {
		f, err := restore.Open(path)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
		if f.Backup.Cluster != files[0].Backup.Cluster {
			return nil, fmt.Errorf("%s and %s are backups of different clusters", paths[0], path)
		}
	}
	slices.SortStableFunc(files, func(a, b *restore.Source) int { return b.CreatedAt.Compare(a.CreatedAt) })
	for i, f := range files {
		for _, later := range files[:i] {
			f.Later = append(f.Later, later.Backup)
		}
	}
	first := slices.IndexFunc(files, func(f *restore.Source) bool { return at.IsZero() || !f.CreatedAt.After(at) })
	if first < 0 {
		return nil, fmt.Errorf("no file is as old as %s: the oldest is from %s", at.Format(time.RFC3339), files[len(files)-1].CreatedAt.Format(time.RFC3339Nano))
	}
	return files[first:], nil
}

func (b *backupFlags) openDestination(cmd *cobra.Command, t *clusterTarget, name string, keys []ed25519.PrivateKey, o backup.Options) ([]*restore.Source, error) {
	cfg, err := b.locate(cmd, t, name)
	if err != nil {
		return nil, err
	}
	if len(keys) == 0 {
		return nil, errors.New("a continuous backup is encrypted: name an operator key of the cluster with --key, or an operator's login with --context")
	}
	d := restore.Destination{Name: name, Keys: keys}
	if d.Bucket, err = blob.OpenBucket(cfg.Endpoint, cfg); err != nil {
		return nil, err
	}
	b.bucket.Bucket = d.Bucket
	d.Bucket = b.patience(cmd).Reading(&b.bucket)
	running := o.Genesis
	if b.fingerprint != "" {
		o.Trust, o.Genesis = b.fingerprint, nil
	}
	s, err := d.Open(cmd.Context(), o)
	if err != nil {
		return nil, err
	}
	if b.fingerprint != "" { // otherwise the newest epoch was chosen, or that of the running cluster
		warnOfMissedEpochs(cmd, s, running)
	}
	heap.TuneForStreaming()
	return []*restore.Source{s}, nil
}

// warnOfMissedEpochs names the backups that --fingerprint has passed over. They are not read in its place, because the
// fingerprint does not vouch for them.
func warnOfMissedEpochs(cmd *cobra.Command, s *restore.Source, running []byte) {
	missed, err := s.Offsite.MissedEpochs(cmd.Context(), running)
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot tell whether %s has a later backup of this cluster: %v\n", s.Path, err)
	}

	for _, e := range missed {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: this backup lacks the writes of epoch %d, from %s until %s, because each restore gives the cluster a new fingerprint: to get them, use --fingerprint %s instead\n",
			e.Number, e.Began.Format(time.RFC3339), e.End.UTC().Format(time.RFC3339), e.Fingerprint)
	}
}

// patience warns once for each outage.
func (b *backupFlags) patience(cmd *cobra.Command) *backup.Patience {
	var down atomic.Bool
	return &backup.Patience{Limit: b.retry, Notify: func(err error) {
		if known := down.Swap(err != nil); err != nil && !known {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: %v; retrying for up to %v\n", err, b.retry)
		}
	}}
}

// locate returns the address of a destination.
func (b *backupFlags) locate(cmd *cobra.Command, t *clusterTarget, name string) (blob.S3Config, error) {
	cfg, service := b.s3, name[len("s3:"):]
	if path, isURL := strings.CutPrefix(service, "//"); isURL {
		cfg.Bucket, cfg.Prefix, _ = strings.Cut(path, "/")
		u, err := url.Parse(cfg.Endpoint)
		switch {
		case cfg.Endpoint == "" || cfg.Credentials == "":
			return cfg, usageErrorf("%s needs --endpoint and --credentials", name)
		case err != nil || u.Hostname() == "" || (u.Scheme != "https" && u.Scheme != "http") || u.User != nil || len(u.Path) > 1:
			return cfg, usageErrorf("--endpoint: write https://HOST or https://HOST:PORT, without a bucket or credentials")
		case !exists(cfg.Credentials):
			return cfg, fmt.Errorf("--credentials: %s not found", cfg.Credentials)
		}
		return cfg, nil
	}
	if err := rejectFlags(cmd, "is only for s3://BUCKET/PREFIX", s3AddressFlags...); err != nil {
		return cfg, err
	}
	path := t.nodeConfigPath()
	settings, err := configs.Load(path)
	if err != nil {
		return cfg, fmt.Errorf("%s needs a node's settings: use --config, or s3://BUCKET/PREFIX: %w", name, err)
	}
	cfg, ok := s3Services(path, settings)[service]
	if !ok {
		return cfg, fmt.Errorf("%s has no service %q in s3_services", path, service)
	}
	return cfg, nil
}

// nodeConfigPath returns the place of this machine's node.toml, which need not exist.
func (t *clusterTarget) nodeConfigPath() string {
	if !isPresent(localConfigFile) && isPresent(systemConfigFile) {
		return cmp.Or(t.configFile, systemConfigFile)
	}
	return cmp.Or(t.configFile, localConfigFile)
}

// openForCluster is open for backups of a running cluster. On a node's machine, that node's place counts for the hard rules.
func (b *backupFlags) openForCluster(cmd *cobra.Command, t *clusterTarget, p *admin.UserClient, args []string) ([]*restore.Source, error) {
	status, err := p.Status(cmd.Context())
	if err != nil {
		return nil, err
	}
	sources, err := b.open(cmd, t, args, p.Key, status.Record)
	if err != nil {
		return nil, err
	}
	if s := sources[0]; s.Backup.Cluster != p.Cluster {
		return nil, fmt.Errorf("%s is a backup of cluster %s, but this is cluster %s: select the cluster with --context or --config", s.Path, s.Backup.Cluster, p.Cluster)
	}
	machine, err := describeMachine(cmd.Context(), p, sources[0].Machine.Claims)
	for _, s := range sources {
		s.Machine = machine
		if err == nil {
			err = s.AddRemovals(cmd.Context(), p.Client)
		}
	}
	return sources, err
}

func describeMachine(ctx context.Context, p *admin.UserClient, stated perigee.NodeClaims) (restore.Machine, error) {
	functions, errFunctions := p.Functions(ctx)
	nodes, errNodes := p.Nodes(ctx)
	regions, errRegions := p.Regions(ctx)
	m := restore.Machine{Claims: stated, Cluster: &perigee.Desired{Functions: map[string]*perigee.Function{}, Regions: perigee.NewRegions(regions)}}
	for _, f := range functions {
		m.Cluster.Functions[f.Name] = f.Function
	}
	if self := slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.Self }); self >= 0 && !p.Remote() {
		m.Claims = nodes[self].NodeClaims
	}
	if stated.Region != "" && stated.Region != m.Claims.Region {
		return m, usageErrorf("--region %s: this machine runs the node %s, which is in %s", stated.Region, m.Claims.ID, m.Claims.Region)
	}
	return m, cmp.Or(errFunctions, errNodes, errRegions)
}

// repeat returns the arguments that select a destination again, even after a restored cluster has begun to write to it.
func (b *backupFlags) repeat(s *restore.Source) string {
	text := b.repeatFor(s, backup.Fingerprint(record.ID(s.Offsite.Cluster.Genesis)))
	if b.history != 0 {
		text += fmt.Sprint(" --history ", b.history)
	}
	return text
}

// repeatFor is like repeat for any epoch at the destination.
func (b *backupFlags) repeatFor(s *restore.Source, fingerprint string) string {
	text := suggest.Quote(s.Path)
	for _, flag := range [][2]string{{"endpoint", b.s3.Endpoint}, {"credentials", b.s3.Credentials}, {"signing-region", b.s3.SigningRegion}, {"at", b.at}} {
		if flag[1] != "" {
			text += " --" + flag[0] + " " + suggest.Quote(flag[1])
		}
	}
	return text + " --fingerprint " + fingerprint + b.repeatFlags
}

func warnOfBypassed(cmd *cobra.Command, s *restore.Source) {
	for _, object := range s.Bypassed {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: backup object %s is damaged or missing; other objects were used in its place\n", object)
	}
}

func warnIfOutdated(cmd *cobra.Command, s *restore.Source, function string) {
	for _, warning := range s.Warnings(function) {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", warning)
	}
}

// warnOfLags names the groups whose uploads were failing.
func warnOfLags(cmd *cobra.Command, s *restore.Source) {
	for _, err := range s.Lags(cmd.Context()) {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", err)
	}
}
