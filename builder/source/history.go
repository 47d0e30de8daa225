package source

import (
	"slices"
	"sync"
)

// A program is built several times, because only a build shows which optional modules it needs. An edit rarely changes that
// list, so `perigee dev` starts with the previous one. That result counts only if the repeated builds would have reached it.

// History remembers the optional modules of the programs of one project. The zero value is ready for concurrent use.
type History struct {
	modules sync.Map // by the entry module of the first build
}

// bundle is bundleUntilComplete with a History, which may be nil. newResolver returns a resolver that has built nothing.
func (h *History) bundle(newResolver func() *resolver, name string, o Options) (*resolver, *Program, error) {
	p := newResolver()
	if h == nil {
		program, _, err := p.bundleUntilComplete(name, o)
		return p, program, err
	}

	required, startsForNode := p.requiredModules(o), p.preferNodePackageBuilds
	key := entryModule(name, required, o)

	// The history has only the modules, and nothing else that a resolver learns from a build.
	isRepeatable := func(program *Program, modules []string) bool {
		return p.preferNodePackageBuilds == startsForNode && !p.hasAddedFiles() && program.needsExactly(required, modules, o)
	}

	if previous, ok := h.modules.Load(key); ok {
		modules := previous.([]string)
		program, next, err := p.bundleOnce(name, modules, o)
		if err != nil || (next == nil && isRepeatable(program, modules)) {
			return p, program, err
		}
		h.modules.Delete(key)
		p = newResolver()
	}

	program, modules, err := p.bundleUntilComplete(name, o)
	if err == nil && len(modules) > len(required) && isRepeatable(program, modules) {
		h.modules.Store(key, modules)
	}
	return p, program, err
}

func (p *resolver) hasAddedFiles() bool {
	return len(p.computedModules)+len(p.computedImports)+len(p.foundFiles) > 0
}

// needsExactly reports whether builds that start with the required modules end with those of this program. The code of a project
// differs between such builds only in the numbers that esbuild appends to names which a further module has taken. So the script
// has to ask for the same modules with and without all such numbers.
func (p *Program) needsExactly(required, modules []string, o Options) bool {
	script := p.Files[scriptName]
	return slices.Equal(p.neededModules(script, required, o), modules) &&
		slices.Equal(p.neededModules(withoutTrailingDigits(script), modules, o), modules)
}

// withoutTrailingDigits removes the digits at the end of each word.
func withoutTrailingDigits(script []byte) []byte {
	text := make([]byte, 0, len(script))
	digits := 0
	for _, c := range script {
		if !isIdentifierByte(c) {
			text = text[:len(text)-digits]
		}
		text = append(text, c)

		if '0' <= c && c <= '9' {
			digits++
		} else {
			digits = 0
		}
	}
	return text
}
