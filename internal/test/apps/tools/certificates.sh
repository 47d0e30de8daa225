#!/bin/sh
# Creates the TLS certificates for the apps' servers in the folder $1, unless they exist. The node and the reference
# runtimes trust public-ca.pem as a system root. An app must name private-ca.pem itself.
set -eu
mkdir -p "$1" && cd "$1"
[ ! -e client.pem ] || ! openssl x509 -in private-ca.pem -noout -text | grep -q 'Key Usage' || exit 0

create() {
	name=$1
	shift
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj "/O=Test/CN=$name" -keyout "$name.key" -out "$name.pem" "$@"
}
issue() {
	create "$1" -CA "$2.pem" -CAkey "$2.key" -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost,IP:127.0.0.1
}

# Python 3.13 and later reject a CA without a key usage.
create public-ca -addext keyUsage=keyCertSign
create private-ca -addext keyUsage=keyCertSign
issue public public-ca
issue private private-ca
issue client private-ca
