package project

import (
	"bytes"
	"cmp"
	"os"
	"path"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// staticSelector selects the files that clients can request.
func (p *Project) staticSelector() selection.Selector {
	return selection.Selector{Dir: p.realDir, Use: selection.Public | p.staticUse, Rules: p.staticIgnoreRules, Cache: p.files}
}

func (p *Project) layoutSelector() selection.Selector { return selection.ForLayout(p.realDir, p.files) }

// readStatic is readOptional for a file that may be published. The caller must not change the text.
func (p *Project) readStatic(name string) (text []byte, ok bool) {
	p.examined = append(p.examined, name)
	return p.files.Read(filepath.Join(p.realDir, name), strict.MaxSourceBytes)
}

// privateSelector selects the files that only the program reads.
func (p *Project) privateSelector(use selection.Use) selection.Selector {
	s := selection.Selector{Dir: p.realDir, Use: use, Cache: p.files}
	for _, name := range p.Manifest.Include {
		if p.isWritten("include") || name == nitroPublicDir {
			s.Named = append(s.Named, path.Clean(name))
		}
	}
	return s
}

// componentPreamble starts a WASI component.
const componentPreamble = "\x00asm\x0d\x00\x01\x00"

// moduleSelector selects the files of a WebAssembly module. They are public if a request can reach the node's file server.
func (p *Project) moduleSelector(module []byte, usesGoAdapter bool) selection.Selector {
	m := p.Manifest
	hasOrigin := m.Next != "" && m.Next != "files"
	answersItself := usesGoAdapter || bytes.HasPrefix(module, []byte(componentPreamble))
	if hasOrigin || (answersItself && m.Assets.IsZero()) {
		return p.privateSelector(selection.Mounted)
	}

	// Any other module decides at run time whether it passes a request on. That of a site does.
	return p.staticSelector()
}

// readModule returns the module that the manifest names, or nil. Packing reports the errors.
func (p *Project) readModule() []byte {
	file := filepath.Join(p.Dir, p.Manifest.Wasm)
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() || info.Size() > int64(bundle.MaxWasm) {
		return nil
	}

	module, _ := os.ReadFile(file)
	return module
}

// guessedStaticUse returns the stricter rules for static files that the manifest does not name.
func (p *Project) guessedStaticUse(dir string, isOutputDirectory bool) selection.Use {
	// If Git ignores only some of the files, nothing tells a build's output from the author's local files.
	hasBuild := p.Manifest.Build != "" || p.RunsBuildScript()
	anyCase := selection.Selector{Dir: p.realDir, OwnRules: true, Cache: p.files}
	isGenerated := hasBuild && dir != "" && anyCase.GitignoredPart(dir) == dir

	if dir != "." && (isOutputDirectory || isGenerated) {
		return selection.Guessed
	}
	return selection.Guessed | selection.Tracked
}

// packBundle packs the code with the selected files. The paths in m are relative to dir.
func (p *Project) packBundle(dir string, m *perigee.Manifest, c bundle.Contents) (*bundle.Archive, error) {
	rules, err := p.prepareSiteRules()
	if err != nil {
		return nil, err
	}

	if c.Selector, err = p.withholdPrivateFiles(c.Selector); err != nil {
		return nil, err
	}

	c.StaticDir, c.RuleFiles = filepath.ToSlash(cmp.Or(p.staticDir, m.Files)), rules
	archive, err := bundle.PackContents(dir, m, c)
	if err == nil && len(rules) > 0 {
		err = p.checkSiteRules(archive)
	}
	if err != nil {
		return nil, err
	}
	return archive, nil
}

// warnAboutBundledKeys names the key files among a program's inputs. They stay, because the program may need them.
func (p *Project) warnAboutBundledKeys(inputs []string) {
	for _, file := range inputs {
		name, _ := filepath.Rel(p.realDir, file) // cannot fail: both paths are absolute
		if !selection.IsInPackage(filepath.ToSlash(name)) && selection.HoldsCredentials(file) {
			p.warn("%s is imported or included, so its credentials are stored unencrypted on the nodes: pass them with `perigee secret set` instead", name)
		}
	}
}
