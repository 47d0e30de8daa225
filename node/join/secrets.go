package join

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/backup"
)

// addSecrets encrypts the secrets that the first node may have for that node. Later nodes get them from it as usual.
func (cfg RestoreConfig) addSecrets(c *clusterBootstrap, out *Restored) error {
	node := c.firstNode.Identity
	for _, s := range cfg.Secrets {
		if !s.AllowedAt(out.Backup.Desired(), node.Claims()) {
			continue
		}
		author := c.operatorKey
		if s.IsCertificate() {
			author = node.Key()
		}
		err := out.Backup.metadataHistory.Add(c.firstNode.GenesisRecord, author, func(at record.HLC) (record.Payload, error) { return sealFor(node, s, at) })
		if err != nil {
			return err
		}
		out.Secrets = append(out.Secrets, s.String())
	}
	return nil
}

func sealFor(node *identity.Node, s backup.Secret, at record.HLC) (record.Payload, error) {
	if !s.IsCertificate() {
		s.Version = uint64(at)
	}
	env, err := identity.Seal(s.Value, []identity.Recipient{{Node: node.Claims().ID, Key: node.SealingKey()}}, s.Context(node.Cluster()))
	if err != nil {
		return nil, err
	}
	sealed, err := env.Marshal()
	if !s.IsCertificate() {
		return &record.Secret{Function: s.Owner, Name: s.Name, Sealed: sealed}, err
	}
	return &record.SharedTLSData{
		Item:    perigee.WebCertificate,
		Name:    s.Name,
		Version: s.Version,
		Expires: s.Expires.Unix(),
		Sealed:  sealed,
		Chain:   node.Chain(),
	}, err
}
