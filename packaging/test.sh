#!/usr/bin/env bash
# Installs this machine's release files from dist/ and serves functions with them, as docs/start/install.md describes.
#
# The test runs in its own mount, network and PID namespaces, on a temporary overlay of the root file system in which
# the repository is hidden. Only Go's build cache is shared with the machine. systemd does not run there: the test
# starts the unit's commands as the unit's user, and records the calls of the maintainer scripts to systemctl.
set -euo pipefail

fail() { echo "FAIL: $*" >&2; tail -n 20 /tmp/*.log >&2 || true; exit 1; }
source "$(dirname "$0")/checks.sh"

enter_namespaces() {
	cd "$(dirname "$0")/.."
	[ "$(id -u)" = 0 ] || { echo "$0 must run as root" >&2; exit 1; }
	for tool in dpkg adduser curl jq ip unshare setpriv; do
		type -P $tool >/dev/null || { echo "$0 needs $tool" >&2; exit 1; }
	done
	scratch=$(mktemp -d)
	trap 'rmdir "$scratch"' EXIT
	unshare --mount --net --pid --fork --kill-child bash packaging/test.sh enter_overlay "$scratch"
}

enter_overlay() {
	local root=$1/root goroot gocache code=${XDG_CACHE_HOME:-$HOME/.cache}/perigee/code
	goroot=$(go env GOROOT) gocache=$(go env GOCACHE)
	mount -t tmpfs tmpfs "$1"
	mkdir "$1"/{root,upper,work}
	mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$root"
	for dir in /tmp /run "$PWD"; do
		mkdir -p "$root$dir" && mount -t tmpfs tmpfs "$root$dir"
	done
	mount -t proc proc "$root/proc"
	mount --rbind /dev "$root/dev"
	share() { mkdir -p "$1" "$root$2" && mount --bind -o "$3" "$1" "$root$2"; }
	share "$PWD/dist" /release/dist ro
	share "$code" /release/code ro
	share "$goroot" "$goroot" ro
	share "$gocache" "$gocache" rw
	cp packaging/{test,checks}.sh "$root/release/"
	ip link set lo up
	exec chroot "$root" env -i HOME=/tmp/home GOCACHE="$gocache" GOPROXY=off PATH="/tmp/bin:/usr/sbin:/usr/bin:/sbin:/bin:$goroot/bin" \
		COMMIT="$(git rev-parse --short=12 HEAD)" bash /release/test.sh run_tests
}

# share_engines offers the code that `perigee dev` and the other tests have compiled to a node, because compiling the
# language engines takes more than a minute. The node's writes go to an overlay.
share_engines() {
	local code=$1 owner=$2 changes
	changes=$(mktemp -d)
	mkdir -p "$code" "$changes"/{upper,work}
	mount -t overlay overlay -o "lowerdir=/release/code,upperdir=$changes/upper,workdir=$changes/work,metacopy=on" "$code"
	chown -R "$owner" "$code"
}

# serve_functions deploys functions from new projects with the given command and calls them through a gateway.
serve_functions() {
	local program=$1 port=$2 lang
	shift 2
	for lang; do
		expect created "$program" new "hello-$lang" --lang "$lang"
		expect 'is live' "$program" deploy "hello-$lang"
		answers "hello-$lang" "$port"
		step "  $lang answers"
	done
}

answers() { expect '[Hh]ello from' curl -sSfk --resolve "$1.perigee.internal:$2:127.0.0.1" "https://$1.perigee.internal:$2/"; }

unit() { sed -n "s/^$1=//p" /lib/systemd/system/perigee.service; }

# as_service replaces the shell with a command line of the unit, which runs with the unit's user and capabilities.
as_service() {
	exec setpriv --reuid "$(unit User)" --regid "$(unit Group)" --clear-groups --no-new-privs \
		--inh-caps +net_bind_service --ambient-caps +net_bind_service $(unit "$1")
}

# node_pid prints the ID of the process that runs a command line.
node_pid() {
	for process in /proc/[0-9]*; do
		[[ $(tr '\0' ' ' <"$process/cmdline") != "$1"* ]] || { echo "${process#/proc/}" && return; }
	done 2>/dev/null
	return 1
}

stopped() { ! node_pid "$1"; }

# systemctl stands in for systemd when the maintainer scripts call it.
systemctl() {
	echo "$*" >>/tmp/systemctl.log
	case " $* " in
	*" perigee-sandbox.service "*) return 3 ;; # inactive; systemd.sh tests this unit
	*" is-active "*) node_pid "$(unit ExecStart)" >/dev/null ;;
	*" is-enabled "*) echo enabled ;;
	*" start "*) (as_service ExecStart) </dev/null >>/tmp/service.log 2>&1 & ;;
	*" reload "*) (as_service ExecReload) ;;
	*" stop "*) kill "$(node_pid "$(unit ExecStart)")" && await stopped "$(unit ExecStart)" ;;
	esac
}

start_service() { systemctl start perigee.service && await perigee node ls; }

test_package() {
	step "Debian package"
	mkdir -p /run/systemd/system
	rm -f /usr/sbin/policy-rc.d /usr/bin/systemctl /bin/systemctl # container images forbid starting services
	printf '#!/bin/sh\nexec bash /release/test.sh systemctl "$@"\n' | install -m 0755 /dev/stdin /usr/bin/systemctl
	expect 'cluster init --start' dpkg -i "$files".deb
	[ -z "$(dpkg --verify perigee)" ] || fail "the package's checksums are wrong"
	expect usr/share/doc/perigee/docs/operate/backup.md dpkg -L perigee
	! grep -E ' (start|enable) ' /tmp/systemctl.log || fail "the package started a node without a cluster"
	expect "commit $COMMIT" perigee --version
	if type -P systemd-analyze >/dev/null; then
		systemd-analyze verify --man=no --generators=no /lib/systemd/system/perigee{,-sandbox}.service || fail "invalid unit"
	fi

	expect 'systemctl enable --now perigee' perigee cluster init --dir /etc/perigee --region fra
	expect '^600 root$' stat -c '%a %U' /etc/perigee/operator.key
	share_engines /var/lib/perigee/code perigee:perigee
	start_service
	serve_functions perigee 443 ts python go

	step "  upgrade"
	local before
	before=$(node_pid "$(unit ExecStart)")
	dpkg -i "$files".deb >>/tmp/dpkg.log 2>&1 || fail "upgrade"
	await test ! -e "/proc/$before/exe"
	expect '^/usr/bin/perigee$' readlink "/proc/$(node_pid "$(unit ExecStart)")/exe"
	! grep -E 'stop|restart' /tmp/systemctl.log || fail "the upgrade stopped the node"
	answers hello-ts 443
	expect perigee-sandbox id -nG perigee
	for ranges in /etc/subuid /etc/subgid; do
		expect '^1$' grep -c '^perigee-sandbox:[0-9]*:65536$' $ranges
	done

	step "  remove and reinstall"
	dpkg --remove perigee >>/tmp/dpkg.log 2>&1 || fail "remove"
	stopped /usr/bin/perigee >/dev/null || fail "the node still runs"
	[ ! -e /usr/bin/perigee ] && [ -e /etc/perigee/node.toml ] || fail "remove must delete the program and keep the settings"
	dpkg -i "$files".deb >>/tmp/dpkg.log 2>&1 || fail "reinstall"
	await curl -sf http://127.0.0.1:9443/readyz
	answers hello-go 443

	step "  purge"
	expect '/var/lib/perigee was not deleted' dpkg --purge perigee
	[ ! -e /etc/perigee/node.toml ] || fail "purge kept the settings"
	[ -e /etc/perigee/operator.key ] && [ -e /var/lib/perigee/node.key ] || fail "purge deleted keys"
	umount /var/lib/perigee/code
	rm -r /etc/perigee /var/lib/perigee
}

test_archive() {
	step "archive"
	expect docs/operate/backup.md tar -tzf "$files".tar.gz
	tar -xzf "$files".tar.gz
	archived=$PWD/${files##*/}/perigee
	expect "commit $COMMIT" "$archived" --version
	expect "$(sha256sum <"$archived" | cut -d ' ' -f 1)" jq '.metadata.properties' "$files".cdx.json
	expect 'github.com/tetratelabs/wazero' jq '.components[].name' "$files".cdx.json
	expect 'CC-BY-4.0' jq '.components[] | select(.name | endswith(".mmdb.gz")) | .licenses' "$files".cdx.json
	expect created "$archived" cluster init --dir node --region fra --listen 127.0.0.1:7444 --https 127.0.0.1:8443 --http '' --admin-http ''
	share_engines node/data/code root
	"$archived" node run --config node/node.toml >/tmp/archive.log 2>&1 &
	await "$archived" node ls
	serve_functions "$archived" 8443 ts python go
}

