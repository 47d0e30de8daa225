package bundle

import (
	"fmt"
	"path"
	"strings"
)

// excludedNames lists the names omitted from the static files at any depth. Sites are often published from a working
// directory, and every bundled file can be requested. Other dotfiles are included, because paths such as /.well-known/
// are meant to be public.
var excludedNames = []struct{ why, names string }{
	{"version control history contains everything ever committed", ".git .hg .svn .bzr .jj CVS"},
	{"such files may contain passwords and keys: use `secrets` in the manifest, or `env` for values that are not secret", ".env .env.* .dev.vars .dev.vars.* .netrc .npmrc .pypirc .htpasswd .git-credentials .ssh .gnupg .aws .azure .kube .docker"},
	{"file manager metadata can reveal the names of other files", ".DS_Store ._* .AppleDouble .Spotlight-V100 .Trashes __MACOSX Thumbs.db desktop.ini"},
	{"editor files can contain settings or earlier versions of the text", ".idea .vscode .*.sw[a-p]"},
}

// exclusionReason returns why a file or directory name is excluded, or "" if it is not.
func exclusionReason(name string) string {
	for _, e := range excludedNames {
		for pattern := range strings.FieldsSeq(e.names) {
			if ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(name)); ok {
				return e.why
			}
		}
	}
	return ""
}

// exclusion summarizes the paths excluded for one reason.
type exclusion struct {
	reason, firstPath string
	otherCount        int
}

// recordExclusion records an excluded path.
func (p *packer) recordExclusion(at, why string) {
	for i := range p.exclusions {
		if p.exclusions[i].reason == why {
			p.exclusions[i].otherCount++
			return
		}
	}
	p.exclusions = append(p.exclusions, exclusion{reason: why, firstPath: at})
}

// String returns the note shown to the user.
func (l exclusion) String() string {
	if l.otherCount > 0 {
		return fmt.Sprintf("%s and %d more like it are left out: %s", l.firstPath, l.otherCount, l.reason)
	}
	return fmt.Sprintf("%s is left out: %s", l.firstPath, l.reason)
}
