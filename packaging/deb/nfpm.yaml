# The Debian package. Paths are relative to the repository, and deb.go sets the variables.
name: perigee
version: ${VERSION}
version_schema: none
arch: ${ARCH}
section: net
priority: optional
maintainer: The Perigee authors <perigee-edge@users.noreply.github.com>
homepage: https://github.com/perigee-edge/perigee
description: |-
  edge-distributed function gateway
  Perigee runs JavaScript, TypeScript, Python, Go and other WebAssembly
  functions on a cluster of your own machines. This package contains the node,
  the command line and a systemd unit.
depends: [adduser, ca-certificates, init-system-helpers]

# The package has no node.toml. `perigee cluster init` and `perigee cluster join` write it, and on a machine that only
# uses the command line, an existing file would select a local node that does not exist.
contents:
  - {dst: /usr/bin/perigee, src: "${BUILD}/perigee", expand: true, file_info: {mode: 0755}}
  - {dst: /lib/systemd/system/perigee.service, src: "${BUILD}/perigee.service", expand: true, file_info: {mode: 0644}}
  - {dst: /etc/perigee, type: dir, file_info: {mode: 0755}}
  - {dst: /usr/share/doc/perigee/copyright, src: packaging/deb/copyright, file_info: {mode: 0644}}
  - {dst: /usr/share/doc/perigee/CHANGELOG.md, src: CHANGELOG.md, file_info: {mode: 0644}}
  - {dst: /usr/share/doc/perigee/examples/node.toml, src: configs/node.toml, file_info: {mode: 0644}}
  - {dst: /usr/share/perigee/prometheus-alerts.yml, src: configs/prometheus-alerts.yml, file_info: {mode: 0644}}
  - {dst: /usr/share/perigee/grafana-dashboard.json, src: configs/grafana-dashboard.json, file_info: {mode: 0644}}

scripts:
  postinstall: packaging/deb/postinst
  preremove: packaging/deb/prerm
  postremove: packaging/deb/postrm
