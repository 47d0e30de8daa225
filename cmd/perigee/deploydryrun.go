package main

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/pipeline"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/needs"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// bundleListing is the result of deploy --dry-run.
type bundleListing struct {
	Function string            `json:"function"`
	Size     perigee.Bytes     `json:"size"`
	Files    []listedFile      `json:"files"`
	Omitted  map[string]string `json:"omitted,omitempty"` // maps each path that is left out of the bundle to the reason
	Release  string            `json:"release,omitempty"` // the command that a deploy would run
}

type listedFile struct {
	Kind string        `json:"kind"` // module, program, runtime, static, migration, layer or added
	Path string        `json:"path"`
	Size perigee.Bytes `json:"size"`
}

// runDeployDryRun builds and packs a function and lists the bundle. It skips Python's bytecode, which needs the engine.
func runDeployDryRun(t *clusterTarget, cmd *cobra.Command, path string, o project.Options, build bool) error {
	ctx, stderr := cmd.Context(), cmd.ErrOrStderr()
	p, archive, err := pipeline.BuildWith(ctx, path, o, build, stderr, nil)
	if err != nil {
		return err
	}
	printNotInherited(stderr, path, o.Name, p.Manifest)
	if p.HasAmbiguousResidency {
		fmt.Fprintln(stderr, "warning:", ambiguousResidencyWarning())
	}
	printLacks(stderr, needs.WithoutCluster(p, archive))
	listing := bundleListing{
		Function: p.Manifest.Name,
		Size:     perigee.Bytes(archive.Size),
		Omitted:  p.Omitted,
		Release:  p.Manifest.Release,
	}
	if err := listing.addArchive(p.Manifest, archive); err != nil {
		return err
	}
	out := display.NewTable("KIND", "SIZE", "PATH")
	for _, f := range listing.Files {
		out.AddRow(f.Kind, display.Size(f.Size), f.Path)
	}
	if err := t.printTable(cmd, listing, out); err != nil || t.jsonOutput {
		return err
	}
	for _, file := range slices.Sorted(maps.Keys(p.Omitted)) {
		fmt.Fprintf(stderr, "left out: %s (%s)\n", file, p.Omitted[file])
	}
	if listing.Release != "" {
		fmt.Fprintf(stderr, "a deploy would run the release command `%s`\n", listing.Release)
	}
	fmt.Fprintf(stderr, "%s: the bundle has %s; nothing was deployed\n", listing.Function, display.Size(listing.Size))
	return nil
}

// addArchive reads the archive as a node would, so the listing shows its real contents.
func (l *bundleListing) addArchive(m *perigee.Manifest, archive *bundle.Archive) error {
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		return err
	}
	if m.Container != nil {
		for _, image := range m.Container.Images {
			for _, layer := range image.Layers {
				l.Files = append(l.Files, listedFile{"layer", image.Arch + "/" + layer.Digest.Short(), layer.Size})
			}
		}
		for _, name := range slices.Sorted(maps.Keys(archive.Added)) {
			l.Files = append(l.Files, listedFile{"added", name, archive.Added[name]})
		}
		for _, layer := range m.Layers() {
			l.Size += layer.Size
		}
	} else if b.Source == nil {
		l.Files = append(l.Files, listedFile{"module", m.Wasm, perigee.Bytes(len(b.Wasm))})
	} else if err := l.addTree("program", b.Source); err != nil {
		return err
	}
	for i, f := range l.Files {
		if name, ok := strings.CutPrefix(f.Path, source.PythonSourceDir); ok && b.Source != nil {
			l.Files[i].Path = name
		} else if source.IsPython(m.Source) {
			l.Files[i].Kind = "runtime"
		}
	}
	if err := l.addTree("static", b.Files); err != nil {
		return err
	}
	return l.addTree("migration", b.Migrations)
}

func (l *bundleListing) addTree(kind string, files fs.FS) error {
	return fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			l.Files = append(l.Files, listedFile{kind, name, perigee.Bytes(info.Size())})
		}
		return err
	})
}
