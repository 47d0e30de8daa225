package join

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/backup"
)

// Gap is a part of a cluster that a backup file cannot restore. It is internal to Perigee.
type Gap struct {
	Kind     string // "code", "state" or "secrets"
	Name     string // a function or a cell
	Excluded bool   // a hard rule or a jurisdiction keeps it from the node that wrote the file
}

// Gaps returns the parts that are neither in a backup file nor in the others. It is internal to Perigee.
func (b *Backup) Gaps(others ...*Backup) (gaps []Gap) {
	files := append([]*Backup{b}, others...)
	for _, fn := range b.Desired().ByName() {
		isMissing := slices.Contains(b.Missing, fn.Name) || slices.Contains(b.Unfetched, fn.Name)
		if isMissing && !slices.ContainsFunc(files, func(f *Backup) bool { return f.hasCode(fn.Live) }) {
			gaps = append(gaps, Gap{"code", fn.Name, !b.MayHold(fn)})
		}
	}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.Stateless, b.Unreached)))) {
		if !slices.ContainsFunc(files, func(f *Backup) bool { return f.HasState(name) }) {
			gaps = append(gaps, Gap{"state", name, !slices.Contains(b.Unreached, name)})
		}
	}

	for _, fn := range b.Desired().ByName() {
		needed := b.NeededSecrets(&fn.Live.Manifest)
		if !b.MayHold(fn) { // another file must have the values that this one records
			needed = b.secretsOf(&fn.Live.Manifest)
		}
		for _, s := range needed {
			if !slices.ContainsFunc(files, func(f *Backup) bool { return f.HasKeyOf(s) }) {
				gaps = append(gaps, Gap{"secrets", fn.Name, !b.MayHold(fn)})
				break
			}
		}
	}
	return gaps
}

func (b *Backup) hasCode(rev *perigee.Revision) bool {
	return b.bundles[rev.Bundle] && (rev.Manifest.Engine.IsZero() || b.bundles[rev.Manifest.Engine])
}

// NeededSecrets returns the secrets of a manifest that the backup should have. It is internal to Perigee.
func (b *Backup) NeededSecrets(m *perigee.Manifest) []backup.Secret {
	excludes := func(user *perigee.Function) bool { return !b.MayHold(user) }
	return slices.DeleteFunc(b.secretsOf(m), func(s backup.Secret) bool {
		return slices.ContainsFunc(b.Desired().SecretUsers(s.Owner), excludes)
	})
}

func (b *Backup) secretsOf(m *perigee.Manifest) (list []backup.Secret) {
	for _, name := range m.SecretNames() {
		owner, e := b.Desired().SecretFor(m, name)
		if b.WithSecrets && e != nil {
			list = append(list, backup.Secret{Owner: owner, Name: name, Version: e.Version, Sealed: e.Sealed})
		}
	}
	return list
}

// HasKeyOf reports whether a backup file has the key of a secret. It is internal to Perigee.
func (b *Backup) HasKeyOf(s backup.Secret) bool {
	env, err := identity.ParseEnvelope(s.Sealed)
	return err == nil && slices.Contains(b.contents.Commitments, env.Commitment)
}

// SealedKeys returns the encrypted keys of a backup file's secrets, or nil. It is internal to Perigee.
func (b *Backup) SealedKeys() []byte { return b.contents.SealedKeys }

// IsPartial reports whether a backup file was taken with `--node`, and so need not have what that node may not hold.
func (b *Backup) IsPartial() bool { return b.contents.Partial }
