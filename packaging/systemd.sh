#!/usr/bin/env bash
# Installs the Debian package from bin/systemd/ in a virtual machine, and tests both units and the limits of containers there.
# These need systemd, AppArmor and cgroup v2 controllers, which test.sh cannot provide.
#
# The machine is emulated and has no network. Its Debian system is built once and cached. SUITE selects the release
# (default trixie), CPUS the number of CPUs (default 2), and RUNTIMES the OCI runtimes for the Go tests (default
# "runc crun runsc"; may be empty).
set -euo pipefail

fail() { echo "FAIL: $*" >&2; exit 1; }
source "$(dirname "$0")/checks.sh"

# build_system prints the directory of the machine's root file system.
build_system() {
	local suite=${SUITE:-trixie} packages=adduser,apparmor,busybox-static,ca-certificates,crun,curl,linux-image-cloud-amd64
	packages+=,iproute2,needrestart,procps,runc,runsc,systemd-sysv,tini,tiny-initramfs,uidmap
	local system=${XDG_CACHE_HOME:-$HOME/.cache}/perigee-systemd/$suite-$(cksum <<<$packages | cut -d ' ' -f 1)
	if [ ! -d "$system" ]; then
		rm -rf --one-file-system "$system.new" && mkdir -p "$system.new"
		unshare --mount mmdebstrap --quiet --variant=essential --include=$packages --dpkgopt=force-unsafe-io "$suite" "$system.new" >&2 ||
			fail "cannot build the Debian system"
		mv "$system.new" "$system"
	fi
	echo "$system"
}

run_machine() {
	cd "$(dirname "$0")/.."
	[ "$(id -u)" = 0 ] || fail "$0 must run as root"
	for tool in mmdebstrap mke2fs qemu-system-x86_64; do
		type -P $tool >/dev/null || fail "$0 needs $tool"
	done
	local system root runtimes=${RUNTIMES-runc crun runsc}
	system=$(build_system)
	scratch=$(mktemp -d "$system.XXXXXX")
	trap 'rm -rf "$scratch"' EXIT
	root=$scratch/root
	cp -al "$system" "$root"
	mkdir "$root/test"
	cp packaging/{systemd,checks}.sh bin/systemd/perigee_*_linux_amd64.deb "$root/test/"
	if [ -n "$runtimes" ]; then
		CGO_ENABLED=0 go test -c -trimpath -vet=off -o "$root/test/" ./runtime/container/{sandbox,network}
		CGO_ENABLED=0 go build -trimpath -ldflags=-s -o "$root/test/" ./internal/test/sandboxtest/testdata/probe
	fi
	cat >"$root/etc/systemd/system/test.service" <<-END
		[Unit]
		SuccessAction=poweroff-immediate
		FailureAction=poweroff-immediate
		[Service]
		Environment=HOME=/root SYSTEMD_PAGER=
		ExecStart=bash /test/systemd.sh run_tests $runtimes
		StandardOutput=tty
	END
	mke2fs -q -t ext4 -d "$root" "$scratch/disk" 8G
	timeout --foreground 1h qemu-system-x86_64 -accel tcg -cpu qemu64 -m 2G -smp "${CPUS:-2}" -nic none -display none -serial stdio -no-reboot \
		-drive "file=$scratch/disk,format=raw,cache=unsafe,if=none,id=disk" -device nvme,drive=disk,serial=disk -kernel "$root/vmlinuz" \
		-append "root=/dev/nvme0n1 rootwait rw console=ttyS0 loglevel=1 panic=-1 mitigations=off systemd.unit=test.service systemd.show_status=0 systemd.firstboot=0" \
		</dev/null | tee "$scratch/console"
	grep -q 'all tests passed' "$scratch/console"
}

# The functions below run in the machine.

fails() { ! "$@"; }
as_user() { setpriv --reuid "$1" --regid "$1" --init-groups "${@:2}"; }
get() { curl -sSfk --max-time 120 --resolve site.perigee.internal:443:127.0.0.1 "https://site.perigee.internal$1"; }
no_containers() { ! compgen -G '/sys/fs/cgroup/system.slice/perigee-sandbox.service/perigee-*'; }

