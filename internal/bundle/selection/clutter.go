package selection

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Reasons for leaving out the files of tools.
const (
	VersionControl = "version control history contains everything ever committed"
	desktopFile    = "file manager metadata can reveal the names of other files"
	downloadMark   = "Windows records the URL of a download in such a file"
	editorFile     = "editor files can contain settings or earlier versions of the text"
)

// DownloadMarkPattern matches the stream Zone.Identifier of NTFS, which becomes a file of its own when a download is copied
// into WSL. Windows shows the colon in that name as U+F03A.
const DownloadMarkPattern = "*[:\uf03a]zone.identifier"

// clutter lists the files of tools, and the uses that leave them out at any depth. Other dotfiles can be static files,
// because paths such as /.well-known/ are meant to be public.
var clutter = []struct {
	reason string
	uses   Use
	names  patterns
}{
	{VersionControl, Public | Mounted | Python | Image, strings.Fields(".git .hg .svn .jj")},
	{VersionControl, Public | Mounted | Python, patterns{".bzr"}},
	{desktopFile, Public | Mounted | Image, patterns{".ds_store"}},
	{desktopFile, Public | Mounted, strings.Fields("._* .appledouble .spotlight-v100 .trashes __macosx thumbs.db desktop.ini")},
	{downloadMark, Public | Mounted | Included | Image, patterns{DownloadMarkPattern}},
	{editorFile, Public | Mounted, strings.Fields(".idea .vscode .*.sw[a-p]")},
	{Unwanted, Public, patterns{IgnoreFile}}, // it names the private files
}

func (s Selector) clutterReason(file string) string {
	for _, c := range clutter {
		if s.is(c.uses) && c.names.match(file) {
			return c.reason
		}
	}

	// A site may keep résumés under that name.
	if s.is(Public|Mounted) && (patterns{"cvs"}).match(file) && exists(file, "Entries") {
		return VersionControl
	}
	return ""
}

// patterns are in lower case, and match the last element of a path in any case.
type patterns []string

func (p patterns) match(file string) bool {
	name := strings.ToLower(filepath.Base(file))
	return slices.ContainsFunc(p, func(pattern string) bool {
		ok, _ := path.Match(pattern, name) // the patterns are valid constants
		return ok
	})
}
