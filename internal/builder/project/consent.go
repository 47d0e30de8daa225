package project

import "strings"

// Decides reports whether the project's files state the value of a restriction, such as "private" or "placement.pin". One that
// is merely absent may be missing because the checkout is older than it. Only an environment's own table can open it.
func (p *Project) Decides(key string) bool {
	switch environment := p.Manifest.Environment.Name; {
	case key == "workers_dev":
		return p.publishesWorker || len(p.Manifest.Routes) > 0 || p.Decides("private")
	case environment != "" && !strings.HasPrefix(key, "placement."):
		return p.isWritten("environments." + environment + "." + key)
	}
	return p.isWritten(key)
}
