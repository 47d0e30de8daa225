package project

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
)

// MayUse reports whether a successful Pack may have bundled, published or examined a script or a document, which need not exist
// any more. It knows nothing about other files, such as configuration, or about the build command. file must be absolute.
func (p *Project) MayUse(file string) bool {
	if !p.knowsAllInputs {
		return true
	}

	// Links and letter case give a file several names.
	var places []os.FileInfo
	for at := file; at != filepath.Dir(at); at = filepath.Dir(at) {
		if info, err := os.Stat(at); err == nil {
			places = append(places, info)
		}
	}
	holdsFile := func(path string, ifMissing bool) bool {
		info, err := os.Stat(path)
		if err != nil {
			return ifMissing
		}
		return slices.ContainsFunc(places, func(place os.FileInfo) bool { return os.SameFile(place, info) })
	}

	static := cmp.Or(p.staticDir, p.Manifest.Files)
	isPublished := static != "" && holdsFile(filepath.Join(p.realDir, static), true)
	isExamined := slices.ContainsFunc(p.examined, func(name string) bool { return holdsFile(filepath.Join(p.realDir, name), false) })

	// An input is missing if its package disables it for browsers.
	isInput := slices.ContainsFunc(slices.Concat(p.Inputs, p.loaded), func(input string) bool { return holdsFile(input, input == file) })
	return isPublished || isExamined || isInput
}
