// Package release embeds generated files that the binary distributes: the license notices of the Go modules that it links,
// and the source of the guest module.
//
// Tests fail when a file is stale. Regenerate both with:
//
//	go generate ./builder/release
package release

import (
	"archive/zip"
	_ "embed"
	"io/fs"
	"strings"
)

//go:generate go test -trimpath -vet=off . -update

// Licenses holds the license notices of the Go standard library and of every module linked into the binary.
//
//go:embed licenses.txt
var Licenses string

// guestArchive is a copy of guest/, because go:embed cannot read files of another module.
//
//go:embed guest.zip
var guestArchive string

// GuestModuleFiles returns the source files of the guest module, without tests.
func GuestModuleFiles() (fs.FS, error) {
	return zip.NewReader(strings.NewReader(guestArchive), int64(len(guestArchive)))
}
