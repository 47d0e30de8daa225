package sandbox

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	maxDataPaths = 5 // paths of each kind

	sqliteMagic        = "SQLite format 3\x00"
	sqliteMinPageBytes = 512

	// fileClockLag is how far the coarse clock of modification times can be behind.
	fileClockLag = 20 * time.Millisecond
)

var (
	// Nobody expects these directories to last. Laravel compiles its views into storage/framework.
	scratchDir = regexp.MustCompile(`(?i)^/run$|/(te?mp|\.?caches?|logs?|node_modules|site-packages|__pycache__|\.pki|storage/framework)$`)

	// These files belong to SQLite, H2, bbolt, DuckDB, LMDB, Redis, MySQL, MongoDB and PostgreSQL.
	databaseFile = regexp.MustCompile(`(\.(sqlite3?|db|duckdb|mdb|rdb|aof)(-wal)?|/(ibdata1|WiredTiger|pg_control))$`)

	// A service keeps its state in /var/lib/NAME, in any format. Web servers and system tools keep only buffers, sessions
	// and indexes there.
	stateDir       = regexp.MustCompile(`^(/var/lib/[^/]+)/`)
	systemStateDir = regexp.MustCompile(`^/var/lib/(apache|apt|dpkg|httpd|jetty|logrotate|nginx|php|sudo|syslog-ng|tomcat|unit|varnish)\d*/`)

	uploadDir = regexp.MustCompile(`(?i)^(.*?/(\w*uploads?|media|storage|attachments|files|avatars|data))/`)
	mediaFile = regexp.MustCompile(`(?i)\.(jpe?g|png|gif|webp|avif|heic|pdf|docx?|xlsx?|pptx?|od[ts]|csv|zip|mp[34]|mov|webm)$`)
	// Editors, wikis and calendars save their users' work as text.
	textDocument = regexp.MustCompile(`(?i)\.(txt|md|rst|org|tex|rtf|ipynb|ics|vcf|eml|epub|drawio)$`)
)

// findData looks for the files that their owner would miss. A file that is older than the instance, and unchanged since its
// start, was only copied from the image, for example by chown.
func (l *writableLayer) findData(created time.Time, q DataQuery) (found Data, err error) {
	err = l.walk(func(e *layerEntry) bool {
		name := strings.TrimSuffix(e.path, "-wal") // SQLite may have changed only its log so far
		modified := time.Unix(e.Mtim.Unix()).Add(fileClockLag)
		if changed := time.Unix(e.Ctim.Unix()); !q.Ready.IsZero() && changed.After(q.Ready) {
			modified = changed // sync clients and archives give a new file its original time
		}
		switch {
		case slices.Contains(q.Scratch, name):
			return false
		case e.is(unix.S_IFDIR):
			return !scratchDir.MatchString(e.path)
		case !e.is(unix.S_IFREG) || e.Size == 0 || modified.Before(created):
		case databaseFile.MatchString(e.path) || (e.Size%sqliteMinPageBytes == 0 && e.startsWith(sqliteMagic)):
			found.Databases = addPath(found.Databases, name)
		case modified.After(q.Ready):
			found.Uploads = addPath(found.Uploads, uploadDirOf(e.path))
		}
		return true
	})
	return found, err
}

// uploadDirOf returns the directory to name if a file looks like an upload, and otherwise "". The rest of the path may be
// personal data, which must not leave the node.
func uploadDirOf(file string) string {
	const depth = 4
	if strings.HasSuffix(file, "-shm") || strings.HasSuffix(file, "-journal") || slices.Contains([]string{".log", ".pid", ".lock"}, path.Ext(file)) {
		return ""
	}
	if match := uploadDir.FindStringSubmatch(file); match != nil {
		return match[1]
	}
	if match := stateDir.FindStringSubmatch(file); match != nil && !systemStateDir.MatchString(file) {
		return match[1]
	}
	if !mediaFile.MatchString(file) && !textDocument.MatchString(file) {
		return ""
	}
	parts := strings.Split(path.Dir(file), "/")
	return strings.Join(parts[:min(len(parts), depth+1)], "/")
}

// addPath keeps the first paths in alphabetical order, so that the result does not depend on the order of the walk.
func addPath(paths []string, name string) []string {
	if i, found := slices.BinarySearch(paths, name); !found && name != "" {
		paths = slices.Insert(paths, i, name)
	}
	return paths[:min(len(paths), maxDataPaths)]
}
