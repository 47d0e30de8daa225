package project

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

const flyService = "http_service.internal_port = 8080\n"

func TestContainerWithVolumesIsRefusedOnce(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	base := imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))
	manifest := fmt.Sprintf("name = 'a'\ncontainer.image = %q\ncontainer.add = 'app'\n", base)
	project := files{
		"fly.toml":          flyService + "mounts = [{destination = '/data'}, {destination = '/cache/pages'}]",
		"render.yaml":       "services: [{type: web, disk: {mountPath: /data}}]",
		"config/deploy.yml": "volumes: ['shop:/rails/storage', '/etc/ssl:/ssl:ro']",
		"app/shop.db":       sqliteHeader,
	}
	pack := func(line string, o Options) error {
		_, err := loadOrFail(t, project.withManifest(manifest+line).write(t), o).Pack(nil)
		return err
	}

	const line = `container.scratch = ["/cache", "/data", "/rails/storage", "/app/shop.db"]`
	if err := pack("container.scratch = ['/cache']", Options{}); err == nil || !strings.HasSuffix(err.Error(), line) || strings.Count(err.Error(), "is lost") != 1 {
		t.Errorf("got %v", err)
	}
	if err := pack(line, Options{}); err != nil {
		t.Errorf("with the printed line: %v", err)
	}
	if err := pack("", Options{Dev: true}); err != nil {
		t.Errorf("for perigee dev: %v", err)
	}
}

func TestProgramWithVolumeIsRefused(t *testing.T) {
	project := files{"fly.toml": flyService + "[mounts]\ndestination = '/data'", "app.py": ""}
	expectPacked(t, project, "refused", `fly.toml mounts a volume at "/data"`, "adopt.disk = false")
	expectPacked(t, project.withManifest("sql.main.file = '/database/a.db'"), "refused")
	expectPacked(t, project.withManifest("sql.main.file = '/data/a.db'"), "!mounts a volume")
	expectPacked(t, project.withManifest("adopt.disk = false"), "!mounts a volume")
	expectPacked(t, project.withManifest("adopt.disc = false"), "refused", "adopt.disc")
}

func TestMissingMigrationsDirIsRefused(t *testing.T) {
	project := wranglerProject(`"name": "a", "d1_databases": [{"binding": "DB", "database_name": "main", "migrations_dir": "db"}]`)
	expectPacked(t, project, "refused", "the migrations_dir of DB, db, does not exist")
	expectPacked(t, project.with(files{"db/1.sql": ""}), `"migrations":"db"`, "!migrations_dir")
}
