package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
)

// writeDeb writes the Debian package that deb/nfpm.yaml describes.
func (b build) writeDeb(w io.Writer) error {
	binary := [2]string{"/usr/local/bin/perigee", "/usr/bin/perigee"}
	user := [2]string{"# Run as a dynamically allocated user that owns /var/lib/perigee.\nDynamicUser=yes\n", "User=perigee\nGroup=perigee\n"}
	if err := b.writeUnit("perigee.service", binary, user); err != nil {
		return err
	}
	if err := b.writeUnit("perigee-sandbox.service", binary); err != nil {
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
	pages, err := manualFiles()
	if err != nil {
		return err
	}
	for _, page := range pages {
		info.Contents = append(info.Contents, &files.Content{
			Source:      page,
			Destination: "/usr/share/doc/perigee/" + page,
			FileInfo:    &files.ContentFileInfo{Mode: 0o644},
		})
	}
	info.MTime = b.time
	return deb.Default.Package(nfpm.WithDefaults(info), w)
}

// writeUnit adapts a unit in configs, which is written for a manual installation, to the package. Each change is a text
// and its replacement.
func (b build) writeUnit(name string, changes ...[2]string) error {
	text, err := os.ReadFile("configs/" + name)
	if err != nil {
		return err
	}
	_, unit, _ := strings.Cut(string(text), "\n[Unit]\n") // drops the installation instructions
	for _, change := range changes {
		if !strings.Contains(unit, change[0]) {
			return fmt.Errorf("configs/%s no longer contains %q: update writeDeb", name, change[0])
		}
		unit = strings.ReplaceAll(unit, change[0], change[1])
	}
	return os.WriteFile(filepath.Join(b.workDir, name), []byte("[Unit]\n"+unit), 0o644)
}