test_refusals() {
	step "the service refuses to run without limits"
	expect 'must not run as root' fails perigee sandbox
	expect 'limits cannot be enforced.*Delegate=' fails as_user perigee-sandbox perigee sandbox
	expect 'systemctl enable --now perigee-sandbox' fails perigee sandbox --check
}

has_profile() { expect '^perigee-sandbox \(unconfined\)$' "$@"; }

# test_apparmor applies the settings of Ubuntu 24.04, and then those of 26.04, which stay for the other tests. Only Ubuntu's
# kernel can forbid user namespaces. It does so if a label includes the profile "unconfined", so the test checks labels.
test_apparmor() {
	[ -e /etc/apparmor.d/abi/4.0 ] || return 0
	step "AppArmor"
	local setting=/proc/sys/kernel/apparmor_restrict_unprivileged label=/proc/self/attr/current restricted
	if [ -e ${setting}_userns ]; then
		echo 1 >${setting}_userns
	else
		step "  this kernel has no ${setting##*/}_userns"
	fi

	for restricted in 0 1; do
		step "  ${setting##*/}_unconfined=$restricted"
		echo $restricted >${setting}_unconfined
		systemctl restart perigee-sandbox
		has_profile cat "/proc/$(main_pid perigee-sandbox)/attr/current"
	done

	step "  only the service's group gets the profile"
	# setpriv still has root's capabilities when it executes a file, and env does not.
	has_profile setpriv --reuid daemon --regid daemon --groups perigee-sandbox env perigee-userns cat $label
	expect 'Permission denied' fails as_user daemon env perigee-userns true
	expect '//&unconfined' as_user daemon aa-exec -p perigee-sandbox cat $label
}

