package main

import (
	"crypto/ed25519"

	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// recoveryKey returns the operator key for a command that needs no running cluster, or nil. It is the one of --key, the one
// beside a node's settings, or that of the selected login. A login also vouches for its cluster's backup.
func (b *backupFlags) recoveryKey(t *clusterTarget, config string) (ed25519.PrivateKey, error) {
	key, err := t.loadLocalKey(config)
	if key != nil || err != nil {
		return key, err
	}
	selected, err := t.selectCluster()
	if err != nil || selected.kind != "context" {
		return nil, nil // the caller says how to name a key
	}
	c, err := loadContext(selected.name)
	if err != nil || c.Config != "" || c.Role != string(record.TokenOperator) {
		return nil, err
	}
	t.keyFile, b.knownGenesis = c.keyPath(), c.Genesis
	return loadKey(t.keyFile)
}
