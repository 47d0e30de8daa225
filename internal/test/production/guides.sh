#!/usr/bin/env bash
# Usage: guides.sh BINARY move|hasty|stolen|cdn|vpn|rename
#
# Follows a guide for a server that is already in production. The commands and the configurations come from its page.
#
# Each machine has its own network and mount namespaces, and a bridge stands for the internet. Pebble, from
# PERIGEE_PEBBLE, is the CA and the name server. The only operator key is the login on the laptop.
set -euo pipefail

here=$(dirname "$(realpath "$0")")
docs=$here/../../../docs
host=shop.fn.example.com
. "$here/lib.sh"

declare -A address=([laptop]=198.18.0.2 [colleague]=198.18.0.3 [first]=203.0.113.7 [new]=198.51.100.20 [cdn]=192.0.2.10)
services=198.18.0.1

main() {
	[ "$(id -u)" = 0 ] || fail "$0 must run as root"
	[ -x "${PERIGEE_PEBBLE:-}/pebble" ] || fail "$0 needs PERIGEE_PEBBLE: run make test-guides"
	for tool in curl openssl ip ss unshare nsenter setpriv nginx nft wg-quick wireguard-go; do
		type -P "$tool" >/dev/null || fail "$0 needs $tool"
	done

	work=$(mktemp -d)
	trap 'rmdir "$work"' EXIT
	unshare --mount --net --pid --fork --kill-child --mount-proc \
		env -i PATH="$work/bin:$PATH" CURL_CA_BUNDLE="$work/ca.pem" pebble="$(realpath "$PERIGEE_PEBBLE")" \
		work="$work" engines="${XDG_CACHE_HOME:-$HOME/.cache}/perigee/code" \
		bash "$0" --in-namespaces "$(realpath "$1")" "$2"
}

follow_move() {
	page=$docs/operate/move.md
	on colleague perigee login "$(on laptop perigee token create --role deploy --name anna)"
	local credential
	credential=$(on laptop perigee key create --name ci --functions shop --ci)

	rm new/engines # a new server has compiled nothing yet
	mkdir new/engines
	chown perigee: new/engines

	start_load
	run 'Join the new server'
	patience=600 run 'Test it'
	point_dns new
	sleep 5 # the TTL
	run 'Change the DNS records'
	run 'Remove the old server' | tee removal.out
	sleep 3
	stop_load

	grep -q 'older than all remaining nodes.*anna.*ci' removal.out || fail 'the removal names no keys'
	prints 'key: live_example' visit /
	prints 'public CA' on laptop perigee cert ls
	check_renewal

	refused 'PERIGEE_ADDRS=HOST:PORT' on colleague perigee ls
	prints shop on colleague env PERIGEE_CREDENTIAL="$credential" PERIGEE_ADDRS="${address[new]}:7443" perigee ls
	run 'Update other logins and CI'
	run 'Update other logins and CI' 2
	deploy_change
}

# follow_stolen revokes a first server that still runs, but answers nobody.
follow_stolen() {
	page=$docs/operate/move.md
	run 'Join the new server'
	run 'Test it'
	visit / -d milk

	page=$docs/operate/nodes.md
	kill -STOP "$(on first ss -Hlntp 'sport = 7443' | grep -oP 'pid=\K\d+')"
	run 'Revoke a stolen server'
	point_dns new
	await prints 'orders: tea,milk' visit /
}

# follow_hasty removes the first server as soon as the second one runs, before that has copied the code.
follow_hasty() {
	page=$docs/operate/move.md
	for site in site{1..6}; do
		mkdir -p "laptop/$site/public"
		echo "$site" >"laptop/$site/public/index.html"
		head -c 15000000 /dev/urandom >"laptop/$site/public/large"
		printf 'name = "%s"\nfiles = "public"\n' "$site" >"laptop/$site/perigee.toml"
		on laptop perigee deploy "../$site"
	done

	# Some of these have their only replica on the first server until it drains.
	for app in app{1..5}; do
		mkdir "laptop/$app"
		echo 'export default { fetch: (request, env) => new Response(env.API_KEY) };' >"laptop/$app/app.js"
		printf 'name = "%s"\nsource = "app.js"\nsecrets = ["API_KEY"]\n[placement]\nmax = 1\n' "$app" >"laptop/$app/perigee.toml"
		echo "key of $app" | on laptop env --chdir "../$app" perigee secret set "$app" API_KEY
		on laptop perigee deploy "../$app"
	done

	run 'Join the new server'
	await on laptop perigee node rm fra-1
	point_dns new
	for site in site{1..6}; do
		await prints "$site" on laptop perigee invoke "$site"
	done
	for app in app{1..5}; do
		await prints "key of $app" on laptop perigee invoke "$app"
	done
	await prints 'orders: tea, key: live_example' visit /
}

