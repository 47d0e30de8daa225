// Package pagecheck loads a web page as a browser would on a first visit, and finds redirect loops and missing scripts and
// style sheets. It runs no script. It reports only what is certain: an error, a refusal or a timeout is no fault.
package pagecheck

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path"
	"slices"
	"strings"
)

// MaxBody is how much of a response is read, before and after decompression.
const MaxBody = 2 << 20

const (
	maxRedirects = 20 // as in browsers; a repeated address proves nothing, because the server's state may have changed
	maxFiles     = 200
)

// platformPrefixes are reserved by hosts and CDNs. One that is in front of the site serves their files without asking it.
var platformPrefixes = []string{"/cdn-cgi/", "/_vercel/", "/.netlify/"}

// Site answers the requests of a visit. It gets only HTTPS requests, and only for the addresses that it serves.
type Site interface {
	http.RoundTripper
	Serves(*url.URL) bool

	// Replaces reports whether the author has put one other page in place of both a page and its file, as for maintenance.
	Replaces(page, file *url.URL) bool
}

// Report is the result of a visit.
type Report struct {
	Faults     []Fault
	Conclusive bool // false if an error or a loop may have hidden further faults
}

// Fault is a redirect loop or a missing file.
type Fault struct {
	Text     string // names the address without its query, which may hold a token
	Optional bool   // the page probably works without the file, or gets it from elsewhere

	file string // the file's name without a hash; "" for the page itself
}

// Serious returns the faults that are not optional.
func (r Report) Serious() []Fault {
	return slices.DeleteFunc(slices.Clone(r.Faults), func(f Fault) bool { return f.Optional })
}

// Without returns the serious faults that an earlier visit did not find. Each of its faults excuses only one.
func (r Report) Without(earlier Report) []Fault {
	faults := r.Serious()
	for _, known := range earlier.Serious() {
		if i := slices.IndexFunc(faults, func(f Fault) bool { return f.file == known.file }); i >= 0 {
			faults = slices.Delete(faults, i, i+1)
		}
	}
	return faults
}

// Visit requests a page, and then its files one after another.
func Visit(ctx context.Context, site Site, page *url.URL) Report {
	jar, _ := cookiejar.New(nil) // it never fails
	v := &visit{site: site, report: Report{Conclusive: true}}
	v.client = http.Client{Transport: site, Jar: jar, CheckRedirect: v.checkRedirect}

	resp := v.get(ctx, page, "", http.Header{
		"Accept":         {"text/html,application/xhtml+xml,*/*;q=0.8"},
		"Sec-Fetch-Dest": {"document"},
		"Sec-Fetch-Mode": {"navigate"},
		"Sec-Fetch-Site": {"none"},
	})
	if resp == nil {
		v.report.Conclusive = false
		return v.report
	}

	page = resp.Request.URL
	requested := map[string]bool{}
	for _, f := range namedFiles(readHTML(resp), page) {
		if v.admit(f.url) && !requested[f.url.String()] && len(requested) < maxFiles {
			requested[f.url.String()] = true
			v.checkFile(ctx, f, page)
		}
	}
	return v.report
}

// MayLeadToPage reports whether a response is a redirect or HTML.
func MayLeadToPage(status int, h http.Header) bool {
	return (status/100 == 3 && h.Get("Location") != "") || isHTML(status, h)
}

type visit struct {
	site   Site
	client http.Client
	report Report
}

// admit normalizes an address, and reports whether the site serves it. Gateways redirect plain HTTP to HTTPS.
func (v *visit) admit(u *url.URL) bool {
	if u.Scheme != "http" && u.Scheme != "https" {
		return false
	}

	u.Scheme, u.Fragment = "https", ""
	u.Host = strings.TrimSuffix(strings.ToLower(u.Host), ":443")
	u.RawQuery = strings.ReplaceAll(u.RawQuery, " ", "%20")
	if u.Path == "" {
		u.Path = "/"
	}
	return u.Port() == "" && v.site.Serves(u)
}

var errLoop = errors.New("redirect loop")

func (v *visit) checkRedirect(next *http.Request, earlier []*http.Request) error {
	switch {
	case !v.admit(next.URL):
		return http.ErrUseLastResponse
	case !jarKeepsCookies(next.Response):
		return errors.New("a browser would send other cookies")
	case len(earlier) > maxRedirects:
		return errLoop
	}
	return nil
}

