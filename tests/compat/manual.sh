#!/usr/bin/env bash
# manual.sh COMMIT: runs the Rust examples of that release's README and guide against the working tree.
#
# An example may break only if CHANGELOG.md has an upgrade step for it. List it then in
# manual-breaks.txt, as `PAGE:LINE` of its opening fence and some words of that step.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
package=$target/released/manual
rm -rf "$package" && mkdir -p "$package"
git -C "$root" archive "${1:?a commit}" README.md docs/guide | tar -xC "$package"
cd "$package"

breaks=$root/tests/compat/manual-breaks.txt
if [ -e "$breaks" ]; then
    while read -r example words; do
        grep -qF -- "${words:?$example names no upgrade step}" "$root/CHANGELOG.md" ||
            { echo "CHANGELOG.md lacks the upgrade step for $example: $words" >&2; exit 1; }
        sed -i "${example#*:}s/^\`\`\`rust/&,ignore/" "${example%:*}"
    done <"$breaks"
fi

grep -l '^```rust' README.md docs/guide/*.md | while read -r page; do
    printf '#[doc = include_str!("%s")]\nmod %s {}\n' "$page" "$(basename "$page" .md | tr 'A-Z-' 'a-z_')"
done >lib.rs
cp "$root/Cargo.lock" .
cat >Cargo.toml <<TOML
[package]
name = "manual"
edition = "2024"
[workspace]
[lib]
path = "lib.rs"
[dependencies]
axum = "0.8"
futures-util = "0.3"
plimsoll = { path = "$root" }
plimsoll-sim = { path = "$root/sim" }
serde = { version = "1", features = ["derive"] }
tempfile = "3"
thiserror = "2"
tokio = { version = "1", features = ["macros", "rt-multi-thread", "signal"] }
[profile.dev]
debug = false
TOML
cargo test --doc --target-dir "$target/released/build"
