package upload

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
)

// secretInventory says which content keys a node's stream has.
type secretInventory struct {
	saved   map[string]bool // by secretID
	awaited []backup.Secret // this node may still get their keys from a peer, which changes no record
}

func secretID(owner, name string, version uint64) string {
	return fmt.Sprintf("%s/%s/%d", owner, name, version)
}

// compareSecrets returns the content keys that the destination may have and lacks, and the inventory that includes them.
func (d *destination) compareSecrets(old secretInventory) (items []backup.Item, now secretInventory) {
	if !d.settings.Secrets {
		return nil, now
	}
	v := d.cfg.View()
	now.saved = map[string]bool{}
	for _, s := range backup.SecretsOf(v.Desired) {
		if !s.AllowedAt(v.Desired, perigee.NodeClaims{Region: d.settings.Region}) {
			continue
		}
		id := secretID(s.Owner, s.Name, s.Version)
		if old.saved[id] {
			now.saved[id] = true
		} else if key := d.cfg.SecretKey(s); key != nil {
			now.saved[id], items = true, append(items, backup.Item{SecretKey: key})
		} else if !s.IsCertificate() {
			now.awaited = append(now.awaited, s)
		}
	}
	return items, now
}

// hasNewSecretKey looks at a few of the awaited keys in turn, because each costs a file access.
func (u *recordUploader) hasNewSecretKey() bool {
	const perCall = 32
	awaited := u.saved.Load().secrets.awaited
	for range min(perCall, len(awaited)) {
		u.nextAwaited = (u.nextAwaited + 1) % len(awaited)
		if u.d.cfg.SecretKey(awaited[u.nextAwaited]) != nil {
			return true
		}
	}
	return false
}

// savedSecrets returns a map that no longer changes.
func (u *recordUploader) savedSecrets() map[string]bool {
	if saved := u.saved.Load(); saved != nil {
		return saved.secrets.saved
	}
	return nil
}

// secretProgress returns the progress of the secrets that a function's live revision needs.
func secretProgress(v *perigee.View, b gossip.Backup, fn *perigee.Function, reports map[perigee.NodeID]DestinationReport) admin.BackupProgress {
	all := admin.BackupProgress{Complete: true}
	for _, name := range fn.Live.Manifest.SecretNames() {
		owner, s := v.Desired.SecretFor(&fn.Live.Manifest, name)
		excludes := func(user *perigee.Function) bool { _, ok := allows(v, user.Name, b); return !ok }
		if !b.Secrets || s == nil || slices.ContainsFunc(v.Desired.SecretUsers(owner), excludes) {
			continue
		}
		id, saved, checked := secretID(owner, name, s.Version), false, false
		for _, r := range reports {
			if r.Secrets[id] && r.Records != nil && r.Records.Complete {
				saved, checked = true, checked || !r.Records.Checking
			}
		}
		all.Checking = all.Checking || (saved && !checked)
		if !saved {
			all = worst(all, unreported(b, s.Created, "no running node has uploaded its secret "+name+": if this lasts, set the secret again"))
		}
	}
	return all
}