follow_cdn() {
	page=$docs/operate/cdn.md
	start_cdn
	run "Trust the CDN's addresses"
	point_dns cdn
	run 'Configure the CDN'
	prints "[${address[laptop]}] https://$host/client" visit /client -H 'X-Forwarded-For: 192.0.2.99'
	prints 'right if that is the CDN' deploy_change

	block 'Admit only the CDN' nft | on first tee /etc/nftables.conf >/dev/null
	run 'Admit only the CDN'
	refused 'curl: (28)' visit / --max-time 2 --resolve "$host:443:${address[first]}"

	local serial
	serial=$(origin_serial)
	run 'Check the certificates'
	await serial_differs "$serial"
	prints 'orders: tea' visit /

	cp cdn.pem laptop/shop/origin.pem
	cp cdn.key laptop/shop/origin.key
	run 'Check the certificates' 2
	await prints "$(openssl x509 -in cdn.pem -noout -serial)" origin_serial
	prints 'orders: tea' visit /
	prints healthy on laptop perigee status --check
}

follow_vpn() {
	page=$docs/operate/vpn.md
	configure_wireguard
	start_load
	run 'Set up the tunnel'
	run 'Move the first node'
	run 'Move the first node' 2
	run 'Join the new node'
	for server in first new; do
		block 'Close the public port' nft | on $server tee /etc/nftables.conf >/dev/null
	done
	run 'Close the public port'
	run 'Close the public port' 2
	stop_load
	refused 'is reachable' on laptop env PERIGEE_ADDRS="${address[first]}:7443" perigee ls
	check_large_transfers

	echo "== Tailscale's MTU"
	for machine in first new laptop; do
		on $machine ip link set wg0 mtu 1280
	done
	for server in first new; do
		on $server systemctl reload perigee
	done
	check_large_transfers
	run 'Close the public port' 2
	on laptop perigee node ls
}

follow_rename() {
	page=$docs/deploy/renaming.md
	local manifest=laptop/shop/perigee.toml
	printf '\n[state.carts]\n' >>$manifest
	on laptop perigee deploy
	on laptop perigee state put shop carts anna milk
	cp $manifest without-routes.toml

	block "Leave the cluster's domain" toml >>$manifest
	run "Leave the cluster's domain"

	cp $manifest copy.toml
	block 'Stop the writes' toml | cat - without-routes.toml >$manifest
	run 'Stop the writes'
	refused '' on laptop curl -sSf https://www.example.com/ -d lost
	run 'Export the data'
	sed -i 's/"shop"/"store"/' $manifest copy.toml
	run 'Create the new function'
	cp copy.toml $manifest
	run 'Go live'
	prints 'orders: tea, key: live_example' on laptop curl -sS https://www.example.com/
	prints milk on laptop perigee state get store carts anna
}

# start_internet also hides any node or proxy that the real machine has.
start_internet() {
	mount -t tmpfs tmpfs "$work"
	cd "$work"
	mkdir bin
	install "$1" bin/perigee
	install "$here/systemctl.sh" bin/systemctl
	ln -s /bin/true bin/apt
	ln -s /usr/bin/env bin/sudo

	overlay /etc /etc
	rm -f /etc/{hosts,resolv.conf,nftables.conf}
	echo '127.0.0.1 localhost' >/etc/hosts
	echo "nameserver $services" >/etc/resolv.conf
	getent passwd perigee >/dev/null || useradd --system --user-group perigee
	overlay "$engines" "$work/engines"
	chown -R perigee: engines

	ip link set lo up
	ip link add internet up type bridge
	ip address add $services/32 dev internet
	ip route add default dev internet
	for machine in "${!address[@]}"; do
		start_machine "$machine"
	done
	start_pebble
}

start_machine() {
	mkdir -p "$1/shop"
	ln -s "$work/engines" "$1/engines"
	unshare --net --mount sh -c "echo \$\$ >$1/pid; exec sleep infinity" &
	await test -s "$1/pid"

	ip link add "$1" up master internet type veth peer eth0 netns "$(<"$1/pid")"
	on "$1" sh -ec "
		ip link set lo up
		ip link set eth0 up
		echo 53 >/proc/sys/net/ipv4/ip_unprivileged_port_start
		ip address add ${address[$1]}/32 dev eth0
		ip route add default dev eth0
		for dir in /etc/perigee /etc/wireguard /var/lib /var/log /run; do
			mkdir -p \$dir
			mount -t tmpfs -o mode=755 tmpfs \$dir
		done"
}

