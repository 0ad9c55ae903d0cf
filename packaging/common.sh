# shellcheck shell=bash
# Sourced by packaging/deb and packaging/rpm. Installs the package's files under $tree.
# shellcheck source=packaging/arguments.sh
source "$(dirname "$0")/arguments.sh"

if [ -z "$binaries" ]; then
    (cd "$root" && cargo build --locked --profile dist -p ha-agent -p ha-cli)
    binaries=${CARGO_TARGET_DIR:-$root/target}/dist
fi
require_programs ha-agent ha-cli
version=${version:-$("$binaries/ha-agent" --version | cut -d' ' -f2)}

tree=$work/tree
install -d "$tree/etc/ha-agent" "$tree/usr/share/man/man8" "$tree/usr/share/doc/ha-agent/examples"
install -D -m 755 -t "$tree/usr/bin" "$binaries/ha-agent" "$binaries/ha-cli"
strip --strip-unneeded "$tree/usr/bin/ha-agent" "$tree/usr/bin/ha-cli"
install -D -m 644 -t "$tree/usr/lib/systemd/system" "$here/ha-agent.service" "$here/ha-agent-shutdown.service"
install -D -m 644 "$here/ha-agent.sysusers" "$tree/usr/lib/sysusers.d/ha-agent.conf"
install -D -m 644 "$here/ha-agent.needrestart" "$tree/etc/needrestart/conf.d/ha-agent.conf"
install -m 644 "$here"/examples/*.toml "$tree/usr/share/doc/ha-agent/examples/"
install -D -m 644 -t "$tree/usr/share/ha-agent" "$root/proto/control.proto"
install -D -m 644 -t "$tree/usr/share/ha-agent/prometheus" "$here/prometheus/ha-agent.rules.yml"
install_manual "$tree/usr/share/doc/ha-agent"
cat "$root/LICENSE-MIT" "$root/LICENSE-APACHE" >"$tree/usr/share/doc/ha-agent/copyright"
# The software bill of materials and third-party licences.
"$here/sbom" "$tree/usr/share/doc/ha-agent"
gzip -9n "$tree/usr/share/doc/ha-agent/THIRD-PARTY-NOTICES"
for program in ha-agent ha-cli; do
    "$binaries/$program" manual "$work/man"
    for shell in bash:bash-completion/completions/$program zsh:zsh/vendor-completions/_$program fish:fish/vendor_completions.d/$program.fish; do
        file=$tree/usr/share/${shell#*:}
        install -d "$(dirname "$file")"
        "$binaries/$program" completions "${shell%%:*}" >"$file"
    done
done
# clap generates section 1, but administration commands belong in section 8.
for page in "$work"/man/*.1; do
    gzip -9nc "$page" >"$tree/usr/share/man/man8/$(basename "$page" .1).8.gz"
done
