package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// firstServerPrelude turns new namespaces into a server with a public address, a resolver and an ACME server. A script takes
// the place of systemctl; packaging/systemd.sh covers the real one.
const firstServerPrelude = `set -ex
ip link set lo up
ip address add 203.0.113.7/32 dev lo
mount -t proc proc /proc
mount -t tmpfs tmpfs /var/lib
mount -t tmpfs tmpfs /etc
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
mkdir bin
printf '#!/bin/sh\n[ $1 = cat ] || perigee node run --config /etc/perigee/node.toml >node.log 2>&1 &\n' >bin/systemctl
chmod +x bin/systemctl
export PATH=$PWD/bin:$PATH CURL_CA_BUNDLE=$PWD/root.pem
sudo() { "$@"; }
apt() { :; }
prints() { want=$1; shift; "$@" >out 2>&1 && grep -qF "$want" out || { cat out; return 1; }; }
await() { for i in $(seq 600); do "$@" && return; sleep 0.2; done; return 1; }
add_record() { curl -sSf -d '{"ip": "203.0.113.7"}' http://127.0.0.1:8055/set-default-ipv4; }

$PEBBLE/pebble-challtestsrv -http01 '' -https01 '' -tlsalpn01 '' -doh '' -dnsserver 127.0.0.1:53 -management 127.0.0.1:8055 -defaultIPv4 192.0.2.1 -defaultIPv6 '' >dns.log 2>&1 &
PEBBLE_VA_NOSLEEP=1 $PEBBLE/pebble -config pebble.json -dnsserver 127.0.0.1:53 >ca.log 2>&1 &
await curl -sf --cacert $PEBBLE/minica.pem -o root.pem https://127.0.0.1:15000/roots/0
`

// TestFirstServerGuideGivesDocumentedOutput runs docs/start/first-server.md with Pebble instead of Let's Encrypt.
func TestFirstServerGuideGivesDocumentedOutput(t *testing.T) {
	need.Tool(t, "ip")
	need.Tool(t, "curl")
	t.Parallel()
	pebble := os.Getenv("PERIGEE_PEBBLE")
	if pebble == "" || os.Geteuid() != 0 {
		t.Skip("needs the Pebble ACME server and namespaces: run `make test-all` as root")
	}
	text, err := os.ReadFile("../../docs/start/first-server.md")
	if err != nil {
		t.Fatal(err)
	}
	adapt := strings.NewReplacer(
		"\\\n", "",
		"--acme-email", "--acme-directory https://127.0.0.1:14000/dir --acme-roots $PEBBLE/minica.pem --acme-email",
		"--role operator", "--role operator >token",
		"pgt1_…", "$(cat token)",
	)
	script := firstServerPrelude
	for _, block := range guideBlockPattern.FindAllStringSubmatch(string(text), -1) {
		if block[0] == "## Deploy" {
			script += "add_record\nprints healthy perigee status\nif grep DNS out; then exit 1; fi\nprints 'eu eu27' sh -c 'perigee region ls | grep ^hel'\n"
		}
		if block[2] != "sh" {
			continue
		}
		for line := range strings.Lines(adapt.Replace(block[3])) {
			if command, want, ok := strings.Cut(line, "# prints: "); ok {
				line = fmt.Sprintf("prints '%s' %s\n", strings.TrimSpace(want), command)
			}
			if strings.Contains(line, "curl") || strings.Contains(line, "cert ls") || strings.Contains(line, "status") {
				line = "await " + line
			}
			script += line
		}
	}
	dir := t.TempDir()
	write(t, filepath.Join(dir, "pebble.json"), fmt.Sprintf(`{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
		"certificate": %q, "privateKey": %q, "tlsPort": 443, "httpPort": 80, "retryAfter": {"authz": 1, "order": 1},
		"profiles": {"default": {"description": "for tests", "validityPeriod": 7776000}}}}`, pebble+"/cert.pem", pebble+"/key.pem"))
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir, "PEBBLE=" + pebble}
	// The PID namespace ends the servers together with the shell.
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out[max(0, len(out)-8000):])
	}
}
