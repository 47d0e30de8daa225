// Package pyproject collects the files of a Python project and of its dependencies on the author's machine.
//
// Python programs import modules and open files by computed names, so the whole project is collected, except for
// ignored files and credentials. Dependencies come from lib, from a virtual environment, or from uv or pip, which this
// package runs to install them into the user's cache directory. It never writes to the project.
package pyproject

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/advice"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// LibDir is the directory of Contents.Files that holds the dependencies.
const LibDir = "lib"

// Config describes a project.
type Config struct {
	Dir        string   // absolute and without symbolic links
	Entry      string   // the main module's file, relative to Dir, with slashes
	ImportRoot string   // the directory from which Entry is imported, relative to Dir; "" = infer it
	Include    []string // files and directories to collect even if an ignore file lists them
	Layers     []string // further import directories, relative to Dir, each with an optional requirements.txt
	Databases  []string // the files of the replicated databases, relative to Dir
	Engine     Engine
	Progress   io.Writer // receives a line before packages are installed; nil = none
	Doubt      string    // precedes that line if the author may not want the installation; "" = none

	EnginePydantic bool // replace an unsupported pydantic 2 with the engine's version
	ProvidesBoto3  bool // add boto3 if the project imports it, as AWS Lambda does
}

// Engine describes the interpreter that will run the project.
type Engine struct {
	Python                 string   // the Python version, such as "3.14"
	Pydantic, PydanticCore string   // the latest supported versions; "" = do not check
	NativePackages         []string // top-level packages whose native modules the engine replaces
}

// Contents is a collected project. All paths are relative to the project and use slashes.
type Contents struct {
	Files                map[string][]byte
	Module               string            // the dotted name of the main module
	Path                 []string          // the module search path
	OmittedNativeModules []string          // dotted names of the native modules that were left out
	Omitted              map[string]string // the reason for each file or directory that was left out
	Warnings             []string
}

type collector struct {
	Config
	Contents
	declared   map[string]bool // the declared packages that were withheld from the installer
	totalBytes int64           // size of all files collected so far
}

// Collect reads a project and its dependencies, and installs the dependencies first if necessary.
func Collect(ctx context.Context, config Config) (*Contents, error) {
	if _, err := os.Stat(filepath.Join(config.Dir, config.Entry)); err != nil {
		return nil, fmt.Errorf("read the entry point: %w", err)
	}
	c := &collector{
		Config:   config,
		Contents: Contents{Files: map[string][]byte{}, Omitted: map[string]string{}},
		declared: map[string]bool{},
	}
	if err := c.addProject(); err != nil {
		return nil, err
	}
	if _, ok := c.Files[c.Entry]; !ok {
		return nil, fmt.Errorf("the entry point %s cannot be bundled: it must be a regular file inside the project", c.Entry)
	}
	c.resolveMainModule()
	if err := c.addDependencies(ctx); err != nil {
		return nil, err
	}
	if err := c.addLayers(ctx); err != nil {
		return nil, err
	}
	if err := c.replacePydantic(ctx); err != nil {
		return nil, err
	}
	if err := c.replacePsycopg2(ctx); err != nil {
		return nil, err
	}
	if err := c.addDistutils(ctx); err != nil {
		return nil, err
	}
	if err := c.addBoto3(ctx); err != nil {
		return nil, err
	}
	c.checkPythonVersion()
	c.addProjectMetadata()
	c.addFlaskInstanceFolder()
	c.convertWALDatabases()
	c.warnAboutOmissions()
	return &c.Contents, nil
}

// Reasons for leaving out a file, besides those of package selection.
const (
	reasonTooling       = "used only by development tools"
	reasonBadSymlink    = "link that is broken, circular or leaves the project"
	reasonSpecialFile   = "not a regular file"
	reasonNativeCode    = "native code"
	reasonReplicated    = "replaced by a replicated database"
	reasonHomeOrTempDir = "the app is directly in a home or temporary directory"
)

// omissionAdvice lists the reasons that get a warning, because the app may behave differently without the files.
var omissionAdvice = []struct{ reason, advice string }{
	{selection.Gitignored, "if the app needs one of these files, list it under include in perigee.toml; otherwise list it in .perigeeignore to silence this warning"},
	{selection.Credentials, "the app cannot read these files, so pass their values with secrets or [env] in perigee.toml"},
	{selection.BackupReason, selection.BackupAdvice},
	{reasonBadSymlink, "copy the link's target into the project if the app needs it"},
	{reasonHomeOrTempDir, "move the app to its own directory to deploy all of its files"},
}

// unsupportedPackages are popular packages without a fallback for their native modules.
var unsupportedPackages = []struct{ module, name, advice string }{
	{"PIL", "Pillow", advice.Container},
	{"numpy", "NumPy", advice.Container},
	{"asyncpg", "asyncpg", "use psycopg 3, which also supports asyncio, or " + advice.Container},
}

// optionalModulePattern matches the native modules whose packages are known to work without them.
var optionalModulePattern = regexp.MustCompile(`^(markupsafe|yaml|sqlalchemy)\.`)

const maxListedFiles = 12

// isTestFileOfPackage reports whether a file is in a directory of an installed package such as tests or SelfTest.
func isTestFileOfPackage(name string) bool {
	return isWithinDir(name, LibDir) && strings.Contains(strings.ToLower(path.Dir(name)), "test")
}

func (c *collector) warnAboutOmissions() {
	for _, o := range omissionAdvice {
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Omitted)), func(name string) bool { return c.Omitted[name] != o.reason })
		if o.reason == selection.Credentials {
			names = slices.DeleteFunc(names, isTestFileOfPackage)
		}
		if more := len(names) - maxListedFiles; more > 0 {
			names = append(names[:maxListedFiles], fmt.Sprintf("and %d more (see deploy --dry-run)", more))
		}
		if len(names) > 0 {
			c.warn("left out (%s): %s; %s", o.reason, strings.Join(names, ", "), o.advice)
		}
	}
	slices.Sort(c.OmittedNativeModules)
	c.OmittedNativeModules = slices.Compact(c.OmittedNativeModules)
	others := slices.DeleteFunc(slices.Clone(c.OmittedNativeModules), optionalModulePattern.MatchString)
	for _, p := range unsupportedPackages {
		before := len(others)
		if others = slices.DeleteFunc(others, func(module string) bool { return strings.HasPrefix(module, p.module+".") }); len(others) < before {
			c.warn("%s is not supported, because it needs native code, so code that uses it fails: %s", p.name, p.advice)
		}
	}
	if len(others) > 0 {
		c.warn("native modules are left out, so their packages work only if they have a pure Python fallback: %s; otherwise %s", strings.Join(others, ", "), advice.Container)
	}
}

func (c *collector) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// matchesAny reports whether a file name matches one of the lower-case patterns, ignoring case.
func matchesAny(patterns []string, name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // the patterns are valid constants
		return ok
	})
}

func exists(elem ...string) bool {
	_, err := os.Stat(filepath.Join(elem...))
	return err == nil
}

// isWithinDir reports whether a slash-separated path is dir or lies below it.
func isWithinDir(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}
