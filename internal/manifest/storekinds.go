package manifest

import "github.com/perigee-edge/perigee"

// StoreKinds lists the kinds of store. If a name is declared in several, commands choose the first.
var StoreKinds = []*StoreKind{Bucket, SQL, Blob, Objects}

// Bucket describes [state.NAME].
var Bucket = &StoreKind{
	Table:     "state",
	Noun:      "bucket",
	OwnerKeys: "store, size, ttl, history, stored_as and allowed_functions",
	table: tableOf[perigee.Bucket]{
		field: func(m *perigee.Manifest) *map[string]perigee.Bucket { return &m.State },
		describe: func(b perigee.Bucket) Store {
			setsLocation := b.Store != "" || b.StoredAs != ""
			setsLimits := b.Size != 0 || b.TTL != 0 || b.History != 0
			isShared := len(listOf(b.AllowedFunctions)) > 0

			return Store{
				Stored:       b.StoredAs,
				External:     b.Store,
				Binding:      b.Binding,
				Reads:        b.Reads,
				Size:         b.Size,
				ID:           b.ID,
				Owner:        b.Function,
				Allowed:      listOf(b.AllowedFunctions),
				HasOwnerKeys: setsLocation || setsLimits || isShared,
			}
		},
		setLinks: func(b *perigee.Bucket, s Store) {
			b.ID, b.Store, b.Function, b.AllowedFunctions = s.ID, s.External, s.Owner, pointerTo(s.Allowed)
		},
	},
}

// SQL describes [sql.NAME].
var SQL = &StoreKind{
	Table:     "sql",
	Listed:    "sql",
	Noun:      "database",
	OwnerKeys: "size, migrations, migrations_table, history, history_size, stored_as and allowed_functions",
	table: tableOf[perigee.Database]{
		field: func(m *perigee.Manifest) *map[string]perigee.Database { return &m.SQL },
		describe: func(d perigee.Database) Store {
			setsLocation := d.StoredAs != ""
			setsLimits := d.Size != 0 || d.History != 0 || d.HistorySize != 0
			setsMigrations := d.Migrations != "" || d.MigrationsTable != ""
			isShared := len(d.AllowedFunctions) > 0

			return Store{
				Stored:       d.StoredAs,
				Binding:      d.Binding,
				Reads:        d.Reads,
				Size:         d.Size,
				ID:           d.ID,
				Owner:        d.Function,
				Allowed:      d.AllowedFunctions,
				HasOwnerKeys: setsLocation || setsLimits || setsMigrations || isShared,
			}
		},
		setLinks: func(d *perigee.Database, s Store) { d.ID, d.Function, d.AllowedFunctions = s.ID, s.Owner, s.Allowed },
	},
}

// Blob describes [blob.NAME].
var Blob = &StoreKind{
	Table:     "blob",
	Listed:    "blob",
	Noun:      "blob store",
	OwnerKeys: "store, size, stored_as and allowed_functions",
	table: tableOf[perigee.BlobStore]{
		field: func(m *perigee.Manifest) *map[string]perigee.BlobStore { return &m.Blobs },
		describe: func(b perigee.BlobStore) Store {
			setsLocation := b.Store != "" || b.StoredAs != ""
			isShared := len(listOf(b.AllowedFunctions)) > 0

			return Store{
				Stored:       b.StoredAs,
				External:     b.Store,
				Binding:      b.Binding,
				Reads:        b.Reads,
				Size:         b.Size,
				Owner:        b.Function,
				Allowed:      listOf(b.AllowedFunctions),
				HasOwnerKeys: setsLocation || b.Size != 0 || isShared,
			}
		},
		setLinks: func(b *perigee.BlobStore, s Store) {
			b.Store, b.Function, b.AllowedFunctions = s.External, s.Owner, pointerTo(s.Allowed)
		},
	},
}

// Objects describes [objects.CLASS]. The stored name of a class is its namespace.
var Objects = &StoreKind{
	Table:     "objects",
	Listed:    "objects",
	Noun:      "Durable Object class",
	OwnerKeys: "namespace, deleted, size, history, history_size and allowed_functions",
	table: tableOf[perigee.ObjectClass]{
		field: func(m *perigee.Manifest) *map[string]perigee.ObjectClass { return &m.Objects },
		describe: func(c perigee.ObjectClass) Store {
			setsNamespace := c.Namespace != "" || c.Deleted
			setsLimits := c.Size != 0 || c.History != 0 || c.HistorySize != 0
			isShared := len(c.AllowedFunctions) > 0

			return Store{
				Stored:       c.Namespace,
				Size:         c.Size,
				Deleted:      c.Deleted,
				Owner:        c.Function,
				Allowed:      c.AllowedFunctions,
				HasOwnerKeys: setsNamespace || setsLimits || isShared,
			}
		},
		setLinks: func(c *perigee.ObjectClass, s Store) { c.Function, c.AllowedFunctions = s.Owner, s.Allowed },
	},
}

func listOf(p *[]string) []string {
	if p == nil {
		return nil
	}
	return *p
}

func pointerTo(list []string) *[]string {
	if list == nil {
		return nil
	}
	return &list
}
