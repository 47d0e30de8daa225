package project

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/builder/credentials"
	"github.com/perigee-edge/perigee/internal/builder/selection"
	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// keyFileRules returns the ignore rules that keep key files out of the static files, and a warning that names them.
// Sites are often published from a working directory. A rule of .assetsignore takes precedence.
func (p *Project) keyFileRules() (rules string, warnings []string) {
	if p.staticDir == "" {
		return "", nil
	}

	// Packing reports the errors. Like packing, these rules ignore case.
	dir := filepath.Join(p.realDir, p.staticDir)
	text, _ := strict.ReadSource(filepath.Join(dir, ".assetsignore"))
	own, _ := gitignore.Parse("", "", strings.ToLower(string(text)))
	all, _ := gitignore.Parse("", "", strings.ToLower(string(text)+"\n.git\n"+p.staticIgnoreRules))

	var found []selection.Entry
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}

		isIgnored, _ := all.Match(strings.ToLower(name), e.IsDir())
		_, hasOwnRule := own.Match(strings.ToLower(name), e.IsDir())
		switch {
		case isIgnored && e.IsDir():
			return fs.SkipDir
		case !isIgnored && !hasOwnRule && credentials.IsKeyFile(filepath.Join(dir, name)):
			rules += ignoreRuleFor(name)
			found = append(found, selection.Entry{Name: name, Reason: selection.Credentials})
		}
		return nil
	})

	if len(found) == 0 {
		return "", nil
	}
	return rules, []string{"static files are left out: " + selection.Describe(found) + "; replace any key that an earlier deploy has published, " +
		"and list these files in " + filepath.Join(p.staticDir, ".assetsignore") + ", with a leading ! to publish one"}
}

// ignoreRuleFor returns a rule that matches exactly one path among the static files.
func ignoreRuleFor(name string) string {
	return "\n/" + globCharacterPattern.ReplaceAllString(name, `\$0`) + "\n"
}

// warnAboutBundledKeys names the key files among a program's inputs. They stay, because the program may need them.
func (p *Project) warnAboutBundledKeys(inputs []string) {
	for _, file := range inputs {
		name, _ := filepath.Rel(p.realDir, file) // cannot fail: both paths are absolute
		if !strings.Contains(name, "node_modules/") && credentials.IsKeyFile(file) {
			p.warn("%s is imported or included, so its credentials are stored unencrypted on the nodes: pass them with `perigee secret set` instead", name)
		}
	}
}
