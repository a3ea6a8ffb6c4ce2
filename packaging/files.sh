# shellcheck shell=bash
# What `deb` and `release` share: their arguments, the build, and the files that a user installs.
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=$(cd "$root" && readlink -m "${CARGO_TARGET_DIR:-target}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
# The same binaries and commit give the same bytes. Not exported: when it changes, Cargo rebuilds all that depends on C code.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}

fail() { echo "${0##*/}: $2" >&2; exit "$1"; }

# The calling script's own flags. `parse_arguments` sets those that are given to `yes`.
declare -A switches=()

# parse_arguments DEFAULT_FOLDER ARGUMENT...: sets `folder`, and `quorate` and `guest` if they are given.
parse_arguments() {
  local usage="usage: $0 [--quorate PATH --guest PATH]" default=$1 switch
  for switch in "${!switches[@]}"; do usage+=" [$switch]"; done
  usage+=" [FOLDER]"
  folder='' quorate='' guest=''
  shift
  while [ $# -gt 0 ]; do
    case $1 in
    --quorate | --guest)
      [ -f "${2:-}" ] && [ -x "$2" ] || fail 64 "$1 needs the path of an executable file"
      printf -v "${1#--}" %s "$(readlink -f "$2")"
      shift
      ;;
    -h | --help) echo "$usage"; exit 0 ;;
    -*) [ -n "${switches[$1]+known}" ] || fail 64 "$usage"; switches[$1]=yes ;;
    *) [ -z "$folder" ] || fail 64 "$usage"; folder=$1 ;;
    esac
    shift
  done
  [ "${quorate:+given}" = "${guest:+given}" ] || fail 64 "give both --quorate and --guest, or neither"
  folder=$(readlink -m "${folder:-$default}")
}

require() {
  local program
  for program in "$@"; do command -v "$program" >/dev/null || fail 69 "$program is not installed; docs/running/install.md lists what packaging needs"; done
}

# Builds the binaries unless they were given. Sets `version`.
find_binaries() {
  local name guest_name guest_version
  if [ -z "$quorate" ]; then
    (cd "$root" && cargo build --locked --release -p quorate &&
      cargo build --locked --release --manifest-path guest/Cargo.toml --target-dir guest/target) >&2
    quorate=$target/release/quorate guest=$root/guest/target/release/quorate-guest
  fi
  read -r name version _ < <("$quorate" --version) && [ "$name" = quorate ] || fail 65 "$quorate is not a quorate that runs on this machine"
  read -r guest_name guest_version _ < <("$guest" --version) && [ "$guest_name" = quorate-guest ] ||
    fail 65 "$guest is not a quorate-guest that runs on this machine"
  [ "$version" = "$guest_version" ] || fail 65 "quorate has version $version, but quorate-guest has $guest_version"
}

# install_files PREFIX: writes bin/ and share/.
install_files() {
  local bin=$1/bin share=$1/share
  local doc=$share/doc/quorate
  mkdir -p "$bin" "$share"/{man,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  # The symbols stay, so that the backtrace of a panic names its functions.
  install "$quorate" "$bin/quorate"
  strip --strip-debug "$bin/quorate"
  install --strip "$guest" "$bin/quorate-guest"
  "$bin/quorate" man "$share/man/man1" >/dev/null
  gzip -9n "$share"/man/man1/*.1
  "$bin/quorate" completions bash >"$share/bash-completion/completions/quorate"
  "$bin/quorate" completions zsh >"$share/zsh/site-functions/_quorate"
  "$bin/quorate" completions fish >"$share/fish/vendor_completions.d/quorate.fish"
  python3 "$root/packaging/manual.py" install "$doc"
  install -D -m 644 -t "$doc/examples" "$root"/packaging/monitoring/quorate-{alerts.yml,dashboard.json}
  python3 "$root/packaging/licences.py" >"$doc/THIRD-PARTY-LICENSES"
}

# make_package PREFIX: makes the Debian package from the files of `install_files`, and prints its path.
make_package() {
  local tree=$work/debian/quorate architecture libraries package
  # For dpkg, `~` sorts a pre-release before its release.
  local package_version=${version/-/\~}-1
  architecture=$(dpkg --print-architecture)
  package=$folder/quorate_${package_version}_$architecture.deb
  mkdir -p "$tree/DEBIAN" "$folder"
  cp -a "$1" "$tree/usr"
  mv "$tree"/usr/share/zsh/{site-functions,vendor-completions}
  cp "$tree"/usr/share/doc/quorate/{LICENSE,copyright}
  install -D -m 644 -t "$tree/etc/quorate" "$root/packaging/serve.toml"
  install -D -m 644 -t "$tree/usr/lib/systemd/system" "$root/packaging/quorate.service"
  install -t "$tree/DEBIAN" "$root"/packaging/debian/{postinst,prerm,postrm}
  echo /etc/quorate/serve.toml >"$tree/DEBIAN/conffiles"
  (cd "$tree" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)

  # dpkg-shlibdeps expects the layout of a source package.
  touch "$work/debian/control"
  libraries=$(cd "$work" && dpkg-shlibdeps -O "$tree"/usr/bin/*)
  sed -e "s/@VERSION@/$package_version/" -e "s/@ARCHITECTURE@/$architecture/" -e "s/@LIBRARIES@/${libraries#shlibs:Depends=}/" \
    -e "s/@KIB@/$(du -sk --apparent-size --exclude DEBIAN "$tree" | cut -f 1)/" "$root/packaging/debian/control" >"$tree/DEBIAN/control"
  find "$tree" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
  SOURCE_DATE_EPOCH=$SOURCE_DATE_EPOCH dpkg-deb --root-owner-group -Zxz --build "$tree" "$package" >/dev/null
  echo "$package"
}
