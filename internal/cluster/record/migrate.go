package record

import (
	"cmp"
	"maps"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// Migrate returns a stored manifest with the keys that its release implied for its data. Without them, an upgrade would delete
// history, move objects and make reads stale. It changes only the copy that it returns, so the signed record keeps its ID.
//
// Nodes act on the result. Whether a record is valid depends on the signed manifest alone, because nodes of release 0.10 must
// reach the same verdict.
func Migrate(m perigee.Manifest) perigee.Manifest {
	if isFromBefore(&m, 8) {
		m.Objects = maps.Clone(m.Objects)
		for name, class := range m.Objects {
			if class.Function == "" && !class.Deleted {
				class.HistorySize = cmp.Or(class.HistorySize, perigee.UnlimitedHistory)
				m.Objects[name] = class
			}
		}
	}

	if isFromBefore(&m, 5) && m.HasObjects() {
		m.ObjectPlacement = cmp.Or(m.ObjectPlacement, perigee.ObjectsAtPrimary)
	}

	// At first, reads = "local" applied only to buckets. Release 0.5 added blobs and the SQL of compiled modules, and 0.6 the
	// queries of source programs.
	if m.Reads != "local" {
		return m
	}
	if isFromBefore(&m, 5) {
		m.Blobs = maps.Clone(m.Blobs)
		for name, store := range m.Blobs {
			store.Reads = cmp.Or(store.Reads, "primary")
			m.Blobs[name] = store
		}
	}
	if isFromBefore(&m, 5) || (isFromBefore(&m, 6) && m.Source != "") {
		m.SQL = maps.Clone(m.SQL)
		for name, database := range m.SQL {
			database.Reads = cmp.Or(database.Reads, "primary")
			m.SQL[name] = database
		}
	}
	return m
}

// ForcesRewrites reports whether the status 200 in the _redirects of a stored revision means 200!, as it did before release 0.8.
// Otherwise an upgrade would publish the files that such a rule hides. Before 0.7, only a site with [assets] had rules.
func ForcesRewrites(m *perigee.Manifest) bool {
	hadRules := !m.Assets.IsZero() || !isFromBefore(m, 7)
	return hadRules && isFromBefore(m, 8)
}

// withoutMigratedKeys returns m without those values in its stores that Migrate may have given to it or to another manifest.
func withoutMigratedKeys(m perigee.Manifest, other *perigee.Manifest) *perigee.Manifest {
	m.Objects = maps.Clone(m.Objects)
	for name, class := range m.Objects {
		class.HistorySize = class.OwnHistorySize()
		m.Objects[name] = class
	}
	if !isFromBefore(&m, 6) && !isFromBefore(other, 6) {
		return &m
	}

	m.Blobs = maps.Clone(m.Blobs)
	for name, store := range m.Blobs {
		if store.Reads == "primary" {
			store.Reads = ""
			m.Blobs[name] = store
		}
	}

	m.SQL = maps.Clone(m.SQL)
	for name, database := range m.SQL {
		if database.Reads == "primary" {
			database.Reads = ""
			m.SQL[name] = database
		}
	}
	return &m
}

// isFromBefore reports whether a manifest records a release before 0.minor. Release 0.4 was the last to record none.
func isFromBefore(m *perigee.Manifest, minor int) bool {
	recorded, err := strconv.Atoi(strings.TrimPrefix(cmp.Or(m.Compatibility, "0.4"), "0."))
	return err == nil && recorded < minor
}
