package starters

import (
	"os"
	"regexp"
	"strings"
)

const (
	svelteCLI    = "npx -y sv@0.17.1"
	npmInstall   = "\ncd $NAME && npm install --no-audit --no-fund"
	generateNest = "npx -y @nestjs/cli@12.0.15 new $NAME --package-manager npm --skip-git --skip-install --skip-skills"
)

var javaScriptStarters = []starter{
	{
		name:     "vite",
		generate: "npx -y create-vite@9.4.1 $NAME --template react-ts --no-interactive --no-immediate" + npmInstall,
		check:    checkVite,
	},
	{
		name:     "sveltekit",
		generate: svelteCLI + " create $NAME --template minimal --types ts --no-add-ons --no-install" + npmInstall,
		check:    checkSvelteKit,
	},
	{
		name:     "tanstack",
		generate: "npx -y @tanstack/cli@0.71.0 create $NAME --framework React --blank --no-install --no-toolchain --no-git --no-intent --yes" + npmInstall,
		check:    checkTanStack,
	},
	{
		name:     "next",
		generate: "npx -y create-next-app@16.4.3 $NAME --yes --no-tailwind --no-eslint --use-npm --skip-install --disable-git --no-agent-feedback" + npmInstall,
		check:    checkNext,
	},
	{name: "nest", generate: generateNest + " --no-observe" + npmInstall, check: checkNest},
	{name: "nest-observe", generate: generateNest + npmInstall, check: checkNestWithObserve},
	{name: "nuxt", check: checkNuxt},
	{name: "astro", check: checkAstro},
	{name: "astro-server", check: checkAstroServer},
	{name: "astro-node", check: checkAstroWithAdapter},
	{name: "react-router", check: checkReactRouter},
}

func checkVite(a *app) {
	a.edit("src/App.tsx", "Get started", "First edition")
	checkSite(a, "src/App.tsx")
}

func checkAstro(a *app) {
	checkSite(a, "src/pages/guests.astro")
}

// checkSite deploys a starter without a server, before and after an edit of the page /guests.
func checkSite(a *app, source string) {
	home := a.origin("https")
	a.deploy()
	a.browse(page{URL: home}, page{URL: home + "/guests", Heading: "First edition", Counter: true})

	a.edit(source, "First edition", "Second edition")
	a.deploy()
	a.browse(page{URL: home + "/guests", Heading: "Second edition", Counter: true})
}

func checkSvelteKit(a *app) {
	g := addGuestbook(a, "src/routes/guests")
	a.runPrintedCommand(a.refusal())
	g.checkDeploys("src/routes/guests/+page.svelte")
	g.checkInContainer()
}

func checkTanStack(a *app) {
	g := addGuestbook(a, "src")
	g.checkDeploys("src/routes/guests.tsx")
	g.checkOnV8()
}

func checkNext(a *app) {
	// The build would download the fonts.
	a.edit("app/layout.tsx", `import .*next/font/google";|const geist[^;]*;| className=\{.*\}`, "")
	g := addGuestbook(a, "app/guests")
	a.savePrintedContainer(a.refusal())
	g.checkDeploys("app/guests/page.tsx")
}

func checkNest(a *app) {
	addNestGuestbook(a).checkDeploys("src/guests.controller.ts")
}

// checkNestWithObserve has the generator's default telemetry agent, which needs a thread. It reports to the app itself.
func checkNestWithObserve(a *app) {
	a.edit("src/app.module.ts", "serviceId:", "endpoint: 'http://127.0.0.1:' + process.env.PORT, $0")
	must(a.t, os.CopyFS(a.dir, os.DirFS(a.testdata("nest"))))
	g := addNestGuestbook(a)
	a.savePrintedContainer(a.refusal())
	g.checkDeploys("src/guests.controller.ts")
}

func addNestGuestbook(a *app) *guestbook {
	a.edit("src/app.module.ts", `\A`, "import { GuestsController } from './guests.controller.js';\n")
	a.edit("src/app.module.ts", `\[AppController`, "$0, GuestsController")
	g := addGuestbook(a, "src")
	g.hasCounter = false
	return g
}

func checkNuxt(a *app) {
	a.edit("app/app.vue", "NuxtWelcome", "NuxtPage")
	g := addGuestbook(a, "server")
	g.checkDeploys("app/pages/guests.vue")
	g.checkInContainer()
}

// checkAstroServer adds a form to the static starter, which then cannot be built without an adapter.
func checkAstroServer(a *app) {
	g := addAstroGuestbook(a)
	a.runPrintedCommand(a.refusal())
	g.checkDeploys("src/pages/guests.astro")
	g.checkInContainer()
}

// checkAstroWithAdapter expects the project of `npm create astro -- --add node`.
func checkAstroWithAdapter(a *app) {
	must(a.t, os.CopyFS(a.dir, os.DirFS(a.testdata("astro-server"))))
	addAstroGuestbook(a).checkDeploys("src/pages/guests.astro")
}

func addAstroGuestbook(a *app) *guestbook {
	g := addGuestbook(a, "src")
	g.needsHTTPS = true // as on Node.js, a form over HTTP needs its host in security.allowedDomains
	return g
}

func checkReactRouter(a *app) {
	// The browser would download the fonts.
	a.edit("app/root.tsx", `(?s)export const links.*?\n\];`, "")
	a.edit("app/routes.ts", `\)\]`, `), { path: "guests", file: "routes/guests.tsx" }]`)
	g := addGuestbook(a, "app")
	g.checkDeploys("app/routes/guests.tsx")
	g.checkOnV8()
}

var (
	printedCommand  = regexp.MustCompile(`(?m)^[ \t]+np[mx] .*`)
	printedManifest = regexp.MustCompile(`(?m)(^    [\w.]+ = .*\n)+`)
)

func (a *app) runPrintedCommand(message string) {
	a.t.Helper()
	commands := printedCommand.FindAllString(message, -1)
	if len(commands) != 1 {
		a.t.Fatalf("the message must have one command: got %q", commands)
	}

	// npx would ask before it downloads the latest release.
	a.shell(strings.Replace(commands[0], "npx sv", svelteCLI, 1))
}

func (a *app) savePrintedContainer(message string) {
	a.t.Helper()
	manifest := printedManifest.FindString(message)
	if !strings.Contains(manifest, "container.image") {
		a.t.Fatal("the message has no manifest of a container")
	}
	a.prependToManifest(manifest)
	a.useLocalImage("node")
}
