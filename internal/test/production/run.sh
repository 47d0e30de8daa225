#!/usr/bin/env bash
# Usage: run.sh BINARY nginx|caddy
#
# Follows docs/operate/production.md from a machine with only a proxy to a restored backup. The commands and the
# configurations come from that page.
#
# The test has its own mount, network and PID namespaces, so it can use the page's ports and paths. systemd does not
# run there: a script stands in for systemctl, and starts the node as the package's user.
set -euo pipefail

here=$(dirname "$(realpath "$0")")
page=$here/../../../docs/operate/production.md
host=shop.fn.example.com
. "$here/lib.sh"

main() {
	[ "$(id -u)" = 0 ] || { echo "$0 must run as root" >&2; exit 1; }
	for tool in "$2" weed curl openssl ip ss unshare setpriv; do
		type -P "$tool" >/dev/null || { echo "$0 needs $tool" >&2; exit 1; }
	done

	work=$(mktemp -d)
	trap 'rmdir "$work"' EXIT
	unshare --mount --net --pid --fork --kill-child --mount-proc \
		env -i PATH="$work/bin:$PATH" HOME="$work/home" CURL_CA_BUNDLE="$work/ca.pem" \
		work="$work" engines="${XDG_CACHE_HOME:-$HOME/.cache}/perigee/code" \
		bash "$0" --in-namespaces "$(realpath "$1")" "$2"
}

follow_page() {
	prepare_machine "$1"
	trap '[ $? = 0 ] || tail -n 15 "$work"/*.log >&2' EXIT
	start_s3

	run 'Behind a reverse proxy'
	"set_up_$2"
	run 'Check the open ports'
	run 'Take the keys off the server'
	install -m 0644 /etc/perigee/operator.key saved/ # as a password manager would return it
	run 'Take the keys off the server' 2
	run 'Give CI a limited key'

	block 'Deploy with secrets and a rate limit' toml >>shop/perigee.toml
	run 'Deploy with secrets and a rate limit'
	await prints 'key: live_example' visit /
	prints 'orders: tea' visit / -d tea
	check_requests
	check_streams
	check_websocket

	block 'Turn on backups' ini | tee s3-keys >saved/s3-keys
	block 'Turn on backups' toml | cat - /etc/perigee/node.toml >settings
	cp settings /etc/perigee/node.toml
	run 'Turn on backups'
	(check_restore)

	run 'Set up alerts'
	prints fra-1 run 'Plan for a lost machine'
	run 'Rehearse an upgrade'
	prints 'orders: tea' visit /
	(check_replacement)
	echo "ok: $2"
}

prepare_machine() {
	ip link set lo up
	ip address add 203.0.113.7/32 dev lo
	ip route add default dev lo src 203.0.113.7
	mount -t tmpfs tmpfs "$work"
	cd "$work"
	mkdir bin home saved s3
	install "$1" bin/perigee
	install "$here/systemctl.sh" bin/systemctl
	cp -r "$here/testdata/shop" .

	# Empty directories hide any node or proxy that the machine has.
	overlay /etc /etc
	for dir in /etc/{perigee,nginx,caddy} /var/{lib,log} /run; do
		mkdir -p $dir
		mount -t tmpfs -o mode=755 tmpfs $dir
	done
	rm -f /etc/{hosts,resolv.conf}
	printf '127.0.0.1 localhost\n203.0.113.7 %s\n' $host >/etc/hosts
	getent passwd perigee >/dev/null || useradd --system --user-group perigee

	# The nodes use the engines that `perigee dev` and other tests have compiled.
	overlay "$engines" "$work/engines"
	chown -R perigee: engines
	overlay "$engines" "$HOME/.cache/perigee/code"
}

start_s3() {
	AWS_ACCESS_KEY_ID=YOUR_KEY_ID AWS_SECRET_ACCESS_KEY=YOUR_SECRET TMPDIR=$work/s3 \
		weed server -dir=s3 -ip=127.0.0.1 -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=64 \
		-volume.port=8090 -volume.max=32 -s3 -s3.localSocket=s3/s3.sock -filer.localSocket=s3/filer.sock >s3.log 2>&1 &
	await curl -sSf -X POST http://127.0.0.1:8888/buckets/backups/
	await curl -sS http://127.0.0.1:8333/
}

