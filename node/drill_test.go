package node

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/blob"
)

func (s *single) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// withSecrets returns a running node with the functions clinic, which must stay in the EU, and shop. Each has the secret KEY and
// an imported certificate.
func withSecrets(t *testing.T) *single {
	s := newSingle(t)
	s.run()
	for name, policy := range map[string]perigee.Policy{"shop": {}, "clinic": {Residency: []string{"eu"}}} {
		_, _, err := s.person().SetSecret(t.Context(), name, "KEY", []byte("of "+name), &policy)
		s.check(err)
		fn, host := s.pack(name, guest("hi"), policy), name+".localhost"
		fn.Manifest.Secrets = []string{"KEY"}
		s.declare(fn)
		member.Wait(t, time.Minute, "the function", func() bool { return s.View().Desired.Functions[name] != nil })

		key := ed25519.PrivateKey(mustKey(t))
		template := &x509.Certificate{DNSNames: []string{host}, NotAfter: time.Now().Add(time.Hour)}
		chain, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		s.check(err)
		private, err := x509.MarshalPKCS8PrivateKey(key)
		s.check(err)
		s.check(s.Client().ImportCert(t.Context(), admin.CertImport{
			Host:  host,
			Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain}),
			Key:   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
		}))
		member.Wait(t, time.Minute, "the certificate", func() bool { return s.webCerts.ForHost(host) != nil })
	}
	return s
}

// backUp uploads the node's records to a bucket in a region, and opens them on a machine in fra.
func (s *single) backUp(region perigee.Region, secrets bool) *restore.Source {
	bucket, cfg := backuptest.NewBucket(), s.backupConfig()
	settings := []gossip.Backup{{Service: "vault", Region: region, Retention: time.Hour, Since: time.Now(), Secrets: secrets}}
	cfg.Backups = func() []gossip.Backup { return settings }
	cfg.OpenBucket = func(string, blob.S3Config) (upload.Bucket, error) { return bucket, nil }
	cfg.S3, cfg.Settings, cfg.Interval = map[string]S3Service{"vault": {Region: region}}, "http3 = false", 20*time.Millisecond
	ctx, cancel := context.WithCancel(s.t.Context())
	uploads, stopped := upload.New(cfg), make(chan error)
	go func() { stopped <- uploads.Run(ctx) }()
	defer func() { cancel(); <-stopped }()
	member.Wait(s.t, time.Minute, "the upload", func() bool {
		p := uploads.Report()["vault"].Records
		return p != nil && p.Complete
	})
	source, err := restore.Destination{Bucket: bucket, Keys: []ed25519.PrivateKey{s.operator}}.Open(ctx, backup.Options{})
	s.check(err)
	source.Machine = restore.Machine{Claims: perigee.NodeClaims{Region: "fra"}, Cluster: s.View().Desired}
	return source
}

// restored returns the first node of the next epoch, which is not open yet.
func (s *single) restored(source *restore.Source, region perigee.Region, cfg join.RestoreConfig) *single {
	cfg.Dir, cfg.Region, cfg.Operator, cfg.Offsite = join.Dir(s.t.TempDir()), region, s.operator, source.Offsite
	_, err := join.Restore(s.t.Context(), cfg)
	s.check(err)
	return &single{t: s.t, dir: cfg.Dir, operator: s.operator}
}

