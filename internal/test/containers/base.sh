#!/bin/bash
# Builds a base image for tests from Debian and conda-forge packages, and prints the directory of its OCI layout.
#
#   base.sh debian|node|node26|python|python313|python315|java|ruby|dotnet|powershell
#
# It needs Debian with current package lists, and micromamba for all but debian, python and ruby. It needs neither
# root nor Docker. Images are kept in $PERIGEE_IMAGES (default ~/.cache/perigee-images), and rebuilt when their recipe changes.
# NAME.root has the files of an image's top layer.
set -euo pipefail
umask 022

# Each recipe fills the directory $root. Packages are only unpacked, so a recipe does the work of their scripts.

recipe_debian() {
	debs base-files base-passwd bash ca-certificates coreutils curl dash grep libstdc++6 netbase sed util-linux
	cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
	cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
	cat "$root"/usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
}

# This is the version that a refused deploy suggests, and that of the benchmarks.
recipe_node() {
	conda nodejs=24.16.0
}

recipe_node26() {
	conda 'nodejs=26.*'
}

recipe_python() {
	debs python3
	local libraries=("$root"/usr/lib/*-linux-gnu)
	LD_LIBRARY_PATH=${libraries[0]} "$root/usr/bin/python3" -m compileall -q -s "$root" -p / "$root"/usr/lib/python3.*
}

recipe_python313() {
	conda 'python=3.13.*'
}

recipe_python315() {
	conda 'python=3.15.*'
}

recipe_java() {
	conda 'openjdk=25.*'
	rm -rf "$root"/opt/conda/lib/jvm/{jmods,lib/src.zip}
}

recipe_ruby() {
	debs ruby ruby-sinatra puma
}

recipe_dotnet() {
	conda 'dotnet-aspnetcore=10.*'
	ln -sf ../lib/dotnet/dotnet "$root/opt/conda/bin/dotnet"
}

recipe_powershell() {
	conda 'powershell=7.6.*'
	ln -sf ../powershell/pwsh "$root/opt/conda/bin/pwsh"
}

# debs unpacks Debian packages and those of their dependencies that the image debian lacks.
debs() {
	mkdir -p "$work/debs/partial"
	: >"$work/status"
	apt-get install -qqy --download-only --no-install-recommends -o Debug::NoLocking=1 -o APT::Sandbox::User="$(id -un)" \
		-o Dir::State::status="$work/status" -o Dir::Cache="$work" -o Dir::Cache::archives="$work/debs" "$@"
	for deb in "$work"/debs/*.deb; do
		local file=${deb##*/}
		if [ "$name" = debian ] || ! grep -qxF "$file" "$cache/debian/packages"; then
			dpkg-deb --fsys-tarfile "$deb" | tar -xp -C "$root" --keep-directory-symlink --exclude=./usr/share/{doc,info,locale,man}
			echo "$file" >>"$layout/packages"
		fi
	done
}

# conda installs conda-forge packages in /opt/conda.
conda() {
	micromamba create -qy --always-copy -p "$root/opt/conda" --relocate-prefix /opt/conda --override-channels -c conda-forge "$@"
	rm -rf "$root"/opt/conda/{conda-meta,include,share/doc,share/man} "$root"/opt/conda/lib/*.a
}

# blob stores standard input in the layout, and prints its descriptor with the media type that ends in $1.
blob() {
	local sum
	sum=$(tee "$work/blob" | sha256sum | cut -c-64)
	printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%d}' "$1" "$sum" "$(stat -c %s "$work/blob")"
	mv "$work/blob" "$layout/blobs/sha256/$sum"
}

# pack writes the layout. The files layers and diffs have its JSON lists, for the images that build on it.
pack() {
	if [ "$name" != debian ]; then
		cp -l "$cache"/debian/blobs/sha256/* "$layout/blobs/sha256"
		for list in layers diffs; do echo "$(<"$cache/debian/$list")," >"$layout/$list"; done
	fi
	tar -cf "$work/layer.tar" -C "$root" --sort=name --numeric-owner --owner=0 --group=0 .
	echo "\"sha256:$(sha256sum <"$work/layer.tar" | cut -c-64)\"" >>"$layout/diffs"
	gzip -1n <"$work/layer.tar" | blob layer.v1.tar+gzip >>"$layout/layers"

	local env='"PATH=/opt/conda/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin","LANG=C.UTF-8"' config manifest
	[ ! -d "$root/opt/conda/lib/dotnet" ] || env+=',"DOTNET_ROOT=/opt/conda/lib/dotnet","DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1"'
	config=$(printf '{"os":"linux","architecture":"%s","config":{"Env":[%s],"Cmd":["sh"]},"rootfs":{"type":"layers","diff_ids":[%s]}}' \
		"$(dpkg --print-architecture)" "$env" "$(<"$layout/diffs")" | blob config.v1+json)
	manifest=$(printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":%s,"layers":[%s]}' \
		"$config" "$(<"$layout/layers")" | blob manifest.v1+json)
	printf '{"schemaVersion":2,"manifests":[%s]}' "$manifest" >"$layout/index.json"
	echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
}

name=${1:-}
if ! declare -F "recipe_$name" >/dev/null; then
	echo "usage: $0 debian|node|node26|python|python313|python315|java|ruby|dotnet|powershell" >&2
	exit 2
fi
cache=$(realpath -m "${PERIGEE_IMAGES:-${XDG_CACHE_HOME:-$HOME/.cache}/perigee-images}")
mkdir -p "$cache"
[ "$name" = debian ] || "$0" debian >/dev/null
exec 8>"$cache/$name.lock"
flock 8

recipe=$(declare -f recipe_debian "recipe_$name" debs conda pack | sha256sum)
if [ "$recipe" != "$(cat "$cache/$name/recipe" 2>/dev/null)" ]; then
	echo "building the image $name in $cache" >&2
	work=$cache/$name.work root=$cache/$name.root layout=$cache/$name.work/layout
	rm -rf "$work" "$root" "${cache:?}/$name"
	mkdir -p "$root" "$layout/blobs/sha256"
	"recipe_$name" >&2
	pack
	echo "$recipe" >"$layout/recipe"
	mv "$layout" "$cache/$name"
	rm -rf "$work"
fi
echo "$cache/$name"
