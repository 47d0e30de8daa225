//go:build ignore

// Command tags lists the JSON and TOML keys of the exported types of some packages, including the keys that a running
// cluster prints only at certain moments. Run it as `go run tags.go PACKAGE... >tags.txt`.
package main

import (
	"cmp"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
)

const module = "github.com/perigee-edge/perigee"

func main() {
	log.SetFlags(0)
	packages := os.Args[1:]
	cmd := exec.Command("go", append([]string{"list", "-trimpath", "-export", "-f", "{{.ImportPath}}={{.Export}}"}, packages...)...)
	cmd.Stderr = os.Stderr
	list, err := cmd.Output()
	if err != nil {
		log.Fatal("go list: ", err)
	}
	for line := range strings.Lines(string(list)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		open := func(string) (io.ReadCloser, error) { return os.Open(file) }
		p, err := importer.ForCompiler(token.NewFileSet(), "gc", open).Import(path)
		if err != nil {
			log.Fatalf("%s: %v", path, err)
		}
		for _, name := range p.Scope().Names() {
			if o, ok := p.Scope().Lookup(name).(*types.TypeName); ok && o.Exported() {
				for _, format := range []string{"json", "toml"} {
					printKeys(fmt.Sprintf(".%s %s %s ", strings.TrimPrefix(path, module), name, format), format, o.Type().Underlying(), nil)
				}
			}
		}
	}
}

// printKeys prints the key paths of a type. They include the keys of every nested type, wherever that is defined, so
// that moving a type changes no path. It stops at recursive types.
func printKeys(prefix, format string, t types.Type, outer []types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if !slices.Contains(outer, types.Type(t)) {
			printKeys(prefix, format, t.Underlying(), append(outer, t))
		}
	case interface{ Elem() types.Type }:
		printKeys(prefix, format, t.Elem(), outer)
	case *types.Struct:
		for i := range t.NumFields() {
			field := t.Field(i)
			tag, tagged := reflect.StructTag(t.Tag(i)).Lookup(format)
			key, _, _ := strings.Cut(tag, ",")
			switch {
			case field.Embedded() && key == "":
				printKeys(prefix, format, field.Type().Underlying(), outer)
			case tagged && key != "-":
				path := prefix + cmp.Or(key, field.Name())
				fmt.Println(path)
				printKeys(path+".", format, field.Type(), outer)
			}
		}
	}
}
