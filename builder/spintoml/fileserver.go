package spintoml

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/spin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// fileServerPattern matches the releases of Spin's static file server. Nodes serve its files themselves, so it is never
// downloaded and does not count as a component.
var fileServerPattern = regexp.MustCompile(`^https://github\.com/(fermyon|spinframework)/spin-fileserver/releases/`)

var fileServerKeys = strict.Table{
	"source description exclude_files": strict.Accepted,

	"files": mountKeys,
	"build": buildKeys,
	"*":     strict.Rejected("is not supported for the file server: use [assets] in perigee.toml, or a _headers file"),
}

func isFileServer(source any) bool {
	table, _ := source.(map[string]any)
	url, _ := table["url"].(string)
	return fileServerPattern.MatchString(url)
}

// addFileServer publishes the files of a file server below its route.
func (a *App) addFileServer(c componentTable, route string) error {
	if !strings.HasSuffix(route, "/...") || strings.Contains(route, ":") {
		return fmt.Errorf(`the file server's route %q is not supported: use a form such as "/static/..."`, route)
	}

	mounts, err := c.mounts()
	for _, m := range mounts {
		m.Prefix = spin.Prefix(route)
		a.PublicMounts = append(a.PublicMounts, m)
	}
	return err
}
