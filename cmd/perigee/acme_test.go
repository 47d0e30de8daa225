package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/test/clockoffset"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestClusterObtainsCertificatesFromPebbleACMEServer runs the scripts in testdata/acme against Pebble, an ACME test
// server. PERIGEE_PEBBLE is the directory that `make bin/pebble` fills with pebble, pebble-challtestsrv and Pebble's
// own certificate. The scripts have the commands of TestStory, and these:
//
//	pebbleconfig FILE       writes Pebble's settings, so that it validates nodes on the ports $HTTPS and $HTTP
//	pointdns NODE           resolves all names to a node other than the given one
//	zone DOMAIN IP          serves a DNS zone on 127.0.0.1:$MESH that accepts updates signed with $ZONEKEY and resolves to IP
//	zoneempty               waits until the zone has no records, and checks that no update was refused
//	relay                   forwards the mesh traffic between the ports $RELAY of 127.0.0.2 to 127.0.0.4
//	isolate NODE            cuts a node off from the other nodes only; "nobody" ends the isolation
//	samecert DURATION HOST  waits until all three nodes have the same certificate for a host, issued by the CA in root.pem
//	note REGEXP             counts the matches in ca.log, Pebble's log
//	since N REGEXP          checks that there are N more matches than at the last note
//	example NAME            copies a directory of examples/ into the current one
//	forwarder FILE          writes a module that sends the request which its client describes (wasmtest.Relay)
//	missing PROGRAM         reports that a part is skipped because a program is not installed
//	skewed DIR SECONDS      copies the program to DIR/perigee, with a wall clock that is ahead by that many seconds
func TestClusterObtainsCertificatesFromPebbleACMEServer(t *testing.T) {
	t.Parallel()
	runWithPebble(t, "testdata/acme")
}

// TestThirdPartyHTTPClientsGetResponsesFromCluster runs testdata/clients against Pebble, with the third-party clients
// that are installed.
func TestThirdPartyHTTPClientsGetResponsesFromCluster(t *testing.T) {
	t.Parallel()
	runWithPebble(t, "testdata/clients")
}

func runWithPebble(t *testing.T, scripts string) {
	dir := os.Getenv("PERIGEE_PEBBLE")
	if dir == "" {
		t.Skip("needs the Pebble ACME server: run `make test-all`")
	}
	need.Loopback(t, otherLoopbacks...)
	engineCode := enginetest.CodeDir(t)
	testscript.Run(t, testscript.Params{
		Dir: scripts, RequireExplicitExec: true, RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			env.Setenv("PEBBLE", dir)
			env.Setenv("ENGINE_CODE", engineCode)
			port, err := freePort()
			if err != nil {
				return err
			}
			env.Setenv("RELAY", port)
			env.Values["acme"] = &acmeStory{notes: map[string]int{}}
			return setupStory(env)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"until": until, "saveas": saveAs, "capture": capture, "guest": writeGuest, "edit": edit, "pebbleconfig": pebbleConfig, "pointdns": pointDNS,
			"relay": startRelay, "isolate": isolate, "samecert": sameCert, "note": note, "zoneempty": zoneEmpty, "since": since, "skewed": skewed,
			"example": copyExample, "forwarder": writeForwarder,
			"missing": func(_ *testscript.TestScript, _ bool, args []string) { t.Logf("%v is not installed: left out", args) },
			"zone": func(ts *testscript.TestScript, neg bool, args []string) {
				if neg || len(args) != 2 {
					ts.Fatalf("usage: zone DOMAIN IP")
				}
				z := acmetest.NewZone(t, args[0], "127.0.0.1:"+ts.Getenv("MESH"), net.ParseIP(args[1]))
				ts.Setenv("ZONEKEY", z.Key)
				storyOf(ts).zone = z
			},
		},
	})
}

// acmeStory is the state shared by the commands of one script.
type acmeStory struct {
	relay *relay
	zone  *acmetest.Zone
	notes map[string]int
}

func storyOf(ts *testscript.TestScript) *acmeStory { return ts.Value("acme").(*acmeStory) }

// addrs are the addresses of the nodes.
var addrs = map[string]netip.Addr{
	"fra": netip.AddrFrom4([4]byte{127, 0, 0, 2}), "wdc": netip.AddrFrom4([4]byte{127, 0, 0, 3}), "syd": netip.AddrFrom4([4]byte{127, 0, 0, 4}), "nobody": {},
}

func copyExample(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: example NAME")
	}
	ts.Check(os.CopyFS(ts.MkAbs(args[0]), os.DirFS("../../examples/"+args[0])))
}

func writeForwarder(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: forwarder FILE")
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), wasmtest.Relay(), 0o600))
}