start_pebble() {
	cat >pebble.json <<-END
		{"pebble": {"listenAddress": "$services:14000", "managementListenAddress": "$services:15000",
		"certificate": "$work/acme.pem", "privateKey": "$work/acme.key", "tlsPort": 443, "httpPort": 80,
		"retryAfter": {"authz": 1, "order": 1}, "profiles": {"default": {"description": "for tests", "validityPeriod": 7776000}}}}
	END
	self_sign acme "IP:$services"
	cp acme.pem /etc/ssl/certs/ca-certificates.crt

	"$pebble/pebble-challtestsrv" -http01 '' -https01 '' -tlsalpn01 '' -doh '' -dnsserver $services:53 \
		-management 127.0.0.1:8055 -defaultIPv4 "${address[first]}" -defaultIPv6 '' >dns.out 2>&1 &
	PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 "$pebble/pebble" -config pebble.json -dnsserver $services:53 >ca.out 2>&1 &
	await curl -sSf --cacert acme.pem -o ca.pem https://$services:15000/roots/0
}

# self_sign NAME SUBJECT writes NAME.pem and NAME.key.
self_sign() {
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj "/CN=${2#*:}" \
		-addext "subjectAltName=$2" -keyout "$1.key" -out "$1.pem" 2>/dev/null
}

