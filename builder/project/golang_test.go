package project

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestGoFilesLeftOutDoNotIncludeMigrations(t *testing.T) {
	t.Parallel()
	dir := files{"config.yaml": "", "migrations/1.sql": "", "queries/users.sql": "", "templates/page.html": ""}.write(t)
	p := &Project{Dir: dir, realDir: dir, Manifest: &perigee.Manifest{SQL: map[string]perigee.Database{"main": {Migrations: "./migrations"}}}}
	include, omitted := p.defaultGoFiles(".")
	if !slices.Equal(include, []string{"templates"}) || !slices.Equal(omitted, []string{"config.yaml", "queries"}) {
		t.Errorf("included %q and left out %q", include, omitted)
	}
}
