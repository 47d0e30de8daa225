package zoneinfo

import (
	"io/fs"
	"slices"
	"testing"
	"testing/fstest"
)

func TestEveryListedTimeZoneFileIsReadable(t *testing.T) {
	files := Files(fstest.MapFS{})
	var zones []string
	err := fs.WalkDir(files, zoneinfoDir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			zones = append(zones, name)
			_, err = fs.ReadFile(files, name)
		}
		return err
	})
	if err != nil || !slices.Contains(zones, zoneinfoDir+"/America/Argentina/Salta") {
		t.Errorf("%d zones, %v", len(zones), err)
	}
}