point_dns() { curl -sSf -d "{\"ip\": \"${address[$1]}\"}" http://127.0.0.1:8055/set-default-ipv4; }

start_first_server() {
	on first perigee cluster init --start --region fra --domain fn.example.com \
		--acme-email you@example.com --acme-directory https://$services:14000/dir
	on laptop perigee login "$(on first perigee token create --role operator)"
	on first rm /etc/perigee/operator.key /etc/perigee/root.pem

	cp -r "$here/testdata/shop" laptop/
	echo live_example | on laptop perigee secret set shop API_KEY
	on laptop perigee deploy
	await visit /client
	prints 'orders: tea' visit / -d tea
}

# start_cdn runs a proxy that verifies the origin, and redirects all plain HTTP, as many CDNs do.
start_cdn() {
	self_sign cdn DNS:$host
	cat cdn.pem >>ca.pem
	cat >nginx.conf <<-END
		events {}
		http {
			server {
				listen 80;
				return 308 https://\$host\$request_uri;
			}
			server {
				listen 443 ssl;
				ssl_certificate $work/cdn.pem;
				ssl_certificate_key $work/cdn.key;
				location / {
					proxy_pass https://${address[first]};
					proxy_ssl_server_name on;
					proxy_ssl_name \$host;
					proxy_ssl_verify on;
					proxy_ssl_verify_depth 2;
					proxy_ssl_trusted_certificate $work/ca.pem;
					proxy_set_header Host \$host;
					proxy_set_header X-Forwarded-For \$proxy_add_x_forwarded_for;
					proxy_set_header X-Forwarded-Proto \$scheme;
				}
			}
		}
	END
	on cdn mkdir /var/{lib,log}/nginx
	on cdn nginx -c "$work/nginx.conf" 2>cdn/nginx.log
}

# origin_serial prints the serial number of the certificate at the first server, or at the given one.
origin_serial() {
	on cdn openssl s_client -connect "${address[${1:-first}]}:443" -servername $host </dev/null 2>/dev/null | openssl x509 -noout -serial
}

serial_differs() {
	local serial
	serial=$(origin_serial "${2:-}") && [ "$serial" != "$1" ]
}

# check_renewal checks that the new server orders certificates, although only the old one had ACME settings.
check_renewal() {
	local serial
	serial=$(origin_serial new)
	on laptop perigee cert renew $host
	await serial_differs "$serial" new
	await visit /client
}

# configure_wireguard completes the page's file for the first server, and writes those of its peers.
configure_wireguard() {
	local -A key
	for machine in first new laptop; do
		wg genkey | tee $machine/private | wg pubkey >$machine/public
		key[$machine]=$(<$machine/public)
	done 2>/dev/null

	block 'Set up the tunnel' ini |
		sed "s,PRIVATE_KEY,$(<first/private),; s,NEW_SERVERS_PUBLIC_KEY,${key[new]},; s,YOUR_PUBLIC_KEY,${key[laptop]}," >first/wg0.conf

	local interface='[Interface]\nAddress = %s/24\nListenPort = 51820\nPrivateKey = %s\n'
	local peer='[Peer]\nPublicKey = %s\nAllowedIPs = %s/32\nEndpoint = %s:51820\n'
	printf "$interface$peer$peer" 10.8.0.2 "$(<new/private)" \
		"${key[first]}" 10.8.0.1 "${address[first]}" "${key[laptop]}" 10.8.0.3 "${address[laptop]}" >new/wg0.conf
	printf "$interface$peer$peer" 10.8.0.3 "$(<laptop/private)" \
		"${key[first]}" 10.8.0.1 "${address[first]}" "${key[new]}" 10.8.0.2 "${address[new]}" >laptop/wg0.conf

	for machine in first new laptop; do
		on $machine install -m 0600 "$work/$machine/wg0.conf" /etc/wireguard/
	done
}

# check_large_transfers fills packets between the nodes, and between the laptop and a node.
check_large_transfers() {
	head -c 300000 /dev/urandom | base64 -w 0 >order
	await prints 'orders: tea' visit / --resolve "$host:443:${address[new]}"
	visit / --resolve "$host:443:${address[new]}" -f -o /dev/null --data-binary @"$work/order"
	on laptop perigee sql export shop main - --dump >dump.sql
	grep -qF "$(tail -c 100 order)" dump.sql || fail 'the export lacks the large order'
}

# start_load starts four clients that write numbered orders. Each resolves the host again after ten requests.
start_load() {
	clients=()
	for client in a b c d; do
		on laptop bash -c 'for ((n = 0; ; n++)); do
			[ ! -e "$1/stop" ] || exit 0
			curl -s -m 20 -o /dev/null -w "%{http_code} %{url} %{time_total} %{errormsg}\n" -X POST "https://$2/order?$0-$n-[0-9]"
		done' $client "$work" $host >$client.load &
		clients+=($!)
	done
	await test -s d.load
}

stop_load() {
	touch stop
	wait "${clients[@]}"
	on laptop perigee sql export shop main - --dump | grep -oP '[a-d]-\d+-\d' | sort >stored
	grep -h ^200 ./*.load | grep -oP '\?\K[a-d]-\d+-\d' | sort >acknowledged

	local failed lost
	failed=$(cat ./*.load | grep -v ^200 || true)
	lost=$(comm -3 acknowledged stored)
	echo "load: $(wc -l <acknowledged) writes, of which the slowest took $(cut -d ' ' -f 3 ./*.load | sort -n | tail -n 1) s"
	[ -z "$failed" ] || fail "$(wc -l <<<"$failed") failed requests: $(head <<<"$failed")"
	[ -z "$lost" ] || fail "lost or repeated writes: $(head <<<"$lost")"
}

# on MACHINE COMMAND... runs a command in that machine's copy of the project.
on() {
	nsenter --target "$(<"$work/$1/pid")" --net --mount \
		env --chdir "$work/$1/shop" HOME="$work/$1" work="$work/$1" "${@:2}"
}

# run HEADING [N] runs a block of commands on the laptop, or on the machines that a comment names. A command with the
# comment "prints: TEXT" must print that text, and is repeated until then if it only reads.
run() {
	local commands line machines=laptop
	commands=$(block "$1" sh "${2:-1}")
	echo "== $1"
	while read -r -u 3 line; do
		case $line in
		'') ;;
		'# On the new server:') machines=new ;;
		'# On the server:' | '# On the first server:' | '# On the old server:') machines=first ;;
		'# On each server:') machines='first new' ;;
		'# On each machine:') machines='first new laptop' ;;
		"# On a colleague's machine:") machines=colleague ;;
		'#'*) fail "unknown machine: $line" ;;
		*) for machine in $machines; do run_line "$machine" "$line"; done ;;
		esac
	done 3<<<"$commands"
}

run_line() {
	local command=${2/pgt1_…/\$(<$work/token)} want= output
	[[ $2 != *'# prints: '* ]] || want=${2#*# prints: }
	[[ $2 != *'token create'* ]] || command+=" >$work/token"
	echo "$1\$ $2"

	if [[ $2 =~ ^(curl|perigee\ (status|ls|[a-z]+\ ls)) ]]; then
		await prints "$want" on "$1" bash -c "$command"
		return
	fi
	output=$(on "$1" timeout 10m bash -eo pipefail -c "$command" 2>&1) && [[ $output == *"$want"* ]] || fail "$2: $output"
	echo "$output"
}

deploy_change() {
	echo '// changed' >>laptop/shop/app.js
	on laptop perigee deploy
}

visit() { on laptop curl -sS --max-time 60 "https://$host$1" "${@:2}"; }

refused() {
	local output
	! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || fail "${*:2}: want a failure with '$1', got: $output"
}

if [ "$1" = --in-namespaces ]; then
	trap '[ $? = 0 ] || tail -n 25 "$work"/*/*.log >&2' EXIT
	start_internet "$2"
	start_first_server
	"follow_$3"
	echo "ok: $3"
else
	main "$@"
fi