# test_package_join adds a node from the package to the cluster of test_archive.
test_package_join() {
	step "Debian package joins a cluster"
	local token
	expect hello-go "$archived" rm hello-go # the new node would compile it again
	token=$("$archived" token create --region wdc --json | jq -r .token)
	dpkg -i "$files".deb >>/tmp/dpkg.log 2>&1 || fail "install"
	expect 'joined as wdc-1' perigee cluster join --dir /etc/perigee "$token"
	share_engines /var/lib/perigee/code perigee:perigee
	systemctl start perigee.service
	await curl -sf http://127.0.0.1:9443/readyz
	answers hello-ts 443
	dpkg --purge perigee >>/tmp/dpkg.log 2>&1 || fail "purge"
}

# test_image runs the image's process as a container runtime would: as its user, in a read-only root with a volume.
test_image() {
	step "image"
	mkdir layout rootfs volume
	tar -xf "$files".oci.tar -C layout
	blob() { echo "layout/blobs/sha256/$(jq -r "$1.digest" "$2" | cut -d : -f 2)"; }
	local manifest config user
	manifest=$(blob '.manifests[0]' layout/index.json)
	config=$(blob .config "$manifest")
	tar -xzf "$(blob '.layers[0]' "$manifest")" -C rootfs --numeric-owner
	user=$(jq -r .config.User "$config")
	[ "${user%:*}" -gt 0 ] || fail "the image runs as root"
	expect 'BEGIN CERTIFICATE' cat rootfs/etc/ssl/certs/ca-certificates.crt

	cp -a rootfs/data/. volume
	mkdir rootfs/proc rootfs/dev && touch rootfs/dev/null
	mount --bind -o ro rootfs rootfs
	mount --bind volume rootfs/data
	mount --bind /dev/null rootfs/dev/null
	mount -t proc proc rootfs/proc
	container() {
		env -i $(jq -r '.config.Env[]' "$config") "$(type -P unshare)" --root rootfs --wd "$(jq -r .config.WorkingDir "$config")" \
			--setuid "${user%:*}" --setgid "${user#*:}" $(jq -r '.config.Entrypoint[]' "$config") "$@"
	}
	echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start # as in Docker; this affects only the test's network namespace
	expect created container cluster init --region fra
	share_engines rootfs/data/data/code "$user"
	container $(jq -r '.config.Cmd[]' "$config") >/tmp/image.log 2>&1 &
	await container node ls
	serve_functions container 443 ts
}

run_tests() {
	cd /release/dist
	sha256sum --check --quiet SHA256SUMS
	files=$(echo "$PWD"/perigee_*_linux_"$(dpkg --print-architecture)".deb)
	files=${files%.deb}
	mkdir "$HOME"
	for test in package archive package_join image; do
		cd "$(mktemp -d)"
		"test_$test"
	done
	step ok
}

"${@:-enter_namespaces}"
