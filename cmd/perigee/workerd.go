package main

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

func newWorkerd(t *clusterTarget) *cobra.Command {
	return newCommandGroup("workerd", "Manage the program that runs functions on V8", newWorkerdInstall(t))
}

// workerdSource holds the flags that say which package to install, and where it is.
type workerdSource struct{ file, registry, version, integrity string }

func newWorkerdInstall(t *clusterTarget) *cobra.Command {
	var source workerdSource
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install or update workerd on this machine",
		Long: `Download workerd, which runs functions with runtime = "v8", and check its hash.

Root installs it in /usr/local/lib/perigee, where nodes find it, and other users in
~/.local/lib/perigee. PERIGEE_WORKERD names another path. A running node changes to the new
version with "perigee node upgrade". See docs/write/v8.md.`,
		Example: "  perigee workerd install\n  perigee workerd install --file cloudflare-workerd-linux-64-" + workerd.PinnedVersion + ".tgz",
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, err := workerd.InstallPath()
			if err != nil {
				return err
			}
			p, archive, err := source.open(cmd)
			if err != nil {
				return err
			}
			defer archive.Close()

			release, err := p.Install(archive, path)
			if err != nil {
				return err
			}
			return t.printResult(cmd, map[string]string{"path": path, "version": release},
				"installed workerd %s as %s\nif a node runs on this machine, `perigee node upgrade` makes it use this version\n", release, path)
		},
	}

	f := cmd.Flags()
	f.StringVar(&source.file, "file", "", "install from this `FILE`, as npm pack writes it, instead of downloading")
	f.StringVar(&source.registry, "registry", "", "`URL` of a mirror of the npm registry (default $NPM_CONFIG_REGISTRY)")
	f.StringVar(&source.version, "version", workerd.PinnedVersion, "`VERSION` of the npm package; another one needs --integrity")
	f.StringVar(&source.integrity, "integrity", "", "expected `HASH` of the package, in the form sha512-BASE64")
	return cmd
}

// open returns the package, and the archive that should match it.
func (s workerdSource) open(cmd *cobra.Command) (workerd.Package, io.ReadCloser, error) {
	p, err := workerd.PinnedPackage()
	p.Version, p.Integrity = s.version, cmp.Or(s.integrity, p.Integrity)

	switch {
	case err != nil:
		return p, nil, err
	case s.version != workerd.PinnedVersion && s.integrity == "":
		return p, nil, usageErrorf("this version needs --integrity with the output of `npm view %s dist.integrity`", p)
	case s.file != "" && s.registry != "":
		return p, nil, usageErrorf("use either --file or --registry")
	case s.file != "":
		archive, err := os.Open(s.file)
		return p, archive, err
	}

	fmt.Fprintf(cmd.ErrOrStderr(), "downloading %s\n", p)
	archive, err := p.Download(cmd.Context(), cmp.Or(s.registry, os.Getenv("NPM_CONFIG_REGISTRY"), workerd.DefaultRegistry))
	if err != nil {
		return p, nil, fmt.Errorf("download workerd: %w: name a mirror with --registry, or run `npm pack %s` elsewhere and pass the result with --file", err, p)
	}
	return p, archive, nil
}
