package node

import (
	"context"
	"crypto/ed25519"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
)

// initBackups sets up continuous backup, which does nothing until an operator enables it.
func (n *Node) initBackups() {
	n.backups = upload.New(n.backupConfig())
	n.metricsRegistry.MustRegister(n.backups)
}

func (n *Node) backupConfig() upload.Config {
	return upload.Config{
		Self:      n.ID(),
		Signer:    n.membership.Identity,
		Genesis:   n.membership.GenesisRecord,
		View:      n.View,
		Backups:   n.backupDestinations,
		Operators: n.operatorKeys,
		Records:   n.gossip.Records,
		Journal:   n.history.Export,
		Fallbacks: func() []backupfile.Fallback { return n.adminAPI.Backups.FailedRolloutFallbacks() },
		Addresses: func() backupfile.Addresses { return n.adminAPI.Backups.Addresses() },
		Groups:    n.groups,
		Files:     n.replicator,
		Room:      n.disk.Room,
		S3:        n.cfg.S3,
		Logger:    n.log,

		SecretKey:    n.secretKeyForBackup,
		Settings:     n.cfg.Settings,
		ClockTrusted: n.gossip.ClusterTime().Trusted,
	}
}

func (n *Node) operatorKeys() (keys []ed25519.PublicKey) {
	for _, id := range n.gossip.Operators() {
		if p, ok := n.gossip.Person(id); ok {
			keys = append(keys, p.Public)
		}
	}
	return keys
}

// backupDestinations returns none in a drill, whose status must not advise enabling them.
func (n *Node) backupDestinations() []gossip.Backup {
	if n.isDrill() {
		return nil
	}
	return n.gossip.Backups()
}

// sealSecretKeys implements adminapi.Backups.SecretKeys. It omits the keys that it cannot get, which the reader detects.
func (n *Node) sealSecretKeys(ctx context.Context, d *perigee.Desired) (c backupfile.Contents, err error) {
	self := n.membership.Identity.Claims()
	for _, fn := range d.ByName() {
		if _, ok := placement.Allowed(fn.Policy(), self, d.Regions); ok {
			n.secrets.FetchKeys(ctx, &fn.Live.Manifest)
		}
	}

	var keys [][]byte
	for _, s := range backup.SecretsOf(d) {
		if key := n.secretKeyForBackup(s); key != nil && s.AllowedAt(d, self) {
			keys = append(keys, key)
			c.Commitments = append(c.Commitments, identity.KeyCommitment(key))
		}
	}
	if len(keys) == 0 {
		return c, nil
	}

	sealer, err := backup.NewSealer(n.membership.Identity, n.operatorKeys(), time.Time{})
	if err != nil {
		return c, err
	}
	c.SealedKeys, err = sealer.SealKeys(keys)
	return c, err
}

// secretKeyForBackup returns nil if this node cannot decrypt a secret, and for a certificate that can be ordered again.
func (n *Node) secretKeyForBackup(s backup.Secret) []byte {
	env, err := identity.ParseEnvelope(s.Sealed)
	if !s.IsCertificate() {
		env, err = n.secrets.StoredEnvelope(s.Owner, &perigee.Secret{Name: s.Name, Version: s.Version, Sealed: s.Sealed})
	}
	if err != nil {
		return nil
	}
	bound := s.Context(n.membership.Genesis.Cluster)
	key, err := n.membership.Identity.ContentKey(env, bound)
	if err != nil || !s.IsCertificate() {
		return key
	}
	var c acme.Certificate
	if text, err := env.Open(key, bound); err != nil || acme.Unpack(text, &c) != nil || c.From != "" {
		return nil
	}
	return key
}
