// Package storename translates between the name of a store in a manifest and the name under which its data is stored.
//
// A renamed store keeps its data where it is, and says so with stored_as. Revisions from before and after the rename
// therefore share the data, during a rollout and after a rollback. A name is translated where a request enters a node.
// Nodes and replicas use only stored names among themselves.
package storename

import (
	"cmp"

	"github.com/perigee-edge/perigee"
)

// Store is the declaration of a store that can be renamed. Classes of objects have namespaces for that.
type Store interface {
	perigee.Bucket | perigee.Database | perigee.BlobStore
}

// Of returns the stored name of a store. A name that is not declared stays as it is.
func Of[S Store](stores map[string]S, name string) string {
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
func AnyRenamed[S Store](stores map[string]S) bool {
	for name := range stores {
		if Of(stores, name) != name {
			return true
		}
	}
	return false
}

// Index returns the declarations by their stored names. The result must not be changed.
func Index[S Store](stores map[string]S) map[string]S {
	if !AnyRenamed(stores) {
		return stores
	}
	index := make(map[string]S, len(stores))
	for name, s := range stores {
		index[Of(stores, name)] = s
	}
	return index
}

// Declared is the inverse of Of.
func Declared[S Store](stores map[string]S, stored string) string {
	if _, ok := stores[stored]; ok && Of(stores, stored) == stored {
		return stored
	}
	for name := range stores {
		if Of(stores, name) == stored {
			return name
		}
	}
	return stored
}

// Find returns the declaration of the store with a stored name.
func Find[S Store](stores map[string]S, stored string) (s S, ok bool) {
	if name := Declared(stores, stored); Of(stores, name) == stored {
		s, ok = stores[name]
	}
	return s, ok
}
