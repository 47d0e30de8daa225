package configs

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

var sample = []byte(Sample())

//go:embed perigee.service
var unit string

// TestSampleConfigShowsEveryDefault checks that node.toml lists every key with its value in Default.
func TestSampleConfigShowsEveryDefault(t *testing.T) {
	var shown Node // without defaults, so that a key that is not shown is zero
	if _, err := strict.Decode("node.toml", sample, &shown); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(shown, Default()) {
		t.Errorf("node.toml and Default differ:\n%+v\n%+v", shown, Default())
	}
	for _, key := range strict.Keys(Node{}) {
		if strings.Contains(key, "[") || key == "containers" { // the keys of a table are in the comment or the page that it names
			continue
		}
		line := regexp.MustCompile(`(?m)^# .*\n` + key + ` = `)
		if len(line.FindAll(sample, -1)) != 1 {
			t.Errorf("node.toml must show %s once, below a comment that gives the reason", key)
		}
	}
	if n, err := Parse("node.toml", sample); err != nil || !reflect.DeepEqual(n, Default()) {
		t.Errorf("parsed: %+v, %v", n, err)
	}
}

func TestParseReadsAllSettings(t *testing.T) {
	if n, err := Parse("f.toml", nil); err != nil || !reflect.DeepEqual(n, Default()) {
		t.Errorf("an empty file: %+v, %v", n, err)
	}
	n, err := Parse("f.toml", []byte(`
id = "fra-1"
data_dir = "data"
listen = "[::]:0"
advertise = ":17443"
https = ""
http = "0.0.0.0:80"
admin_http = ""
memory = "2GiB"
drain_timeout = "1m"
log_level = "debug"
`))
	want := Default()
	want.ID, want.DataDir, want.Listen, want.Advertise, want.HTTPS, want.HTTP, want.AdminHTTP = "fra-1", "data", "[::]:0", ":17443", "", "0.0.0.0:80", ""
	want.Memory, want.DrainTimeout, want.LogLevel = 2*perigee.GiB, perigee.Duration(time.Minute), "debug"
	if err != nil || !reflect.DeepEqual(n, want) {
		t.Errorf("got  %+v, %v\nwant %+v", n, err, want)
	}
}

