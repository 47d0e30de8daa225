package project

import (
	"fmt"
	"path"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/selection"
)

// Nobody has sorted a page folder's files into public and private ones. This file checks the selection in both directions.

var (
	databaseFilePattern = regexp.MustCompile(`(?i)\.(sqlite3?|db|sql|dump)(-wal|-journal|\.gz|\.zip|\.bak)?$`)
	authorFilePattern   = regexp.MustCompile(`(?i)(\.(sh|bash|zsh|bat|cmd|bak|old|orig|log)|~|(^|/)Makefile)$`)
	apacheLoginPattern  = regexp.MustCompile(`(?im)^\s*Require\s+(valid-user|user|group)\b`)
	pagePattern         = regexp.MustCompile(`(?i)\.html?$`)
	loadedFilePattern   = regexp.MustCompile(`(?i)<!--(?s:.*?)-->|<(?:script|link|img)\b[^>]*?\s(?:src|href)=["']?([^"'\s>?#]+)`)
)

// checkPageFiles refuses a page folder that would publish private files, or lack those that its pages load.
func (p *Project) checkPageFiles() error {
	entries, err := p.pageFolderSelector().List(".")
	if err != nil {
		return err
	}
	if err := p.checkPrivateFiles(entries); err != nil {
		return err
	}
	return p.checkLoadedFiles(entries)
}

func (p *Project) checkPrivateFiles(entries []selection.Entry) error {
	var databases, authorFiles, logins []string
	for _, e := range entries {
		isPublishedByDefault := e.Reason == "" && !e.Requested && !e.Mode.IsDir()
		isApacheConfig := path.Base(e.Name) == ".htaccess" && e.Reason != selection.Ignored
		switch {
		case isPublishedByDefault && databaseFilePattern.MatchString(e.Name):
			databases = append(databases, e.Name)
		case isPublishedByDefault && authorFilePattern.MatchString(e.Name):
			authorFiles = append(authorFiles, e.Name)
		case isApacheConfig && apacheLoginPattern.Match(p.readOptional(e.Name)):
			logins = append(logins, e.Name)
		}
	}

	if len(databases) > 0 {
		return fmt.Errorf("the site would publish a database (%s): list each file in %s, with a leading ! if it is public",
			selection.JoinNames(databases), selection.IgnoreFile)
	}
	if len(logins) > 0 && p.Manifest.PasswordSecret == "" {
		return fmt.Errorf("the login in %s does not apply, so its pages would be public: set password_secret in %s for the whole site, "+
			"or list the protected files and .htaccess in %s", selection.JoinNames(logins), bundle.ManifestName, selection.IgnoreFile)
	}

	if len(authorFiles) > 0 { // some are meant for download, such as install.sh
		p.warn("the site publishes shell scripts, logs or old copies (%s): list each file in %s, with a leading ! if it is public",
			selection.JoinNames(authorFiles), selection.IgnoreFile)
	}
	return nil
}

// checkLoadedFiles looks for the files that are left out only because of their place: packages, and what Git ignores.
func (p *Project) checkLoadedFiles(entries []selection.Entry) error {
	var pages []string
	steps := map[string]string{} // by the name of what is left out
	for _, e := range entries {
		switch {
		case e.Reason == "" && pagePattern.MatchString(e.Name):
			pages = append(pages, e.Name)
		case e.Reason == selection.Gitignored:
			steps[e.Name] = fmt.Sprintf("Git ignores it: add the line !/%s to %s, or omit the ! if it is private", e.Name, selection.IgnoreFile)
		case e.Reason == selection.Unwanted && path.Base(e.Name) == "node_modules":
			steps[e.Name] = "it is in a package: copy it out of node_modules, and load the copy"
		}
	}
	if len(steps) == 0 {
		return nil
	}

	for _, page := range pages {
		for _, file := range p.filesLoadedBy(page) {
			for name := file; name != "."; name = path.Dir(name) {
				if steps[name] != "" {
					return fmt.Errorf("%s loads %s, which is not published because %s", page, file, steps[name])
				}
			}
		}
	}
	return nil
}

// filesLoadedBy returns the project's files that a page names as scripts, styles or images.
func (p *Project) filesLoadedBy(page string) (files []string) {
	for _, m := range loadedFilePattern.FindAllSubmatch(p.readOptional(page), -1) {
		switch target := string(m[1]); {
		case target == "": // a comment
		case path.IsAbs(target):
			files = append(files, path.Clean(target)[1:])
		default:
			files = append(files, path.Join("/", path.Dir(page), target)[1:])
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return !exists(p.Dir, file) })
}
