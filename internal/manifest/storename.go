package manifest

import (
	"cmp"

	"github.com/perigee-edge/perigee"
)

// This file translates between the name of a store in a manifest and the name under which its data is stored.
//
// A renamed store keeps its data where it is, and says so with stored_as. Revisions from before and after the rename
// therefore share the data, during a rollout and after a rollback. A name is translated where a request enters a node.
// Nodes and replicas use only stored names among themselves.

// RenamableStore is the declaration of a store that can be renamed. Classes of objects have namespaces for that.
type RenamableStore interface {
	perigee.Bucket | perigee.Database | perigee.BlobStore
}

// StoredName returns the stored name of a store. A name that is not declared stays as it is.
func StoredName[S RenamableStore](stores map[string]S, name string) string {
	var stored string
	switch s := any(stores[name]).(type) {
	case perigee.Bucket:
		stored = s.StoredAs
	case perigee.Database:
		stored = s.StoredAs
	case perigee.BlobStore:
		stored = s.StoredAs
	}
	return cmp.Or(stored, name)
}

// AnyRenamed reports whether a store has another name than its data.
func AnyRenamed[S RenamableStore](stores map[string]S) bool {
	for name := range stores {
		if StoredName(stores, name) != name {
			return true
		}
	}
	return false
}

// ByStoredName returns the declarations by their stored names. The result must not be changed.
func ByStoredName[S RenamableStore](stores map[string]S) map[string]S {
	if !AnyRenamed(stores) {
		return stores
	}
	index := make(map[string]S, len(stores))
	for name, s := range stores {
		index[StoredName(stores, name)] = s
	}
	return index
}

// DeclaredName is the inverse of StoredName.
func DeclaredName[S RenamableStore](stores map[string]S, stored string) string {
	if _, ok := stores[stored]; ok && StoredName(stores, stored) == stored {
		return stored
	}
	for name := range stores {
		if StoredName(stores, name) == stored {
			return name
		}
	}
	return stored
}

// FindStored returns the declaration of the store with a stored name.
func FindStored[S RenamableStore](stores map[string]S, stored string) (s S, ok bool) {
	if name := DeclaredName(stores, stored); StoredName(stores, name) == stored {
		s, ok = stores[name]
	}
	return s, ok
}