func TestS3ServicesAreChecked(t *testing.T) {
	const valid = `{ name = "media", region = "fra", endpoint = "https://s3.example.com", bucket = "media", prefix = "a/b", credentials = "file" }`
	if n, err := Parse("f.toml", []byte("s3_services = ["+valid+"]")); err != nil || n.S3Services[0].Prefix != "a/b" {
		t.Errorf("%+v, %v", n.S3Services, err)
	}
	for key, list := range map[string]string{
		"[1].name":        valid + "," + valid,
		"[0].region":      strings.Replace(valid, `region = "fra",`, "", 1),
		"[0].endpoint":    strings.Replace(valid, "//", "//user:hunter2@", 1),
		"[0].prefix":      strings.Replace(valid, "a/b", "a/../b", 1),
		"[0].credentials": strings.Replace(valid, `"file"`, `""`, 1),
	} {
		if _, err := Parse("f.toml", []byte("s3_services = ["+list+"]")); err == nil || !strings.Contains(err.Error(), key) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestParseErrorsNamePositionAndCause(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{"lsiten = ':1'", `f.toml:1:1: unknown key "lsiten" at the top level; did you mean "listen"?`},
		{"country = 'fra'", `f.toml:1:1: unknown key "country" at the top level; known: access_log, `},
		{"[mesh]\nlisten = ':1'", `f.toml:1:2: unknown key "mesh" at the top level; known: access_log, `},
		{"id = 'Fra'", `f.toml:1:1: id: "Fra" contains 'F'`},
		{"data_dir = ''", `f.toml:1:1: data_dir: the path is empty`},
		{"listen = ''", `f.toml:1:1: listen: the cluster port cannot be disabled: use an address like "0.0.0.0:7443"`},
		{"listen = '7443'", `f.toml:1:1: listen: "7443" is not a valid address: use "IP:PORT"`},
		{"https = 'localhost:443'", `f.toml:1:1: https: "localhost" is not an IP address`},
		{"http = ':http'", `f.toml:1:1: http: port "http" is not a number`},
		{"admin_http = ':65536'", `f.toml:1:1: admin_http: port "65536" is not a number from 0 to 65535`},
		{"advertise = '203.0.113.5'", `f.toml:1:1: advertise: "203.0.113.5" is not a valid address`},
		{"advertise = '0.0.0.0:7443'", `f.toml:1:1: advertise: "0.0.0.0" is not an IP address that others can reach`},
		{"advertise = 'node.example:7443'", `f.toml:1:1: advertise: "node.example" is not an IP address`},
		{"advertise = '203.0.113.5:0'", `f.toml:1:1: advertise: port 0 is not reachable`},
		{"advertise = '[fe80::1%eth0]:7443'", `f.toml:1:1: advertise: "fe80::1%eth0" is not an IP address`},
		{"receipt = 'none'", `f.toml:1:1: receipt: "none" is not a valid value: use one of ["full" "region" "off"]`},
		{"steer = 'forse'", `f.toml:1:1: steer: "forse" is not a valid value: use one of ["off" "prefer" "force"] (did you mean "force"?)`},
		{"nearer_gateway = 'redirect'", `f.toml: gateway_domains: redirecting clients to a nearer gateway requires a domain for each gateway`},
		{"gateway_domains = ['syd-1']", `f.toml:1:1: gateway_domains[0]: "syd-1": write "NODE=DOMAIN"`},
		{"memory = '1MiB'", `f.toml:1:1: memory: 1MiB is too small to run a function: use at least 64MiB`},
		{"memory = 100", `f.toml:1:1: memory: got a whole number: want a value with its unit, in double quotes`},
		{"trial_time = '0'", `f.toml:1:1: trial_time: a duration of 0s would skip the canary period`},
		{"disk_reserve = '1KiB'", `f.toml:1:1: disk_reserve: a disk reserve of 1KiB leaves no room for cluster metadata: use at least 1MiB`},
		{"drain_timeout = '0'", `f.toml:1:1: drain_timeout: a timeout of 0s would abort all in-flight requests`},
		{"log_level = 'verbose'", `f.toml:1:1: log_level: "verbose" is not a valid value`},
		{"nats_servers = ['nats://anna:secret@host']", `f.toml:1:1: nats_servers[0]: a password or token in a URL`},
		{"nats_servers = ['host:4222']", `f.toml:1:1: nats_servers[0]: invalid NATS server URL`},
		{"outbound_allow = ['10.0.0.0/8', 'localhost']", `f.toml:1:1: outbound_allow[1]: invalid address "localhost"`},
		{"outbound_deny = ['10.0.0.1/8']", `f.toml:1:1: outbound_deny[0]: CIDR range "10.0.0.1/8" has host bits set: write 10.0.0.0/8`},
		{"acme_email = 'me'", `f.toml:1:1: acme_email: "me" is not a valid email address`},
		{"acme_directory = 'http://ca'", `f.toml:1:1: acme_directory: "http://ca" is not an https:// URL`},
		{"acme_eab = 'x'", `f.toml:1:1: acme_eab: expected "ID:KEY"`},
		{"acme_dns = 'builtin'", `f.toml:1:1: acme_dns: "builtin" needs the built-in DNS server`},
		{"public_addresses = ['0.0.0.0']", `f.toml:1:1: public_addresses[0]: "0.0.0.0" is not an address that clients can reach`},
		{"public_addresses = ['example.com:443']", `f.toml:1:1: public_addresses[0]: "example.com:443" is not an address`},
		{"public_addresses = ['192.0.2.1', '2001:db8::1', '192.0.2.2:443']", `f.toml:1:1: public_addresses[2]: "192.0.2.2:443" is a second address`},
		{"dns_servers = ['a=ns1.example', 'b=ns1.example']", `f.toml:1:1: dns_servers[1]: "ns1.example" already belongs to a node`},
		{"dns_records = ['a.example TXT \"x\"']", `f.toml:1:1: dns_records: this node has no DNS server`},
		{"acme_dns = 'ns1'", `f.toml:1:1: acme_dns: "ns1" is not a valid address: use "HOST:PORT"`},
		{"acme_dns = 'ns1:53'\nacme_dns_key = 'a:b:c'\nacme_dns_resolvers = ['ns2']", `f.toml:3:1: acme_dns_resolvers[0]: "ns2" is not a valid address: use "HOST:PORT"`},
		{"acme_dns = 'ns1:53'", `f.toml: acme_dns_key: invalid TSIG key: write "NAME:ALGORITHM:SECRET"`},
		{"proxy_protocol = ['lb']", `f.toml:1:1: proxy_protocol[0]: "lb" is not a CIDR range or an IP address`},
		{"trusted_proxy_headers = ['Remote-User']", `f.toml:1:1: trusted_proxy_headers: no proxy is trusted to send these headers: list its addresses in trusted_proxies`},
		{"trusted_proxies = ['10.0.0.1/8']", `f.toml:1:1: trusted_proxies[0]: "10.0.0.1/8" has host bits set: use 10.0.0.0/8`},
		{"max_connections = 0", `f.toml:1:1: max_connections: a limit of 0 connections would block all clients: use a number like 20000`},
		{"max_connections_per_ip = 0", `f.toml:1:1: max_connections_per_ip: a limit of 0 connections would block all clients`},
		{"log_format = ''", `f.toml:1:1: log_format: "" is not a valid value: use one of ["text" "json"]`},
	} {
		if _, err := Parse("f.toml", []byte(tt.text)); err == nil || !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s:\ngot  %v\nwant %s", tt.text, err, tt.want)
		}
	}
	_, err := Parse("f.toml", []byte("id = ''\nsteer = 'x'\nhttp = 'y'"))
	if got := fmt.Sprint(err); strings.Count(got, "\n") != 1 || !strings.Contains(got, "f.toml:2:1: steer: ") || !strings.Contains(got, "f.toml:3:1: http: ") {
		t.Errorf("two mistakes: got %v", err)
	}
}