func skewed(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: skewed DIR SECONDS")
	}
	seconds, err := strconv.Atoi(args[1])
	ts.Check(err)
	program, err := os.Executable()
	ts.Check(err)
	ts.Check(os.Mkdir(ts.MkAbs(args[0]), 0o700))
	ts.Check(clockoffset.Copy(program, ts.MkAbs(args[0]+"/perigee"), seconds))
}

func startRelay(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 0 {
		ts.Fatalf("usage: relay")
	}
	port := func(name string) uint16 {
		n, err := strconv.ParseUint(ts.Getenv(name), 10, 16)
		ts.Check(err)
		return uint16(n)
	}
	r, err := newRelay(port("MESH"), port("RELAY"))
	ts.Check(err)
	ts.Defer(r.close)
	storyOf(ts).relay = r
}

func isolate(ts *testscript.TestScript, neg bool, args []string) {
	r := storyOf(ts).relay
	if neg || len(args) != 1 || r == nil {
		ts.Fatalf("usage: isolate NODE, after relay")
	}
	ip, ok := addrs[args[0]]
	if !ok {
		ts.Fatalf("no node %s", args[0])
	}
	r.isolate(ip)
}

func zoneEmpty(ts *testscript.TestScript, neg bool, args []string) {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) { // the record is deleted after the order
		taken, refused, left := storyOf(ts).zone.Updates()
		switch {
		case refused > 0 || taken == 0:
			ts.Fatalf("%d updates were refused, %d taken", refused, taken)
		case left == 0:
			return
		case time.Since(began) > time.Minute:
			ts.Fatalf("%d records are left in the zone", left)
		}
	}
}

func sameCert(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: samecert DURATION HOST")
	}
	limit, err := time.ParseDuration(args[0])
	ts.Check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ts.ReadFile(ts.Getenv("WORK") + "/root.pem")))
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) { // poll interval
		var first *x509.Certificate
		err := error(nil)
		for _, ip := range []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"} {
			var c *tls.Conn
			if c, err = tls.Dial("tcp", net.JoinHostPort(ip, ts.Getenv("HTTPS")), &tls.Config{ServerName: args[1], RootCAs: roots}); err != nil {
				break
			}
			leaf := c.ConnectionState().PeerCertificates[0]
			c.Close()
			if first == nil {
				first = leaf
			} else if !bytes.Equal(first.Raw, leaf.Raw) {
				err = fmt.Errorf("%s has another certificate than 127.0.0.2", ip)
				break
			}
		}
		if err == nil {
			return
		}
		if time.Since(began) > limit {
			ts.Fatalf("%s within %v: %v", args[1], limit, err)
		}
	}
}

// inLog counts the matches in the CA's log.
func inLog(ts *testscript.TestScript, expr string) int {
	re, err := regexp.Compile(expr)
	ts.Check(err)
	b, err := os.ReadFile(ts.Getenv("WORK") + "/ca.log")
	ts.Check(err)
	return len(re.FindAll(b, -1))
}

func note(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: note REGEXP")
	}
	storyOf(ts).notes[args[0]] = inLog(ts, args[0])
}

func since(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: since N REGEXP")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	before, ok := storyOf(ts).notes[args[1]]
	if now := inLog(ts, args[1]); !ok || now-before != want {
		ts.Fatalf("%q: %d more in the log of the CA (noted: %v), want %d", args[1], now-before, ok, want)
	}
}

func pebbleConfig(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: pebbleconfig FILE")
	}
	dir := ts.Getenv("PEBBLE")
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), fmt.Appendf(nil, `{"pebble": {
		"listenAddress": "127.0.0.1:%s", "managementListenAddress": "127.0.0.1:%s",
		"certificate": %q, "privateKey": %q, "tlsPort": %s, "httpPort": %s,
		"ocspResponderURL": "", "externalAccountBindingRequired": false,
		"retryAfter": {"authz": 1, "order": 1}, "profiles": {"default": {"description": "for tests", "validityPeriod": 86400}}
	}}`, ts.Getenv("HTTPS"), ts.Getenv("HTTP"), dir+"/cert.pem", dir+"/key.pem", ts.Getenv("HTTPS"), ts.Getenv("HTTP")), 0o600))
}

func pointDNS(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: pointdns NODE")
	}
	ip := "127.0.0.3"
	if args[0] == "wdc" {
		ip = "127.0.0.4"
	}
	resp, err := http.Post("http://127.0.0.1:"+ts.Getenv("ADMIN")+"/set-default-ipv4", "application/json", strings.NewReader(`{"ip":"`+ip+`"}`))
	ts.Check(err)
	resp.Body.Close()
}
