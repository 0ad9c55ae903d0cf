# shellcheck shell=bash
# Sourced by the package scripts. Parses their arguments into $binaries, $version and $output, and
# creates the temporary directory $work.
umask 022
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(dirname "$here")

usage() { sed -n '/^#/!q; 2,$s/^# \{0,1\}//p' "$0"; }
binaries="" version="" output="$PWD"
while [ $# -gt 0 ]; do
    case "$1" in
        --binaries) binaries=${2:?"--binaries needs a directory"}; shift 2 ;;
        --version) version=${2:?"--version needs a version"}; shift 2 ;;
        -h | --help) usage; exit 0 ;;
        -*) usage >&2; exit 2 ;;
        *) output=$1; shift ;;
    esac
done

require_programs() {
    local program
    for program; do
        [ -x "$binaries/$program" ] || { echo "$0: $binaries/$program is missing: build it, or omit --binaries" >&2; exit 1; }
    done
}

# Copies the manual into a directory. It keeps its layout, because messages and links cite pages by path.
install_manual() {
    install -D -m 644 -t "$1" "$root"/{README,ARCHITECTURE,CHANGELOG,CONTRIBUTING,SECURITY}.md
    install -D -m 644 -t "$1/docs" "$root/docs/README.md"
    local section
    for section in "$root"/docs/*/; do
        install -D -m 644 -t "$1/${section#"$root"/}" "$section"*
    done
}

# Sets $version to that of the workspace, unless --version was given.
choose_version() {
    version=${version:-$(sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml")}
    if ! [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+([-+][0-9A-Za-z.+-]+)?$ ]]; then
        echo "$0: invalid version $version: use MAJOR.MINOR.PATCH, with an optional suffix" >&2
        exit 2
    fi
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$output"
