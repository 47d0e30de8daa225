package bundle

import (
	"fmt"
	"path"
	"strings"
)

// excluded are names that no bundle has, wherever they are below its files: sites are often made of a folder that
// people work in, and whatever is in a bundle can be asked for. All others go out, those with a dot too:
// /.well-known/ is for the public.
var excluded = []struct{ why, names string }{
	{"the history of a repository has all that was ever in it", ".git .hg .svn .bzr .jj CVS"},
	{"it holds passwords and keys: give the function `secrets`, or `env` for what anybody may read", ".env .env.* .dev.vars .dev.vars.* .netrc .npmrc .pypirc .htpasswd .git-credentials .ssh .gnupg .aws .azure .kube .docker"},
	{"file managers leave it, with the names of other files", ".DS_Store ._* .AppleDouble .Spotlight-V100 .Trashes __MACOSX Thumbs.db desktop.ini"},
	{"editors leave it, with settings or earlier text", ".idea .vscode .*.sw[a-p]"},
}

// whyExcluded returns why a file or directory of that name is left out; "" = it is not.
func whyExcluded(name string) string {
	for _, e := range excluded {
		for pattern := range strings.FieldsSeq(e.names) {
			if ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(name)); ok {
				return e.why
			}
		}
	}
	return ""
}

// leftOut counts what was left out for one reason.
type leftOut struct {
	why, first string
	more       int
}

// note counts a path that is left out.
func (p *packer) note(at, why string) {
	for i := range p.left {
		if p.left[i].why == why {
			p.left[i].more++
			return
		}
	}
	p.left = append(p.left, leftOut{why: why, first: at})
}

// String tells people.
func (l leftOut) String() string {
	if l.more > 0 {
		return fmt.Sprintf("%s and %d more like it are left out: %s", l.first, l.more, l.why)
	}
	return fmt.Sprintf("%s is left out: %s", l.first, l.why)
}