func TestLoadReadsConfigFileAndFailsIfMissingOrInvalid(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node.toml")
	if _, err := Load(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: got %v", err)
	}
	if err := os.WriteFile(path, []byte("\nhttps = 'x'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil || !strings.HasPrefix(err.Error(), path+":2:1: https: ") {
		t.Errorf("bad file: got %v", err)
	}
	if err := os.WriteFile(path, sample, 0o600); err != nil {
		t.Fatal(err)
	}
	if n, err := Load(path); err != nil || !reflect.DeepEqual(n, Default()) {
		t.Errorf("got %+v, %v", n, err)
	}
}

// TestSystemdUnitAgreesWithDefaultDataDirAndTimeouts compares perigee.service with the settings and the command line.
func TestSystemdUnitAgreesWithDefaultDataDirAndTimeouts(t *testing.T) {
	setting := func(key string) string {
		found := regexp.MustCompile(`(?m)^`+key+`=(.*)$`).FindAllStringSubmatch(unit, -1)
		if len(found) != 1 {
			t.Fatalf("%s is set %d times", key, len(found))
		}
		return found[0][1]
	}
	for key, want := range map[string]string{
		"ExecStart":           "/usr/local/bin/perigee node run --config /etc/perigee/node.toml",
		"Restart":             "always",
		"AmbientCapabilities": "CAP_NET_BIND_SERVICE",
		"OOMPolicy":           "continue",
	} {
		if got := setting(key); got != want {
			t.Errorf("%s=%s, want %s", key, got, want)
		}
	}
	if got := "/var/lib/" + setting("StateDirectory"); got != Default().DataDir {
		t.Errorf("the unit keeps state in %s, the settings in %s", got, Default().DataDir)
	}
	if got := setting("ExecStop"); !strings.Contains(got, "while kill -0 $$MAINPID") {
		t.Errorf("ExecStop=%s does not wait for the main process, so systemd kills a node that was upgraded", got)
	}
	stop, err := time.ParseDuration(setting("TimeoutStopSec"))
	if err != nil || stop <= 90*time.Second+2*time.Duration(Default().DrainTimeout) { // a new node's dns_drain_timeout, the steps of Workflows and the drain
		t.Errorf("systemd waits %v (%v), the node drains for %v", stop, err, Default().DrainTimeout)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sample)
	f.Add([]byte("advertise = ':1'\nmemory = '1GiB'"))
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := Parse("f.toml", b)
		if err == nil && n.Check() != nil {
			t.Fatalf("accepted, then refused: %v", n.Check())
		}
		if err != nil && (len(err.Error()) > 32<<10 || !strings.HasPrefix(err.Error(), "f.toml:")) {
			t.Fatalf("error %.200q", err.Error())
		}
	})
}
