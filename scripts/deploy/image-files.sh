#!/usr/bin/env bash
# Lays out the files of the image. `cargo xtask image` runs this, and adds the licences of the linked crates.
#
#   INTO/root/    both programs, their libraries, the public authorities, and the licences
#   INTO/state/   the directory that the image's user owns below /var/lib
#
# It needs Debian 12, Ubuntu 22.04 or newer: dpkg finds the licences, and since version 2.34 glibc
# resolves names without libraries that ldd cannot list.
set -euo pipefail

if (($# != 2)); then
    echo "usage: $0 DIRECTORY_OF_PROGRAMS INTO" >&2
    exit 2
fi
programs=$1
root=$2/root
umask 022

if ! dpkg --compare-versions "$(dpkg-query --show --showformat='${Version}\n' libc6 | head -1)" ge 2.34; then
    echo 'cannot make the image: it needs dpkg and glibc 2.34 or newer; build the Dockerfile instead' >&2
    exit 1
fi

copy_licence() {
    install -D --mode=644 "/usr/share/doc/$1/copyright" "$root/usr/share/doc/$1/copyright"
}

# dpkg may know a library under /lib or under /usr/lib, so the pattern leaves out the top folder.
package_of() {
    local file
    file=$(realpath "$1")
    dpkg-query --search "*${file#/usr}" | sed -n '/^diversion /d; s/[:,].*//p' | sort -u
}

mkdir "$2"
mkdir -p "$root"/{etc/ssl/certs,usr/bin,var/lib} "$2/state/dynamo"
mkdir --mode=1777 "$root/tmp"

for name in dynamo dynamo-node; do
    # Line numbers make up most of a program. The names that a backtrace shows stay.
    strip --strip-debug -o "$root/usr/bin/$name" "$programs/$name"
    chmod 755 "$root/usr/bin/$name"
done
install -D --mode=644 "$(dirname "$0")/../../LICENSE" "$root/usr/share/doc/dynamo/copyright"

needed=$(ldd "$root"/usr/bin/*)
if grep 'not found' <<<"$needed" >&2; then
    echo 'cannot make the image: this machine lacks these libraries; build the programs here' >&2
    exit 1
fi
for library in $(grep --only-matching '/[^ ]* (0x' <<<"$needed" | cut -d ' ' -f 1 | sort -u); do
    if packages=$(package_of "$library" 2>/dev/null); then
        install -D --mode=755 "$library" "$root$library"
    else
        # A GCC that dpkg did not install has its own runtime, under the same licence as Debian's.
        case ${library##*/} in
        libgcc_s.so.1) packages=libgcc-s1 ;;
        libstdc++.so.6) packages=libstdc++6 ;;
        *)
            echo "cannot make the image: no package has $library and its licence; build the Dockerfile instead" >&2
            exit 1
            ;;
        esac
        # The image has no ld.so.cache, so the loader searches only its default directories.
        install -D --mode=755 --target-directory="$root/usr/lib" "$library"
    fi
    for package in $packages; do
        copy_licence "$package"
    done
done
# The copyright files refer to these texts.
cp --recursive /usr/share/common-licenses "$root/usr/share/"

# Backups to S3 need authorities. The machine's own bundle may hold private ones, so this takes Mozilla's.
awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
copy_licence ca-certificates

echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
echo 'dynamo:x:65532:65532::/var/lib/dynamo:/nonexistent' >"$root/etc/passwd"
echo 'dynamo:x:65532:' >"$root/etc/group"
