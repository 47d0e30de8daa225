package gobuild

import (
	"bytes"
	"context"
	"regexp"
	"slices"
	"strings"
)

// unportablePattern matches the usual errors of a package that compiles only for other systems.
var unportablePattern = regexp.MustCompile(`build constraints exclude all|undefined: (syscall|unix)\.|(@v\d|\bvendor[/\\])\S*: undefined: `)

// isUnportable reports whether the output of the go command suggests that the program compiles for Linux.
func (b *builder) isUnportable(output []byte) bool {
	lacksSystemFile := func(p goPackage) bool {
		hasFailed := bytes.Contains(output, []byte("# "+p.ImportPath+"\n"))
		return hasFailed && slices.ContainsFunc(p.IgnoredGoFiles, func(name string) bool {
			return strings.Contains(name, "linux") || strings.Contains(name, "unix")
		})
	}
	return unportablePattern.Match(output) || (bytes.Contains(output, []byte("undefined: ")) && slices.ContainsFunc(b.packages, lacksSystemFile))
}

// IsPureGoServer reports whether a main package needs neither a C compiler nor AWS Lambda to run on Linux.
func IsPureGoServer(ctx context.Context, dir, pkg string) bool {
	b := &builder{Config: Config{Dir: dir}, env: []string{"GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=1"}}
	format := `{{if or (and .CgoFiles (not .Standard)) (eq .ImportPath "` + lambdaImportPath + `")}}{{.ImportPath}}{{end}}`
	out, err := b.runGo(ctx, "list", "-deps", "-buildvcs=false", "-f", format, "--", pkg)
	return err == nil && len(bytes.TrimSpace(out)) == 0
}
