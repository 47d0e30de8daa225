package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// ManifestName is the name of the file that declares a function.
const ManifestName = "perigee.toml"

// DefaultManifest returns a manifest with the default values. Name and Wasm have no default.
func DefaultManifest() perigee.Manifest {
	return perigee.Manifest{
		Next:      upstreamStaticFiles,
		Isolation: isolationPerRequest,
		Steer:     steeringModePrefer,
		Limits:    perigee.Limits{Memory: perigee.DefaultMemory, Timeout: perigee.DefaultTimeout},
		Placement: perigee.Policy{Survive: perigee.SurviveNode, OnUnsatisfiable: perigee.OnReject},
	}
}

// LoadManifest reads and checks the manifest in a directory.
func LoadManifest(dir string) (*perigee.Manifest, error) { return LoadManifestFor(dir, nil) }

// LoadManifestFor is LoadManifest for a cluster with these regions.
func LoadManifestFor(dir string, regions *perigee.Regions) (*perigee.Manifest, error) {
	file := filepath.Join(dir, ManifestName)
	b, err := strict.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no %s in %s: write one (name and wasm are enough), or name the directory that has it: %w", ManifestName, dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("read manifest: %w", err)
	}
	return ParseManifestFor(file, b, regions)
}

// ParseManifest decodes and validates a manifest, using defaults for omitted keys. The error lists every problem with
// its line, key and rule. file is used only in error messages.
func ParseManifest(file string, b []byte) (*perigee.Manifest, error) {
	return ParseManifestFor(file, b, nil)
}

// ParseManifestFor is like ParseManifest but also rejects unknown regions and groups, unless regions is nil.
func ParseManifestFor(file string, b []byte, regions *perigee.Regions) (*perigee.Manifest, error) {
	m, doc, err := DecodeManifest(file, b)
	if err != nil {
		return nil, err
	}
	ResolvePolicy(&m.Placement, regions)
	if err := CheckManifest(m, regions); err != nil {
		return nil, doc.AddPositions(err)
	}
	return m, nil
}

// DecodeManifest decodes a manifest without checking it, for a caller that completes it from other files.
func DecodeManifest(file string, b []byte) (*perigee.Manifest, *strict.Doc, error) {
	m := DefaultManifest()
	doc, err := decodeInto(&m, file, b)
	if err != nil {
		return nil, nil, explainWranglerEnvironments(err)
	}
	if err := checkEnvironmentTables(&m, doc); err != nil {
		return nil, nil, err
	}
	if m.Source != "" && m.Wasm == "" {
		m.Wasm = m.Source // earlier releases require Wasm to be set in records
	}
	noteExplicitTimeout(&m, doc, "")
	applyContainerDefaults(&m, doc)
	noteDisabledRetries(&m, doc, "")
	return &m, doc, nil
}

// noteDisabledRetries tells a written retry = 0 from an absent key, which selects the default.
func noteDisabledRetries(m *perigee.Manifest, doc *strict.Doc, prefix string) {
	for i := range m.On {
		if t := &m.On[i]; t.Retry == 0 && doc.Has(fmt.Sprintf("%son[%d].retry", prefix, i)) {
			t.Retry = perigee.NoRetry
		}
	}
}

// checkWrittenCompatibility checks the retired key in the table with this prefix. CheckManifest must not, because a stored
// revision keeps the value that it was deployed with.
func (c *manifestChecker) checkWrittenCompatibility(table *perigee.Manifest, doc *strict.Doc, prefix string) {
	if key := prefix + "compatibility"; doc.Has(key) && table.Compatibility != manifest.CurrentCompatibility {
		c.addProblem(key, "%s is not supported, because all functions now have the same defaults: write %q to accept them, and see "+
			"what will be deployed with `perigee deploy --dry-run`", quote(table.Compatibility), manifest.CurrentCompatibility)
	}
}

// noteExplicitTimeout tells a timeout that the table with this prefix spells out from the default.
func noteExplicitTimeout(m *perigee.Manifest, doc *strict.Doc, prefix string) {
	if doc.Has(prefix + "limits.timeout") {
		m.Limits.ExplicitTimeout = m.Limits.Timeout == perigee.DefaultTimeout
	}
}

// ParsePlacement decodes and validates the [placement] table of a full or partial manifest. It also returns the
// function name, or "" if the file has none. The rules have yet to pass through ResolvePolicy.
func ParsePlacement(file string, b []byte, regions *perigee.Regions) (name string, p *perigee.Policy, err error) {
	m := DefaultManifest()
	doc, err := decodeInto(&m, file, b)
	if err != nil {
		return "", nil, err
	}
	if !doc.Has("placement") {
		return "", nil, fmt.Errorf("%s has no [placement] table: add one, or an empty one to allow every node", file)
	}
	if err := CheckPlacement(&m.Placement, regions); err != nil {
		return "", nil, doc.AddPositions(err)
	}
	return m.Name, &m.Placement, nil
}

// CheckPlacement validates a placement policy as its author has written it, for a cluster with the given regions.
func CheckPlacement(p *perigee.Policy, regions *perigee.Regions) error {
	resolved := *p
	resolved.Warm = maps.Clone(p.Warm)
	ResolvePolicy(&resolved, regions)

	c := manifestChecker{regions: regions}
	c.checkPlacement(&resolved)
	return c.problems.Err()
}
