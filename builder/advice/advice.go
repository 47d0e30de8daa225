// Package advice has the remedies that the builders of several languages suggest.
package advice

import "github.com/perigee-edge/perigee/internal/bundle"

// Container is the remedy for code that cannot run as WebAssembly.
const Container = bundle.ContainerAdvice

// JavaScriptSQLite is the remedy for a JavaScript driver that needs a file.
const JavaScriptSQLite = "to keep a SQLite database, add the line [sql.main] to the end of perigee.toml, and open it with " +
	"createClient({ url: 'http://main.sql.internal' }) from @libsql/client/web (docs/data/sql.md)"
