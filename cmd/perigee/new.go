package main

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/release"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// templates has a folder for each language. The suffix .txt keeps Go's tools from reading the files here.
//
//go:embed all:templates
var templates embed.FS

// templateRequirements lists the templates of `perigee new` and their build requirements.
var templateRequirements = map[string]string{
	"go":       "Go functions need Go 1.27",
	"c":        "C functions need clang with wasi-libc: apt install clang lld wasi-libc libclang-rt-dev-wasm32",
	"rust":     "Rust functions need cargo and `rustup target add wasm32-wasip2`",
	"js":       "JavaScript needs no build tools",
	"ts":       "TypeScript needs no build tools",
	"python":   "Python functions need the Python engine, which ships with each release",
	"workflow": "Workflows are written in TypeScript, which needs no build tools",
	"site":     "static files need no build tools",
}

// templateTests has the command that runs a template's tests against the function.
var templateTests = map[string]string{
	"go":       "go test",
	"js":       "node --test",
	"ts":       "node --test",
	"workflow": "node --test",
	"python":   "pytest",
	"rust":     "cargo test -- --include-ignored",
}

// templateSecrets has the secret that a template needs before its first deploy.
var templateSecrets = map[string]string{"rust": "API_KEY"}

// newProjectResult is the output of `perigee new --json`.
type newProjectResult struct {
	Name         string   `json:"name"`
	Dir          string   `json:"dir"`
	Files        []string `json:"files"`
	NextCommands []string `json:"next"` // suggested next commands
}

func newNewCommand(t *clusterTarget) *cobra.Command {
	var lang, guest string
	c := &cobra.Command{
		Use:   "new NAME",
		Short: "Create a function from a template",
		Long: "New creates the directory NAME with a working function, its manifest, types and tests, and prints the next\n" +
			"steps. It does not need a cluster. Go projects include a copy of Perigee's guest module, so they build\n" +
			"offline.",
		Example:    "  perigee new shop\n  perigee new docs --lang site",
		SuggestFor: []string{"init", "create"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if templateRequirements[lang] == "" {
				return usageErrorf("--lang %s: use %s", lang, strings.Join(slices.Sorted(maps.Keys(templateRequirements)), ", "))
			}
			dir := filepath.Clean(args[0])
			name := filepath.Base(dir)
			if err := perigee.CheckLabel(name); err != nil {
				return fmt.Errorf("the directory name is used as the function name and in its host name: %w", err)
			}
			if !filepath.IsLocal(name) {
				return fmt.Errorf("%s is the name of a device on Windows: choose another name", name)
			}
			if err := checkEmptyDir(dir); err != nil {
				return err
			}

			copyGuest := lang == "go" && guest == ""
			var err error
			if copyGuest {
				guest, err = "./"+guestModuleDir, copyGuestModule(dir)
			} else if guest != "" {
				guest, err = filepath.Abs(guest)
			}
			if err != nil {
				return err
			}

			files, err := writeTemplate(dir, lang, struct{ Name, Version, Guest string }{name, perigee.Version, filepath.ToSlash(guest)})
			if err != nil {
				return err
			}
			if copyGuest {
				files = append(files, guestModuleDir)
			}

			if slices.Contains([]string{"js", "ts", "python", "workflow"}, lang) {
				p, err := project.Load(dir, project.Options{})
				if err != nil {
					return err
				}
				types, err := writeTypes(p, "")
				if err != nil {
					return err
				}
				files = append(files, filepath.Base(types))
			}

			n, next := newProjectResult{Name: name, Dir: dir, Files: files}, &display.Table{}
			for _, step := range nextSteps(dir, name, templateSecrets[lang]) {
				n.NextCommands = append(n.NextCommands, step[0])
				next.AddRow(step[0], "# "+step[1])
			}
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), n)
			}

			fmt.Fprintf(cmd.OutOrStdout(), "created %s: %s\nnext:\n", dir, strings.Join(files, " "))
			err = next.Write(cmd.OutOrStdout())
			if test := templateTests[lang]; test != "" {
				fmt.Fprintf(cmd.OutOrStdout(), "to test it, run this in %s: perigee dev -- %s\n", dir, test)
			}
			return err
		},
	}

	c.Flags().StringVar(&lang, "lang", "go", "`LANGUAGE`: go, ts, js, python, rust, c (a CGI program), site (static files) or workflow (TypeScript with a Workflow)")
	c.Flags().StringVar(&guest, "guest", "", "use the Go guest module in this `DIR` instead of a copy")
	return c
}

// checkEmptyDir returns an error unless dir is missing or empty, so that no files are overwritten.
func checkEmptyDir(dir string) error {
	switch entries, err := os.ReadDir(dir); {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(entries) == 0:
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%s is not empty: choose another name or an empty directory", dir)
}

// guestModuleDir holds a new Go project's copy of the guest module. With it, the project builds offline and on other
// machines, against the version that matches this binary.
const guestModuleDir = "third_party/perigee-guest"

func copyGuestModule(dir string) error {
	source, err := release.GuestModuleFiles()
	if err != nil {
		return err
	}
	return os.CopyFS(filepath.Join(dir, guestModuleDir), source)
}

// writeTemplate writes the files of a language's template and returns their names.
func writeTemplate(dir, lang string, about any) (files []string, err error) {
	all, err := template.ParseFS(templates, "templates/"+lang+"/*.txt")
	if err != nil {
		return nil, err
	}
	root := "templates/" + lang
	err = fs.WalkDir(templates, root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name := strings.TrimSuffix(strings.TrimPrefix(path, root+"/"), ".txt")
		var text strings.Builder
		if t := all.Lookup(e.Name()); t != nil {
			if err := t.Execute(&text, about); err != nil {
				return err
			}
		} else if b, err := templates.ReadFile(path); err == nil {
			text.Write(b)
		}
		files = append(files, name)
		return writeProjectFile(filepath.Join(dir, filepath.FromSlash(name)), text.String())
	})
	return files, err
}

func writeProjectFile(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	mode := fs.FileMode(0o644)
	if strings.HasPrefix(text, "#!") {
		mode = 0o755
	}
	return os.WriteFile(path, []byte(text), mode)
}

// nextSteps returns suggested commands and their descriptions.
func nextSteps(dir, name, secret string) [][2]string {
	program := os.Args[0]
	if found, _ := exec.LookPath("perigee"); runtime.GOOS == "windows" && strings.EqualFold(found, program) {
		program = "perigee" // PowerShell passes the whole path
	}

	dir = suggest.Quote(dir)
	steps := [][2]string{
		{program + " dev " + dir, "runs the function in three regions and reloads on changes"},
		{program + " --context dev invoke " + name, "sends the function a request; run this in another terminal"},
	}
	if secret != "" {
		steps = append(steps, [2]string{fmt.Sprintf("%s secret set %s %s --dir %s", program, name, secret, dir), "sets the function's secret in your cluster"})
	}
	return append(steps, [2]string{program + " deploy " + dir, "deploys the function to your cluster"})
}
