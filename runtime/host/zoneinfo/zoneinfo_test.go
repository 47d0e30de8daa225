package zoneinfo

import (
	"errors"
	"io/fs"
	"testing"
	"testing/fstest"
	"time"
)

// TestZoneFilesMatchHostTimeZones reads the files with package time, and compares each zone with the host's, hour by
// hour around changes.
func TestZoneFilesMatchHostTimeZones(t *testing.T) {
	own := fstest.MapFS{"usr/share/zoneinfo/Mine": {Data: []byte("own")}, "usr/share/zoneinfo/Asia/Tokyo": {Data: []byte("own")}}
	files := Files(own)
	for _, name := range []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Africa/Casablanca", "Europe/Dublin", "Asia/Kolkata", "Etc/GMT+5", "UTC", "Pacific/Apia"} {
		want, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		b, err := fs.ReadFile(files, "usr/share/zoneinfo/"+name)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		got, err := time.LoadLocationFromTZData(name, b)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		const layout = "2006-01-02 15:04:05 -0700 MST"
		for at := time.Date(1850, 1, 1, 0, 30, 0, 0, time.UTC); at.Year() < 2100; at = at.Add(61 * time.Hour) {
			if g, w := at.In(got), at.In(want); g.Format(layout) != w.Format(layout) || g.IsDST() != w.IsDST() {
				t.Errorf("%s: %s, want %s", name, g.Format(layout), w.Format(layout))
				break
			}
		}
	}
	for _, name := range []string{"Mine", "Asia/Tokyo"} {
		if b, err := fs.ReadFile(files, "usr/share/zoneinfo/"+name); err != nil || string(b) != "own" {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}
	for _, name := range []string{"usr/share/zoneinfo/Local", "usr/share/zoneinfo/Europe/Atlantis", "usr/share/zoneinfo/../../etc/passwd", "etc/passwd"} {
		if _, err := files.Open(name); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
