package bundle

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/pelletier/go-toml/v2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// MaxWarmPaths limits the paths in the key warm. All of their requests run within the time limit of the startup.
const MaxWarmPaths = 16

// IsWarmPath reports whether the key warm accepts a path.
func IsWarmPath(path string) bool { return checkRoutePath(path) == nil }

// decodeInto decodes a manifest over the defaults in m. The key warm may be a string or a list of strings.
func decodeInto(m *perigee.Manifest, file string, b []byte) (*strict.Doc, error) {
	if !hasWarmList(b) {
		return strict.Decode(file, b, m)
	}
	doc, err := strict.Decode(file, b, withWarmList(m))
	if err != nil || len(m.WarmMore) == 0 {
		m.WarmMore = nil
		return doc, err
	}
	if m.WarmMore[0] == "" { // An empty Warm would mean that the key is absent.
		return nil, doc.AddPositions(strict.Problems{{Key: "warm[0]", Text: "the path is empty: remove it"}})
	}
	m.Warm, m.WarmMore = m.WarmMore[0], append([]string(nil), m.WarmMore[1:]...)
	return doc, nil
}

// hasWarmList reports whether a manifest sets warm to a list. strict.Decode reports any errors in the file.
func hasWarmList(b []byte) bool {
	var keys struct{ Warm any }
	if len(b) <= strict.MaxBytes {
		_ = toml.Unmarshal(strict.NormalizeEncoding(b), &keys)
	}
	_, ok := keys.Warm.([]any)
	return ok
}

// withWarmList returns m as a pointer to a struct type in which the key warm belongs to the field WarmMore.
func withWarmList(m *perigee.Manifest) any {
	fields := reflect.VisibleFields(reflect.TypeOf(*m))
	for i, f := range fields {
		switch f.Name {
		case "Warm":
			fields[i].Tag = `toml:"-"`
		case "WarmMore":
			fields[i].Tag = `toml:"warm"`
		}
	}
	return reflect.ValueOf(m).Convert(reflect.PointerTo(reflect.StructOf(fields))).Interface()
}

// checkWarmUpPaths checks the paths of the warm-up requests.
func (c *manifestChecker) checkWarmUpPaths(m *perigee.Manifest) {
	paths := m.WarmPaths()
	switch {
	case len(paths) > 0 && m.Source == "" && (m.Wasm == "" || m.Container != nil):
		c.addProblem("warm", "warm requires source or wasm, because only they start from a snapshot: remove the key warm")
		return
	case len(paths) > 0 && m.Source == "" && m.Isolation == "fresh":
		c.addProblem("warm", `with isolation = "fresh", there is no snapshot to warm up: remove one of the two keys`)
		return
	case len(paths) > MaxWarmPaths:
		c.addProblem("warm", "the list has %d paths: use at most %d", len(paths), MaxWarmPaths)
		return
	}
	for i, path := range paths {
		key := "warm"
		if len(paths) > 1 {
			key = fmt.Sprintf("warm[%d]", i)
		}
		if err := checkRoutePath(path); err != nil {
			c.addProblem(key, "%v", err)
		} else if slices.Index(paths, path) < i {
			c.addProblem(key, "the path %q is listed twice: remove one", path)
		}
	}
}
