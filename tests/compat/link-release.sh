#!/usr/bin/env bash
# link-release.sh COMMIT PROGRAM: compiles programs/PROGRAM.rs against the library of that commit,
# without optimisation, and prints the path of the executable. The program gets `--cfg level_N`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
commit=${1:?a commit} program=${2:?a program}
declare -A levels=([ddcce5b]=2 [8862d8a]=3 [66b0bafa]=4 [3670cb80]=5 [b17a0a9d]=6)
level=${levels[$commit]}
released=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}/released")
package=$released/$commit
if [ ! -d "$package" ]; then
    mkdir -p "$package/source"
    git -C "$here/../.." archive "$commit" | tar -xC "$package/source"
    cp "$package/source/Cargo.lock" "$package/"
fi
cat >"$package/Cargo.toml" <<TOML
[package]
name = "released"
edition = "2024"
[workspace]
exclude = ["source"]
[[bin]]
name = "$program-$commit"
path = "$here/programs/$program.rs"
[dependencies]
plimsoll = { path = "source" }
plimsoll-core = { path = "source/core" }
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
[profile.dev]
debug = false
debug-assertions = false
incremental = false
TOML
cargo rustc --quiet --manifest-path "$package/Cargo.toml" --target-dir "$released/build" -- \
    --cfg "level_$level" --cap-lints allow >&2
echo "$released/build/debug/$program-$commit"
