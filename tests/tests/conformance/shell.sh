#!/bin/sh
# Compiles busybox's shell as its authors wrote it, from Debian's source package, into the file $1. Debian's own is patched to keep variables
# such as `data-1` from what it starts, and other shells say errors in other words: tests ask for both. Runs in an empty folder.
set -eu
mkdir -p lists/partial
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' 'Identifier: Packages' "Release: $(. /etc/os-release; echo "$VERSION_CODENAME")" \
    'Component: main' | grep -E '/(debian|ubuntu[a-z-]*)/ ' | head -n 1 > sources.list
own_apt() {
    apt-get -qq -o Dir::Etc::sourcelist="$PWD/sources.list" -o Dir::Etc::sourceparts=- -o Dir::State::lists="$PWD/lists" \
        -o Dir::Cache="$PWD" -o APT::Sandbox::User=root "$@"
}
own_apt update
own_apt source --download-only busybox
tar -xf busybox_*.orig.tar.bz2 --strip-components=1
make -s allnoconfig > /dev/null
wanted='STATIC|LFS|ASH|ASH_[A-Z_]*|FEATURE_SH_(MATH|MATH_64|MATH_BASE|READ_FRAC)|FEATURE_FANCY_ECHO|FEATURE_TEST_64'
sed -i -E "s/^# (CONFIG_($wanted)) is not set/\1=y/" .config
make -s oldconfig < /dev/null > /dev/null
make -s -j "$(nproc)"
cp busybox "$1"
