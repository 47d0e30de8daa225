package node

import (
	"crypto/ed25519"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/backup"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/ops/offsite"
	"github.com/perigee-edge/perigee/internal/ops/offsite/upload"
)

// initBackups sets up continuous backup, which does nothing until an operator enables it.
func (n *Node) initBackups() {
	n.backups = upload.New(n.backupConfig())
	n.metricsRegistry.MustRegister(n.backups)
}

func (n *Node) backupConfig() upload.Config {
	return upload.Config{
		Self:    n.ID(),
		Signer:  n.membership.Identity,
		Genesis: n.membership.GenesisRecord,
		View:    n.View,
		Backups: n.backupDestinations,
		Operators: func() (keys []ed25519.PublicKey) {
			for _, id := range n.gossip.Operators() {
				if p, ok := n.gossip.Person(id); ok {
					keys = append(keys, p.Public)
				}
			}
			return keys
		},
		Records:   n.gossip.Records,
		Journal:   n.history.Export,
		Fallbacks: func() []backup.Fallback { return n.adminAPI.Backups.FailedRolloutFallbacks() },
		Addresses: func() backup.Addresses { return n.adminAPI.Backups.Addresses() },
		Groups:    n.state.Groups(),
		Files:     n.replicator,
		Room:      n.disk.Room,
		S3:        n.cfg.S3,
		Logger:    n.log,

		SecretKey:    n.secretKeyForBackup,
		Settings:     n.cfg.Settings,
		ClockTrusted: n.gossip.ClusterTime().Trusted,
	}
}

// backupDestinations returns none in a drill, whose status must not advise enabling them.
func (n *Node) backupDestinations() []gossip.Backup {
	if n.isDrill() {
		return nil
	}
	return n.gossip.Backups()
}

// secretKeyForBackup returns nil if this node cannot decrypt a secret, and for a certificate that can be ordered again.
func (n *Node) secretKeyForBackup(s offsite.Secret) []byte {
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