# test_runtime runs the Go tests as the node's user against the installed service.
test_runtime() {
	step "containers with $1"
	printf '[Service]\nEnvironment=RUNTIME=%s\n' "$1" | install -D -m 0644 /dev/stdin /run/systemd/system/perigee-sandbox.service.d/runtime.conf
	systemctl daemon-reload
	systemctl restart perigee-sandbox
	expect "\"$1\".*\"limits\": ?true.*\"users\": ?true.*on disk" echo $(perigee sandbox --check --json)
	for tests in /test/*.test; do
		PERIGEE_TEST_SANDBOX=/run/perigee-sandbox/socket PERIGEE_TEST_PROBE=/test/probe as_user perigee "$tests" -test.skip 'Service|Fuzz|SafetyCheckIsRemoved'
	done
	await no_containers
}

# write_project writes a function whose image has BusyBox's web server, which switches to another user.
write_project() {
	mkdir -p site image/root/{bin,www/cgi-bin}
	cp /bin/busybox image/root/bin/
	ln -s busybox image/root/bin/sh
	printf '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n"\necho user $(id -u), limit $(cat /sys/fs/cgroup/memory.max)\n' |
		install /dev/stdin image/root/www/cgi-bin/index.cgi
	printf '#!/bin/sh\nbusybox sleep 777\nprintf "Content-Type: text/plain\\r\\n\\r\\nfinished"\n' | install /dev/stdin image/root/www/cgi-bin/held
	tar -cf image/layer.tar -C image/root .
	printf '{"os":"linux","architecture":"amd64","rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' "$(sha256sum image/layer.tar)" >image/config.json
	echo '[{"Config":"config.json","RepoTags":["site:1"],"Layers":["layer.tar"]}]' >image/manifest.json
	tar -cf site/image.tar -C image manifest.json config.json layer.tar
	cat >site/perigee.toml <<-END
		name = "site"
		[container]
		image = "docker-archive:image.tar"
		command = ["busybox", "httpd", "-f", "-p", "8080", "-h", "/www", "-u", "1000:1000"]
		[limits]
		memory = "64MiB"
		timeout = "5m"
	END
}

test_node() {
	step "a node serves a container"
	expect created perigee cluster init --start --region fra
	expect '^active$' systemctl is-active perigee
	printf 'containers.socket = "/run/perigee-sandbox/socket"\n' >>/etc/perigee/node.toml
	systemctl --quiet enable perigee-sandbox perigee
	systemctl restart perigee-sandbox perigee
	await perigee node ls
	expect 'group perigee-sandbox' fails as_user daemon perigee sandbox --check
	write_project
	expect 'is live' perigee deploy site
	expect 'user 1000, limit 67108864' get /
	expect 'SSE4.1' perigee status # QEMU's generic CPU lacks it
	test_udp_buffers
	test_needrestart

	local unit server
	for unit in perigee perigee-sandbox; do
		step "  no process survives a crash of $unit"
		server=$(pgrep --oldest --exact busybox)
		kill -KILL "$(main_pid $unit)"
		await test ! -e "/proc/$server"
		await get /
	done

	step "  upgrade"
	server=$(main_pid perigee-sandbox)
	expect 'keeps its previous version' dpkg -i /test/*.deb
	expect "^$server\$" main_pid perigee-sandbox
	expect 'user 1000' get /

	step "  the upgraded node stops gracefully"
	await one_node_process
	stop_with_request_in_flight success true

	step "  a stop waits for the previous process"
	systemctl start perigee
	stop_with_request_in_flight success systemctl reload perigee

	step "  a stop during a second reload is graceful, although systemd skips ExecStop"
	systemctl start perigee
	await get /
	systemctl reload perigee
	await one_node_process
	stop_with_request_in_flight exit-code begin_reload # that of the interrupted reload
}

test_udp_buffers() {
	step "  the unprivileged node has large UDP buffers"
	local port
	expect '^perigee$' ps -o user= -p "$(main_pid perigee)"
	for port in 443 7443; do
		expect 'rb14680064,.*tb14680064,' ss --udp --all --memory sport = :$port # the kernel doubles 7 MiB
	done
}

# test_needrestart leaves both services on a deleted binary, as a refused upgrade does, and runs needrestart as Ubuntu does.
test_needrestart() {
	step "  needrestart leaves both services running"
	local settings=/etc/needrestart/conf.d/perigee.conf node sandbox
	restart_outdated() { needrestart -l -r a -u NeedRestart::UI::stdio; }
	node=$(main_pid perigee)
	sandbox=$(main_pid perigee-sandbox)
	cp /usr/bin/perigee /usr/bin/perigee.new
	mv /usr/bin/perigee.new /usr/bin/perigee
	restart_outdated
	[ -e "/proc/$node" ] && [ -e "/proc/$sandbox" ] || fail "needrestart restarted a service"

	step "  without the package's settings, it restarts them"
	mv $settings $settings.off
	restart_outdated
	mv $settings.off $settings
	[ ! -e "/proc/$node" ] && [ ! -e "/proc/$sandbox" ] || fail "needrestart did not notice the new binary"
	await get /
}

node_processes() { pgrep --count --full 'perigee node run --config [^ ]*$'; }
one_node_process() { [ "$(node_processes)" = 1 ]; }

# begin_reload returns when the old process has given up the data directory.
begin_reload() {
	local old
	old=$(main_pid perigee)
	systemctl --no-block reload perigee
	await fails grep -qE "FLOCK .* $old .*:$(stat --format %i /var/lib/perigee/lock) " /proc/locks
	expect '^reloading$' systemctl show --value --property ActiveState perigee
}

# stop_with_request_in_flight starts a request, runs a command, and stops the node before the request is complete. Its
# arguments are the unit's expected result and the command.
stop_with_request_in_flight() {
	local request sleeper
	await get /
	get /cgi-bin/held >response &
	request=$!
	await pgrep --full 'sleep 777'
	sleeper=$(pgrep --full 'sleep 777')

	"${@:2}"
	systemctl --no-block stop perigee
	sleep 10 # long enough for a node that does not wait to exit
	kill "$sleeper" && wait "$request" || fail "the stop cut the request off"
	expect finished cat response

	systemctl stop perigee
	expect "^$1\$" systemctl show --value --property Result perigee
	expect '^0$' fails node_processes
}

test_purge() {
	step "purge"
	expect 'was not deleted' dpkg --purge perigee
	no_containers && [ ! -e /var/cache/perigee-sandbox ] || fail "the purge left containers or layers"
}

main_pid() { systemctl show --value --property MainPID "$1"; }

run_tests() {
	trap '[ $? = 0 ] || journalctl --lines 40 --output cat --unit "perigee*"; sleep 1' EXIT # the console needs time to drain
	cd /test
	step "install"
	expect 'cluster init' dpkg -i ./*.deb
	test_refusals
	test_apparmor
	test_node
	for runtime; do
		test_runtime "$runtime"
	done
	test_purge
	step "all tests passed"
}

"${@:-run_machine}"
