// Typecheck checks that packages and their tests compile for another system, without compiling them:
//
//	typecheck OS/ARCH PACKAGE... [-tests PACKAGE...]
//
// The go command would first build every dependency for that system, which takes minutes unless they are cached. This
// program reads only their declarations. It does not notice a fault in assembly code, or one that only the linker finds.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: typecheck OS/ARCH PACKAGE... [-tests PACKAGE...]")
	}
	system, plain := os.Args[1], os.Args[2:]
	var tested []string
	if i := slices.Index(plain, "-tests"); i >= 0 {
		plain, tested = plain[:i], plain[i+1:]
	}

	c := checker{
		files:   token.NewFileSet(),
		parsed:  map[string]*ast.File{},
		checked: map[string]*types.Package{"unsafe": types.Unsafe},
	}
	c.os, c.arch, _ = strings.Cut(system, "/")
	if len(plain) > 0 {
		c.checkAll(plain)
	}
	if len(tested) > 0 {
		c.checkAll(append([]string{"-test"}, tested...))
	}

	slices.Sort(c.problems)
	for _, problem := range slices.Compact(c.problems) {
		fmt.Printf("%s: %s\n", system, problem)
	}
	if len(c.problems) > 0 {
		os.Exit(1)
	}
}

type checker struct {
	os, arch string
	files    *token.FileSet
	parsed   map[string]*ast.File
	checked  map[string]*types.Package // by listed.ImportPath
	problems []string
}

// listed is a package in the output of go list. The path of one that is built for a test ends with " [PACKAGE.test]".
type listed struct {
	ImportPath, Dir, ForTest string
	GoFiles                  []string
	ImportMap                map[string]string
	Module                   struct{ Main bool }
	Error                    *struct{ Err string }
}

// checkAll relies on go list, which prints each package after its dependencies.
func (c *checker) checkAll(args []string) {
	list := exec.Command("go", append([]string{"list", "-e", "-deps", "-json=ImportPath,Dir,ForTest,GoFiles,ImportMap,Module,Error"}, args...)...)
	list.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+c.os, "GOARCH="+c.arch)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		log.Fatalf("go list: %v", err)
	}

	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listed
		if err := decoder.Decode(&p); err != nil {
			log.Fatalf("go list: %v", err)
		}

		isTestMain := strings.HasSuffix(p.ImportPath, ".test")
		switch {
		case p.Error != nil:
			c.problems = append(c.problems, p.Error.Err)
		case !isTestMain && c.checked[p.ImportPath] == nil:
			c.check(p)
		}
	}
}

func (c *checker) check(p listed) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		files = append(files, c.parse(filepath.Join(p.Dir, name), p.Module.Main))
	}

	path, _, _ := strings.Cut(p.ImportPath, " ")
	isCopy := p.ForTest != "" && strings.TrimSuffix(path, "_test") != p.ForTest
	checksBodies := p.Module.Main && !isCopy
	config := types.Config{
		IgnoreFuncBodies: !checksBodies,
		Sizes:            types.SizesFor("gc", c.arch),
		Importer:         importer{c, p},
		Error: func(err error) {
			if checksBodies {
				c.problems = append(c.problems, err.Error())
			}
		},
	}
	c.checked[p.ImportPath], _ = config.Check(path, c.files, files, nil) // Error has recorded the problems
}

func (c *checker) parse(name string, keepsBodies bool) *ast.File {
	if c.parsed[name] != nil {
		return c.parsed[name]
	}

	file, err := parser.ParseFile(c.files, name, nil, parser.SkipObjectResolution)
	if err != nil {
		log.Fatal(err)
	}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil && !keepsBodies {
			f.Body.List = nil // this saves most of the memory
		}
	}
	c.parsed[name] = file
	return file
}

// importer resolves the imports of one package.
type importer struct {
	checker *checker
	from    listed
}

func (i importer) Import(path string) (*types.Package, error) {
	if p := i.checker.checked[cmp.Or(i.from.ImportMap[path], path)]; p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("%s does not compile for this system", path)
}
