package manifest

import (
	"cmp"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
)

// StoreKinds describes each kind of store once: buckets, SQL databases, blob stores and classes of Durable Objects.
// Code that lists, shares or drops stores sees all of them as a Store. It does no I/O.

// StoreKind is a kind of store.
type StoreKind struct {
	Table     string // the table of the manifest
	Listed    string // the value of perigee.KeptStore.Kind
	Noun      string
	OwnerKeys string // the keys that a function may set only for its own stores

	table table
}

// Store has what the declarations of all kinds have in common.
type Store struct {
	Kind     *StoreKind
	Name     string
	Stored   string // the name under which the data is stored (see StoredName)
	External string // the service that has the data; "" = the nodes
	Binding  string // the name in a JavaScript program's env; "" for the default, and for a class, which may have several
	Reads    string
	Size     perigee.Bytes
	Deleted  bool

	ID           string   // the resource's ID in a Wrangler file
	Owner        string   // the function that owns the store; "" = the declaring one
	Allowed      []string // patterns for the other functions that may use it
	HasOwnerKeys bool     // the declaration sets one of StoreKind.OwnerKeys
}

// Key returns the store's place in the manifest, such as sql.main.
func (s Store) Key() string { return s.Kind.Table + "." + s.Name }

// String names the store, as in "database main".
func (s Store) String() string { return s.Kind.Noun + " " + s.Name }

// IsOwn reports whether the declaring function keeps the store's data.
func (s Store) IsOwn() bool { return s.Owner == "" && !s.Deleted }

// ListedKind returns the kind for a value of perigee.KeptStore.Kind.
func ListedKind(kind string) *StoreKind {
	for _, k := range StoreKinds {
		if k.Listed == kind {
			return k
		}
	}
	return Bucket
}

// Stores returns the stores that a manifest declares, in the order of StoreKinds and then by name.
func Stores(m *perigee.Manifest) (list []Store) {
	for _, k := range StoreKinds {
		list = append(list, k.All(m)...)
	}
	return list
}

// OwnStores is Stores without deleted stores and those of other functions.
func OwnStores(m *perigee.Manifest) []Store {
	return slices.DeleteFunc(Stores(m), func(s Store) bool { return !s.IsOwn() })
}

// AnyStore reports whether one of a manifest's stores matches. It does not allocate, so it is cheap enough for every request.
func AnyStore(m *perigee.Manifest, match func(Store) bool) bool {
	for _, k := range StoreKinds {
		if k.table.contains(k, m, match) {
			return true
		}
	}
	return false
}

// All returns a manifest's stores of this kind, sorted by name.
func (k *StoreKind) All(m *perigee.Manifest) (list []Store) {
	k.table.contains(k, m, func(s Store) bool {
		list = append(list, s)
		return false
	})
	slices.SortFunc(list, func(a, b Store) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Owners returns the other functions whose stores of this kind a manifest binds. It allocates only if there are some.
func (k *StoreKind) Owners(m *perigee.Manifest) (names []string) {
	if !k.table.contains(k, m, func(s Store) bool { return s.Owner != "" }) {
		return nil
	}
	for _, s := range k.All(m) {
		if s.Owner != "" {
			names = append(names, s.Owner)
		}
	}
	return names
}

// Named returns the store that a manifest declares under a name.
func (k *StoreKind) Named(m *perigee.Manifest, name string) (Store, bool) {
	return k.table.named(k, m, name)
}

// StoredAs returns the function's own store with a stored name.
func (k *StoreKind) StoredAs(m *perigee.Manifest, stored string) (Store, bool) {
	return k.findOwn(m, func(s Store) bool { return s.Stored == stored })
}

// WithID returns the function's own store with an ID.
func (k *StoreKind) WithID(m *perigee.Manifest, id string) (Store, bool) {
	return k.findOwn(m, func(s Store) bool { return id != "" && s.ID == id })
}

func (k *StoreKind) findOwn(m *perigee.Manifest, match func(Store) bool) (found Store, ok bool) {
	k.table.contains(k, m, func(s Store) bool {
		if s.IsOwn() && match(s) {
			found, ok = s, true
		}
		return ok
	})
	return found, ok
}

// RelinkStores changes what connects each of a manifest's stores to the outside: its ID, External, Owner and Allowed. It replaces
// the tables, so m may be a shallow copy.
func RelinkStores(m *perigee.Manifest, change func(*Store)) {
	for _, k := range StoreKinds {
		k.table.relink(k, m, change)
	}
}

// table hides the type of a kind's declarations.
type table interface {
	named(k *StoreKind, m *perigee.Manifest, name string) (Store, bool)
	contains(k *StoreKind, m *perigee.Manifest, match func(Store) bool) bool
	relink(k *StoreKind, m *perigee.Manifest, change func(*Store))
}

type tableOf[D any] struct {
	field    func(*perigee.Manifest) *map[string]D
	describe func(D) Store
	setLinks func(*D, Store)
}

func (t tableOf[D]) store(k *StoreKind, name string, d D) Store {
	s := t.describe(d)
	s.Kind, s.Name, s.Stored = k, name, cmp.Or(s.Stored, name)
	return s
}

func (t tableOf[D]) named(k *StoreKind, m *perigee.Manifest, name string) (Store, bool) {
	d, ok := (*t.field(m))[name]
	return t.store(k, name, d), ok
}

func (t tableOf[D]) contains(k *StoreKind, m *perigee.Manifest, match func(Store) bool) bool {
	for name, d := range *t.field(m) {
		if match(t.store(k, name, d)) {
			return true
		}
	}
	return false
}

func (t tableOf[D]) relink(k *StoreKind, m *perigee.Manifest, change func(*Store)) {
	all := maps.Clone(*t.field(m))
	for name, d := range all {
		s := t.store(k, name, d)
		change(&s)
		t.setLinks(&d, s)
		all[name] = d
	}
	*t.field(m) = all
}
