package starters

import "strings"

// guestbook is the page /guests that the test adds to a starter with a server.
type guestbook struct {
	*app
	hasCounter bool
	needsHTTPS bool
	heading    string
	stored     []string // the names in the bucket
}

// addGuestbook copies the module that stores the guests into a directory of the project.
func addGuestbook(a *app, dir string) *guestbook {
	a.shell(`cp "$1" "$2"`, a.testdata("guestbook.ts"), dir)
	return &guestbook{app: a, hasCounter: true, heading: "First edition"}
}

// checkDeploys deploys the starter as it is, then with a bucket, and then after an edit of the page's source.
func (g *guestbook) checkDeploys(source string) {
	// Frameworks compare a form's Origin with the URL that they infer, so both schemes are checked.
	g.deploy()
	pages := []page{{URL: g.origin("https")}, g.form("https", "Zoë")}
	if !g.needsHTTPS {
		pages = append(pages, g.form("http", "Ada"))
	}
	g.browse(pages...)

	g.appendToManifest("env.GUESTS_URL = 'http://guests.state.internal/all'\n[state.guests]\n")
	g.deploy("--no-build")
	g.sign("Grace")

	g.edit(source, g.heading, "Second edition")
	g.heading = "Second edition"
	g.deploy()
	g.sign("Linus")
}

func (g *guestbook) checkOnV8() {
	g.prependToManifest("runtime = 'v8'\n")
	g.deploy("--no-build")
	g.sign("Edsger")
}

// checkInContainer asks for V8, and uses the container that the refusal offers instead.
func (g *guestbook) checkInContainer() {
	g.prependToManifest("runtime = 'v8'\n")
	g.savePrintedContainer(g.refusal("--no-build"))
	g.edit("perigee.toml", "runtime = 'v8'", "")
	g.deploy("--no-build")
	g.sign("Barbara")
}

// sign submits a name, and expects all earlier ones in the answer.
func (g *guestbook) sign(name string) {
	g.t.Helper()
	g.stored = append(g.stored, name)
	form := g.form("https", name)
	form.Output = strings.Join(g.stored, ", ")
	g.browse(form)
}

func (g *guestbook) form(scheme, name string) page {
	return page{URL: g.origin(scheme) + "/guests", Heading: g.heading, Counter: g.hasCounter, Name: name, Output: name}
}