func TestSecretsInABackupFollowConsentAndHardRules(t *testing.T) {
	t.Parallel()
	s, ctx := withSecrets(t), t.Context()
	const ofShop, all = "[the certificate of shop.localhost shop/KEY]", "[the certificate of clinic.localhost the certificate of shop.localhost clinic/KEY shop/KEY]"
	secretsIn := func(source *restore.Source, machine perigee.Region, want string) []backup.Secret {
		t.Helper()
		source.Machine.Claims.Region = machine
		list, err := source.Secrets(ctx)
		if err != nil || fmt.Sprint(list) != want {
			t.Fatalf("got %v, %v; want %s", list, err, want)
		}
		return list
	}
	source := s.backUp("fra", true)
	secretsIn(s.backUp("fra", false), "fra", "[]")
	secretsIn(s.backUp("wdc", true), "fra", ofShop)
	secretsIn(source, "wdc", ofShop)
	if data, err := source.NodeData(ctx); err != nil || data.Settings[s.ID()] != "http3 = false" {
		t.Errorf("the settings are missing: %v", err)
	}

	away := s.restored(source, "wdc", join.RestoreConfig{Secrets: secretsIn(source, "fra", all)})
	away.open()
	value, err := away.secrets.Value(ctx, "shop", "KEY")
	if has := fmt.Sprint(backup.SecretsOf(away.View().Desired)); has != ofShop || value != "of shop" || away.webCerts.ForHost("shop.localhost") == nil {
		t.Errorf("the restored node has %s, and reads %q, %v", has, value, err)
	}

	later := s.restored(source, "fra", join.RestoreConfig{})
	later.open()
	later.run()
	_, _, err = later.person().SetSecret(ctx, "shop", "KEY", []byte("rotated"), &perigee.Policy{})
	s.check(err)
	member.Wait(t, time.Minute, "the new value", func() bool { return later.View().Desired.Secrets["shop"] != nil })
	loaded, err := (&restore.Cluster{Admin: later.person()}).LoadSecrets(ctx, source, "")
	if err != nil || fmt.Sprint(loaded) != "[the certificate of clinic.localhost the certificate of shop.localhost clinic/KEY]" {
		t.Errorf("loaded %v, %v", loaded, err)
	}
}

func TestDrillWithTheSettingsOfProductionCannotReachIt(t *testing.T) {
	t.Parallel()
	production := httptest.NewUnstartedServer(http.NotFoundHandler())
	production.Config.ConnState = func(net.Conn, http.ConnState) { t.Error("the drill connected to production") }
	production.Start()
	t.Cleanup(production.Close)
	s, ctx, address := newSingle(t), t.Context(), production.Listener.Addr().String()
	_, enabled, err := record.Sign(s.operator, s.membership.Genesis.Cluster, 1, s.gossip.Now(), nil, &record.Backup{Service: "vault", Region: "fra", Retention: 3600})
	s.check(err)
	_, err = s.gossip.Submit(ctx, enabled)
	s.check(err)

	drill, keys := s.restored(s.backUp("fra", false), "fra", join.RestoreConfig{Drill: true}), filepath.Join(t.TempDir(), "keys")
	s.check(os.WriteFile(keys, []byte("aws_access_key_id = a\naws_secret_access_key = b"), 0o600))
	cfg := singleConfig(t, drill.dir)
	cfg.OutboundAllow, cfg.Peers, cfg.ACME.Directory = []string{address}, []string{address}, "https://"+address
	cfg.S3 = map[string]S3Service{"vault": {Endpoint: production.URL, Bucket: "media", Region: "fra", Credentials: keys}}
	drill.Node, err = New(cfg)
	s.check(err)
	drill.run()

	_, err = drill.egress.ConnectLatency(ctx, address)
	member.WantErr(t, "an outbound connection", err, "makes no outbound calls")
	bucket, err := blob.OpenBucket("vault", drill.cfg.S3["vault"])
	s.check(err)
	member.WantErr(t, "a write", bucket.Create(ctx, "key", nil), "does not write to S3")
	member.WantErr(t, "a deletion", bucket.Delete(ctx, "key"), "does not write to S3")
	_, err = drill.person().ConfigureBackup(ctx, "vault", admin.BackupOptions{Retention: time.Hour})
	member.WantErr(t, "a backup", err, "recovery drill")
	_, err = join.Follow(ctx, []string{drill.advertisedAddr.String()}, s.membership.GenesisRecord)
	member.WantErr(t, "a context of production", err, "recovery drill")
	if !drill.triggersRest() || len(drill.monitor.BackupStatus(ctx).Suspended) > 0 {
		t.Error("the drill runs triggers, or advises enabling the backup")
	}
}
