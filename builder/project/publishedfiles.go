package project

import (
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// Nobody has sorted the files of a project whose whole directory is published into public and private ones. This file
// keeps the private ones from visitors, for a site, a Worker's assets and a Vercel project alike.

var (
	databaseFilePattern = regexp.MustCompile(`(?i)\.(sqlite3?|db|sql|dump)(-wal|-journal|\.gz|\.zip|\.bak)?$`)
	authorFilePattern   = regexp.MustCompile(`(?i)(\.(sh|bash|zsh|bat|cmd|bak|old|orig|log)|~|(^|/)Makefile)$`)
	apacheLoginPattern  = regexp.MustCompile(`(?im)^\s*Require\s+(valid-user|user|group|ip)\b`)

	// namedFilePattern captures a path in a string, an attribute or url().
	namedFilePattern = regexp.MustCompile("[\"'`(=]([^\"'`()<>=?#\\s]+)")
)

// withholdPrivateFiles returns the selector of the static files without the server's code. It refuses the files about which
// only the author can decide.
func (p *Project) withholdPrivateFiles(s selection.Selector) (selection.Selector, error) {
	top := path.Clean(filepath.ToSlash(p.staticDir))
	mayHavePrivateFiles := top == "." || len(p.glob(top+"/**/.htaccess")) > 0
	if p.staticDir == "" || s.Use&selection.Public == 0 || !mayHavePrivateFiles {
		return s, nil
	}

	entries, err := bundle.WithManifestRules(s, p.Manifest, top).List(top)
	if err == nil {
		err = p.checkApacheLogins(entries)
	}
	if err != nil || top != "." {
		return s, err
	}

	loaded := p.filesOfPages(entries)
	serverCode := p.serverCode()
	runsPython := browserPythonPattern.Match(p.readOptional("index.html")) // such a page imports modules by name
	var published, withheld []string
	for _, e := range entries {
		isForBrowsers := loaded[e.Name] || (runsPython && source.IsPython(e.Name))
		isServerCode := serverCode[e.Name] || serverLanguagePattern.MatchString(e.Name)
		switch {
		case e.Reason != "" || e.Requested || e.Mode.IsDir():
		case isServerCode && !isForBrowsers:
			withheld = append(withheld, e.Name)
			s.Rules += "\n/" + globCharacterPattern.ReplaceAllString(e.Name, `\$0`)
		default:
			published = append(published, e.Name)
		}
	}
	if len(withheld) > 0 {
		p.warn("static files are left out, because they are the server's code and no page loads them: %s; to publish one, list it in %s with a leading !",
			selection.JoinNames(withheld), selection.IgnoreFile)
	}
	return s, p.checkPublishedFiles(s, published, loaded)
}

func (p *Project) checkApacheLogins(entries []selection.Entry) error {
	var logins []string
	for _, e := range entries {
		if path.Base(e.Name) == ".htaccess" && e.Reason != selection.Ignored && apacheLoginPattern.Match(p.readOptional(e.Name)) {
			logins = append(logins, e.Name)
		}
	}
	if len(logins) == 0 || p.Manifest.PasswordSecret != "" || p.isWritten("private") || p.options.Dev {
		return nil
	}
	return fmt.Errorf("the login in %s does not apply, so its pages would be public: set password_secret in %s for the whole site, "+
		"or list the protected files and .htaccess in %s", selection.JoinNames(logins), bundle.ManifestName, selection.IgnoreFile)
}

// checkPublishedFiles refuses databases, the author's own files, and local files. Some are meant for download, such as install.sh.
func (p *Project) checkPublishedFiles(s selection.Selector, published []string, loaded map[string]bool) error {
	if p.options.Dev {
		return nil
	}

	isLocal := p.localFileTest(s)
	for _, kind := range []struct {
		name    string
		matches func(string) bool
	}{
		{"a database", databaseFilePattern.MatchString},
		{"shell scripts, logs or old copies", authorFilePattern.MatchString},
		{"files that Git ignores and no page loads", func(name string) bool { return isLocal(name) && !loaded[name] }},
	} {
		names := slices.DeleteFunc(slices.Clone(published), func(name string) bool { return !kind.matches(name) })
		if len(names) > 0 {
			return fmt.Errorf("the site would publish %s (%s): list each file in %s, with a leading ! if it is public",
				kind.name, selection.JoinNames(names), selection.IgnoreFile)
		}
	}
	return nil
}

// localFileTest recognizes the files that Vercel would not have found in the repository. They are selected only if the
// project has a build, which may have written them.
func (p *Project) localFileTest(s selection.Selector) func(name string) bool {
	var ignored []selection.Entry
	if p.jsRuntimeConfig.Vercel != nil && !p.isWritten("files") && s.Use&selection.Tracked == 0 {
		s.Use |= selection.Tracked
		entries, _ := s.List(".") // the same files have just been listed
		ignored = slices.DeleteFunc(entries, func(e selection.Entry) bool { return e.Reason != selection.Gitignored })
	}
	return func(name string) bool {
		return slices.ContainsFunc(ignored, func(e selection.Entry) bool { return strings.HasPrefix(name+"/", e.Name+"/") })
	}
}

// serverCode returns the scripts and JSON files of the program, and those of a server that does not run beside Vercel's functions.
func (p *Project) serverCode() map[string]bool {
	code := map[string]bool{}
	if p.jsRuntimeConfig.Vercel != nil {
		pkg, _ := p.readPackage() // detection has reported the error
		if server := p.findServerFile(pkg, p.platform.Functions); server != "" {
			code = p.followNames([]string{filepath.ToSlash(server)}, p.importedFile)
		}
	}

	for _, file := range p.Inputs {
		name, _ := filepath.Rel(p.realDir, file) // a generated module has no name, and is no file
		if isScriptOrJSON(name) {
			code[filepath.ToSlash(name)] = true
		}
	}
	return code
}

func isScriptOrJSON(name string) bool { return source.IsJavaScript(name) || path.Ext(name) == ".json" }

// importedFile resolves a relative import.
func (p *Project) importedFile(from, specifier string) []string {
	if !strings.HasPrefix(specifier, ".") {
		return nil
	}

	name := path.Join(path.Dir(from), specifier)
	if script := p.findScript(name); script != "" {
		return []string{filepath.ToSlash(script)}
	}
	return slices.DeleteFunc([]string{name, name + ".json"}, func(name string) bool { return !isScriptOrJSON(name) })
}

// filesOfPages returns the published pages, and the files that they name directly or through scripts and styles.
func (p *Project) filesOfPages(entries []selection.Entry) map[string]bool {
	var pages []string
	isPublished := map[string]bool{}
	for _, e := range entries {
		isPublished[e.Name] = e.Reason == ""
		if e.Reason == "" && pagePattern.MatchString(e.Name) {
			pages = append(pages, e.Name)
		}
	}

	return p.followNames(pages, func(from, target string) []string {
		names := []string{path.Join("/", path.Dir(from), target)[1:]}
		isImport := strings.HasPrefix(target, ".") && source.IsJavaScript(target)
		if path.IsAbs(target) || (source.IsJavaScript(from) && !isImport) { // a script's URLs are relative to its page
			names = append(names, path.Join("/", target)[1:])
		}
		return slices.DeleteFunc(names, func(name string) bool { return !isPublished[name] })
	})
}

// followNames returns the files in queue, and all that resolve finds from the paths in their text.
func (p *Project) followNames(queue []string, resolve func(from, target string) []string) map[string]bool {
	found := map[string]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if found[name] {
			continue
		}
		found[name] = true

		if pagePattern.MatchString(name) || source.IsJavaScript(name) || path.Ext(name) == ".css" {
			text, _ := p.readStatic(name) // an unreadable file names nothing
			for _, match := range namedFilePattern.FindAllSubmatch(text, -1) {
				queue = append(queue, resolve(name, string(match[1]))...)
			}
		}
	}
	return found
}
