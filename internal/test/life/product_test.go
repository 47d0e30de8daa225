//go:build linux

package life

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/lab"
)

const (
	club, box = "club", "box" // the public functions; the club also calls "prices", which runs on V8
	secret    = "secret"

	// paymentTime is so long that a payment is always between its charge and its record.
	paymentTime = 2 * time.Second
	// gossipTime is how long gateways may take to learn that a rollout has finished.
	gossipTime = 2 * time.Second
)

// product is the app in testdata, with the outside services that it needs.
type product struct {
	r          *run
	paymentAPI string
	s3Endpoint string
	versions   int
	live       map[string]string // the versions of club, box and secret

	// These are false if the test runs a release without the feature.
	hasWorkflows, hasTenants bool
}

func newProduct(r *run) *product {
	p := &product{r: r, live: map[string]string{}}
	r.must(os.CopyFS(r.dir, os.DirFS("testdata")))
	host, err := r.lab.Node("services", "fra")
	r.must(err)
	p.paymentAPI = p.serve(host, 8000, http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		r.journal.charge(path.Base(q.URL.Path))
		backoff.Sleep(q.Context(), paymentTime)
	}))
	target, err := url.Parse(r.s3.Endpoint)
	r.must(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // nodes die during uploads
	p.s3Endpoint = p.serve(host, 9000, proxy)

	socket := filepath.Join(host.Dir, "socket")
	r.must(host.Start("sandbox", "--development", "--dir", filepath.Join(host.Dir, "layers"), "--socket", socket))
	r.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_ = host.Stop(ctx) // the lab kills it otherwise
	})
	r.await("the sandbox service", func() error {
		_, err := host.Exec(r.ctx, "sandbox", "--check", "--socket", socket)
		return err
	})
	r.fleet.settings = fmt.Sprintf(`memory = "1GiB"
geo_databases = [%q]
outbound_allow = [%q]
containers.socket = %q
s3_services = [{ name = "vault", region = "fra", endpoint = %q, bucket = %q, prefix = %q, credentials = %q }]`,
		r.internet.GeoDatabase, strings.TrimPrefix(p.paymentAPI, "http://"), socket, p.s3Endpoint, r.s3.Bucket, p.backupPrefix(), r.s3.Credentials)
	return p
}

func (p *product) backupPrefix() string { return filepath.Base(p.r.dir) }

// serve runs a server until the test ends, and returns its URL.
func (p *product) serve(host *lab.Node, port uint16, handler http.Handler) string {
	addr := netip.AddrPortFrom(host.Addr(), port).String()
	listener, err := host.Listen(addr)
	p.r.must(err)
	server := &http.Server{Handler: handler}
	p.r.tasks.Go(func() { server.Serve(listener) })
	p.r.t.Cleanup(func() { server.Close() })
	return "http://" + addr
}

func (p *product) install() {
	p.r.perigee("deploy", "../prices", "--timeout", commandTime.String()) // this may compile the engine
	p.moveToV8("prices")
	p.hasWorkflows = strings.Contains(p.r.perigee("--help"), "Workflows")
	sqlHelp, _ := p.r.tryOn(p.r.fleet.console(), "sql", "--help") // early releases lack the command
	p.hasTenants = strings.Contains(sqlHelp, "tenant")
	p.writeManifest(club)
	p.finishRollout(secret, p.setSecret("--dir", "../club"))
	p.release(club)
	p.release(box)
	p.r.perigee("backup", "enable", "vault")
}

// moveToV8 changes the runtime of a deployed function, unless the test runs a release that has no V8.
func (p *product) moveToV8(function string) {
	if !strings.Contains(p.r.perigee("--help"), "workerd") {
		return
	}

	file := filepath.Join(p.r.dir, function, "perigee.toml")
	manifest, err := os.ReadFile(file)
	p.r.must(err)
	p.r.must(os.WriteFile(file, append(manifest, "runtime = 'v8'\n"...), 0o600))
	p.r.perigee("deploy", "../"+function, "--timeout", patience.String())
}

func (p *product) release(function string) { p.finishRollout(function, p.deploy(function)) }

// deploy returns the version that the new revision reports.
func (p *product) deploy(function string, flags ...string) string {
	version := p.writeManifest(function)
	p.r.perigee(append([]string{"deploy", "../" + function, "--timeout", patience.String()}, flags...)...)
	return version
}

func (p *product) writeManifest(function string) (version string) {
	version = p.nextVersion(function)
	text := fmt.Sprintf("env.VERSION = %q\n", version)
	if function == club {
		text += fmt.Sprintf("env.PAYMENT_API = %q\noutbound = [%[1]q]\nsecrets = ['SECRET']\n", p.paymentAPI)
		if p.hasTenants {
			text += "sql.branches = { binding = 'BRANCHES', migrations = 'migrations', many = true }\n"
		}
		if !p.hasWorkflows {
			text += "wrangler.ignore = ['SIGNUPS']\n"
		}
	} else {
		// One replica serves, and another only stores the image. Later revisions start more slowly, so that the first one
		// would be ready sooner after a restart.
		text += fmt.Sprintf("name = 'box'\ncontainer.image = %q\nplacement.warm = { fra = 1 }\nenv.START_TIME = '%ds'\n", p.r.image, 3*oneIf(p.live[box] != ""))
		text += "placement.on_unsatisfiable = 'degrade'\n" // an event may have removed the last node in Frankfurt
	}
	p.r.must(os.WriteFile(filepath.Join(p.r.dir, function, "perigee.toml"), []byte(text), 0o600))
	return version
}

// setSecret returns the new value.
func (p *product) setSecret(flags ...string) string {
	value := p.nextVersion(secret)
	p.r.fleet.shell(p.r.fleet.console(), "echo "+value+` | "$@"`, append([]string{p.r.program, "secret", "set", club, "SECRET"}, flags...)...)
	return value
}

func (p *product) nextVersion(subject string) string {
	p.versions++
	return fmt.Sprintf("%s-%d", subject, p.versions)
}

// finishRollout notes that the version before this one must no longer answer.
func (p *product) finishRollout(subject, version string) {
	p.retire(p.live[subject])
	p.live[subject] = version
}

func (p *product) retire(version string) {
	p.r.journal.setReplaced(version, time.Now().Add(allowing(gossipTime)))
}
