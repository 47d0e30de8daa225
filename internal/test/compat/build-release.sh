#!/bin/bash
# build-release.sh VERSION|COMMIT builds a released version, unless it is cached, and prints the path of the binary.
. "$(dirname "$0")/lib.sh"
release_program "${COMMIT[$1]:-$1}" "$HERE/../../.."