// jarKeepsCookies reports whether the cookies of a response return unchanged. Unlike browsers, net/http drops a value such
// as JSON, and puts quotes around one with a space or a comma.
func jarKeepsCookies(resp *http.Response) bool {
	cookies := resp.Cookies()
	getsQuotes := func(c *http.Cookie) bool { return !c.Quoted && strings.ContainsAny(c.Value, " ,") }
	return len(cookies) == len(resp.Header["Set-Cookie"]) && !slices.ContainsFunc(cookies, getsQuotes)
}

// get follows redirects within the site. It returns nil after a loop, which it reports under the name file, or an error.
func (v *visit) get(ctx context.Context, u *url.URL, file string, h http.Header) *http.Response {
	h.Set("Accept-Language", "en-US,en;q=0.9")
	resp, err := v.client.Do((&http.Request{Method: http.MethodGet, URL: u, Header: h}).WithContext(ctx))

	switch {
	case errors.Is(err, errLoop):
		text := withoutQuery(u) + " redirects in a loop"
		if last := withoutQuery(resp.Request.URL); last != withoutQuery(u) {
			text += " through " + last
		}
		v.report.Faults = append(v.report.Faults, Fault{Text: text, file: file})
	case err != nil:
		v.report.Conclusive = false
	case resp.StatusCode >= http.StatusInternalServerError || resp.StatusCode == http.StatusTooManyRequests:
		resp.Body.Close()
		v.report.Conclusive = false
	default:
		return resp
	}
	return nil
}

func (v *visit) checkFile(ctx context.Context, f namedFile, page *url.URL) {
	relation := "same-origin"
	if f.url.Host != page.Host {
		relation = "cross-site"
	}
	name := nameWithoutHash(f.url.Path)
	resp := v.get(ctx, f.url, name, http.Header{
		"Accept":         {f.kind.accept},
		"Referer":        {page.String()},
		"Sec-Fetch-Dest": {f.kind.destination},
		"Sec-Fetch-Mode": {"no-cors"},
		"Sec-Fetch-Site": {relation},
	})
	if resp == nil {
		return
	}

	// The media type alone proves nothing, because browsers run a script that a server labels as HTML. After a redirect, HTML
	// may be a login page.
	isMarkup := strings.HasPrefix(strings.TrimLeft(readHTML(resp), "\ufeff \t\r\n"), "<")
	wasRedirected := resp.Request.Response != nil

	var symptom string
	switch {
	case resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusGone:
		symptom = fmt.Sprint("status ", resp.StatusCode)
	case isMarkup && !wasRedirected && !v.site.Replaces(page, f.url):
		symptom = "the response is an HTML page"
	default:
		return
	}
	text := fmt.Sprintf("the %s %s is missing (%s)", f.kind.noun, withoutQuery(f.url), symptom)
	isOptional := slices.ContainsFunc(platformPrefixes, func(prefix string) bool { return strings.HasPrefix(f.url.Path, prefix) })
	v.report.Faults = append(v.report.Faults, Fault{Text: text, Optional: isOptional, file: name})
}

func isHTML(status int, h http.Header) bool {
	return status == http.StatusOK && strings.HasPrefix(strings.ToLower(h.Get("Content-Type")), "text/html")
}

// readHTML closes a response. It returns as much of the body as it can read, or "" if that is not HTML.
func readHTML(resp *http.Response) string {
	defer resp.Body.Close()
	if !isHTML(resp.StatusCode, resp.Header) {
		return ""
	}

	// The request offers no compression, but some servers have only compressed files.
	var body io.Reader = resp.Body
	switch strings.ToLower(resp.Header.Get("Content-Encoding")) {
	case "", "identity":
	case "gzip":
		unzipped, err := gzip.NewReader(body)
		if err != nil {
			return ""
		}
		body = unzipped
	default:
		return ""
	}

	text, _ := io.ReadAll(io.LimitReader(body, MaxBody)) // a browser also uses the start of an incomplete page
	return string(text)
}

// nameWithoutHash returns what identifies a file across builds: "index.js" for /assets/index-BxK3mQpa.js.
func nameWithoutHash(urlPath string) string {
	name := path.Base(urlPath)
	if i := strings.IndexAny(name, "-."); i > 0 {
		return name[:i] + path.Ext(name)
	}
	return name
}

func withoutQuery(u *url.URL) string { return fmt.Sprintf("https://%s%.200s", u.Host, u.EscapedPath()) }