set_up_nginx() {
	mkdir -p /etc/nginx/conf.d /var/{lib,log}/nginx
	echo 'events {} http { gzip on; include /etc/nginx/conf.d/*.conf; }' >/etc/nginx/nginx.conf
	nginx 2>nginx.log
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=*.fn.example.com' \
		-keyout /etc/ssl/private/fn.example.com.key -out /etc/ssl/certs/fn.example.com.pem
	ln -s /etc/ssl/certs/fn.example.com.pem ca.pem

	block nginx nginx >/etc/nginx/conf.d/perigee.conf
	run nginx
}

set_up_caddy() {
	printf '{\n\tlocal_certs\n\tskip_install_trust\n}\n\n' >/etc/caddy/Caddyfile
	caddy start --config /etc/caddy/Caddyfile >caddy.log 2>&1
	ln -s "$HOME/.local/share/caddy/pki/authorities/local/root.crt" ca.pem

	block Caddy caddyfile >>/etc/caddy/Caddyfile
	run Caddy
}

check_requests() {
	local client="[127.0.0.9] https://$host/client?q=a%2Fb"
	prints "$client" visit '/client?q=a%2Fb'
	prints "$client" visit '/client?q=a%2Fb' -H 'X-Forwarded-For: 192.0.2.1' -H 'X-Forwarded-Proto: http'
	prints "308 https://$host/client" curl -sS -w '%{http_code} %{redirect_url}' "http://$host/client"
	prints 'cookie set' visit /cookie
	prints 'orders: tea' visit / -H "Cookie: large=$(printf %09000d 0)"

	head -c 5000000 /dev/zero >upload
	prints '5000000 bytes' visit /upload -T upload
	prints '5000000 bytes' visit /upload --http1.1 -T - <upload
}

check_streams() {
	for type in event-stream html; do
		curl -sSN --compressed -H "Accept: text/$type" "https://$host/stream" >$type.log 2>&1 &
		await grep 'data: first' $type.log
		kill $!
	done
}

check_websocket() {
	exec 3> >(exec openssl s_client -quiet -connect $host:443 >socket.log 2>&1)
	printf '%s\r\n' 'GET /socket HTTP/1.1' "Host: $host" "Origin: https://$host" 'Connection: Upgrade' 'Upgrade: websocket' \
		'Sec-WebSocket-Version: 13' "Sec-WebSocket-Key: $(openssl rand -base64 16)" '' >&3
	await grep 'HTTP/1.1 101' socket.log

	printf '\x81\x82\0\0\0\0hi' >&3 # a text frame with a mask of zeros
	await grep 'echo: hi' socket.log
	kill $!
	exec 3>&-
}

# check_restore has only the saved files, and no login.
check_restore() {
	cd saved
	HOME=$PWD
	run 'Rehearse a restore'
	overlay "$engines" "$work/drill-engines"
	ln -sT "$work/drill-engines" drill/data/code
	prints 'orders: tea, key: live_example' run 'Rehearse a restore' 2
}

# check_replacement loses the node and its files. The proxy and the user's login remain.
check_replacement() {
	systemctl kill perigee
	rm -r /etc/perigee/* /var/lib/perigee

	cd saved
	run 'Replace a lost server'
	run 'Replace a lost server' 2
	await prints 'orders: tea, key: live_example' visit /
	check_requests
	run 'Set up alerts'
}

# run HEADING [N] runs a block of commands. Those with sudo do not see the user's login.
run() {
	local commands
	commands=$(block "$1" sh "${2:-1}" | sed 's,^sudo ,HOME=$work/root ,; s/token create.*/& >token/; s/pgt1_…/$(cat token)/')
	echo "== $1"
	timeout 10m bash -eo pipefail -c "$commands" || fail "$commands"
}

# visit PATH [FLAG...] sends a request from an address that differs from the proxy's.
visit() { curl -sS --max-time 60 --interface 127.0.0.9 "https://$host$1" "${@:2}"; }

if [ "$1" = --in-namespaces ]; then
	follow_page "${@:2}"
else
	main "$@"
fi
