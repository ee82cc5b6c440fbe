# What the scripts here share. They run on x86-64 Debian, and need root only to install packages.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The oldest supported Rust, from conda-forge, with the standard libraries of the other platforms.
rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
prefix=$(realpath -m "${CARGO_TARGET_DIR:-target}/cross-$rust")
[ -x "$prefix/bin/cargo" ] || micromamba create -qy -p "$prefix" -c conda-forge --no-deps \
    rust{,-src,-std-{x86_64,aarch64}-{unknown-linux-gnu,apple-darwin},-std-x86_64-pc-windows-msvc}="$rust"
export PATH=$prefix/bin:$PATH CARGO_TARGET_DIR=$prefix/build CARGO_INCREMENTAL=0

# need_packages NAME...: installs these Debian packages if one is missing.
need_packages() {
    dpkg -s "$@" >/dev/null 2>&1 && return
    apt-get update
    apt-get install -y --no-install-recommends "$@"
}
