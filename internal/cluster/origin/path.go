package origin

import (
	"net/url"
	"strings"
)

// KeepRawPath makes u.RequestURI return the path as it was written. Browsers and fetch leave | and ^ unescaped. Package
// url escapes such a path again from its decoded form, which turns %2F into a slash and so names another resource.
func KeepRawPath(u *url.URL) {
	raw := u.RawPath
	if !strings.ContainsAny(raw, "|^") {
		return
	}
	u.RawPath = pathEscaper.Replace(raw)
	if u.EscapedPath() == u.RawPath && !strings.HasPrefix(raw, "//") { // an opaque // would be taken for a host
		u.Opaque = raw
	}
}

var pathEscaper = strings.NewReplacer("|", "%7C", "^", "%5E")
