package source

import "regexp"

const (
	d1Module       = "js/platform/d1.ts"
	residentModule = "js/runtime/resident.ts"
	// eventTrackingModule gives each event its own SQL connections. It needs lowerAwait, which slows a program down.
	eventTrackingModule = "js/web/async-events.ts"
)

// statementStart matches what precedes a SQL statement in a program's text.
const statementStart = `(?im)(^|[;'"\x60]|\\[nt]|\*/)\s*`

// connectionStatePattern matches SQL whose effect lasts beyond its call. If a program's text has none, its events share one
// connection. A transaction there is still safe, because the host then runs one event at a time (package sqldb).
var connectionStatePattern = regexp.MustCompile(statementStart + `(begin|savepoint|pragma\s+\w+)\b|\b(last_insert_rowid|(total_)?changes)\(\)|\bcreate\s+temp`)

func hasConnectionState(text []byte) bool {
	return matchesNear(text, connectionStatePattern, "begin", "savepoint", "pragma", "last_insert_rowid()", "changes()", "create")
}

func (p *Program) hasModule(module string) bool {
	return p.moduleSizes[embeddedNamespace+":"+module] > 0
}

// sharesDatabase reports whether several events may use the SQL databases of one instance.
func (p *Program) sharesDatabase(o Options) bool {
	return p.hasModule(d1Module) && (o.Shared || p.hasModule(residentModule)) && !o.Command
}
