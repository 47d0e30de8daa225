package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
)

// writeDeb writes the Debian package that deb/nfpm.yaml describes.
func (b build) writeDeb(w io.Writer) error {
	unit, err := packagedUnit()
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.workDir, "perigee.service"), []byte(unit), 0o644); err != nil {
		return err
	}
	variables := map[string]string{"ARCH": b.arch, "VERSION": b.debianVersion(), "BUILD": b.workDir, "MANUAL": b.manualDir, "MAINTAINER": maintainer}
	config, err := nfpm.ParseFileWithEnvMapping("packaging/deb/nfpm.yaml", func(name string) string { return variables[name] })
	if err != nil {
		return err
	}
	info, err := config.Get("deb")
	if err != nil {
		return err
	}
	info.MTime = b.time
	return deb.Default.Package(nfpm.WithDefaults(info), w)
}

// packagedUnit adapts configs/perigee.service, which is written for a manual installation, to the package's binary and
// system user.
func packagedUnit() (string, error) {
	text, err := os.ReadFile("configs/perigee.service")
	if err != nil {
		return "", err
	}
	_, unit, _ := strings.Cut(string(text), "\n[Unit]\n") // drops the installation instructions
	for _, change := range [][2]string{
		{"/usr/local/bin/perigee", "/usr/bin/perigee"},
		{"# Run as a dynamically allocated user that owns /var/lib/perigee.\nDynamicUser=yes\n", "User=perigee\nGroup=perigee\n"},
	} {
		if !strings.Contains(unit, change[0]) {
			return "", fmt.Errorf("configs/perigee.service no longer contains %q: update packagedUnit", change[0])
		}
		unit = strings.ReplaceAll(unit, change[0], change[1])
	}
	return "[Unit]\n" + unit, nil
}
